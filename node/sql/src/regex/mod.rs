//! Regular expressions whose every step is charged to a budget.
//!
//! The engines of the `regex` crates cannot be interrupted, and iterating over their matches is quadratic in the worst
//! case. This is a backtracker over the syntax tree of `regex-syntax` that never retries a branch at the same position,
//! even across matches. All matches together take O(pattern × text), and usually far less.

mod class;
mod compile;
mod search;

use class::Class;
pub use search::Search;

/// A compiled pattern. Perl classes, word boundaries and case folding are ASCII only.
#[derive(Debug)]
pub struct Regex {
    program: Vec<Op>,
    classes: Vec<Class>,
    /// Includes group 0, the whole match.
    groups: usize,
    splits: usize,
}

impl Regex {
    pub fn groups(&self) -> usize {
        self.groups
    }

    /// The approximate size of the program.
    pub fn size_bytes(&self) -> usize {
        size_of_val(&*self.program)
    }
}

/// Jumps are relative, so that a repetition can copy its body.
#[derive(Clone, Copy, Debug)]
enum Op {
    Char(char),
    Class(u32),
    Look(Look),
    /// Stores the position in a capture slot.
    Save(u32),
    Jump(i32),
    /// Tries `first`, then `second`. `id` numbers the splits of a program.
    Split {
        first: i32,
        second: i32,
        id: u32,
    },
    Match,
}

/// A zero-width assertion.
#[derive(Clone, Copy, Debug)]
enum Look {
    Start,
    End,
    LineStart { crlf: bool },
    LineEnd { crlf: bool },
    Boundary,
    NotBoundary,
    WordStart,
    WordEnd,
    WordStartHalf,
    WordEndHalf,
}

impl Look {
    fn holds(self, text: &[u8], at: usize) -> bool {
        let (before, after) = (text[..at].last().copied(), text.get(at).copied());
        let is_word = |byte: Option<u8>| byte.is_some_and(class::is_word);
        let is_line_end = |byte: Option<u8>, crlf: bool| {
            let is_within_crlf = crlf && before == Some(b'\r') && after == Some(b'\n');
            !is_within_crlf && byte.is_none_or(|byte| byte == b'\n' || (crlf && byte == b'\r'))
        };
        match self {
            Self::Start => before.is_none(),
            Self::End => after.is_none(),
            Self::LineStart { crlf } => is_line_end(before, crlf),
            Self::LineEnd { crlf } => is_line_end(after, crlf),
            Self::Boundary => is_word(before) != is_word(after),
            Self::NotBoundary => is_word(before) == is_word(after),
            Self::WordStart => !is_word(before) && is_word(after),
            Self::WordEnd => is_word(before) && !is_word(after),
            Self::WordStartHalf => !is_word(before),
            Self::WordEndHalf => !is_word(after),
        }
    }
}
