//! The fuzz targets: one plain function each, for `node/fuzz` (coverage-guided, by `scripts/fuzz`) and for the unit
//! tests that replay the corpus.
//!
//! A target takes any bytes. It panics if the code under test does, or violates an invariant that is checked here.

mod client;
mod client_hello;
mod command;
mod decode;
mod parley;
mod peer_frame;
mod proxy_header;
#[cfg(test)]
mod replay;
mod session_stream;
mod snapshot;
mod source;
mod statement;
mod topic_filter;
mod websocket;

pub use client_hello::client_hello;
pub use command::command;
pub use decode::{decode_v5, decode_v31, decode_v311};
pub use peer_frame::peer_frame;
pub use proxy_header::proxy_header;
pub use session_stream::session_stream;
pub use snapshot::snapshot;
pub use statement::statement;
pub use topic_filter::topic_filter;
pub use websocket::websocket;
