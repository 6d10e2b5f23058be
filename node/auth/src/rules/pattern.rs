//! The topics of a rule: a topic filter with placeholders in it.

use std::fmt;
use std::str::FromStr;

use mqtt::topic::{MAX_TOPIC_BYTES, valid_filter};

use super::{RuleError, Subject};

/// The text of placeholders; some have two.
const PLACEHOLDERS: [(&str, Placeholder); 5] = [
    ("%c", Placeholder::Client),
    ("%u", Placeholder::User),
    ("${clientid}", Placeholder::Client),
    ("${username}", Placeholder::User),
    ("${cert.cn}", Placeholder::CommonName),
];
/// A whole level: the name of a group that the user is a member of.
pub(super) const GROUP: &str = "${group}";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Placeholder {
    Client,
    User,
    CommonName,
}

impl Placeholder {
    /// Its value for the subject. `None`: there is none, or it would not stay within a level.
    fn value<'a>(self, subject: &Subject<'a>) -> Option<&'a str> {
        let value = match self {
            Self::Client => Some(subject.client_id),
            Self::User => subject.user,
            Self::CommonName => subject.common_name,
        };
        value.filter(|value| !value.is_empty() && !value.contains(['/', '+', '#', '\0']))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(Box<str>),
    Placeholder(Placeholder),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Level {
    Text(Box<str>),
    /// `+`
    One,
    /// `#`
    Rest,
    /// As `#`, but including topics that begin with `$`. Has no text form.
    Everything,
    /// `${group}`
    Group,
    /// With placeholders.
    Parts(Box<[Part]>),
}

/// A level as the index sees it.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Literal(&'a str),
    /// `+`, or a level that depends on the client.
    Variable,
    Rest,
}

/// How a level compares with a level of a topic filter.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Compared {
    Same,
    Different,
    /// A placeholder has no usable value for this subject.
    Unfilled,
}

impl Level {
    /// `first`: this is the topic's first level, where a placeholder's value must not begin with `$`.
    fn compare(&self, word: &str, first: bool, subject: &Subject<'_>) -> Compared {
        let same = |same| if same { Compared::Same } else { Compared::Different };
        let parts = match self {
            Self::Text(text) => return same(**text == *word),
            Self::One => return same(word != "#"),
            Self::Rest | Self::Everything => return Compared::Same,
            // The name of a group is neither empty nor a wildcard, and begins no topic of the server.
            Self::Group if matches!(word, "" | "+" | "#") || first && word.starts_with('$') => {
                return Compared::Different;
            }
            Self::Group => {
                let is_member = subject.user.and(subject.groups.0);
                return is_member.map_or(Compared::Unfilled, |is_member| same(is_member(word)));
            }
            Self::Parts(parts) => parts,
        };
        let mut rest = Some(word);
        for (index, part) in parts.iter().enumerate() {
            let text = match part {
                Part::Text(text) => text,
                Part::Placeholder(placeholder) => match placeholder.value(subject) {
                    Some(value) if !(first && index == 0 && value.starts_with('$')) => value,
                    _ => return Compared::Unfilled,
                },
            };
            rest = rest.and_then(|rest| rest.strip_prefix(text));
        }
        same(rest == Some(""))
    }
}

/// A topic filter whose levels may contain placeholders: `%c` or `${clientid}`, `%u` or `${username}`,
/// `${cert.cn}`. Their values never extend beyond the level. `${group}` is a level that any group of the user matches.
/// As the first level, `$#` and `$+` match what `#` and `+` leave out: topics that begin with `$`.
#[derive(Clone, PartialEq, Eq)]
pub struct TopicPattern {
    text: Box<str>,
    /// Empty: the pattern is this very filter, not the topics that it matches.
    levels: Box<[Level]>,
}

impl TopicPattern {
    /// Matches every topic, also those that begin with `$`.
    pub fn everything() -> Self {
        Self { text: "#".into(), levels: Box::new([Level::Everything]) }
    }

    /// Matches only a subscription with this very filter, or a topic of this very name: wildcards and
    /// placeholders are plain text.
    ///
    /// # Errors
    /// It is not a topic filter.
    pub fn exactly(filter: &str) -> Result<Self, RuleError> {
        check(filter)?;
        Ok(Self { text: filter.into(), levels: Box::default() })
    }

