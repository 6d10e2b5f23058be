//! Reads the data types of MQTT from borrowed bytes.

use super::DecodeError;

/// The rest of a packet, or of a block inside it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

const SHORT: DecodeError = DecodeError::malformed("truncated packet");

impl<'a> Reader<'a> {
    #[inline]
    pub fn new(rest: &'a [u8]) -> Self {
        Reader { rest }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Everything that is left.
    #[inline]
    pub fn rest(self) -> &'a [u8] {
        self.rest
    }

    #[inline]
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(SHORT)?;
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        let (first, rest) = self.rest.split_first().ok_or(SHORT)?;
        self.rest = rest;
        Ok(*first)
    }

    #[inline]
    pub fn u16(&mut self) -> Result<u16, DecodeError> {
        let (bytes, rest) = self.rest.split_first_chunk::<2>().ok_or(SHORT)?;
        self.rest = rest;
        Ok(u16::from_be_bytes(*bytes))
    }

    #[inline]
    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        let (bytes, rest) = self.rest.split_first_chunk::<4>().ok_or(SHORT)?;
        self.rest = rest;
        Ok(u32::from_be_bytes(*bytes))
    }

    /// A Variable Byte Integer, in its shortest form only [MQTT-1.5.5-1].
    #[inline]
    pub fn varint(&mut self) -> Result<u32, DecodeError> {
        let (value, len) = varint(self.rest)?.ok_or(SHORT)?;
        self.rest = &self.rest[len..];
        Ok(value)
    }

    /// A Variable Byte Integer in any form, as 3.x allows.
    #[inline]
    pub fn padded_varint(&mut self) -> Result<u32, DecodeError> {
        let (value, len) = padded_varint(self.rest)?.ok_or(SHORT)?;
        self.rest = &self.rest[len..];
        Ok(value)
    }

    /// Binary Data.
    #[inline]
    pub fn binary(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.u16()?;
        self.take(usize::from(len))
    }

    /// A UTF-8 Encoded String [MQTT-1.5.4-1], [MQTT-1.5.4-2]; a leading U+FEFF is kept
    /// [MQTT-1.5.4-3].
    #[inline]
    pub fn str(&mut self) -> Result<&'a str, DecodeError> {
        let text = std::str::from_utf8(self.binary()?)
            .map_err(|_| DecodeError::malformed("string is not valid UTF-8"))?;
        if has_nul(text.as_bytes()) {
            return Err(DecodeError::malformed("string contains U+0000"));
        }
        Ok(text)
    }

    /// A packet identifier, never 0 [MQTT-2.2.1-3].
    #[inline]
    pub fn packet_id(&mut self) -> Result<u16, DecodeError> {
        match self.u16()? {
            0 => Err(DecodeError::protocol("packet identifier must not be 0")),
            id => Ok(id),
        }
    }

    /// Checks that nothing is left over.
    #[inline]
    pub fn finish(&self) -> Result<(), DecodeError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::malformed("trailing bytes after the packet's last field"))
        }
    }
}

// Without an early exit, so that the compiler can vectorise it: strings are short and rarely have one.
#[inline]
fn has_nul(bytes: &[u8]) -> bool {
    bytes.iter().fold(false, |found, b| found | (*b == 0))
}

/// A Variable Byte Integer at the start of `bytes`, in its shortest form [MQTT-1.5.5-1], and how many bytes
/// it takes; `None` if more bytes are needed.
#[inline]
pub(super) fn varint(bytes: &[u8]) -> Result<Option<(u32, usize)>, DecodeError> {
    match padded_varint(bytes)? {
        Some((_, len)) if len > 1 && bytes[len - 1] == 0 => {
            Err(DecodeError::malformed("variable byte integer is not minimally encoded"))
        }
        read => Ok(read),
    }
}

/// The same in any form of at most four bytes, such as `8D 00` for 13: 3.x does not forbid it.
#[inline]
pub(super) fn padded_varint(bytes: &[u8]) -> Result<Option<(u32, usize)>, DecodeError> {
    let mut value = 0;
    for (i, byte) in bytes.iter().take(4).enumerate() {
        value |= u32::from(byte & 0x7F) << (7 * i);
        if byte & 0x80 == 0 {
            return Ok(Some((value, i + 1)));
        }
    }
    if bytes.len() >= 4 {
        return Err(DecodeError::malformed("variable byte integer exceeds four bytes"));
    }
    Ok(None)
}
