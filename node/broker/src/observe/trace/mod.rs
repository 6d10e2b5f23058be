//! Traces for operators: every packet, decision and loss that concerns a client, a topic or an address, on
//! all nodes, for a limited time. See `docs/how-to/tracing.md`.
//!
//! A connection reports each [`Event`](session::Event) to the [`Tracer`], which keeps it in memory if a trace
//! covers it. A separate task writes what was kept to a file on this node. [`Traces`] is the list of all
//! traces. Nodes exchange it directly, so that tracing works without a quorum.

mod active;
mod line;
mod order;
mod service;
mod target;
#[cfg(test)]
mod tests;
mod tracer;
mod traces;
mod writer;

pub use line::{Direction, Line};
pub use order::{KEPT_MS, Phase, Trace, is_name, name_for};
pub use service::{CHUNK_BYTES, decode, encode, traces_server};
pub use target::{Target, TargetError};
pub use tracer::Tracer;
pub use traces::{Chunk, Traces};

/// Traces that may run at a time. Each is checked with every packet.
pub const RUNNING_MAX: usize = 8;
/// Traces whose files are kept at a time.
pub const KNOWN_MAX: usize = 64;
/// The longest time that a trace may run, seconds: a day.
pub const FOR_MAX_S: u64 = 86_400;
/// How long a trace runs by default, seconds.
pub const FOR_DEFAULT_S: u64 = 600;
/// The most bytes of each payload that a trace may record.
pub const PAYLOAD_MAX_BYTES: u32 = 4_096;
/// The most that a node writes for one trace, bytes. After that, the trace ends on that node.
pub const FILE_MAX_BYTES: u64 = 64 << 20;
/// Lines of one trace that may wait to be written, bytes. Further ones are counted as lost.
const PENDING_MAX_BYTES: usize = 4 << 20;
/// The longest line, bytes. A longer one is counted as lost.
const LINE_MAX_BYTES: usize = 192 << 10;
