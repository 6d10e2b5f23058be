//! Escapes text that clients chose, so that it cannot move the cursor, end or reorder a line, or hide.

use unicode_properties::{GeneralCategory, UnicodeGeneralCategory as _};
use unicode_width::UnicodeWidthChar as _;

/// Left-to-right mark.
pub(super) const LRM: char = '\u{200e}';
/// Longer runs of combining marks spill into the neighbouring lines.
const MARKS_MAX: usize = 4;

/// A name or a cell. An empty one becomes `-`: scripts that split lines at blanks would find another column there.
pub fn printable(text: &str) -> String {
    if text.is_empty() {
        return "-".to_owned();
    }
    if text.bytes().all(|byte| byte == b' ') {
        return "\\u{20}".repeat(text.len());
    }
    escape(text, |_, _| false)
}

/// A payload or other free text. Unlike a name, it keeps the joiners that emoji and some scripts need.
pub fn escaped(text: &str) -> String {
    escape(text, is_joiner)
}

/// Output that is already laid out. This catches the values that a command did not escape itself.
pub(super) fn lines(text: &str) -> String {
    escape(text, |previous, c| {
        matches!(c, '\n' | '\t') || (previous, c) == (' ', LRM) || is_joiner(previous, c)
    })
}

fn is_joiner(previous: char, c: char) -> bool {
    let is_keycap = c == '\u{fe0f}' && matches!(previous, '0'..='9' | '#' | '*');
    is_keycap || (matches!(c, '\u{200c}' | '\u{200d}') && !previous.is_ascii())
}

/// `is_kept` exempts a character, given the one printed before it.
fn escape(text: &str, is_kept: fn(char, char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    let mut previous = ' ';
    let mut marks = 0;
    for c in text.chars() {
        marks = if c.width() == Some(0) { marks + 1 } else { 0 };
        let lacks_base = marks > 0 && previous == ' ';
        let selects_nothing = is_variation_selector(c) && (previous.is_ascii() || marks > 1);
        let is_hidden = is_invisible(c) || lacks_base || selects_nothing || marks > MARKS_MAX;
        if is_hidden && !is_kept(previous, c) {
            out.extend(c.escape_default());
            previous = ' ';
        } else {
            out.push(c);
            previous = c;
        }
    }
    out
}

fn is_variation_selector(c: char) -> bool {
    matches!(c, '\u{180b}'..='\u{180f}' | '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}')
}

fn is_invisible(c: char) -> bool {
    if c.is_ascii() {
        return c.is_control();
    }
    // Letters, marks and symbols without a glyph, such as the Hangul fillers and the blank Braille pattern.
    let is_blank = matches!(
        c,
        '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{2800}' | '\u{3164}' | '\u{ffa0}'
    );
    is_blank
        || matches!(
            c.general_category(),
            GeneralCategory::Control
                | GeneralCategory::Format
                | GeneralCategory::LineSeparator
                | GeneralCategory::ParagraphSeparator
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_characters_are_escaped_in_every_kind_of_output() {
        let bidi =
            "\u{61c}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}\u{2066}\u{2067}\u{2068}\u{2069}";
        let invisible = "\u{ad}\u{200b}\u{200c}\u{200d}\u{2060}\u{3164}\u{fe0f}\u{feff}\u{e0041}";
        for c in [bidi, invisible, "\r\u{1b}\u{7f}\u{9b}\u{2028}\u{2029}"].concat().chars() {
            for output in [printable, escaped, lines] {
                assert_eq!(output(&format!("a{c}b")), format!("a{}b", c.escape_default()));
            }
        }
        assert_eq!(printable("  "), "\\u{20}\\u{20}");
        assert_eq!(printable("\u{301}a"), "\\u{301}a");
        assert_eq!(printable(&format!("a{}", "\u{301}".repeat(50))).matches('\u{301}').count(), MARKS_MAX);
    }

    #[test]
    fn ordinary_text_is_unchanged() {
        for text in ["a/b c\\d\"", "泵站\u{3000}7", "cafe\u{301}", "שלום", "हिन्दी", "ที่นี่", "❤\u{fe0f}"]
        {
            assert_eq!(printable(text), text);
        }
        for payload in ["1\u{fe0f}\u{20e3}", "👩\u{200d}🔧", "❤\u{fe0f}\u{200d}🔥", "می\u{200c}شود"]
        {
            assert_eq!(lines(&escaped(payload)), payload);
            assert_ne!(printable(payload), payload);
        }
    }
}
