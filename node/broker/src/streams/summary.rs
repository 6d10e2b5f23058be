//! The topics of a range of a stream, as a by-product of scanning it. Later readers search the summary instead.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;

use mqtt::topic::levels;

/// Deeper levels are not indexed, which bounds the index for topics with many short levels.
const INDEXED_LEVELS: usize = 8;

/// A topic's number within one summary.
type TopicId = u32;

/// The distinct topics of a summary, in one allocation.
#[derive(Debug, Default)]
struct Dictionary {
    text: String,
    ends: Vec<u32>,
}

impl Dictionary {
    fn push(&mut self, topic: &str) -> TopicId {
        self.text.push_str(topic);
        self.ends.push(self.text.len() as u32);
        self.ends.len() as TopicId - 1
    }

    fn get(&self, id: TopicId) -> &str {
        let start = id.checked_sub(1).map_or(0, |previous| self.ends[previous as usize]);
        &self.text[start as usize..self.ends[id as usize] as usize]
    }
}

/// The topic of every offset in a range. Records never change, so it stays valid even if one becomes unreadable.
#[derive(Debug)]
pub(super) struct Summary {
    start: u64,
    by_offset: Box<[TopicId]>,
    topics: Dictionary,
    /// An inverted index: the [`level_keys`] of each topic, sorted.
    by_level: Box<[(u32, TopicId)]>,
}

#[derive(Default)]
pub(super) struct SummaryBuilder {
    ids: HashMap<Box<str>, TopicId>,
    topics: Dictionary,
    records: Vec<(u64, TopicId)>,
}

/// A hash of each literal level and its depth. A topic has all the keys of a filter that it matches.
fn level_keys(topic_or_filter: &str) -> impl Iterator<Item = u32> {
    let indexed = levels(topic_or_filter).take(INDEXED_LEVELS).enumerate();
    indexed.filter(|(_, level)| !matches!(*level, "+" | "#")).map(|level| {
        let mut hasher = DefaultHasher::new();
        level.hash(&mut hasher);
        hasher.finish() as u32
    })
}

impl SummaryBuilder {
    /// Offsets may come in any order.
    pub(super) fn add(&mut self, offset: u64, topic: &str) {
        let id = self.ids.get(topic).copied().unwrap_or_else(|| {
            let id = self.topics.push(topic);
            self.ids.insert(topic.into(), id);
            id
        });
        self.records.push((offset, id));
    }

    /// Each of `offsets` must have been added. Others are ignored.
    pub(super) fn finish(self, offsets: Range<u64>) -> Summary {
        let Self { mut topics, mut records, .. } = self;
        records.retain(|(offset, _)| offsets.contains(offset));
        records.sort_unstable();
        assert_eq!(records.len() as u64, offsets.end - offsets.start, "a summary has no gaps");
        topics.text.shrink_to_fit();
        topics.ends.shrink_to_fit();
        let keys_of = |id| level_keys(topics.get(id)).map(move |key| (key, id));
        let mut by_level: Box<[_]> = (0..topics.ends.len() as TopicId).flat_map(keys_of).collect();
        by_level.sort_unstable();
        Summary {
            start: offsets.start,
            by_offset: records.iter().map(|(_, id)| *id).collect(),
            topics,
            by_level,
        }
    }
}

impl Summary {
    pub(super) fn offsets(&self) -> Range<u64> {
        self.start..self.start + self.by_offset.len() as u64
    }

    pub(super) fn footprint_bytes(&self) -> u64 {
        let topics = self.topics.text.len() + size_of_val(&*self.topics.ends);
        (size_of::<Self>() + size_of_val(&*self.by_offset) + topics + size_of_val(&*self.by_level)) as u64
    }

    /// The `offsets` whose topic passes `selects`, which is called lazily and at most once for each topic. It must reject
    /// topics that do not match `filter`, and is spared most of them.
    pub(super) fn select(
        &self,
        offsets: Range<u64>,
        filter: Option<&str>,
        selects: impl Fn(&str) -> bool,
    ) -> impl DoubleEndedIterator<Item = u64> {
        let rarest =
            filter.into_iter().flat_map(level_keys).map(|key| self.with_level(key)).min_by_key(|c| c.len());
        let (offsets, mut verdicts) = match rarest {
            None => (offsets, vec![None; self.topics.ends.len()]),
            Some([]) => (0..0, Vec::new()),
            Some(candidates) => {
                let mut verdicts = vec![Some(false); self.topics.ends.len()];
                candidates.iter().for_each(|(_, id)| verdicts[*id as usize] = None);
                (offsets, verdicts)
            }
        };
        offsets.filter(move |offset| {
            let id = self.by_offset[(offset - self.start) as usize];
            *verdicts[id as usize].get_or_insert_with(|| selects(self.topics.get(id)))
        })
    }

    fn with_level(&self, key: u32) -> &[(u32, TopicId)] {
        let from = &self.by_level[self.by_level.partition_point(|(other, _)| *other < key)..];
        &from[..from.partition_point(|(other, _)| *other == key)]
    }
}
