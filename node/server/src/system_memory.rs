//! Reports the memory of the Raft log, the forward queues and the message store, and scales their bounds.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, MemoryAccount, MemoryUsage};
use broker::Broker;
use cluster::peer::forward::Forwarder;
use cluster::raft::{Proposer, RaftLog};
use tokio::sync::watch;
use util::env;

use crate::allocator::{self, EagerPurge};

const REPORT_INTERVAL: Duration = Duration::from_millis(250);
const PURGE_INTERVAL: Duration = Duration::from_secs(5);
/// A queue still takes a few messages of the default maximum size.
const QUEUE_BYTES_MIN: usize = 8 << 20;
/// Eager purging outlasts its cause by so many reports, since it removes that cause itself.
const PURGE_REPORTS: u32 = 40;
/// With such a limit, the replay at a start can free more between two reports than a full node has to spare. A smaller
/// node has room for its state twice.
const TIGHT_LIMITS: Range<u64> = 256 << 20..4 << 30;
/// A burst can free this much before mimalloc's purge delay has passed.
const BURST_BYTES: u64 = 384 << 20;

/// The bound of the proposal queue, and of the queue for each other node: `default_bytes`, or less on a small node.
pub(crate) fn queue_bytes(memory: &MemoryAccount, default_bytes: usize) -> usize {
    match usize::try_from(memory.usage().limit / 12) {
        Ok(0) | Err(_) => default_bytes,
        Ok(share) => share.max(QUEUE_BYTES_MIN).min(default_bytes),
    }
}

/// Whether the allocator's free pages matter. They are not measured during the replay at a start, which can free hundreds of
/// megabytes per second, so a large state is reason enough.
fn needs_eager_purge(usage: &MemoryUsage) -> bool {
    usage.limit > 0
        && (usage.accounted() + BURST_BYTES > usage.limit
            || usage.unaccounted > usage.limit / 10
            || usage.accounted() > usage.limit / 2)
}

/// These structures count their own bytes. Sampling them keeps the account off their hot paths.
pub(crate) struct SystemMemory {
    pub broker: Arc<Broker>,
    pub log: RaftLog,
    pub proposer: Proposer,
    pub forwarder: Arc<Forwarder>,
}

impl SystemMemory {
    pub(crate) async fn report(self, mut stop: watch::Receiver<bool>) {
        let Self { broker, log, proposer, forwarder } = self;
        let (account, messages) = (&broker.node.memory, broker.backlogs.store());
        let (mut ticks, mut purges) = (env::ticks(REPORT_INTERVAL), env::ticks(PURGE_INTERVAL));
        let (mut purge, mut purge_reports) = (None, 0_u32);
        loop {
            let is_purge_due = tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                _ = ticks.tick() => false,
                _ = purges.tick() => true,
            };
            if is_purge_due {
                env::blocking(allocator::purge).await;
            }
            messages.set_memory_limit(account.usage().limit);
            account.set(Category::Unwritten, messages.unwritten_memory());
            account.set(Category::Store, messages.working_memory());
            let queued_bytes = proposer.memory_bytes() + forwarder.stats().queued_bytes;
            account.set(Category::Log, log.memory_bytes() + queued_bytes);
            purge_reports = if needs_eager_purge(&account.usage()) {
                PURGE_REPORTS
            } else {
                purge_reports.saturating_sub(1)
            };
            let is_tight_start = broker.node.epoch() == 0 && TIGHT_LIMITS.contains(&account.usage().limit);
            if purge_reports == 0 && !is_tight_start {
                purge = None;
            } else if purge.is_none() {
                purge = Some(env::blocking(EagerPurge::begin).await);
            }
        }
    }
}
