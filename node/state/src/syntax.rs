//! The names of streams and work queues, their topic filters, and the filters that subscribe to them.

use std::borrow::Cow;
use std::str::FromStr;

use mqtt::tenant;
use mqtt::topic::{self, TopicError};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::limits::{DEDUP_WINDOW_MAX_MS, SINK_FILTER_BYTES_MAX, SINK_FILTERS_MAX, SINK_NAME_BYTES_MAX};

pub const STREAM_PREFIX: &str = "$stream/";
pub const READER_PREFIX: &str = "$reader/";
pub const QUEUE_PREFIX: &str = "$queue/";
pub const WORKER_PREFIX: &str = "$worker/";
/// Input is cut to this many characters in an error, which may go into a SUBACK.
const QUOTED_MAX: usize = 80;
/// The options of a `$reader` are repeated in the topic of every message.
const OPTIONS_BYTES_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    #[error(
        "invalid name {0:?}: use 1 to {SINK_NAME_BYTES_MAX} ASCII letters, digits, '_', '-' and '.', and begin with a \
         letter or digit"
    )]
    Name(String),
    #[error("expected 1 to {SINK_FILTERS_MAX} topic filters, not {0}")]
    FilterCount(usize),
    #[error("invalid topic filter {0:?}: {1}")]
    Filter(String, TopicError),
    #[error("the topic filter {0:?} is longer than {SINK_FILTER_BYTES_MAX} bytes")]
    LongFilter(String),
    #[error("the topic filter {0:?} has a reserved prefix: use the topics that clients publish to")]
    ReservedFilter(String),
    #[error("the topic filter {0:?} is outside the tenant {1}: use a filter such as $tenant/{1}/a/#")]
    ForeignFilter(String, String),
    #[error(
        "invalid start position {0:?}: use earliest, latest, offset:N, last:N, ago:10m, a date such as \
         2026-01-31, an RFC 3339 time such as 2026-01-31T12:00:00Z, or Unix time in seconds, milliseconds or microseconds"
    )]
    Start(String),
    #[error(
        "invalid end position {0:?}: use before:OFFSET, or until:TIME with a date, an RFC 3339 time or Unix time"
    )]
    End(String),
    #[error(
        "invalid reader options {0:?}: use at most one start position, one before:OFFSET and one until:TIME, in up to \
         {OPTIONS_BYTES_MAX} bytes"
    )]
    Options(String),
    #[error("a reader's filter needs a wildcard for the offset: use $reader/NAME/# or $reader/NAME/+/FILTER")]
    OffsetLevel,
    #[error("the start position is in the future: use latest, or check the client's clock")]
    Future,
    #[error(
        "invalid ordering key {0:?}: use topic, publisher, or level:N for the Nth topic level, counted from 1"
    )]
    OrderKey(String),
    #[error("{0} must be greater than 0")]
    Zero(&'static str),
    #[error("{0} must be at most {1}")]
    TooLarge(&'static str, u64),
}

pub(crate) fn quoted(text: &str) -> String {
    text.chars().take(QUOTED_MAX).collect()
}

/// Checks the name of a stream or work queue. That of a tenant's is `$tenant/TENANT/NAME`.
///
/// # Errors
/// [`SyntaxError::Name`].
pub fn check_name(name: &str) -> Result<(), SyntaxError> {
    let local = local_name(name);
    let is_valid = local.len() <= SINK_NAME_BYTES_MAX
        && local.starts_with(|c: char| c.is_ascii_alphanumeric())
        && local.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-.".contains(&b));
    if is_valid { Ok(()) } else { Err(SyntaxError::Name(quoted(local))) }
}

fn local_name(global: &str) -> &str {
    tenant::split_name(global).map_or(global, |(_, local)| local)
}

/// Splits the name of a stream or work queue from the levels that follow it.
pub fn split_sink(text: &str) -> (&str, Option<&str>) {
    match local_name(text).split_once('/') {
        Some((_, rest)) => (&text[..text.len() - rest.len() - 1], Some(rest)),
        None => (text, None),
    }
}

/// A topic or filter of the stream or work queue `sink`, in the form that the clients of the sink's tenant use.
pub fn local_to_sink<'a>(sink: &str, global: &'a str) -> Cow<'a, str> {
    let local = tenant::split_name(sink).and_then(|_| tenant::split_topic(global));
    local.map_or(global.into(), |(_, local)| local)
}

