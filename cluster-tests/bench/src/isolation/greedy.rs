//! The greedy user: what its workload needs declared, and its calls of the HTTP API.

use std::collections::BTreeSet;
use std::io;
use std::time::Instant;

use cluster_tests::http;
use serde_json::json;

use super::packets::user_of;
use super::site::Site;
use super::tally::Tally;
use super::workload::{Crowd, Workload};

pub const USER: &str = "greedy";
pub const TENANT: &str = "greedy";
/// The API keys of the greedy tenant, which all call at once.
const KEYS: usize = 8;

/// The secrets of the API keys. `None` stands for calling without a key, in a cluster that has none.
pub struct Keys {
    pub root: Option<String>,
    pub greedy: Vec<Option<String>>,
}

/// Creates keys if the workload has tenants. From then on, the API refuses callers without a key.
pub fn add_keys(site: Site<'_>, workload: &Workload) -> Keys {
    if !workload.has_tenants() {
        return Keys { root: None, greedy: vec![None] };
    }
    let body = |name: &str| json!({ "name": name, "role": "admin" }).to_string();
    let secret = |response| http::json(response)["secret"].as_str().expect("a secret").to_owned();
    let root = secret(http::post(site.api, "/api/v1/apikeys", &body("root")));
    let path = format!("/api/v1/apikeys?tenant={TENANT}");
    let add = |number| {
        secret(http::request_with_key(&root, "POST", site.api, &path, &body(&format!("key{number}"))))
    };
    let greedy = (0..KEYS).map(add).map(Some).collect();
    Keys { root: Some(root), greedy }
}

pub fn users(site: Site<'_>, workload: &Workload) -> Vec<String> {
    let mut users = BTreeSet::from([USER.to_owned()]);
    for (index, crowd) in workload.0.iter().enumerate() {
        users.extend((0..site.scaled(crowd.number("clients"))).map(|client| user_of(crowd, index, client)));
    }
    Vec::from_iter(users)
}

pub fn prepare(site: Site<'_>, workload: &Workload) -> io::Result<()> {
    for batch in users(site, workload).chunks(1_000) {
        site.add_users(batch)?;
    }
    if workload.has("publish", "log/K") || workload.has("subscribe", "$stream/log@earliest") {
        site.command(&["stream", "add", "log", "log/#", "site/#"])?;
    }
    if workload.has("publish", "jobs/K") || workload.has("subscribe", "$queue/jobs") {
        site.command(&["queue", "add", "jobs", "jobs/#", "site/#"])?;
    }
    if workload.has("publish", "flow/K") {
        let (statement, target) = ("SELECT * FROM \"flow/#\"", "topic:site/0/status");
        site.command(&["flow", "add", "copy", statement, "--to", target, "--guarantee", "cluster"])?;
    }
    Ok(())
}

/// Repeats the crowd's API request until the deadline.
pub fn call_api(site: Site<'_>, key: Option<&str>, crowd: &Crowd, deadline: Instant) -> Tally {
    let (mut tally, payload) = (Tally::default(), ".".repeat(crowd.number("bytes")));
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
            "users" => (
                "POST",
                "users".into(),
                json!({ "users": [{ "name": cluster_tests::fresh("user") }] }).to_string(),
            ),
            // Only a tenant has rules of its own.
            "rules" if key.is_some() => (
                "PUT",
                "rules".into(),
                json!({ "rules": vec![format!("deny any closed/{call}"); 100] }).to_string(),
            ),
            "bans" => ("PUT", format!("bans/client/banned-{call}"), "{}".into()),
            listing => ("GET", listing.to_owned(), String::new()),
        };
        tally.count_response(site.request(key, method, &format!("/api/v1/{path}"), &body));
    }
    tally
}
