//! Topic names and topic filters [MQTT-4.7]: validity, levels, shared subscriptions, a plain matcher, and an
//! index of filters. Nothing is ever normalised [MQTT-4.7.3-4].

mod any_of;
mod delayed;
mod index;
#[cfg(test)]
mod index_tests;
mod level;
mod trie;

pub use any_of::AnyOf;
pub use delayed::{Delay, DelayError, delayed, is_delayed};
pub use index::Index;
pub use level::{as_level, name_of_level};

/// Longest topic name or filter, bytes [MQTT-4.7.3-3].
pub const MAX_TOPIC_BYTES: usize = 65_535;

const SHARE_PREFIX: &str = "$share/";

/// Why a topic name or filter is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    #[error("empty topic")]
    Empty,
    #[error("topic is longer than 65535 bytes")]
    TooLong,
    #[error("U+0000 in a topic")]
    Nul,
    #[error("wildcard in a topic name")]
    WildcardInName,
    #[error("control character in a topic name")]
    ControlInName,
    #[error("# must occupy the entire last level of a topic filter")]
    MisplacedHash,
    #[error("+ must occupy an entire level of a topic filter")]
    MisplacedPlus,
    #[error("too many topic levels")]
    TooManyLevels,
    #[error("shared subscription without a share name")]
    EmptyShareName,
    #[error("wildcard in a share name")]
    WildcardInShareName,
    #[error("shared subscription without a topic filter")]
    NoSharedFilter,
}

impl TopicError {
    /// The same text as `Display`, for where no formatting is wanted.
    pub const fn what(self) -> &'static str {
        match self {
            TopicError::Empty => "empty topic",
            TopicError::TooLong => "topic is longer than 65535 bytes",
            TopicError::Nul => "U+0000 in a topic",
            TopicError::WildcardInName => "wildcard in a topic name",
            TopicError::ControlInName => "control character in a topic name",
            TopicError::MisplacedHash => "# must occupy the entire last level of a topic filter",
            TopicError::MisplacedPlus => "+ must occupy an entire level of a topic filter",
            TopicError::TooManyLevels => "too many topic levels",
            TopicError::EmptyShareName => "shared subscription without a share name",
            TopicError::WildcardInShareName => "wildcard in a share name",
            TopicError::NoSharedFilter => "shared subscription without a topic filter",
        }
    }
}

/// The levels of a topic name or filter; an empty level is a level.
#[inline]
pub fn levels(topic: &str) -> std::str::Split<'_, char> {
    topic.split('/')
}

/// How many levels there are: one more than there are slashes.
#[inline]
pub fn level_count(topic: &str) -> usize {
    1 + topic.bytes().fold(0, |n, b| n + usize::from(b == b'/'))
}

/// Checks a topic name [MQTT-3.3.2-2], [MQTT-4.7.3-1], [MQTT-4.7.3-2] of at most `max_levels`.
///
/// # Errors
/// The first rule that it breaks.
#[inline]
pub fn valid_name(topic: &str, max_levels: usize) -> Result<(), TopicError> {
    check_text(topic)?;
    if has_wildcard(topic) {
        return Err(TopicError::WildcardInName);
    }
    if max_levels <= topic.len() && level_count(topic) > max_levels {
        return Err(TopicError::TooManyLevels);
    }
    Ok(())
}

/// Checks the topic name of a new message. Beside the rules of [`valid_name`], it must not have characters
/// that a server may refuse [section 1.5.4]. Stored messages may have them.
///
/// # Errors
/// The first rule that it breaks.
pub fn valid_new_name(topic: &str, max_levels: usize) -> Result<(), TopicError> {
    valid_name(topic, max_levels)?;
    if has_control(topic) { Err(TopicError::ControlInName) } else { Ok(()) }
}

/// Whether the topic name has a control character or a Unicode non-character. libmosquitto closes the
/// connection when it receives one, so a single retained message would lock its clients out.
pub fn has_control(topic: &str) -> bool {
    topic.chars().any(is_control)
}

/// Whether [`has_control`] means this character.
pub fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{FDD0}'..='\u{FDEF}') || u32::from(c) & 0xFFFE == 0xFFFE
}

/// Whether the topic name is printable ASCII without wildcards, as most are. Its length is not checked.
#[inline]
pub fn is_plain(topic: &str) -> bool {
    // Without an early exit, so that the compiler can vectorise it.
    !topic.bytes().fold(false, |found, b| found | !(b' '..=b'~').contains(&b) | (b == b'+') | (b == b'#'))
}

