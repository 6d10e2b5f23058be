//! `rookery bridge add`: flows with the settings that a site needs.

use std::collections::BTreeMap;
use std::time::Duration;

use api::flows::FlowDetails;
use api::queues::QueueInfo;
use flows::{Definition, Guarantee};
use mqtt::topic;
use util::env;

use super::{describe, path, set_options, warn};
use crate::args::{BridgeArgs, Format};
use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::out;

/// The options that a source shares with a target.
const CONNECTION_OPTIONS: [&str; 9] =
    ["alpn", "ca", "cert", "client_id", "fallback", "key", "link", "timeout_ms", "version"];
/// How long a backlog may make no progress before the command gives up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn add(args: BridgeArgs, format: Format) -> Result<(), Failure> {
    let usage = |why| Failure::new(Exit::Usage, why);
    let flows = definitions(&args, &args.urgent).map_err(usage)?;
    let without_urgent = BTreeMap::from_iter(definitions(&args, &[]).map_err(usage)?);
    if let Some((_, outbound)) = flows.iter().find(|(_, flow)| flow.from.is_none()) {
        warn_of_weak_options(&outbound.with);
    }
    let api = Api::new(args.api.api);
    let mut added = Vec::new();
    let mut missing = Vec::new();
    let mut narrowed = None;
    for (name, definition) in flows {
        match api.get::<FlowDetails>(&path(&name)).await {
            // So that the command can be repeated after it has failed halfway.
            Ok(existing) if existing.definition.known.redacted() == definition.redacted() => {
                added.push(existing)
            }
            Ok(existing)
                if without_urgent.get(&name).map(Definition::redacted)
                    == Some(existing.definition.known.redacted()) =>
            {
                narrowed = Some((name, definition, existing.revision));
            }
            Ok(_) => {
                let what =
                    format!("the flow {name} exists with other settings: change it with `rookery flow set`");
                return Err(Failure::new(Exit::Error, what));
            }
            Err(failure) if failure.exit == Exit::NotFound => missing.push((name, definition)),
            Err(failure) => return Err(failure),
        }
    }
    // Both flows send urgent messages until NAME-up is narrowed, so do not begin during an outage.
    if let Some((name, ..)) = &narrowed {
        drain(&api, name).await?;
    }
    for (name, definition) in missing {
        added.push(store(&api, &name, &definition, 0).await?);
    }
    if let Some((name, definition, revision)) = narrowed {
        // The new condition also applies to the backlog, whose urgent messages NAME-urgent does not have.
        drain(&api, &name).await?;
        added.push(store(&api, &name, &definition, revision).await?);
        warn(&["urgent messages that were published during this command may arrive twice".to_owned()]);
    }
    out::show(format, &added, |flows| flows.iter().map(describe).collect::<Vec<_>>().join("\n"))
}

async fn store(
    api: &Api,
    name: &str,
    definition: &Definition,
    revision: u64,
) -> Result<FlowDetails, Failure> {
    let details: FlowDetails = api.put(&format!("{}?revision={revision}", path(name)), definition).await?;
    warn(&details.warnings);
    Ok(details)
}

/// Waits until a flow has sent the messages that it holds now.
async fn drain(api: &Api, flow: &str) -> Result<(), Failure> {
    let path = crate::queues::path(&state::flow_queue(flow));
    let refusal = |what: &str, remedy: &str| {
        let why = format!(
            "the flow {flow} has {what}, whose urgent messages it would discard: {remedy}, then repeat this command"
        );
        Failure::new(Exit::Error, why)
    };
    let head = |queue: &QueueInfo| queue.enqueued.saturating_sub(queue.jobs);
    let mut queue: QueueInfo = api.get(&path).await?;
    let end = queue.enqueued;
    let mut progressed_at = env::now();
    while head(&queue) < end {
        if progressed_at.elapsed() > DRAIN_TIMEOUT {
            return Err(refusal("a backlog", "let it drain"));
        }
        tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        let before = head(&queue);
        queue = api.get(&path).await?;
        if head(&queue) > before {
            progressed_at = env::now();
        }
    }
    if queue.dead_letters > 0 {
        return Err(refusal("dead letters", "redrive or purge them"));
    }
    Ok(())
}

