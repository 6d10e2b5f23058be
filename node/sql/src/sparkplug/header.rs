//! The fields of a payload besides its metrics, and Eclipse Tahu's compression.

use super::wire::{fields, malformed};
use crate::budget::Budget;
use crate::functions::decompress_any;
use crate::val::Val;

/// The `uuid` of a payload whose `body` is the real one.
const COMPRESSED: &str = "SPBV1.0_COMPRESSED";

#[derive(Clone, Copy, Default)]
pub struct Header<'a> {
    pub timestamp: Option<u64>,
    pub seq: Option<u64>,
    pub uuid: Option<&'a str>,
    pub body: Option<&'a [u8]>,
}

impl<'a> Header<'a> {
    pub fn read(payload: &'a [u8], budget: &Budget) -> Result<Self, String> {
        let mut header = Self::default();
        for field in fields(payload, budget) {
            let field = field?;
            match field.number {
                1 => header.timestamp = Some(field.uint()?),
                3 => header.seq = Some(field.uint()?),
                4 => header.uuid = Some(field.text(budget)?),
                5 => header.body = Some(field.bytes()?),
                _ => {}
            }
        }
        Ok(header)
    }

    fn is_compressed(&self) -> bool {
        self.uuid == Some(COMPRESSED)
    }

    /// The inner payload; null unless this one is compressed. The metric `algorithm` is optional, so it is not read.
    pub fn decompress(&self, budget: &Budget) -> Result<Val<'static>, String> {
        if !self.is_compressed() {
            return Ok(Val::Null);
        }
        let body = self.body.ok_or_else(|| malformed("it is marked as compressed, but has no body"))?;
        decompress_any(body, budget).map_err(|why| format!("cannot decompress the payload: {why}"))
    }

    /// Keeps the outer `uuid` and `body`, for statements that decompress it themselves.
    pub fn with_inner(self, payload: &[u8], budget: &Budget) -> Result<Self, String> {
        let inner = Header::read(payload, budget)?;
        if inner.is_compressed() {
            return Err(malformed("it is compressed twice"));
        }
        Ok(Self { timestamp: inner.timestamp.or(self.timestamp), seq: inner.seq.or(self.seq), ..self })
    }
}
