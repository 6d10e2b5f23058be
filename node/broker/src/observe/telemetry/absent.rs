//! Replaces spans in a program that was built without them.

use std::sync::Arc;
use std::time::Duration;

use session::{Conn, Event};

use super::SpansError;

/// Never created: such a program refuses a configuration that asks for spans.
pub enum Spans {}

impl Spans {
    /// Returns `None`.
    ///
    /// # Errors
    /// Never.
    pub fn start(_: Option<&str>, _: &str) -> Result<Option<Arc<Self>>, SpansError> {
        Ok(None)
    }

    pub fn note(&self, _: &Conn, _: &Event<'_>) {
        match *self {}
    }

    pub fn finish(&self, _: Duration) {
        match *self {}
    }
}
