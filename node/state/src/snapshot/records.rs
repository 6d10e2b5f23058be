//! Packs the items of a snapshot into checksummed records.

use std::io::{self, Write};

use serde::Serialize;

use super::{RECORD_BYTES, RECORD_BYTES_MAX};

/// An item that takes a record beyond this is streamed, because one session may have tens of megabytes.
const BUFFERED_BYTES_MAX: usize = 2 << 20;

pub(super) struct Records<'a> {
    to: &'a mut dyn Write,
    kind: u8,
    body: Vec<u8>,
    pub items: u64,
}

/// Passes what is written to a function.
struct Sink<F>(F);

impl<F: FnMut(&[u8]) -> io::Result<()>> Write for Sink<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn serialize(item: &impl Serialize, to: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    // postcard discards the writer's error.
    let mut failure = None;
    let sink = Sink(|bytes: &[u8]| to(bytes).map_err(|error| failure.insert(error).kind().into()));
    let result = postcard::to_io(item, sink).map(drop);
    result.map_err(|error| failure.unwrap_or_else(|| io::Error::other(error)))
}

impl<'a> Records<'a> {
    pub(super) fn new(to: &'a mut dyn Write, kind: u8) -> Self {
        Self { to, kind, body: Vec::new(), items: 0 }
    }

    pub(super) fn item(&mut self, kind: u8, item: &impl Serialize) -> io::Result<()> {
        if self.kind != kind || self.body.len() >= RECORD_BYTES {
            self.flush()?;
            self.kind = kind;
        }
        self.items += 1;
        let (start, mut len) = (self.body.len(), self.body.len());
        serialize(item, &mut |bytes| {
            len += bytes.len();
            if len <= BUFFERED_BYTES_MAX {
                self.body.extend_from_slice(bytes);
            }
            Ok(())
        })?;
        if len <= BUFFERED_BYTES_MAX {
            return Ok(());
        }
        // The checksum precedes the body, so it takes a pass of its own.
        self.body.truncate(start);
        let (head, mut crc) = self.head(len)?;
        serialize(item, &mut |bytes| {
            crc = crc32c::crc32c_append(crc, bytes);
            Ok(())
        })?;
        self.write(head, crc)?;
        let mut to = io::BufWriter::with_capacity(RECORD_BYTES, &mut *self.to);
        serialize(item, &mut |bytes| to.write_all(bytes))?;
        to.into_inner().map(drop).map_err(io::IntoInnerError::into_error)
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        if self.body.is_empty() {
            return Ok(());
        }
        let (head, crc) = self.head(self.body.len())?;
        self.write(head, crc)
    }

    /// The kind and length of a record of `len` bytes, and its checksum up to the end of the buffered body.
    fn head(&self, len: usize) -> io::Result<([u8; 5], u32)> {
        let len = u32::try_from(len).ok().filter(|len| *len <= RECORD_BYTES_MAX);
        let len = len.ok_or_else(|| io::Error::other("an item is too large for a snapshot"))?;
        let mut head = [self.kind; 5];
        head[1..].copy_from_slice(&len.to_le_bytes());
        Ok((head, crc32c::crc32c_append(crc32c::crc32c(&head), &self.body)))
    }

    fn write(&mut self, head: [u8; 5], crc: u32) -> io::Result<()> {
        self.to.write_all(&head)?;
        self.to.write_all(&crc.to_le_bytes())?;
        self.to.write_all(&self.body)?;
        self.body.clear();
        Ok(())
    }
}
