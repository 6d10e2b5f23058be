//! `rookery flow …`

pub mod bridge;
mod samples;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use api::flows::{FlowDetails, FlowInfo, FlowsImported, ReportedDefinition};
use flows::{Definition, FlowStatus, FullQueuePolicy, Guarantee};
use util::env;

use super::args::{FlowCommand, FlowOptions, FlowOrigin, Format, Promise};
use super::client::{Api, escape};
use super::exit::{Exit, Failure};
use super::listing::{ensure_complete, list, query};
use super::{input, out};

pub(super) const FILE: &str = "/api/v1/flows.toml";
/// The field of a definition in which a newer node may report an unknown value.
const GUARANTEE: &str = "guarantee";

pub async fn run(command: FlowCommand, format: Format) -> Result<(), Failure> {
    match command {
        FlowCommand::Ls(api) => {
            let listing = list::<FlowInfo>(&Api::new(api.api), &query("/api/v1/flows", &[]), 0).await?;
            out::show(format, &listing.items, |flows| table(flows))?;
            listing.ensure_complete()
        }
        FlowCommand::Show { api, name } => {
            let details: FlowDetails = Api::new(api.api).get(&path(&name)).await?;
            warn(&details.warnings);
            out::show(format, &details, describe)?;
            ensure_complete(&details.unanswered)
        }
        FlowCommand::Add { api, name, sql, to, origin, options, paused } => {
            let mut definition = Definition { sql, to, paused, ..Definition::default() };
            change(&mut definition, None, None, options);
            take_from(&mut definition, origin);
            put(&Api::new(api.api), &name, 0, &definition.into(), format).await
        }
        FlowCommand::Set { api, name, sql, to, origin, options, yes } => {
            let api = Api::new(api.api);
            let (revision, mut definition) = match api.get::<FlowDetails>(&path(&name)).await {
                Ok(details) => {
                    let waiting = details.status.map_or(0, |status| status.waiting);
                    if waiting > 0 && sql.as_ref().is_some_and(|sql| *sql != details.definition.known.sql) {
                        let question = format!(
                            "Change the flow {name}, discarding those of its waiting messages ({waiting}) that the \
                             new statement does not select?"
                        );
                        out::confirm(&question, yes)?;
                    }
                    (details.revision, details.definition)
                }
                Err(failure) if failure.exit == Exit::NotFound && sql.is_some() && to.is_some() => {
                    (0, ReportedDefinition::default())
                }
                Err(failure) => return Err(failure),
            };
            if options.guarantee.is_some() {
                definition.unknown.remove(GUARANTEE);
            }
            change(&mut definition.known, sql, to, options);
            take_from(&mut definition.known, origin);
            put(&api, &name, revision, &definition, format).await
        }
        FlowCommand::Rm { api, name, yes } => {
            let api = Api::new(api.api);
            let details = match api.get::<FlowDetails>(&path(&name)).await {
                Err(failure) if failure.exit == Exit::NotFound => return Err(failure),
                // A definition that this release cannot read can still be removed.
                details => details.ok(),
            };
            out::confirm(&removal_question(&name, details.as_ref()), yes)?;
            let status = details.and_then(|details| details.status);
            api.delete::<()>(&path(&name)).await?;
            if let Some(FlowStatus { waiting, dead_letters, .. }) =
                status.filter(|s| s.waiting + s.dead_letters > 0)
            {
                warn(&[format!("discarded {waiting} waiting messages and {dead_letters} dead letters")]);
            }
            out::say(&format!("removed {}", out::printable(&name)));
            out::done(format, &out::Removed { removed: name })
        }
        FlowCommand::Test { api, flow, file, topic, payload, client_id, to, options } => {
            let api = Api::new(api.api);
            let tested = samples::Tested::new(&api, flow, to, options).await?;
            match (file, topic) {
                (Some(file), _) => tested.with_file(&api, &file, format).await,
                (None, topic) => {
                    let topic = topic.unwrap_or_default();
                    tested.with_message(&api, topic, payload, client_id.unwrap_or_default(), format).await
                }
            }
        }
        FlowCommand::Pause { api, name } => act(&Api::new(api.api), &name, "pause", format).await,
        FlowCommand::Resume { api, name } => act(&Api::new(api.api), &name, "resume", format).await,
        FlowCommand::Export(api) => {
            let text = Api::new(api.api).get_text(FILE).await?;
            out::file(format, "a file of flows", &text)
        }
        FlowCommand::Import { api, file, prune, dry_run, yes } => {
            let (api, text) = (Api::new(api.api), input::text(&file)?);
            let import = async |dry_run: bool| {
                let path = format!("{FILE}?prune={prune}&dry_run={dry_run}");
                api.put_text::<FlowsImported>(&path, text.clone()).await.map_err(|failure| {
                    let message = failure.message.lines().map(|line| format!("{}: {line}", file.display()));
                    Failure { message: message.collect::<Vec<_>>().join("\n"), ..failure }
                })
            };
            if !dry_run
                && out::will_prompt(yes)
                && let Some(question) = import_question(&import(true).await?)
            {
                out::confirm(&question, yes)?;
            }
            let imported = import(dry_run).await?;
            if imported.discarded > 0 {
                let verb = if dry_run { "would discard" } else { "discarded" };
                warn(&[format!(
                    "{verb} {} waiting messages and dead letters of removed flows",
                    imported.discarded
                )]);
            }
            out::show(format, &imported, changes)
        }
    }
}

