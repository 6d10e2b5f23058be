//! The retained messages.

mod levels;
mod owners;
pub(crate) mod replay;

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use accounting::{Owner, held_within_tenant, room_with_overdraft};
use mqtt::topic::has_wildcard;
use mqtt::{Message, Publication, QoS};
use util::heap;

use self::levels::LevelIndex;
use self::owners::{RetainedOwners, RetainedUsage};
use self::replay::Revision;
use crate::cow::CowMap;
use crate::limits::NodeLimits;
use crate::memory::message_bytes;
use crate::record::is_expired;
use crate::{Cluster, QuotaKey, QuotaRefusal, QuotaScope, Resource, Settings};

/// The owner of a message that is retained now.
pub(crate) fn retained_owner(cluster: &Cluster, user: Option<&Arc<str>>, publisher: &str) -> Option<Owner> {
    cluster.charges_retained_to_owners().then(|| Owner::of_publisher(user, publisher))
}

/// The entry of a message in [`Retained::by_namespace`].
fn namespace_of(topic: &str, owner: Option<&Owner>) -> Option<Owner> {
    let tenant = mqtt::tenant::of_topic(topic).map(|tenant| Owner::Tenant(tenant.into()));
    tenant.or_else(|| owner.filter(|owner| **owner == Owner::Node).cloned())
}

/// The message of a topic, and when it was set.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    pub message: Arc<Message>,
    pub revision: Revision,
    /// `None`: it was retained before [`Cluster::charges_retained_to_owners`].
    pub owner: Option<Arc<Owner>>,
}

/// One message per topic. A wildcard look-up walks the sorted topics, and skips ranges that cannot match.
#[derive(Debug, Default)]
pub(crate) struct Retained {
    messages: CowMap<Kept>,
    pub(crate) topics: BTreeSet<Arc<str>>,
    levels: LevelIndex,
    /// Of the message set last.
    revision: Revision,
    /// Messages that were published at QoS 0.
    at_qos0: usize,
    /// When messages expire, with their topics.
    expiries: BTreeSet<(u64, Arc<str>)>,
    bytes: usize,
    /// What the messages allocate.
    message_bytes: usize,
    owners: RetainedOwners,
    /// What is within each tenant's topics, and under [`Owner::Node`] what the API has retained outside them.
    by_namespace: RetainedOwners,
    /// Publishes that were not retained because of the limits. Not in snapshots.
    refused: u64,
}

impl Retained {
    /// Whether the message can be retained within the limits, or within its owner's share of the overdraft. One that clears
    /// its topic always can, and so can one that replaces another without being larger.
    pub(crate) fn has_room(
        &self,
        message: &Publication<'_>,
        owner: Option<&Owner>,
        limits: &NodeLimits,
        cluster: &Cluster,
    ) -> bool {
        if message.payload.is_empty() {
            return true;
        }
        let (more_messages, more_bytes) = match self.messages.get(message.topic) {
            Some(old) => (0, message.size_bytes().saturating_sub(old.message.size_bytes())),
            None => (1, message.size_bytes()),
        };
        let held = owner.map(|owner| self.held(message.topic, owner, cluster)).unwrap_or_default();
        let room = |limit: u64, used: usize, held: usize| match owner {
            Some(_) => room_with_overdraft(limit, used as u64, held as u64),
            None => limit.saturating_sub(used as u64),
        };
        more_messages <= room(limits.retained_messages.into(), self.len(), held.messages)
            && more_bytes as u64 <= room(limits.retained_bytes, self.bytes, held.bytes)
    }

    /// What an owner counts as holding when it retains on `topic`. The API and services act for the topic's tenant.
    fn held(&self, topic: &str, owner: &Owner, cluster: &Cluster) -> RetainedUsage {
        let own = self.owners.usage(owner);
        let namespace = namespace_of(topic, Some(owner)).filter(|_| cluster.has_tenant_shares());
        let Some(all) = namespace.map(|namespace| self.by_namespace.usage(&namespace)) else { return own };
        if owner.tenant().is_none() {
            return all;
        }
        let within = |own: usize, all: usize| held_within_tenant(own as u64, all as u64) as usize;
        RetainedUsage {
            messages: within(own.messages, all.messages),
            bytes: within(own.bytes, all.bytes),
            ..own
        }
    }

