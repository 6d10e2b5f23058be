//! Decodes text as people save it: with a byte-order mark, in UTF-16, with the line ends of another system,
//! with surrounding blanks. All user input passes through here: files, stdin, variables and requests. Pure.

use std::borrow::Cow;

use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

/// The byte-order mark: at the start of many files saved on Windows, and inside files concatenated from them.
const MARK: char = '\u{feff}';

/// Why bytes cannot be read as text. Shows none of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("line {0} is not UTF-8 (it may be Latin-1 or Windows-1252): save the file as UTF-8")]
    Line(usize),
    #[error("is not text: save it as UTF-8")]
    Binary,
}

/// The text of a file in UTF-8, or in UTF-16 with its mark, with `\n` at the end of each line.
///
/// # Errors
/// See [`NotText`].
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?.into(),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?.into(),
        _ => Cow::Borrowed(str::from_utf8(bytes).map_err(|error| {
            if bytes.contains(&0) {
                NotText::Binary
            } else {
                NotText::Line(line_of(bytes, error.valid_up_to()))
            }
        })?),
    };
    if text.contains('\0') {
        return Err(NotText::Binary);
    }
    if !text.contains(['\r', MARK]) {
        return Ok(text);
    }
    let text = Zeroizing::new(text.into_owned());
    let mut decoded = String::with_capacity(text.len());
    let mut before = '\n';
    for c in text.chars() {
        match c {
            '\n' if before == '\r' => {}
            '\n' | '\r' => decoded.push('\n'),
            MARK if matches!(before, '\n' | '\r') => continue,
            c => decoded.push(c),
        }
        before = c;
    }
    Ok(decoded.into())
}

/// Like [`decode`], but comments (lines that begin with `#`) may be in any encoding.
///
/// # Errors
/// See [`NotText`].
pub fn decode_lines(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    match decode(bytes) {
        Err(NotText::Line(_)) => {}
        decoded => return decoded,
    }
    let mut readable = Vec::with_capacity(bytes.len());
    for line in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        let text = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii_start();
        if text.starts_with(b"#") && str::from_utf8(line).is_err() {
            readable.extend(line.iter().filter(|byte| byte.is_ascii()));
        } else {
            readable.extend_from_slice(line);
        }
    }
    decode(&readable).map(|text| Cow::Owned(text.into_owned()))
}

/// The lines that are neither empty nor comments (`#`), trimmed, each with its number from 1.
pub fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let numbered = (1..).zip(text.lines().map(str::trim));
    numbered.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// A secret without what editors, shells and templates put around it: a mark, blanks, line breaks. One that
/// is not text loses only a line break at its end.
pub fn secret(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    let text = decode(bytes).ok().map(|text| Zeroizing::new(text.into_owned()));
    let text = text.as_ref().map(|text| text.trim());
    let secret = match text.filter(|text| !text.contains(char::is_control)) {
        Some(text) => text.as_bytes(),
        None => {
            let line = bytes.strip_suffix(b"\n").unwrap_or(bytes);
            line.strip_suffix(b"\r").unwrap_or(line)
        }
    };
    Zeroizing::new(secret.to_vec())
}

/// Why a JSON document cannot be read. Shows none of its strings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    #[error(transparent)]
    NotText(#[from] NotText),
    /// The parser's message after [`without_values`]. Its error is not kept, since it may quote a secret.
    #[error("{0}")]
    Parse(String),
}

impl From<serde_json::Error> for JsonError {
    fn from(error: serde_json::Error) -> Self {
        Self::Parse(without_values(&error.to_string()))
    }
}

/// Reads a JSON document.
///
/// # Errors
/// The bytes are not JSON, or not of the expected type.
pub fn json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, JsonError> {
    Ok(serde_json::from_str(&decode(bytes)?)?)
}

/// Removes from serde's error the value that it found instead of the expected one: it may be secret.
pub fn without_values(error: &str) -> String {
    for wrong in ["invalid type: ", "invalid value: "] {
        let Some((before, rest)) = error.split_once(wrong) else { continue };
        let Some((found, expected)) = rest.rsplit_once(", expected") else { continue };
        let kind = found.split(['"', '`']).next().unwrap_or_default().trim_end();
        return format!("{before}{wrong}{kind}, expected{expected}");
    }
    error.to_owned()
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text = char::decode_utf16(units.iter().map(|bytes| unit(*bytes))).collect::<Result<String, _>>();
    text.ok().filter(|_| rest.is_empty()).ok_or(NotText::Binary)
}

/// The line of an offset, from 1, for any kind of line end.
fn line_of(bytes: &[u8], offset: usize) -> usize {
    let before = &bytes[..offset];
    let breaks = before.iter().filter(|byte| **byte == b'\n').count();
    1 + if breaks == 0 { before.iter().filter(|byte| **byte == b'\r').count() } else { breaks }
}

