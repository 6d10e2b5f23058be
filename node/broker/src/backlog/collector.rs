//! Drives the garbage collection of the message store. The janitor begins each pass, and a task of its own runs the
//! steps, so that neither waits for the other's pauses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use backlog::{Collected, Compaction};
use parking_lot::Mutex;
use state::Needed;
use tokio::sync::{Notify, watch};
use tracing::debug;
use util::env::{self, Instant};

use super::Backlogs;

/// The steps of a pass get this many times the duration of its scan before the next pass replaces it.
const STEP_TIME_FACTOR: u32 = 2;
/// Lets checks and the next pass take the store's maintenance lock.
const STEP_PAUSE: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Collector {
    pass_begun: Notify,
    is_stepping: watch::Sender<bool>,
    next_pass: Mutex<Option<Instant>>,
}

impl Backlogs {
    /// Begins a pass of garbage collection, whose compactions continue in the background. `keep_damaged`: damaged files
    /// stay, because their repair is incomplete. `is_erasure`: every file with garbage is rewritten.
    pub(super) async fn collect(
        &self,
        needed: Arc<Needed>,
        keep_damaged: bool,
        is_erasure: bool,
    ) -> io::Result<Collected> {
        let Collector { pass_begun, is_stepping, next_pass } = &self.collector;
        let wait = next_pass.lock().map_or(Duration::ZERO, |at| at.saturating_duration_since(env::now()));
        if !wait.is_zero() {
            let mut is_stepping = is_stepping.subscribe();
            let _ = tokio::time::timeout(wait, is_stepping.wait_for(|is_stepping| !is_stepping)).await;
        }
        let is_nearly_full = self.store.disk_bytes() >= self.disk_budget() / 5 * 4;
        let compaction = match () {
            () if is_erasure => Compaction::Exhaustive,
            () if is_nearly_full => Compaction::Thorough,
            () => Compaction::Cheap,
        };
        let (store, began) = (self.store.clone(), env::now());
        let collected = env::blocking(move || store.collect(&needed, compaction, keep_damaged)).await?;
        let now = env::now();
        *next_pass.lock() = Some(now + now.saturating_duration_since(began) * STEP_TIME_FACTOR);
        // Refusals may leave a store above its budget. It then slows publishers down only while it grows or has garbage.
        let settled_bytes = if collected.has_more { collected.live_bytes } else { self.store.disk_bytes() };
        self.store.set_ceiling(self.disk_budget().max(settled_bytes));
        if collected.has_more {
            is_stepping.send_replace(true);
            pass_begun.notify_one();
        }
        Ok(collected)
    }

    pub(super) async fn run_collector(self: Arc<Self>) {
        loop {
            self.collector.pass_begun.notified().await;
            self.collector.is_stepping.send_replace(true);
            loop {
                let store = self.store.clone();
                match env::blocking(move || store.collect_step()).await {
                    Ok(true) => tokio::time::sleep(STEP_PAUSE).await,
                    Ok(false) => break,
                    Err(error) => {
                        // The store reports the fault, and the janitor begins another pass.
                        debug!(%error, "a compaction of the message store failed");
                        break;
                    }
                }
            }
            self.collector.is_stepping.send_replace(false);
        }
    }
}
