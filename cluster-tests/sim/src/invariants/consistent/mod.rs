//! **Nothing that a client or operator observes contradicts an operation that had returned before.**
//!
//! "Before" refers to the cause of the observation, in true time. The cause of a response is its request. The cause of a
//! job or a stream message is the node's write to the socket, so only what was already in flight is excused. An operation
//! that has failed or not returned yet may or may not have taken effect, and proves nothing. An API response that is marked
//! as stale may be out of date, but must not contain erased messages.
//!
//! Each submodule is the model of one kind of object: which operations change it, and which observations they rule out.

mod credentials;
mod jobs;
mod settings;
mod streams;

use super::Invariant;
use crate::TICK_MS;
use crate::history::Entry;

/// A node's decision to send a packet and the write to the socket may fall into different steps.
const WRITE_DELAY_MS: u64 = 2 * TICK_MS;

/// The models.
pub fn all() -> [Box<dyn Invariant>; 4] {
    [
        Box::new(credentials::Credentials::default()),
        Box::new(jobs::Jobs::default()),
        Box::new(settings::Settings::default()),
        Box::new(streams::Streams::default()),
    ]
}

/// What made a node emit an observation.
#[derive(Clone, Copy)]
enum Cause {
    Request { sent_ms: u64 },
    Push { written_ms: u64 },
}

impl Cause {
    /// Events within one step are concurrent.
    fn follows(self, returned_ms: u64) -> bool {
        match self {
            Self::Request { sent_ms } => returned_ms < sent_ms,
            Self::Push { written_ms } => returned_ms + WRITE_DELAY_MS < written_ms,
        }
    }
}

/// Each `kind` is reported separately.
fn contradiction(kind: &str, observation: &Entry, operation: &str, returned_ms: u64) -> String {
    let Entry { client, event, .. } = observation;
    format!("consistent ({kind}): {operation} had returned at {returned_ms} ms, before {client} {event:?}")
}
