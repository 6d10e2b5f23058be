//! A clock that is never set. It tells the cluster how long all nodes were down.
//!
//! The machine's wall clock can be set at any time: by NTP after a start with a wrong date, by a person, by an empty
//! battery. So a node counts the passing time itself, and stores the count. While the machine runs, the count follows
//! the time since boot, also over restarts of the node. After a restart of the machine it follows the date, if that is
//! plausible. While there is a [`Doubt`], the clock has no reading and keeps its old mark, so that a corrected date still
//! gives the true downtime.

mod doubt;
mod mark;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use broker::SteadyTime;
use cluster::store::Identity;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};
use util::env;

pub use self::doubt::{Doubt, DowntimePolicy};
use self::mark::{Clocks, Elapsed, Mark};

/// How often to check whether the machine's wall clock was set.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to store the mark while nothing happens. A later start recognises a wrong date by it.
const WRITE_INTERVAL: Duration = Duration::from_secs(60);

pub struct SteadyClock {
    identity: Arc<Identity>,
    boot: Option<u128>,
    policy: DowntimePolicy,
    last: Mutex<Last>,
}

struct Last {
    mark: Mark,
    doubt: Option<Doubt>,
    /// The wall clock was set or a doubt has ended, and the mark is not on disk yet.
    is_news: bool,
}

impl SteadyTime for SteadyClock {
    fn now_ms(&self) -> Option<u64> {
        let mut last = self.last.lock();
        let now = clocks(self.boot);
        let doubt = last.mark.doubt(now, self.policy);
        let previous_doubt = std::mem::replace(&mut last.doubt, doubt);
        if let Some(doubt) = doubt {
            drop(last);
            if previous_doubt != Some(doubt) {
                warn!(
                    "{doubt}, so no clients are served unless other nodes know the time: {}",
                    doubt.remedy()
                );
            }
            return None;
        }
        let (mark, elapsed) = last.mark.within(now, self.policy);
        last.mark = mark;
        last.is_news |= elapsed != Elapsed::Counted || previous_doubt.is_some();
        drop(last);
        report(elapsed);
        Some(mark.steady_ms)
    }

    fn settle(&self) -> u64 {
        if let Some(steady_ms) = self.now_ms() {
            return steady_ms;
        }
        let mut last = self.last.lock();
        let mark = last.mark.without_downtime(clocks(self.boot));
        *last = Last { mark, doubt: None, is_news: true };
        drop(last);
        info!("the cluster has determined the time without this node's date");
        mark.steady_ms
    }
}

impl SteadyClock {
    /// Continues from the mark on disk.
    pub async fn resume(identity: Arc<Identity>, policy: DowntimePolicy) -> Arc<Self> {
        let boot = env::blocking(env::boot_id).await;
        let mark = match identity.clock().map(|bytes| Mark::from_bytes(&bytes)) {
            Some(Some(mark)) => mark,
            Some(None) => {
                warn!("the stored clock is unreadable: downtime before this start is not counted");
                Mark::lost(clocks(boot))
            }
            None => Mark::first(clocks(boot)),
        };
        let last = Mutex::new(Last { mark, doubt: None, is_news: false });
        let clock = Arc::new(Self { identity, boot, policy, last });
        clock.store().await;
        clock
    }

    /// Why the clock had no reading when it was last read.
    pub fn doubt(&self) -> Option<Doubt> {
        self.last.lock().doubt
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
    now: Clocks,
}

impl StoppedClock {
    /// Blocks: it reads the id of the boot from the kernel.
    pub fn of(identity: &Identity) -> Self {
        let now = clocks(env::boot_id());
        let written = identity.clock().and_then(|bytes| Mark::from_bytes(&bytes));
        Self { written: written.unwrap_or_else(|| Mark::first(now)), now }
    }

    /// How long ago the clock showed `steady_ms`, as far as that is known.
    ///
    /// # Errors
    /// The machine was off, and its date cannot be trusted.
    pub fn since_ms(&self, steady_ms: u64, policy: DowntimePolicy) -> Result<u64, Doubt> {
        match self.written.doubt(self.now, policy) {
            Some(doubt) => Err(doubt),
            None => Ok(self.written.within(self.now, policy).0.steady_ms.saturating_sub(steady_ms)),
        }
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
        Elapsed::TooLong { days } => warn!(
            days,
            "the date implies a downtime beyond cluster.max_downtime_days, which is not counted; if the date is right, \
             messages, sessions and API keys will expire late"
        ),
        Elapsed::Undated => {
            warn!(
                "the date was wrong before shutdown, or is wrong now: this node counts no downtime, so messages, sessions \
                 and API keys may expire late; check its time synchronization"
            );
        }
    }
}
