//! A JSON tree whose values know their line, which `serde_json::Value` does not.

use std::fmt;

use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use util::text::JsonError;

const DEPTH_MAX: usize = 16;

pub(crate) struct Json {
    pub line: usize,
    content: Content,
}

enum Content {
    Scalar(Value),
    Array(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    pub fn parse(text: &str) -> Result<Self, JsonError> {
        let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
        let line_of = |raw: &str| {
            let offset = raw.as_ptr().addr() - text.as_ptr().addr();
            1 + line_ends.partition_point(|end| *end < offset)
        };
        Ok(Self::of(serde_json::from_str(text)?, &line_of, 0)?)
    }

    fn of(raw: &RawValue, line_of: &dyn Fn(&str) -> usize, depth: usize) -> serde_json::Result<Self> {
        let (text, line) = (raw.get(), line_of(raw.get()));
        if depth > DEPTH_MAX {
            return Err(serde_json::Error::custom(format!("nested too deeply at line {line}")));
        }
        let child = |raw: &RawValue| Self::of(raw, line_of, depth + 1);
        let content = if text.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            Content::Array(items.into_iter().map(child).collect::<Result<_, _>>()?)
        } else if text.starts_with('{') {
            let Members(members) = serde_json::from_str(text)?;
            let members = members.into_iter().map(|(key, raw)| Ok((key, child(raw)?)));
            Content::Object(members.collect::<serde_json::Result<_>>()?)
        } else {
            Content::Scalar(serde_json::from_str(text)?)
        };
        Ok(Self { line, content })
    }

    /// The first member of that name in any case, as mosquitto's parser finds it. `null` counts as absent.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let (_, value) = self.members().iter().find(|(name, _)| name.eq_ignore_ascii_case(key))?;
        Some(value).filter(|value| !value.scalar().is_some_and(Value::is_null))
    }

    pub fn members(&self) -> &[(String, Self)] {
        if let Content::Object(members) = &self.content { members } else { &[] }
    }

    pub fn array(&self) -> Option<&[Self]> {
        if let Content::Array(items) = &self.content { Some(items) } else { None }
    }

    pub fn scalar(&self) -> Option<&Value> {
        if let Content::Scalar(value) = &self.content { Some(value) } else { None }
    }

    /// A scalar as text, without quotes.
    pub fn text(&self) -> Option<String> {
        self.scalar().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }

    /// The items of the array `key`; none if it is absent.
    pub fn items(&self, key: &str) -> &[Self] {
        self.get(key).and_then(Self::array).unwrap_or_default()
    }

    pub fn str(&self, key: &str) -> Option<&str> {
        self.get(key)?.scalar()?.as_str()
    }

    pub fn bool(&self, key: &str) -> Option<bool> {
        self.get(key)?.scalar()?.as_bool()
    }

    pub fn int(&self, key: &str) -> Option<i64> {
        self.get(key)?.scalar()?.as_f64().map(|number| number as i64)
    }
}

/// The members of an object in their order, with repeated keys.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