pub(super) fn path(name: &str) -> String {
    format!("/api/v1/flows/{}", escape(name))
}

fn removal_question(name: &str, details: Option<&FlowDetails>) -> String {
    let name = out::printable(name);
    let Some(FlowDetails { status: Some(status), unanswered, .. }) = details else {
        return format!("Remove the flow {name}, discarding all its waiting messages and dead letters?");
    };
    let at_least = if unanswered.is_empty() { "" } else { "at least " };
    format!(
        "Remove the flow {name}, discarding its waiting messages ({at_least}{}) and dead letters ({})?",
        status.waiting, status.dead_letters
    )
}

/// `None`: the import cannot discard anything.
fn import_question(FlowsImported { removed, discarded, reevaluated, .. }: &FlowsImported) -> Option<String> {
    let mut losses = Vec::new();
    if !removed.is_empty() {
        let names = out::printable(&removed.join(", "));
        losses.push(format!("removes {names}, discarding waiting messages and dead letters ({discarded})"));
    }
    if *reevaluated > 0 {
        losses.push(format!(
            "changes statements, discarding those of their waiting messages ({reevaluated}) that they no longer select"
        ));
    }
    (!losses.is_empty()).then(|| format!("The import {}. Continue?", losses.join(", and ")))
}

/// Changes what is given.
fn change(definition: &mut Definition, sql: Option<String>, to: Option<String>, options: FlowOptions) {
    if let Some(sql) = sql {
        definition.sql = sql;
    }
    if let Some(to) = to {
        if !is_same_kind(&to, &definition.to) {
            definition.with.clear();
        }
        definition.to = to;
    }
    let FlowOptions { with, guarantee, order_by, dead_letters, .. } = options;
    set_options(&mut definition.with, with);
    if let Some(guarantee) = guarantee {
        definition.guarantee = match guarantee {
            Promise::Node => Guarantee::Node,
            Promise::Cluster => Guarantee::Cluster,
        };
    }
    let set = |part: &mut Option<String>, given: Option<String>| {
        if let Some(given) = given {
            *part = Some(given).filter(|text| !text.is_empty());
        }
    };
    set(&mut definition.order_by, order_by);
    set(&mut definition.dead_letters, dead_letters);
    definition.rebirth = options.rebirth.unwrap_or(definition.rebirth);
    definition.when_full = options.when_full.map(FullQueuePolicy::from).or(definition.when_full);
    definition.dedup_window_ms = options.dedup_window.map_or(definition.dedup_window_ms, |window| window.0);
    definition.expiry = options.expiry.unwrap_or(definition.expiry);
    set(&mut definition.status_topic, options.status_topic);
    definition.allow_literal_secrets =
        options.allow_literal_secrets.unwrap_or(definition.allow_literal_secrets);
}

