//! The folder of one flow: files of waiting messages, and a note of how many are done. Everything here blocks.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufReader, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::index::{Cursor, Found, Read, Segment};
use super::record::{self, HEADER_LEN, Header, Origin, PREFIX_LEN};
use crate::Waiting;

const EXTENSION: &str = "messages";
/// Names the first message that is not done. It is written now and then, so after a crash some messages come again.
const POSITION: &str = "position";
const POSITION_LEN: usize = 20;

/// Creates `path` and its missing parents, readable by the owner only.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

pub fn path_of(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{number:012}.{EXTENSION}"))
}

fn number_of(path: &Path) -> Option<u64> {
    path.extension().filter(|extension| *extension == EXTENSION)?;
    path.file_stem()?.to_str()?.parse().ok()
}

/// Reads the records of a file one after the other.
struct Records {
    file: BufReader<File>,
    origin: Origin,
    /// Where the next record begins.
    offset: u64,
    len: u64,
    message: Vec<u8>,
}

/// How the records of a file end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// With the file, or with a last record that was not written completely.
    Clean,
    /// The rest cannot be read.
    Damaged,
    /// Only a newer release can read the file.
    Newer,
}

/// What begins at an offset.
enum Frame {
    Intact,
    Absent,
    Bad { length: u64, sum: u32 },
}

impl Records {
    fn open(path: &Path) -> io::Result<Result<Self, End>> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        let mut file = BufReader::with_capacity(64 << 10, file);
        let mut header = [0; HEADER_LEN];
        if len < HEADER_LEN as u64 {
            return Ok(Err(End::Clean));
        }
        file.read_exact(&mut header)?;
        Ok(match Header::read(&header) {
            Header::Known(origin) => {
                Ok(Self { file, origin, offset: HEADER_LEN as u64, len, message: Vec::new() })
            }
            Header::Newer(_) => Err(End::Newer),
            Header::Damaged if header.iter().all(|byte| *byte == 0) => Err(End::Clean),
            Header::Damaged => Err(End::Damaged),
        })
    }

    fn seek(&mut self, offset: u64) -> io::Result<()> {
        self.offset = offset;
        self.file.seek(SeekFrom::Start(offset)).map(|_| ())
    }

    /// Reads the next message into `self.message`, and returns whether it is intact.
    fn next(&mut self) -> io::Result<Result<bool, End>> {
        let start = self.offset;
        let (length, sum) = match self.frame()? {
            Frame::Intact => return Ok(Ok(true)),
            // After a loss of power, what was not written may be zeros.
            Frame::Absent | Frame::Bad { length: 0, sum: 0 } => return Ok(Err(End::Clean)),
            Frame::Bad { length, sum } => (length, sum),
        };
        let body = start + PREFIX_LEN as u64;
        // An intact successor proves the length.
        self.seek(body + length)?;
        if matches!(self.frame()?, Frame::Intact) {
            return self.seek(body + length).map(|()| Ok(false));
        }
        if self.find_by_checksum(body, sum)? {
            return Ok(Ok(true));
        }
        self.seek(start)?;
        Ok(Err(if body + length > self.len { End::Clean } else { End::Damaged }))
    }

    /// Moves on only if the record is intact.
    fn frame(&mut self) -> io::Result<Frame> {
        let Some(after) = self.len.checked_sub(self.offset + PREFIX_LEN as u64) else {
            return Ok(Frame::Absent);
        };
        let mut prefix = [0; PREFIX_LEN];
        self.file.read_exact(&mut prefix)?;
        let (length, sum) = record::prefix(prefix);
        if length > 0 && length as u64 <= after {
            self.message.resize(length, 0);
            self.file.read_exact(&mut self.message)?;
            if crc32c::crc32c(&self.message) == sum {
                self.offset += (PREFIX_LEN + length) as u64;
                return Ok(Frame::Intact);
            }
        }
        Ok(Frame::Bad { length: length as u64, sum })
    }

    /// Reads a record whose length is damaged: it ends where its checksum matches.
    fn find_by_checksum(&mut self, body: u64, sum: u32) -> io::Result<bool> {
        self.seek(body)?;
        self.message.clear();
        self.file.read_to_end(&mut self.message)?;
        let mut running = 0;
        let last = self.message.iter().position(|byte| {
            running = crc32c::crc32c_append(running, &[*byte]);
            running == sum
        });
        let Some(last) = last else { return Ok(false) };
        self.message.truncate(last + 1);
        self.seek(body + self.message.len() as u64)?;
        Ok(record::read(self.origin, &self.message).is_ok())
    }
}

/// Finds what an earlier process has left.
///
/// # Errors
/// The folder cannot be read.
pub fn scan(folder: &Path) -> io::Result<Found> {
    let mut numbers = Vec::new();
    match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Found::default()),
        entries => {
            for entry in entries? {
                numbers.extend(number_of(&entry?.path()));
            }
        }
    }
    numbers.sort_unstable();
    let position = read_position(folder);
    // An old position must never fit a new file.
    let last = numbers.last().copied().max(position.map(|(number, _)| number));
    let mut found = Found { next_number: last.map_or(0, |last| last + 1), ..Found::default() };
    for number in numbers {
        let path = path_of(folder, number);
        let done = position.filter(|(at, _)| *at == number).map_or(0, |(_, done)| done);
        let shown = path.display();
        match measure(&path, number, done) {
            Ok((segment, End::Clean)) => found.segments.push(segment),
            Ok((segment, End::Damaged)) => {
                let bytes = segment.bytes;
                tracing::warn!(path = %shown, "flow buffer is corrupt: skipping everything after byte {bytes}");
                found.lost += estimate_rest(&path, &segment);
                found.segments.push(segment);
            }
            Ok((_, End::Newer)) => {
                tracing::warn!(path = %shown, "skipping a flow buffer written by a newer release");
            }
            Err(error) => {
                tracing::warn!(path = %shown, %error, "cannot read a flow buffer: will retry on the next start");
            }
        }
    }
    Ok(found)
}

