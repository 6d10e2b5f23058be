//! Snapshot and backup files: the caller's header, then the state in checksummed chunks.
//!
//! ```text
//! magic 8 │ format u16 │ header length u32 │ header │ crc32c u32 of all this
//! chunk:   length u32 (not 0) │ crc32c u32 │ bytes
//! trailer: 0 u32 │ crc32c u32 of what follows │ bytes of state u64 │ chunks u64
//! ```

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::error::OpenError;
use super::files::{create_private_dir, remove_if_present, replace_private, sync_dir};

/// Version of the format that is written; older ones are read.
const FORMAT: u16 = 1;
/// Bytes of state in one chunk.
const CHUNK_LEN: usize = 256 << 10;
/// Most bytes of a header; a longer one counts as damage.
const MAX_HEADER_LEN: u32 = 16 << 20;
/// A snapshot is synced in steps of this size. Syncs of the log would wait behind one large writeback.
const SYNC_BYTES: usize = 4 << 20;
/// Finished snapshots kept in the folder.
const KEPT: usize = 2;

const EXTENSION: &str = "snap";
const DAMAGED_EXTENSION: &str = "damaged";
/// Notes the last erasure pass. It is in this folder, so that it is replaced together with the state that it refers to.
const ERASURE_NOTE: &str = "erased";

/// The two kinds of file that hold a replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateFile {
    /// Kept by a node for itself.
    Snapshot,
    /// Made for an operator.
    Backup,
}

impl StateFile {
    fn magic(self) -> &'static [u8; 8] {
        match self {
            Self::Snapshot => b"RKRYSNAP",
            Self::Backup => b"RKRYBKUP",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Snapshot => "snapshot",
            Self::Backup => "backup",
        }
    }

    fn damaged(self, what: &str) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, format!("the {} is corrupt: {what}", self.name()))
    }

    fn array<const N: usize>(self, from: &mut impl Read) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        from.read_exact(&mut bytes).map_err(|e| match e.kind() {
            ErrorKind::UnexpectedEof => self.damaged("unexpected end of file"),
            _ => e,
        })?;
        Ok(bytes)
    }

    fn counted(self, from: &mut impl Read, len: u32) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        from.take(len.into()).read_to_end(&mut bytes)?;
        if bytes.len() == len as usize { Ok(bytes) } else { Err(self.damaged("unexpected end of file")) }
    }
}

/// Writes the state that is written to it as a file of this format.
pub struct SnapshotWriter<W: Write> {
    to: W,
    chunk: Vec<u8>,
    chunks: u64,
    bytes: u64,
}

impl<W: Write> SnapshotWriter<W> {
    /// # Errors
    /// Errors of `to`; a header of more than 16 MiB.
    pub fn new(kind: StateFile, mut to: W, header: &[u8]) -> io::Result<Self> {
        let len = u32::try_from(header.len()).ok().filter(|len| *len <= MAX_HEADER_LEN);
        let len = len.ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, "the header is too large"))?;
        let mut head = Vec::with_capacity(header.len() + 18);
        head.extend_from_slice(kind.magic());
        head.extend_from_slice(&FORMAT.to_le_bytes());
        head.extend_from_slice(&len.to_le_bytes());
        head.extend_from_slice(header);
        head.extend_from_slice(&crc32c::crc32c(&head).to_le_bytes());
        to.write_all(&head)?;
        Ok(Self { to, chunk: Vec::with_capacity(CHUNK_LEN), chunks: 0, bytes: 0 })
    }

    fn end_chunk(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        self.to.write_all(&(self.chunk.len() as u32).to_le_bytes())?;
        self.to.write_all(&crc32c::crc32c(&self.chunk).to_le_bytes())?;
        self.to.write_all(&self.chunk)?;
        self.chunks += 1;
        self.bytes += self.chunk.len() as u64;
        self.chunk.clear();
        Ok(())
    }

    /// Writes the trailer. Without it, the file is not valid.
    ///
    /// # Errors
    /// Errors of the destination.
    pub fn finish(mut self) -> io::Result<W> {
        self.end_chunk()?;
        let mut trailer = [0; 16];
        trailer[..8].copy_from_slice(&self.bytes.to_le_bytes());
        trailer[8..].copy_from_slice(&self.chunks.to_le_bytes());
        self.to.write_all(&[0; 4])?;
        self.to.write_all(&crc32c::crc32c(&trailer).to_le_bytes())?;
        self.to.write_all(&trailer)?;
        self.to.flush()?;
        Ok(self.to)
    }
}

