//! OpenTelemetry spans for messages, as parts of their publishers' traces. A connection reports what happens
//! on it as an [`Event`](session::Event). [`Spans`] makes spans of the events about messages whose publisher
//! names a trace. See `docs/how-to/opentelemetry.md`.

#[cfg(any(test, not(feature = "otel")))]
mod absent;
#[cfg(feature = "otel")]
mod spans;
#[cfg(all(test, feature = "otel"))]
mod tests;

#[cfg(not(feature = "otel"))]
pub use absent::Spans;
#[cfg(feature = "otel")]
pub use spans::Spans;

/// Why spans cannot be sent.
#[derive(Debug, thiserror::Error)]
pub enum SpansError {
    /// Boxed, because the exporter's error type exists only with the feature `otel`.
    #[error(transparent)]
    Exporter(Box<dyn std::error::Error + Send + Sync>),
}

/// Whether this program can send spans.
pub const IS_BUILT_IN: bool = cfg!(feature = "otel");