/// How many messages follow the readable part of a file, judging by the size of those before.
fn estimate_rest(path: &Path, readable: &Segment) -> u64 {
    let rest = fs::metadata(path).map_or(0, |file| file.len().saturating_sub(readable.bytes));
    (rest * (readable.done + readable.records) / readable.bytes.max(1)).max(1)
}

/// Counts the messages of a file after the first `done`, corrupt ones included.
fn measure(path: &Path, number: u64, done: u64) -> io::Result<(Segment, End)> {
    let mut segment = Segment::new(number);
    let mut records = match Records::open(path)? {
        Ok(records) => records,
        Err(end) => return Ok((segment, end)),
    };
    segment.start = records.offset;
    let end = loop {
        if let Err(end) = records.next()? {
            break end;
        }
        if segment.done < done {
            segment.done += 1;
            segment.start = records.offset;
            continue;
        }
        if segment.records == 0 {
            segment.first_at_ms =
                record::read(records.origin, &records.message).map_or(0, |first| first.arrival.at_ms);
        }
        segment.records += 1;
    };
    segment.bytes = records.offset;
    Ok((segment, end))
}

/// What was read, and where the next record begins.
#[derive(Debug)]
pub struct Chunk {
    pub messages: Vec<Waiting>,
    pub next: Cursor,
    /// Further records were expected, and cannot be read.
    pub ends_early: bool,
    /// The record after the messages is corrupt, and `next` is past it.
    pub skips_one: bool,
}

/// Reads messages from one file.
///
/// # Errors
/// The file cannot be read at the moment.
pub fn read(folder: &Path, read: &Read) -> io::Result<Chunk> {
    let Read { from, skip, records: wanted, bytes } = *read;
    let mut chunk = Chunk { messages: Vec::new(), next: from, ends_early: false, skips_one: false };
    let opened = match Records::open(&path_of(folder, from.number)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(End::Damaged),
        opened => opened?,
    };
    let Ok(mut records) = opened else {
        chunk.ends_early = true;
        return Ok(chunk);
    };
    records.seek(from.offset.max(HEADER_LEN as u64))?;
    let mut size = 0;
    while (chunk.messages.len() as u64) < wanted && (size < bytes || chunk.messages.is_empty()) {
        let Ok(is_intact) = records.next()? else {
            chunk.ends_early = true;
            break;
        };
        let is_wanted = chunk.next.record >= from.record + skip;
        chunk.next.record += 1;
        chunk.next.offset = records.offset;
        if !is_wanted {
            continue;
        }
        let Some(message) = record::read(records.origin, &records.message).ok().filter(|_| is_intact) else {
            chunk.skips_one = true;
            break;
        };
        size += message.arrival.size_bytes();
        chunk.messages.push(message);
    }
    Ok(chunk)
}

/// Appends records to a file, which begins with them at `offset` 0.
///
/// # Errors
/// Nothing of it counts as written.
pub fn append(
    folder: &Path,
    number: u64,
    offset: u64,
    origin: Origin,
    messages: &[Waiting],
) -> io::Result<u64> {
    let mut bytes = Vec::new();
    let is_new = offset == 0;
    if is_new {
        create_private_folder(folder)?;
        bytes.extend_from_slice(&origin.header());
    }
    messages.iter().try_for_each(|message| record::write(message, &mut bytes))?;
    let mut options = OpenOptions::new();
    options.write(true).create(is_new).truncate(is_new).mode(0o600);
    options.open(path_of(folder, number))?.write_all_at(&bytes, offset)?;
    Ok(offset + bytes.len() as u64)
}

/// The number of a file, and how many of its messages are done. Of the others, no message is known to be done: files go
/// when all of them are.
pub type Position = (u64, u64);

pub fn write_position(folder: &Path, (number, records): Position) -> io::Result<()> {
    let mut bytes = [0; POSITION_LEN];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    bytes[8..16].copy_from_slice(&records.to_le_bytes());
    let sum = crc32c::crc32c(&bytes[..16]);
    bytes[16..].copy_from_slice(&sum.to_le_bytes());
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    options.open(folder.join(POSITION))?.write_all_at(&bytes, 0)
}

/// `None`: nothing is known to be done.
fn read_position(folder: &Path) -> Option<Position> {
    let bytes: [u8; POSITION_LEN] = fs::read(folder.join(POSITION)).ok()?.try_into().ok()?;
    let (numbers, sum) = bytes.split_at(16);
    let (number, records) = numbers.split_at(8);
    if sum != crc32c::crc32c(numbers).to_le_bytes() {
        return None;
    }
    Some((u64::from_le_bytes(number.try_into().ok()?), u64::from_le_bytes(records.try_into().ok()?)))
}

pub fn remove_position(folder: &Path) -> io::Result<()> {
    remove_if_present(&folder.join(POSITION))
}
