//! Order per key: only the oldest unfinished job of each key may be leased.
//!
//! `apply` reads no records, so an ordered queue keeps the hash of every unfinished job's key in memory. Looking ahead by
//! a bounded window instead would let one stuck key fill that window and block all others.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use mqtt::Message;
use serde::{Deserialize, Serialize};

use crate::SyntaxError;
use crate::cow_set::CowSet;
use crate::jobs::JobId;
use crate::syntax::{local_to_sink, quoted};

/// The part of a job that is its ordering key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OrderKey {
    Topic,
    /// The publisher's client ID.
    Publisher,
    /// One level of the topic, counted from 1. A topic with fewer levels is its own key.
    Level(u16),
}

impl OrderKey {
    /// The key of a job in the named queue. A tenant's queue counts the levels of the local topic.
    pub fn of<'a>(self, queue: &str, message: &'a Message) -> Cow<'a, str> {
        fn nth(topic: &str, level: u16) -> &str {
            topic.split('/').nth(usize::from(level).saturating_sub(1)).unwrap_or(topic)
        }
        match self {
            Self::Topic => Cow::Borrowed(message.topic()),
            Self::Publisher => Cow::Borrowed(message.publisher()),
            Self::Level(level) => match local_to_sink(queue, message.topic()) {
                Cow::Borrowed(topic) => nth(topic, level).into(),
                Cow::Owned(topic) => nth(&topic, level).to_owned().into(),
            },
        }
    }

    /// FNV-1a, because snapshots contain it. Keys that collide merely take turns.
    pub(super) fn hash_of(self, queue: &str, message: &Message) -> KeyHash {
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        self.of(queue, message).bytes().fold(0xcbf2_9ce4_8422_2325, step)
    }
}

impl FromStr for OrderKey {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let level = || text.strip_prefix("level:")?.parse().ok().filter(|level| *level > 0);
        match text {
            "topic" => Ok(Self::Topic),
            "publisher" => Ok(Self::Publisher),
            _ => level().map(Self::Level).ok_or_else(|| SyntaxError::OrderKey(quoted(text))),
        }
    }
}

impl fmt::Display for OrderKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic => f.write_str("topic"),
            Self::Publisher => f.write_str("publisher"),
            Self::Level(level) => write!(f, "level:{level}"),
        }
    }
}

pub(crate) type KeyHash = u64;

/// All unfinished jobs of an ordered queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    by_job: CowSet<(JobId, KeyHash)>,
    by_key: CowSet<(KeyHash, JobId)>,
    /// Jobs that are the oldest of their key and not under way.
    runnable: CowSet<JobId>,
}

impl Keys {
    pub(crate) fn len(&self) -> usize {
        self.by_job.len()
    }

    /// The jobs from `start` on, in ascending order.
    pub(crate) fn iter_from(&self, start: JobId) -> impl Iterator<Item = (JobId, KeyHash)> {
        self.by_job.iter_from((start, 0))
    }

    pub(super) fn first_runnable(&self) -> Option<JobId> {
        self.runnable.first()
    }

    /// Whether an older job has the same key. `None`: the job is finished.
    pub(super) fn is_blocked(&self, job: JobId) -> Option<bool> {
        self.key_of(job).map(|key| self.oldest_of(key) != Some(job))
    }

    /// Jobs must be added in ascending order.
    pub(super) fn push(&mut self, job: JobId, key: KeyHash, is_under_way: bool) {
        if !is_under_way && self.oldest_of(key).is_none() {
            self.runnable.insert(job);
        }
        self.by_job.insert((job, key));
        self.by_key.insert((key, job));
    }

    pub(super) fn note_under_way(&mut self, job: JobId) {
        self.runnable.remove(job);
    }

    /// Removes a job, which may unblock the next one of its key.
    pub(super) fn remove(&mut self, job: JobId, is_under_way: impl FnOnce(JobId) -> bool) {
        let Some(key) = self.key_of(job) else { return };
        self.by_job.remove((job, key));
        self.by_key.remove((key, job));
        self.runnable.remove(job);
        if let Some(next) = self.oldest_of(key).filter(|next| !is_under_way(*next)) {
            self.runnable.insert(next);
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.by_job.heap_bytes() + self.by_key.heap_bytes() + self.runnable.heap_bytes()
    }

    fn key_of(&self, job: JobId) -> Option<KeyHash> {
        self.iter_from(job).next().filter(|(found, _)| *found == job).map(|(_, key)| key)
    }

    fn oldest_of(&self, key: KeyHash) -> Option<JobId> {
        self.by_key.iter_from((key, 0)).next().filter(|(found, _)| *found == key).map(|(_, job)| job)
    }
}