/// Checks that a tenant's stream or work queue takes only that tenant's topics.
///
/// # Errors
/// [`SyntaxError::ForeignFilter`].
pub fn check_tenant_filters(name: &str, filters: &[Box<str>]) -> Result<(), SyntaxError> {
    let Some((own, _)) = tenant::split_name(name) else { return Ok(()) };
    match filters.iter().find(|filter| tenant::split_topic(filter).is_none_or(|(tenant, _)| tenant != own)) {
        Some(foreign) => Err(SyntaxError::ForeignFilter(quoted(foreign), own.to_owned())),
        None => Ok(()),
    }
}

/// Checks the filters whose messages a stream or work queue takes.
pub(crate) fn check_filters(filters: &[Box<str>]) -> Result<(), SyntaxError> {
    if !(1..=SINK_FILTERS_MAX).contains(&filters.len()) {
        return Err(SyntaxError::FilterCount(filters.len()));
    }
    for filter in filters {
        topic::valid_filter(filter, usize::MAX).map_err(|why| SyntaxError::Filter(quoted(filter), why))?;
        if tenant::split_topic(filter).map_or(filter.len(), |(_, local)| local.len()) > SINK_FILTER_BYTES_MAX
        {
            return Err(SyntaxError::LongFilter(quoted(filter)));
        }
        let first = topic::levels(filter).next().unwrap_or_default();
        if topic::is_reserved(filter) || ["$share", "$delayed", "$exclusive", "$events"].contains(&first) {
            return Err(SyntaxError::ReservedFilter(quoted(filter)));
        }
    }
    Ok(())
}

pub(crate) fn check_dedup_window(window_ms: Option<u64>) -> Result<(), SyntaxError> {
    const WHAT: &str = "the deduplication window in milliseconds";
    match window_ms {
        Some(0) => Err(SyntaxError::Zero(WHAT)),
        Some(ms) if ms > DEDUP_WINDOW_MAX_MS => Err(SyntaxError::TooLarge(WHAT, DEDUP_WINDOW_MAX_MS)),
        _ => Ok(()),
    }
}

/// The NAME of `$worker/NAME/#`.
pub fn worker_queue(filter: &str) -> Option<&str> {
    filter.strip_prefix(WORKER_PREFIX)?.strip_suffix("/#").filter(|name| check_name(name).is_ok())
}

/// Whether a subscription gets its messages from a stream or a work queue, and not from the topic index.
pub fn is_source(filter: &str) -> bool {
    is_of_stream(filter) || [QUEUE_PREFIX, WORKER_PREFIX].iter().any(|prefix| filter.starts_with(prefix))
}

/// Whether the filter begins with `$reader/` or `$stream/`.
pub fn is_of_stream(filter: &str) -> bool {
    filter.starts_with(READER_PREFIX) || filter.starts_with(STREAM_PREFIX)
}

/// Where a reader begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Start {
    Earliest,
    #[default]
    Latest,
    Offset(u64),
    /// The newest messages that match the reader's filter.
    Last(u64),
    /// Milliseconds before now.
    Ago(u64),
    /// Milliseconds since the Unix epoch.
    Time(u64),
}

impl FromStr for Start {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let start = match text.split_once(':') {
            None if text == "earliest" => Some(Self::Earliest),
            None if text == "latest" => Some(Self::Latest),
            Some(("offset", offset)) => number(offset).map(Self::Offset),
            Some(("last", count)) => number(count).map(Self::Last),
            Some(("ago", duration)) => duration_ms(duration).map(Self::Ago),
            _ => time_ms(text).map(Self::Time),
        };
        start.ok_or_else(|| SyntaxError::Start(quoted(text)))
    }
}

