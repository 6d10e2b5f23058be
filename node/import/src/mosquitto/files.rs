//! Converts mosquitto's password and ACL files to users and rules. Pure.

use std::collections::{BTreeMap, HashMap};

use auth::{Actions, BadHash, Effect, PasswordHash, Rule, RuleError, Rules};
use util::text;

use crate::NoteKind;
use crate::acl::{Entry, PUBLISH, Who, acceptable};
use crate::pattern::widen;

/// A line's number, from 1, and why it is skipped or refused.
pub type Line = (usize, LineError);

/// Why a line cannot be converted. Never contains a hash.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    #[error("{0}")]
    Unchecked(String),
    #[error("skipped: expected NAME:HASH")]
    NoSeparator,
    #[error("skipped: the username is empty")]
    NoName,
    #[error("skipped: overridden by line {0}, as in mosquitto")]
    DuplicateUser(usize),
    #[error("skipped: unexpected text after the password hash")]
    ExtraField,
    #[error(
        "the password hash of {name:?} {error}; set a new password with `mosquitto_passwd FILE \
         NAME`, or remove the line and use `rookery users add` (not mosquitto_passwd -U, which \
         would rehash the other users' hashes)"
    )]
    Hash { name: String, error: BadHash },
    /// Does not quote the line: the file may be a password file.
    #[error("expected user, topic or pattern")]
    UnknownKeyword,
    #[error("missing value after {0:?}")]
    NoValue(String),
    #[error("the user {0:?}: '*' would be a wildcard in an ACL rule")]
    WildcardUser(String),
    #[error("{0:?} is not a mosquitto access type: expected read, write, readwrite or deny")]
    UnknownAccess(String),
    #[error("mosquitto reads {0:?} as one topic: put a space after the access type, or remove the line")]
    NoSpace(String),
    #[error(
        "{0:?} is skipped: mosquitto treats it literally, but an ACL rule would expand it to the \
         username or client ID, as after \"pattern\" (%u, %c)"
    )]
    LiteralPlaceholder(String),
    #[error(
        "{0:?} is literal in mosquitto, but contains an ACL placeholder, so {1:?} is denied: edit \
         the rule if that is too broad"
    )]
    WidenedDenial(String, String),
    #[error(transparent)]
    Topic(RuleError),
}

impl LineError {
    /// How `rookery import` reports it. Text that is not understood stops the import.
    pub(super) fn kind(&self) -> NoteKind {
        match self {
            Self::Unchecked(_) => NoteKind::Note,
            Self::WidenedDenial(..) => NoteKind::Stricter,
            Self::DuplicateUser(_) | Self::LiteralPlaceholder(_) => NoteKind::Skipped,
            _ => NoteKind::Error,
        }
    }
}

/// The content of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct Read<T> {
    pub found: Vec<T>,
    /// Lines that are skipped, or carried over with a caveat.
    pub skipped: Vec<Line>,
}

/// The users of a password file: `NAME:HASH` per line, with hashes of mosquitto_passwd.
///
/// # Errors
/// All lines that are wrong.
pub fn users(text: &str) -> Result<Read<(String, PasswordHash)>, Vec<Line>> {
    let Read { found, skipped } = numbered_users(text)?;
    Ok(Read { found: found.into_iter().map(|(_, name, hash)| (name, hash)).collect(), skipped })
}

