//! The interface for sending publishes to other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use state::{Epoch, LogIndex, NodeId};
use tokio::runtime::Handle;
use tokio::sync::watch;
use util::batch::WriteBatch;
use util::sharded::Sharded;

use super::path::LanesByNode;
use super::peer_lanes::{LaneEpochs, PeerLanes, Taken, complete};
use super::receiver::Inbound;
use super::relay::Relay;
use super::{Done, ForwardConfig, ForwardService, Frame, PeerGone, SendError, Sink};
use crate::peer::Dial;

/// Sends publishes to the other nodes. It must be told of the epochs of all nodes, this one included, see
/// [`Self::peer_up`].
pub struct Forwarder {
    me: NodeId,
    config: ForwardConfig,
    dial: Arc<dyn Dial>,
    runtime: Handle,
    shutdown: watch::Receiver<bool>,
    /// Serialises changes of epochs. Never held while callbacks run.
    known: Mutex<Known>,
    links: Arc<LanesByNode>,
    inbound: Arc<Inbound>,
    sent: Sharded<AtomicU64>,
    dropped_qos0: AtomicU64,
    congested: AtomicU64,
}

/// The live epochs as this node has applied them.
#[derive(Default)]
struct Known {
    my_epoch: Option<Epoch>,
    up: BTreeMap<NodeId, Epoch>,
    /// Highest ended epoch per node.
    ended: BTreeMap<NodeId, Epoch>,
}

/// Counts since the start, and the present state of the queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForwardStats {
    /// Frames accepted for sending.
    pub sent: u64,
    /// QoS 0 frames dropped because of the limit.
    pub dropped_qos0: u64,
    /// QoS 1 and 2 frames refused because of the limit.
    pub congested: u64,
    /// Frames delivered here for other nodes.
    pub received: u64,
    /// Bytes that wait for all nodes, unacknowledged ones included.
    pub queued_bytes: u64,
    /// Streams that go through a third node, because there is no direct path.
    pub relayed_lanes: u64,
}