    /// Handles a publish with RETAIN. If it exceeds the limits, the topic is left without a retained message:
    /// the earlier one is outdated.
    pub(crate) fn publish(
        &mut self,
        message: &Arc<Message>,
        owner: Option<Owner>,
        limits: &NodeLimits,
        cluster: &Cluster,
    ) {
        if self.has_room(&message.borrow(), owner.as_ref(), limits, cluster) {
            self.set(message, owner);
        } else {
            self.refuse(message.topic());
        }
    }

    /// A message is delivered without being retained.
    pub(crate) fn refuse(&mut self, topic: &str) {
        self.refused += 1;
        self.remove(topic);
    }

    /// A tenant holds what is retained in its topics, and a user what it has published.
    pub(crate) fn bytes_of(&self, key: QuotaKey<'_>) -> u64 {
        match key.scope {
            QuotaScope::Tenant => self.by_namespace.usage(&Owner::Tenant(key.name.into())).bytes as u64,
            QuotaScope::User => self.owners.usage(&Owner::User(key.name.into())).bytes as u64,
        }
    }

    /// Refuses a message that takes its user or its tenant beyond a quota. One that adds nothing always passes.
    pub(crate) fn check_quotas(
        &self,
        message: &Publication<'_>,
        user: Option<&str>,
        settings: &Settings,
    ) -> Result<(), QuotaRefusal> {
        if message.payload.is_empty() || !settings.has_quotas() {
            return Ok(());
        }
        for key in QuotaKey::of_message(message.topic, user) {
            let Some(limit) = settings.quota(key, Resource::RetainedBytes) else { continue };
            let is_own = |old: &&Kept| {
                key.scope == QuotaScope::Tenant
                    || matches!(old.owner.as_deref(), Some(Owner::User(name)) if **name == *key.name)
            };
            let freed =
                self.messages.get(message.topic).filter(is_own).map_or(0, |old| old.message.size_bytes());
            let added = message.size_bytes().saturating_sub(freed) as u64;
            if added > limit.saturating_sub(self.bytes_of(key)) {
                return Err(key.refusal(Resource::RetainedBytes));
            }
        }
        Ok(())
    }

    /// The memory that `owner` is charged.
    pub(crate) fn charged_bytes(&self, owner: &Owner) -> usize {
        match owner {
            Owner::Tenant(_) | Owner::Node => self.by_namespace.usage(owner).charged,
            _ => self.owners.usage(owner).charged,
        }
    }

    pub(crate) fn check_invariants(&self) {
        debug_assert_eq!(self.topics.len(), self.len(), "every retained message is indexed");
        debug_assert!(self.expiries.len() <= self.len() && self.at_qos0 <= self.len());
        debug_assert!(self.len() > 0 || (self.bytes == 0 && self.by_namespace.is_empty()));
    }

    pub(crate) fn refused(&self) -> u64 {
        self.refused
    }

    /// Keeps the message; an empty payload clears the topic [MQTT-3.3.1-6].
    pub(crate) fn set(&mut self, message: &Arc<Message>, owner: Option<Owner>) {
        if message.payload().is_empty() {
            self.remove(message.topic());
            return;
        }
        self.revision += 1;
        self.insert(message, self.revision, owner);
    }

    /// Sets the revision counter, before the messages of a snapshot are inserted.
    pub(crate) fn restore(&mut self, revision: Revision) {
        self.revision = revision;
    }

