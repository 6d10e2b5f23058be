//! What the simulation knows about the nodes: it reads their state after each step.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster::peer::ClusterId;
use cluster::raft::Change;
use server::archive::{Archive, MemoryStore};
use state::{Epoch, NodeId};

use super::actors::cast::WORK_QUEUE;
use super::history::{Event, History};
use super::node::{FOUNDERS, Machine};

/// The Raft cluster ID before any restore or recovery.
pub const FIRST_CLUSTER: ClusterId = ClusterId([7; 16]);

/// The machines and what was observed on them; clones share both.
#[derive(Clone)]
pub struct World(Arc<Inner>);

struct Inner {
    machines: Vec<Arc<Machine>>,
    seen: Mutex<Seen>,
    wishes: Mutex<ChangeRequests>,
    /// The number of the machine that has founded the present cluster.
    founder: AtomicUsize,
    refoundings: AtomicU8,
    bucket: Mutex<MemoryStore>,
}

#[derive(Default)]
struct Seen {
    /// Lower bounds of the cluster's two clocks: some node has applied them.
    clock_ms: u64,
    message_clock_ms: u64,
    /// The highest estimate of the message clock by any node.
    latest_ms: u64,
    /// Per machine: its epoch while it has one.
    lives: Vec<Option<Epoch>>,
    /// Per machine: whether it leads.
    leads: Vec<bool>,
    /// Per machine: the epochs that are live in its state.
    live: Vec<Vec<(NodeId, Epoch)>>,
    /// Per node: its newest epoch, and whether that has ended.
    newest: BTreeMap<NodeId, (Epoch, bool)>,
    /// Per stream: the highest head and tail that any node has had.
    streams: BTreeMap<Arc<str>, Range<u64>>,
    queue: QueueTails,
}

/// The jobs and the dead letters that the work queue has ever had, on the node that has applied the most.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueTails {
    pub jobs: u64,
    pub dead: u64,
}

/// Membership changes that an operator requests, in order. Any leader carries them out.
#[derive(Default)]
struct ChangeRequests {
    open: VecDeque<(Change, usize)>,
    granted: Vec<Change>,
}

