//! The files of the log, written by one thread.
//!
//! Each file begins with a copy of the latest vote, purge and commit hint, so that the log can be read from any file on
//! and older files can be deleted.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::error::OpenError;
use super::files::{create_private_dir, is_full, sync_dir};
use super::pool::{Pool, Syncs, fill};
use super::record::{self, HEADER_LEN, Kind, Raw, Record, SEAL_LEN, Stamp};
use super::segment::{self, End, HEAD_LEN, Progress, Segment, file_name, number_of, scan_bytes};
use super::view::{Durable, Location};

/// A larger write buffer is freed after use.
const KEPT_BUFFER_LEN: usize = 4 << 20;
/// Bytes of a purge record's payload before the caller's marker.
const PURGE_PREFIX_LEN: usize = 4;
/// The size of a segment while the disk has no room for a regular one.
const SMALL_SEGMENT_LEN: u32 = 1 << 20;

/// The layout of the log on disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub owner: u64,
    pub segment_len: u32,
    pub max_spares: usize,
}

pub(super) struct Segments {
    dir: PathBuf,
    layout: Layout,
    pool: Pool,
    /// Ascending, without gaps; the last is written to.
    live: VecDeque<Segment>,
    /// Offset of the next record in the last segment.
    at: u32,
    group: u64,
    /// The last group that was written completely.
    whole: u64,
    buffer: Vec<u8>,
    vote: Option<Bytes>,
    purged: Option<(u64, Bytes)>,
    committed: Option<Bytes>,
    /// The copies of vote, purge and commit hint have to be written before the next record.
    carries: bool,
    /// The next write begins a new file.
    is_roll_due: bool,
    /// Files with a lower number may have erased data, so they are deleted instead of recycled.
    recycle_from: u32,
}

/// Called with the error when the disk is full. Waits a while and returns whether to try again.
pub(super) type Wait<'a> = &'a dyn Fn(&io::Error) -> bool;

fn retry_when_full<T>(wait: Wait<'_>, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match attempt() {
            Err(error) if is_full(&error) && wait(&error) => {}
            outcome => return outcome,
        }
    }
}

/// The result of writing a group.
#[derive(Default)]
pub(super) struct Written {
    /// Where each entry was written, in order.
    pub locations: Vec<Location>,
    /// New files that the group continued in.
    pub opened: Vec<(u32, Arc<File>)>,
    pub bytes: u64,
    pub syncs: u64,
}

fn list(dir: &Path) -> io::Result<(Vec<u32>, Vec<PathBuf>)> {
    let (mut numbers, mut spares) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
        if let Some(number) = number_of(&path) {
            numbers.push(number);
        } else if name.starts_with("spare-") && name.ends_with(".log") {
            spares.push(path);
        } else if name.ends_with(".tmp") {
            // Creating this file was interrupted; it has no records.
            fs::remove_file(&path)?;
        }
    }
    numbers.sort_unstable();
    spares.sort_unstable();
    Ok((numbers, spares))
}

/// Deletes a spare segment of the log in `dir`, which must not be open. Returns whether there was one.
pub(super) fn delete_spare(dir: &Path) -> bool {
    list(dir).is_ok_and(|(_, spares)| spares.first().is_some_and(|spare| fs::remove_file(spare).is_ok()))
}

/// Writes the records of the last file again and syncs them. They may have been in the page cache only: the previous
/// process may have ended before its sync, and after a failed sync the kernel treats the pages as written. Each earlier
/// file was synced before the next one was begun.
fn write_back(file: &File, bytes: &[u8], end: &End) -> io::Result<()> {
    let len = match end {
        End::Open { at, .. } => *at as usize,
        End::Sealed => bytes.len(),
    };
    file.write_all_at(&bytes[..len], 0)?;
    file.sync_data()
}

/// The result of scanning all files.
#[derive(Default)]
struct Scanned {
    durable: Durable,
    first_segment: Option<u32>,
}

