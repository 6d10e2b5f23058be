//! Deserialization within a budget: a tree can be dozens of times larger than its text.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::lenient;
use crate::Value;
use crate::budget::Budget;
use crate::value::ALLOCATION;

/// Up to so many members, comparing keys is quicker than a hash table.
const FEW: usize = 16;
/// The work of scanning a byte, and of building a node.
const BYTE_WORK: usize = 3;
const NODE_WORK: usize = 50;
/// An entry of the table of keys, including spare capacity and rehashing.
const TABLE_ENTRY: usize = 80;

/// Runs `seed` over a complete document.
pub fn read_with<'a, S: DeserializeSeed<'a>>(
    seed: S,
    text: &'a [u8],
    budget: &Budget,
) -> serde_json::Result<S::Value> {
    budget.spend(text.len().saturating_mul(BYTE_WORK)).map_err(Error::custom)?;
    // The deserializer unescapes strings in a buffer of its own.
    budget.hold(text.len()).map_err(Error::custom)?;
    let mut json = serde_json::Deserializer::from_slice(text);
    let value = seed.deserialize(&mut json).and_then(|value| json.end().map(|()| value));
    budget.release(text.len());
    value
}

pub fn parse_strict(text: &[u8], budget: &Budget) -> serde_json::Result<Value> {
    read_with(Tree(budget), text, budget)
}

/// Parses JSON as devices send it: see [`lenient`].
pub fn parse(text: &[u8], budget: &Budget) -> serde_json::Result<Value> {
    budget.spend(text.len()).map_err(Error::custom)?;
    let (text, mark) = (lenient::trim(text), budget.mark());
    parse_strict(text, budget).or_else(|error| {
        budget.rewind(mark);
        parse_strict(&lenient::repair(text, budget).ok_or(error)?, budget)
    })
}

/// The object or array that a text holds as JSON.
pub fn container(text: &str, budget: &Budget) -> Option<Value> {
    budget.spend(text.len()).ok()?;
    let text = lenient::trim(text.as_bytes());
    if matches!(text.first(), Some(b'{' | b'[')) { parse(text, budget).ok() } else { None }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Tree(&Budget::unlimited()).deserialize(deserializer)
    }
}

/// Builds a [`Value`]. Of duplicate keys, the last wins.
#[derive(Clone, Copy)]
pub struct Tree<'b>(pub &'b Budget);

impl<'de> DeserializeSeed<'de> for Tree<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.0.spend(NODE_WORK).map_err(Error::custom)?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Tree<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, is: bool) -> Result<Value, E> {
        Ok(Value::Bool(is))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Int(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::Int(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(if number.is_finite() { Value::Float(number) } else { Value::Null })
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        self.0.allocate(ALLOCATION + text.len()).map_err(E::custom)?;
        Ok(Value::Text(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        self.0.allocate(ALLOCATION).map_err(Error::custom)?;
        let mut values = Vec::new();
        while let Some(value) = seq.next_element_seed(self)? {
            self.0.push(&mut values, value).map_err(Error::custom)?;
        }
        self.0.shrink(&mut values);
        Ok(Value::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        self.0.allocate(ALLOCATION).map_err(Error::custom)?;
        let mut members: Vec<(Arc<str>, Value)> = Vec::new();
        let mut places: HashMap<Arc<str>, usize> = HashMap::new();
        while let Some((key, value)) = map.next_entry_seed(Key(self.0), self)? {
            let known = if members.len() < FEW {
                members.iter().position(|(known, _)| *known == key)
            } else {
                for (at, (key, _)) in members.iter().enumerate().skip(places.len()) {
                    self.0.allocate(TABLE_ENTRY).map_err(Error::custom)?;
                    places.insert(key.clone(), at);
                }
                places.get(&key).copied()
            };
            match known {
                Some(at) => members[at].1 = value,
                None => self.0.push(&mut members, (key, value)).map_err(Error::custom)?,
            }
        }
        self.0.release(places.len() * TABLE_ENTRY);
        self.0.shrink(&mut members);
        Ok(Value::Map(members))
    }
}

struct Key<'b>(&'b Budget);

impl<'de> DeserializeSeed<'de> for Key<'_> {
    type Value = Arc<str>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Arc<str>, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for Key<'_> {
    type Value = Arc<str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: Error>(self, key: &str) -> Result<Arc<str>, E> {
        self.0.allocate(2 * ALLOCATION + key.len()).map_err(E::custom)?;
        Ok(key.into())
    }
}
