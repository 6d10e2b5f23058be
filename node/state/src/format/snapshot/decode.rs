//! Decodes a snapshot of any format version into current items, one record at a time.

use std::io::{self, Read};

use serde::Deserialize;
use util::wire::Malformed;

use super::items::{Item, kind};
use super::records::Record;
use super::{MAGIC, VERSION, damaged};
use crate::format::fields::{Extensible, FieldError};
use crate::format::v1;
use crate::sessions::snapshot::BorrowedClaim;

pub(crate) struct Decoder<'a> {
    from: &'a mut dyn Read,
    /// Set for a snapshot in format 1.
    upgrader: Option<Box<v1::snapshot::Upgrader>>,
    /// The items decoded so far, as the snapshot counts them.
    items: u64,
    is_finished: bool,
}

impl<'a> Decoder<'a> {
    /// Reads and checks the header.
    pub(crate) fn new(from: &'a mut dyn Read) -> io::Result<Self> {
        let mut head = [0; 12];
        from.read_exact(&mut head)?;
        if head[..8] != MAGIC {
            return Err(damaged("not a state snapshot"));
        }
        let upgrader = match u32::from_le_bytes([head[8], head[9], head[10], head[11]]) {
            v1::snapshot::VERSION => Some(Box::default()),
            VERSION => None,
            other => {
                return Err(damaged(&format!(
                    "the snapshot has format version {other}, this node supports up to {VERSION}; upgrade it"
                )));
            }
        };
        Ok(Self { from, upgrader, items: 0, is_finished: false })
    }

    /// The next record, which the caller must pass to [`Self::items`] or [`Self::claims`]. Reads nothing beyond the last.
    pub(crate) fn next_record(&mut self) -> io::Result<Option<Record>> {
        if self.is_finished {
            return Ok(None);
        }
        let record = Record::read(self.from)?;
        self.is_finished = record.kind == kind::END;
        Ok(Some(record))
    }

    pub(crate) fn has_claims(&self, record: &Record) -> bool {
        match self.upgrader {
            Some(_) => v1::snapshot::is_claim(record.kind),
            None => record.kind == kind::CLAIM,
        }
    }

    /// Visits the items that a record without claims completes.
    pub(crate) fn items<'r>(
        &mut self,
        record: &'r Record,
        mut visit: impl FnMut(Item<'r>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut input = self.input(record);
        if record.kind == kind::END {
            if input.plain::<u64>()? != self.items {
                return Err(damaged("the snapshot is missing records"));
            }
            return self.upgrader.take().map_or(Ok(()), |upgrader| upgrader.finish().try_for_each(visit));
        }
        while !input.rest.is_empty() {
            match &mut self.upgrader {
                Some(upgrader) => upgrader.item(record.kind, &mut input, &mut visit)?,
                None => visit(Item::decode(record.kind, &mut input)?)?,
            }
            self.items += 1;
        }
        Ok(())
    }

    /// Visits the items of a record that [has claims](Self::has_claims).
    pub(crate) fn claims<'r>(
        &mut self,
        record: &'r Record,
        mut visit: impl FnMut(BorrowedClaim<'r>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut input = self.input(record);
        while !input.rest.is_empty() {
            let claim = match self.upgrader {
                Some(_) => v1::snapshot::claim(record.kind, &mut input)?,
                None => input.extensible()?,
            };
            visit(claim)?;
            self.items += 1;
        }
        Ok(())
    }

    fn input<'r>(&self, record: &'r Record) -> Input<'r> {
        Input { rest: &record.body, has_fields: self.upgrader.is_none() }
    }
}

/// The undecoded rest of a record.
pub(crate) struct Input<'a> {
    rest: &'a [u8],
    has_fields: bool,
}

impl<'a> Input<'a> {
    /// Decodes a part of an item's body.
    #[inline]
    pub(crate) fn body<T: Deserialize<'a>>(&mut self) -> io::Result<T> {
        let (value, rest) = postcard::take_from_bytes(self.rest).map_err(corrupt)?;
        self.rest = rest;
        Ok(value)
    }

    /// Decodes the last part of an item's body, and sets the item's fields in it.
    #[inline]
    pub(crate) fn extensible<T: Deserialize<'a> + Extensible>(&mut self) -> io::Result<T> {
        let mut value: T = self.body()?;
        self.fields(&mut value)?;
        Ok(value)
    }

    /// Decodes the last part of the body of an item that has no fields in this release.
    #[inline]
    pub(crate) fn plain<T: Deserialize<'a>>(&mut self) -> io::Result<T> {
        let value = self.body()?;
        self.fields(&mut PlainItem)?;
        Ok(value)
    }

    #[inline]
    fn fields(&mut self, value: &mut impl Extensible) -> io::Result<()> {
        if self.has_fields {
            value.take_fields(&mut self.rest).map_err(invalid_field)?;
        }
        Ok(())
    }
}

/// Stands in for an item that is made of built-in types. It needs a type of its own once it gains a field.
pub(crate) struct PlainItem;

pub(crate) fn corrupt(error: impl Into<Malformed>) -> io::Error {
    damaged(&format!("corrupt snapshot record: {}", error.into()))
}

fn invalid_field(error: FieldError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

pub(crate) fn unknown_kind(kind: u8) -> io::Error {
    damaged(&format!("the snapshot has records of kind {kind}, unknown to this node; upgrade it"))
}
