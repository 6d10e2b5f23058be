//! openraft's state machine: passes committed packs to the [`Replica`] and manages its snapshots.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use openraft::alias::SnapshotOf;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use state::{At, Command, LogIndex, Outcome, Pack, PackError};
use tokio::sync::watch;
use tracing::warn;
use util::env;

use super::codec::{LogId, SnapshotMeta, StoredMembership};
use super::decoder::Decoder;
use super::growth::LogGrowth;
use super::install_progress::{InstallProgress, InstallStage};
use super::snapshot::{Finished, Snapshots, run_blocking, run_in_place, size_bytes, with_reader};
use super::types::{SnapshotData, TypeConfig};
use super::{RaftLog, Replica, SnapshotView};
use crate::store::OpenError;

/// Called after each pack was applied, with its position, its sequence number, its outcomes (`None`: it changed
/// nothing, see [`Replica::apply`]) and the time that it took.
pub type Observer = Box<dyn Fn(At, u64, Option<Vec<Outcome>>, Duration) + Send + Sync>;

/// Commands applied before the task yields to others.
const TURN_COMMANDS: usize = 1024;
/// Pause before a failed write of a snapshot is tried again.
const WRITE_RETRY: Duration = Duration::from_secs(2);
/// Bytes of packs applied before the task yields to others.
const TURN_BYTES: usize = 256 << 10;
/// The task also yields after this long: neither count says what a command costs.
const TURN_TIME: Duration = Duration::from_millis(10);

/// The replicated state and its snapshots.
pub struct Machine {
    replica: Arc<dyn Replica>,
    observer: Option<Observer>,
    snapshots: Snapshots,
    /// The newest finished snapshot; builders finish on tasks of their own.
    current: Arc<Mutex<Option<Finished>>>,
    growth: Arc<LogGrowth>,
    install_progress: Arc<InstallProgress>,
    /// Spent on packs since the start of the process.
    cpu_time: Arc<Mutex<Duration>>,
    applied: Option<LogId>,
    /// The index of `applied`, for those who wait for it.
    applied_index: watch::Sender<LogIndex>,
    membership: StoredMembership,
    /// Has the packs that were left out of prefetched entries.
    log: Option<RaftLog>,
}

impl Machine {
    /// The state is empty until openraft, at its start, restores the newest snapshot and applies
    /// the log after it. `purged`: log id of the last purged entry.
    ///
    /// # Errors
    /// [`OpenError`]: the snapshots and the log together do not hold the whole state.
    pub fn open(
        replica: Arc<dyn Replica>,
        snapshots: Snapshots,
        purged: Option<LogId>,
        observer: Option<Observer>,
    ) -> Result<Self, OpenError> {
        let current = Arc::new(Mutex::new(snapshots.newest(purged)?));
        let (growth, membership) = (Arc::default(), StoredMembership::default());
        let applied_index = watch::channel(0).0;
        Ok(Self {
            replica,
            observer,
            snapshots,
            current,
            growth,
            install_progress: Arc::default(),
            cpu_time: Arc::default(),
            applied: None,
            applied_index,
            membership,
            log: None,
        })
    }

    pub(super) fn with_log(self, log: RaftLog) -> Self {
        Self { log: Some(log), ..self }
    }

    pub(super) fn replica(&self) -> Arc<dyn Replica> {
        self.replica.clone()
    }

    pub(super) fn snapshots(&self) -> Snapshots {
        self.snapshots.clone()
    }

    pub(super) fn growth(&self) -> Arc<LogGrowth> {
        self.growth.clone()
    }

    pub(super) fn install_progress(&self) -> Arc<InstallProgress> {
        self.install_progress.clone()
    }

    pub(super) fn cpu_time(&self) -> Arc<Mutex<Duration>> {
        self.cpu_time.clone()
    }

    /// The last log index applied on this node, and its changes.
    pub(super) fn applied_changes(&self) -> watch::Receiver<LogIndex> {
        self.applied_index.subscribe()
    }