/// Where a read stops. Both bounds are exclusive, and the earlier one applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct End {
    pub before: Option<u64>,
    /// Milliseconds since the Unix epoch.
    pub until_ms: Option<u64>,
}

impl End {
    pub fn is_set(self) -> bool {
        self != Self::default()
    }

    /// Parses the TIME of `until:TIME`.
    ///
    /// # Errors
    /// [`SyntaxError::End`].
    pub fn parse_time(text: &str) -> Result<u64, SyntaxError> {
        time_ms(text).ok_or_else(|| SyntaxError::End(quoted(text)))
    }
}

/// Parses Unix time, an RFC 3339 time, or a date, which means midnight UTC.
fn time_ms(text: &str) -> Option<u64> {
    let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    unix_ms(text).or_else(|| {
        let time = parse(text).or_else(|| parse(&format!("{text}T00:00:00Z")))?;
        Some(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
    })
}

fn number(text: &str) -> Option<u64> {
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok())?
}

/// The length tells the unit. Other lengths are refused: a bare offset would silently replay everything.
fn unix_ms(text: &str) -> Option<u64> {
    match (number(text)?, text.len()) {
        (0, _) => Some(0),
        (seconds, 10) => Some(seconds * 1000),
        (ms, 13) => Some(ms),
        (us, 16) => Some(us / 1000),
        _ => None,
    }
}

/// Parses a duration such as `90s`, with one of the units `ms`, `s`, `m`, `h` and `d`.
pub fn duration_ms(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    number(digits)?.checked_mul(units.into_iter().find(|(name, _)| *name == unit)?.1)
}

/// `$reader/NAME[@OPTIONS]/#`, `$reader/NAME[@OPTIONS]/+/FILTER` or `$stream/NAME[@START][/FILTER]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamFilter<'a> {
    pub name: &'a str,
    /// Always set for a bounded read.
    pub start: Option<Start>,
    /// `None`: all messages of the stream.
    pub filter: Option<&'a str>,
    pub end: End,
    /// `$reader/NAME[@OPTIONS]`. `None` for `$stream`, which rewrites no topics and sends no notices.
    pub prefix: Option<&'a str>,
}

impl<'a> StreamFilter<'a> {
    /// Parses a valid topic filter. `None`: it is not [of a stream](is_of_stream).
    pub fn parse(whole: &'a str) -> Option<Result<Self, SyntaxError>> {
        let of_reader = whole.strip_prefix(READER_PREFIX);
        let rest = of_reader.or_else(|| whole.strip_prefix(STREAM_PREFIX))?;
        let (head, filter) = split_sink(rest);
        let (name, options) =
            head.split_once('@').map_or((head, None), |(name, options)| (name, Some(options)));
        let prefix = of_reader.map(|_| &whole[..READER_PREFIX.len() + head.len()]);
        let parse = || {
            check_name(name)?;
            let filter = match (prefix, filter) {
                (None, _) | (_, Some("#")) => filter,
                _ => Some(
                    filter.and_then(|filter| filter.strip_prefix("+/")).ok_or(SyntaxError::OffsetLevel)?,
                ),
            };
            if filter == Some("") {
                return Err(SyntaxError::Filter(String::new(), TopicError::Empty));
            }
            let (start, end) = match options {
                Some(options) if prefix.is_some() => reader_options(options)?,
                _ => (options.map(str::parse).transpose()?, End::default()),
            };
            Ok(Self { name, start, filter: filter.filter(|filter| *filter != "#"), end, prefix })
        };
        Some(parse())
    }

    /// Whether this is a valid `$reader` filter with an end.
    pub fn is_bounded(whole: &'a str) -> bool {
        matches!(Self::parse(whole), Some(Ok(parsed)) if parsed.end.is_set())
    }