    /// Inserts a message that was set at `revision`.
    pub(crate) fn insert(&mut self, message: &Arc<Message>, revision: Revision, owner: Option<Owner>) {
        // Before the old message is released, so that an owner that replaces its only message stays interned.
        let owner = owner.map(|owner| self.owners.charge(owner, message));
        let topic = match self.messages.get_key_value(message.topic()) {
            Some((topic, old)) => {
                let (topic, old) = (Arc::clone(topic), old.clone());
                self.forget(&topic, &old);
                topic
            }
            None => {
                let topic: Arc<str> = message.topic().into();
                self.topics.insert(Arc::clone(&topic));
                self.levels.insert(&topic);
                topic
            }
        };
        self.bytes += message.size_bytes();
        if let Some(namespace) = namespace_of(&topic, owner.as_deref()) {
            self.by_namespace.charge(namespace, message);
        }
        self.message_bytes += message_bytes(&message.borrow());
        self.at_qos0 += usize::from(message.qos == QoS::AtMostOnce);
        if message.expires_at_ms != 0 {
            self.expiries.insert((message.expires_at_ms, Arc::clone(&topic)));
        }
        self.messages.insert(topic, Kept { message: Arc::clone(message), revision, owner });
    }

    /// Removes a topic's message from the totals.
    fn forget(&mut self, topic: &Arc<str>, kept: &Kept) {
        let old = &*kept.message;
        if let Some(owner) = &kept.owner {
            self.owners.release(owner, old);
        }
        self.bytes -= old.size_bytes();
        if let Some(namespace) = namespace_of(topic, kept.owner.as_deref()) {
            self.by_namespace.release(&namespace, old);
        }
        self.message_bytes -= message_bytes(&old.borrow());
        self.at_qos0 -= usize::from(old.qos == QoS::AtMostOnce);
        if old.expires_at_ms != 0 {
            self.expiries.remove(&(old.expires_at_ms, Arc::clone(topic)));
        }
    }

    fn remove(&mut self, topic: &str) {
        let Some((topic, _)) = self.messages.get_key_value(topic) else { return };
        let topic = Arc::clone(topic);
        self.topics.remove(&topic);
        self.levels.remove(&topic);
        if let Some(old) = self.messages.remove(&topic) {
            self.forget(&topic, &old);
        }
    }

    /// Removes up to `max` expired messages.
    pub(crate) fn expire(&mut self, clock_ms: u64, max: usize) {
        let due = self.expiries.iter().take_while(|(at, _)| *at <= clock_ms).take(max);
        for topic in due.map(|(_, t)| Arc::clone(t)).collect::<Vec<_>>() {
            self.remove(&topic);
        }
    }

    pub(crate) fn has_expired(&self, clock_ms: u64) -> bool {
        self.expiries.first().is_some_and(|(at_ms, _)| *at_ms <= clock_ms)
    }

    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.messages.heap_bytes()
            + heap::btree::<Arc<str>>(self.topics.len())
            + self.levels.heap_bytes()
            + heap::btree::<(u64, Arc<str>)>(self.expiries.len())
            + self.message_bytes
            + self.owners.heap_bytes()
            + self.by_namespace.heap_bytes()
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// How many messages were published at QoS 0.
    pub(crate) fn at_qos0(&self) -> usize {
        self.at_qos0
    }

    pub(crate) fn messages(&self) -> &CowMap<Kept> {
        &self.messages
    }

    pub(crate) fn get(&self, topic: &str, clock_ms: u64) -> Option<&Arc<Message>> {
        self.get_upto(topic, Revision::MAX, clock_ms)
    }

    /// The topic's message, if it was not set after `upto`.
    pub(crate) fn get_upto(&self, topic: &str, upto: Revision, clock_ms: u64) -> Option<&Arc<Message>> {
        let kept = self.messages.get(topic).filter(|kept| kept.revision <= upto)?;
        (!is_expired(kept.message.expires_at_ms, clock_ms)).then_some(&kept.message)
    }

    /// Whether the (not shared) filter may match anything.
    pub(crate) fn may_match(&self, filter: &str) -> bool {
        if has_wildcard(filter) { self.messages.len() > 0 } else { self.messages.get(filter).is_some() }
    }