/// Changes where the messages come from, if that is given.
fn take_from(definition: &mut Definition, FlowOrigin { from, from_with }: FlowOrigin) {
    if let Some(from) = from {
        if !definition.from.as_ref().is_some_and(|old| is_same_kind(&from, old)) {
            definition.from_with.clear();
        }
        definition.from = Some(from).filter(|url| !url.is_empty());
    }
    set_options(&mut definition.from_with, from_with);
}

fn is_same_kind(one: &str, other: &str) -> bool {
    let scheme = |url: &str| url.split(':').next().map(str::to_owned);
    scheme(one) == scheme(other)
}

fn set_options(options: &mut BTreeMap<String, String>, given: Vec<(String, String)>) {
    for (name, value) in given {
        if value.is_empty() {
            options.remove(&name);
        } else {
            options.insert(name, value);
        }
    }
}

/// `revision`: what the flow must have now; 0: there must be none.
async fn put(
    api: &Api,
    name: &str,
    revision: u64,
    definition: &ReportedDefinition,
    format: Format,
) -> Result<(), Failure> {
    let set = api.put(&format!("{}?revision={revision}", path(name)), definition).await;
    let details: FlowDetails = set.map_err(|failure| pointed(failure, &definition.known.sql))?;
    warn(&details.warnings);
    out::show(format, &details, describe)
}

async fn act(api: &Api, name: &str, action: &str, format: Format) -> Result<(), Failure> {
    let details: FlowDetails = api.post(&format!("{}/{action}", path(name)), &()).await?;
    out::show(format, &details, describe)
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| out::say(&format!("warning: {}", out::escaped(warning))));
}

/// Adds the line of the statement that an error is about, with a caret below the place.
fn pointed(failure: Failure, sql: &str) -> Failure {
    let Some((_, at)) = failure.place.as_ref().filter(|(field, _)| field == "sql") else { return failure };
    let at = sql.floor_char_boundary(usize::try_from(*at).unwrap_or(usize::MAX));
    let start = sql[..at].rfind('\n').map_or(0, |end| end + 1);
    let line = sql[start..].lines().next().unwrap_or_default().replace(char::is_control, " ");
    let before = " ".repeat(sql[start..at].chars().count());
    Failure { message: format!("{}\n  {line}\n  {before}^", failure.message), ..failure }
}

/// The counters of a flow, for a table.
fn counters(status: Option<&FlowStatus>) -> [String; 8] {
    let Some(status) = status else { return Default::default() };
    let FlowStatus { received, matched, sent, failed, dropped, waiting, oldest_ms, last_error_at_ms, .. } =
        status;
    let age = match last_error_at_ms {
        0 => String::new(),
        at_ms => format!("{} s ago", env::wall_ms().saturating_sub(*at_ms) / 1_000),
    };
    let oldest = if *waiting == 0 { String::new() } else { format!("{} s", oldest_ms / 1_000) };
    let [received, matched, sent, failed, dropped, waiting] =
        [received, matched, sent, failed, dropped, waiting].map(u64::to_string);
    [received, matched, sent, waiting, oldest, failed, dropped, age]
}

/// The dashboard uses the same thresholds.
fn state_of(status: &FlowStatus, now_ms: u64) -> &'static str {
    const SLOW_MS: u64 = 5_000;
    const RECENT_ERROR_MS: u64 = 600_000;
    if status.waiting == 0 || status.oldest_ms <= SLOW_MS {
        "running"
    } else if now_ms < status.last_error_at_ms + RECENT_ERROR_MS {
        "stalled"
    } else {
        "lagging"
    }
}

fn table(flows: &[FlowInfo]) -> String {
    let rows = flows.iter().map(|flow| {
        let state = match (flow.paused, &flow.status) {
            (true, _) => "paused",
            (false, Some(status)) => state_of(status, util::env::wall_ms()),
            (false, None) => "",
        };
        let [received, matched, sent, waiting, oldest, failed, dropped, age] = counters(flow.status.as_ref());
        let name = flow.name.clone();
        [name, state.to_owned(), received, matched, sent, waiting, oldest, failed, dropped, age]
    });
    let head = [
        "NAME",
        "STATE",
        "RECEIVED",
        "MATCHED",
        "SENT",
        "WAITING",
        "OLDEST",
        "FAILED",
        "DROPPED",
        "LAST ERROR",
    ];
    out::listing(head, rows)
}

