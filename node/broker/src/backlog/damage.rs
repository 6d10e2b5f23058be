//! Keeps the store recovering from I/O errors, and names the consumers of the records that this node cannot read.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use cluster::raft::Completeness;
use state::{ConsumerId, Needed, flow_of_queue};
use tracing::error;
use util::env;

use super::Backlogs;

const INTERVAL: Duration = Duration::from_secs(1);
/// How often the directory is compared with the known files. The scrub would take hours to miss one.
const LISTING_INTERVAL: Duration = Duration::from_secs(10);
/// How often the affected consumers are looked up again and logged, while the same records are missing.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Consumers that a message names.
const NAMED_MAX: usize = 10;

/// What to do about messages that this node cannot repair.
pub const UNREADABLE_REMEDY: &str = "start any members that are down, or put the missing files back; if no node has a \
                                     copy, run `rookery cluster discard-unreadable`";

/// What operators call this kind of consumer, and its name.
pub fn kind_and_name(consumer: &ConsumerId) -> (&'static str, Cow<'_, str>) {
    match consumer {
        ConsumerId::Session(client) => ("session", Cow::Borrowed(client)),
        ConsumerId::Group(filter) => ("shared subscription", Cow::Borrowed(filter)),
        ConsumerId::Stream(name) => ("stream", Cow::Borrowed(name)),
        ConsumerId::WorkQueue(name) => {
            flow_of_queue(name).map_or(("work queue", Cow::Borrowed(name)), |flow| ("flow", flow))
        }
    }
}

/// Lists consumers with their numbers of messages, such as `stream "events" (2), flow "archive" (1)`.
pub fn list_consumers(consumers: &[(ConsumerId, u64)]) -> String {
    let named = consumers.iter().take(NAMED_MAX).map(|(consumer, count)| {
        let (kind, name) = kind_and_name(consumer);
        format!("{kind} {name:?} ({count})")
    });
    let more = (consumers.len() > NAMED_MAX).then(|| format!("and {} more", consumers.len() - NAMED_MAX));
    named.chain(more).collect::<Vec<_>>().join(", ")
}

impl Backlogs {
    /// The consumers of the records that this node lacks, as [`list_consumers`] has them. It lags by a second or two.
    pub fn affected(&self) -> Option<Arc<str>> {
        self.affected.lock().clone()
    }

    pub(super) async fn watch_damage(self: Arc<Self>) {
        let mut ticks = env::ticks(INTERVAL);
        let (mut seen, mut named) = (Arc::<Needed>::default(), Arc::<Needed>::default());
        let (mut next_report, mut next_listing) = (env::now(), env::now() + LISTING_INTERVAL);
        loop {
            ticks.tick().await;
            if self.store.bytes() > 0 || self.store.fault().is_some() {
                let store = self.store.clone();
                env::blocking(move || store.recover()).await;
            }
            if env::now() >= next_listing {
                self.repair.recheck().await;
                next_listing = env::now() + LISTING_INTERVAL;
            }
            let (missing, completeness) = (self.missing(), self.repair.completeness());
            let is_steady = std::mem::replace(&mut seen, missing.clone()).ranges() == missing.ranges();
            if missing.records() == 0 {
                (*self.affected.lock(), named) = (None, missing);
                continue;
            }
            let is_stuck = matches!(completeness, Completeness::Stranded(_) | Completeness::Lost(_));
            let is_report_due = is_stuck && env::now() >= next_report;
            // The lookup walks all sessions, so it is skipped while a repair makes progress.
            if !(is_steady || is_stuck) || (named.ranges() == missing.ranges() && !is_report_due) {
                continue;
            }
            named = missing.clone();
            let affected =
                self.node.walk_backlogs(move |frozen| list_consumers(&frozen.consumers_of(&missing))).await;
            if is_report_due && !affected.is_empty() {
                let remedy = self.store.fault().map_or(UNREADABLE_REMEDY, |fault| fault.remedy());
                error!("unreadable stored messages affect {affected}; {remedy}");
                next_report = env::now() + REPORT_INTERVAL;
            }
            *self.affected.lock() = (!affected.is_empty()).then(|| affected.into());
        }
    }
}
