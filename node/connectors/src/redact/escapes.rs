//! Undoes percent-encoding, backslash escapes and XML character references, and tracks where each byte came from.

use std::ops::Range;

use zeroize::Zeroizing;

/// The longest XML character reference, such as `&#x0010FFFF;`.
const REFERENCE_MAX_BYTES: usize = 12;

/// A text with some layers of escapes undone.
pub(super) struct Decoded {
    /// `+` and control characters are folded to a space, as forms and header values do.
    pub bytes: Zeroizing<Vec<u8>>,
    /// The range of the original text that each byte stands for.
    sources: Vec<Range<usize>>,
}

impl Decoded {
    pub fn new(text: &str) -> Self {
        let bytes = Zeroizing::new(text.bytes().map(fold).collect());
        Self { bytes, sources: (0..text.len()).map(|at| at..at + 1).collect() }
    }

    /// The range of the original text behind a non-empty range of [`Self::bytes`].
    pub fn source(&self, range: Range<usize>) -> Range<usize> {
        self.sources[range.start].start..self.sources[range.end - 1].end
    }

    /// Undoes one more layer; `None` if there are no escapes left.
    pub fn unescape(&self) -> Option<Self> {
        let length = self.bytes.len();
        let mut next = Self { bytes: Zeroizing::new(Vec::with_capacity(length)), sources: Vec::new() };
        let mut at = 0;
        while at < length {
            let mut buffer = [0; 4];
            let (decoded, consumed) = first_character(&self.bytes[at..], &mut buffer);
            for byte in decoded {
                next.bytes.push(fold(*byte));
                next.sources.push(self.source(at..at + consumed));
            }
            at += consumed;
        }
        (next.bytes.len() < length).then_some(next)
    }
}

fn fold(byte: u8) -> u8 {
    if byte == b'+' || byte.is_ascii_control() { b' ' } else { byte }
}

/// Decodes the escape or plain byte that `text` starts with, and returns how many bytes that consumed.
fn first_character<'a>(text: &[u8], buffer: &'a mut [u8; 4]) -> (&'a [u8], usize) {
    if let Some((char, consumed)) = backslash_escape(text).or_else(|| character_reference(text)) {
        return (char.encode_utf8(buffer).as_bytes(), consumed);
    }
    let escaped = hex_after(text, b"%", 2).map(|byte| (byte, 3));
    let escaped = escaped.or_else(|| hex_after(text, b"\\x", 2).map(|byte| (byte, 4)));
    let (byte, consumed) = escaped.map_or((text[0], 1), |(byte, consumed)| (byte as u8, consumed));
    buffer[0] = byte;
    (&buffer[..1], consumed)
}

fn backslash_escape(text: &[u8]) -> Option<(char, usize)> {
    match *text.strip_prefix(b"\\")?.first()? {
        b'n' | b'r' | b't' | b'b' | b'f' => Some((' ', 2)),
        b'u' => {
            let unit = |at: usize| Some(hex_after(text.get(at..)?, b"\\u", 4)? as u16);
            let char = char::decode_utf16([0, 6].into_iter().map_while(unit)).next()?.ok()?;
            Some((char, 6 * char.len_utf16()))
        }
        byte => byte.is_ascii_punctuation().then_some((byte.into(), 2)),
    }
}

fn character_reference(text: &[u8]) -> Option<(char, usize)> {
    let rest = text.strip_prefix(b"&")?;
    let end = rest.iter().take(REFERENCE_MAX_BYTES).position(|byte| *byte == b';')?;
    let char = match &rest[..end] {
        b"amp" => '&',
        b"lt" => '<',
        b"gt" => '>',
        b"quot" => '"',
        b"apos" => '\'',
        [b'#', b'x' | b'X', digits @ ..] => char::from_u32(number(digits, 16)?)?,
        [b'#', digits @ ..] => char::from_u32(number(digits, 10)?)?,
        _ => return None,
    };
    Some((char, end + 2))
}

fn hex_after(text: &[u8], prefix: &[u8], digits: usize) -> Option<u32> {
    number(text.strip_prefix(prefix)?.get(..digits)?, 16)
}

fn number(digits: &[u8], radix: u32) -> Option<u32> {
    u32::from_str_radix(std::str::from_utf8(digits).ok()?, radix).ok()
}
