//! Functions, by what they are about. None has effects, or knows more than its arguments and the message.

mod bits;
mod collections;
mod decimal;
mod encoding;
mod format;
pub mod number;
mod pattern;
mod text;
mod time;
mod types;

use std::borrow::Cow;
use std::fmt;

pub use encoding::decompress_any;
pub use number::parse as number_of;
pub use types::{bool_of, join};

use crate::Value;
use crate::budget::{Budget, Exceeded};
use crate::regex::Regex;
use crate::val::{Members, Val};

pub struct Function {
    pub name: &'static str,
    /// How many arguments it takes.
    pub least: usize,
    pub most: usize,
    /// Otherwise it is null if one of its arguments is.
    pub takes_null: bool,
    /// The work and the memory that are charged up front for each byte of text or bytes among the arguments. Anything
    /// that is not linear in those, such as copying an array, is charged by the function itself.
    work: usize,
    memory: usize,
    run: Run,
}

impl Function {
    const fn costs(self, work: usize, memory: usize) -> Self {
        Self { work, memory, ..self }
    }

    /// For a function that charges all of its cost itself, or has none.
    const fn metered(self) -> Self {
        self.costs(0, 0)
    }

    pub fn call<'s>(&self, arguments: Arguments<'_, 's>) -> Result<Val<'s>, String> {
        let budget = arguments.budget;
        let bytes: usize = arguments.values.iter().filter_map(Val::as_bytes).map(<[u8]>::len).sum();
        budget.hold(bytes.saturating_mul(self.memory))?;
        budget.spend(bytes.saturating_mul(self.work))?;
        let value = (self.run)(arguments)?;
        budget.check()?;
        Ok(value)
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

type Run = for<'s> fn(Arguments<'_, 's>) -> Result<Val<'s>, String>;

const fn function(name: &'static str, least: usize, most: usize, run: Run) -> Function {
    Function { name, least, most, takes_null: false, work: 4, memory: 2, run }
}

/// A [metered](Function::metered) function that gets null like any other value.
const fn of_null(name: &'static str, least: usize, most: usize, run: Run) -> Function {
    Function { takes_null: true, ..function(name, least, most, run).metered() }
}

const ALL: [&[Function]; 9] = [
    number::FUNCTIONS,
    types::FUNCTIONS,
    text::FUNCTIONS,
    pattern::FUNCTIONS,
    collections::FUNCTIONS,
    encoding::FUNCTIONS,
    bits::FUNCTIONS,
    time::FUNCTIONS,
    format::FUNCTIONS,
];

/// Functions that people know from elsewhere, and what to do instead.
const REFUSED: [(&str, &str); 24] = [
    ("jq", "use member paths, such as payload.a[1].b, or expand arrays with UNNEST"),
    ("schema_encode", NO_SCHEMAS),
    ("schema_check", NO_SCHEMAS),
    ("avro_decode", NO_SCHEMAS),
    ("avro_encode", NO_SCHEMAS),
    ("sparkplug_encode", NO_SCHEMAS),
    ("getenv", "statements cannot read the node's environment"),
    ("mongo_date", "there is no MongoDB target; use format_date to format a time"),
    ("kv_store_get", NO_MEMORY),
    ("kv_store_put", NO_MEMORY),
    ("kv_store_del", NO_MEMORY),
    ("proc_dict_get", NO_MEMORY),
    ("proc_dict_put", NO_MEMORY),
    ("proc_dict_del", NO_MEMORY),
    ("term_encode", "use json_encode"),
    ("term_decode", "use json_decode"),
    ("join_to_sql_values_string", "database targets bind values automatically"),
    ("contains_topic", "use =~ on a subscription event"),
    ("contains_topic_match", "use =~ on a subscription event"),
    ("count", NO_MEMORY),
    ("sum", NO_MEMORY),
    ("avg", NO_MEMORY),
    ("min", NO_MEMORY),
    ("max", NO_MEMORY),
];
const NO_SCHEMAS: &str = "flows decode only Protobuf and Sparkplug B, and encode neither; use a subscriber";
const NO_MEMORY: &str = "flows are stateless and process one message at a time";

/// # Errors
/// There is none of this name.
pub fn find(name: &str) -> Result<&'static Function, String> {
    if let Some(function) = ALL.iter().copied().flatten().find(|function| function.name == name) {
        return Ok(function);
    }
    Err(match REFUSED.iter().find(|(refused, _)| *refused == name) {
        Some((_, instead)) => format!("{name} is not supported: {instead}"),
        None => format!("unknown function {name}"),
    })
}

#[cfg(test)]
pub fn all() -> impl Iterator<Item = &'static Function> {
    ALL.iter().copied().flatten()
}

