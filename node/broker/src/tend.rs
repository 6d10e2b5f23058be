//! What a node does regularly for its clients.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use util::env;

use super::Broker;
use super::progress::LINGER_MS;

/// The pause without clients: a node that does nothing should cost nothing.
const REST_MS: u64 = 250;

impl Broker {
    /// Serves requests that wait for the lease, and flushes batched acknowledgements and commands, until `stop`.
    pub async fn tend(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let mut ticks = env::ticks(Duration::from_millis(LINGER_MS));
        let mut rests = env::ticks(Duration::from_millis(REST_MS));
        let mut last_drawn = None;
        loop {
            let rests_now = self.clients.is_empty() && self.consumers.is_empty();
            tokio::select! {
                _ = ticks.tick(), if !rests_now => {}
                _ = rests.tick(), if rests_now => {}
                // Whoever waits for the lease does not wait for the next tick as well.
                () = self.regained_lease() => {
                    self.look_at_lease();
                    continue;
                }
                _ = stop.wait_for(|stop| *stop) => return,
            }
            self.look_at_lease();
            self.flushes.expire(&self);
            self.flush_progress();
            self.draw_waiting(&mut last_drawn);
            if let Some(wiring) = self.wiring() {
                wiring.proposer.flush_deferred();
            }
        }
    }
}
