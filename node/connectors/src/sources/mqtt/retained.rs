//! Recovers the retained values that a site has missed: without a link, a broker does not queue QoS 0 messages.
//!
//! After each outage, a [snapshot](super::snapshot) is compared with what the flow has received. Comparing it with the
//! site's own retained messages would undo local changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::QoS;
use futures::FutureExt as _;
use futures::future::RemoteHandle;
use site_link::Annotation;
use util::env::{self, Instant};

use super::snapshot::{Fetcher, Snapshot, digests};
use crate::Record;
use crate::mqtt::checkpoint::RetainedDigests;
use crate::mqtt::session::Session;

/// The least time between two snapshots. It doubles with each failure.
const FETCH_INTERVAL: Duration = Duration::from_secs(2);
const FETCH_BACKOFF_MAX: Duration = Duration::from_secs(3_600);
/// Each change of the checkpoint costs a commit.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
const CHECKPOINT_TOPICS_MAX: usize = 1_024;
/// Further topics are not recovered.
const TOPICS_MAX: usize = 1 << 18;

enum Phase {
    Current,
    Outdated,
    Fetching {
        /// Dropping it cancels the task.
        task: RemoteHandle<Result<Snapshot, String>>,
        /// The topics that the session has delivered meanwhile, with the QoS of the last message.
        delivered: BTreeMap<u64, QoS>,
    },
}

pub struct RetainedRecovery {
    fetcher: Arc<Fetcher>,
    phase: Phase,
    fetch_at: Instant,
    backoff: Duration,
    received: RetainedDigests,
    /// Without it, a topic that `received` lacks may have been delivered before, so its value is only recorded.
    has_history: bool,
    /// The topics of the last snapshot. A queued message on one of them may be older than the snapshot.
    fetched: BTreeSet<u64>,
    /// The number of the last record that has changed `received`, until that change is staged.
    unsaved: Option<u64>,
    /// The next value of `saved`, once the record with this number is done.
    staged: Option<(u64, Option<RetainedDigests>)>,
    stage_at: Instant,
    done: u64,
    saved: Option<RetainedDigests>,
}

impl RetainedRecovery {
    /// Starts for a source whose subscriptions replay all retained messages.
    pub fn new(fetcher: Fetcher) -> Self {
        Self { phase: Phase::Current, ..Self::resume(fetcher, Some(RetainedDigests::new())) }
    }

    pub fn resume(fetcher: Fetcher, saved: Option<RetainedDigests>) -> Self {
        Self {
            fetcher: Arc::new(fetcher),
            phase: Phase::Outdated,
            fetch_at: env::now(),
            backoff: FETCH_INTERVAL,
            received: saved.clone().unwrap_or_default(),
            has_history: saved.is_some(),
            fetched: BTreeSet::new(),
            unsaved: None,
            staged: None,
            stage_at: env::now(),
            done: 0,
            saved,
        }
    }

    pub fn checkpoint(&self) -> Option<RetainedDigests> {
        self.saved.clone()
    }

    pub fn disconnected(&mut self) {
        self.phase = Phase::Outdated;
    }

    /// Takes every record of the source, in order.
    pub fn observe(&mut self, record: &Record) {
        if !record.retain {
            return;
        }
        let (topic, payload) = digests(&record.topic, &record.payload);
        if record.qos != QoS::AtMostOnce || record.payload.is_empty() {
            self.received.remove(&topic);
        } else if self.can_track(topic) {
            self.received.insert(topic, payload);
        }
        self.unsaved = Some(record.number);
        if let Phase::Fetching { delivered, .. } = &mut self.phase {
            delivered.insert(topic, record.qos);
        } else if record.qos != QoS::AtMostOnce && self.fetched.remove(&topic) {
            self.phase = Phase::Outdated;
        }
    }

    fn can_track(&self, topic: u64) -> bool {
        self.received.len() < TOPICS_MAX || self.received.contains_key(&topic)
    }

    pub fn done(&mut self, upto: u64) {
        self.done = upto;
        self.save();
    }

    fn save(&mut self) {
        if self.staged.is_none()
            && env::now() >= self.stage_at
            && let Some(number) = self.unsaved.take()
        {
            let is_complete = self.has_history && self.received.len() <= CHECKPOINT_TOPICS_MAX;
            self.staged = Some((number, is_complete.then(|| self.received.clone())));
            self.stage_at = env::now() + CHECKPOINT_INTERVAL;
        }
        if let Some((_, digests)) = self.staged.take_if(|(number, _)| *number <= self.done) {
            self.saved = digests;
        }
    }

    /// Starts a snapshot, or adds its values to the inbox. The inbox must be empty, so that every newer message has been
    /// observed or follows them.
    pub fn advance(&mut self, session: &mut Session) {
        if session.outbox.uplink.is_some() {
            // A linked center queues these messages.
            self.phase = Phase::Current;
            self.has_history = false;
            self.received.clear();
            self.staged = None;
            self.saved = None;
            return;
        }
        self.save();
        match &mut self.phase {
            Phase::Outdated if env::now() >= self.fetch_at && session.health().is_some() => {
                let (fetch, task) = self.fetcher.clone().fetch(self.received.clone()).remote_handle();
                env::spawn(fetch);
                self.phase = Phase::Fetching { task, delivered: BTreeMap::new() };
            }
            Phase::Current | Phase::Outdated => {}
            Phase::Fetching { task, delivered } => {
                let Some(result) = task.now_or_never() else { return };
                let delivered = std::mem::take(delivered);
                match result {
                    Ok(snapshot) => self.apply(snapshot, &delivered, session),
                    Err(why) => {
                        let flow = &self.fetcher.context.flow;
                        tracing::warn!(%flow, %why, "cannot fetch the retained values set during an outage; retrying");
                        self.phase = Phase::Outdated;
                        self.backoff = (self.backoff * 2).min(FETCH_BACKOFF_MAX);
                    }
                }
                self.fetch_at = env::now() + self.backoff;
            }
        }
    }

    fn apply(&mut self, snapshot: Snapshot, delivered: &BTreeMap<u64, QoS>, session: &mut Session) {
        let has_more = snapshot.is_truncated() && self.received.len() < TOPICS_MAX;
        // A QoS 0 message was live, but any other may have been queued before the snapshot's value was set.
        let is_ambiguous =
            delivered.iter().any(|(topic, qos)| *qos != QoS::AtMostOnce && snapshot.topics.contains(topic));
        for value in snapshot.changed {
            if delivered.contains_key(&value.topic) || !self.can_track(value.topic) {
                continue;
            }
            if self.has_history || self.received.contains_key(&value.topic) {
                let is_echo = false;
                session.inbox.push(value.packet, is_echo, value.expires, Annotation::default());
            } else {
                self.received.insert(value.topic, value.payload);
            }
        }
        self.has_history |= !has_more;
        self.unsaved.get_or_insert(self.done);
        self.fetched = snapshot.topics;
        self.backoff = FETCH_INTERVAL;
        self.phase = if has_more || is_ambiguous { Phase::Outdated } else { Phase::Current };
    }
}
