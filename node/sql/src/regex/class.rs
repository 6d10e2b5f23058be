//! Character classes.

use regex_syntax::ast::{ClassAsciiKind, ClassBracketed, ClassPerl, ClassPerlKind, ClassSet, ClassSetItem};
use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange};

#[derive(Debug)]
pub struct Class {
    /// A bit for each ASCII member.
    ascii: u128,
    /// Consulted for other characters only.
    others: ClassUnicode,
}

impl Class {
    /// Everything but these ASCII characters.
    pub fn except(excluded: &[u8]) -> Self {
        Self::ascii(|byte| excluded.contains(&byte), true)
    }

    pub fn either_case(letter: char) -> Self {
        Self::ascii(|byte| letter.eq_ignore_ascii_case(&byte.into()), false)
    }

    pub fn perl(class: &ClassPerl) -> Self {
        let kind = match class.kind {
            ClassPerlKind::Digit => ClassAsciiKind::Digit,
            ClassPerlKind::Space => ClassAsciiKind::Space,
            ClassPerlKind::Word => ClassAsciiKind::Word,
        };
        Self::ascii(|byte| is_posix(&kind, byte), class.negated)
    }

    pub fn bracketed(class: &ClassBracketed, ignores_case: bool) -> Result<Self, &'static str> {
        let items = match &class.kind {
            ClassSet::Item(ClassSetItem::Union(union)) => union.items.as_slice(),
            ClassSet::Item(item) => std::slice::from_ref(item),
            ClassSet::BinaryOp(_) => return Err("&&, -- and ~~ are not supported in a character class"),
        };
        let (mut ascii, mut ranges) = (0, Vec::new());
        for item in items {
            let part = match item {
                ClassSetItem::Literal(literal) => Self::range(literal.c, literal.c),
                ClassSetItem::Range(range) => Self::range(range.start.c, range.end.c),
                ClassSetItem::Ascii(posix) => Self::ascii(|byte| is_posix(&posix.kind, byte), posix.negated),
                ClassSetItem::Perl(perl) => Self::perl(perl),
                ClassSetItem::Empty(_) => continue,
                ClassSetItem::Unicode(_) => return Err(NO_UNICODE),
                ClassSetItem::Bracketed(_) | ClassSetItem::Union(_) => {
                    return Err("nested character classes are not supported");
                }
            };
            ascii |= part.ascii;
            ranges.extend_from_slice(part.others.ranges());
        }
        if ignores_case {
            let letters = (ascii >> b'A' | ascii >> b'a') & ((1 << 26) - 1);
            ascii |= letters << b'A' | letters << b'a';
        }
        Ok(Self { ascii, others: ClassUnicode::new(ranges) }.negated(class.negated))
    }

    pub fn contains(&self, char: char) -> bool {
        if char.is_ascii() {
            return self.ascii >> u32::from(char) & 1 == 1;
        }
        let ranges = self.others.ranges();
        ranges
            .get(ranges.partition_point(|range| range.end() < char))
            .is_some_and(|range| range.start() <= char)
    }

    fn range(from: char, to: char) -> Self {
        let others = ClassUnicode::new([ClassUnicodeRange::new(from, to)]);
        Self { others, ..Self::ascii(|byte| (from..=to).contains(&byte.into()), false) }
    }

    fn ascii(is_member: impl Fn(u8) -> bool, negated: bool) -> Self {
        let ascii = (0..128).filter(|byte| is_member(*byte)).fold(0, |bits, byte| bits | 1 << byte);
        Self { ascii, others: ClassUnicode::empty() }.negated(negated)
    }

    fn negated(mut self, negated: bool) -> Self {
        if negated {
            self.ascii = !self.ascii;
            self.others.negate();
        }
        self
    }
}

pub const NO_UNICODE: &str = "Unicode classes such as \\p{L} are not supported";

pub fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

fn is_posix(kind: &ClassAsciiKind, byte: u8) -> bool {
    match kind {
        ClassAsciiKind::Alnum => byte.is_ascii_alphanumeric(),
        ClassAsciiKind::Alpha => byte.is_ascii_alphabetic(),
        ClassAsciiKind::Ascii => true,
        ClassAsciiKind::Blank => matches!(byte, b' ' | b'\t'),
        ClassAsciiKind::Cntrl => byte.is_ascii_control(),
        ClassAsciiKind::Digit => byte.is_ascii_digit(),
        ClassAsciiKind::Graph => byte.is_ascii_graphic(),
        ClassAsciiKind::Lower => byte.is_ascii_lowercase(),
        ClassAsciiKind::Print => byte.is_ascii_graphic() || byte == b' ',
        ClassAsciiKind::Punct => byte.is_ascii_punctuation(),
        ClassAsciiKind::Space => matches!(byte, b'\t'..=b'\r' | b' '),
        ClassAsciiKind::Upper => byte.is_ascii_uppercase(),
        ClassAsciiKind::Word => is_word(byte),
        ClassAsciiKind::Xdigit => byte.is_ascii_hexdigit(),
    }
}