/// Checks a topic filter, `$share/group/…` included [MQTT-4.7.1-1], [MQTT-4.7.1-2],
/// [MQTT-4.8.2-1], [MQTT-4.8.2-2]. The share name does not count as a level.
///
/// # Errors
/// The first rule that it breaks.
pub fn valid_filter(filter: &str, max_levels: usize) -> Result<(), TopicError> {
    check_text(filter)?;
    let inner = match filter.strip_prefix(SHARE_PREFIX) {
        None => filter,
        Some(shared) => {
            let (group, inner) = match shared.split_once('/') {
                Some((group, inner)) => (group, Some(inner)),
                None => (shared, None),
            };
            if group.is_empty() {
                return Err(TopicError::EmptyShareName);
            }
            if group.contains(['+', '#']) {
                return Err(TopicError::WildcardInShareName);
            }
            inner.filter(|f| !f.is_empty()).ok_or(TopicError::NoSharedFilter)?
        }
    };
    let mut count = 0;
    let mut rest = levels(inner).peekable();
    while let Some(level) = rest.next() {
        count += 1;
        if level.contains('#') && (level != "#" || rest.peek().is_some()) {
            return Err(TopicError::MisplacedHash);
        }
        if level.contains('+') && level != "+" {
            return Err(TopicError::MisplacedPlus);
        }
    }
    if count > max_levels { Err(TopicError::TooManyLevels) } else { Ok(()) }
}

fn check_text(topic: &str) -> Result<(), TopicError> {
    if topic.is_empty() {
        return Err(TopicError::Empty);
    }
    if topic.len() > MAX_TOPIC_BYTES {
        return Err(TopicError::TooLong);
    }
    if topic.bytes().fold(false, |found, b| found | (b == 0)) {
        return Err(TopicError::Nul);
    }
    Ok(())
}

/// Share name and inner filter of a valid `$share/group/filter`; `None` for any other filter.
#[inline]
pub fn parse_share(filter: &str) -> Option<(&str, &str)> {
    let (group, inner) = filter.strip_prefix(SHARE_PREFIX)?.split_once('/')?;
    if group.is_empty() || inner.is_empty() || group.contains(['+', '#']) {
        return None;
    }
    Some((group, inner))
}

/// Whether the topic name is `$SYS` or below it. These topics are for what a server reports about itself;
/// clients may not publish to them [section 4.7.2].
#[inline]
pub fn is_servers(topic: &str) -> bool {
    is_within(topic, "$SYS")
}

/// Whether only the server may publish to the topic: what it reports about itself (`$SYS`) and about its clients
/// (`$presence`). A message below the other prefixes would reach readers and workers without having been stored.
#[inline]
pub fn is_reserved(topic: &str) -> bool {
    topic.starts_with('$')
        && ["$SYS", "$presence", "$stream", "$reader", "$queue", "$worker"]
            .iter()
            .any(|top| is_within(topic, top))
}

/// Whether the topic is `top` or below it.
#[inline]
fn is_within(topic: &str, top: &str) -> bool {
    topic.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether the filter has a wildcard. For an invalid filter: whether it contains `+` or `#`.
#[inline]
pub fn has_wildcard(filter: &str) -> bool {
    // Without an early exit, so that the compiler can vectorise it.
    filter.bytes().fold(false, |found, b| found | (b == b'+') | (b == b'#'))
}

/// Whether a valid filter matches a valid topic name; of a shared subscription, pass the inner filter. A
/// filter that starts with a wildcard never matches a topic that starts with `$` [MQTT-4.7.2-1]. `a/#` also
/// matches `a`.
pub fn matches(filter: &str, topic: &str) -> bool {
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut names = levels(topic);
    for level in levels(filter) {
        if level == "#" {
            return true;
        }
        match names.next() {
            Some(name) if level == "+" || level == name => {}
            _ => return false,
        }
    }
    names.next().is_none()
}

/// Whether some topic matches both filters, which are not shared. One of them may be a topic name.
pub fn filters_overlap(one: &str, other: &str) -> bool {
    let begins_with_a_wildcard = |filter: &str| filter.starts_with(['+', '#']);
    if (one.starts_with('$') && begins_with_a_wildcard(other))
        || (other.starts_with('$') && begins_with_a_wildcard(one))
    {
        return false; // [MQTT-4.7.2-1]
    }
    let (mut ours, mut theirs) = (one.split('/'), other.split('/'));
    loop {
        match (ours.next(), theirs.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || a == "+" || b == "+" => {}
            _ => return false,
        }
    }
}
