//! Forwards publishes to the nodes that own matching subscribers.
//!
//! A sender has a fixed number of lanes to each live node. Each lane is one stream that keeps its order. Frames are
//! numbered. The receiver acknowledges them cumulatively once they are in its subscribers' queues, and the sender
//! keeps them until then, so that a broken connection loses and repeats nothing. If two nodes cannot reach each
//! other, their lanes go through a third node, and otherwise work the same. Numbers belong to one pair of epochs:
//! when the sender's or the receiver's epoch ends, frames that are not acknowledged complete with [`PeerGone`].

pub mod codec;
mod lane;
mod path;
mod peer_lanes;
mod receiver;
mod relay;
mod sender;
#[cfg(test)]
mod tests;

use mqtt::{Publication, QoS};
use state::{LogIndex, NodeId};
use tokio::sync::oneshot;

pub use path::round_trip;
pub use receiver::ForwardService;
pub use sender::{ForwardStats, Forwarder};

/// One publish for one node.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    pub publication: Publication<'a>,
    /// The receiver delivers the frame only after it has applied the log up to here, and holds the lane until then; 0:
    /// immediately. This keeps a publisher's order when it changes from logged to unlogged publishes.
    pub barrier: LogIndex,
    /// The shared subscription from which the receiver picks one local member; `None`: deliver to every matching local
    /// subscriber.
    pub share: Option<ToGroup<'a>>,
}

/// Addresses a publish to one member of a shared subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ToGroup<'a> {
    /// `$share/group/filter`.
    pub filter: &'a str,
    /// How many members have refused the publish.
    pub moves: u8,
    /// How many nodes have passed it on, because none of their members could take it.
    pub hops: u8,
}

impl<'a> ToGroup<'a> {
    pub fn new(filter: &'a str) -> Self {
        Self { filter, moves: 0, hops: 0 }
    }

    /// Whether this is what [`Frame::FENCE`] carries instead of a filter.
    pub fn is_fence(&self) -> bool {
        self.filter.is_empty()
    }
}

impl Frame<'static> {
    /// Delivers nothing, because its group has no member. Its acknowledgement shows that all earlier frames on its lane
    /// were delivered or dropped, also those without a callback. With a barrier, it also shows that the receiver has
    /// delivered everything that the log had for it up to there. The broker may put a signal into its topic and payload.
    pub const FENCE: Self = Frame {
        publication: Publication {
            topic: "",
            payload: &[],
            properties: &[],
            qos: QoS::AtMostOnce,
            retain: false,
            expires_at_ms: 0,
            publisher: "",
        },
        barrier: 0,
        share: Some(ToGroup { filter: "", moves: 0, hops: 0 }),
    };
}

/// The epoch of the receiver, or of this node, ended before the frame was acknowledged. The frame may or may not have
/// been delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node's epoch ended before it acknowledged")]
pub struct PeerGone;

/// Called once, on a thread of the runtime or on the one that reported the end of an epoch. Must not block; may send
/// again.
pub type Done = Box<dyn FnOnce(Result<(), PeerGone>) + Send>;

/// Why a frame was not accepted. Its `done` is not called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// More is waiting for this node than the bound allows.
    #[error("the forwarding queue for the node is full")]
    Congested,
    /// The node is not live, or this node is not.
    #[error("the node is not live")]
    PeerGone,
    /// The frame exceeds [`MAX_FRAME_BYTES`].
    #[error("the message is too large to forward")]
    TooLarge,
}

/// Ends when a publish was delivered. The lane waits for it.
pub type Delivering = oneshot::Receiver<()>;

/// Delivers received frames.
pub trait Sink: Send + Sync + 'static {
    /// Adds a publish to the queues of local subscribers: of one member of the group `share`, or with `None` of all
    /// that match. Called in the order of the lane. Must not block: what takes long is returned.
    fn deliver(
        &self,
        from: NodeId,
        lane: u16,
        publication: &Publication<'_>,
        share: Option<ToGroup<'_>>,
    ) -> Option<Delivering>;
    /// Called after each batch, on the thread that delivered it, to write what was appended to outboxes.
    fn flush(&self);
}

/// Version of the encoding of frames. A receiver refuses lanes with another one.
pub const WIRE_VERSION: u32 = 1;
/// Largest encoded frame, bytes: the largest PUBLISH and the other fields of a frame.
pub const MAX_FRAME_BYTES: usize = (256 << 20) + (1 << 20);
/// A batch is sent in messages of at most this many bytes. Only a single large frame makes a batch larger than
/// configured.
const CHUNK_BYTES: usize = 256 << 10;
/// Most unacknowledged bytes on a lane that goes through a third node. It shares the connection with that node's own
/// lanes, whose windows leave room for this.
const RELAYED_WINDOW_BYTES: usize = 256 << 10;
/// Lanes that a receiver accepts from one sender.
pub const MAX_LANES: u16 = 256;

/// Limits of the forward streams.
#[derive(Clone, Copy, Debug)]
pub struct ForwardConfig {
    /// Streams to each node, 1 to [`MAX_LANES`]. A publisher's messages always take the same one.
    pub lanes: u16,
    /// Frames are gathered into messages of about this size, bytes.
    pub batch_bytes: usize,
    /// Most unacknowledged bytes on one lane. All lanes together must stay well below the connection's window, so
    /// that a lane that waits at a barrier does not block the snapshot that would let the barrier pass.
    pub window_bytes: usize,
    /// Publishes at QoS 1 and 2 are refused when this many bytes wait for one node, unacknowledged ones included. A
    /// single accepted frame may be larger.
    pub queue_bytes: usize,
    /// Publishes at QoS 0 are dropped when this many bytes wait. Less than `queue_bytes`, so that a flood of QoS 0
    /// cannot crowd out the rest.
    pub queue_qos0_bytes: usize,
    /// How long a stream may be down while the node still counts as reachable, milliseconds.
    pub grace_ms: u64,
}

impl Default for ForwardConfig {
    fn default() -> Self {
        Self {
            lanes: 4,
            batch_bytes: 64 << 10,
            window_bytes: 2 << 20,
            queue_bytes: 64 << 20,
            queue_qos0_bytes: 32 << 20,
            grace_ms: 500,
        }
    }
}
