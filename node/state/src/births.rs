//! The Sparkplug births that flows resolve aliases by. Rows are made long after their messages were published, so each
//! birth topic has a history of distinct tables, and a message is looked up by its [`BirthPosition`].

use std::sync::Arc;

use mqtt::sparkplug::{MetricTable, Topic};
use serde::{Deserialize, Serialize};

use crate::Incarnation;
use crate::cow::CowMap;
use crate::cow_set::CowSet;

/// Distinct tables per birth topic.
pub(crate) const GENERATIONS_MAX: usize = 32;
/// Births may take this fraction of the smallest state budget, up to [`CAPACITY_MAX_BYTES`].
const STATE_SHARE: u64 = 8;
const CAPACITY_MAX_BYTES: u64 = 256 << 20;
/// An owner may hold this many times what it leaves free, as in the memory account.
const HELD_PER_FREE: u64 = 8;
/// Bounds the time that one command takes.
const EVICTIONS_PER_COMMAND: usize = 1_024;
/// What a history and a generation take besides their texts and tables.
const HISTORY_BYTES: usize = 256;
const GENERATION_BYTES: usize = 96;

/// Where a message stands relative to births.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BirthPosition {
    /// The registry had this revision when the message was published.
    Revision(u64),
    /// The message has this offset in the message store.
    Offset(u64),
    /// As `Revision`, but the message has overtaken a birth of its publisher, on a node that is cut off.
    Overtaking(u64),
    /// A flow read the message from the remote broker `source`, at this revision.
    Remote { source: u32, revision: u64 },
}

/// A client ID, and the claim under which it published.
type Connection = (Arc<str>, Incarnation);

/// `Command::Births`. Each birth increments the registry's revision, and the outcome is the last one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BirthBatch {
    pub origin: BirthOrigin,
    pub births: Vec<Birth>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BirthOrigin {
    /// Published to this cluster. `owner`: the tenant or the user; empty for all anonymous clients. `publisher`: `None`
    /// for the API and for flows.
    Local { owner: Arc<str>, publisher: Option<Connection> },
    /// Read from a remote broker, whose topics are separate from this cluster's.
    Remote { flow: Arc<str>, source: u32 },
}

/// The proposer reads the payload, so `apply` depends on no decoder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Birth {
    pub topic: Box<str>,
    /// `None`: the birth is unusable. It still ends the previous one.
    pub table: Option<Arc<MetricTable>>,
    /// Digests of earlier messages that a remote broker may deliver again.
    pub preceded_by: Vec<u64>,
}

/// What the registry knows for one message.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BirthLookup {
    /// The birth in effect when it was published.
    pub current: Option<Arc<MetricTable>>,
    /// Births since then, oldest first.
    pub later: Vec<Arc<MetricTable>>,
    /// Its birth was evicted, so the later ones are known to differ.
    pub is_evicted: bool,
}

/// When a birth was applied, on both scales of [`BirthPosition`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Mark {
    revision: u64,
    next_offset: u64,
}

impl Mark {
    fn precedes(self, position: BirthPosition) -> bool {
        match position {
            BirthPosition::Offset(offset) => self.next_offset <= offset,
            BirthPosition::Revision(revision)
            | BirthPosition::Overtaking(revision)
            | BirthPosition::Remote { revision, .. } => self.revision <= revision,
        }
    }
}

/// Consecutive births with the same table.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Generation {
    first: Mark,
    last: Mark,
    table: Option<Arc<MetricTable>>,
    preceded_by: Arc<[u64]>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct History {
    /// The tenant or user of the last birth.
    owner: Arc<str>,
    /// The connection of the last birth that was not stale.
    publisher: Option<Connection>,
    /// Oldest first, and never empty.
    generations: Vec<Generation>,
    is_truncated: bool,
}

/// Sorts an owner's histories in the order of eviction: those with replaced tables first, then by their last birth.
type EvictionKey = (Arc<str>, bool, u64, Arc<str>);

impl History {
    fn size_bytes(&self, key: &str) -> u64 {
        let generations = self.generations.iter().map(|Generation { table, preceded_by, .. }| {
            GENERATION_BYTES + 8 * preceded_by.len() + table.as_ref().map_or(0, |table| table.size_bytes())
        });
        let client_bytes = self.publisher.as_ref().map_or(0, |(client, _)| client.len());
        (HISTORY_BYTES + key.len() + self.owner.len() + client_bytes + generations.sum::<usize>()) as u64
    }

    fn eviction_key(&self, key: &Arc<str>) -> EvictionKey {
        let revision = self.generations.last().map_or(0, |generation| generation.last.revision);
        (self.owner.clone(), self.generations.len() == 1, revision, key.clone())
    }

