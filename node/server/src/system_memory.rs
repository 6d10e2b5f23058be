//! Reports the memory of the Raft log, snapshots, the forward queues and the message store, and scales their bounds.

use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, MemoryAccount};
use broker::Broker;
use cluster::peer::forward::Forwarder;
use cluster::raft::{Proposer, RaftLog};
use tokio::sync::watch;
use util::env;

const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// A queue still takes a few messages of the default maximum size.
const QUEUE_BYTES_MIN: usize = 8 << 20;

/// The bound of the proposal queue, and of the queue for each other node: `default_bytes`, or less on a small node.
pub(crate) fn queue_bytes(memory: &MemoryAccount, default_bytes: usize) -> usize {
    match usize::try_from(memory.usage().limit / 12) {
        Ok(0) | Err(_) => default_bytes,
        Ok(share) => share.max(QUEUE_BYTES_MIN).min(default_bytes),
    }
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
        let mut ticks = env::ticks(REPORT_INTERVAL);
        loop {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => return,
                _ = ticks.tick() => {}
            }
            messages.set_memory_limit(account.usage().limit);
            account.set(Category::Unwritten, messages.unwritten_memory());
            account.set(Category::Store, messages.working_memory());
            let queued_bytes = proposer.memory_bytes() + forwarder.stats().queued_bytes;
            let snapshot_bytes = broker.state().memory().superseded as u64;
            account.set(Category::Log, log.memory_bytes() + queued_bytes + snapshot_bytes);
        }
    }
}
