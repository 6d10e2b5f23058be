//! Spills queued messages to disk when this node holds more than it should in memory, and loads them when
//! their session's client can take them.

use std::sync::Arc;
use std::time::Duration;

use session::Conn;
use state::QueuedMessage;
use tokio::sync::watch;
use util::env;

use super::queue::SessionQueues;

/// How often it is checked what to spill. A queued message stays in memory for at least this long, so that a
/// client can take it.
const INTERVAL: Duration = Duration::from_millis(250);
/// Every so many checks, disk space that only few messages still hold is freed.
const TIDY_EVERY: u32 = 40;

impl SessionQueues {
    /// Spills what exceeds the memory limit, until stopped.
    pub async fn spill(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        if !self.node.queue_memory.can_spill() {
            return;
        }
        let mut ticks = env::ticks(INTERVAL);
        let (mut aged, mut checks) = (Vec::new(), 0);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            let mut candidates = std::mem::replace(&mut aged, self.node.queue_memory.take_surplus());
            if self.node.queue_memory.is_overfull() {
                candidates.append(&mut aged);
            }
            checks += 1;
            let tidy = checks % TIDY_EVERY == 0;
            if !tidy && (candidates.is_empty() || self.node.queue_memory.surplus_bytes() == 0) {
                continue;
            }
            let queue_memory = self.node.queue_memory.clone();
            let done = env::blocking(move || {
                queue_memory.spill(candidates)?;
                if tidy { queue_memory.tidy() } else { Ok(()) }
            });
            if let Err(error) = done.await {
                tracing::warn!(%error, "cannot spill queued messages to disk; they stay in memory");
            }
        }
    }

    /// Loads spilled messages, and continues the connection's deliveries. Does nothing while that is under
    /// way for the connection.
    ///
    /// # Panics
    /// If spilled messages cannot be read any more. The node then restarts with what its log and snapshots
    /// hold.
    pub(crate) fn load_queued(self: &Arc<Self>, conn: &Arc<Conn>, spilled: Vec<Arc<QueuedMessage>>) {
        if !self.loading.lock().insert(conn.id()) {
            return;
        }
        let (this, conn) = (self.clone(), conn.clone());
        self.node.runtime.spawn(async move {
            let loaded = env::blocking(move || spilled.iter().try_for_each(QueuedMessage::load)).await;
            this.loading.lock().remove(&conn.id());
            loaded.unwrap_or_else(|error| unreadable(&error));
            session::batch_writes(|| this.deliver_queued(&conn));
        });
    }
}

pub(crate) fn unreadable<T>(error: &std::io::Error) -> T {
    panic!("a queued message cannot be read from this node's disk any more: {error}")
}