    fn evict_oldest(&mut self) {
        self.generations.remove(0);
        self.is_truncated = true;
    }
}

/// Empty unless a flow calls `sparkplug_decode`.
#[derive(Clone, Debug, Default)]
pub struct BirthRegistry {
    /// Counts births. It never decreases, since waiting messages refer to it.
    pub(crate) revision: u64,
    tables: Option<Box<Tables>>,
}

#[derive(Clone, Debug, Default)]
struct Tables {
    histories: CowMap<Arc<History>>,
    eviction_order: CowSet<EvictionKey>,
    owner_bytes: CowMap<u64>,
    bytes: u64,
}

/// No topic and no user name has a NUL.
fn remote_owner(flow: &str) -> String {
    format!("\0{flow}")
}

fn remote_key(flow: &str, source: u32, topic: &str) -> String {
    format!("\0{flow}\0{source:x}\0{topic}")
}

impl BirthRegistry {
    pub fn revision(&self) -> u64 {
        self.revision
    }

    fn history(&self, key: &str) -> Option<&History> {
        self.tables.as_ref()?.histories.get(key).map(|history| &**history)
    }

    /// The births for a message of `flow`.
    pub fn lookup(&self, flow: &str, topic: Topic<'_>, position: BirthPosition) -> BirthLookup {
        let history_of = |birth: String| match position {
            BirthPosition::Remote { source, .. } => self.history(&remote_key(flow, source, &birth)),
            _ => self.history(&birth),
        };
        let Some(history) = history_of(topic.birth()) else { return BirthLookup::default() };
        let current = history.generations.iter().rfind(|generation| generation.first.precedes(position));
        if current.is_none() && history.is_truncated {
            return BirthLookup { is_evicted: true, ..BirthLookup::default() };
        }
        // The birth of an edge node ends those of its devices.
        let has_ended = |device: &Generation| {
            let of_node =
                topic.parent_birth().and_then(history_of).map_or(&[][..], |node| &node.generations[..]);
            let mut marks = of_node.iter().flat_map(|generation| [generation.first, generation.last]);
            marks.any(|mark| mark.revision > device.last.revision && mark.precedes(position))
        };
        let current = current
            .filter(|current| !matches!(position, BirthPosition::Overtaking(_)) && !has_ended(current));
        let later = history.generations.iter().filter(|generation| !generation.last.precedes(position));
        BirthLookup {
            current: current.and_then(|current| current.table.clone()),
            later: later.filter_map(|generation| generation.table.clone()).collect(),
            is_evicted: false,
        }
    }

    /// For a message that a remote broker delivers again, the revision of its birth if that has been replaced since.
    pub fn original_revision(&self, flow: &str, source: u32, topic: Topic<'_>, digest: u64) -> Option<u64> {
        let generations = &self.history(&remote_key(flow, source, &topic.birth()))?.generations;
        let next = generations.iter().position(|generation| generation.preceded_by.contains(&digest))?;
        // Not just before the next one, where the edge node's new birth has already ended it.
        Some(generations[..next].last().map_or(0, |own| own.last.revision))
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.tables.as_ref().map_or(0, |tables| tables.bytes as usize)
    }

    pub(crate) fn histories(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<History>)> {
        self.tables.iter().flat_map(|tables| tables.histories.sorted())
    }

    pub(crate) fn restore(&mut self, key: Arc<str>, history: History) {
        self.tables.get_or_insert_default().insert(key, history);
    }

    /// Records a batch, and returns the new revision. `next_offset` is that of the message store.
    pub(crate) fn record(
        &mut self,
        batch: &BirthBatch,
        state_budget_bytes: u64,
        next_offset: u64,
        is_connected: impl Fn(&str) -> bool,
    ) -> u64 {
        let (owner, publisher): (Arc<str>, _) = match &batch.origin {
            BirthOrigin::Local { owner, publisher } => (owner.clone(), publisher.as_ref()),
            BirthOrigin::Remote { flow, .. } => (remote_owner(flow).into(), None),
        };
        let capacity = (state_budget_bytes / STATE_SHARE).min(CAPACITY_MAX_BYTES);
        let mut evictions = EVICTIONS_PER_COMMAND;
        for Birth { topic, table, preceded_by } in &batch.births {
            self.revision += 1;
            let key: Arc<str> = match &batch.origin {
                BirthOrigin::Local { .. } => Arc::from(&**topic),
                BirthOrigin::Remote { flow, source } => remote_key(flow, *source, topic).into(),
            };
            let (table, publisher) = match self.newer_history(&key, publisher, &is_connected) {
                None => (table.clone(), publisher.cloned()),
                Some(newer) if newer.generations.last().is_some_and(|last| last.table == *table) => continue,
                // Data of both connections may follow, so neither table is safe.
                Some(newer) => (None, newer.publisher.clone()),
            };
            let mark = Mark { revision: self.revision, next_offset };
            let new = Generation { first: mark, last: mark, table, preceded_by: preceded_by[..].into() };
            let tables = self.tables.get_or_insert_default();
            tables.record(key, &owner, publisher, new, capacity, &mut evictions);
        }
        self.revision
    }