/// Whether `text` is `pattern`, in which `*` stands for any text.
pub fn glob(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.as_bytes(), text.as_bytes());
    let (mut p, mut t) = (0, 0);
    // The position of the last `*`, and how much of the text it has matched so far: it may match more.
    let mut star = None;
    while t < text.len() {
        if pattern.get(p) == Some(&b'*') {
            star = Some((p, t));
            p += 1;
        } else if pattern.get(p) == Some(&text[t]) {
            (p, t) = (p + 1, t + 1);
        } else if let Some((at, taken)) = star {
            star = Some((at, taken + 1));
            (p, t) = (at + 1, taken + 1);
        } else {
            return false;
        }
    }
    pattern[p..].iter().all(|b| *b == b'*')
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# für alle\nallow any #\n";

    fn utf16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("{MARK}{text}").encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_is_the_same_however_it_was_saved() {
        for saved in [
            TEXT.as_bytes().to_vec(),
            format!("{MARK}{TEXT}").into_bytes(),
            TEXT.replace('\n', "\r\n").into_bytes(),
            TEXT.replace('\n', "\r").into_bytes(),
            TEXT.replace('\n', &format!("\r\n{MARK}")).into_bytes(),
            utf16_of(TEXT, u16::to_le_bytes),
            utf16_of(&TEXT.replace('\n', "\r\n"), u16::to_be_bytes),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(TEXT), "{saved:?}");
            assert_eq!(lines(&decode(&saved).expect("text")).collect::<Vec<_>>(), [(2, "allow any #")]);
        }
        assert_eq!(decode(b"a\r\r\nb").as_deref(), Ok("a\n\nb"));
        assert_eq!(decode("a\u{feff}b".as_bytes()).as_deref(), Ok("a\u{feff}b"), "a character like others");
    }

    #[test]
    fn bytes_that_are_not_text_are_reported_by_line() {
        for (bytes, error) in [
            (&b"a\nb\nf\xfcr"[..], NotText::Line(3)),
            (b"a\r\nf\xfcr\r\n", NotText::Line(2)),
            (b"a\rb\rf\xfcr", NotText::Line(3)),
            (b"a\0\n\0", NotText::Binary),
            (b"\xff\xfea", NotText::Binary),
            (b"\xff\xfe\x00\xdc", NotText::Binary),
        ] {
            assert_eq!(decode(bytes), Err(error), "{bytes:?}");
        }
    }

    #[test]
    fn comments_may_be_in_any_encoding() {
        let read = |bytes: &[u8]| {
            decode_lines(bytes)
                .map(|text| lines(&text).map(|(n, line)| (n, line.to_owned())).collect::<Vec<_>>())
        };
        for bytes in [&b"  # f\xfcr\na b"[..], b"# f\xfcr\r\n a b ", b"\xef\xbb\xbf# f\xfcr\ra b\r"] {
            assert_eq!(read(bytes), Ok(vec![(2, "a b".to_owned())]), "{bytes:?}");
        }
        assert_eq!(read(b"# f\xfcr\na\xfc b"), Err(NotText::Line(2)));
    }

    #[test]
    fn a_secret_loses_what_editors_add() {
        for saved in ["s3cret", "s3cret\n", "s3cret \r\n\r\n", "\n\u{feff}s3cret", "\u{feff}s3cret\t\n"] {
            assert_eq!(**secret(saved.as_bytes()), *b"s3cret", "{saved:?}");
        }
        assert_eq!(**secret(&utf16_of("s3cret\r\n", u16::to_le_bytes)), *b"s3cret");
        assert_eq!(**secret(b"two words"), *b"two words");
        for (binary, taken) in
            [(&b" \xfe\x01 \n"[..], &b" \xfe\x01 "[..]), (b" \x01 ", b" \x01 "), (b"\xfe \r\n", b"\xfe ")]
        {
            assert_eq!(**secret(binary), *taken);
        }
    }

    #[test]
    fn errors_about_a_document_do_not_show_its_texts() {
        assert_eq!(json::<Vec<u8>>("\u{feff}[1,\r\n2]".as_bytes()), Ok(vec![1, 2]));
        for text in [
            "\"s3cret\"",
            "[\"s3cret\"]",
            "[\"s3cret`\"]",
            "[\"s3\\\", expected cret\"]",
            "{\"a\": \"s3cret",
            "s3cret",
        ] {
            let error = json::<Vec<u8>>(text.as_bytes()).expect_err(text);
            let error = format!("{error} {error:?}");
            assert!(!error.contains("s3") && !error.contains("cret"), "{error}");
        }
        let error = json::<Vec<u8>>(b"[1, \"x\"]").expect_err("no number");
        assert_eq!(error.to_string(), "invalid type: string, expected u8 at line 1 column 7");
        let error = json::<String>(b"20261220").expect_err("no text");
        assert_eq!(error.to_string(), "invalid type: integer, expected a string at line 1 column 8");
    }
}
