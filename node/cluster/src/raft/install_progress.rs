//! Tracks a snapshot on its way from the leader into the state. That takes minutes for a large one, during which the
//! applied index stands still.

use std::fmt;
use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// The stages of an installation, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstallStage {
    Receiving,
    Verifying,
    Loading,
}

/// How far the current installation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstallStatus {
    /// The number of transfers that this node has begun to receive, including the current one.
    pub attempt: u32,
    pub stage: InstallStage,
    pub done_bytes: u64,
    pub total_bytes: u64,
}

impl fmt::Display for InstallStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.stage {
            InstallStage::Receiving => "receiving",
            InstallStage::Verifying => "verifying",
            InstallStage::Loading => "loading",
        };
        write!(
            f,
            "{verb} a snapshot: {} of {} MiB",
            self.done_bytes >> 20,
            self.total_bytes.div_ceil(1 << 20)
        )?;
        if self.attempt > 1 {
            write!(f, " (attempt {})", self.attempt)?;
        }
        Ok(())
    }
}

#[derive(Default)]
pub struct InstallProgress(Mutex<Tracked>);

#[derive(Default)]
struct Tracked {
    attempts: u32,
    /// Weak, so that a stage also ends when its future is cancelled.
    stage: Weak<StageMeter>,
    failure: Option<String>,
}

impl InstallProgress {
    /// `None`: no snapshot is being installed.
    pub fn status(&self) -> Option<InstallStatus> {
        let tracked = self.0.lock();
        let meter = tracked.stage.upgrade()?;
        Some(InstallStatus {
            attempt: tracked.attempts,
            stage: meter.stage,
            done_bytes: meter.done_bytes.load(Ordering::Relaxed),
            total_bytes: meter.total_bytes,
        })
    }

    /// Why the last transfer failed, unless a later one has succeeded.
    pub fn failure(&self) -> Option<String> {
        self.0.lock().failure.clone()
    }

    pub(super) fn set_failure(&self, failure: Option<String>) {
        self.0.lock().failure = failure;
    }

    /// The stage lasts until its meter is dropped, or another stage begins.
    pub(super) fn begin(&self, stage: InstallStage, total_bytes: u64) -> Arc<StageMeter> {
        let meter = Arc::new(StageMeter { stage, total_bytes, done_bytes: AtomicU64::new(0) });
        let mut tracked = self.0.lock();
        tracked.attempts += u32::from(stage == InstallStage::Receiving);
        tracked.stage = Arc::downgrade(&meter);
        meter
    }
}

/// Counts the bytes that one stage has processed.
pub(super) struct StageMeter {
    stage: InstallStage,
    total_bytes: u64,
    done_bytes: AtomicU64,
}

impl StageMeter {
    pub(super) fn add(&self, bytes: usize) {
        self.done_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Wraps `reader`, to count what is read from it.
    pub(super) fn metered<'a>(&'a self, reader: &'a mut dyn Read) -> impl Read + 'a {
        MeteredReader { meter: self, reader }
    }
}

struct MeteredReader<'a> {
    meter: &'a StageMeter,
    reader: &'a mut dyn Read,
}

impl Read for MeteredReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.reader.read(buffer)?;
        self.meter.add(bytes);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_superseded_transfer_does_not_affect_the_status() {
        let progress = InstallProgress::default();
        let old = progress.begin(InstallStage::Receiving, 9 << 20);
        let new = progress.begin(InstallStage::Receiving, 3 << 20);
        old.add(5 << 20);
        drop(old);
        io::copy(&mut new.metered(&mut io::repeat(0).take(2 << 20)), &mut io::sink()).unwrap();
        assert_eq!(progress.status().unwrap().to_string(), "receiving a snapshot: 2 of 3 MiB (attempt 2)");
        drop(new);
        assert_eq!(progress.status(), None);
    }
}
