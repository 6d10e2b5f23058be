//! A clock that is never set. It tells the cluster how long all nodes were down.
//!
//! The machine's wall clock can be set at any time: by NTP after a start with a wrong date, by a person, by an empty
//! battery. So a node counts the passing time itself, and stores the count. While the machine runs, the count follows
//! the time since boot, also over restarts of the node. After a restart of the machine it follows the date, if that is
//! plausible.

mod mark;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cluster::store::Identity;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};
use util::env;

use self::mark::{Clocks, Elapsed, Mark};

/// How often to check whether the machine's wall clock was set.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to store the mark while nothing happens. A later start recognises a wrong date by it.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);

pub struct SteadyClock {
    identity: Arc<Identity>,
    boot: Option<u128>,
    last: Mutex<Last>,
}

struct Last {
    mark: Mark,
    /// The wall clock was set, and the mark is not on disk yet.
    is_news: bool,
}

impl SteadyClock {
    /// Continues from the mark on disk.
    pub async fn resume(identity: Arc<Identity>) -> Arc<Self> {
        let boot = env::blocking(env::boot_id).await;
        let now = clocks(boot);
        let mark = match identity.clock().map(|bytes| Mark::from_bytes(&bytes)) {
            Some(Some(last)) => {
                let (mark, elapsed) = last.at(now);
                report(elapsed);
                mark
            }
            Some(None) => {
                warn!("the stored clock is unreadable: downtime before this start is not counted");
                Mark::lost(now)
            }
            None => Mark::first(now),
        };
        let clock = Arc::new(Self { identity, boot, last: Mutex::new(Last { mark, is_news: false }) });
        clock.store().await;
        clock
    }

    /// Milliseconds on a wall clock that was never set since this node's first start.
    pub fn now_ms(&self) -> u64 {
        let mut last = self.last.lock();
        let (mark, elapsed) = last.mark.at(clocks(self.boot));
        last.mark = mark;
        last.is_news |= elapsed != Elapsed::Counted;
        drop(last);
        report(elapsed);
        mark.steady_ms
    }

    /// Stores the mark. If that fails, the next call makes up for it.
    pub async fn store(&self) {
        self.now_ms();
        let mark = {
            let mut last = self.last.lock();
            last.is_news = false;
            last.mark
        };
        let identity = self.identity.clone();
        if let Err(error) = env::blocking(move || identity.set_clock(mark.to_bytes())).await {
            warn!(%error, "cannot store the clock on disk");
        }
    }

    /// Watches the machine's wall clock until `stop`.
    pub async fn watch(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let mut ticks = env::ticks(POLL_INTERVAL);
        let mut written = env::now();
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = stop.wait_for(|stop| *stop) => return,
            }
            self.now_ms();
            let is_news = self.last.lock().is_news;
            if is_news || env::now().saturating_duration_since(written) >= WRITE_INTERVAL {
                self.store().await;
                written = env::now();
            }
        }
    }
}

/// The steady clock of a node that is stopped. Nothing is written.
pub struct StoppedClock {
    written: Mark,
    now: Mark,
}

impl StoppedClock {
    /// Blocks: it reads the id of the boot from the kernel.
    pub fn of(identity: &Identity) -> Self {
        let now = clocks(env::boot_id());
        let written = identity.clock().and_then(|bytes| Mark::from_bytes(&bytes));
        let written = written.unwrap_or_else(|| Mark::first(now));
        Self { written, now: written.at(now).0 }
    }

    /// How long ago the clock showed `steady_ms`, as far as that is known.
    pub fn since_ms(&self, steady_ms: u64) -> u64 {
        self.now.steady_ms.saturating_sub(steady_ms)
    }

    /// The date at which the clock showed `steady_ms`.
    pub fn date_ms(&self, steady_ms: u64) -> u64 {
        self.written.date_of(steady_ms)
    }
}

fn clocks(boot: Option<u128>) -> Clocks {
    Clocks { wall_ms: env::wall_ms(), boot_ms: env::boot_ms(), boot }
}

fn report(elapsed: Elapsed) {
    match elapsed {
        Elapsed::Counted => {}
        Elapsed::Set { by_ms } => info!(by_ms, "the wall clock jumped; expiry times are not affected"),
        Elapsed::Undated => {
            warn!("the wall clock was wrong before shutdown, or is wrong now: downtime is not counted");
        }
        Elapsed::TooLong { ms } => {
            let days = ms / 86_400_000;
            warn!(days, "the wall clock shows an implausibly long downtime, which is not counted");
        }
    }
}
