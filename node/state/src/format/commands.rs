//! Derives the encoder and the decoder of commands from their rows in [the table](super::table).
//!
//! A command is its kind, then the members of its body in postcard. One that has [optional fields](super::fields) is
//! preceded by [`WITH_FIELDS`] and followed by them.

use serde::{Deserialize, Serialize};
use util::wire::{self, Malformed};

use super::fields::{Extensible, FieldError, Fields, take_fields};
use super::pack::PackError;
use super::v1;
use crate::{Change, Command, FEATURE_LEVEL, release};

/// Releases up to 0.2 take it for an unknown kind, and stop.
const WITH_FIELDS: u8 = 127;

/// A command that some member of the cluster would not understand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{command} needs feature level {needed}, but the cluster is at {level}; upgrade all members")]
pub struct Unsupported {
    pub command: &'static str,
    pub needed: u32,
    pub level: u32,
}

/// What the table says about a command.
pub(super) struct Row {
    pub name: &'static str,
    /// The level that introduced its kind, or the newest of the fields that it has.
    pub level: u32,
    pub fields: Fields,
}

impl Command {
    /// Commands that carry quotas have the optional fields of that snapshot item, instead of their own.
    fn full_row(&self) -> Row {
        fn with(row: &Row, item: &impl Extensible) -> Row {
            Row { name: row.name, level: row.level.max(item.fields_level()), fields: item.fields() }
        }
        match self {
            Self::Settings(Change::SetTenant { config, .. }) => with(&self.row(), config),
            Self::Settings(Change::SetUserQuotas { quotas, .. }) => with(&self.row(), quotas),
            Self::Settings(Change::AddApiKey { role: auth::Role::Reviewer, .. }) => {
                Row { level: release::V0_4, ..self.row() }
            }
            Self::Authorized { credential: crate::ApiCredential::Unprotected, .. } => {
                Row { level: release::V0_5, ..self.row() }
            }
            Self::Settings(Change::SetRules { rules, .. } | Change::SetTenantRules { rules, .. })
                if rules.0.iter().any(auth::Rule::needs_release_0_5) =>
            {
                Row { level: release::V0_5, ..self.row() }
            }
            _ => self.row(),
        }
    }

    fn set_any_field(&mut self, number: u32, value: &[u8]) -> Result<(), FieldError> {
        match self {
            Self::Settings(Change::SetTenant { config, .. }) => config.set_field(number, value),
            Self::Settings(Change::SetUserQuotas { quotas, .. }) => quotas.set_field(number, value),
            _ => self.set_field(number, value),
        }
    }

    /// Encodes it for a cluster at [`FEATURE_LEVEL`].
    pub fn encode(&self) -> Vec<u8> {
        self.encode_for(FEATURE_LEVEL).expect("this build understands its own commands")
    }

    /// Encodes it for a cluster at `level`. The bytes are the same at every level.
    ///
    /// # Errors
    /// Its kind or one of its fields belongs to a later release.
    pub fn encode_for(&self, level: u32) -> Result<Vec<u8>, Unsupported> {
        let Row { name, level: needed, fields } = self.full_row();
        let needed = match self {
            Self::Authorized { command, .. } => needed.max(command.full_row().level),
            _ => needed,
        };
        // A new cluster has no level yet, but none of its members is older than the first release.
        if needed > level.max(release::V0_1_FIRST) {
            return Err(Unsupported { command: name, needed, level });
        }
        // With room for the lengths and flags of a publish, which would otherwise be reallocated several times.
        let mut bytes = Vec::with_capacity(self.published().map_or(0, |message| message.size_bytes()) + 64);
        if fields.is_empty() {
            self.put_body(&mut bytes);
        } else {
            bytes.push(WITH_FIELDS);
            self.put_body(&mut bytes);
            put(&mut bytes, &fields);
        }
        Ok(bytes)
    }

