//! What a flow has done, for people and for metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::Notify;
use util::env;

use super::FlowStatus;

#[derive(Debug, Default)]
pub(crate) struct Counters {
    received: AtomicU64,
    matched: AtomicU64,
    sent: AtomicU64,
    failed: AtomicU64,
    dropped: AtomicU64,
    /// Dropped messages that no dead letter has told of, and why the last of them were.
    untold: Mutex<(u64, String)>,
    /// What went wrong last, and when.
    trouble: Mutex<Option<(Box<str>, u64)>>,
    /// The target cannot take anything.
    is_away: AtomicBool,
    /// Tells of dropped messages; shared by all flows.
    drops: Arc<Notify>,
}

impl Counters {
    pub fn new(drops: &Arc<Notify>) -> Arc<Self> {
        Arc::new(Self { drops: drops.clone(), ..Self::default() })
    }

    pub fn received(&self, messages: u64) {
        self.received.fetch_add(messages, Relaxed);
    }

    pub fn matched(&self, messages: u64) {
        self.matched.fetch_add(messages, Relaxed);
    }

    pub fn sent(&self, rows: u64) {
        self.sent.fetch_add(rows, Relaxed);
    }

    pub fn failed(&self, why: &str) {
        self.failed.fetch_add(1, Relaxed);
        self.trouble(why);
    }

    pub fn dropped(&self, messages: u64, why: &str) {
        self.dropped.fetch_add(messages, Relaxed);
        self.trouble(why);
        let mut untold = self.untold.lock();
        let are_first = untold.0 == 0;
        untold.0 += messages;
        why.clone_into(&mut untold.1);
        drop(untold);
        if are_first {
            self.drops.notify_one();
        }
    }

    /// How many messages were dropped since the last call, and why the last of them were.
    pub fn take_untold(&self) -> Option<(u64, String)> {
        let (messages, why) = std::mem::take(&mut *self.untold.lock());
        (messages > 0).then_some((messages, why))
    }

    pub fn trouble(&self, why: &str) {
        let now_ms = env::wall_ms();
        let mut trouble = self.trouble.lock();
        match &mut *trouble {
            Some((last, at_ms)) if **last == *why => *at_ms = now_ms,
            other => *other = Some((why.into(), now_ms)),
        }
    }

    /// Returns whether that is new.
    pub fn set_away(&self, is_away: bool) -> bool {
        self.is_away.load(Relaxed) != is_away && self.is_away.swap(is_away, Relaxed) != is_away
    }

    pub fn status(&self) -> FlowStatus {
        let trouble = self.trouble.lock().clone();
        FlowStatus {
            received: self.received.load(Relaxed),
            matched: self.matched.load(Relaxed),
            sent: self.sent.load(Relaxed),
            failed: self.failed.load(Relaxed),
            dropped: self.dropped.load(Relaxed),
            last_error_at_ms: trouble.as_ref().map_or(0, |(_, at_ms)| *at_ms),
            last_error: trouble.map(|(why, _)| why.into()),
            ..FlowStatus::default()
        }
    }
}
