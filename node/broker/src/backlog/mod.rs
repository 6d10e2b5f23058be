//! This node's work on the message store. `node/backlog/DESIGN.md` has the design, and follows a stored message step by
//! step.
//!
//! ```text
//! damage   recovers from I/O errors, and names the consumers of missing records;  discard: drops those
//! enforcer the disk budget: evicts, and reports the owners that exceed their share
//! eraser   has the janitor rewrite every file with garbage, after an erasure
//! fill     moves stored messages into the queues of consumers that have room
//! flusher  writes buffered records, and holds up `apply` for a slow disk;  collector: compacts files and the index
//! janitor  garbage collection, limits and expiry
//! oldest   the ages of streams and work queues;  properties: what their messages are sent with
//! reads    schedules the reads of the store, and reserves their memory
//! repair   checks that the store is complete, and fetches missing records from peers
//! spill    moves the messages of offline and stalled sessions out of memory
//! ```

mod collector;
pub(crate) mod damage;
pub(crate) mod discard;
mod enforcer;
mod eraser;
mod fill;
mod flusher;
mod heads;
mod janitor;
pub(crate) mod oldest;
pub(crate) mod properties;
mod queue_budget;
pub(crate) mod reads;
mod repair;
mod spill;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use accounting::ReadScheduler;
use backlog::{MessageStore, Pin};
use cluster::peer::Dial;
use cluster::raft::{Abandoned, SnapshotView};
use parking_lot::Mutex;
use state::{Command, ConsumerId, DiskBudget, Effect, Frozen, Needed, Pressure, State};
use tokio::sync::{Notify, watch};
use util::env;
use util::workers::run_in_background;

use self::enforcer::{BudgetSignals, Enforcer};
use self::janitor::Janitor;
use self::queue_budget::QueueBudget;
use self::repair::Repair;
use crate::View;
use crate::log::{Log, Proposal, Sponsor};
use crate::node::LocalNode;
use crate::node::tasks::{spawn_until, spawn_when_serving};

/// How often pressure is checked, and the janitor looks for work.
const INTERVAL: Duration = Duration::from_millis(250);

/// What a node may use for backlogs.
#[derive(Clone, Copy, Debug)]
pub struct BacklogBudget {
    /// The size of the message store.
    pub disk_bytes: u64,
    /// Queued messages in memory.
    pub memory_bytes: u64,
}

