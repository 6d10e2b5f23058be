//! `rookery stream …`

use std::time::Duration;

use api::messages::Purged;
use api::streams::{
    PurgeRequest, ReaderList, StreamInfo, StreamList, StreamMessage, StreamMessagePage, StreamRequest,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::args::{Format, StreamCommand};
use super::backup::shown_time;
use super::client::{Api, escape};
use super::exit::{Exit, Failure};
use super::listing::{PAGE, ensure_complete, query};
use super::sinks::describe_duplicates;
use super::{out, retained, units};

const STREAMS: &str = "/api/v1/streams";
/// A selective purge may scan the whole stream.
const PURGE_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

/// A stream with its readers.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct StreamDetails {
    stream: StreamInfo,
    #[serde(flatten)]
    readers: ReaderList,
}

pub async fn run(command: StreamCommand, format: Format) -> Result<(), Failure> {
    match command {
        StreamCommand::Add {
            api,
            name,
            filters,
            max_age,
            max_bytes,
            max_per_topic,
            dedup_window,
            replace,
            yes,
        } => {
            let (api, path) = (Api::new(api.api), path(&name));
            let request = StreamRequest {
                name: Some(name),
                filters,
                max_age_ms: max_age.0,
                max_bytes: max_bytes.0,
                max_per_topic: max_per_topic.0,
                dedup_window_ms: dedup_window.0,
            };
            if replace && out::will_prompt(yes) {
                match api.get(&path).await {
                    Err(failure) if failure.exit == Exit::NotFound => {}
                    old => retention_question(&old?, &request)
                        .map_or(Ok(()), |question| out::confirm(&question, yes))?,
                }
            }
            let stream: StreamInfo =
                if replace { api.put(&path, &request).await? } else { api.post(STREAMS, &request).await? };
            let (name, filters) = (&stream.name, out::printable(&stream.filters.join(", ")));
            out::say(&format!(
                "the stream {name} records {filters}; subscribe to $reader/{name}@earliest/# to replay it"
            ));
            out::done(format, &stream)
        }
        StreamCommand::Ls(api) => {
            let StreamList { streams } = Api::new(api.api).get(STREAMS).await?;
            out::show(format, &streams, |streams| table(streams))
        }
        StreamCommand::Show { api, name } => {
            let (api, path) = (Api::new(api.api), path(&name));
            let stream = api.get(&path).await?;
            let readers = api.get(&format!("{path}/readers?limit={PAGE}")).await?;
            let details = StreamDetails { stream, readers };
            out::show(format, &details, describe)?;
            ensure_complete(&details.readers.unanswered)
        }
        StreamCommand::Read { api, name, from, before, until, filter, limit } => {
            let before = before.map(|offset| offset.to_string());
            let selection =
                [("before", before.as_deref()), ("until", until.as_deref()), ("filter", filter.as_deref())];
            read(&Api::new(api.api), &name, from, &selection, limit, format).await
        }
        StreamCommand::Purge { api, name, filter, publisher, offset, yes } => {
            let api = Api::new(api.api);
            let purged: Purged = if filter.is_some() || publisher.is_some() || offset.is_some() {
                purge_selected(api, &name, PurgeRequest { filter, publisher, offset, dry_run: false }, yes)
                    .await?
            } else {
                confirm(&api, &name, "Purge", yes).await?;
                api.delete(&format!("{}/messages", path(&name))).await?
            };
            out::say(&format!("messages discarded: {}", purged.purged));
            out::done(format, &purged)
        }
        StreamCommand::Rm { api, name, yes } => {
            let api = Api::new(api.api);
            confirm(&api, &name, "Remove", yes).await?;
            let Purged { purged } = api.delete(&path(&name)).await?;
            out::say(&format!("removed the stream {name}; messages discarded: {purged}"));
            out::done(format, &out::Removed { removed: name })
        }
    }
}

fn path(name: &str) -> String {
    format!("{STREAMS}/{}", escape(name))
}

async fn purge_selected(api: Api, name: &str, request: PurgeRequest, yes: bool) -> Result<Purged, Failure> {
    let (api, path) = (api.with_timeout(PURGE_TIMEOUT), format!("{}/purge", path(name)));
    // Counting reads as much as purging does.
    if out::will_prompt(yes) {
        let Purged { purged } = api.post(&path, &PurgeRequest { dry_run: true, ..request.clone() }).await?;
        let name = out::printable(name);
        out::confirm(&format!("Purge the stream {name}, discarding the matching messages ({purged})?"), yes)?;
    }
    api.post(&path, &request).await
}

