//! What firmware sends instead of JSON: a byte order mark, the terminator of a C string, and whatever its `printf` makes of
//! a number that is not finite. Documents are repaired only after strict parsing has failed, so valid ones pay nothing.

use serde::de::IgnoredAny;

use crate::budget::Budget;

/// The nesting limit of `serde_json`, which it does not apply to values that it skips.
const DEPTH_MAX: usize = 127;
const REPAIR_WORK: usize = 8;

/// Strips a byte order mark, surrounding whitespace and trailing NULs.
pub fn trim(text: &[u8]) -> &[u8] {
    let text = text.strip_prefix("\u{FEFF}".as_bytes()).unwrap_or(text).trim_ascii_start();
    let last = text.iter().rposition(|byte| *byte != 0 && !byte.is_ascii_whitespace());
    &text[..last.map_or(0, |last| last + 1)]
}

/// Whether a word is NaN or an infinity as C, Python, JavaScript or Arduino (`ovf`) print it.
pub fn is_non_finite(word: &[u8]) -> bool {
    let word = word.strip_prefix(b"-").or_else(|| word.strip_prefix(b"+")).unwrap_or(word);
    let starts_with =
        |prefix: &[u8]| word.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
    ["nan", "inf", "infinity", "ovf"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
        || (starts_with(b"nan(") && word.ends_with(b")"))
        || starts_with(b"1.#")
}

/// Replaces non-finite numbers with `null`. Returns `None` if there are none.
pub fn repair(text: &[u8], budget: &Budget) -> Option<Vec<u8>> {
    budget.spend(text.len().saturating_mul(REPAIR_WORK)).ok()?;
    let count = tokens(text).filter(|token| is_non_finite(token)).count();
    if count == 0 {
        return None;
    }
    // `null` is at most one byte longer than what it replaces.
    budget.allocate(text.len() + count).ok()?;
    let mut repaired = Vec::with_capacity(text.len() + count);
    for token in tokens(text) {
        repaired.extend_from_slice(if is_non_finite(token) { b"null" } else { token });
    }
    Some(repaired)
}

/// The document as valid JSON on one line, with its numbers and strings untouched. Builds no tree, so time and memory are
/// linear in the text. Returns `None` if it is not JSON.
pub fn normalize(text: &str) -> Option<String> {
    let is_valid = |text: &[u8]| serde_json::from_slice::<IgnoredAny>(text).is_ok();
    let text = trim(text.as_bytes());
    if is_valid(text) {
        return minify(text);
    }
    minify(&repair(text, &Budget::unlimited()).filter(|repaired| is_valid(repaired))?)
}

fn minify(json: &[u8]) -> Option<String> {
    let mut out = Vec::with_capacity(json.len());
    let mut depth = 0;
    for token in tokens(json).filter(|token| !token[0].is_ascii_whitespace()) {
        match token {
            b"{" | b"[" if depth == DEPTH_MAX => return None,
            b"{" | b"[" => depth += 1,
            b"}" | b"]" => depth -= 1,
            _ => {}
        }
        out.extend_from_slice(token);
    }
    String::from_utf8(out).ok()
}

/// Splits text into strings, bare words, and single bytes of punctuation or whitespace.
fn tokens(mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends_word = |byte: &u8| {
        matches!(byte, b'{' | b'}' | b'[' | b']' | b',' | b':' | b'"') || byte.is_ascii_whitespace()
    };
    std::iter::from_fn(move || {
        let length = if *text.first()? == b'"' {
            let mut at = 1;
            while at < text.len() && text[at] != b'"' {
                at += if text[at] == b'\\' { 2 } else { 1 };
            }
            text.len().min(at + 1)
        } else {
            text.iter().position(ends_word).unwrap_or(text.len()).max(1)
        };
        text.split_off(..length)
    })
}