fn describe(details: &FlowDetails) -> String {
    let FlowDetails { name, definition: ReportedDefinition { known: definition, unknown }, nodes, .. } =
        details;
    let definition = definition.redacted();
    let guarantee = match definition.guarantee {
        Guarantee::Node => "node",
        Guarantee::Cluster => "cluster",
    };
    let option = |(name, value): (&String, &String)| format!("{name}={value}");
    let mut rows = vec![("name", name.clone()), ("statement", definition.sql.clone())];
    rows.extend(definition.from.iter().map(|from| ("from", from.clone())));
    rows.extend(definition.from_with.iter().map(|pair| ("from with", option(pair))));
    rows.push(("to", definition.to.clone()));
    rows.extend(definition.with.iter().map(|pair| ("with", option(pair))));
    if definition.from.is_none() && !unknown.contains_key(GUARANTEE) {
        rows.push((GUARANTEE, guarantee.to_owned()));
    }
    for (field, value) in unknown {
        rows.push((field.as_str(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    }
    rows.extend(definition.order_by.iter().map(|text| ("order by", text.clone())));
    rows.extend(definition.dead_letters.iter().map(|topic| ("dead letters", topic.clone())));
    rows.extend(definition.rebirth.then(|| ("rebirth", "yes".to_owned())));
    rows.extend(definition.when_full.map(|policy| match policy {
        FullQueuePolicy::Refuse => ("when full", "refuse".to_owned()),
        FullQueuePolicy::DropOldest => ("when full", "drop-oldest".to_owned()),
    }));
    rows.extend(definition.dedup_window_ms.map(|ms| ("dedup window", format!("{} s", ms as f64 / 1_000.0))));
    rows.extend(definition.expiry.then(|| ("expiry", "honored".to_owned())));
    rows.extend(definition.status_topic.iter().map(|topic| ("status topic", topic.clone())));
    rows.extend(definition.allow_literal_secrets.then(|| ("literal keys", "allowed".to_owned())));
    rows.push(("paused", if definition.paused { "yes" } else { "no" }.to_owned()));
    if let Some(status) = &details.status {
        // The table of nodes lacks what waits in the cluster.
        if status.waiting > 0 {
            rows.push((
                "waiting",
                format!("{} messages, for up to {} s", status.waiting, status.oldest_ms / 1_000),
            ));
        }
        if status.dead_letters > 0 {
            rows.push((
                "dead",
                format!(
                    "{} messages: rookery queue dead ls {}",
                    status.dead_letters,
                    state::flow_queue(name)
                ),
            ));
        }
    }
    let mut text: String =
        rows.iter().map(|(name, value)| format!("{name:<14} {}\n", out::printable(value))).collect();
    if nodes.is_empty() {
        return text;
    }
    let head =
        ["NODE", "RECEIVED", "MATCHED", "SENT", "WAITING", "OLDEST", "FAILED", "DROPPED", "LAST ERROR"];
    let rows = nodes.iter().map(|on| {
        let [received, matched, sent, waiting, oldest, failed, dropped, age] = counters(Some(&on.status));
        [on.node.clone(), received, matched, sent, waiting, oldest, failed, dropped, age]
    });
    let _ = write!(text, "\n{}", out::table(head, rows));
    for on in nodes {
        if let Some(error) = &on.status.last_error {
            let _ = writeln!(text, "\n{}: {}", out::printable(&on.node), out::escaped(error));
        }
    }
    text
}

fn changes(FlowsImported { set, removed, .. }: &FlowsImported) -> String {
    if set.is_empty() && removed.is_empty() {
        return "no changes\n".to_owned();
    }
    let row = |name: &String, change: &str| [name.clone(), change.to_owned()];
    let set = set.iter().map(|name| row(name, "set"));
    out::table(["NAME", "CHANGE"], set.chain(removed.iter().map(|name| row(name, "removed"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caret_shows_the_place_of_an_error() {
        let failure = |field: &str, at| Failure {
            place: Some((field.to_owned(), at)),
            ..Failure::new(Exit::Usage, "sql: expected FROM")
        };
        let sql = "SELECT 'é'\n\tWHERE a";
        for (at, shown) in [
            (0, "sql: expected FROM\n  SELECT 'é'\n  ^"),
            (11, "sql: expected FROM\n  SELECT 'é'\n            ^"),
            (13, "sql: expected FROM\n   WHERE a\n   ^"),
            (999, "sql: expected FROM\n   WHERE a\n          ^"),
        ] {
            assert_eq!(pointed(failure("sql", at), sql).message, shown, "{at}");
        }
        assert_eq!(pointed(failure("to", 3), sql).message, "sql: expected FROM");
    }

    fn with_all(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn what_is_not_given_stays() {
        let before = Definition {
            sql: "s".to_owned(),
            to: "https://a".to_owned(),
            with: [("batch".to_owned(), "9".to_owned()), ("x".to_owned(), "y".to_owned())].into(),
            order_by: Some("${a}".to_owned()),
            ..Definition::default()
        };
        let mut definition = before.clone();
        change(&mut definition, None, None, FlowOptions::default());
        assert_eq!(definition, before);
        let options = FlowOptions {
            with: with_all(&[("batch", ""), ("z", "1")]),
            order_by: Some(String::new()),
            guarantee: Some(Promise::Cluster),
            ..FlowOptions::default()
        };
        change(&mut definition, Some("t".to_owned()), Some("https://b".to_owned()), options);
        assert_eq!(
            definition.to_text(),
            r#"{"sql":"t","to":"https://b","with":{"x":"y","z":"1"},"guarantee":"cluster"}"#
        );
        change(&mut definition, None, Some("topic:a".to_owned()), FlowOptions::default());
        assert!(definition.with.is_empty(), "they belong to the other kind");

        let mut origin = |from: Option<&str>, from_with: &[(&str, &str)]| {
            let origin = FlowOrigin { from: from.map(str::to_owned), from_with: with_all(from_with) };
            take_from(&mut definition, origin);
            (definition.from.clone().unwrap_or_default(), definition.from_with.len())
        };
        assert_eq!(
            origin(Some("redis://a"), &[("group", "x"), ("start", "earliest")]),
            ("redis://a".to_owned(), 2)
        );
        assert_eq!(origin(Some("redis://b"), &[("group", "")]), ("redis://b".to_owned(), 1));
        assert_eq!(origin(None, &[]), ("redis://b".to_owned(), 1));
        assert_eq!(origin(Some(""), &[]), (String::new(), 0));
    }

    #[test]
    fn a_flow_is_described_with_its_errors() {
        let status = FlowStatus {
            waiting: 3,
            oldest_ms: 61_000,
            last_error: Some("no\ntable".to_owned()),
            ..FlowStatus::default()
        };
        let details = FlowDetails {
            name: "hot".to_owned(),
            definition: Definition {
                sql: "SELECT\n1".to_owned(),
                to: "topic:a".to_owned(),
                ..Definition::default()
            }
            .into(),
            nodes: vec![api::flows::FlowOnNode { node: "n1".to_owned(), status }],
            ..FlowDetails::default()
        };
        let text = describe(&details);
        assert!(text.contains("statement      SELECT\\n1\n") && text.contains("  61 s  "), "{text}");
        assert!(text.ends_with("\nn1: no\\ntable\n"), "{text}");
    }

    #[test]
    fn a_flow_whose_target_fails_is_stalled() {
        let state = |waiting, oldest_ms, last_error_at_ms| {
            state_of(&FlowStatus { waiting, oldest_ms, last_error_at_ms, ..FlowStatus::default() }, 1_000_000)
        };
        assert_eq!([state(0, 0, 999_000), state(5, 20, 0)], ["running"; 2]);
        assert_eq!([state(5, 9_000, 999_000), state(5, 9_000, 0)], ["stalled", "lagging"]);
    }
}
