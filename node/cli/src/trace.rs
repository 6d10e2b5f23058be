//! `rookery trace …`

use std::time::Duration;

use api::traces::{TraceInfo, TraceList, TracePage, TraceRequest};
use clap::ValueEnum as _;
use serde_json::json;

use super::args::{Format, TraceCommand};
use super::client::{Api, escape};
use super::exit::Failure;
use super::{out, units};

/// How often `--follow` polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub async fn run(command: TraceCommand, format: Format) -> Result<(), Failure> {
    match command {
        TraceCommand::Start { api, kind, value, lasting, name, payload } => {
            let kind = kind.to_possible_value().map_or_else(String::new, |kind| kind.get_name().to_owned());
            let for_s = lasting.as_secs();
            let request = TraceRequest { kind, value, name, for_s, payload_bytes: payload };
            let info: TraceInfo = Api::new(api.api).post("/api/v1/traces", &request).await?;
            warn_of(&info.unreached, "the trace starts there once they are reachable");
            out::say(&format!("view it with: rookery trace show {} --follow", info.name));
            out::show(format, &info, |info| table(std::slice::from_ref(info)))
        }
        TraceCommand::Ls { api } => {
            let list: TraceList = Api::new(api.api).get("/api/v1/traces").await?;
            out::show(format, &list.traces, |traces| table(traces))
        }
        TraceCommand::Show { api, name, follow } => show(&Api::new(api.api), &name, follow, format).await,
        TraceCommand::Stop { api, name } => {
            let info: TraceInfo = Api::new(api.api).post(&path(&name, "/stop"), &json!({})).await?;
            warn_of(&info.unreached, "the trace stops there once they are reachable, or when it expires");
            out::show(format, &info, |info| table(std::slice::from_ref(info)))
        }
        TraceCommand::Rm { api, name } => {
            Api::new(api.api).delete::<()>(&path(&name, "")).await?;
            out::say(&format!("stopped {} and deleted its events", out::printable(&name)));
            out::done(format, &out::Removed { removed: name })
        }
    }
}

fn path(name: &str, below: &str) -> String {
    format!("/api/v1/traces/{}{below}", escape(name))
}

fn warn_of(unreached: &[String], what: &str) {
    if !unreached.is_empty() {
        out::say(&format!("no response from {}: {what}", unreached.join(", ")));
    }
}

/// Prints one line for each line of the trace, as JSON too: a trace may be long, and is read while it grows.
async fn show(api: &Api, name: &str, follow: bool, format: Format) -> Result<(), Failure> {
    let (mut cursor, mut unreached) = (String::new(), Vec::new());
    loop {
        let page: TracePage = api.get(&path(name, &format!("/lines{cursor}"))).await?;
        if page.unreached != unreached {
            warn_of(&page.unreached, "their events are missing");
            unreached = page.unreached;
        }
        let mut text = String::new();
        for line in &page.lines {
            text.push_str(&out::rendered(format, line, |line| out::printable(&line.to_string()) + "\n")?);
        }
        if out::write(text.as_bytes())?.is_break() {
            return Ok(());
        }
        cursor = format!("?cursor={}", escape(&page.next));
        match (page.more, follow && page.running) {
            (true, _) => {}
            (false, true) => tokio::time::sleep(POLL_INTERVAL).await,
            (false, false) => return Ok(()),
        }
    }
}

fn table(traces: &[TraceInfo]) -> String {
    let rows = traces.iter().map(|trace| {
        let state = if trace.running { "ends" } else { "ended, removed" };
        let traced = format!("{} {}", trace.kind, trace.value);
        [trace.name.clone(), traced, format!("{state} {}", units::remaining(trace.left_s))]
    });
    out::table(["NAME", "TRACES", "STATE"], rows)
}