impl<W: Write> Write for SnapshotWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == CHUNK_LEN {
            self.end_chunk()?;
        }
        let taken = bytes.len().min(CHUNK_LEN - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Reads the state from a file of this format. Every returned byte was checked, and the end is reported only after a
/// valid trailer.
#[derive(Debug)]
pub struct SnapshotReader<R: Read> {
    kind: StateFile,
    from: R,
    header: Vec<u8>,
    chunk: Vec<u8>,
    at: usize,
    chunks: u64,
    bytes: u64,
    ended: bool,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// Errors of `from`; `InvalidData`: damage; `Unsupported`: a newer format.
    pub fn new(kind: StateFile, mut from: R) -> io::Result<Self> {
        let fixed: [u8; 14] = kind.array(&mut from)?;
        if fixed[..8] != *kind.magic() {
            return Err(kind.damaged(&format!("not a {} file", kind.name())));
        }
        let format = u16::from_le_bytes([fixed[8], fixed[9]]);
        if format > FORMAT {
            let name = kind.name();
            let what =
                format!("the {name} has format {format}, written by a newer version (supported: {FORMAT})");
            return Err(io::Error::new(ErrorKind::Unsupported, what));
        }
        let len = u32::from_le_bytes([fixed[10], fixed[11], fixed[12], fixed[13]]);
        if len > MAX_HEADER_LEN {
            return Err(kind.damaged("the header is too long"));
        }
        let header = kind.counted(&mut from, len)?;
        let crc = crc32c::crc32c_append(crc32c::crc32c(&fixed), &header);
        if kind.array(&mut from)? != crc.to_le_bytes() {
            return Err(kind.damaged("header checksum mismatch"));
        }
        Ok(Self { kind, from, header, chunk: Vec::new(), at: 0, chunks: 0, bytes: 0, ended: false })
    }

    pub fn header(&self) -> &[u8] {
        &self.header
    }

    fn next_chunk(&mut self) -> io::Result<()> {
        let head: [u8; 8] = self.kind.array(&mut self.from)?;
        let len = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
        let crc = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
        if len as usize > CHUNK_LEN {
            return Err(self.kind.damaged("a chunk is too long"));
        }
        if len == 0 {
            let trailer: [u8; 16] = self.kind.array(&mut self.from)?;
            let (bytes, chunks) = trailer.split_at(8);
            let counted = bytes == self.bytes.to_le_bytes() && chunks == self.chunks.to_le_bytes();
            if crc32c::crc32c(&trailer) != crc || !counted {
                return Err(self.kind.damaged("invalid trailer"));
            }
            if self.from.read(&mut [0])? != 0 {
                return Err(self.kind.damaged("unexpected trailing bytes"));
            }
            self.ended = true;
            return Ok(());
        }
        self.chunk = self.kind.counted(&mut self.from, len)?;
        self.at = 0;
        if crc32c::crc32c(&self.chunk) != crc {
            return Err(self.kind.damaged("chunk checksum mismatch"));
        }
        self.chunks += 1;
        self.bytes += u64::from(len);
        Ok(())
    }

    /// Reads and checks the rest, and returns the header.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn verify(mut self) -> io::Result<Vec<u8>> {
        while !self.ended {
            self.next_chunk()?;
        }
        Ok(self.header)
    }
}

impl<R: Read> Read for SnapshotReader<R> {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        while self.at == self.chunk.len() && !self.ended {
            self.next_chunk()?;
        }
        let n = to.len().min(self.chunk.len() - self.at);
        to[..n].copy_from_slice(&self.chunk[self.at..self.at + n]);
        self.at += n;
        Ok(n)
    }
}

