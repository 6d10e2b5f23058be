//! Records: `kind (u8), length (u32), CRC32C (u32) of kind, length and body, body`, little endian. The body is a run of
//! items of that kind.

use std::convert::Infallible;
use std::io::{self, Read, Write};

use postcard::SerializerError;
use postcard::ser_flavors::Flavor;
use serde::Serialize;

use super::damaged;

/// Items are packed into records of about this size.
const RECORD_BYTES: usize = 64 << 10;
/// A longer record is considered corrupt.
const RECORD_BYTES_MAX: u32 = 1 << 30;
/// An item that takes a record beyond this is streamed, because one session may have tens of megabytes.
const BUFFERED_BYTES_MAX: usize = 2 << 20;

pub(crate) struct Record {
    pub(super) kind: u8,
    pub body: Vec<u8>,
}

impl Record {
    pub(super) fn read(from: &mut dyn Read) -> io::Result<Self> {
        let mut head = [0; 9];
        from.read_exact(&mut head)?;
        let len = u32::from_le_bytes([head[1], head[2], head[3], head[4]]);
        let crc = u32::from_le_bytes([head[5], head[6], head[7], head[8]]);
        if len > RECORD_BYTES_MAX {
            return Err(damaged("invalid snapshot record length"));
        }
        // Grows with the data that arrives, not with what a damaged length claims.
        let mut body = Vec::with_capacity((len as usize).min(2 * RECORD_BYTES));
        from.take(u64::from(len)).read_to_end(&mut body)?;
        if body.len() < len as usize {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the snapshot is truncated"));
        }
        if crc32c::crc32c_append(crc32c::crc32c(&head[..5]), &body) != crc {
            return Err(damaged("snapshot record checksum mismatch"));
        }
        Ok(Self { kind: head[0], body })
    }
}

/// Packs items into records.
pub(super) struct Records<'a> {
    to: &'a mut dyn Write,
    kind: u8,
    body: Vec<u8>,
    pub items: u64,
}

/// Passes what is written to a function.
struct Sink<F>(F);

impl<F: FnMut(&[u8]) -> io::Result<()>> Flavor for Sink<F> {
    type Output = ();
    type PushError = io::Error;
    type FinalizeError = Infallible;

    fn try_extend(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0(bytes)
    }

    fn try_push(&mut self, byte: u8) -> io::Result<()> {
        self.0(&[byte])
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

fn serialize(item: &impl Serialize, to: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    postcard::serialize_with_flavor(item, Sink(to)).map_err(|error| match error {
        SerializerError::PushError(error) => error,
        error => io::Error::other(error),
    })
}

impl<'a> Records<'a> {
    pub(super) fn new(to: &'a mut dyn Write) -> Self {
        Self { to, kind: 0, body: Vec::new(), items: 0 }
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
