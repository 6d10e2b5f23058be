//! A disk in memory, with faults, for simulations and tests.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::disk::{Disk, FileId, IndexSize, Order, Pair};
use crate::index::TOPIC;

/// Clones share it; it outlives the crashes of its node.
#[derive(Clone, Debug, Default)]
pub struct MemoryVolume(Arc<Mutex<Image>>);

#[derive(Debug, Default)]
struct Image {
    files: BTreeMap<FileId, Vec<u8>>,
    index: BTreeMap<Vec<u8>, Vec<u8>>,
    checkpoint: Option<Vec<u8>>,
    is_full: bool,
    #[cfg(test)]
    reads: Vec<usize>,
    #[cfg(test)]
    scans: Vec<(Vec<u8>, usize)>,
}

impl MemoryVolume {
    pub fn files(&self) -> Vec<FileId> {
        self.0.lock().files.keys().copied().collect()
    }

    /// The size of the files and of the index entries.
    pub fn bytes(&self) -> u64 {
        let image = self.0.lock();
        let index = image.index.iter().map(|(key, value)| key.len() + value.len());
        image.files.values().map(Vec::len).chain(index).sum::<usize>() as u64
    }

    /// The length of each read of a file since the last call.
    #[cfg(test)]
    pub(crate) fn take_reads(&self) -> Vec<usize> {
        std::mem::take(&mut self.0.lock().reads)
    }

    /// The end key and the size of each scan of pages or topic entries since the last call.
    #[cfg(test)]
    pub(crate) fn take_scans(&self) -> Vec<(Vec<u8>, usize)> {
        std::mem::take(&mut self.0.lock().scans)
    }

    /// Changes a file behind the store's back.
    pub fn damage(&self, file: FileId, damage: impl FnOnce(&mut Vec<u8>)) {
        self.0.lock().files.get_mut(&file).map(damage);
    }

    pub fn lose_file(&self, file: FileId) {
        self.0.lock().files.remove(&file);
    }

    /// Silently removes the entries of the index for which `is_lost` returns true. The topic index stays: only
    /// deletion is guarded against a loss that fjall's checksums would not report.
    pub fn lose_index(&self, mut is_lost: impl FnMut() -> bool) {
        self.0.lock().index.retain(|key, _| key[0] == TOPIC || !is_lost());
    }

    /// While it is full, no file can be written.
    pub fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    pub fn is_full(&self) -> bool {
        self.0.lock().is_full
    }
}

impl Disk for MemoryVolume {
    fn list(&self) -> io::Result<Vec<(FileId, u64)>> {
        Ok(self.0.lock().files.iter().map(|(id, bytes)| (*id, bytes.len() as u64)).collect())
    }

    fn read(&self, file: FileId, at: u64, len: usize) -> io::Result<Vec<u8>> {
        #[cfg(test)]
        self.0.lock().reads.push(len);
        let image = self.0.lock();
        let bytes = image.files.get(&file).ok_or(io::ErrorKind::NotFound)?;
        let rest = bytes.get(at as usize..).unwrap_or_default();
        Ok(rest[..len.min(rest.len())].to_vec())
    }

    fn write(&self, file: FileId, bytes: &[u8]) -> io::Result<()> {
        let mut image = self.0.lock();
        if image.is_full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        image.files.insert(file, bytes.to_vec());
        Ok(())
    }

    fn remove(&self, file: FileId) -> io::Result<()> {
        self.lose_file(file);
        Ok(())
    }

    fn describe(&self, file: FileId) -> String {
        format!("(memory)/{file}")
    }

    fn scan(&self, from: &[u8], to: &[u8], order: Order, limit: usize) -> io::Result<Vec<Pair>> {
        let pairs: Vec<Pair> = {
            let image = self.0.lock();
            let pairs = image.index.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
            order.take(pairs.map(|(key, value)| (key.clone(), value.clone())), limit)
        };
        #[cfg(test)]
        if to[0] > TOPIC {
            let bytes = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
            self.0.lock().scans.push((to.to_vec(), bytes));
        }
        Ok(pairs)
    }

    fn update(&self, changes: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        debug_assert!(changes.is_sorted_by(|a, b| a.0 < b.0), "fjall requires ascending keys");
        let index = &mut self.0.lock().index;
        for (key, value) in changes {
            match value {
                Some(value) => index.insert(key, value),
                None => index.remove(&key),
            };
        }
        Ok(())
    }

    fn index_size(&self) -> IndexSize {
        let table_bytes =
            self.0.lock().index.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        IndexSize { table_bytes, ..IndexSize::default() }
    }

    fn check_writable(&self, _len: usize) -> io::Result<()> {
        if self.is_full() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn read_checkpoint(&self) -> io::Result<Vec<u8>> {
        self.0.lock().checkpoint.clone().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn write_checkpoint(&self, bytes: &[u8]) -> io::Result<()> {
        self.check_writable(bytes.len())?;
        self.0.lock().checkpoint = Some(bytes.to_vec());
        Ok(())
    }

    fn reset_index(&self) -> io::Result<()> {
        let mut image = self.0.lock();
        image.index.clear();
        image.checkpoint = None;
        Ok(())
    }
}