    /// Decodes the command at the start of `bytes`, whichever release wrote it, and advances past it.
    ///
    /// # Errors
    /// See [`PackError`].
    pub fn take(bytes: &mut &[u8]) -> Result<Self, PackError> {
        let has_fields = bytes.first() == Some(&WITH_FIELDS);
        if has_fields {
            *bytes = &bytes[1..];
        }
        let Some(&kind) = bytes.first() else {
            return Err(Malformed::Truncated.into());
        };
        let unknown = PackError::UnknownCommand(kind.into());
        match Self::take_body(bytes)? {
            Some(mut command) if has_fields => {
                take_fields("a command", bytes, |number, value| command.set_any_field(number, value))?;
                Ok(command)
            }
            Some(command) => Ok(command),
            None if has_fields => Err(unknown),
            None => v1::commands::take(bytes)?.ok_or(unknown),
        }
    }

    /// Decodes bytes that hold exactly one command, such as its reassembled [`Command::Part`]s.
    ///
    /// # Errors
    /// See [`PackError`].
    pub fn decode(mut bytes: &[u8]) -> Result<Self, PackError> {
        match Self::take(&mut bytes)? {
            Self::Part { .. } => Err(PackError::NestedParts),
            _ if !bytes.is_empty() => Err(PackError::TrailingBytes(bytes.len())),
            command => Ok(command),
        }
    }
}

pub(super) fn put<T: Serialize + ?Sized>(to: &mut Vec<u8>, value: &T) {
    // Appending to a `Vec` does not fail, and every value has a known length.
    wire::append(to, value).expect("a command is encodable");
}

pub(super) fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<T, Malformed> {
    let (value, rest) = postcard::take_from_bytes(bytes)?;
    *bytes = rest;
    Ok(value)
}

/// The encoding of a member that is written `NAME as raw`.
pub(super) mod raw {
    use bytes::Bytes;
    use util::wire::Malformed;

    pub(crate) fn put(to: &mut Vec<u8>, value: &Bytes) {
        super::put(to, &value.len());
        to.extend_from_slice(value);
    }

    pub(crate) fn take(bytes: &mut &[u8]) -> Result<Bytes, Malformed> {
        super::take(bytes).map(Bytes::copy_from_slice)
    }
}

/// The usual encoding of an `Arc`, which serde would decode into a `Box` first.
pub(super) mod shared {
    use std::sync::Arc;

    use serde::Deserialize;
    use util::wire::Malformed;

    pub(in crate::format) use super::put;

    pub(crate) fn take<'a, T: Deserialize<'a>>(bytes: &mut &'a [u8]) -> Result<Arc<T>, Malformed> {
        super::take(bytes).map(Arc::new)
    }
}

/// The encoding of the command within [`Command::Authorized`].
pub(super) mod nested {
    use util::wire::Malformed;

    use super::WITH_FIELDS;
    use crate::Command;

    const AUTHORIZED: u8 = 53;

    pub(crate) fn put(to: &mut Vec<u8>, command: &Command) {
        to.extend_from_slice(&command.encode());
    }

    pub(crate) fn take(bytes: &mut &[u8]) -> Result<Box<Command>, Malformed> {
        let invalid = Malformed::Value;
        // Checked before decoding, so that damaged bytes cannot exhaust the stack.
        if matches!(bytes, [AUTHORIZED, ..] | [WITH_FIELDS, AUTHORIZED, ..]) {
            return Err(invalid);
        }
        Command::take(bytes).map(Box::new).map_err(|_| invalid)
    }
}

