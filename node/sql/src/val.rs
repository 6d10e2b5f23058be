//! A value while a statement is evaluated: it borrows from the message and the statement what it can.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use super::budget::Budget;
use super::value::{ALLOCATION, list_bytes, members_bytes};
use super::{Value, json};

const STEP_WORK: usize = 10;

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
    Text(Text<'a>),
    Bytes(Cow<'a, [u8]>),
    List(Cow<'a, [Value]>),
    Map(Cow<'a, Members>),
}

/// [`Value::Text`] or [`Value::Document`]. They share a variant so that no operator or function can tell them apart.
#[derive(Clone, Debug)]
pub struct Text<'a> {
    pub content: Cow<'a, str>,
    is_document: bool,
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.content
    }
}

impl<'a, T: Into<Cow<'a, str>>> From<T> for Text<'a> {
    fn from(content: T) -> Self {
        Self { content: content.into(), is_document: false }
    }
}

impl<'a> Val<'a> {
    /// Marks text as a [document](Value::Document).
    pub fn into_document(self) -> Self {
        match self {
            Self::Text(text) => Self::Text(Text { is_document: true, ..text }),
            other => other,
        }
    }

    /// The contents of text or bytes.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Text(text) => Some(text.as_bytes()),
            Self::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Parses text that holds a JSON object or array, and returns anything else as it is.
    pub fn parsed(self, budget: &Budget) -> Self {
        match &self {
            Self::Text(text) => json::container(text, budget).map_or(self, Self::from),
            _ => self,
        }
    }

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
            Self::Text(text) => {
                Val::Text(Text { content: Cow::Borrowed(text), is_document: text.is_document })
            }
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
            Self::Text(Text { content, is_document: true }) => Value::Document(content.into()),
            Self::Text(Text { content, is_document: false }) => Value::Text(content.into()),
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
            Self::Bool(_) => "a boolean",
            Self::Int(_) | Self::Float(_) => "a number",
            Self::Text(_) => "text",
            Self::Bytes(_) => "bytes",
            Self::List(_) => "an array",
            Self::Map(_) => "an object",
        }
    }

    #[inline]
    pub fn is_owned(&self) -> bool {
        matches!(
            self,
            Self::Text(Text { content: Cow::Owned(_), .. })
                | Self::Bytes(Cow::Owned(_))
                | Self::List(Cow::Owned(_))
                | Self::Map(Cow::Owned(_))
        )
    }

    /// The heap that an owned copy takes.
    pub fn heap_bytes(&self) -> usize {
        match self {
            Self::Null | Self::Bool(_) | Self::Int(_) | Self::Float(_) => 0,
            Self::Text(text) => ALLOCATION + text.len(),
            Self::Bytes(bytes) => ALLOCATION + bytes.len(),
            Self::List(values) => list_bytes(values),
            Self::Map(members) => members_bytes(members),
        }
    }

    /// The value that the steps lead to; null if there is none, or if the budget is exceeded.
    pub fn walk(self, steps: &[Step], budget: &Budget) -> Self {
        steps.iter().fold(self, |value, step| value.member(step, budget))
    }

    pub fn member(self, step: &Step, budget: &Budget) -> Self {
        if budget.spend(STEP_WORK).is_err() {
            return Self::Null;
        }
        match (self.parsed(budget), step) {
            (Self::Map(members), Step::Key(key)) => match (find(&members, key, budget), members) {
                (None, _) => Self::Null,
                (Some(at), Cow::Borrowed(members)) => (&members[at].1).into(),
                (Some(at), Cow::Owned(mut members)) => members.swap_remove(at).1.into(),
            },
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
                    Cow::Owned(mut values) => {
                        values.truncate(end);
                        values.drain(..start);
                        values.shrink_to_fit();
                        Self::List(values.into())
                    }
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

/// The position of a key; `None` also if the budget is exceeded.
pub fn find(members: &Members, key: &str, budget: &Budget) -> Option<usize> {
    let mut at = 0;
    for chunk in members.chunks(32) {
        budget.spend(chunk.len() * (4 + key.len() / 16)).ok()?;
        if let Some(found) = chunk.iter().position(|(name, _)| **name == *key) {
            return Some(at + found);
        }
        at += chunk.len();
    }
    None
}

impl<'a> From<&'a Value> for Val<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(is) => Self::Bool(*is),
            Value::Int(number) => Self::Int(*number),
            Value::Float(number) => Self::Float(*number),
            Value::Text(text) => Self::Text((&**text).into()),
            Value::Document(text) => Self::Text((&**text).into()).into_document(),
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
            Value::Text(text) => String::from(text).into(),
            Value::Document(text) => Self::from(String::from(text)).into_document(),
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