    /// Calls `f` with the topics that the (not shared) filter matches, in order from `from` on, until it
    /// returns false or `visits`, which each visited topic decrements, is 0.
    pub(crate) fn walk(
        &self,
        filter: &str,
        from: &str,
        search: Search,
        visits: &mut usize,
        mut f: impl FnMut(&str) -> bool,
    ) -> WalkEnd {
        if !has_wildcard(filter) {
            if filter < from || self.messages.get(filter).is_none() {
                return WalkEnd::End;
            }
            if *visits == 0 {
                return WalkEnd::Paused(filter.into());
            }
            *visits -= 1;
            return if f(filter) { WalkEnd::End } else { WalkEnd::Stopped(filter.into()) };
        }
        let levels: Vec<&str> = filter.split('/').collect();
        let keys = if search == Search::Indexed { LevelIndex::keys_of(filter) } else { Vec::new() };
        let mut from = Bound::Included(from);
        let mut seek;
        'seek: loop {
            for topic in self.topics.range::<str, _>((from, Bound::Unbounded)) {
                if *visits == 0 {
                    return WalkEnd::Paused((&**topic).into());
                }
                *visits -= 1;
                let to = match compare(&levels, topic) {
                    Step::Match if f(topic) => continue,
                    Step::Match => return WalkEnd::Stopped((&**topic).into()),
                    Step::Next if keys.is_empty() => continue,
                    Step::Next => format!("{topic}\0"),
                    Step::Seek(to) => to,
                    Step::End => return WalkEnd::End,
                };
                let Some(next) = self.levels.skip(&keys, &to) else { return WalkEnd::End };
                seek = next;
                from = Bound::Included(&*seek);
                continue 'seek;
            }
            return WalkEnd::End;
        }
    }
}

/// How a walk finds the topics of a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Search {
    Indexed,
    /// Without the level index, as `apply` does before [`Cluster::bounds_retained_scans`].
    Sorted,
}

/// Why a walk over the topics ended.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum WalkEnd {
    /// There are no more.
    End,
    /// `f` returned false for this one.
    Stopped(Box<str>),
    /// Enough topics were visited; this one is next.
    Paused(Box<str>),
}

enum Step {
    Match,
    /// The next topic may match.
    Next,
    /// No topic before this one can match.
    Seek(String),
    End,
}

/// Compares a topic with a filter, and says which topic can match next.
fn compare(levels: &[&str], topic: &str) -> Step {
    if topic.starts_with('$') && matches!(levels.first(), Some(&("+" | "#"))) {
        return Step::Seek("%".to_owned()); // The byte after `$`.
    }
    // Where the topic's current word starts.
    let mut start = 0;
    for (i, level) in levels.iter().enumerate() {
        if *level == "#" {
            return Step::Match;
        }
        let rest = &topic[start..];
        let end = rest.find('/').map_or(topic.len(), |at| start + at);
        let word = &topic[start..end];
        if *level != "+" && *level != word {
            let prefix = &topic[..start];
            return mismatch(prefix, level, topic);
        }
        let last_level = i + 1 == levels.len();
        match (end == topic.len(), last_level) {
            (true, true) => return Step::Match,
            // `a/#` matches `a` too.
            (true, false) if i + 2 == levels.len() && levels[i + 1] == "#" => return Step::Match,
            (true, false) => return Step::Next,
            (false, true) => return beyond(&topic[..=end]),
            (false, false) => start = end + 1,
        }
    }
    Step::Next
}

/// Skips all topics that start with `prefix`, which ends with `/`; the empty prefix skips everything.
fn beyond(prefix: &str) -> Step {
    match prefix.strip_suffix('/') {
        Some(parent) => Step::Seek(format!("{parent}0")), // The byte after `/`.
        None => Step::End,
    }
}