    /// Call this before a command's outcome is told: who hears of it may ask what is applied.
    fn note_applied(&mut self, log_id: LogId) {
        self.applied = Some(log_id);
        self.applied_index.send_replace(log_id.index);
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    /// An entry without commands was applied.
    fn advance(&mut self, log_id: LogId) {
        self.note_applied(log_id);
        self.replica.advance(log_id.index);
    }

    /// Returns how many commands there were.
    fn apply_pack(&mut self, log_id: LogId, pack: Result<Pack, PackError>) -> io::Result<usize> {
        // Skipping the entry would make this node's state diverge.
        let unknown = |error: PackError| {
            let why = format!("cannot apply the committed entry {log_id}: {error}");
            io::Error::new(io::ErrorKind::InvalidData, why)
        };
        let began = env::now();
        let pack = pack.map_err(unknown)?;
        let at = At { index: log_id.index, origin: pack.origin, epoch: pack.epoch };
        let (seq, commands) = (pack.seq, pack.commands.len());
        // The last part applies the whole command, which may have hundreds of megabytes. Heartbeats must continue
        // meanwhile.
        let is_large = |command: &Command| matches!(command, Command::Part { last: true, .. });
        let is_long =
            pack.commands.iter().any(|command| is_large(command) || self.replica.takes_long(command));
        let apply = || self.replica.apply(log_id.index, log_id.leader_id.term, pack);
        let outcomes = if is_long { run_in_place(self.snapshots.uses_files(), apply) } else { apply() };
        let outcomes = outcomes.map_err(unknown)?;
        self.note_applied(log_id);
        if let Some(observer) = &self.observer {
            observer(at, seq, outcomes, env::now().saturating_duration_since(began));
        }
        Ok(commands)
    }
}

/// Makes `finished` the current snapshot, unless there is a newer one.
fn promote(current: &Mutex<Option<Finished>>, finished: Finished) {
    let mut current = current.lock();
    let newer = current.as_ref().is_none_or(|old| old.meta.last_log_id <= finished.meta.last_log_id);
    if newer {
        *current = Some(finished);
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let (mut commands, mut bytes, mut reread) = (0, 0, VecDeque::new());
        let (mut entries, mut decoder) = (entries.peekable(), Decoder::new());
        let mut turn_end = env::now() + TURN_TIME;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            match entry.payload {
                EntryPayload::Blank => self.advance(entry.log_id),
                EntryPayload::Normal(mut packed) => {
                    if let Some(room) = self.replica.backpressure() {
                        self.replica.flush();
                        room.await;
                    }
                    if let Some(log) = &self.log {
                        packed = log.take_prefetched(entry.log_id, packed, &mut reread).await?;
                    }
                    let cpu_before = env::thread_cpu_time();
                    let pack = decoder.decode(entry.log_id, &packed);
                    if let Some(Some(Ok((next, _)))) = Pin::new(&mut entries).peek().now_or_never()
                        && let EntryPayload::Normal(packed) = &next.payload
                    {
                        decoder.decode_ahead(next.log_id, packed);
                    }
                    commands += self.apply_pack(entry.log_id, pack)?;
                    let spent = env::thread_cpu_time().saturating_sub(cpu_before);
                    *self.cpu_time.lock() += spent;
                    bytes += packed.0.len();
                    self.growth.applied(entry.log_id.index, packed.0.len());
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    self.advance(entry.log_id);
                }
            }
            if let Some(responder) = responder {
                responder.send(());
            }
            if commands >= TURN_COMMANDS || bytes >= TURN_BYTES || env::now() >= turn_end {
                (commands, bytes) = (0, 0);
                self.replica.flush();
                tokio::task::yield_now().await;
                turn_end = env::now() + TURN_TIME;
            }
        }
        self.replica.flush();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        let view = self.replica.snapshot();
        self.growth.viewed();
        Builder {
            view: Mutex::new(Some(view)),
            meta: self.meta(),
            snapshots: self.snapshots.clone(),
            current: self.current.clone(),
            growth: self.growth.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Self::SnapshotData,
    ) -> Result<(), io::Error> {
        let own = self.current.lock().clone().filter(|current| is_same(&current.data, &snapshot));
        let received = own.is_none();
        let finished = match own {
            Some(own) => own,
            None => {
                // The snapshot must be valid and durable before the state is freed and the log before it is purged.
                let (snapshots, replica, meta) = (self.snapshots.clone(), self.replica.clone(), meta.clone());
                let progress = self.install_progress.clone();
                let keeping = run_blocking(self.snapshots.uses_files(), move || {
                    let meter = progress.begin(InstallStage::Verifying, size_bytes(&snapshot)?);
                    replica.sync_messages();
                    snapshots.take_over(&meta, snapshot, |from| replica.check(&mut meter.metered(from)))
                });
                let finished = keeping.await?;
                self.replica.unload().await;
                finished
            }
        };
        let (replica, data) = (self.replica.clone(), finished.data.clone());
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let meter = self.install_progress.begin(InstallStage::Loading, finished.bytes);
        let load = move || with_reader(&data, |from| replica.install(index, &mut meter.metered(from)));
        run_blocking(self.snapshots.uses_files(), load).await?;
        if received {
            self.replica.fetch_messages().await;
        }
        self.growth.installed(finished.bytes, received);
        *self.current.lock() = Some(finished);
        self.membership = meta.last_membership.clone();
        if let Some(log_id) = meta.last_log_id {
            self.note_applied(log_id);
        }
        self.replica.flush();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        Ok(self.current.lock().clone().map(to_openraft))
    }
}

fn is_same(a: &SnapshotData, b: &SnapshotData) -> bool {
    match (a, b) {
        (SnapshotData::File(a), SnapshotData::File(b)) => a == b,
        (SnapshotData::Memory(a), SnapshotData::Memory(b)) => Arc::ptr_eq(a, b),
        _ => false,
    }
}

fn to_openraft(finished: Finished) -> SnapshotOf<TypeConfig, SnapshotData> {
    SnapshotOf::<TypeConfig, SnapshotData> { meta: finished.meta, snapshot: finished.data }
}

/// Writes out a view of the state that was taken between two applied entries.
pub struct Builder {
    view: Mutex<Option<Box<dyn SnapshotView>>>,
    meta: SnapshotMeta,
    snapshots: Snapshots,
    current: Arc<Mutex<Option<Finished>>>,
    growth: Arc<LogGrowth>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        let view = self.view.lock().take();
        let mut view = view.ok_or_else(|| io::Error::other("this snapshot was already built"))?;
        let finished = loop {
            let (snapshots, meta) = (self.snapshots.clone(), self.meta.clone());
            let writing = run_blocking(self.snapshots.uses_files(), move || {
                let written = snapshots.write(meta, view.as_ref());
                Ok((view, written))
            });
            let (kept, written) = writing.await?;
            match written {
                Ok(finished) => break finished,
                // Not fatal: the log has everything, and only grows meanwhile.
                Err(error) => warn!(%error, "cannot write a snapshot; retrying"),
            }
            view = kept;
            tokio::time::sleep(WRITE_RETRY).await;
        };
        self.growth.written(finished.bytes);
        promote(&self.current, finished.clone());
        Ok(to_openraft(finished))
    }
}
