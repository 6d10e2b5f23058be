//! Spill files: queued messages beyond the node's memory limit.
//!
//! Nothing here has to survive a restart, because the log and the snapshots hold every message durably. So nothing is
//! synced, each start empties the folder, and a file is deleted with its last message.
//!
//! ```text
//! record:  length u32 │ crc32c u32 of the rest │ message (postcard)
//! ```

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use mqtt::Message;
use parking_lot::Mutex;
use state::{QueuedMessage, SpillStore, SpilledMessage};

use super::files::create_private_dir;

/// A file is full when it has this size.
const SEGMENT_BYTES: u64 = 64 << 20;
/// Bytes of a record before the message.
const HEADER_LEN: usize = 8;
/// A full file is emptied when less than 1/`SPARSE` of it is in use.
const SPARSE: u64 = 4;

const EXTENSION: &str = "messages";

/// One file. It is deleted when its last reference is dropped.
struct Segment {
    file: File,
    path: PathBuf,
    /// Bytes of messages that are still queued.
    live_bytes: AtomicU64,
    written_bytes: AtomicU64,
    queued_messages: Mutex<Vec<Weak<QueuedMessage>>>,
}

impl Segment {
    fn create(path: PathBuf) -> io::Result<Arc<Self>> {
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
        let (live_bytes, written_bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        Ok(Arc::new(Self { file, path, live_bytes, written_bytes, queued_messages: Mutex::default() }))
    }

    fn is_full(&self) -> bool {
        self.written_bytes.load(Ordering::Relaxed) >= SEGMENT_BYTES
    }

    fn is_sparse(&self) -> bool {
        let live = self.live_bytes.load(Ordering::Relaxed);
        live < self.written_bytes.load(Ordering::Relaxed) / SPARSE
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a file of queued messages");
        }
    }
}

/// One message in a file.
struct SpillLocation {
    segment: Arc<Segment>,
    offset: u64,
    len: u32,
}

impl Drop for SpillLocation {
    fn drop(&mut self) {
        self.segment.live_bytes.fetch_sub(u64::from(self.len), Ordering::Relaxed);
    }
}

impl SpilledMessage for SpillLocation {
    fn read(&self) -> io::Result<Message> {
        let damaged = |what: &str| {
            let (path, offset) = (self.segment.path.display(), self.offset);
            io::Error::new(io::ErrorKind::InvalidData, format!("{path} is damaged at {offset}: {what}"))
        };
        let mut record = vec![0; self.len as usize];
        self.segment.file.read_exact_at(&mut record, self.offset)?;
        let (head, body) = record.split_at(HEADER_LEN);
        if head != header(body) {
            return Err(damaged("wrong length or checksum"));
        }
        postcard::from_bytes(body).map_err(|error| damaged(&error.to_string()))
    }
}

fn header(body: &[u8]) -> [u8; HEADER_LEN] {
    let mut head = [0; HEADER_LEN];
    head[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
    head[4..].copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
    head
}

#[derive(Default)]
struct Segments {
    current: Option<Arc<Segment>>,
    full: Vec<Weak<Segment>>,
    count: u64,
}

/// The files of one node.
pub struct QueueFiles {
    dir: PathBuf,
    segments: Mutex<Segments>,
}

impl QueueFiles {
    /// Opens the folder and deletes the files of earlier processes.
    ///
    /// # Errors
    /// I/O errors.
    pub fn open(dir: &Path) -> io::Result<Self> {
        create_private_dir(dir)?;
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == EXTENSION) {
                fs::remove_file(path)?;
            }
        }
        Ok(Self { dir: dir.to_owned(), segments: Mutex::default() })
    }

    /// The file to write to; only one thread writes.
    fn current(&self) -> io::Result<Arc<Segment>> {
        let mut segments = self.segments.lock();
        if let Some(current) = segments.current.take_if(|current| current.is_full()) {
            segments.full.push(Arc::downgrade(&current));
        }
        if let Some(current) = &segments.current {
            return Ok(current.clone());
        }
        segments.count += 1;
        let path = self.dir.join(format!("{:010}.{EXTENSION}", segments.count));
        let segment = Segment::create(path)?;
        segments.current = Some(segment.clone());
        Ok(segment)
    }
}

impl SpillStore for QueueFiles {
    fn store(&self, queued_messages: &[Arc<QueuedMessage>]) -> io::Result<()> {
        let segment = self.current()?;
        let begin = segment.written_bytes.load(Ordering::Relaxed);
        let (mut bytes, mut locations) = (Vec::new(), Vec::with_capacity(queued_messages.len()));
        for queued_message in queued_messages {
            let message = queued_message.read()?;
            let start = bytes.len();
            bytes.extend_from_slice(&[0; HEADER_LEN]);
            bytes = postcard::to_extend(&*message, bytes).map_err(io::Error::other)?;
            let head = header(&bytes[start + HEADER_LEN..]);
            bytes[start..start + HEADER_LEN].copy_from_slice(&head);
            let len = u32::try_from(bytes.len() - start).map_err(io::Error::other)?;
            locations.push((begin + start as u64, len));
        }
        segment.file.write_all_at(&bytes, begin)?;
        segment.written_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        segment.live_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        segment.queued_messages.lock().extend(queued_messages.iter().map(Arc::downgrade));
        for (queued_message, (offset, len)) in queued_messages.iter().zip(locations) {
            queued_message.set_spilled(Arc::new(SpillLocation { segment: segment.clone(), offset, len }));
        }
        Ok(())
    }

