//! Every kind of alarm. `docs/reference/alarms.md` is generated from this table.

use crate::live::Severity::{self, Critical, Warning};

pub struct Kind {
    pub code: &'static str,
    pub severity: Severity,
    /// Each node's report has its own cause, so reports are not merged.
    pub is_per_node: bool,
    /// One alarm lists all affected items, so the webhook gets it again when its text changes.
    pub is_summary: bool,
    #[cfg_attr(not(test), expect(dead_code, reason = "only the generated page shows it"))]
    condition: &'static str,
    /// The page with the fix, relative to `docs/`.
    pub docs: &'static str,
}

const fn shared(code: &'static str, severity: Severity, condition: &'static str, docs: &'static str) -> Kind {
    Kind { code, severity, is_per_node: false, is_summary: false, condition, docs }
}

const fn per_node(
    code: &'static str,
    severity: Severity,
    condition: &'static str,
    docs: &'static str,
) -> Kind {
    Kind { code, severity, is_per_node: true, is_summary: false, condition, docs }
}

const fn summary(
    code: &'static str,
    severity: Severity,
    condition: &'static str,
    docs: &'static str,
) -> Kind {
    Kind { is_summary: true, ..shared(code, severity, condition, docs) }
}

const KINDS: &[Kind] = &[
    shared(
        "no_quorum",
        Critical,
        "The cluster has no leader that a majority of the voters follows.",
        "how-to/troubleshooting.md#no-quorum",
    ),
    per_node("node_down", Critical, "A member is down.", "how-to/troubleshooting.md#a-node-is-down"),
    shared(
        "quorum_at_risk",
        Critical,
        "A voter is down, and one more failure would lose quorum.",
        "how-to/troubleshooting.md#a-node-is-down",
    ),
    per_node(
        "no_lease",
        Critical,
        "A node has had no lease for 1.5 s.",
        "how-to/troubleshooting.md#no-quorum",
    ),
    per_node(
        "node_stalled",
        Critical,
        "A node's disk or state machine has stalled: for over 1 s while a quorum's has not, or for 10 s.",
        "how-to/troubleshooting.md#a-node-is-stalled",
    ),
    shared(
        "peer_unreachable",
        Warning,
        "A node cannot reach a member that is up.",
        "how-to/troubleshooting.md#no-quorum",
    ),
    per_node(
        "node_lags",
        Warning,
        "A node has more than 10,000 committed Raft log entries to apply.",
        "how-to/troubleshooting.md#high-latency",
    ),
    per_node(
        "clock_skew",
        Warning,
        "A node's wall clock differs from the cluster's median by more than 2 s.",
        "how-to/troubleshooting.md#clock-skew",
    ),
    per_node(
        "downtime_unknown",
        Critical,
        "A node serves no clients, because its date is implausible after a shutdown.",
        "how-to/troubleshooting.md#downtime-is-unknown",
    ),
    shared(
        "timestamps_ahead",
        Warning,
        "Stream timestamps are more than 2 s ahead of the date, because the clocks were set back.",
        "how-to/troubleshooting.md#timestamps-are-ahead",
    ),
    shared(
        "disk_full",
        Critical,
        "A node rejects writes for lack of disk space.",
        "how-to/troubleshooting.md#disk-full",
    ),
    shared(
        "disk_low",
        Warning,
        "Free disk space is below 16 times `node.disk_free_min_bytes`.",
        "how-to/troubleshooting.md#disk-full",
    ),
    per_node(
        "disk_slow",
        Warning,
        "The p99 latency of Raft log writes exceeds 250 ms.",
        "how-to/troubleshooting.md#high-latency",
    ),
    shared(
        "backlog_budget",
        Warning,
        "Stored messages use 80% of the disk budget.",
        "how-to/monitoring.md#backlog-alarms",
    ),
    per_node(
        "backlog_damaged",
        Critical,
        "Stored messages are corrupt or missing on a node.",
        "how-to/troubleshooting.md#stored-messages-are-unreadable",
    ),
    per_node(
        "store_failing",
        Critical,
        "The message store has I/O errors.",
        "how-to/monitoring.md#backlog-alarms",
    ),
    shared(
        "overloaded",
        Critical,
        "A node is overloaded and accepts no connections.",
        "explanation/overload.md#levels",
    ),
    shared(
        "memory_high",
        Warning,
        "A node uses more than 85% of its memory limit.",
        "how-to/sizing.md#memory",
    ),
    shared(
        "connections_high",
        Warning,
        "A node uses more than 90% of its connection limit.",
        "how-to/sizing.md#kernel-tuning",
    ),
    shared(
        "reconnects",
        Warning,
        "A node accepts more than 50 connections/s, enough to replace its clients in 5 minutes.",
        "how-to/troubleshooting.md#a-client-keeps-disconnecting",
    ),
    shared(
        "messages_discarded",
        Warning,
        "Messages were dropped unexpectedly in the last 5 minutes.",
        "how-to/monitoring.md#dropped-messages",
    ),
    shared(
        "messages_withheld",
        Warning,
        "The ACL denies messages of existing subscriptions, which are kept in case that is a mistake.",
        "reference/acl.md#withheld-messages",
    ),
    shared(
        "messages_dropped",
        Warning,
        "A node drops more than one message per second for slow consumers.",
        "how-to/monitoring.md#dropped-messages",
    ),
    shared(
        "forwards_refused",
        Warning,
        "The buffer for forwarding messages to another node overflows.",
        "how-to/troubleshooting.md#high-latency",
    ),
    shared(
        "queue_full",
        Warning,
        "A work queue, or a flow's queue, is at 80% of its message or byte limit.",
        "how-to/monitoring.md#streams-and-work-queues",
    ),
    shared(
        "queue_stalled",
        Warning,
        "The oldest job is older than both 5 minutes and the queue's ack timeout.",
        "how-to/monitoring.md#streams-and-work-queues",
    ),
    shared(
        "queue_dead_letters",
        Warning,
        "A work queue has dead letters.",
        "how-to/work-queues.md#dead-letters",
    ),
    shared("flow_dead_letters", Warning, "A flow has dead letters.", "how-to/flows.md#dead-letters"),
    shared(
        "flow_waits",
        Warning,
        "A flow's oldest buffered message is older than 5 minutes.",
        "how-to/troubleshooting.md#a-flow-does-not-deliver",
    ),
    shared(
        "flow_loses",
        Warning,
        "Flows drop messages because their buffer is full.",
        "how-to/troubleshooting.md#a-flow-does-not-deliver",
    ),
    shared(
        "logins_refused",
        Warning,
        "A node has more than one authentication failure per second.",
        "how-to/troubleshooting.md#a-client-cannot-connect",
    ),
    shared(
        "auth_service",
        Critical,
        "More than 10% of the requests to `auth.http` fail.",
        "how-to/authentication.md#http-callback",
    ),
    shared(
        "auth_database",
        Critical,
        "More than 10% of the `auth.database` lookups fail.",
        "how-to/authentication.md#database",
    ),
    shared(
        "token_keys",
        Warning,
        "A node cannot load the JWT verification keys.",
        "how-to/authentication.md#json-web-tokens",
    ),
    shared(
        "certificate_expires",
        Warning,
        "The certificate of a listener or the API expires within 14 days, or an intermediate expires soon (14 to 90 days, depending on its validity).",
        "how-to/tls.md#certificate-renewal",
    ),
    shared(
        "certificate_expired",
        Critical,
        "A certificate in the chain of a listener or the API has expired.",
        "how-to/tls.md#certificate-renewal",
    ),
    shared(
        "certificate_refused",
        Warning,
        "A TLS file has changed but is unusable, so the node keeps the previous one.",
        "how-to/tls.md#certificate-renewal",
    ),
    shared(
        "ca_expires",
        Warning,
        "A CA for client certificates expires soon (14 to 90 days, depending on its validity), or has expired.",
        "how-to/tls.md#expiry",
    ),
    shared(
        "crl_expires",
        Warning,
        "A revocation list is in the last third of its validity, and expires within 14 days.",
        "how-to/tls.md#expiry",
    ),
    shared(
        "crl_expired",
        Critical,
        "A revocation list has expired, so the clients of its CA are refused.",
        "how-to/tls.md#expiry",
    ),
    shared(
        "client_certificates_expire",
        Warning,
        "Devices last connected with a certificate that is due for renewal (at most 30 days before expiry), or has recently expired.",
        "how-to/monitoring.md#client-certificates",
    ),
    shared(
        "handshakes_failing",
        Warning,
        "In the last 5 minutes, a node refused an expired client certificate, or 30 TLS handshakes failed for another cause.",
        "how-to/troubleshooting.md#tls-handshakes-fail",
    ),
    shared(
        "api_key_expires",
        Warning,
        "An API key expires within 14 days, or expired within the last day.",
        "how-to/tls.md#expiry",
    ),
    shared(
        "tenant_at_quota",
        Warning,
        "A tenant's quota has refused or delayed a request within the last minute.",
        "how-to/tenants.md#quotas",
    ),
    summary(
        "site_silent",
        Warning,
        "Bridged sites have been disconnected for a minute, or have sent no heartbeat for 3 minutes.",
        "how-to/troubleshooting.md#a-site-is-silent",
    ),
    summary(
        "site_conflict",
        Warning,
        "Two live sites use the same name.",
        "how-to/troubleshooting.md#two-sites-have-the-same-name",
    ),
    shared("config_refused", Warning, "The last configuration reload failed.", "how-to/configuration.md"),
    shared(
        "archive_failing",
        Critical,
        "Requests to the archive fail, it is more than 20 s behind, or a standby's state is over 80 s old.",
        "how-to/disaster-recovery.md#alarms",
    ),
    shared(
        "failover_not_ready",
        Critical,
        "The archive is not current, or no majority of the standby's nodes could be promoted.",
        "how-to/disaster-recovery.md#failover-readiness",
    ),
    shared(
        "failover_degraded",
        Warning,
        "A standby node could not be promoted, but a majority of them could.",
        "how-to/disaster-recovery.md#failover-readiness",
    ),
    shared(
        "archive_gap",
        Warning,
        "In the last day, an archived object was found missing or damaged, or log entries were purged before their upload.",
        "how-to/disaster-recovery.md#alarms",
    ),
];

