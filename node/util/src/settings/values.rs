//! The values that a key accepts: given by its type, and narrowed by its rule.

use std::fmt::{self, Display};
use std::ops::RangeInclusive;

use serde_json::{Value, json};

use super::{AutoOr, SettingError, auto};

/// The values of a key, for people and for editors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Values {
    Bool,
    /// From the first to the last.
    Integer(u64, u64),
    /// One of these.
    Number(Vec<u64>),
    /// One of these.
    Word(Vec<&'static str>),
    /// Text in quotes; this says what it means.
    Text(&'static str),
    List(Box<Values>),
    /// The word `auto`, or one of these.
    AutoOr(Box<Values>),
}

impl Values {
    /// As JSON Schema.
    pub fn schema(&self) -> Value {
        match self {
            Self::Bool => json!({ "type": "boolean" }),
            Self::Integer(min, max) => json!({ "type": "integer", "minimum": min, "maximum": max }),
            Self::Number(all) => json!({ "enum": all }),
            Self::Word(all) => json!({ "enum": all }),
            Self::Text(_) => json!({ "type": "string" }),
            Self::List(item) => json!({ "type": "array", "items": item.schema() }),
            Self::AutoOr(other) => json!({ "anyOf": [{ "const": auto::WORD }, other.schema()] }),
        }
    }
}

impl Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool => f.write_str("true or false"),
            Self::Integer(min, max) => write!(f, "{min} to {max}"),
            Self::Number(all) => {
                f.write_str(&all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or "))
            }
            Self::Word(all) => f.write_str(&all.join(", ")),
            Self::Text(what) => f.write_str(what),
            Self::List(item) => write!(f, "list: {item}"),
            Self::AutoOr(other) => write!(f, "{}, or {other}", auto::WORD),
        }
    }
}

type Test<T> = Box<dyn Fn(&T) -> Result<(), SettingError>>;

/// A check of a value beyond its type.
pub struct Rule<T: ?Sized> {
    test: Test<T>,
    /// `None`: all of the type.
    values: Option<Values>,
}

impl<T: ?Sized> Rule<T> {
    /// # Errors
    /// The rule does not accept the value.
    pub fn check(&self, value: &T) -> Result<(), SettingError> {
        (self.test)(value)
    }

    /// The values of the type that the rule accepts.
    pub fn narrow(&self, values: Values) -> Values {
        self.values.clone().unwrap_or(values)
    }
}

/// A rule that is a function.
pub fn rule<T: ?Sized + 'static>(test: fn(&T) -> Result<(), SettingError>) -> Rule<T> {
    Rule { test: Box::new(test), values: None }
}

/// Accepts lists of at most `max` items. `items` names them in the error.
pub fn at_most<T>(max: usize, items: &'static str) -> Rule<[T]> {
    let test = move |list: &[T]| match list.len() {
        count if count > max => Err(SettingError::TooMany { max, items, count }),
        _ => Ok(()),
    };
    Rule { test: Box::new(test), values: None }
}

/// Accepts values within `bounds`.
pub fn range<T: Copy + PartialOrd + Display + Into<u64> + 'static>(bounds: RangeInclusive<T>) -> Rule<T> {
    let (min, max) = ((*bounds.start()).into(), (*bounds.end()).into());
    bounded(Values::Integer(min, max), format!("from {min} to {max}"), move |value| bounds.contains(value))
}

/// Accepts 0, which has a special meaning, and values within `bounds`.
pub fn zero_or<T: Copy + PartialOrd + Display + Into<u64> + 'static>(bounds: RangeInclusive<T>) -> Rule<T> {
    let all = Values::Integer(0, (*bounds.end()).into());
    let allowed = format!("0 or from {} to {}", bounds.start(), bounds.end());
    bounded(all, allowed, move |value: &T| (*value).into() == 0 || bounds.contains(value))
}

/// Accepts `auto`, and the values that `rule` accepts.
pub fn auto_or<T: 'static>(rule: Rule<T>) -> Rule<AutoOr<T>> {
    let values = rule.values.clone().map(|values| Values::AutoOr(Box::new(values)));
    let test = move |value: &AutoOr<T>| match value {
        AutoOr::Auto => Ok(()),
        AutoOr::Value(value) => rule.check(value),
    };
    Rule { test: Box::new(test), values }
}

/// Accepts only the values listed.
pub fn one_of<T: Copy + PartialEq + Display + Into<u64>>(values: &'static [T]) -> Rule<T> {
    let all = Values::Number(values.iter().map(|value| (*value).into()).collect());
    bounded(all.clone(), all.to_string(), move |value| values.contains(value))
}

fn bounded<T: Display>(values: Values, allowed: String, accepts: impl Fn(&T) -> bool + 'static) -> Rule<T> {
    let test = move |value: &T| {
        let error = || SettingError::OutOfBounds { allowed: allowed.clone(), found: value.to_string() };
        accepts(value).then_some(()).ok_or_else(error)
    };
    Rule { test: Box::new(test), values: Some(values) }
}
