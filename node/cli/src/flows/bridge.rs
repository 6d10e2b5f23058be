//! `rookery bridge add`: a pair of flows with the settings that a site needs.

use std::collections::BTreeMap;

use api::flows::FlowDetails;
use flows::{Definition, Guarantee};
use mqtt::topic;

use super::{describe, path, set_options, warn};
use crate::args::{BridgeArgs, Format};
use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::out;

/// The options that a source shares with a target.
const CONNECTION_OPTIONS: [&str; 7] = ["alpn", "ca", "cert", "client_id", "key", "timeout_ms", "version"];

pub async fn add(args: BridgeArgs, format: Format) -> Result<(), Failure> {
    let flows = definitions(&args).map_err(|why| Failure::new(Exit::Usage, why))?;
    let (api, mut added, mut missing) = (Api::new(args.api.api), Vec::new(), Vec::new());
    for (name, definition) in flows {
        match api.get::<FlowDetails>(&path(&name)).await {
            // So that the command can be repeated after it has failed halfway.
            Ok(existing) if existing.definition.known == definition => added.push(existing),
            Ok(_) => {
                let what =
                    format!("the flow {name} exists with other settings: change it with `rookery flow set`");
                return Err(Failure::new(Exit::Error, what));
            }
            Err(failure) if failure.exit == Exit::NotFound => missing.push((name, definition)),
            Err(failure) => return Err(failure),
        }
    }
    for (name, definition) in missing {
        let details: FlowDetails = api.put(&format!("{}?revision=0", path(&name)), &definition).await?;
        warn(&details.warnings);
        added.push(details);
    }
    out::show(format, &added, |flows| flows.iter().map(describe).collect::<Vec<_>>().join("\n"))
}

/// Both are checked before either is stored.
fn definitions(args: &BridgeArgs) -> Result<Vec<(String, Definition)>, String> {
    let BridgeArgs { name, url, up, down, with, .. } = args;
    if !url.split_once("://").is_some_and(|(scheme, _)| matches!(scheme, "mqtt" | "mqtts" | "ws" | "wss")) {
        return Err("the URL must begin with mqtt://, mqtts://, ws:// or wss://".to_owned());
    }
    let mut flows = Vec::new();
    if !up.is_empty() {
        let mut options = BTreeMap::from([("origin".to_owned(), "true".to_owned())]);
        options.extend(args.prefix.clone().map(|prefix| ("prefix".to_owned(), prefix)));
        set_options(&mut options, with.clone());
        if options.get("qos").is_some_and(|qos| qos == "0" || qos == "message") {
            warn(&["messages that are sent at QoS 0 are lost when the link breaks".to_owned()]);
        }
        if options.get("origin").is_none_or(|origin| origin != "true") {
            warn(&["without origin=true, the center cannot ignore the retries of this bridge".to_owned()]);
        }
        let definition = Definition {
            to: url.clone(),
            with: options,
            guarantee: Guarantee::Cluster,
            when_full: args.when_full.map(Into::into),
            dedup_window_ms: args.dedup_window.0,
            status_topic: Some(format!("bridges/{name}")),
            ..selecting("--up", up)?
        };
        flows.push((format!("{name}-up"), definition));
    }
    if !down.is_empty() {
        let mut definition =
            Definition { to: "topic:".to_owned(), from: Some(url.clone()), ..selecting("--down", down)? };
        let shared =
            with.iter().filter(|(option, _)| up.is_empty() || CONNECTION_OPTIONS.contains(&&**option));
        set_options(&mut definition.from_with, shared.cloned().collect());
        flows.push((format!("{name}-down"), definition));
    }
    for (name, definition) in &flows {
        definition.check(name).map_err(|error| format!("{}: {error}", out::printable(name)))?;
    }
    Ok(flows)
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
