//! Optional, numbered fields, which follow the body of a command or a snapshot item.
//!
//! The encoding is a count, then `number, length, value` for each field whose value is not the default, in ascending
//! order of number. All of it is postcard.

use serde::de::DeserializeOwned;
use serde::ser::SerializeSeq;
use serde::{Serialize, Serializer};

/// Why the fields of a command or a snapshot item cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// Skipping the field would let this node's state diverge.
    #[error("field {number} of {record} is unknown to this node; upgrade it")]
    Unknown { record: &'static str, number: u32 },
    #[error("field {number} of {record} is corrupt")]
    Corrupt { record: &'static str, number: u32 },
    #[error("the fields of {record} are corrupt")]
    CorruptList { record: &'static str },
}

/// A type with optional fields. [`fields!`] implements it.
pub(crate) trait Extensible {
    /// The name of the type, for errors.
    const NAME: &'static str;

    /// The fields whose value is not the default.
    fn fields(&self) -> Fields;

    /// The feature level that a node needs to understand [`Self::fields`]; 0 if there are none.
    fn fields_level(&self) -> u32;

    fn set_field(&mut self, number: u32, value: &[u8]) -> Result<(), FieldError>;

    /// Sets the fields at the start of `bytes`, and advances past them.
    #[inline]
    fn take_fields(&mut self, bytes: &mut &[u8]) -> Result<(), FieldError> {
        take_fields(Self::NAME, bytes, |number, value| self.set_field(number, value))
    }
}

/// Passes each field at the start of `bytes` to `set`, and advances past them.
#[inline]
pub(crate) fn take_fields(
    record: &'static str,
    bytes: &mut &[u8],
    mut set: impl FnMut(u32, &[u8]) -> Result<(), FieldError>,
) -> Result<(), FieldError> {
    let corrupt = |_| FieldError::CorruptList { record };
    let (count, mut rest): (u32, _) = postcard::take_from_bytes(bytes).map_err(corrupt)?;
    let mut previous = 0;
    for _ in 0..count {
        let ((number, value), after): ((u32, &[u8]), _) = postcard::take_from_bytes(rest).map_err(corrupt)?;
        if number <= previous {
            return Err(FieldError::CorruptList { record });
        }
        set(number, value)?;
        previous = number;
        rest = after;
    }
    *bytes = rest;
    Ok(())
}

/// Encoded fields, by number. Serializes to what [`Extensible::take_fields`] reads.
#[derive(Debug, Default)]
pub(crate) struct Fields(Vec<(u32, Vec<u8>)>);

impl Fields {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn push(&mut self, number: u32, value: &impl Serialize) {
        debug_assert!(number > self.0.last().map_or(0, |(last, _)| *last), "field numbers ascend from 1");
        self.0.push((number, postcard::to_vec(value).expect("a field is encodable")));
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        /// Copies the value in bulk; a `Vec<u8>` is serialized byte by byte.
        struct Value<'a>(&'a [u8]);

        impl Serialize for Value<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_bytes(self.0)
            }
        }

        let mut fields = serializer.serialize_seq(Some(self.0.len()))?;
        for (number, value) in &self.0 {
            fields.serialize_element(&(number, Value(value)))?;
        }
        fields.end()
    }
}

#[inline]
pub(crate) fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

pub(crate) fn decode<T: DeserializeOwned>(
    record: &'static str,
    number: u32,
    value: &[u8],
) -> Result<T, FieldError> {
    match postcard::take_from_bytes(value) {
        Ok((value, [])) => Ok(value),
        _ => Err(FieldError::Corrupt { record, number }),
    }
}

/// Implements [`Extensible`] from rows of `NUMBER => field since RELEASE`.
macro_rules! fields {
    ($($record:ident $(<$generic:ident>)? { $($number:literal => $($field:ident).+ since $release:ident,)* })*) => {$(
        #[allow(unused_mut, unused_variables, reason = "a type may have no fields yet")]
        impl $(<$generic>)? $crate::format::fields::Extensible for $record $(<$generic>)? {
            const NAME: &'static str = stringify!($record);

            #[inline]
            fn fields(&self) -> $crate::format::fields::Fields {
                let mut fields = $crate::format::fields::Fields::default();
                $(if $crate::format::fields::is_set(&self.$($field).+) {
                    fields.push($number, &self.$($field).+);
                })*
                fields
            }

            #[inline]
            fn fields_level(&self) -> u32 {
                let mut level = 0;
                $(if $crate::format::fields::is_set(&self.$($field).+) {
                    level = level.max($crate::release::$release);
                })*
                level
            }

            #[deny(unreachable_patterns, reason = "a number is used once")]
            fn set_field(
                &mut self,
                number: u32,
                value: &[u8],
            ) -> Result<(), $crate::format::fields::FieldError> {
                match number {
                    $($number => {
                        self.$($field).+ = $crate::format::fields::decode(Self::NAME, number, value)?;
                        Ok(())
                    })*
                    _ => Err($crate::format::fields::FieldError::Unknown { record: Self::NAME, number }),
                }
            }
        }
    )*};
}

pub(crate) use fields;
