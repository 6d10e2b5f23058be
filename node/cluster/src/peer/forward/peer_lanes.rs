//! The lanes to one epoch of one node, and the tasks that keep their streams open.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use mqtt::QoS;
use rookery_proto::peer::{LaneAck, LaneHello};
use state::{Epoch, NodeId};
use tokio::sync::watch;
use tonic::Status;
use tracing::{debug, info, warn};
use util::batch::batch_writes;
use util::env;

use super::lane::{BadAck, FRAME_OVERHEAD_BYTES, Lane};
use super::path::{LanesByNode, PathFinder, StreamPath};
use super::{Done, ForwardConfig, Frame, PeerGone, SendError, WIRE_VERSION, codec};
use crate::peer::Dial;
use crate::peer::backoff::Backoff;

const FIRST_PAUSE_MS: u64 = 20;
const LAST_PAUSE_MS: u64 = 500;
/// How long opening a stream may take, connecting included.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Both ends of the lanes. Sequence numbers are valid only between these two epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LaneEpochs {
    pub(super) me: NodeId,
    pub(super) my_epoch: Epoch,
    pub(super) peer: NodeId,
    pub(super) peer_epoch: Epoch,
}

pub(super) struct PeerLanes {
    pub(super) epochs: LaneEpochs,
    lanes: Vec<Arc<Lane>>,
    used: Arc<AtomicUsize>,
    queue_bytes: usize,
    queue_qos0_bytes: usize,
    grace_ms: u64,
    closed: watch::Sender<bool>,
}

/// What happened to a frame that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Taken {
    Queued,
    /// A frame at QoS 0, beyond the limit.
    Dropped,
}

impl PeerLanes {
    pub(super) fn new(epochs: LaneEpochs, config: &ForwardConfig) -> Self {
        let used = Arc::new(AtomicUsize::new(0));
        let lanes = config.lanes.clamp(1, super::MAX_LANES);
        Self {
            epochs,
            lanes: (0..lanes).map(|_| Arc::new(Lane::new(config, used.clone()))).collect(),
            used,
            queue_bytes: config.queue_bytes,
            queue_qos0_bytes: config.queue_qos0_bytes,
            grace_ms: config.grace_ms,
            closed: watch::channel(false).0,
        }
    }

    /// Starts the lanes' tasks on the current runtime.
    pub(super) fn start(
        &self,
        dial: &Arc<dyn Dial>,
        links: &Weak<LanesByNode>,
        shutdown: &watch::Receiver<bool>,
    ) {
        for (number, lane) in (0u16..).zip(&self.lanes) {
            let task = LaneTask {
                epochs: self.epochs,
                number,
                lane: lane.clone(),
                ways: PathFinder::new(self.epochs.peer, dial.clone(), links.clone()),
            };
            env::spawn(task.run(self.closed.subscribe(), shutdown.clone()));
        }
    }

    pub(super) fn send(&self, lane: u16, frame: &Frame<'_>, done: Option<Done>) -> Result<Taken, SendError> {
        let len = codec::encoded_len(frame);
        if len > super::MAX_FRAME_BYTES {
            return Err(SendError::TooLarge);
        }
        let droppable = frame.publication.qos == QoS::AtMostOnce;
        let bound = if droppable { self.queue_qos0_bytes } else { self.queue_bytes };
        // A fence is always accepted: it is small, and its result matters most when much is waiting.
        let is_fence = frame.share.is_some_and(|share| share.is_fence());
        let charge = len + FRAME_OVERHEAD_BYTES;
        let before = self.used.fetch_add(charge, Ordering::Relaxed);
        if before >= bound && !is_fence {
            self.used.fetch_sub(charge, Ordering::Relaxed);
            return if droppable { Ok(Taken::Dropped) } else { Err(SendError::Congested) };
        }
        let lane = &self.lanes[usize::from(lane) % self.lanes.len()];
        lane.push(frame, len, done).map_err(|_| SendError::PeerGone)?;
        Ok(Taken::Queued)
    }

    pub(super) fn is_up(&self) -> bool {
        self.lanes.iter().all(|lane| lane.down_ms() < self.grace_ms)
    }

    pub(super) fn is_connected(&self) -> bool {
        self.lanes.iter().any(|lane| lane.down_ms() == 0)
    }

    /// Whether a frame at QoS 1 or 2 would be accepted now.
    pub(super) fn has_room(&self) -> bool {
        self.used_bytes() < self.queue_bytes
    }

