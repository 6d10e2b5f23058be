//! The topic index of streams: finds one topic's records without reading those of others.
//!
//! ```text
//! 3 │ feed │ segment │ hash of the topic │ position   → the file and the frame of the last copy that was written
//! ```
//!
//! New keys overlap only those of their own segment, which bounds what an LSM compaction rewrites, and confines stale
//! keys to the oldest segments. A lookup takes one scan per segment.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use state::{Address, FeedId, Record};
use xxhash_rust::xxh3::xxh3_64;

use crate::MessageStore;
use crate::disk::{Extent, FileId, Order};
use crate::format;
use crate::index::{Slot, TOPIC, decode, key, parts};

/// Positions of a feed.
pub(crate) const SEGMENT_LEN: u64 = 1 << 19;

/// Hits that are read concurrently. Each may hold a file descriptor meanwhile.
const CONCURRENT_READS_MAX: usize = 16;

/// A feed, the hash of a topic, and a position.
pub(crate) type TopicKey = (FeedId, u64, u64);

pub(crate) fn topic_hash(topic: &str) -> u64 {
    xxh3_64(topic.as_bytes())
}

pub(crate) fn index_key((feed, hash, position): TopicKey) -> Vec<u8> {
    key(TOPIC, &[feed, position / SEGMENT_LEN, hash, position])
}

/// A record with the topic, or with another one of the same hash.
#[derive(Clone, Copy, Debug)]
pub struct TopicHit {
    pub address: Address,
    /// Saves a lookup by address, unless that copy has been deleted.
    copy: Option<(FileId, Slot)>,
}

/// One step of a search.
#[derive(Clone, Debug)]
pub struct TopicHits {
    /// In the order of the search.
    pub hits: Vec<TopicHit>,
    /// The positions that are left to search.
    pub rest: Range<u64>,
}

impl MessageStore {
    /// Finds up to `max` records of a stream with this topic, at one end of `positions`. `None`: the store may lack
    /// records. The index would skip these silently, so the caller has to read the feed itself.
    ///
    /// # Errors
    /// I/O errors.
    pub fn find_topic(
        &self,
        feed: FeedId,
        topic: &str,
        positions: Range<u64>,
        order: Order,
        max: usize,
    ) -> io::Result<Option<TopicHits>> {
        let Some(verified) = self.verified() else { return Ok(None) };
        if positions.is_empty() {
            return Ok(Some(TopicHits { hits: Vec::new(), rest: positions }));
        }
        let segment =
            if order == Order::Ascending { positions.start } else { positions.end - 1 } / SEGMENT_LEN;
        let mut searched =
            positions.start.max(segment * SEGMENT_LEN)..positions.end.min((segment + 1) * SEGMENT_LEN);
        let hash = topic_hash(topic);
        // The buffer first: a flush indexes its file before it removes the records.
        let buffered = self.buffer.lock().index().with_topic(feed, hash, searched.clone(), order, max);
        let bound = |position| key(TOPIC, &[feed, segment, hash, position]);
        let pairs =
            self.check_index(self.disk.scan(&bound(searched.start), &bound(searched.end), order, max))?;
        let mut found = BTreeMap::new();
        for (key, value) in &pairs {
            found.insert(self.check_index(parts::<4>(key))?[3], Some(self.check_index(decode(value))?));
        }
        found.extend(buffered.into_iter().map(|position| (position, None)));
        let all =
            found.into_iter().map(|(position, copy)| TopicHit { address: Address { feed, position }, copy });
        let hits: Vec<TopicHit> = order.take(all, max);
        if let Some(last) = hits.last().filter(|_| hits.len() == max) {
            searched = last.address.position..last.address.position + 1;
        }
        let rest = match order {
            Order::Ascending => searched.end..positions.end,
            Order::Descending => positions.start..searched.start,
        };
        Ok((self.verified() == Some(verified)).then_some(TopicHits { hits, rest }))
    }

    /// Reads the first of `hits`, and more while they fit in `max_bytes`. A topic's records are typically in as many
    /// files, so reading them one by one would cost a disk access each.
    ///
    /// # Errors
    /// As [`Self::try_read`].
    pub fn read_hits(&self, hits: &[TopicHit], max_bytes: u64) -> io::Result<Vec<Arc<Record>>> {
        let mut bytes = 0;
        let extents = hits.iter().take(CONCURRENT_READS_MAX).map_while(|hit| {
            let (file, slot) = hit.copy.filter(|(file, _)| self.files.lock().contains_key(file))?;
            bytes += u64::from(slot.len);
            (bytes <= max_bytes).then_some(Extent { file, at: slot.at.into(), len: slot.len as usize })
        });
        let frames = self.disk.read_extents(&extents.collect::<Vec<_>>());
        let decoded = frames.iter().zip(hits).map_while(|(frame, hit)| {
            let record = format::decode(frame).ok()?;
            record.targets.iter().any(|target| target.address() == hit.address).then(|| Arc::new(record))
        });
        let records: Vec<_> = decoded.collect();
        match hits.first() {
            Some(first) if records.is_empty() => Ok(vec![self.read_hit(*first)?]),
            _ => Ok(records),
        }
    }

    /// Reports damage, and finds a record that is in the write buffer or was moved by a compaction.
    fn read_hit(&self, TopicHit { address, copy }: TopicHit) -> io::Result<Arc<Record>> {
        let copy = copy.filter(|(file, _)| self.files.lock().contains_key(file));
        let records = match copy.map(|(file, slot)| self.read_slots(file, &[(address, slot)])) {
            Some(Ok(records)) => records,
            _ => self.try_read(address.feed, address.position..address.position + 1, 0)?,
        };
        records.into_iter().next().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}
