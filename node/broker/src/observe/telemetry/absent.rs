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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::telemetry;

    type Start<S> = fn(Option<&str>, &str) -> Result<Option<Arc<S>>, SpansError>;

    fn interface<S>(_: Start<S>, _: fn(&S, &Conn, &Event<'_>), _: fn(&S, Duration)) {}

    /// The tests are built with spans, so nothing else compiles this module.
    #[test]
    fn it_has_the_interface_of_real_spans_and_starts_none() {
        interface(Spans::start, Spans::note, Spans::finish);
        interface(telemetry::Spans::start, telemetry::Spans::note, telemetry::Spans::finish);
        assert!(matches!(Spans::start(Some("http://collector"), "n1"), Ok(None)));
    }
}