    fn tidy(&self) -> io::Result<()> {
        let full: Vec<Arc<Segment>> = {
            let mut segments = self.segments.lock();
            segments.full.retain(|segment| segment.strong_count() > 0);
            segments.full.iter().filter_map(Weak::upgrade).collect()
        };
        for segment in full.into_iter().filter(|segment| segment.is_sparse()) {
            let queued_messages = std::mem::take(&mut *segment.queued_messages.lock());
            let queued_messages: Vec<_> =
                queued_messages.into_iter().filter_map(|queued_message| queued_message.upgrade()).collect();
            if !queued_messages.is_empty()
                && let Err(error) = self.store(&queued_messages)
            {
                segment.queued_messages.lock().extend(queued_messages.iter().map(Arc::downgrade));
                return Err(error);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mqtt::QoS;
    use state::QueueMemory;

    fn message(text: &str) -> Arc<Message> {
        Arc::new(Message {
            topic: "a/b".into(),
            payload: text.as_bytes().into(),
            properties: Box::default(),
            qos: QoS::AtLeastOnce,
            retain: false,
            expires_at_ms: 7,
            publisher: "p".into(),
        })
    }

    fn files(dir: &Path) -> usize {
        fs::read_dir(dir).expect("a folder").count()
    }

    /// A queue memory with a limit of 0 bytes: all of it is surplus.
    fn open(dir: &Path) -> (Arc<QueueFiles>, Arc<QueueMemory>) {
        let store = Arc::new(QueueFiles::open(dir).expect("opens"));
        (store.clone(), Arc::new(QueueMemory::with_store(store, 0)))
    }

    #[test]
    fn spilled_messages_can_be_loaded_and_the_file_goes_with_the_last() {
        let dir = tempfile::tempdir().expect("a folder");
        let (store, memory) = open(dir.path());
        let texts = ["one", "two", "three"];
        let queued_messages: Vec<_> =
            texts.iter().map(|text| QueuedMessage::new(message(text), &memory)).collect();
        assert!(memory.held_bytes() > 0);
        memory.spill(memory.take_surplus()).expect("stored");
        assert_eq!((memory.held_bytes(), files(dir.path())), (0, 1));
        for (queued_message, text) in queued_messages.iter().zip(texts) {
            assert!(queued_message.here().is_none());
            assert_eq!(queued_message.read().expect("stored"), message(text));
            assert!(queued_message.here().is_none(), "reading does not load");
            queued_message.load().expect("stored");
            assert_eq!(queued_message.here(), Some(message(text)));
        }
        assert_eq!(memory.held_bytes(), queued_messages.iter().map(|p| p.size_bytes() as u64).sum::<u64>());
        // The file still has a copy, so memory is freed without writing.
        memory.spill(memory.take_surplus()).expect("stored");
        assert_eq!(memory.held_bytes(), 0);
        store.segments.lock().current = None;
        drop(queued_messages);
        assert_eq!((memory.held_bytes(), files(dir.path())), (0, 0));
    }

    #[test]
    fn a_sparse_file_is_emptied() {
        let dir = tempfile::tempdir().expect("a folder");
        let (store, memory) = open(dir.path());
        let mut queued_messages: Vec<_> =
            (0..100).map(|i| QueuedMessage::new(message(&format!("{i:1000}")), &memory)).collect();
        store.store(&queued_messages).expect("stored");
        let segment = store.segments.lock().current.take().expect("written to");
        store.segments.lock().full.push(Arc::downgrade(&segment));
        let first = segment.path.clone();
        drop(segment);
        queued_messages.truncate(50);
        store.tidy().expect("tidy");
        assert!(first.exists(), "half of it is in use");
        queued_messages.truncate(20);
        store.tidy().expect("tidy");
        assert!(!first.exists() && files(dir.path()) == 1);
        for (i, queued_message) in queued_messages.iter().enumerate() {
            assert_eq!(queued_message.read().expect("stored"), message(&format!("{i:1000}")));
        }
    }

    #[test]
    fn damage_is_noticed_and_the_file_is_named() {
        let dir = tempfile::tempdir().expect("a folder");
        let (store, memory) = open(dir.path());
        let queued_message = QueuedMessage::new(message("some text"), &memory);
        store.store(std::slice::from_ref(&queued_message)).expect("stored");
        let path = store.segments.lock().current.as_ref().expect("written to").path.clone();
        let good = fs::read(&path).expect("readable");
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(&path, bad).expect("writable");
            let error = queued_message.read().expect_err("damaged");
            assert!(error.to_string().contains(&*path.to_string_lossy()), "{error}");
        }
    }

    #[test]
    fn opening_deletes_the_files_of_earlier_processes_and_no_others() {
        let dir = tempfile::tempdir().expect("a folder");
        fs::write(dir.path().join(format!("0000000001.{EXTENSION}")), "of a crash").expect("written");
        fs::write(dir.path().join("notes.txt"), "not ours").expect("written");
        QueueFiles::open(dir.path()).expect("opens");
        assert_eq!(files(dir.path()), 1);
        assert!(dir.path().join("notes.txt").exists());
    }
}