/// The folder of the finished snapshots.
#[derive(Clone, Debug)]
pub struct SnapshotFolder {
    dir: PathBuf,
}

/// A snapshot that is being written. Its file is removed on drop, unless [`SnapshotFolder::keep`] has renamed it.
pub struct Unfinished {
    file: BufWriter<File>,
    unsynced_bytes: usize,
    pub path: PathBuf,
}

impl SnapshotFolder {
    /// # Errors
    /// I/O errors.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        let prepare = || -> io::Result<()> {
            create_private_dir(dir)?;
            for entry in fs::read_dir(dir)? {
                let path = entry?.path();
                if path.extension().is_some_and(|e| e == "tmp") {
                    remove_if_present(&path)?;
                }
            }
            Ok(())
        };
        prepare().map_err(OpenError::io(dir))?;
        Ok(Self { dir: dir.to_owned() })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The finished snapshots, newest first: their names sort by age.
    ///
    /// # Errors
    /// I/O errors.
    pub fn list(&self) -> io::Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|e| e == EXTENSION) {
                found.push(path);
            }
        }
        found.sort_unstable_by(|a, b| b.cmp(a));
        Ok(found)
    }

    /// Opens a snapshot to read its state.
    ///
    /// # Errors
    /// As [`SnapshotReader::new`], naming the file.
    pub fn read(path: &Path) -> io::Result<SnapshotReader<BufReader<File>>> {
        File::open(path)
            .and_then(|file| {
                SnapshotReader::new(StateFile::Snapshot, BufReader::with_capacity(CHUNK_LEN, file))
            })
            .map_err(|e| in_file(path, &e))
    }

    /// Reads and checks a whole snapshot, and returns its header.
    ///
    /// # Errors
    /// As [`SnapshotReader::new`], naming the file.
    pub fn verify(path: &Path) -> io::Result<Vec<u8>> {
        Self::read(path)?.verify().map_err(|e| in_file(path, &e))
    }

    /// Creates a file for a new snapshot, to be passed to [`Self::keep`] when it is written. `name` must differ between
    /// concurrent ones.
    ///
    /// # Errors
    /// I/O errors.
    pub fn create(&self, name: &str) -> io::Result<Unfinished> {
        let path = self.dir.join(format!("{name}.tmp"));
        remove_if_present(&path)?;
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Unfinished { file: BufWriter::with_capacity(CHUNK_LEN, file), unsynced_bytes: 0, path })
    }

    /// Makes the synced file at `from` the snapshot `name`, durably, and removes all but the
    /// newest two.
    ///
    /// # Errors
    /// I/O errors.
    pub fn keep(&self, from: &Path, name: &str) -> io::Result<PathBuf> {
        let path = self.dir.join(format!("{name}.{EXTENSION}"));
        if from != path {
            fs::rename(from, &path)?;
            sync_dir(&self.dir)?;
        }
        for old in self.list()?.into_iter().skip(KEPT) {
            remove_if_present(&old)?;
        }
        Ok(path)
    }

    /// Removes the snapshots, damaged ones too, whose names sort before `name`. There must be a later one.
    ///
    /// # Errors
    /// I/O errors; `NotFound`: there is no later one.
    pub fn remove_before(&self, name: &str) -> io::Result<()> {
        let first_kept = self.dir.join(name);
        if self.list()?.first().is_none_or(|newest| *newest < first_kept) {
            return Err(io::Error::new(ErrorKind::NotFound, "the newest snapshot is missing"));
        }
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if path < first_kept && path.extension().is_some_and(|e| e == EXTENSION || e == DAMAGED_EXTENSION)
            {
                remove_if_present(&path)?;
            }
        }
        sync_dir(&self.dir)
    }

    /// `None`: there is none, or it cannot be read.
    pub fn erasure_note(&self) -> Option<Vec<u8>> {
        fs::read(self.dir.join(ERASURE_NOTE)).ok()
    }

    /// # Errors
    /// I/O errors.
    pub fn set_erasure_note(&self, note: &[u8]) -> io::Result<()> {
        replace_private(&self.dir.join(ERASURE_NOTE), note)
    }

    /// Removes all finished snapshots, durably.
    ///
    /// # Errors
    /// I/O errors.
    pub fn clear(&self) -> io::Result<()> {
        remove_if_present(&self.dir.join(ERASURE_NOTE))?;
        for path in self.list()? {
            remove_if_present(&path)?;
        }
        sync_dir(&self.dir)
    }

    /// Renames a damaged snapshot, so that it is not listed any more.
    ///
    /// # Errors
    /// I/O errors.
    pub fn rename_damaged(&self, path: &Path) -> io::Result<PathBuf> {
        let aside = path.with_extension(DAMAGED_EXTENSION);
        fs::rename(path, &aside)?;
        sync_dir(&self.dir)?;
        Ok(aside)
    }
}