/// Fails without a prompt if there is no such stream.
async fn confirm(api: &Api, name: &str, action: &str, yes: bool) -> Result<(), Failure> {
    let StreamInfo { name, messages, .. } = api.get(&path(name)).await?;
    out::confirm(&format!("{action} the stream {name}, discarding its messages ({messages})?"), yes)
}

fn retention_question(old: &StreamInfo, new: &StreamRequest) -> Option<String> {
    let loss = retention_loss(old, new)?;
    Some(format!("Lower the retention of the stream {}, discarding {loss}?", old.name))
}

/// Describes the stored messages that only the old retention keeps, if there are any.
pub(super) fn retention_loss(old: &StreamInfo, new: &StreamRequest) -> Option<String> {
    let lowered = |new: Option<u64>, old: Option<u64>| new.filter(|new| old.is_none_or(|old| *new < old));
    // The age may not be known yet.
    let is_too_old = |max: &u64| old.messages > 0 && old.oldest_age_ms.is_none_or(|age| age >= *max);
    let by_age = lowered(new.max_age_ms, old.max_age_ms).filter(is_too_old);
    let by_size = lowered(new.max_bytes, old.max_bytes).filter(|max| old.bytes > *max);
    let by_age = by_age.map(|max| format!("older than {}", units::duration(max)));
    let by_size = by_size.map(|max| format!("beyond the newest {} of {} bytes", max, old.bytes));
    let by_topic = lowered(new.max_per_topic, old.max_per_topic).filter(|max| old.messages > *max);
    let by_topic = by_topic.map(|max| format!("beyond the newest {max} of their topic"));
    let losses: Vec<String> = by_age.into_iter().chain(by_size).chain(by_topic).collect();
    (!losses.is_empty())
        .then(|| format!("those of its messages ({}) that are {}", old.messages, losses.join(" or ")))
}

/// Prints each page as it arrives: a stream may be larger than memory.
async fn read(
    api: &Api,
    name: &str,
    mut start: String,
    selection: &[(&str, Option<&str>)],
    limit: u64,
    format: Format,
) -> Result<(), Failure> {
    let (path, mut left) = (format!("{}/messages", path(name)), if limit == 0 { u64::MAX } else { limit });
    loop {
        let wanted = left.min(PAGE as u64).to_string();
        let parameters = [&[("start", Some(&*start)), ("limit", Some(&*wanted))][..], selection].concat();
        let page: StreamMessagePage = api.get(&query(&path, &parameters)).await?;
        let lines = page.messages.iter().map(|message| out::rendered(format, message, line));
        if out::write(lines.collect::<Result<String, _>>()?.as_bytes())?.is_break() || page.end {
            return Ok(());
        }
        (start, left) =
            (format!("offset:{}", page.next_offset), left.saturating_sub(page.messages.len() as u64));
        if left == 0 {
            out::say(&format!("stopped after {limit}; continue with --from {start}, or use --limit 0"));
            return Ok(());
        }
    }
}

fn line(message: &StreamMessage) -> String {
    let payload =
        retained::decode(&message.payload_base64).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let payload =
        payload.map_or_else(|| format!("base64:{}", message.payload_base64), |text| out::escaped(&text));
    let (time, topic) = (shown_time(message.timestamp_ms), out::printable(&message.topic));
    format!("{} {time} {topic} {payload}\n", message.offset)
}

fn table(streams: &[StreamInfo]) -> String {
    let rows = streams.iter().map(|stream| {
        [
            stream.name.clone(),
            stream.messages.to_string(),
            stream.bytes.to_string(),
            units::age(stream.oldest_age_ms),
            units::limit(stream.max_age_ms, units::duration),
            units::limit(stream.max_bytes, units::size),
            stream.filters.join(", "),
        ]
    });
    out::listing(["STREAM", "MESSAGES", "BYTES", "OLDEST", "MAX-AGE", "MAX-BYTES", "FILTERS"], rows)
}

