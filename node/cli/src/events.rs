//! `rookery events` and `rookery alarms`

use api::events::{Event, EventKind, EventList, sentence};
use util::env;

use crate::args::{ApiArgs, EventFilterArgs, Format, NodeArgs};
use crate::backup::shown_time;
use crate::client::Api;
use crate::exit::Failure;
use crate::listing::{ensure_complete, query};
use crate::{out, units};

pub async fn events(
    api: ApiArgs,
    filter: EventFilterArgs,
    kind: Option<String>,
    format: Format,
) -> Result<(), Failure> {
    search(&Api::new(api.api), filter, kind.as_deref(), format, event_table).await
}

pub async fn alarms(node: NodeArgs, filter: EventFilterArgs, format: Format) -> Result<(), Failure> {
    search(&Api::new(node), filter, Some("alarm"), format, alarm_table).await
}

async fn search(
    api: &Api,
    filter: EventFilterArgs,
    kind: Option<&str>,
    format: Format,
    table: fn(&EventList) -> String,
) -> Result<(), Failure> {
    let (words, limit) = (filter.words.join(" "), filter.limit.to_string());
    let since_s = filter.since.map(|since| since.as_secs().to_string());
    let parameters = [
        ("search", Some(&*words)),
        ("kind", kind),
        ("since_s", since_s.as_deref()),
        ("limit", Some(&*limit)),
    ];
    let list: EventList = api.get(&query("/api/v1/events", &parameters)).await?;
    out::show(format, &list, table)?;
    if list.truncated {
        out::say("more entries match: add a search word, or raise --limit");
    }
    ensure_complete(&list.unanswered)
}

fn event_table(list: &EventList) -> String {
    let rows = list.events.iter().map(|event| {
        let Event { kind, action, subject, user, address, count, last_ms, .. } = event.clone();
        let details = sentence(event, quantity).unwrap_or_else(|| details(event));
        let age = units::age(Some(env::wall_ms().saturating_sub(last_ms)));
        [age, count.to_string(), format!("{kind:?}").to_lowercase(), action, subject, user, address, details]
    });
    out::table(["AGE", "COUNT", "KIND", "ACTION", "SUBJECT", "USER", "ADDRESS", "DETAILS"], rows)
}

fn details(Event { kind, topics, text, error, active, .. }: &Event) -> String {
    let mut details = if topics.is_empty() { text.clone() } else { format!("{}: {text}", topics.join(", ")) };
    if !error.is_empty() {
        details += &format!(" failed: {error}");
    }
    if *kind == EventKind::Alarm && !active {
        details += " (cleared)";
    }
    details
}

/// Formats an argument of an administrative action in the unit that its name ends in.
fn quantity(name: &str, value: u64) -> String {
    match name {
        "until_ms" => shown_time(value),
        _ if name.ends_with("bytes") => units::size(value),
        _ if name.ends_with("_ms") => units::duration(value),
        _ if name.ends_with("_s") && !name.ends_with("_per_s") => {
            units::duration(value.saturating_mul(1_000))
        }
        _ => value.to_string(),
    }
}

fn alarm_table(list: &EventList) -> String {
    let rows = list.events.iter().map(|alarm| {
        let state = if alarm.active { "active" } else { "cleared" };
        let duration = units::age(Some(alarm.last_ms.saturating_sub(alarm.first_ms)));
        [
            state.to_owned(),
            shown_time(alarm.first_ms),
            duration,
            alarm.action.clone(),
            alarm.nodes.join(","),
            alarm.text.clone(),
        ]
    });
    out::table(["STATE", "RAISED", "DURATION", "CODE", "SEEN BY", "DETAILS"], rows)
}