impl Forwarder {
    /// Streams run on the current runtime until `shutdown` becomes true or is dropped. None is opened before this
    /// node's own epoch has begun, by [`Self::peer_up`] with `me`.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn start(
        config: ForwardConfig,
        me: NodeId,
        dial: Arc<dyn Dial>,
        shutdown: watch::Receiver<bool>,
    ) -> Arc<Self> {
        Arc::new(Self {
            me,
            config,
            dial,
            runtime: Handle::current(),
            shutdown,
            known: Mutex::default(),
            links: Arc::default(),
            inbound: Arc::new(Inbound::default()),
            sent: Sharded::default(),
            dropped_qos0: AtomicU64::new(0),
            congested: AtomicU64::new(0),
        })
    }

    /// The receiving side. Mount it behind the [`Verifier`](crate::peer::Verifier). `applied` has the last log index
    /// that this node has applied, for barriers.
    pub fn service(&self, sink: Arc<dyn Sink>, applied: watch::Receiver<LogIndex>) -> ForwardService {
        let relay = Relay::new(self.me, self.dial.clone());
        ForwardService::new(self.inbound.clone(), relay, sink, applied, self.shutdown.clone())
    }

    /// Queues a frame for the other node `to`. Frames of one lane (modulo the configured number of lanes) are
    /// delivered in the order of the calls; `lane` should be a hash of the publisher. Never blocks; callable from any
    /// thread. The frames of one batch of writes leave together, at its end.
    ///
    /// `done` is called once, when the node has acknowledged the frame or when either node's epoch has ended before.
    /// It is not called if an error is returned. A QoS 0 frame has a lower bound, and is counted as
    /// dropped if it exceeds it.
    ///
    /// # Errors
    /// See [`SendError`].
    pub fn send(&self, to: NodeId, lane: u16, frame: Frame<'_>, done: Option<Done>) -> Result<(), SendError> {
        // The stream is woken after the lock is released.
        let _turn = WriteBatch::begin();
        let links = self.links.read();
        let link = links.get(&to).ok_or(SendError::PeerGone)?;
        match link.send(lane, &frame, done) {
            Ok(Taken::Queued) => {
                self.sent.mine().fetch_add(1, Ordering::Relaxed);
                Ok(())
            }
            Ok(Taken::Dropped) => {
                self.dropped_qos0.fetch_add(1, Ordering::Relaxed);
                Err(SendError::Congested)
            }
            Err(error) => {
                if error == SendError::Congested {
                    self.congested.fetch_add(1, Ordering::Relaxed);
                }
                Err(error)
            }
        }
    }

    /// Whether the node is live, and every lane to it is open or has been down for less than the grace period (500 ms
    /// by default).
    pub fn is_up(&self, node: NodeId) -> bool {
        self.links.read().get(&node).is_some_and(|link| link.is_up())
    }

    /// Whether a stream to the node is open right now. False as soon as its process is gone.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.links.read().get(&node).is_some_and(|link| link.is_connected())
    }

    /// As [`Self::is_up`], and the queue for the node is not full.
    pub fn has_room(&self, node: NodeId) -> bool {
        self.links.read().get(&node).is_some_and(|link| link.is_up() && link.has_room())
    }

    /// Begins the node's `epoch`, which ends its older ones. Call this in log order for every node, this one
    /// included, when the beginning of its epoch is applied. After a snapshot was installed, call it for every node
    /// that is live in it.
    pub fn peer_up(&self, node: NodeId, epoch: Epoch) {
        let closing = {
            let mut known = self.known.lock();
            if known.up.get(&node).is_some_and(|up| *up >= epoch)
                || known.ended.get(&node).is_some_and(|ended| *ended >= epoch)
            {
                return;
            }
            known.end(node, epoch.saturating_sub(1));
            known.up.insert(node, epoch);
            self.inbound.begin(self.me, node, epoch);
            if node == self.me {
                known.my_epoch = Some(epoch);
                let closing: Vec<_> = std::mem::take(&mut *self.links.write()).into_values().collect();
                for (peer, peer_epoch) in &known.up {
                    self.open(epoch, *peer, *peer_epoch);
                }
                closing
            } else {
                let old = self.links.write().remove(&node);
                if let Some(my_epoch) = known.my_epoch {
                    self.open(my_epoch, node, epoch);
                }
                Vec::from_iter(old)
            }
        };
        self.close(closing);
    }

    /// Ends the node's `epoch` and all older ones. Frames that it has not acknowledged complete with [`PeerGone`]
    /// before this returns.
    pub fn peer_down(&self, node: NodeId, epoch: Epoch) {
        let closing = {
            let mut known = self.known.lock();
            known.end(node, epoch);
            self.inbound.end(self.me, node, epoch);
            if known.up.get(&node).is_some_and(|up| *up > epoch) {
                return;
            }
            known.up.remove(&node);
            if node == self.me {
                known.my_epoch = None;
                std::mem::take(&mut *self.links.write()).into_values().collect()
            } else {
                Vec::from_iter(self.links.write().remove(&node))
            }
        };
        self.close(closing);
    }

    /// Accepts no more frames for this node's `epoch`. Frames that it has sent may still arrive at other nodes.
    pub fn stop_receiving(&self, epoch: Epoch) {
        self.inbound.end(self.me, self.me, epoch);
    }

    pub fn stats(&self) -> ForwardStats {
        let links = self.links.read();
        let queued: usize = links.values().map(|link| link.used_bytes()).sum();
        let relayed: usize = links.values().map(|link| link.relayed_lanes()).sum();
        ForwardStats {
            sent: self.sent.iter().map(|sent| sent.load(Ordering::Relaxed)).sum(),
            dropped_qos0: self.dropped_qos0.load(Ordering::Relaxed),
            congested: self.congested.load(Ordering::Relaxed),
            received: self.inbound.received(),
            queued_bytes: queued as u64,
            relayed_lanes: relayed as u64,
        }
    }

    /// Fill level of the fullest queue to a node; 1: full.
    pub fn congestion(&self) -> f64 {
        let most = self.links.read().values().map(|link| link.used_bytes()).max();
        most.unwrap_or(0) as f64 / self.config.queue_bytes.max(1) as f64
    }

    fn open(&self, my_epoch: Epoch, peer: NodeId, peer_epoch: Epoch) {
        if peer == self.me {
            return;
        }
        let epochs = LaneEpochs { me: self.me, my_epoch, peer, peer_epoch };
        let link = Arc::new(PeerLanes::new(epochs, &self.config));
        self.links.write().insert(peer, link.clone());
        let _in_runtime = self.runtime.enter();
        link.start(&self.dial, &Arc::downgrade(&self.links), &self.shutdown);
    }

    fn close(&self, links: Vec<Arc<PeerLanes>>) {
        for link in links {
            complete(link.close(), Err(PeerGone));
        }
    }
}

impl Known {
    fn end(&mut self, node: NodeId, epoch: Epoch) {
        let ended = self.ended.entry(node).or_default();
        *ended = (*ended).max(epoch);
    }
}