fn describe(StreamDetails { stream, readers }: &StreamDetails) -> String {
    let fields = out::fields([
        ("stream", stream.name.clone()),
        ("filters", stream.filters.join(", ")),
        ("max age", units::limit(stream.max_age_ms, units::duration)),
        ("max bytes", units::limit(stream.max_bytes, units::size)),
        ("max per topic", units::limit(stream.max_per_topic, |count| count.to_string())),
        ("dedup window", units::limit(stream.dedup_window_ms, units::duration)),
        ("messages", stream.messages.to_string()),
        ("bytes", stream.bytes.to_string()),
        ("first offset", stream.first_offset.to_string()),
        ("next offset", stream.next_offset.to_string()),
        ("oldest", units::age(stream.oldest_age_ms)),
        ("duplicates", describe_duplicates(stream.duplicates, stream.dedup_evictions)),
        ("readers", readers.total.to_string()),
    ]);
    if readers.readers.is_empty() {
        return fields;
    }
    let rows = readers.readers.iter().map(|reader| {
        [
            reader.client_id.clone(),
            reader.lag.to_string(),
            reader.offset.map(|offset| offset.to_string()).unwrap_or_default(),
            reader.node.clone().unwrap_or_else(|| "offline".to_owned()),
            if reader.persistent { "persistent" } else { "clean" }.to_owned(),
            reader.filter.clone(),
        ]
    });
    format!("{fields}\n{}", out::table(["CLIENT", "LAG", "OFFSET", "NODE", "SESSION", "FILTER"], rows))
}

#[cfg(test)]
mod tests {
    use api::streams::ReaderInfo;
    use clap::Parser as _;
    use state::StreamConfig;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn the_default_retention_is_the_servers() {
        let cli = Cli::parse_from(["rookery", "stream", "add", "s", "a"]);
        let Command::Stream(StreamCommand::Add { max_age, max_bytes, .. }) = cli.command else { panic!() };
        let config = StreamConfig::new(Vec::new());
        assert_eq!((max_age.0, max_bytes.0), (config.max_age_ms, config.max_bytes));
    }

    #[test]
    fn only_a_retention_that_cuts_stored_messages_needs_confirmation() {
        let old = StreamInfo { messages: 3, bytes: 90, oldest_age_ms: Some(5_000), ..StreamInfo::default() };
        let unlimited: StreamRequest =
            serde_json::from_str(r#"{"filters": [], "max_age_ms": null}"#).expect("valid");
        let asks = |old: &StreamInfo, max_age_ms, max_bytes| {
            retention_question(old, &StreamRequest { max_age_ms, max_bytes, ..unlimited.clone() }).is_some()
        };
        let asks_per_topic = |old: &StreamInfo, max| {
            retention_question(old, &StreamRequest { max_per_topic: Some(max), ..unlimited.clone() })
                .is_some()
        };
        assert!(asks_per_topic(&old, 2) && !asks_per_topic(&old, 3));
        assert!(!asks_per_topic(&StreamInfo { max_per_topic: Some(2), ..old.clone() }, 2), "unchanged");
        assert!(asks(&old, Some(4_000), None) && asks(&old, None, Some(89)));
        assert!(!asks(&old, None, None) && !asks(&old, Some(6_000), Some(90)));
        assert!(asks(&StreamInfo { oldest_age_ms: None, ..old.clone() }, Some(6_000), None));
        assert!(!asks(&StreamInfo { max_age_ms: Some(4_000), ..old }, Some(4_000), None), "unchanged");
    }

    #[test]
    fn text_from_clients_cannot_end_a_line() {
        let message = |payload: &str| StreamMessage {
            offset: 7,
            topic: "a\nb".to_owned(),
            payload_base64: payload.to_owned(),
            ..StreamMessage::default()
        };
        assert_eq!(line(&message("eAp5")), "7 1970-01-01T00:00:00Z a\\nb x\\ny\n");
        assert!(line(&message("/w==")).ends_with(" base64:/w==\n"));
        let reader =
            ReaderInfo { client_id: "c\n".to_owned(), filter: "f\n".to_owned(), ..ReaderInfo::default() };
        let details = StreamDetails {
            stream: StreamInfo { filters: vec!["a\n".to_owned()], ..StreamInfo::default() },
            readers: ReaderList { readers: vec![reader], total: 1, unanswered: Vec::new() },
        };
        assert_eq!(describe(&details).lines().count(), 16);
    }
}
