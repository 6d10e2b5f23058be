//! Counts what a snapshot holds, without building the state.

use std::collections::BTreeSet;
use std::io::{self, Read};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backlog::tombstones::Tombstones;
use crate::format::snapshot::{Decoder, Item, TombstonePage, damaged};
use crate::queues::MessageItem;
use crate::{Body, FeedId, Record};

/// Numbers of what a new cluster gets from a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Contents {
    /// Persistent sessions, connected or offline.
    pub sessions: u64,
    /// Messages in the queues of sessions and of shared subscriptions, each counted once.
    pub queued_messages: u64,
    /// Total size of the queued messages' topics, payloads and properties.
    pub queued_bytes: u64,
    pub retained_messages: u64,
    pub retained_bytes: u64,
    pub users: u64,
    pub rules: u64,
    pub bans: u64,
    #[serde(default)]
    pub flows: u64,
    /// Pending delayed messages.
    #[serde(default)]
    pub delayed_messages: u64,
    #[serde(default)]
    pub delayed_bytes: u64,
    #[serde(default)]
    pub streams: u64,
    /// Counted once for each stream that retains them.
    #[serde(default)]
    pub stream_messages: u64,
    #[serde(default)]
    pub stream_bytes: u64,
    #[serde(default)]
    pub work_queues: u64,
    /// Unfinished jobs of all work queues.
    #[serde(default)]
    pub jobs: u64,
    #[serde(default)]
    pub dead_letters: u64,
    #[serde(default)]
    pub tenants: u64,
    #[serde(default)]
    pub schemas: u64,
}

impl Contents {
    /// Reads what [`Frozen::write`](crate::Frozen::write) wrote, a record at a time.
    ///
    /// # Errors
    /// As [`State::read`](crate::State::read).
    pub fn read(from: &mut dyn Read) -> io::Result<Self> {
        Self::read_state(from, &mut BTreeSet::new())
    }

    /// As [`Self::read`], and then counts the stored messages that `next_record` reads after the state.
    ///
    /// # Errors
    /// As [`Self::read`], or those of `next_record`.
    pub fn read_with_records(
        from: &mut dyn Read,
        next_record: fn(&mut dyn Read) -> io::Result<Option<Record>>,
    ) -> io::Result<Self> {
        let mut sink_feeds = BTreeSet::new();
        let mut contents = Self::read_state(from, &mut sink_feeds)?;
        while let Some(record) = next_record(from)? {
            if record.targets.iter().any(|target| !sink_feeds.contains(&target.feed)) {
                contents.queued_messages += 1;
                contents.queued_bytes += record.message.size_bytes() as u64;
            }
        }
        Ok(contents)
    }

    /// Adds the feeds of streams and work queues to `sink_feeds`.
    fn read_state(from: &mut dyn Read, sink_feeds: &mut BTreeSet<FeedId>) -> io::Result<Self> {
        let mut decoder = Decoder::new(from)?;
        let mut contents = Self::default();
        while let Some(record) = decoder.next_record()? {
            if decoder.has_claims(&record) {
                decoder.claims(&record, |claim| {
                    contents.sessions += u64::from(claim.session.is_some());
                    Ok(())
                })?;
            } else {
                decoder.items(&record, |item| contents.count(item, sink_feeds))?;
            }
        }
        Ok(contents)
    }

    fn count(&mut self, item: Item<'_>, sink_feeds: &mut BTreeSet<FeedId>) -> io::Result<()> {
        match item {
            // Stored messages follow the state in a backup, and are counted there. A reader's belong to its stream.
            Item::Message(MessageItem { body: Body::Inline(message), reader: None, .. }) => {
                self.queued_messages += 1;
                self.queued_bytes += message.size_bytes() as u64;
            }
            Item::Message(MessageItem { body, same_as: Some(_), reader: None, .. }) => {
                self.queued_messages += 1;
                self.queued_bytes += body.size_bytes() as u64;
            }
            Item::Retained(item) => {
                self.retained_messages += 1;
                self.retained_bytes += item.message.size_bytes() as u64;
            }
            Item::Delayed(_, delayed) => {
                self.delayed_messages += 1;
                self.delayed_bytes += delayed.size_bytes() as u64;
            }
            Item::User(..) => self.users += 1,
            Item::Tenant(..) => self.tenants += 1,
            Item::Rules(rules, _) | Item::TenantRules(_, (rules, _)) => self.rules += rules.0.len() as u64,
            Item::Ban(..) => self.bans += 1,
            Item::Flow(..) => self.flows += 1,
            Item::Schema(..) => self.schemas += 1,
            Item::Stream(_, stream) => {
                self.streams += 1;
                self.stream_messages += stream.size().messages;
                self.stream_bytes += stream.size().bytes;
                sink_feeds.insert(stream.feed);
            }
            Item::Tombstones(_, TombstonePage { is_pending: false, encoded }) => {
                self.subtract_erased(encoded)?
            }
            Item::WorkQueue(name, queue) => {
                self.work_queues += u64::from(crate::flow_of_queue(&name).is_none());
                self.jobs += queue.size().messages;
                self.dead_letters += queue.dead.size().messages;
                sink_feeds.extend([queue.feed, queue.dead.feed]);
            }
            // An ordered queue has no jobs without its keys.
            Item::QueueKeys(_, keys) => self.jobs += keys.len() as u64,
            _ => {}
        }
        Ok(())
    }

    fn subtract_erased(&mut self, page: &[u8]) -> io::Result<()> {
        let mut tombstones = Tombstones::default();
        if !tombstones.restore(page) {
            return Err(damaged("the snapshot has invalid tombstones"));
        }
        self.stream_messages = self.stream_messages.saturating_sub(tombstones.erased().messages);
        self.stream_bytes = self.stream_bytes.saturating_sub(tombstones.erased().bytes);
        Ok(())
    }
}