impl Default for BacklogBudget {
    fn default() -> Self {
        Self { disk_bytes: u64::MAX, memory_bytes: u64::MAX }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct BacklogStats {
    /// The size of the records in this node's message store, and of their index. Both count against the budget.
    pub bytes: u64,
    pub index_bytes: u64,
    pub budget_bytes: u64,
    /// Stored messages that this node should have and cannot read.
    pub missing: u64,
    /// Stored messages that it has fetched from peers since its start.
    pub repaired: u64,
    /// Messages in the store that a consumer waits for, each counted once per filter. It lags by a second or more.
    pub stored_messages: u64,
    /// Deliveries that wait for offline sessions. It lags likewise.
    pub offline_messages: u64,
}

pub struct Backlogs {
    node: Arc<LocalNode>,
    store: Arc<MessageStore>,
    pub repair: Repair,
    heads: heads::HeadCache,
    disk_budget: AtomicU64,
    pub(crate) queue_budget: QueueBudget,
    stats: Mutex<BacklogStats>,
    affected: Mutex<Option<Arc<str>>>,
    flusher: flusher::Flusher,
    collector: collector::Collector,
    eraser: eraser::Eraser,
    budget_reached: Notify,
    budget_signals: BudgetSignals,
    /// Whether queues exceeded their memory after the last entry.
    is_memory_short: AtomicBool,
    /// Consumers for which a task reads the store.
    filling: Mutex<BTreeSet<ConsumerId>>,
    reads: ReadScheduler,
}

impl Backlogs {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        store: Arc<MessageStore>,
        peers: Arc<dyn Dial>,
        budget: BacklogBudget,
    ) -> Arc<Self> {
        store.set_ceiling(budget.disk_bytes);
        store.set_memory_limit(node.memory.usage().limit);
        Arc::new(Self {
            node: node.clone(),
            repair: Repair::new(node.clone(), store.clone(), peers),
            store,
            disk_budget: AtomicU64::new(budget.disk_bytes),
            queue_budget: QueueBudget::new(
                node.queue_memory.clone(),
                node.memory.clone(),
                budget.memory_bytes,
            ),
            stats: Mutex::default(),
            affected: Mutex::default(),
            flusher: flusher::Flusher::default(),
            collector: collector::Collector::default(),
            eraser: eraser::Eraser::default(),
            budget_reached: Notify::new(),
            budget_signals: BudgetSignals::default(),
            is_memory_short: AtomicBool::new(false),
            heads: heads::HeadCache::default(),
            filling: Mutex::default(),
            reads: ReadScheduler::new(&node.waits),
        })
    }

    pub fn store(&self) -> &Arc<MessageStore> {
        &self.store
    }

    pub fn disk_budget(&self) -> u64 {
        self.disk_budget.load(Ordering::Relaxed)
    }

    /// It never shrinks while the node runs: that would drop messages.
    pub fn raise_disk_budget(&self, bytes: u64) {
        self.disk_budget.fetch_max(bytes, Ordering::Relaxed);
        self.store.raise_ceiling(bytes);
    }

    pub fn stats(&self) -> BacklogStats {
        BacklogStats {
            bytes: self.store.bytes(),
            index_bytes: self.store.index_bytes(),
            budget_bytes: self.disk_budget(),
            missing: self.repair.completeness().missing(),
            repaired: self.repair.repaired(),
            ..*self.stats.lock()
        }
    }

    /// The records that this node lacked at the last check.
    pub fn missing(&self) -> Arc<Needed> {
        self.repair.missing()
    }

    /// The state at one moment, for a backup, and a pin on the stored messages that it refers to. It holds everything
    /// that any node acknowledged before the call.
    ///
    /// # Errors
    /// [`Abandoned`]: this epoch of the node ended meanwhile.
    pub async fn freeze(&self) -> Result<(View<Frozen>, Pin), Abandoned> {
        self.freeze_at_entry().await.map(|(_, state, pin)| (state, pin))
    }

    /// As [`Self::freeze`], with the index of the last entry in that state.
    ///
    /// # Errors
    /// The epoch has ended.
    pub async fn freeze_at_entry(&self) -> Result<(state::LogIndex, View<Frozen>, Pin), Abandoned> {
        let (node, store, (done, frozen)) =
            (self.node.clone(), self.store.clone(), tokio::sync::oneshot::channel());
        // The callback runs between two entries. Any other thread could see one half applied.
        let freeze = move |applied: cluster::raft::Applied| {
            let pin = store.pin();
            (applied.at.index, node.view(&node.state(), State::freeze), pin)
        };
        self.node
            .log
            .submit(Proposal::of_node(Log::no_op()), move |applied| drop(done.send(applied.map(freeze))));
        frozen.await.unwrap_or(Err(Abandoned))
    }

    /// Stores the records among `effects`. Call this under the state's write lock: they must be readable as soon as the
    /// state refers to them.
    #[inline]
    pub(crate) fn append(&self, effects: &[Effect]) {
        let before = self.store.disk_bytes();
        self.store.append_all(&mut effects.iter().filter_map(|effect| match effect {
            Effect::Store(record) => Some(record),
            _ => None,
        }));
        if self.store.is_flush_due() {
            self.flusher.due.notify_one();
        }
        self.budget_signals.note_size(self.store.disk_bytes());
        let is_memory_short = self.queue_budget.is_exhausted();
        let was_memory_short = self.is_memory_short.swap(is_memory_short, Ordering::Relaxed);
        if (before < self.disk_budget() && self.store.disk_bytes() >= self.disk_budget())
            || (is_memory_short && !was_memory_short)
        {
            self.budget_reached.notify_one();
        }
    }

    pub(crate) fn snapshot(&self) -> Box<dyn SnapshotView> {
        let state = self.node.view(&self.node.state(), State::freeze);
        // A view keeps old versions alive, so a node that is short of memory must finish quickly.
        let usage = self.node.memory.usage();
        let has_memory = usage.limit == 0 || usage.total() < usage.limit / 2;
        let in_background = self.node.is_state_large() && has_memory && !self.node.is_stopping();
        Box::new(Checkpoint { state, store: self.store.clone(), in_background })
    }

    /// Spawns the background tasks. Call this before the log is replayed, which fills the write buffer.
    pub fn spawn_tasks(self: &Arc<Self>, stop: &watch::Receiver<bool>) {
        spawn_until(stop, self.clone().run_flusher());
        spawn_until(stop, self.clone().run_collector());
        spawn_until(stop, self.clone().watch_damage());
        // Membership changes depend on verification, repair and the report of missing records, also below the serving level.
        spawn_until(stop, Janitor::new(self.clone()).run());
        spawn_until(stop, self.clone().report_pressure());
        spawn_when_serving(&self.node, stop, Enforcer::new(self.clone()).run());
        spawn_when_serving(&self.node, stop, self.clone().run_spiller());
    }

    /// Keeps the cluster informed of what this node is short of.
    async fn report_pressure(self: Arc<Self>) {
        let mut ticks = env::ticks(INTERVAL);
        loop {
            tokio::select! {
                biased;
                () = self.budget_reached.notified() => {}
                _ = ticks.tick() => {}
            }
            self.queue_budget.update();
            if !self.node.is_alive() {
                continue;
            }
            let reported = self.node.state().cluster().pressure_of(self.node.me);
            let disk_limit = DiskBudget::hard_limit(self.disk_budget());
            // With hysteresis, so that a node at its bound does not report all the time.
            let is_short = |used: u64, budget: u64, was_short: bool| {
                used >= if was_short { budget - budget / 20 } else { budget }
            };
            let memory_bytes = self.node.queue_memory.footprint_bytes();
            let mut pressure = Pressure { missing: self.stats().missing > 0, ..Pressure::default() };
            // Older releases react differently to a shortage. Those that can lack records understand that report.
            if self.node.has_serving_level() {
                pressure.disk = is_short(self.store.disk_bytes(), disk_limit, reported.disk);
                pressure.memory = is_short(memory_bytes, self.queue_budget.bytes(), reported.memory);
            }
            if pressure != reported {
                // A new epoch reports again.
                let _ = self.node.log.submit_and_wait(Sponsor::Node, Command::Pressure(pressure)).await;
            }
        }
    }
}

/// A snapshot lets the log be purged, so the stored messages that it refers to have to be durable first.
struct Checkpoint {
    state: View<Frozen>,
    store: Arc<MessageStore>,
    in_background: bool,
}

impl SnapshotView for Checkpoint {
    fn write(&self, to: &mut (dyn io::Write + Send)) -> io::Result<()> {
        self.store.flush()?;
        if self.in_background { run_in_background(|| self.state.write(to)) } else { self.state.write(to) }
    }
}