/// The filter needs the word `level` after `prefix`, and the topic has another.
fn mismatch(prefix: &str, level: &str, topic: &str) -> Step {
    for target in [format!("{prefix}{level}"), format!("{prefix}{level}/")] {
        if target.as_str() > topic {
            return Step::Seek(target);
        }
    }
    beyond(prefix)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use mqtt::QoS;
    use mqtt::topic::matches;

    fn message(topic: &str, payload: &str, expires_at_ms: u64) -> Arc<Message> {
        Arc::new(Message {
            content: mqtt::Content::new(topic, payload.as_bytes(), &[], "p"),
            qos: QoS::AtLeastOnce,
            retain: true,
            expires_at_ms,
        })
    }

    fn found(retained: &Retained, filter: &str, clock_ms: u64) -> Vec<String> {
        let [indexed, sorted] = [Search::Indexed, Search::Sorted].map(|search| {
            let mut topics = Vec::new();
            let walked = retained.walk(filter, "", search, &mut usize::MAX.clone(), |topic| {
                topics.extend(retained.get(topic, clock_ms).map(|m| m.topic().to_string()));
                true
            });
            assert_eq!(walked, WalkEnd::End);
            topics
        });
        assert_eq!(indexed, sorted);
        indexed
    }

    #[test]
    fn a_filter_costs_what_its_rarest_level_matches() {
        let mut retained = Retained::default();
        for site in 0..1_000 {
            retained.set(&message(&format!("site/{site}/status"), "x", 0), None);
            retained.set(&message(&format!("site/{site}/cmd/{site}"), "x", 0), None);
        }
        retained.set(&message("site/8/cmd/8", "", 0), None);
        for (filter, expected) in
            [("site/+/cmd/7", 1), ("+/+/+/7/#", 1), ("site/+/cmd/8", 0), ("site/+/other", 0)]
        {
            let (mut visits, mut count) = (4, 0);
            let walked = retained.walk(filter, "", Search::Indexed, &mut visits, |_| {
                count += 1;
                true
            });
            assert_eq!((walked, count), (WalkEnd::End, expected), "{filter}");
        }
    }

    #[test]
    fn an_empty_payload_clears_the_topic() {
        let mut retained = Retained::default();
        retained.set(&message("a/b", "1", 0), None);
        retained.set(&message("a/b", "22", 0), None);
        assert_eq!(retained.get("a/b", 0).map(|m| m.payload().len()), Some(2));
        assert_eq!(retained.bytes(), message("a/b", "22", 0).size_bytes());
        retained.set(&message("a/b", "", 0), None);
        assert_eq!((retained.len(), retained.bytes()), (0, 0));
        assert!(found(&retained, "#", 0).is_empty());
    }

    #[test]
    fn expired_messages_are_invisible_and_then_removed() {
        let mut retained = Retained::default();
        retained.set(&message("a", "x", 100), None);
        retained.set(&message("b", "x", 0), None);
        assert_eq!(found(&retained, "+", 99), ["a", "b"]);
        assert_eq!(found(&retained, "+", 100), ["b"]);
        assert!(retained.get("a", 100).is_none());
        retained.expire(100, 10);
        assert_eq!(retained.len(), 1);
    }

    proptest! {
        #[test]
        fn wildcards_find_the_matching_topics_in_order(
            topics in prop::collection::btree_set(
                prop::collection::vec(prop::sample::select(vec!["a", "b", "", "a-b", "$x", "a0", "c"]), 1..5)
                    .prop_map(|w| w.join("/")),
                0..60,
            ),
            levels in prop::collection::vec(prop::sample::select(vec!["a", "b", "+", "", "a-b", "$x"]), 0..4),
            rest in any::<bool>(),
        ) {
            let mut levels = levels;
            if rest || levels.is_empty() {
                levels.push("#");
            }
            let filter = levels.join("/");
            let mut retained = Retained::default();
            for t in &topics {
                retained.set(&message(t, "x", 0), None);
            }
            let expected: Vec<_> = topics.iter().filter(|t| matches(&filter, t)).cloned().collect();
            prop_assert_eq!(found(&retained, &filter, 0), expected);
        }
    }
}
