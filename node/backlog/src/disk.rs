//! What the store needs of a disk. All calls block.

use std::io;

/// Of two copies of a record, the one in the file with the higher id counts.
pub type FileId = u64;

/// A key and its value.
pub(crate) type Pair = (Vec<u8>, Vec<u8>);

/// A key and its new value; `None` removes it.
pub(crate) type Change = (Vec<u8>, Option<Vec<u8>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

impl Order {
    /// The first `max` of ascending items in this order.
    pub(crate) fn take<T, C: FromIterator<T>>(
        self,
        items: impl DoubleEndedIterator<Item = T>,
        max: usize,
    ) -> C {
        match self {
            Self::Ascending => items.take(max).collect(),
            Self::Descending => items.rev().take(max).collect(),
        }
    }
}

/// A byte range of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub file: FileId,
    pub at: u64,
    pub len: usize,
}

/// Writes the content of a new file.
pub(crate) type WriteContent<'a> = dyn FnMut(FileId, &mut dyn io::Write) -> io::Result<()> + 'a;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IndexSize {
    /// The current tables, with the removed keys and tombstones that they still have.
    pub table_bytes: u64,
    /// Manifests, replaced tables, and the output of a running compaction.
    pub other_bytes: u64,
    pub memory_bytes: u64,
}

/// Immutable message files, and an ordered map that indexes them.
pub(crate) trait Disk: Send + Sync {
    /// Each file with its length.
    fn list(&self) -> io::Result<Vec<(FileId, u64)>>;

    /// Fewer than `len` bytes if the file ends earlier.
    fn read(&self, file: FileId, at: u64, len: usize) -> io::Result<Vec<u8>>;

    /// Reads scattered extents concurrently. The result ends before the first that cannot be read.
    fn read_extents(&self, extents: &[Extent]) -> Vec<Vec<u8>> {
        read_one_by_one(self, extents)
    }

    /// Creates a file, atomically and durably.
    fn write(&self, file: FileId, bytes: &[u8]) -> io::Result<()>;

    /// As [`Self::write`] for each, but with shared syncs. After an error, any of them may exist.
    fn write_all(
        &self,
        files: &mut dyn Iterator<Item = FileId>,
        content: &mut WriteContent<'_>,
    ) -> io::Result<()> {
        for file in files {
            let mut bytes = Vec::new();
            content(file, &mut bytes)?;
            self.write(file, &bytes)?;
        }
        Ok(())
    }

    fn remove(&self, file: FileId) -> io::Result<()>;

    /// Names a file for operators.
    fn describe(&self, file: FileId) -> String;

    /// Up to `limit` pairs of the index with keys in `from..to`.
    fn scan(&self, from: &[u8], to: &[u8], order: Order, limit: usize) -> io::Result<Vec<Pair>>;

    /// Changes the index atomically. The keys ascend.
    fn update(&self, changes: Vec<Change>) -> io::Result<()>;

    /// Makes no system call, but may wait for an update.
    fn index_size(&self) -> IndexSize {
        IndexSize::default()
    }

    /// Deletes what compactions of the index have left behind, and measures [`IndexSize::other_bytes`].
    fn tidy_index(&self) {}

    /// One bounded step towards freeing the space of removed keys. Returns whether another would free more.
    fn compact_index(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// The content of the last [`Self::write_checkpoint`]. After a power loss it may be an earlier one, or torn.
    fn read_checkpoint(&self) -> io::Result<Vec<u8>>;

    fn write_checkpoint(&self, bytes: &[u8]) -> io::Result<()>;

    /// Empties the index, however damaged it is, and deletes the checkpoint.
    fn reset_index(&self) -> io::Result<()>;

    /// Why the index needs [`Self::reopen_index`], if it does.
    fn index_failure(&self) -> Option<String> {
        None
    }

    /// Closes the index and opens it again, with its content.
    fn reopen_index(&self) -> io::Result<()> {
        Ok(())
    }

    /// Checks that a file of `len` bytes could be written now.
    fn check_writable(&self, len: usize) -> io::Result<()>;

    /// Releases the disk. Later changes fail.
    fn close(&self) {}
}

/// [`Disk::read_extents`] without concurrency.
pub(crate) fn read_one_by_one(disk: &(impl Disk + ?Sized), extents: &[Extent]) -> Vec<Vec<u8>> {
    extents.iter().map_while(|&Extent { file, at, len }| disk.read(file, at, len).ok()).collect()
}
