//! Values and rows.

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::budget::Budget;
use super::json;
use super::val::{Members, Val};

/// A value of a statement. A missing field is [`Value::Null`].
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    /// Whole numbers stay exact, also those of 64 bits without a sign.
    Int(i128),
    /// Always finite.
    Float(f64),
    Text(Box<str>),
    /// Text that is a document of its own: the whole payload, or the result of `json_encode`. It is text everywhere, except
    /// that it is [embedded](Self::embedded_json) where a target expects JSON. Other text is never taken for JSON.
    Document(Box<str>),
    /// A payload that is not text.
    Bytes(Box<[u8]>),
    List(Vec<Value>),
    /// In the order of the source. Each key comes once.
    Map(Vec<(Arc<str>, Value)>),
}

impl Value {
    /// Parses trusted JSON, strictly and without a memory limit. Of duplicate keys, the last wins.
    ///
    /// # Errors
    /// It is no JSON, or nested deeper than 128 levels.
    pub fn from_json(text: &[u8]) -> Result<Self, serde_json::Error> {
        json::parse_strict(text, &Budget::unlimited())
    }

    /// Bytes are written in base64.
    pub fn to_json(&self) -> String {
        json::write(self)
    }

    /// The value where a target expects JSON: a [document](Self::Document) that is JSON as that, and anything else as
    /// [`Self::to_json`] writes it. The result is one line; a document keeps its numbers and strings as they are written.
    pub fn embedded_json(&self) -> String {
        match self {
            Self::Document(text) => json::lenient::normalize(text).unwrap_or_else(|| self.to_json()),
            other => other.to_json(),
        }
    }

    /// Appends what [`Self::to_json`] gives.
    pub fn write_json(&self, out: &mut String) {
        out.push_str(&self.to_json());
    }

    /// Text as it is, bytes in base64, and anything else as JSON.
    pub fn to_text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) | Self::Document(text) => Cow::Borrowed(text),
            Self::Bytes(bytes) => Cow::Owned(STANDARD.encode(bytes)),
            other => Cow::Owned(other.to_json()),
        }
    }

    /// As [`Self::to_text`], but bytes as they are.
    pub fn to_bytes(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Text(text) | Self::Document(text) => Cow::Borrowed(text.as_bytes()),
            Self::Bytes(bytes) => Cow::Borrowed(bytes),
            other => Cow::Owned(other.to_json().into_bytes()),
        }
    }
}

/// The columns of one result, in the order of the SELECT.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Row(pub Vec<(Arc<str>, Value)>);

impl Row {
    /// The value of a column; `None`: there is no such column.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.iter().find(|(column, _)| **column == *name).map(|(_, value)| value)
    }

    /// The approximate heap footprint.
    pub fn size_bytes(&self) -> usize {
        members_bytes(&self.0) + spare_bytes(&self.0)
    }

    /// An object with a member for each column.
    pub fn to_json(&self) -> String {
        json::write(self)
    }
}

/// The overhead of an allocation. The reference counts of an `Arc` take as much again.
pub const ALLOCATION: usize = 16;

pub fn members_bytes(members: &Members) -> usize {
    let owned = members.iter().map(|(key, value)| 2 * ALLOCATION + key.len() + heap_bytes(value));
    ALLOCATION + size_of_val(members) + owned.sum::<usize>()
}

pub fn list_bytes(values: &[Value]) -> usize {
    ALLOCATION + size_of_val(values) + values.iter().map(heap_bytes).sum::<usize>()
}

fn heap_bytes(value: &Value) -> usize {
    match value {
        Value::List(values) => list_bytes(values) + spare_bytes(values),
        Value::Map(members) => members_bytes(members) + spare_bytes(members),
        other => Val::from(other).heap_bytes(),
    }
}

fn spare_bytes<T>(vec: &Vec<T>) -> usize {
    (vec.capacity() - vec.len()) * size_of::<T>()
}