    pub(super) fn relayed_lanes(&self) -> usize {
        self.lanes.iter().filter(|lane| lane.is_relayed()).count()
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Call this when either epoch has ended. Ends the streams and returns the callbacks of unacknowledged frames.
    pub(super) fn close(&self) -> Vec<Done> {
        self.closed.send_replace(true);
        self.lanes.iter().flat_map(|lane| lane.close()).collect()
    }
}

struct LaneTask {
    epochs: LaneEpochs,
    number: u16,
    lane: Arc<Lane>,
    ways: PathFinder,
}

#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error("the node's address is unknown")]
    NoAddress,
    #[error("timed out after {} ms", OPEN_TIMEOUT.as_millis())]
    TimedOut,
    #[error("{}", .0.message())]
    Refused(Box<Status>),
    #[error("the receiver closed the stream")]
    Ended,
    #[error("the node is not responding, but another node can reach it")]
    Silent(StreamPath),
    #[error("the node can be reached directly again")]
    Direct,
    #[error(transparent)]
    BadAck(#[from] BadAck),
}

impl From<Status> for Broken {
    fn from(status: Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

impl LaneTask {
    async fn run(self, mut closed: watch::Receiver<bool>, mut shutdown: watch::Receiver<bool>) {
        let mut backoff = Backoff::new(FIRST_PAUSE_MS, LAST_PAUSE_MS);
        let mut way = StreamPath::Direct;
        loop {
            let mut welcomed = false;
            let broken = tokio::select! {
                // This also ends when the lanes or the forwarder are dropped.
                _ = closed.wait_for(|closed| *closed) => return,
                _ = shutdown.wait_for(|stop| *stop) => break,
                broken = self.stream(way, &mut welcomed) => broken,
            };
            self.lane.detach();
            // Peers check membership only when a call starts. While its lease stream stays open, a removed learner
            // may make no other new call. A refusal on a relayed stream could be about the relay.
            if let (StreamPath::Direct, Broken::Refused(status)) = (way, &broken) {
                self.ways.note_refusal(status);
            }
            let LaneEpochs { peer, peer_epoch, .. } = self.epochs;
            if welcomed {
                backoff.reset();
            }
            // A receiver closes a stream cleanly only on purpose, such as when its epoch ends in a planned stop, which
            // it may apply before this node does. A crash or a network failure surfaces as an error instead.
            let has_failed = welcomed && !matches!(broken, Broken::Ended);
            if matches!(broken, Broken::Direct) {
                info!("lane {} to node {peer:016x} epoch {peer_epoch}: {broken}", self.number);
            } else if has_failed {
                warn!("lane {} to node {peer:016x} epoch {peer_epoch} failed: {broken}", self.number);
            } else {
                debug!("lane {} to node {peer:016x} epoch {peer_epoch}: {broken}", self.number);
            }
            tokio::select! {
                _ = closed.wait_for(|closed| *closed) => return,
                _ = shutdown.wait_for(|stop| *stop) => break,
                found = self.find_way(&mut backoff, &broken) => way = found,
            }
        }
        complete(self.lane.close(), Err(PeerGone));
    }

    /// Waits until the next stream may be opened, and returns its path.
    async fn find_way(&self, backoff: &mut Backoff, broken: &Broken) -> StreamPath {
        tokio::time::sleep(backoff.next_pause()).await;
        match broken {
            Broken::Direct => StreamPath::Direct,
            Broken::Silent(way) => *way,
            _ => self.ways.find().await,
        }
    }

    /// One stream from its opening to its end.
    async fn stream(&self, way: StreamPath, welcomed: &mut bool) -> Broken {
        let conversation = async {
            match self.converse(way, welcomed).await {
                Ok(()) => Broken::Ended,
                Err(broken) => broken,
            }
        };
        match way {
            StreamPath::Direct => tokio::select! {
                broken = conversation => broken,
                way = self.ways.silent(&self.lane) => Broken::Silent(way),
            },
            StreamPath::Over(_) => tokio::select! {
                broken = conversation => broken,
                () = self.ways.direct() => Broken::Direct,
            },
        }
    }

    async fn converse(&self, way: StreamPath, welcomed: &mut bool) -> Result<(), Broken> {
        let mut client = self.ways.first_stop(way).ok_or(Broken::NoAddress)?;
        let LaneEpochs { me, my_epoch, peer, peer_epoch } = self.epochs;
        let hello = LaneHello {
            wire_version: WIRE_VERSION,
            sender: me,
            sender_epoch: my_epoch,
            receiver: peer,
            receiver_epoch: peer_epoch,
            lane: u32::from(self.number),
        };
        let outgoing = self.lane.stream(hello, way);
        let stream = outgoing.id();
        let open = async {
            let mut acks = match way {
                StreamPath::Direct => client.lane(outgoing).await?,
                StreamPath::Over(_) => client.relay(outgoing).await?,
            }
            .into_inner();
            let LaneAck { taken } = acks.message().await?.ok_or(Broken::Ended)?;
            Ok::<_, Broken>((acks, taken))
        };
        let (mut acks, taken) =
            tokio::time::timeout(OPEN_TIMEOUT, open).await.map_err(|_| Broken::TimedOut)??;
        complete(self.lane.welcome(stream, taken)?, Ok(()));
        *welcomed = true;
        if let StreamPath::Over(between) = way {
            warn!(
                "lane {} to node {peer:016x} epoch {peer_epoch} is relayed through node {between:016x}, \
                 since there is no direct path",
                self.number
            );
        }
        while let Some(LaneAck { taken }) = acks.message().await? {
            complete(self.lane.acknowledge(stream, taken)?, Ok(()));
        }
        Ok(())
    }
}

/// Runs the callbacks. A publisher gets all its acknowledgements in one write. Must be called without holding a lock.
pub(super) fn complete(dones: Vec<Done>, result: Result<(), PeerGone>) {
    batch_writes(|| dones.into_iter().for_each(|done| done(result)));
}
