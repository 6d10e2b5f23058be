//! Finds the records that a node should have and cannot read.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::atomic::Ordering;

use state::{Address, FeedRange, Needed};

use crate::MessageStore;
use crate::disk::FileId;
use crate::format::{self, FILE_HEADER, damaged};

impl MessageStore {
    /// Has the next [`Self::take_suspicion`] return true. Does not block.
    pub fn suspect(&self) {
        self.suspicions.fetch_add(1, Ordering::SeqCst);
        self.is_suspect.store(true, Ordering::Relaxed);
    }

    /// `Some` while the store is known to have every record. The value changes with each hint of damage.
    pub(crate) fn verified(&self) -> Option<u64> {
        let suspicions = self.suspicions.load(Ordering::SeqCst);
        (self.cleared.load(Ordering::SeqCst) == suspicions).then_some(suspicions)
    }

    /// Whether anything has hinted at damage since the last call. Does not block.
    pub fn take_suspicion(&self) -> bool {
        self.is_suspect.swap(false, Ordering::Relaxed)
    }

    /// The `needed` records that are absent, or unreadable in a file that is known to be damaged. Rebuilds the index
    /// first if that is damaged.
    ///
    /// # Errors
    /// I/O errors.
    pub fn missing(&self, needed: &Needed) -> io::Result<Needed> {
        let suspicions = self.suspicions.load(Ordering::SeqCst);
        let present = match self.present(needed) {
            Ok(present) if !self.is_index_damaged.load(Ordering::Relaxed) => present,
            Err(error) if !self.is_index_damaged.load(Ordering::Relaxed) => return Err(error),
            failed => {
                let why = failed.err().unwrap_or_else(|| damaged("an earlier read has failed"));
                self.rebuild_index(&mut self.writer.lock(), &why)?;
                self.present(needed)?
            }
        };
        let (mut missing, mut present) = (Vec::new(), present.ranges().iter().peekable());
        for FeedRange { feed, positions } in needed.ranges() {
            let mut from = positions.start;
            // What is present is part of what is needed, so each of its ranges lies within one of these.
            while let Some(has) =
                present.next_if(|has| has.feed == *feed && has.positions.start < positions.end)
            {
                missing.push(FeedRange { feed: *feed, positions: from..has.positions.start });
                from = has.positions.end;
            }
            missing.push(FeedRange { feed: *feed, positions: from..positions.end });
        }
        let missing = Needed::new(missing, needed.next_offset);
        self.cleared.store(if missing.records() == 0 { suspicions } else { 0 }, Ordering::SeqCst);
        Ok(missing)
    }

    fn present(&self, needed: &Needed) -> io::Result<Needed> {
        let mut present: Vec<FeedRange> = Vec::new();
        let mut add = |Address { feed, position }| match present.last_mut() {
            Some(last) if last.feed == feed && last.positions.end == position => last.positions.end += 1,
            _ => present.push(FeedRange { feed, positions: position..position + 1 }),
        };
        // The buffer before the files: records move only that way.
        let (buffered, files) = {
            let _no_flush = self.writer.lock();
            (self.buffer.lock().addresses().collect::<Vec<_>>(), self.files.lock().clone())
        };
        buffered.into_iter().filter(|address| needed.contains(*address)).for_each(&mut add);
        let mut slots = 0;
        let scanned = self.index().for_each_bucket(|runs| {
            // Only the copy that a read would use counts: the last one in the newest file.
            let mut newest = BTreeMap::new();
            for (run, info) in runs.iter().filter_map(|run| Some((run, files.get(&run.file)?))) {
                slots += run.slots.len() as u64;
                newest.extend(run.slots.iter().map(|slot| (run.address(slot), (run.file, info, *slot))));
            }
            for (address, (file, info, slot)) in newest {
                let is_readable = || !info.is_damaged || self.read_slots(file, &[(address, slot)]).is_ok();
                if needed.contains(address) && is_readable() {
                    add(address);
                }
            }
            Ok(())
        });
        let is_complete = slots == files.values().map(|info| info.slots).sum::<u64>();
        self.check_index(
            scanned.and_then(|()| is_complete.then_some(()).ok_or(damaged("the index is incomplete"))),
        )?;
        Ok(Needed::new(present, needed.next_offset))
    }

    /// Checks every checksum of the file that follows `after`, and returns its id. `None`: there is no such file.
    pub fn scrub(&self, after: Option<FileId>) -> Option<FileId> {
        let later = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let (file, info) = self.files.lock().range(later).next().map(|(file, info)| (*file, *info))?;
        let checked = self.disk.read(file, 0, info.bytes as usize).and_then(|bytes| {
            if bytes.len() as u64 != info.bytes || !bytes.starts_with(&FILE_HEADER) {
                return Err(damaged("its length or its header has changed"));
            }
            format::frames(&bytes).try_for_each(|(_, frame)| format::decode(frame).map(drop))
        });
        if let Err(error) = checked {
            self.note_damage(file, &error);
        }
        Some(file)
    }
}