/// The arguments of one call; each can be taken once.
pub struct Arguments<'c, 's> {
    pub values: &'c mut [Val<'s>],
    pub regex: Option<&'c Regex>,
    pub now_ms: u64,
    pub random: &'c dyn Fn() -> Result<u128, Exceeded>,
    pub budget: &'c Budget,
}

impl<'s> Arguments<'_, 's> {
    fn count(&self) -> usize {
        self.values.len()
    }

    fn take(&mut self, at: usize) -> Val<'s> {
        self.values.get_mut(at).map(std::mem::take).unwrap_or_default()
    }

    fn text(&mut self, at: usize) -> Result<Cow<'s, str>, String> {
        match self.take(at) {
            Val::Text(text) => Ok(text.content),
            other => Err(wrong(at, "text", &other)),
        }
    }

    /// An argument that may be left out.
    fn text_or(&mut self, at: usize, default: &'static str) -> Result<Cow<'s, str>, String> {
        if at < self.count() { self.text(at) } else { Ok(default.into()) }
    }

    /// Text or bytes.
    fn bytes(&mut self, at: usize) -> Result<Cow<'s, [u8]>, String> {
        match self.take(at) {
            Val::Text(text) => Ok(match text.content {
                Cow::Borrowed(text) => text.as_bytes().into(),
                Cow::Owned(text) => text.into_bytes().into(),
            }),
            Val::Bytes(bytes) => Ok(bytes),
            other => Err(wrong(at, "text or bytes", &other)),
        }
    }

    fn int(&mut self, at: usize) -> Result<i128, String> {
        match self.take(at) {
            Val::Int(number) => Ok(number),
            Val::Float(number) if number.fract() == 0.0 => Ok(number as i128),
            Val::Float(_) => Err(format!("argument {} is not an integer", at + 1)),
            other => Err(wrong(at, "an integer", &other)),
        }
    }

    /// A whole number that counts something.
    fn size(&mut self, at: usize) -> Result<usize, String> {
        let number = self.int(at)?;
        usize::try_from(number).map_err(|_| format!("argument {} must not be negative", at + 1))
    }

    fn float(&mut self, at: usize) -> Result<f64, String> {
        match self.take(at) {
            Val::Int(number) => Ok(number as f64),
            Val::Float(number) => Ok(number),
            other => Err(wrong(at, "a number", &other)),
        }
    }

    /// An array, also one that is JSON text.
    fn list(&mut self, at: usize) -> Result<Cow<'s, [Value]>, String> {
        match self.json(at) {
            Val::List(values) => Ok(values),
            other => Err(wrong(at, "an array", &other)),
        }
    }

    /// An object, also one that is JSON text.
    fn members(&mut self, at: usize) -> Result<Cow<'s, Members>, String> {
        match self.json(at) {
            Val::Map(members) => Ok(members),
            other => Err(wrong(at, "an object", &other)),
        }
    }

    fn json(&mut self, at: usize) -> Val<'s> {
        self.take(at).parsed(self.budget)
    }
}

fn wrong(at: usize, expected: &str, found: &Val<'_>) -> String {
    format!("argument {} must be {expected}, got {}", at + 1, found.kind())
}

/// An array of copies of the values.
fn list<'v>(values: impl Iterator<Item = Val<'v>>, budget: &Budget) -> Result<Val<'static>, String> {
    let mut list = Vec::new();
    for value in values {
        budget.spend(50)?;
        budget.push(&mut list, budget.own(value)?)?;
    }
    budget.shrink(&mut list);
    Ok(Val::List(list.into()))
}

fn texts<'t>(texts: impl Iterator<Item = &'t str>, budget: &Budget) -> Result<Val<'static>, String> {
    list(texts.map(|text| Val::Text(text.into())), budget)
}
