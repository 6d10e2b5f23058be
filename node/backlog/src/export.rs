//! Records as a stream of frames, for a peer that lacks them or for a backup.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use state::{Address, FeedId, Needed, Record, RecordSource as _};

use crate::MessageStore;
use crate::address_set::AddressSet;
use crate::format::{self, read_record};

/// Read at a time.
const READ_BYTES: usize = 1 << 20;
/// The same for records that an earlier feed has too. Few of their neighbours may be of use.
const REREAD_BYTES: u64 = 16 << 10;
/// A record with fewer feeds is cheap enough to read once for each.
const WIDE_TARGETS: usize = 8;

/// Yields batches of whole frames, each about the size of a file. A record of several feeds comes once. `next` blocks.
pub struct Export {
    store: Arc<MessageStore>,
    wanted: Needed,
    /// The current range, and the lowest position in it that is not done.
    range: usize,
    position: u64,
    skips_missing: bool,
    /// The addresses in later feeds of the wide records that were exported. They are not read.
    covered: AddressSet,
}

impl Export {
    /// Yields an error at the first record that cannot be read.
    pub fn complete(store: Arc<MessageStore>, wanted: Needed) -> Self {
        Self { store, wanted, range: 0, position: 0, skips_missing: false, covered: AddressSet::default() }
    }

    /// Yields the records that this node has.
    pub fn available(store: Arc<MessageStore>, wanted: Needed) -> Self {
        Self { skips_missing: true, ..Self::complete(store, wanted) }
    }

    /// As `next`, but a batch that has a record ends as soon as it `is_due`.
    pub fn next_until(&mut self, is_due: impl Fn() -> bool) -> Option<io::Result<Vec<u8>>> {
        let batch = self.batch(is_due).inspect_err(|_| self.range = usize::MAX);
        batch.map(|batch| (!batch.is_empty()).then_some(batch)).transpose()
    }

    fn batch(&mut self, is_due: impl Fn() -> bool) -> io::Result<Vec<u8>> {
        let mut batch = Vec::new();
        while let Some(range) = self.wanted.ranges().get(self.range)
            && (batch.len() as u64) < self.store.file_bytes
            && (batch.is_empty() || !is_due())
        {
            let (feed, from) = (range.feed, self.position.max(range.positions.start));
            let positions = self.covered.first_gap(feed, from..range.positions.end);
            if positions.is_empty() {
                (self.range, self.position) = (self.range + 1, 0);
                continue;
            }
            let from = positions.start;
            let read = match self.skips_missing {
                true => self.store.try_read(feed, positions, READ_BYTES as u64),
                false => Ok(self.store.read(feed, positions, READ_BYTES)?),
            };
            let Ok(records) = read else {
                self.position = self.after_missing(Address { feed, position: from })?;
                continue;
            };
            self.position = from + records.len() as u64;
            let mut copies = BTreeMap::new();
            for record in &records {
                if !self.came_earlier(record, feed, &mut copies) {
                    format::encode(record, &mut batch)?;
                    self.cover(record, feed);
                }
            }
        }
        Ok(batch)
    }

    fn cover(&mut self, record: &Record, feed: FeedId) {
        if record.targets.len() >= WIDE_TARGETS {
            let later = record.targets.iter().map(|t| t.address()).filter(|at| at.feed > feed);
            later.filter(|at| self.wanted.contains(*at)).for_each(|at| self.covered.insert(at));
        }
    }

    /// Whether the record was exported with an earlier feed. That feed may have a copy of its own, without the other
    /// feeds, so it is read again. `copies` caches these reads.
    fn came_earlier(
        &self,
        record: &Record,
        feed: FeedId,
        copies: &mut BTreeMap<Address, Arc<Record>>,
    ) -> bool {
        let wanted = record.targets.iter().map(|t| t.address()).filter(|at| self.wanted.contains(*at));
        let Some(first) = wanted.min().filter(|first| first.feed < feed) else { return false };
        if self.covered.contains(first) {
            // That feed's copy was skipped for another, which may lack this feed.
            return false;
        }
        if !copies.contains_key(&first) {
            let read = self.store.try_read(first.feed, first.position..u64::MAX, REREAD_BYTES);
            let addresses = (first.position..).map(|position| Address { position, ..first });
            copies.extend(addresses.zip(read.unwrap_or_default()));
        }
        copies.get(&first).is_some_and(|copy| copy.targets == record.targets)
    }

    /// The next position that may be present. The rest of a long range is skipped without trying each of them.
    fn after_missing(&self, address: Address) -> io::Result<u64> {
        let next = Address { position: address.position + 1, ..address };
        let buffered = self.store.buffer.lock().index().next_position(next);
        let runs = self.store.index().bucket(address)?;
        let in_bucket = runs.iter().flat_map(|run| run.slots.iter().map(|slot| run.address(slot).position));
        let in_files = match in_bucket.filter(|position| *position >= next.position).min() {
            None => self.store.index().next_bucket(address)?,
            found => found,
        };
        Ok(buffered.into_iter().chain(in_files).min().unwrap_or(u64::MAX))
    }
}

impl Iterator for Export {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_until(|| false)
    }
}

impl MessageStore {
    /// Durably adds one batch of an [`Export`]. Returns how many records it had.
    ///
    /// # Errors
    /// I/O errors; `InvalidData` if the batch is damaged.
    pub fn import(&self, mut batch: &[u8]) -> io::Result<u64> {
        let records = std::iter::from_fn(|| read_record(&mut batch).transpose());
        let records: Vec<Arc<Record>> =
            records.map(|record| record.map(Arc::new)).collect::<Result<_, _>>()?;
        self.check_headroom()?;
        let mut next_file = self.writer.lock();
        *next_file += 1;
        let written = self.write_file(*next_file - 1, &records, &mut next_file)?;
        self.note_written(vec![written]);
        Ok(records.len() as u64)
    }
}