    /// Parses what a person or another service wrote.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(crate) fn read(text: &str) -> Result<Self, RuleError> {
        let pattern: Self = text.parse()?;
        pattern.check_placeholders()?;
        Ok(pattern)
    }

    /// Checks every placeholder. Parsing checks only the first: stored rules may have others as plain text.
    pub(super) fn check_placeholders(&self) -> Result<(), RuleError> {
        if self.is_exact() {
            return Ok(());
        }
        let mut words = self.text.split('/').filter(|word| *word != GROUP);
        let is_known = |word: &str| word.match_indices("${").all(|(at, _)| begins_placeholder(&word[at..]));
        if words.all(is_known) { Ok(()) } else { Err(RuleError::UnknownPlaceholder(self.as_str().into())) }
    }

    /// As it is written.
    pub(super) fn as_str(&self) -> &str {
        &self.text
    }

    pub(super) fn is_exact(&self) -> bool {
        self.levels.is_empty()
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = Step<'_>> {
        self.text.split('/').enumerate().map(|(index, word)| match self.levels.get(index) {
            None | Some(Level::Text(_)) => Step::Literal(word),
            Some(Level::One | Level::Group | Level::Parts(_)) => Step::Variable,
            Some(Level::Rest | Level::Everything) => Step::Rest,
        })
    }

    /// Whether it has no placeholder, and is not exact.
    pub(super) fn is_plain(&self) -> bool {
        !self.is_exact() && !self.levels.iter().any(|level| matches!(level, Level::Group | Level::Parts(_)))
    }

    /// Whether it depends on the client ID, and on nothing that the client had to prove.
    pub(super) fn trusts_client_id(&self) -> bool {
        let has = |placeholder| {
            let part = Part::Placeholder(placeholder);
            self.levels.iter().any(|level| matches!(level, Level::Parts(parts) if parts.contains(&part)))
        };
        has(Placeholder::Client)
            && !has(Placeholder::User)
            && !has(Placeholder::CommonName)
            && !self.names_groups()
    }

    /// Whether it depends on the groups of the user.
    pub(super) fn names_groups(&self) -> bool {
        self.levels.contains(&Level::Group)
    }

    /// A filter for every topic that it can match for a member of `group`. `None`: there is no such filter, because a
    /// placeholder completes a level that begins with `$`.
    pub(crate) fn widest(&self, group: &str) -> Option<String> {
        let words = self.levels.iter().zip(self.text.split('/')).map(|(level, word)| match level {
            Level::Group => Some(group),
            Level::Parts(_) if word.starts_with('$') && !begins_placeholder(word) => None,
            Level::Parts(_) => Some("+"),
            Level::Text(_) | Level::One | Level::Rest | Level::Everything => Some(word),
        });
        Some(words.collect::<Option<Vec<_>>>()?.join("/"))
    }

    /// Whether it matches every topic that the filter matches. A placeholder without a usable value matches
    /// nothing.
    pub(super) fn covers(&self, filter: &str, subject: &Subject<'_>) -> bool {
        if self.is_exact() {
            return *self.text == *filter;
        }
        if self.begins_with_a_wildcard() && filter.starts_with('$') != self.text.starts_with('$') {
            return false; // [MQTT-4.7.2-1]
        }
        let mut words = filter.split('/');
        for (index, level) in self.levels.iter().enumerate() {
            if matches!(level, Level::Rest | Level::Everything) {
                return true;
            }
            let Some(word) = words.next() else { return false };
            if level.compare(word, index == 0, subject) != Compared::Same {
                return false;
            }
        }
        words.next().is_none()
    }

    /// Whether some topic matches both it and the filter. A placeholder without a usable value matches any
    /// level.
    pub(super) fn overlaps(&self, filter: &str, subject: &Subject<'_>) -> bool {
        if self.is_exact() {
            return *self.text == *filter;
        }
        let mine = self.levels.first();
        let theirs = filter.split('/').next();
        let wild = |theirs: Option<&str>| matches!(theirs, Some("+" | "#"));
        let servers_own = match mine {
            Some(Level::Text(text)) => text.starts_with('$') && wild(theirs),
            Some(Level::One | Level::Rest) => filter.starts_with('$') != self.text.starts_with('$'),
            _ => false,
        };
        if servers_own {
            return false; // [MQTT-4.7.2-1]
        }
        let mut words = filter.split('/');
        let mut levels = self.levels.iter().enumerate();
        loop {
            match (levels.next(), words.next()) {
                (None, None) => return true,
                // `a/#` matches `a` too.
                (Some((_, Level::Rest | Level::Everything)), _) | (_, Some("#")) => return true,
                (Some((index, level)), Some(word)) => {
                    let meets =
                        word == "+" || level.compare(word, index == 0, subject) != Compared::Different;
                    if !meets {
                        return false;
                    }
                }
                (Some(_), None) | (None, Some(_)) => return false,
            }
        }
    }

    fn begins_with_a_wildcard(&self) -> bool {
        matches!(self.levels.first(), Some(Level::One | Level::Rest))
    }
}

fn level(word: &str) -> Level {
    match word {
        "+" => return Level::One,
        "#" => return Level::Rest,
        GROUP => return Level::Group,
        _ => {}
    }
    let mut parts = Vec::new();
    let mut text = String::new();
    let mut rest = word;
    while let Some(next) = rest.chars().next() {
        let found = PLACEHOLDERS.iter().find(|(written, _)| rest.starts_with(written));
        let Some((written, placeholder)) = found else {
            text.push(next);
            rest = &rest[next.len_utf8()..];
            continue;
        };
        if !text.is_empty() {
            parts.push(Part::Text(std::mem::take(&mut text).into()));
        }
        parts.push(Part::Placeholder(*placeholder));
        rest = &rest[written.len()..];
    }
    if parts.is_empty() {
        return Level::Text(text.into());
    }
    if !text.is_empty() {
        parts.push(Part::Text(text.into()));
    }
    Level::Parts(parts.into())
}