    /// The history of `key`, if a birth from `publisher` is stale: a newer connection has published one, and its client
    /// is still connected. A node that was cut off can commit a birth long after the edge node has moved.
    fn newer_history(
        &self,
        key: &str,
        publisher: Option<&Connection>,
        is_connected: impl Fn(&str) -> bool,
    ) -> Option<&History> {
        let (_, incarnation) = publisher?;
        let history = self.history(key)?;
        let (client, newest) = history.publisher.as_ref()?;
        (newest > incarnation && is_connected(client)).then_some(history)
    }

    /// Drops all births, and keeps the revision.
    pub(crate) fn clear(&mut self) {
        self.tables = None;
    }

    /// Drops the births that a flow has read from remote brokers.
    pub(crate) fn remove_remote(&mut self, flow: &str) {
        self.remove_owner(&remote_owner(flow));
    }

    pub(crate) fn remove_owner(&mut self, owner: &str) {
        let Some(tables) = &mut self.tables else { return };
        while let Some((.., key)) = tables.next_to_evict(owner).cloned() {
            tables.remove(&key);
        }
    }
}

impl Tables {
    fn held_by(&self, owner: &str) -> u64 {
        self.owner_bytes.get(owner).copied().unwrap_or(0)
    }

    fn insert(&mut self, key: Arc<str>, history: History) {
        let bytes = history.size_bytes(&key);
        self.bytes += bytes;
        self.owner_bytes.insert(history.owner.clone(), self.held_by(&history.owner) + bytes);
        self.eviction_order.replace_by(history.eviction_key(&key), Ord::cmp);
        self.histories.insert(key, Arc::new(history));
    }

    fn remove(&mut self, key: &Arc<str>) -> Option<History> {
        let history = Arc::unwrap_or_clone(self.histories.remove(key)?);
        let (bytes, eviction_key) = (history.size_bytes(key), history.eviction_key(key));
        self.bytes -= bytes;
        match self.held_by(&history.owner) - bytes {
            0 => self.owner_bytes.remove(&history.owner),
            left => self.owner_bytes.insert(history.owner.clone(), left),
        };
        self.eviction_order.remove_by(|other| other.cmp(&eviction_key));
        Some(history)
    }

    fn next_to_evict(&self, owner: &str) -> Option<&EvictionKey> {
        self.eviction_order
            .items_after(|(other, ..)| **other < *owner)
            .next()
            .filter(|(other, ..)| **other == *owner)
    }

    fn has_room(&self, owner: &str, bytes: u64, capacity: u64) -> bool {
        self.held_by(owner) + bytes <= capacity.saturating_sub(self.bytes + bytes) * HELD_PER_FREE
    }

    /// An owner makes room only at its own expense. `evictions`: how many this command may still make.
    fn record(
        &mut self,
        key: Arc<str>,
        owner: &Arc<str>,
        publisher: Option<Connection>,
        new: Generation,
        capacity: u64,
        evictions: &mut usize,
    ) {
        let old = self.remove(&key);
        let old_bytes = old.as_ref().filter(|old| old.owner == *owner).map_or(0, |old| old.size_bytes(&key));
        let (mut generations, is_truncated) =
            old.map_or((Vec::new(), false), |old| (old.generations, old.is_truncated));
        match generations.last_mut() {
            Some(last) if last.table == new.table => last.last = new.last,
            _ => {
                generations.reserve_exact(1);
                generations.push(new);
            }
        }
        let mut history = History { owner: owner.clone(), publisher, generations, is_truncated };
        if history.generations.len() > GENERATIONS_MAX {
            history.evict_oldest();
        }
        while history.size_bytes(&key) > old_bytes
            && !self.has_room(owner, history.size_bytes(&key), capacity)
        {
            let next = self.next_to_evict(owner).filter(|_| *evictions > 0).cloned();
            match next {
                // Replaced tables go before any that is in effect.
                None | Some((_, true, ..)) if history.generations.len() > 1 => history.evict_oldest(),
                Some((.., victim)) => {
                    *evictions -= 1;
                    if let Some(mut rest) = self.remove(&victim).filter(|rest| rest.generations.len() > 1) {
                        rest.evict_oldest();
                        self.insert(victim, rest);
                    }
                }
                // Without a history, the aliases are unknown rather than wrong.
                None => return,
            }
        }
        self.insert(key, history);
    }
}
