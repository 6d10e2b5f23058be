//! `docs/reference/metrics.md`, which is generated from the tables.

use std::fmt::Write as _;

use prometheus::proto::MetricType;

use super::family::Family;
use super::{archive, clients, cluster, flows, node, queues, sites, streams, tenants};

const HEAD: &str = "# Metrics reference

<!-- Generated. To update: WRITE_PAGE=1 cargo test -p rookery-api metrics::page -->

Each node serves these metrics at `GET /metrics` on its HTTP API, in the Prometheus text format. See
[Monitoring](../how-to/monitoring.md) for key metrics, alerts and a dashboard.

Series with the label `tenant`, `stream`, `queue` or `flow`, and those of named listeners, require a `viewer` key or
`api.metrics_token_file`. The others need no key.

Cluster-wide metrics have the same value on every node: do not sum them. A series appears once it has a value: per-reason
counters on the first occurrence, authentication metrics if their method is configured, and most others once the node
is serving clients.
";

/// The expected content of the page.
fn page() -> String {
    let mut page = HEAD.to_owned();
    section(&mut page, "Clients and messages", clients::FAMILIES);
    section(&mut page, "Cluster and state", cluster::FAMILIES);
    section(&mut page, "Archive", archive::FAMILIES);
    section(&mut page, "Failover", archive::FAILOVER_FAMILIES);
    section(&mut page, "Streams", streams::FAMILIES);
    section(&mut page, "Work queues", queues::FAMILIES);
    section(&mut page, "Tenants and quotas", tenants::FAMILIES);
    section(&mut page, "Sites", sites::FAMILIES);
    section(&mut page, "Flows on this node", flows::FAMILIES);
    section(&mut page, "Node and process", node::FAMILIES);
    page
}

fn section<R>(page: &mut String, title: &str, families: &[Family<R>]) {
    let _ = write!(page, "\n## {title}\n\n| Name | Type | Labels | Description |\n|---|---|---|---|\n");
    for Family { name, kind, labels, help, .. } in families {
        let kind = match kind {
            MetricType::COUNTER => "counter",
            MetricType::HISTOGRAM => "histogram",
            _ => "gauge",
        };
        let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
        let _ = writeln!(page, "| `{name}` | {kind} | {} | {help} |", labels.join(", "));
    }
}

#[test]
fn the_page_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
    if std::env::var_os("WRITE_PAGE").is_some() {
        std::fs::write(path, page()).expect("the page can be written");
    }
    let found = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        found == page(),
        "docs/reference/metrics.md is out of date: WRITE_PAGE=1 cargo test -p rookery-api metrics::page"
    );
}

#[test]
fn alerts_and_dashboard_name_existing_metrics() {
    fn names<R>(families: &[Family<R>]) -> impl Iterator<Item = String> {
        families.iter().flat_map(|family| {
            let suffixes: &[&str] =
                if family.kind == MetricType::HISTOGRAM { &["_bucket", "_sum", "_count"] } else { &[""] };
            suffixes.iter().map(|suffix| format!("{}{suffix}", family.name))
        })
    }
    let known: std::collections::BTreeSet<String> = names(clients::FAMILIES)
        .chain(names(cluster::FAMILIES))
        .chain(names(archive::FAMILIES))
        .chain(names(archive::FAILOVER_FAMILIES))
        .chain(names(streams::FAMILIES))
        .chain(names(queues::FAMILIES))
        .chain(names(tenants::FAMILIES))
        .chain(names(sites::FAMILIES))
        .chain(names(flows::FAMILIES))
        .chain(names(node::FAMILIES))
        .collect();
    for file in ["alerts.yaml", "dashboard.json"] {
        let path = format!("{}/../../helm/files/{file}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).expect("the file is there");
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let named: Vec<&str> =
            words.filter(|word| word.starts_with("rookery_") || word.starts_with("process_")).collect();
        assert!(named.len() > 10, "{file} names metrics");
        for name in named {
            assert!(known.contains(name), "{file} names {name}, which does not exist");
        }
    }
}