impl Scanned {
    fn apply(&mut self, segment: u32, offset: u32, raw: &Raw<'_>) -> Result<(), String> {
        let owned = || Bytes::copy_from_slice(raw.payload);
        match raw.kind {
            Kind::Entry => self.durable.locations.push(raw.index, Location { segment, offset })?,
            Kind::Truncate => self.durable.locations.truncate(raw.index),
            Kind::Purge => {
                let (first, marker) = raw.payload.split_first_chunk().ok_or("a purge record is too short")?;
                self.first_segment = Some(u32::from_le_bytes(*first));
                self.durable.locations.purge(raw.index);
                self.durable.purged = Some((raw.index, Bytes::copy_from_slice(marker)));
            }
            Kind::Vote => self.durable.vote = Some(owned()),
            Kind::Committed => self.durable.committed = Some(owned()),
            Kind::Seal => {}
        }
        Ok(())
    }
}

impl Segments {
    /// Opens or creates the log in `dir`, and returns its content.
    pub fn open(dir: &Path, layout: Layout) -> Result<(Self, Durable), OpenError> {
        let here = || OpenError::io(dir);
        create_private_dir(dir).map_err(here())?;
        let (numbers, spares) = list(dir).map_err(here())?;
        let pool = Pool::new(dir, layout.segment_len, layout.max_spares, spares).map_err(here())?;
        let mut scanned = Scanned::default();
        let mut progress = Progress::default();
        let mut live = VecDeque::new();
        let mut end = End::Sealed;
        for (i, &number) in numbers.iter().enumerate() {
            let path = dir.join(file_name(number));
            if i > 0 && numbers[i - 1] + 1 != number {
                let missing = dir.join(file_name(number - 1));
                return Err(OpenError::damaged(&missing, 0, "the file is missing, but later segments exist"));
            }
            let mut last_entry = None;
            let is_last = i + 1 == numbers.len();
            let bytes = fs::read(&path).map_err(OpenError::io(&path))?;
            let each = |at, raw: Raw<'_>| {
                if raw.kind == Kind::Entry {
                    last_entry = last_entry.max(Some(raw.index));
                }
                scanned.apply(number, at, &raw)
            };
            let (capacity, ends) =
                scan_bytes(&path, &bytes, number, layout.owner, is_last, &mut progress, each)?;
            end = ends;
            let file = OpenOptions::new().read(true).write(true).open(&path).map_err(OpenError::io(&path))?;
            if is_last {
                write_back(&file, &bytes, &end).map_err(OpenError::io(&path))?;
                sync_dir(dir).map_err(here())?;
            }
            live.push_back(Segment { number, path, file: Arc::new(file), capacity, last_entry });
        }
        let needed = scanned.first_segment.unwrap_or(1);
        if let Some(first) = numbers.first()
            && *first > needed
        {
            return Err(OpenError::damaged(&dir.join(file_name(needed)), 0, "the file is missing"));
        }
        if let (Some((upto, _)), Some(first)) = (&scanned.durable.purged, scanned.durable.locations.first())
            && first != upto + 1
        {
            let what = format!("the log was purged up to index {upto}, but begins at {first}");
            return Err(OpenError::damaged(dir, 0, what));
        }
        let mut segments = Self {
            dir: dir.to_owned(),
            layout,
            pool,
            live,
            at: 0,
            group: progress.group,
            whole: progress.group - u64::from(!progress.group_whole && progress.group > 0),
            buffer: Vec::new(),
            vote: scanned.durable.vote.clone(),
            purged: scanned.durable.purged.clone(),
            committed: scanned.durable.committed.clone(),
            // An interrupted write may have left the head of the last file incomplete.
            carries: true,
            is_roll_due: false,
            recycle_from: 0,
        };
        match (end, segments.live.back()) {
            (End::Open { at, dirty }, Some(last)) => {
                if dirty {
                    // The remains of an interrupted write must never follow a new record.
                    let cleaned = fill(&last.file, at.into(), last.capacity.into(), Syncs::Once);
                    cleaned.map_err(OpenError::io(&last.path))?;
                }
                segments.at = at;
            }
            _ => segments.begin_segment(0, &|_| false).map_err(here())?,
        }
        // Files that a purge no longer needed when the process ended.
        while segments.live.len() > 1 && segments.live[0].number < needed {
            segments.drop_first().map_err(here())?;
        }
        scanned.durable.files = segments.live.iter().map(|s| (s.number, s.file.clone())).collect();
        Ok((segments, scanned.durable))
    }

    /// Writes `records` as one group and returns when they are durable. When the disk is full, `wait` decides whether
    /// to try again. After an error nothing more may be written, because it is unknown how much of the group is on
    /// disk.
    pub fn write(&mut self, records: &[Record], wait: Wait<'_>) -> io::Result<Written> {
        self.group += 1;
        let mut written = Written::default();
        let mut start = self.at;
        self.buffer.clear();
        for (i, record) in records.iter().enumerate() {
            let mut need = encoded_len(record);
            if self.carries {
                need += self.carried().iter().map(encoded_len).sum::<usize>();
            }
            if std::mem::take(&mut self.is_roll_due) || !self.fits(need) {
                self.seal(start, &mut written, wait)?;
                let carried = self.carried().iter().map(encoded_len).sum::<usize>();
                self.begin_segment(encoded_len(record) + carried, wait)?;
                start = HEAD_LEN as u32;
                if let Some(last) = self.live.back() {
                    written.opened.push((last.number, last.file.clone()));
                }
            }
            if std::mem::take(&mut self.carries) {
                let stamp = self.stamp(false);
                for carried in self.carried() {
                    self.put(&carried, stamp, &mut Vec::new());
                }
            }
            let stamp = self.stamp(i + 1 == records.len());
            self.put(record, stamp, &mut written.locations);
        }
        self.write_out(start, &mut written, wait)?;
        self.whole = self.group;
        if self.buffer.capacity() > KEPT_BUFFER_LEN {
            self.buffer = Vec::new();
        }
        Ok(written)
    }

    /// Has the next write begin a file of zeros, and keeps all earlier files from being recycled. `last_entry`: the
    /// last entry of the log. Returns the records to write, or `None` while there is no such file: a full disk must
    /// not cost the log the room that it has.
    pub fn prepare_roll(&mut self, last_entry: Option<u64>) -> io::Result<Option<Vec<Record>>> {
        self.recycle_from = u32::MAX;
        if !self.pool.discard_recycled()? {
            return Ok(None);
        }
        // Truncated entries must not keep a file beyond the purge of the others.
        self.live.iter_mut().for_each(|segment| segment.last_entry = segment.last_entry.min(last_entry));
        (self.is_roll_due, self.recycle_from) = (true, self.live.back().map_or(0, |s| s.number) + 1);
        // Repeating the purge drops the files that it has already emptied.
        Ok(Some(self.carried()))
    }

    /// Number of the last complete group. It grows with every write.
    pub fn last_whole(&self) -> u64 {
        self.whole
    }

    /// Numbers of the files before the first one with an entry after `upto`.
    pub fn droppable(&self, upto: u64) -> Vec<u32> {
        let first = self.first_needed(upto);
        self.live.iter().map(|s| s.number).take_while(|n| *n < first).collect()
    }

    /// Recycles or deletes the files below `number`. Nobody may take a new handle of them any more.
    pub fn drop_below(&mut self, number: u32) -> io::Result<()> {
        while self.live.len() > 1 && self.live[0].number < number {
            self.drop_first()?;
        }
        Ok(())
    }

    fn drop_first(&mut self) -> io::Result<()> {
        let Some(old) = self.live.pop_front() else { return Ok(()) };
        // A reader may still have a handle. The file is then deleted, not recycled.
        let in_use = Arc::strong_count(&old.file) > 1;
        self.pool.give_back(&old.path, old.capacity, !in_use && old.number >= self.recycle_from)
    }

    /// The first file that still has an entry after `upto`, or the one being written.
    fn first_needed(&self, upto: u64) -> u32 {
        let needed = self.live.iter().find(|s| s.last_entry.is_some_and(|last| last > upto));
        needed.or(self.live.back()).map_or(1, |s| s.number)
    }

    fn stamp(&self, ends_group: bool) -> Stamp {
        let segment = self.live.back().map_or(0, |s| s.number);
        Stamp { segment, group: self.group, ends_group }
    }

    fn fits(&self, need: usize) -> bool {
        let capacity = self.live.back().map_or(0, |s| s.capacity as usize);
        self.at as usize + need + SEAL_LEN <= capacity
    }

    fn put(&mut self, record: &Record, stamp: Stamp, locations: &mut Vec<Location>) {
        let before = self.buffer.len();
        let out = &mut self.buffer;
        match record {
            Record::Entry { index, payload } => {
                locations.push(Location { segment: stamp.segment, offset: self.at });
                if let Some(segment) = self.live.back_mut() {
                    segment.last_entry = segment.last_entry.max(Some(*index));
                }
                record::put(out, stamp, Kind::Entry, *index, [payload, &[]]);
            }
            Record::Truncate { from } => record::put(out, stamp, Kind::Truncate, *from, [&[], &[]]),
            Record::Vote(vote) => {
                self.vote = Some(vote.clone());
                record::put(out, stamp, Kind::Vote, 0, [vote, &[]]);
            }
            Record::Committed(committed) => {
                self.committed = Some(committed.clone());
                record::put(out, stamp, Kind::Committed, 0, [committed, &[]]);
            }
            Record::Purge { upto, marker } => {
                self.purged = Some((*upto, marker.clone()));
                let first = self.first_needed(*upto).to_le_bytes();
                record::put(&mut self.buffer, stamp, Kind::Purge, *upto, [&first, marker]);
            }
        }
        self.at += (self.buffer.len() - before) as u32;
    }

    /// Ends the current segment durably, so that the existence of a later one proves that it is complete.
    fn seal(&mut self, start: u32, written: &mut Written, wait: Wait<'_>) -> io::Result<()> {
        let stamp = self.stamp(false);
        record::put(&mut self.buffer, stamp, Kind::Seal, 0, [&[], &[]]);
        self.write_out(start, written, wait)
    }

    /// On a copy-on-write file system, a write into preallocated space may find the disk full as well. The same bytes
    /// are then written and synced again.
    fn write_out(&mut self, start: u32, written: &mut Written, wait: Wait<'_>) -> io::Result<()> {
        let Some(segment) = self.live.back() else { return Ok(()) };
        let in_file = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", segment.path.display()));
        retry_when_full(wait, || {
            segment.file.write_all_at(&self.buffer, start.into()).map_err(in_file)?;
            segment.file.sync_data().map_err(in_file)
        })?;
        written.bytes += self.buffer.len() as u64;
        written.syncs += 1;
        self.buffer.clear();
        Ok(())
    }

    /// Begins the next segment, with room for `need` bytes of records.
    fn begin_segment(&mut self, need: usize, wait: Wait<'_>) -> io::Result<()> {
        let number = self.live.back().map_or(0, |s| s.number) + 1;
        let need = u32::try_from(HEAD_LEN + need + SEAL_LEN)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "a log record exceeds 4 GiB"))?;
        let (regular, small) = (need.max(self.layout.segment_len), need.max(SMALL_SEGMENT_LEN));
        let path = self.dir.join(file_name(number));
        let take = |capacity| {
            let head = segment::head(number, self.layout.owner, capacity);
            self.pool.take(&path, capacity, &head).map(|file| (Arc::new(file), capacity))
        };
        // Freeing space takes log entries, so the log has to continue in what little is left.
        let (file, capacity) = retry_when_full(wait, || {
            take(regular)
                .or_else(|error| if is_full(&error) && small < regular { take(small) } else { Err(error) })
        })?;
        self.live.push_back(Segment { number, path, file, capacity, last_entry: None });
        self.at = HEAD_LEN as u32;
        self.carries = true;
        Ok(())
    }

    /// The copies that each file begins with.
    fn carried(&self) -> Vec<Record> {
        let purged = self.purged.clone().map(|(upto, marker)| Record::Purge { upto, marker });
        let vote = self.vote.clone().map(Record::Vote);
        let committed = self.committed.clone().map(Record::Committed);
        [vote, purged, committed].into_iter().flatten().collect()
    }
}

/// Size of the record in a segment, bytes.
fn encoded_len(record: &Record) -> usize {
    HEADER_LEN
        + match record {
            Record::Entry { payload, .. } => payload.len(),
            Record::Truncate { .. } => 0,
            Record::Purge { marker, .. } => PURGE_PREFIX_LEN + marker.len(),
            Record::Vote(bytes) | Record::Committed(bytes) => bytes.len(),
        }
}