impl World {
    pub fn new(machines: Vec<Arc<Machine>>) -> Self {
        let seen = Seen {
            lives: vec![None; machines.len()],
            leads: vec![false; machines.len()],
            live: vec![Vec::new(); machines.len()],
            ..Seen::default()
        };
        Self(Arc::new(Inner {
            machines,
            seen: Mutex::new(seen),
            wishes: Mutex::default(),
            bucket: Mutex::default(),
            founder: AtomicUsize::new(1),
            refoundings: AtomicU8::new(0),
        }))
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wishes(&self) -> MutexGuard<'_, ChangeRequests> {
        self.0.wishes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All machines by their number, including those that are not members.
    pub fn machines(&self) -> &[Arc<Machine>] {
        &self.0.machines
    }

    /// The machines that are members of the cluster.
    pub fn members(&self) -> impl Iterator<Item = &Arc<Machine>> {
        self.0.machines.iter().filter(|m| m.is_admitted() && !m.is_gone())
    }

    /// That of the present cluster.
    pub fn archive(&self) -> Archive {
        Archive::in_memory(self.0.bucket.lock().unwrap_or_else(PoisonError::into_inner).clone())
    }

    /// The Raft cluster ID of the present cluster.
    pub fn cluster_id(&self) -> ClusterId {
        ClusterId(FIRST_CLUSTER.0.map(|byte| byte + self.0.refoundings.load(Ordering::Relaxed)))
    }

    pub fn founder(&self) -> usize {
        self.0.founder.load(Ordering::Relaxed)
    }

    /// Has all other members join the new cluster of `founder`.
    pub fn refound(&self, founder: usize) {
        self.0.founder.store(founder, Ordering::Relaxed);
        self.0.refoundings.fetch_add(1, Ordering::Relaxed);
        *self.0.bucket.lock().unwrap_or_else(PoisonError::into_inner) = MemoryStore::default();
        let others = self.members().filter(|machine| machine.number != founder);
        self.wishes().open = others.map(|machine| (Change::Add(machine.as_peer()), usize::MAX)).collect();
    }

    /// Clients know the nodes 1 to this number.
    pub fn nodes(&self) -> usize {
        self.0.machines.iter().filter(|m| m.is_admitted()).count().max(FOUNDERS)
    }

    pub fn machine(&self, number: usize) -> &Arc<Machine> {
        &self.0.machines[number - 1]
    }

    /// A lower bound of the cluster's clock for sessions and wills, milliseconds. It leaves out outages.
    pub fn clock_ms(&self) -> u64 {
        let running = self.0.machines.iter().filter_map(|machine| machine.member());
        let newest = running.map(|member| member.broker.state().cluster().session_clock_ms()).max();
        self.seen().clock_ms.max(newest.unwrap_or(0))
    }

    /// A lower bound of the clock by which messages expire, milliseconds. It includes outages.
    pub fn message_clock_ms(&self) -> u64 {
        self.seen().message_clock_ms
    }

    /// The highest estimate of the message clock by any node, milliseconds.
    pub fn latest_ms(&self) -> u64 {
        self.seen().latest_ms
    }

    /// The highest head and tail of a stream that any node has had.
    pub fn stream_offsets(&self, name: &str) -> Range<u64> {
        self.seen().streams.get(name).cloned().unwrap_or_default()
    }

    pub fn queue_tails(&self) -> QueueTails {
        self.seen().queue
    }

    /// The node's current epoch; 0 if it is down.
    pub fn epoch(&self, number: usize) -> Epoch {
        self.machine(number).member().map_or(0, |member| member.broker.node.epoch())
    }

    pub fn has_lease(&self, number: usize) -> bool {
        self.machine(number).has_lease()
    }

    /// Whether the log says that this epoch of a node is over, so that none of its proposals can be applied any more.
    pub fn has_ended(&self, number: usize, epoch: Epoch) -> bool {
        let id = self.machine(number).id;
        // A node that is joining has no state yet.
        let mut serving = self.members().filter(|machine| machine.has_lease()).filter_map(|m| m.member());
        serving.any(|member| {
            let status = member.broker.state().cluster().node(id);
            status.is_none_or(|status| (status.epoch, !status.up) > (epoch, false))
        })
    }

    /// Updates the observations after a step.
    pub fn look(&self, history: &History) {
        let (mut ended, mut given_up, mut elected) = (Vec::new(), Vec::new(), None);
        let mut seen = self.seen();
        for (at, machine) in self.0.machines.iter().enumerate() {
            let Some(member) = machine.member() else { continue };
            let life = member.broker.node.is_alive().then(|| member.broker.node.epoch());
            if let Some(epoch) = std::mem::replace(&mut seen.lives[at], life).filter(|_| life.is_none()) {
                given_up.push((machine.number, epoch));
            }
            let leads = member.raft.is_leader();
            if !std::mem::replace(&mut seen.leads[at], leads) && leads {
                elected = Some(machine.number);
            }
            let state = member.broker.state();
            seen.clock_ms = seen.clock_ms.max(state.cluster().session_clock_ms());
            seen.message_clock_ms = seen.message_clock_ms.max(state.cluster().clock_ms());
            let estimate_ms = machine.inspect(|| member.broker.clock().now_ms());
            seen.latest_ms = seen.latest_ms.max(estimate_ms.unwrap_or(0));
            for (name, stream) in state.streams().iter() {
                let (known, offsets) = (seen.streams.entry(name.clone()).or_default(), stream.offsets());
                *known = known.start.max(offsets.start)..known.end.max(offsets.end);
            }
            if let Some(queue) = state.work_queues().get(WORK_QUEUE) {
                seen.queue.jobs = seen.queue.jobs.max(queue.enqueued());
                seen.queue.dead = seen.queue.dead.max(queue.totals.dead_lettered);
            }
            let same = state
                .cluster()
                .live_nodes()
                .map(|(node, epoch, _)| (node, epoch))
                .eq(seen.live[at].iter().copied());
            if same {
                continue;
            }
            seen.live[at] = state.cluster().live_nodes().map(|(node, epoch, _)| (node, epoch)).collect();
            for status in state.cluster().nodes() {
                let now = (status.epoch, !status.up);
                let before = seen.newest.entry(status.node).or_insert((status.epoch, false));
                if now > *before {
                    if !before.1 {
                        ended.push((status.node, before.0));
                    }
                    *before = now;
                }
            }
        }
        drop(seen);
        if let Some(node) = elected {
            history.world(Event::Leads { node });
        }
        for (node, epoch) in given_up {
            history.world(Event::EpochGivenUp { node, epoch });
        }
        for (id, epoch) in ended {
            if let Some(machine) = self.0.machines.iter().find(|m| m.id == id) {
                history.world(Event::EpochEnded { node: machine.number, epoch });
            }
        }
    }

    /// Requests a change, to be tried up to `tries` times.
    pub fn request_change(&self, change: Change, tries: usize) {
        self.wishes().open.push_back((change, tries));
    }

    /// Removals that were requested, and whose machines still count as members.
    pub fn pending_removals(&self) -> usize {
        let wishes = self.wishes();
        let changes = wishes.open.iter().map(|(change, _)| change).chain(&wishes.granted);
        changes.filter(|change| matches!(change, Change::Remove(_))).count()
    }

    /// The change that a leader should try next.
    pub fn next_request(&self) -> Option<Change> {
        self.wishes().open.front().map(|(change, _)| change.clone())
    }

    /// Records the result of an attempt.
    pub fn tried(&self, change: &Change, granted: bool) {
        let mut wishes = self.wishes();
        if granted {
            wishes.granted.push(change.clone());
        }
        if let Some((_, tries)) = wishes.open.front_mut().filter(|(of, _)| of == change) {
            *tries -= 1;
            if granted || *tries == 0 {
                wishes.open.pop_front();
            }
        }
    }

    /// Cancels all requests except for joins.
    pub fn cancel_requests(&self) {
        self.wishes().open.retain(|(change, _)| matches!(change, Change::Add(_)));
    }

    /// Takes the changes that were carried out since the last call.
    pub fn take_completed(&self) -> Vec<Change> {
        std::mem::take(&mut self.wishes().granted)
    }
}