    /// The filter of an unbounded `$reader`, without its options. A session has one subscription per slot.
    pub fn slot(whole: &'a str) -> Option<String> {
        let Self { name, filter, end, prefix, .. } = Self::parse(whole)?.ok()?;
        (prefix.is_some() && !end.is_set())
            .then(|| format!("{READER_PREFIX}{name}/+/{}", filter.unwrap_or("#")))
    }
}

fn reader_options(options: &str) -> Result<(Option<Start>, End), SyntaxError> {
    let (mut start, mut end) = (None, End::default());
    for option in options.split(',') {
        let is_repeated = match option.split_once(':') {
            Some(("before", offset)) => {
                end.before.replace(number(offset).ok_or_else(|| SyntaxError::End(quoted(option)))?).is_some()
            }
            Some(("until", time)) => end.until_ms.replace(End::parse_time(time)?).is_some(),
            _ => start.replace(option.parse::<Start>()?).is_some(),
        };
        if is_repeated || options.len() > OPTIONS_BYTES_MAX {
            return Err(SyntaxError::Options(quoted(options)));
        }
    }
    Ok((start.or(end.is_set().then_some(Start::Earliest)), end))
}

/// Client ids of sessions that nodes read themselves. No client can have them, and nobody is told of them.
pub const CONSUMER_PREFIX: &str = "$flow/";

