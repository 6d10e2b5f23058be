//! What the stored formats need on top of postcard.

use std::convert::Infallible;

use postcard::ser_flavors::Flavor;
use postcard::{DecodeError, DeserializerError, SerializerError, UnexpectedEnd};
use serde::Serialize;

/// Why bytes do not decode. postcard's own messages are the names of its variants, such as `Pop`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("unexpected end of data")]
    Truncated,
    #[error("invalid UTF-8")]
    Utf8,
    #[error("invalid value")]
    Value,
}

impl From<DeserializerError<UnexpectedEnd, Infallible>> for Malformed {
    fn from(error: DeserializerError<UnexpectedEnd, Infallible>) -> Self {
        match error {
            DeserializerError::Decode(DecodeError::Pop(UnexpectedEnd)) => Self::Truncated,
            DeserializerError::Decode(DecodeError::BadUtf8) => Self::Utf8,
            _ => Self::Value,
        }
    }
}

/// Appends the encoding of `value`. Unlike `postcard::to_extend`, this copies a payload in one piece in an unoptimized
/// build too, where copying it byte by byte would stall `apply`.
///
/// # Errors
/// The value has no encoding, such as a sequence of unknown length.
pub fn append<T: Serialize + ?Sized>(
    to: &mut Vec<u8>,
    value: &T,
) -> Result<(), SerializerError<Infallible, Infallible>> {
    postcard::serialize_with_flavor(value, Append(to))
}

struct Append<'a>(&'a mut Vec<u8>);

impl Flavor for Append<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.push(byte);
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_appended_in_the_wire_format() {
        let mut bytes = vec![9];
        append(&mut bytes, &(300u32, "ab", true)).unwrap();
        assert_eq!(bytes, [9, 0xac, 2, 2, b'a', b'b', 1]);
    }

    #[test]
    fn an_error_says_what_is_wrong() {
        let why =
            |bytes| Malformed::from(postcard::from_bytes::<(&str, bool)>(bytes).unwrap_err()).to_string();
        assert_eq!(why(&[2, b'a']), "unexpected end of data");
        assert_eq!(why(&[1, 0xff, 0]), "invalid UTF-8");
        assert_eq!(why(&[0, 2]), "invalid value");
    }
}