/// All are checked before any is stored.
fn definitions(args: &BridgeArgs, urgent: &[String]) -> Result<Vec<(String, Definition)>, String> {
    let BridgeArgs { name, url, up, down, fallback, .. } = args;
    let mut with = args.with.clone();
    if !fallback.is_empty() {
        if with.iter().any(|(option, _)| option == "fallback") {
            return Err("use either --fallback or --with fallback=…".to_owned());
        }
        with.push(("fallback".to_owned(), fallback.join(",")));
    }
    if !url.split_once("://").is_some_and(|(scheme, _)| matches!(scheme, "mqtt" | "mqtts" | "ws" | "wss")) {
        return Err("the URL must begin with mqtt://, mqtts://, ws:// or wss://".to_owned());
    }
    let mut flows = Vec::new();
    if !up.is_empty() {
        let mut options = BTreeMap::from([("origin".to_owned(), "true".to_owned())]);
        options.extend(args.prefix.clone().map(|prefix| ("prefix".to_owned(), prefix)));
        set_options(&mut options, with.clone());
        let mut definition = Definition {
            to: url.clone(),
            with: options,
            guarantee: Guarantee::Cluster,
            when_full: args.when_full.map(Into::into),
            dedup_window_ms: args.dedup_window.0,
            status_topic: Some(format!("bridges/{name}")),
            ..selecting("--up", up)?
        };
        if !urgent.is_empty() {
            flows.push((format!("{name}-urgent"), split_off_urgent(&mut definition, urgent)?));
        }
        flows.push((format!("{name}-up"), definition));
    }
    if !down.is_empty() {
        let mut definition =
            Definition { to: "topic:".to_owned(), from: Some(url.clone()), ..selecting("--down", down)? };
        let shared =
            with.iter().filter(|(option, _)| up.is_empty() || CONNECTION_OPTIONS.contains(&&**option));
        set_options(&mut definition.from_with, shared.cloned().collect());
        definition.from_with.extend(args.replaces.then(|| ("replaces".to_owned(), "true".to_owned())));
        flows.push((format!("{name}-down"), definition));
    }
    for (name, definition) in &mut flows {
        definition.allow_literal_secrets = args.allow_literal_secrets;
        definition.check(name).map_err(|error| format!("{}: {error}", out::printable(name)))?;
    }
    Ok(flows)
}

fn warn_of_weak_options(options: &BTreeMap<String, String>) {
    if options.get("qos").is_some_and(|qos| qos == "0" || qos == "message") {
        warn(&["messages that are sent at QoS 0 are lost when the link breaks".to_owned()]);
    }
    if options.get("lanes").is_some_and(|lanes| lanes != "1") {
        warn(&[
            "with several lanes, the bridge sends plain MQTT, and the center needs a deduplication window"
                .to_owned(),
        ]);
    }
    if options.get("origin").is_none_or(|origin| origin != "true") {
        warn(&["without origin=true, the center cannot ignore the retries of this bridge".to_owned()]);
    }
}

/// Returns the flow for `filters`, and excludes them from `up`.
fn split_off_urgent(up: &mut Definition, filters: &[String]) -> Result<Definition, String> {
    let mut urgent =
        Definition { sql: selecting("--urgent", filters)?.sql, status_topic: None, ..up.clone() };
    // With the same ID, it would share the connection that the backlog saturates.
    if let Some(client_id) = urgent.with.get_mut("client_id") {
        client_id.push_str("-urgent");
    }
    let matches: Vec<_> =
        filters.iter().map(|filter| format!("topic =~ '{}'", filter.replace('\'', "''"))).collect();
    up.sql = format!("{} WHERE NOT ({})", up.sql, matches.join(" OR "));
    Ok(urgent)
}

fn selecting(flag: &str, filters: &[String]) -> Result<Definition, String> {
    let quote = |filter: &String| match topic::valid_filter(filter, usize::MAX) {
        Ok(_) => Ok(format!("\"{}\"", filter.replace('"', "\"\""))),
        Err(error) => Err(format!("{flag} {filter:?}: {error}")),
    };
    let from = filters.iter().map(quote).collect::<Result<Vec<_>, _>>()?.join(", ");
    Ok(Definition { sql: format!("SELECT payload FROM {from}"), expiry: true, ..Definition::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_stays_text_in_the_statement() {
        let filters = [r#"a", "b"#, r"c\", "d' -- /#"].map(str::to_owned);
        let definition = Definition {
            to: "topic:t".into(),
            guarantee: Guarantee::Cluster,
            ..selecting("--up", &filters).expect("filters")
        };
        assert_eq!(
            definition.check("f").expect("a flow").cluster_filters(&definition),
            filters.map(Box::from)
        );
    }
}