/// What all topics of presence begin with.
pub const PRESENCE: &str = "$presence/";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_positions() {
        for (text, start) in [
            ("earliest", Start::Earliest),
            ("latest", Start::Latest),
            ("offset:17", Start::Offset(17)),
            ("last:50", Start::Last(50)),
            ("ago:10m", Start::Ago(600_000)),
            ("ago:250ms", Start::Ago(250)),
            ("2027-01-15T08:00:00.5Z", Start::Time(1_800_000_000_500)),
            ("2027-01-15T03:00:00-05:00", Start::Time(1_800_000_000_000)),
            ("2027-01-15", Start::Time(1_799_971_200_000)),
            ("1800000000", Start::Time(1_800_000_000_000)),
            ("1800000000001", Start::Time(1_800_000_000_001)),
            ("1800000000001999", Start::Time(1_800_000_000_001)),
            ("0", Start::Time(0)),
        ] {
            assert_eq!(text.parse(), Ok(start), "{text}");
        }
        let huge = "ago:18446744073709551615d";
        for wrong in
            ["", "17", "first", "offset:", "offset:+1", "last:-1", "ago:10", "ago:m", huge, "2027-02-30"]
        {
            assert_eq!(wrong.parse::<Start>(), Err(SyntaxError::Start(wrong.to_owned())));
        }
    }

    #[test]
    fn stream_filters() {
        let parsed = |name, start, filter| {
            Some(Ok(StreamFilter { name, start, filter, end: End::default(), prefix: None }))
        };
        assert_eq!(StreamFilter::parse("$stream/chat"), parsed("chat", None, None));
        assert_eq!(StreamFilter::parse("$stream/chat/#"), parsed("chat", None, None));
        assert_eq!(
            StreamFilter::parse("$stream/chat@last:50/chat/a@b/+"),
            parsed("chat", Some(Start::Last(50)), Some("chat/a@b/+"))
        );
        assert_eq!(StreamFilter::parse("$streams/chat"), None);
        for wrong in ["$stream/", "$stream/#", "$stream/+/a", "$stream/chat/", "$stream/chat@", "$stream/a b"]
        {
            assert!(matches!(StreamFilter::parse(wrong), Some(Err(_))), "{wrong}");
        }
    }

    #[test]
    fn reader_filters() {
        let parse = |whole| StreamFilter::parse(whole).expect("a reader");
        let page = StreamFilter {
            name: "chat",
            start: Some(Start::Last(50)),
            filter: Some("chat/+/7"),
            end: End { before: Some(1200), until_ms: None },
            prefix: Some("$reader/chat@before:1200,last:50"),
        };
        assert_eq!(parse("$reader/chat@before:1200,last:50/+/chat/+/7"), Ok(page));
        let day = parse("$reader/chat@until:2027-01-15/#").expect("valid");
        assert_eq!((day.start, day.end.until_ms), (Some(Start::Earliest), Some(1_799_971_200_000)));

        for wrong in ["$reader/chat", "$reader/chat/+", "$reader/chat/chat/#", "$reader/chat/7/#"] {
            assert_eq!(parse(wrong), Err(SyntaxError::OffsetLevel), "{wrong}");
        }
        let long = format!("$reader/chat@offset:{}/#", "0".repeat(OPTIONS_BYTES_MAX));
        for wrong in ["$reader/chat@earliest,last:1/#", "$reader/chat@before:1,before:2/#", &long] {
            assert!(matches!(parse(wrong), Err(SyntaxError::Options(_))), "{wrong}");
        }
        for wrong in ["$reader/chat@before:x/#", "$reader/chat@until:ago:1h/#"] {
            assert!(matches!(parse(wrong), Err(SyntaxError::End(_))), "{wrong}");
        }
        assert!(matches!(parse("$stream/chat@before:1"), Err(SyntaxError::Start(_))));
    }

    #[test]
    fn the_name_of_a_tenants_sink_spans_three_levels() {
        let parsed = StreamFilter::parse("$reader/$tenant/a/chat@last:5/+/$tenant/a/room/+");
        let expected = StreamFilter {
            name: "$tenant/a/chat",
            start: Some(Start::Last(5)),
            filter: Some("$tenant/a/room/+"),
            end: End::default(),
            prefix: Some("$reader/$tenant/a/chat@last:5"),
        };
        assert_eq!(parsed, Some(Ok(expected)));
        assert_eq!(worker_queue("$worker/$tenant/a/jobs/#"), Some("$tenant/a/jobs"));
        assert_eq!(check_name(&format!("$tenant/a/{}", "x".repeat(SINK_NAME_BYTES_MAX))), Ok(()));
        for wrong in ["$tenant/a", "$tenant/a/", "$tenant/+/x", "$tenant/a/x/y", "$tenant/a/flow:x"] {
            assert!(check_name(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_tenants_sink_takes_only_its_tenants_topics() {
        let check = |name, filter: &str| check_tenant_filters(name, &["$tenant/a/x".into(), filter.into()]);
        for own in ["$tenant/a/#", "$aws/$tenant/a/+"] {
            assert_eq!(check("$tenant/a/s", own), Ok(()), "{own}");
        }
        for foreign in ["#", "x", "$tenant/#", "$tenant/+/x", "$tenant/ab/x", "$tenant/a", "+/$tenant/a/x"] {
            assert!(check("$tenant/a/s", foreign).is_err(), "{foreign}");
            assert_eq!(check("s", foreign), Ok(()), "{foreign}");
        }
    }

    #[test]
    fn only_unbounded_readers_of_the_same_messages_share_a_slot() {
        let slot = StreamFilter::slot;
        assert_eq!(slot("$reader/chat@offset:7/#"), slot("$reader/chat/+/#"));
        assert_ne!(slot("$reader/chat/+/a"), slot("$reader/chat/+/b"));
        assert_ne!(slot("$reader/chat/#"), slot("$reader/chat2/#"));
        assert_eq!((slot("$reader/chat@before:7/#"), slot("$stream/chat@offset:7")), (None, None));
    }

    #[test]
    fn filters_that_nobody_publishes_to_are_refused() {
        assert_eq!(check_filters(&["#".into(), "$aws/things/+".into()]), Ok(()));
        for wrong in ["", "a/#/b", "$SYS/#", "$share/g/a", "$stream/a", "$queue/a", "$delayed/1/a"] {
            assert!(check_filters(&[wrong.into()]).is_err(), "{wrong}");
        }
        assert_eq!(check_filters(&[]), Err(SyntaxError::FilterCount(0)));
    }
}
