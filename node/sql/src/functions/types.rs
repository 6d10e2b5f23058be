//! What a value is, and conversions.

use super::number::{parse, round, whole};
use super::{Arguments, Function, decimal, function, of_null, wrong};
use crate::budget::{Budget, Buffer};
use crate::json::{self, lenient};
use crate::val::Val;

pub const FUNCTIONS: &[Function] = &[
    of_null("is_null", 1, 1, |mut a| is(a.take(0).is_null())),
    of_null("is_null_var", 1, 1, |mut a| is(a.take(0).is_null())),
    of_null("is_not_null", 1, 1, |mut a| is(!a.take(0).is_null())),
    of_null("is_not_null_var", 1, 1, |mut a| is(!a.take(0).is_null())),
    of_null("is_str", 1, 1, |mut a| is(matches!(a.take(0), Val::Text(_) | Val::Bytes(_)))),
    of_null("is_bool", 1, 1, |mut a| is(matches!(a.take(0), Val::Bool(_)))),
    of_null("is_int", 1, 1, |mut a| is(matches!(a.take(0), Val::Int(_)))),
    of_null("is_float", 1, 1, |mut a| is(matches!(a.take(0), Val::Float(_)))),
    of_null("is_num", 1, 1, |mut a| is(matches!(a.take(0), Val::Int(_) | Val::Float(_)))),
    of_null("is_array", 1, 1, |mut a| is(matches!(a.take(0), Val::List(_)))),
    of_null("is_map", 1, 1, |mut a| is(matches!(a.take(0), Val::Map(_)))),
    function("is_empty", 1, 1, |mut a| match a.json(0) {
        Val::Text(text) => is(text.is_empty()),
        Val::Bytes(bytes) => is(bytes.is_empty()),
        Val::List(values) => is(values.is_empty()),
        Val::Map(members) => is(members.is_empty()),
        other => Err(wrong(0, "text, an array or an object", &other)),
    }),
    function("eq", 2, 2, |mut a| is(crate::eval::same(&a.take(0), &a.take(1), a.budget))).metered(),
    of_null("null", 0, 0, |_| Ok(Val::Null)),
    function("int", 1, 1, |mut a| int(a.take(0))),
    function("float", 1, 2, |mut a| {
        let Some(number) = float(a.take(0))? else { return Ok(Val::Null) };
        if a.count() == 1 { Ok(Val::Float(number)) } else { round(number, a.size(1)?, a.budget) }
    }),
    function("float2str", 2, 2, |mut a| {
        let text = match a.values[0] {
            Val::Int(number) => decimal::fixed_int(number, a.size(1)?, a.budget),
            _ => decimal::fixed(a.float(0)?, a.size(1)?, a.budget),
        };
        Ok(decimal::compact(text?).into())
    }),
    function("bool", 1, 1, |mut a| match a.take(0) {
        Val::Bool(given) => is(given),
        Val::Int(0) => is(false),
        Val::Int(1) => is(true),
        Val::Float(number) if number == 0.0 || number == 1.0 => is(number == 1.0),
        Val::Text(text) if let Some(given) = bool_of(&text) => is(given),
        _ => Err("only true, false, 1 and 0 can be converted".to_owned()),
    }),
    function("str", 1, 1, |mut a| join("", [a.take(0)], a.budget)).metered(),
    function("str_utf8", 1, 1, |mut a| join("", [a.take(0)], a.budget)).metered(),
    function("str_utf16_le", 1, 1, |mut a| {
        let text = join("", [a.take(0)], a.budget)?;
        let Val::Text(text) = text else { return Err(wrong(0, "text", &text)) };
        a.budget.allocate(text.len().saturating_mul(6))?;
        Ok(Val::Bytes(text.encode_utf16().flat_map(u16::to_le_bytes).collect()))
    })
    .metered(),
    function("map", 1, 1, |mut a| a.members(0).map(Val::Map)).metered(),
    of_null("coalesce", 1, usize::MAX, |a| first(a, |value| !value.is_null())),
    of_null("coalesce_ne", 1, usize::MAX, |a| {
        let is_empty = |value: &Val<'_>| match value {
            Val::Null => true,
            Val::Text(text) => text.is_empty(),
            Val::Bytes(bytes) => bytes.is_empty(),
            _ => false,
        };
        first(a, |value| !is_empty(value))
    }),
];

fn is<'s>(is: bool) -> Result<Val<'s>, String> {
    Ok(Val::Bool(is))
}

/// The first value that is wanted, of the arguments or of a single array.
fn first<'s>(arguments: Arguments<'_, 's>, is_wanted: impl Fn(&Val<'_>) -> bool) -> Result<Val<'s>, String> {
    let Arguments { values, budget, .. } = arguments;
    if let [Val::List(values)] = values {
        budget.spend(4 * values.len())?;
        let found = values.iter().map(Val::from).find(is_wanted);
        return Ok(budget.own(found.unwrap_or_default())?.into());
    }
    Ok(values.iter_mut().find(|value| is_wanted(value)).map(std::mem::take).unwrap_or_default())
}

/// `true` or `false`, ignoring the padding that devices add.
pub fn bool_of(text: &str) -> Option<bool> {
    match lenient::trim(text.as_bytes()) {
        b"true" => Some(true),
        b"false" => Some(false),
        _ => None,
    }
}

fn int(value: Val<'_>) -> Result<Val<'static>, String> {
    match value {
        Val::Null => Ok(Val::Null),
        Val::Int(number) => Ok(Val::Int(number)),
        Val::Bool(is) => Ok(Val::Int(is.into())),
        Val::Float(number) => whole(number.floor()),
        Val::Text(text) => parse(&text).ok_or_else(no_number).and_then(int),
        other => Err(wrong(0, "a number or text", &other)),
    }
}

fn float(value: Val<'_>) -> Result<Option<f64>, String> {
    match value {
        Val::Null => Ok(None),
        Val::Int(number) => Ok(Some(number as f64)),
        Val::Float(number) => Ok(Some(number)),
        Val::Text(text) => parse(&text).ok_or_else(no_number).and_then(float),
        other => Err(wrong(0, "a number or text", &other)),
    }
}

fn no_number() -> String {
    "the text is not a number".to_owned()
}

/// Concatenates values as text, in which numbers have at most ten decimals.
pub fn join<'v>(
    separator: &str,
    values: impl IntoIterator<Item = Val<'v>>,
    budget: &Budget,
) -> Result<Val<'static>, String> {
    let mut out = Buffer::new(budget);
    for (number, value) in values.into_iter().enumerate() {
        if number > 0 {
            out.push(separator)?;
        }
        match &value {
            Val::Text(text) => out.push(text.as_bytes())?,
            Val::Bytes(bytes) => out.push(bytes)?,
            Val::Float(number) => out.push(decimal::compact(decimal::fixed(*number, 10, budget)?))?,
            other => json::write_to(&mut out, other)?,
        }
    }
    Ok(out.finish())
}