/// `None`: the code comes from a newer node.
pub fn find(code: &str) -> Option<&'static Kind> {
    KINDS.iter().find(|kind| kind.code == code)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fmt::Write as _;

    use super::*;

    const HEAD: &str = "# Alarms

<!-- Generated. To update: WRITE_PAGE=1 cargo test -p rookery-api alarm_catalog -->

Active alarms appear on the dashboard and in `GET /api/v1/live`, and can be sent to a
[webhook](../how-to/monitoring.md#alarm-webhook). Each links to its fix: `docs` is the path of that page, which every node
serves under `/ui/`. Rates are averaged over the last minute.

Nodes that report the same problem share one alarm, which lists them in `nodes`. The exceptions are marked *per node*. An
alarm that follows from another has that alarm's code in `caused_by`, and is not sent to the webhook separately.

| Code | Severity | Condition | Fix |
|---|---|---|---|
";

    fn page() -> String {
        let mut page = HEAD.to_owned();
        for Kind { code, severity, is_per_node, condition, docs, .. } in KINDS {
            let severity = format!("{severity:?}").to_lowercase();
            let scope = if *is_per_node { ", per node" } else { "" };
            let name = docs.rsplit('/').next().unwrap();
            let _ = writeln!(page, "| `{code}` | {severity}{scope} | {condition} | [{name}](../{docs}) |");
        }
        page
    }

    #[test]
    fn the_page_is_up_to_date() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/alarms.md");
        if std::env::var_os("WRITE_PAGE").is_some() {
            std::fs::write(path, page()).expect("the page can be written");
        }
        assert!(
            std::fs::read_to_string(path).unwrap_or_default() == page(),
            "docs/reference/alarms.md is out of date: WRITE_PAGE=1 cargo test -p rookery-api alarm_catalog"
        );
    }

    #[test]
    fn the_catalog_lists_exactly_the_codes_that_are_raised() {
        let files = [include_str!("alarms.rs"), include_str!("alarms/certificates.rs")];
        let source = files.map(|file| file.split_once("#[cfg(test)]").unwrap().0).concat();
        let is_snake_case =
            |text: &str| text.contains('_') && text.chars().all(|c| c == '_' || c.is_ascii_lowercase());
        let raised: BTreeSet<&str> =
            source.split('"').filter(|text| is_snake_case(text) || find(text).is_some()).collect();
        assert_eq!(raised, KINDS.iter().map(|kind| kind.code).collect::<BTreeSet<_>>());
    }
}
