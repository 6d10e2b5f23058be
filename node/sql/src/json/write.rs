//! Serialization.

use std::io;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use serde::ser::{Serialize, Serializer};

use crate::budget::{Budget, Buffer, Exceeded};
use crate::val::Val;
use crate::{Row, Value};

pub fn write(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are text")
}

/// Fails only if the buffer's budget is exceeded, which the budget records.
pub fn write_to(out: &mut Buffer<'_>, value: &Val<'_>) -> Result<(), String> {
    serde_json::to_writer(out, value).map_err(|error| error.to_string())
}

/// Charges what [`write`] would allocate, without allocating it.
pub fn charge(value: &impl Serialize, budget: &Budget) -> Result<(), Exceeded> {
    serde_json::to_writer(Meter(budget), value).or_else(|_| budget.check())
}

struct Meter<'b>(&'b Budget);

impl io::Write for Meter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.spend(16).and_then(|()| self.0.allocate(bytes.len())).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Serialize for Val<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(is) => serializer.serialize_bool(*is),
            Self::Int(number) => serializer.serialize_i128(*number),
            Self::Float(number) => serializer.serialize_f64(*number),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Bytes(bytes) => serializer.collect_str(&Base64Display::new(bytes, &STANDARD)),
            Self::List(values) => serializer.collect_seq(values.iter()),
            Self::Map(members) => serializer.collect_map(members.iter().map(|(key, value)| (&**key, value))),
        }
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Val::from(self).serialize(serializer)
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Val::Map(self.0.as_slice().into()).serialize(serializer)
    }
}
