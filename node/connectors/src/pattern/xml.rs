//! Escapes values for the XML construct that they are in.

/// The construct that a position in an XML document is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Text,
    /// Inside a tag but outside of quotes, where a value can only be part of a name.
    Tag,
    /// An attribute value, with its quote character.
    Attribute(char),
    CData,
    Comment,
    Instruction,
}

impl State {
    /// The state after this literal markup.
    pub fn after(mut self, markup: &str) -> Self {
        let mut rest = markup;
        while let Some(first) = rest.chars().next() {
            let transitions: &[(&str, Self)] = match self {
                Self::Text => &[
                    ("<![CDATA[", Self::CData),
                    ("<!--", Self::Comment),
                    ("<?", Self::Instruction),
                    ("<", Self::Tag),
                ],
                Self::Tag => &[(">", Self::Text), ("\"", Self::Attribute('"')), ("'", Self::Attribute('\''))],
                Self::Attribute('"') => &[("\"", Self::Tag)],
                Self::Attribute(_) => &[("'", Self::Tag)],
                Self::CData => &[("]]>", Self::Text)],
                Self::Comment => &[("-->", Self::Text)],
                Self::Instruction => &[("?>", Self::Text)],
            };
            let found = transitions.iter().find(|(token, _)| rest.starts_with(token));
            let (length, next) = found.map_or((first.len_utf8(), self), |(token, next)| (token.len(), *next));
            (rest, self) = (&rest[length..], next);
        }
        self
    }

    /// Appends a value.
    ///
    /// # Errors
    /// XML cannot represent it here.
    pub fn escape(self, value: &str, out: &mut String) -> Result<(), String> {
        check_characters(value)?;
        for (at, char) in value.char_indices() {
            let text = &value[at..at + char.len_utf8()];
            let escaped = match (self, char) {
                (Self::Tag, _) => {
                    let is_first = out.ends_with(['<', '/', ':', ' ', '\t', '\r', '\n']);
                    if !(is_name_start(char) || (!is_first && is_name_rest(char))) {
                        return Err(format!("{char:?} is not allowed at this position in an XML name"));
                    }
                    text
                }
                (Self::CData, _) => text,
                // Parsers normalise these unless they are character references.
                (Self::Text | Self::Attribute(_), '\r') => "&#13;",
                (Self::Attribute(_), '\n') => "&#10;",
                (Self::Attribute(_), '\t') => "&#9;",
                _ => entity(char).unwrap_or(text),
            };
            self.append(escaped, out)?;
        }
        Ok(())
    }

    /// Appends text without letting it form a delimiter together with the end of `out`.
    ///
    /// # Errors
    /// It would, and this construct has no escapes.
    pub fn append(self, text: &str, out: &mut String) -> Result<(), String> {
        let spans = |delimiter: &str| {
            (1..delimiter.len())
                .any(|at| text.starts_with(&delimiter[at..]) && out.ends_with(&delimiter[..at]))
        };
        match self {
            Self::Text if spans("]]>") => {
                out.pop();
                out.push_str("&#93;");
            }
            Self::CData if spans("]]>") => out.push_str("]]><![CDATA["),
            Self::Comment if spans("--") && !out.ends_with("<!--") => {
                return Err("an XML comment cannot contain \"--\" or end with \"-\"".to_owned());
            }
            Self::Instruction if spans("?>") => {
                return Err("an XML processing instruction cannot contain \"?>\"".to_owned());
            }
            _ => {}
        }
        out.push_str(text);
        Ok(())
    }
}

/// The entity for a character that is markup in XML and HTML.
pub fn entity(char: char) -> Option<&'static str> {
    Some(match char {
        '&' => "&amp;",
        '<' => "&lt;",
        '>' => "&gt;",
        '"' => "&quot;",
        '\'' => "&#39;",
        _ => return None,
    })
}

/// # Errors
/// The text has a character that XML forbids, even as a character reference [XML 1.0, 2.2].
pub fn check_characters(text: &str) -> Result<(), String> {
    let is_allowed = |char: &char| matches!(char, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..);
    match text.chars().find(|char| !is_allowed(char)) {
        None => Ok(()),
        Some(char) => Err(format!("XML 1.0 cannot represent the character U+{:04X}", u32::from(char))),
    }
}

/// `NameStartChar` [XML 1.0, 2.3], without the colon, which would select a namespace.
fn is_name_start(char: char) -> bool {
    matches!(char, 'A'..='Z' | '_' | 'a'..='z' | '\u{C0}'..='\u{D6}' | '\u{D8}'..='\u{F6}' | '\u{F8}'..='\u{2FF}'
        | '\u{370}'..='\u{37D}' | '\u{37F}'..='\u{1FFF}' | '\u{200C}'..='\u{200D}' | '\u{2070}'..='\u{218F}'
        | '\u{2C00}'..='\u{2FEF}' | '\u{3001}'..='\u{D7FF}' | '\u{F900}'..='\u{FDCF}' | '\u{FDF0}'..='\u{FFFD}'
        | '\u{10000}'..='\u{EFFFF}')
}

/// What `NameChar` adds to `NameStartChar`.
fn is_name_rest(char: char) -> bool {
    matches!(char, '-' | '.' | '0'..='9' | '\u{B7}' | '\u{300}'..='\u{36F}' | '\u{203F}'..='\u{2040}')
}
