//! Keeps this node's copy of the known client certificates current, and reports on it.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use net::{HandshakeFailure, Sighting};
use server::client_certificates::{Cursor, PERIOD_DAYS, Page, due_at_s};
use server::{Member, Node};
use state::NodeId;
use util::env;

use crate::expiries::{ClientCertificate, ClientCertificates, ExpiryPeriod};
use crate::inquiry::Question;

/// A refresh scans the table, so the interval grows with it.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL_PER_DEVICE_US: u64 = 20;
/// Longer than for other questions: a busy peer that never made the deadline would never be copied.
const PAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How often peers are polled. A cluster without client certificates has little reason to.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The file is rewritten whole, so the interval grows with it.
const SAVE_INTERVAL_MIN: Duration = Duration::from_secs(2);
const SAVE_INTERVAL_PER_DEVICE_MS: u64 = 3;

/// Runs until the node stops.
pub async fn maintain(node: Weak<Node>) {
    let Some(known) = node.upgrade().map(|node| node.client_certificates().clone()) else { return };
    let loading = known.clone();
    env::blocking(move || loading.load()).await;
    let mut save_at = env::now();
    let mut is_failing = false;
    loop {
        let extra = Duration::from_micros(known.summary().total * REFRESH_INTERVAL_PER_DEVICE_US);
        tokio::time::sleep(REFRESH_INTERVAL_MIN + extra).await;
        let Some(node) = node.upgrade().filter(|node| !node.lifecycle().is_stopping()) else { return };
        let has_disk_space = !node.disk().is_short();
        env::blocking(move || refresh(&node)).await;
        if env::now() < save_at || !has_disk_space {
            continue;
        }
        let saving = known.clone();
        let saved = env::blocking(move || saving.save()).await;
        if !is_failing && let Err(error) = &saved {
            tracing::warn!(%error, "cannot save the known client certificates; check the disk");
        }
        is_failing = saved.is_err();
        let extra = Duration::from_millis(known.summary().total * SAVE_INTERVAL_PER_DEVICE_MS);
        save_at = env::now() + SAVE_INTERVAL_MIN + extra;
    }
}

fn refresh(node: &Node) {
    let known = node.client_certificates();
    known.set_memory_limit(node.overload().memory_bytes().1);
    known.refresh(node.config().auth.certificate_name);
}

/// Copies the changes of all peers until the node stops.
pub async fn follow_peers(node: Weak<Node>) {
    let mut cursors = BTreeMap::<NodeId, Cursor>::new();
    let mut interval = POLL_INTERVAL;
    loop {
        tokio::time::sleep(interval).await;
        let Some(node) = node.upgrade().filter(|node| !node.lifecycle().is_stopping()) else { return };
        let Some(member) = node.member() else { continue };
        let pulls = member.others().into_iter().map(|peer| {
            pull(&node, &member, peer.node, cursors.get(&peer.node).copied().unwrap_or_default())
        });
        let pulled = join_all(pulls).await;
        cursors = pulled.into_iter().collect();
        let is_idle = node.acceptors().is_empty() && node.client_certificates().summary().total == 0;
        interval = if is_idle { IDLE_POLL_INTERVAL } else { POLL_INTERVAL };
    }
}

/// Returns where to continue. A peer that is down, or runs an older release, is asked again in the next round.
async fn pull(node: &Node, member: &Member, peer: NodeId, mut cursor: Cursor) -> (NodeId, Cursor) {
    loop {
        let question = Question::ClientCertificates(cursor);
        let answer = tokio::select! {
            biased;
            () = member.broker.node.gone(peer) => None,
            answer = member.channels.inquire_within(peer, &question, PAGE_TIMEOUT) => answer.ok(),
        };
        let Some(page) = answer.and_then(|json| serde_json::from_slice::<Page>(&json).ok()) else {
            return (peer, cursor);
        };
        cursor = page.next;
        let has_more = page.has_more;
        if !page.is_empty() {
            let known = node.client_certificates().clone();
            env::blocking(move || known.import(page)).await;
        }
        if !has_more {
            return (peer, cursor);
        }
    }
}

/// Blocks.
pub fn report(node: &Node, search: &str, limit: usize) -> ClientCertificates {
    refresh(node);
    let summary = node.client_certificates().summary();
    let (earliest, matching) = node.client_certificates().earliest(search, limit);
    let periods = PERIOD_DAYS.into_iter().zip(summary.within);
    ClientCertificates {
        total: summary.total,
        expired: summary.expired,
        due: summary.due,
        expiring: periods.map(|(within_days, count)| ExpiryPeriod { within_days, count }).collect(),
        truncated_from_s: summary.truncated_from_s,
        matching: matching as u64,
        earliest: earliest.into_iter().map(describe).collect(),
    }
}

fn describe(sighting: Sighting) -> ClientCertificate {
    ClientCertificate {
        expires_at_s: sighting.expires_at_s,
        alarm_at_s: due_at_s(&sighting),
        last_seen_at_s: (sighting.seen_at_ms / 1_000) as i64,
        name: sighting.name.into(),
        issuer: sighting.issuer.into(),
        serial: sighting.serial.into(),
        tenant: sighting.tenant.map(String::from),
    }
}

/// The handshakes that have failed on this node's MQTT listeners in the last 5 minutes.
pub fn recent_failures(node: &Node, cause: HandshakeFailure) -> u64 {
    node.acceptors().iter().map(|acceptor| acceptor.handshakes().recent_failures(cause, env::boot_ms())).sum()
}
