//! The inventory of what expires. Alarms, metrics, the CLI and the dashboard all derive from it.

pub mod clients;

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use net::{TlsRole, Validity};
use schemars::JsonSchema;
use serde::Deserialize;
use server::{Member, Node};
use util::env;

use crate::expiries::{Expiry, ExpiryList};
use crate::inquiry::{Question, ask};
use crate::members::{Names, member_of};
use crate::request::{DEFAULT_PAGE, Query, Reply};

pub const CLIENT_CA: &str = "client_ca";
pub const CRL: &str = "crl";
pub const API_KEY: &str = "api_key";

const DAY_S: i64 = 86_400;
const NOTICE_S: i64 = 14 * DAY_S;
/// Replacing a CA can mean updating a fleet.
const CA_NOTICE_S: i64 = 90 * DAY_S;

const CLIENTS_MAX: usize = 10_000;

#[derive(Deserialize, JsonSchema)]
pub struct ExpiryQuery {
    /// Lists only the client certificates whose name, issuer or serial number contains this text.
    search: Option<String>,
    /// The number of client certificates to list: 100 by default, at most 10,000.
    limit: Option<usize>,
}

pub async fn list(State(node): State<Arc<Node>>, Query(query): Query<ExpiryQuery>) -> Reply<ExpiryList> {
    let member = member_of(&node)?;
    let names = Names::of_members(&member);
    let (answers, failed) = ask::<Vec<Expiry>>(&node, &member, names.ids(), &Question::Expiries).await;
    let mut expiries: Vec<_> =
        answers.into_iter().flat_map(|(_, files)| files).chain(of_keys(&member)).collect();
    expiries.sort();
    expiries.dedup_by(|next, kept| {
        let is_same =
            (next.expires_at_s, &next.source, &next.name) == (kept.expires_at_s, &kept.source, &kept.name);
        if is_same {
            kept.nodes.append(&mut next.nodes);
        }
        is_same
    });
    let limit = query.limit.unwrap_or(DEFAULT_PAGE).min(CLIENTS_MAX);
    let search = query.search.unwrap_or_default();
    let client_certificates = env::blocking(move || clients::report(&node, &search, limit)).await;
    Ok(Json(ExpiryList { expiries, unanswered: names.of_all(failed), client_certificates }))
}

pub fn now_s() -> i64 {
    (env::wall_ms() / 1_000) as i64
}

/// What this node's listeners and API have loaded, the earliest first.
pub fn of_files(node: &Node) -> Vec<Expiry> {
    let mut all = Vec::new();
    for acceptor in node.acceptors() {
        for Validity { key, role, subject, from_s, until_s } in acceptor.inventory() {
            // What is renewed every few days must not be in alarm all the time.
            let last_third_s = (until_s - from_s) / 3;
            let (kind, notice_s) = match role {
                TlsRole::Certificate => ("certificate", NOTICE_S),
                TlsRole::Intermediate => ("intermediate", last_third_s.clamp(NOTICE_S, CA_NOTICE_S)),
                TlsRole::ClientCa => (CLIENT_CA, last_third_s.clamp(NOTICE_S, CA_NOTICE_S)),
                TlsRole::RevocationList => (CRL, last_third_s.min(NOTICE_S)),
            };
            all.push(Expiry {
                expires_at_s: until_s,
                alarm_at_s: until_s - notice_s,
                kind: kind.to_owned(),
                source: format!("{}.{key}", acceptor.section()),
                name: subject,
                nodes: vec![node.info().name.clone()],
            });
        }
    }
    all.sort();
    all
}

/// The earliest first. An expired key may stay for good, so it is listed for only a day.
pub fn of_keys(member: &Member) -> Vec<Expiry> {
    let keys = member.broker.state().settings().api_keys(None, usize::MAX);
    let (clock_ms, now_s) = (i128::from(member.broker.clock().now_ms()), now_s());
    let expiring = keys.into_iter().filter_map(|(name, key)| {
        let expires_at_s = now_s + ((i128::from(key.until_ms?) - clock_ms) / 1_000) as i64;
        (now_s < expires_at_s + DAY_S).then(|| Expiry {
            expires_at_s,
            alarm_at_s: expires_at_s - NOTICE_S,
            kind: API_KEY.to_owned(),
            name: name.to_string(),
            ..Expiry::default()
        })
    });
    let mut all: Vec<_> = expiring.collect();
    all.sort();
    all
}
