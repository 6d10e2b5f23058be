//! The greedy user: what its workload needs declared, and its calls of the HTTP API.

use std::collections::BTreeSet;
use std::io;
use std::time::Instant;

use serde_json::json;

use super::packets::user_of;
use super::site::Site;
use super::tally::Tally;
use super::workload::{Crowd, Workload};
use crate::http;

const TENANT: &str = "greedy";

/// The query that confines an API request to the workload's tenant, if it has one.
fn scope(workload: &Workload) -> String {
    if workload.has("tenant", "yes") { format!("?tenant={TENANT}") } else { String::new() }
}

pub fn prepare(site: Site<'_>, workload: &Workload) -> io::Result<()> {
    let is_tenant = workload.has("tenant", "yes");
    let command =
        |args: &[&str]| site.command(&[args, if is_tenant { &["--tenant", TENANT] } else { &[] }].concat());
    if is_tenant {
        site.command(&["tenants", "add", TENANT])?;
    }
    let mut users = BTreeSet::new();
    for (index, crowd) in workload.0.iter().enumerate() {
        users.extend((0..site.scaled(crowd.number("clients"))).map(|client| user_of(crowd, index, client)));
    }
    for batch in Vec::from_iter(users).chunks(1_000) {
        site.add_users(batch, &scope(workload))?;
    }
    if workload.has("publish", "log/K") || workload.has("subscribe", "$stream/log@earliest") {
        command(&["stream", "add", "log", "log/#", "site/#"])?;
    }
    if workload.has("publish", "jobs/K") || workload.has("subscribe", "$queue/jobs") {
        command(&["queue", "add", "jobs", "jobs/#", "site/#"])?;
    }
    if workload.has("publish", "flow/K") {
        let prefix = if is_tenant { format!("$tenant/{TENANT}/") } else { String::new() };
        let (statement, target) =
            (format!("SELECT * FROM \"{prefix}flow/#\""), format!("topic:{prefix}site/0/status"));
        site.command(&["flow", "add", "copy", &statement, "--to", &target, "--guarantee", "cluster"])?;
    }
    Ok(())
}

/// Repeats the crowd's API request until the deadline.
pub fn call_api(site: Site<'_>, workload: &Workload, crowd: &Crowd, deadline: Instant) -> Tally {
    let (mut tally, scope, payload) = (Tally::default(), scope(workload), ".".repeat(crowd.number("bytes")));
    for call in (0_usize..).take_while(|_| Instant::now() < deadline) {
        let (method, path, body) = match crowd.choice("api") {
            "publish" => {
                let topic = format!("site/{}/status", call % crowd.number("topics"));
                let retain = crowd.choice("retain") == "yes";
                (
                    "POST",
                    "publish".into(),
                    json!({ "topic": topic, "payload": payload, "qos": 1, "retain": retain }).to_string(),
                )
            }
            "users" => {
                ("POST", "users".into(), json!({ "users": [{ "name": crate::fresh("user") }] }).to_string())
            }
            "bans" => ("PUT", format!("bans/client/banned-{call}"), "{}".into()),
            listing => ("GET", listing.to_owned(), String::new()),
        };
        match http::request(method, site.api, &format!("/api/v1/{path}{scope}"), &body) {
            Ok((200..300, _)) => tally.accepted += 1,
            Ok((status, _)) => tally.refuse(format_args!("HTTP {status}")),
            Err(error) => tally.refuse(error),
        }
    }
    tally
}
