//! A value while a statement is evaluated: it borrows from the message and the statement what it can.

use std::borrow::Cow;
use std::sync::Arc;

use super::Value;

/// A member of a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Step {
    Key(Arc<str>),
    /// The first element is 1, the last one -1.
    Index(i64),
    /// From one element to another, both included.
    Slice(i64, i64),
}

/// The members of an object, each key once.
pub type Members = [(Arc<str>, Value)];

/// See [`Value`].
#[derive(Clone, Debug, Default)]
pub enum Val<'a> {
    #[default]
    Null,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(Cow<'a, str>),
    Bytes(Cow<'a, [u8]>),
    List(Cow<'a, [Value]>),
    Map(Cow<'a, Members>),
}

impl<'a> Val<'a> {
    /// Text if it is UTF-8.
    pub fn of_bytes(bytes: &'a [u8]) -> Self {
        std::str::from_utf8(bytes).map_or(Self::Bytes(bytes.into()), |text| Self::Text(text.into()))
    }

    /// Text if it is UTF-8.
    pub fn of_vec(bytes: Vec<u8>) -> Self {
        String::from_utf8(bytes)
            .map_or_else(|error| Self::Bytes(error.into_bytes().into()), |text| Self::Text(text.into()))
    }

    pub fn borrow(&self) -> Val<'_> {
        match self {
            Self::Null => Val::Null,
            Self::Bool(is) => Val::Bool(*is),
            Self::Int(number) => Val::Int(*number),
            Self::Float(number) => Val::Float(*number),
            Self::Text(text) => Val::Text(Cow::Borrowed(text)),
            Self::Bytes(bytes) => Val::Bytes(Cow::Borrowed(bytes)),
            Self::List(values) => Val::List(Cow::Borrowed(values)),
            Self::Map(members) => Val::Map(Cow::Borrowed(members)),
        }
    }

    pub fn into_value(self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(is) => Value::Bool(is),
            Self::Int(number) => Value::Int(number),
            Self::Float(number) => Value::Float(number),
            Self::Text(text) => Value::Text(text.into()),
            Self::Bytes(bytes) => Value::Bytes(bytes.into()),
            Self::List(values) => Value::List(values.into_owned()),
            Self::Map(members) => Value::Map(members.into_owned()),
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// What it is, in words.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "true or false",
            Self::Int(_) | Self::Float(_) => "a number",
            Self::Text(_) => "text",
            Self::Bytes(_) => "bytes",
            Self::List(_) => "an array",
            Self::Map(_) => "an object",
        }
    }

    /// Bytes that it takes, without what is in its elements.
    pub fn size(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) | Self::Int(_) | Self::Float(_) => size_of::<Value>(),
            Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(values) => size_of_val::<[Value]>(values),
            Self::Map(members) => size_of_val::<Members>(members),
        }
    }

    /// The value that the steps lead to; null if there is none.
    pub fn walk(self, steps: &[Step]) -> Self {
        steps.iter().fold(self, Self::member)
    }

    pub fn member(self, step: &Step) -> Self {
        match (self, step) {
            (Self::Text(text), step) => match objects_or_arrays(&text) {
                Some(value) => Self::from(value).member(step),
                None => Self::Null,
            },
            (Self::Map(Cow::Borrowed(members)), Step::Key(key)) => {
                members.iter().find(|(name, _)| name == key).map_or(Self::Null, |(_, value)| value.into())
            }
            (Self::Map(Cow::Owned(members)), Step::Key(key)) => members
                .into_iter()
                .find(|(name, _)| name == key)
                .map_or(Self::Null, |(_, value)| value.into()),
            (Self::List(values), Step::Index(index)) => match (position(*index, values.len()), values) {
                (None, _) => Self::Null,
                (Some(at), Cow::Borrowed(values)) => values.get(at).map_or(Self::Null, Self::from),
                (Some(at), Cow::Owned(mut values)) if at < values.len() => values.swap_remove(at).into(),
                _ => Self::Null,
            },
            (Self::List(values), Step::Slice(from, to)) => {
                let end = position(*to, values.len()).map_or(0, |at| (at + 1).min(values.len()));
                let start = position(*from, values.len()).unwrap_or(0).min(end);
                match values {
                    Cow::Borrowed(values) => Self::List(Cow::Borrowed(&values[start..end])),
                    Cow::Owned(mut values) => Self::List(values.drain(start..end).collect()),
                }
            }
            _ => Self::Null,
        }
    }
}

/// Where the element is that an index means; it may be beyond the end. `None`: before the first.
pub fn position(index: i64, length: usize) -> Option<usize> {
    let index = isize::try_from(index).ok()?;
    if index > 0 { Some(index.unsigned_abs() - 1) } else { length.checked_sub(index.unsigned_abs()) }
        .filter(|_| index != 0)
}

/// The object or array that a text holds as JSON.
pub fn objects_or_arrays(text: &str) -> Option<Value> {
    let is_one = text.trim_ascii_start().starts_with(['{', '[']);
    if is_one { Value::from_json(text.as_bytes()).ok() } else { None }
}

impl<'a> From<&'a Value> for Val<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(is) => Self::Bool(*is),
            Value::Int(number) => Self::Int(*number),
            Value::Float(number) => Self::Float(*number),
            Value::Text(text) | Value::Document(text) => Self::Text(Cow::Borrowed(text)),
            Value::Bytes(bytes) => Self::Bytes(Cow::Borrowed(bytes)),
            Value::List(values) => Self::List(Cow::Borrowed(values)),
            Value::Map(members) => Self::Map(Cow::Borrowed(members)),
        }
    }
}

impl From<Value> for Val<'_> {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(is) => Self::Bool(is),
            Value::Int(number) => Self::Int(number),
            Value::Float(number) => Self::Float(number),
            Value::Text(text) | Value::Document(text) => Self::Text(String::from(text).into()),
            Value::Bytes(bytes) => Self::Bytes(Vec::from(bytes).into()),
            Value::List(values) => Self::List(values.into()),
            Value::Map(members) => Self::Map(members.into()),
        }
    }
}

impl From<String> for Val<'_> {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}