/// Like [`users`], with the number of each user's line.
pub(super) fn numbered_users(text: &str) -> Result<Read<(usize, String, PasswordHash)>, Vec<Line>> {
    let (mut found, mut skipped, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    // Scripts change a password by appending a line.
    let last_lines: HashMap<&str, usize> = text::lines(text)
        .filter_map(|(number, line)| Some((line.split_once(':')?.0.trim(), number)))
        .collect();
    for (number, line) in text::lines(text) {
        let Some((name, hash)) = line.split_once(':') else {
            skipped.push((number, LineError::NoSeparator));
            continue;
        };
        let (name, (hash, extra)) = (name.trim(), hash.split_once(':').unwrap_or((hash, "")));
        if name.is_empty() || last_lines[name] != number {
            let why =
                if name.is_empty() { LineError::NoName } else { LineError::DuplicateUser(last_lines[name]) };
            skipped.push((number, why));
            continue;
        }
        if !extra.is_empty() {
            skipped.push((number, LineError::ExtraField));
        }
        match hash.trim().parse() {
            Ok(hash) => found.push((number, name.to_owned(), hash)),
            Err(error) => errors.push((number, LineError::Hash { name: name.into(), error })),
        }
    }
    if found.is_empty() {
        errors.append(&mut skipped);
        errors.sort_by_key(|(number, _)| *number);
    }
    if errors.is_empty() { Ok(Read { found, skipped }) } else { Err(errors) }
}

/// The rules of an ACL file, in the order in which mosquitto decides: a user's own topics before patterns,
/// and in each of them denials first.
///
/// One thing is stricter. If a client may read only a part of what it subscribes to, mosquitto sends it that
/// part; here the subscription is refused.
///
/// # Errors
/// All lines that are wrong or that no rule can express.
pub fn rules(text: &str) -> Result<Read<Rule>, Vec<Line>> {
    let AclFile { mut topics, patterns, mut skipped } = AclFile::parse(text)?;
    topics.extend(patterns);
    let rules = Rules(topics.iter().map(|(_, entry)| entry.rule().expect("checked by parse")).collect());
    let found = acceptable(&rules, &BTreeMap::new(), |at, what| {
        skipped.push((topics[at].0, LineError::Unchecked(what)))
    });
    Ok(Read { found, skipped })
}

/// The entries of an ACL file with their line numbers, denials first.
#[derive(Default)]
pub(super) struct AclFile {
    pub topics: Vec<(usize, Entry)>,
    pub patterns: Vec<(usize, Entry)>,
    pub skipped: Vec<Line>,
}

impl AclFile {
    pub fn parse(text: &str) -> Result<Self, Vec<Line>> {
        let (mut file, mut errors) = (Self::default(), Vec::new());
        let mut who = Who::anonymous();
        for (number, line) in text::lines(text) {
            let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
            let rest = rest.trim();
            let parsed = match word {
                "user" | "topic" | "pattern" if rest.is_empty() => Err(LineError::NoValue(word.into())),
                "user" if rest.contains('*') => Err(LineError::WildcardUser(rest.into())),
                "user" => {
                    who = Who::user(rest);
                    Ok(())
                }
                "topic" | "pattern" if is_unseparated(line, rest) => Err(LineError::NoSpace(rest.into())),
                "topic" => file.add(number, rest, Some(&who)),
                "pattern" => file.add(number, rest, None),
                _ => Err(LineError::UnknownKeyword),
            };
            errors.extend(parsed.err().map(|error| (number, error)));
        }
        for entries in [&mut file.topics, &mut file.patterns] {
            entries.sort_by_key(|(_, entry)| entry.effect == Effect::Allow);
        }
        if errors.is_empty() { Ok(file) } else { Err(errors) }
    }

    /// `who`: `None` for a pattern.
    fn add(&mut self, number: usize, rest: &str, who: Option<&Who>) -> Result<(), LineError> {
        let (effect, actions, written) = access(rest)?;
        // A rule would take `$#` for a wildcard.
        mqtt::topic::valid_filter(written, usize::MAX)
            .map_err(|error| LineError::Topic(RuleError::BadFilter(written.into(), error)))?;
        let topic = widen(written, |level| is_literal(level, who.is_none()));
        if topic != written {
            if effect == Effect::Allow {
                self.skipped.push((number, LineError::LiteralPlaceholder(written.into())));
                return Ok(());
            }
            self.skipped.push((number, LineError::WidenedDenial(written.into(), topic.clone())));
        }
        let entry = Entry::new(effect, who.cloned().unwrap_or_default(), actions, &[topic]);
        entry.rule().map_err(LineError::Topic)?;
        let entries = if who.is_some() { &mut self.topics } else { &mut self.patterns };
        entries.push((number, entry));
        Ok(())
    }
}

/// Whether the topic has a placeholder of our rules that is plain text to mosquitto.
fn is_literal(topic: &str, is_pattern: bool) -> bool {
    topic.contains("${") || !is_pattern && ["%c", "%u"].iter().any(|placeholder| topic.contains(placeholder))
}

/// Whether only a tab or similar follows the access type. mosquitto splits at spaces, and does not start if a line has none.
fn is_unseparated(line: &str, rest: &str) -> bool {
    line.contains(' ') && !rest.contains(' ') && rest.contains(char::is_whitespace)
}

/// Parses `read`, `write`, `readwrite` or `deny`, and the topic after it, which may contain blanks. A single
/// word is a topic.
fn access(rest: &str) -> Result<(Effect, Actions, &str), LineError> {
    let Some((word, topic)) = rest.split_once(char::is_whitespace) else {
        return Ok((Effect::Allow, Actions::ANY, rest));
    };
    let (effect, actions) = match word {
        "read" => (Effect::Allow, Actions::SUBSCRIBE),
        "write" => (Effect::Allow, PUBLISH),
        "readwrite" => (Effect::Allow, Actions::ANY),
        "deny" => (Effect::Deny, Actions::ANY),
        _ => return Err(LineError::UnknownAccess(word.into())),
    };
    Ok((effect, actions, topic.trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        rules(text).expect("an ACL file").found.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn an_acl_file() {
        let text = "# everybody\ntopic read $SYS/#\n\nuser ann\ntopic home/#\ntopic deny home/secret\n\
                    topic write a b/c\nuser bob smith\ntopic readwrite x\npattern read sensor/%u/%c/#\n\
                    pattern deny sensor/secret\ntopic read\n";
        assert_eq!(
            lines(text),
            [
                "deny user ann any home/secret",
                "allow anonymous subscribe $SYS/#",
                "allow user ann any home/#",
                "allow user ann publish,retain \"a b/c\"",
                "allow user \"bob smith\" any x",
                "allow user \"bob smith\" any read",
                "deny any sensor/secret",
                "allow subscribe sensor/%u/%c/#",
            ]
        );
    }

    /// mosquitto allows the administrator everything here.
    #[test]
    fn a_users_own_topics_come_before_patterns() {
        assert_eq!(
            lines("pattern deny #\n\nuser admin\ntopic readwrite #\n"),
            ["allow user admin any #", "deny any #"]
        );
    }

    #[test]
    fn all_wrong_lines_are_reported() {
        for (text, wrong) in [
            (
                "topic a\ntopics b\nuser",
                vec![(2, "expected user, topic or pattern"), (3, "missing value after \"user\"")],
            ),
            ("topic read a/#/b", vec![(1, "is not a valid topic filter")]),
            ("user a*", vec![(1, "would be a wildcard")]),
            (
                "topic write\ta\npattern read\u{a0}%u\ntopic read \tb",
                vec![(1, "one topic"), (2, "one topic")],
            ),
            (
                "topic Deny a\ntopic a b\npattern rw a",
                vec![(1, "\"Deny\" is not"), (2, "\"a\" is"), (3, "\"rw\" is")],
            ),
        ] {
            let found = rules(text).expect_err(text);
            assert_eq!(found.len(), wrong.len(), "{found:?}");
            for ((number, said), (line, what)) in found.iter().zip(wrong) {
                assert!(*number == line && said.to_string().contains(what), "{found:?}");
            }
        }
    }

    #[test]
    fn placeholders_that_are_text_to_mosquitto_are_skipped() {
        let text = "user ann\ntopic readwrite %u/x\ntopic a/${username}\ntopic b\npattern ${clientid}/c\npattern %c/d";
        let Read { found, skipped } = rules(text).expect("an ACL file");
        assert_eq!(
            found.iter().map(ToString::to_string).collect::<Vec<_>>(),
            ["allow user ann any b", "allow unchecked any %c/d"]
        );
        assert_eq!(skipped.iter().map(|(line, _)| *line).collect::<Vec<_>>(), [2, 3, 5, 6]);
    }

    #[test]
    fn a_denial_with_such_text_is_widened() {
        assert_eq!(
            lines("user ann\ntopic a/#\ntopic deny a/%u/x\n"),
            ["deny user ann any a/+/x", "allow user ann any a/#"]
        );
    }

    #[test]
    fn a_password_file() {
        let hash = PasswordHash::derive(b"x", &[1; 16]);
        let shown = hash.expose();
        let text = format!(
            "# users\n\n  ann : {shown} \n  # more: of them\nbob\nann:{shown}\n:{shown}\nb c:{shown}:\n"
        );
        let Read { found, skipped } = users(&text).expect("a password file");
        assert_eq!(found, [("ann".to_owned(), hash.clone()), ("b c".to_owned(), hash)]);
        assert_eq!(skipped.iter().map(|(line, _)| *line).collect::<Vec<_>>(), [3, 5, 7]);
        let wrong = users("ann:plain\nx\nbob:plain").expect_err("passwords");
        assert_eq!(wrong.iter().map(|(line, _)| *line).collect::<Vec<_>>(), [1, 2, 3]);
        assert!(
            wrong[0].1.to_string().contains("\"ann\"")
                && wrong.iter().all(|(_, said)| !format!("{said} {said:?}").contains("plain")),
            "{wrong:?}"
        );
        assert_eq!(users("# nobody").map(|read| read.found.len()), Ok(0));
    }
}