impl Unfinished {
    /// # Errors
    /// I/O errors.
    pub fn sync(&mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_all()
    }
}

impl Write for Unfinished {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= SYNC_BYTES {
            self.file.get_ref().sync_data()?;
            self.unsynced_bytes = 0;
        }
        let written = self.file.write(bytes)?;
        self.unsynced_bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        // Does nothing if the file was kept. A leftover is removed at the next start.
        if let Err(error) = remove_if_present(&self.path) {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove an unfinished snapshot");
        }
    }
}

fn in_file(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn snapshot(header: &[u8], state: &[u8]) -> Vec<u8> {
        let mut writer = SnapshotWriter::new(StateFile::Snapshot, Vec::new(), header).unwrap();
        writer.write_all(state).unwrap();
        writer.finish().unwrap()
    }

    #[test]
    fn states_of_every_length_round_trip() {
        for len in [0, 1, CHUNK_LEN - 1, CHUNK_LEN, CHUNK_LEN + 1, 3 * CHUNK_LEN] {
            let state: Vec<u8> = (0..len).map(|i| (i % 251) as u8).collect();
            let bytes = snapshot(b"header", &state);
            let mut reader = SnapshotReader::new(StateFile::Snapshot, &bytes[..]).unwrap();
            assert_eq!(reader.header(), b"header");
            let mut found = Vec::new();
            reader.read_to_end(&mut found).unwrap();
            assert!(found == state);
            assert_eq!(
                SnapshotReader::new(StateFile::Snapshot, &bytes[..]).unwrap().verify().unwrap(),
                b"header"
            );
        }
    }

    #[test]
    fn a_newer_format_is_distinguished_from_damage() {
        let mut bytes = snapshot(b"", b"state");
        bytes[8] = 2;
        assert_eq!(
            SnapshotReader::new(StateFile::Snapshot, &bytes[..]).unwrap_err().kind(),
            ErrorKind::Unsupported
        );
    }

    proptest! {
        #[test]
        fn every_kind_of_damage_is_noticed(
            state in proptest::collection::vec(any::<u8>(), 0..200),
            at in any::<prop::sample::Index>(), bit in 0..8u8, cut: bool,
        ) {
            let mut bytes = snapshot(b"header", &state);
            let at = at.index(bytes.len());
            if cut { bytes.truncate(at) } else { bytes[at] ^= 1 << bit }
            prop_assert!(SnapshotReader::new(StateFile::Snapshot, &bytes[..]).and_then(SnapshotReader::verify).is_err());
        }
    }

    #[test]
    fn a_file_is_read_as_the_first_release_wrote_it() {
        let mut writer = SnapshotWriter::new(StateFile::Snapshot, Vec::new(), b"header").unwrap();
        writer.write_all(b"the state").unwrap();
        let now = vec![("snapshot".to_owned(), writer.finish().unwrap())];
        for (_, kept) in util::fixture::first_format("snapshot.hex", &now) {
            assert_eq!(
                SnapshotReader::new(StateFile::Snapshot, &kept[..]).unwrap().verify().unwrap(),
                b"header"
            );
            let mut state = Vec::new();
            SnapshotReader::new(StateFile::Snapshot, &kept[..]).unwrap().read_to_end(&mut state).unwrap();
            assert_eq!(state, b"the state");
        }
    }
}