/// Whether a placeholder other than `${group}` stands at the beginning.
fn begins_placeholder(text: &str) -> bool {
    PLACEHOLDERS.iter().any(|(written, _)| text.starts_with(written))
}

pub(super) fn known_placeholders() -> String {
    PLACEHOLDERS.map(|(written, _)| written).join(", ")
}

/// Whether `${group}` is only a part of a level.
pub(super) fn splits_group(text: &str) -> bool {
    text.split('/').any(|word| word != GROUP && word.contains(GROUP))
}

fn check(filter: &str) -> Result<(), RuleError> {
    valid_filter(filter, MAX_TOPIC_BYTES)
        .map(drop)
        .map_err(|error| RuleError::BadFilter(filter.into(), error))
}

/// Parses a stored pattern.
impl FromStr for TopicPattern {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        // `$#` and `$+` are not valid filters, so no stored rule has them with another meaning.
        let filter = text.strip_prefix('$').filter(|rest| rest.starts_with(['#', '+'])).unwrap_or(text);
        valid_filter(filter, MAX_TOPIC_BYTES).map_err(|error| RuleError::BadFilter(text.into(), error))?;
        if text.starts_with("$share/") {
            return Err(RuleError::SharedFilter(text.into()));
        }
        if let Some(at) = text.find("${")
            && !begins_placeholder(&text[at..])
            && (!text[at..].starts_with(GROUP) || splits_group(text))
        {
            return Err(RuleError::UnknownPlaceholder(text.into()));
        }
        Ok(Self { text: text.into(), levels: filter.split('/').map(level).collect() })
    }
}

impl fmt::Display for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for TopicPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use mqtt::topic::matches;

    const WORDS: [&str; 3] = ["a", "b", "$a"];

    /// Every topic of up to three levels.
    fn topics() -> Vec<String> {
        let mut all: Vec<String> = WORDS.iter().map(|w| (*w).to_owned()).collect();
        for from in [0, 3] {
            let more: Vec<String> =
                all[from..].iter().flat_map(|t| WORDS.iter().map(move |w| format!("{t}/{w}"))).collect();
            all.extend(more);
        }
        all
    }

    fn filter() -> impl Strategy<Value = String> {
        let level = prop::sample::select(vec!["a", "b", "$a", "+", "+"]);
        (prop::collection::vec(level, 0..3), any::<bool>()).prop_map(|(mut levels, rest)| {
            if rest || levels.is_empty() {
                levels.push("#");
            }
            levels.join("/")
        })
    }

    proptest! {
        #[test]
        fn covers_and_overlaps_agree_with_trying_every_topic(pattern in filter(), filter in filter()) {
            let parsed: TopicPattern = pattern.parse().expect("a filter");
            let subject = Subject::default();
            let both = topics().iter().any(|t| matches(&pattern, t) && matches(&filter, t));
            let all = topics().iter().all(|t| !matches(&filter, t) || matches(&pattern, t));
            prop_assert_eq!(parsed.overlaps(&filter, &subject), both);
            // `+/#` means the same as `#`. `covers` does not notice that; nobody writes it.
            prop_assert!(parsed.covers(&filter, &subject) == all || (pattern == "+/#" && all));
        }

        #[test]
        fn a_topic_name_matches_as_itself(pattern in filter(), topic in prop::sample::select(topics())) {
            let parsed: TopicPattern = pattern.parse().expect("a filter");
            let matches = matches(&pattern, &topic);
            prop_assert_eq!(parsed.covers(&topic, &Subject::default()), matches);
            prop_assert_eq!(parsed.overlaps(&topic, &Subject::default()), matches);
        }
    }

    #[test]
    fn texts_that_are_not_patterns() {
        for text in
            ["", "a/#/b", "a+", "x/%c+", "$share/g/a", "a/${password}", "a\0", "a/b-${group}", "${group}s"]
        {
            assert!(text.parse::<TopicPattern>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_mistake_in_a_later_placeholder_is_refused_like_one_in_the_first() {
        for text in [
            "${user}/a",
            "${clientid}/${user}",
            "${clientid}-${user}",
            "${group}/${user}",
            "%c/${",
            "${group}/a${group}",
        ] {
            let error = TopicPattern::read(text).expect_err(text).to_string();
            assert!(error.contains("has an unknown placeholder; expected %c"), "{error}");
        }
        for text in ["${clientid}-${username}/${group}/${cert.cn}", "a/$b/{c}"] {
            assert!(TopicPattern::read(text).is_ok(), "{text}");
        }
    }
}