/// Implements the encoding of [`Command`] from rows of `[KIND] since RELEASE: Variant SHAPE;`.
///
/// A shape lists the members of the body in the order of their encoding, and then any optional fields:
/// `{ a, b; 1 => c since RELEASE }`. It may be wrapped in tuple variants, and `(value)` is a body of one member.
macro_rules! commands {
    ($([$($kind:literal),+] since $release:ident: $variant:ident $shape:tt;)*) => {
        #[allow(unused_mut, unused_variables, reason = "each function needs only a part of a row")]
        impl Command {
            /// The kinds in the table.
            #[cfg(test)]
            pub(super) const KINDS: &[&[u8]] = &[$(&[$($kind),+]),*];

            pub(super) fn row(&self) -> Row {
                match self {
                    $(shape!(Self::$variant $shape) => {
                        let mut row =
                            Row { name: stringify!($variant), level: release::$release, fields: Fields::default() };
                        members!(describe(row) Self::$variant $shape);
                        row
                    })*
                }
            }

            pub(super) fn put_body(&self, to: &mut Vec<u8>) {
                match self {
                    $(shape!(Self::$variant $shape) => {
                        to.extend_from_slice(&[$($kind),+]);
                        members!(put(to) Self::$variant $shape);
                    })*
                }
            }

            /// `None`: the table has no such kind.
            #[deny(unreachable_patterns, reason = "a kind is used once")]
            pub(super) fn take_body(bytes: &mut &[u8]) -> Result<Option<Self>, util::wire::Malformed> {
                match *bytes {
                    $([$($kind),+, rest @ ..] => {
                        *bytes = rest;
                        members!(take(bytes) Self::$variant $shape);
                        Ok(Some(shape!(Self::$variant $shape)))
                    })*
                    _ => Ok(None),
                }
            }

            pub(super) fn set_field(&mut self, number: u32, value: &[u8]) -> Result<(), FieldError> {
                match self {
                    $(shape!(Self::$variant $shape) => {
                        let record = stringify!($variant);
                        members!(set(record, number, value) Self::$variant $shape);
                        Err(FieldError::Unknown { record, number })
                    })*
                }
            }
        }
    };
}

/// A shape as a pattern or an expression. It has no `..`, so a member that its row lacks fails to compile.
macro_rules! shape {
    ($($path:ident)::+ {
        $($member:ident $(as $codec:ident)?),* $(; $($number:literal => $field:ident since $release:ident),+ $(,)?)?
    }) => {
        $($path)::+ { $($member,)* $($($field,)+)? }
    };
    ($($path:ident)::+ ($member:ident)) => { $($path)::+($member) };
    ($($path:ident)::+ ($($inner:tt)+)) => { $($path)::+(shape!($($inner)+)) };
}

/// Finds the members and fields of a shape, and performs one step on them.
macro_rules! members {
    ($step:ident $arguments:tt $($path:ident)::+ {
        $($member:ident $(as $codec:ident)?),* $(; $($number:literal => $field:ident since $release:ident),+ $(,)?)?
    }) => {
        members!(@$step $arguments [$($member ($($codec::)?))*] [$($($number $field $release)+)?])
    };
    ($step:ident $arguments:tt $($path:ident)::+ ($member:ident)) => { members!(@$step $arguments [$member ()] []) };
    ($step:ident $arguments:tt $($path:ident)::+ ($($inner:tt)+)) => { members!($step $arguments $($inner)+) };

    (@describe ($row:ident) $members:tt [$($number:literal $field:ident $release:ident)*]) => {
        $(if is_set($field) {
            $row.fields.push($number, $field);
            $row.level = $row.level.max(release::$release);
        })*
    };
    (@put ($to:ident) [$($member:ident ($($codec:tt)*))*] $fields:tt) => {
        $($($codec)*put($to, $member);)*
    };
    (@take ($bytes:ident) [$($member:ident ($($codec:tt)*))*] [$($number:literal $field:ident $release:ident)*]) => {
        $(let $member = $($codec)*take($bytes)?;)*
        $(let $field = Default::default();)*
    };
    (@set ($record:ident, $wanted:ident, $value:ident) $members:tt [$($number:literal $field:ident $release:ident)*]) => {
        $(if $wanted == $number {
            *$field = decode($record, $wanted, $value)?;
            return Ok(());
        })*
    };
}

pub(super) use {commands, members, shape};
