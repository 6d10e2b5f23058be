//! The metrics at `/metrics`. Each is one entry of a table here, with its name, help, labels and how to read it.
//! `docs/reference/metrics.md` is generated from the tables.

mod anonymous;
mod archive;
mod clients;
mod cluster;
mod family;
mod flows;
mod node;
#[cfg(test)]
mod page;
mod queues;
mod sites;
mod streams;
mod tenants;

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use prometheus::{TEXT_FORMAT, TextEncoder};
use server::Node;
use util::env;

use self::cluster::Cluster;
use self::family::Family;
use self::flows::Flows;
use self::queues::{Queues, WorkerCounts, count_workers};
use self::streams::Streams;
use self::tenants::Tenants;
use crate::caller::{Admission, Caller};
use crate::reply::Text;
use crate::routes::sites::SiteMonitor;

pub async fn show(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(sites): Extension<Arc<SiteMonitor>>,
) -> Text {
    let is_anonymous = matches!(caller.admission, Admission::Unauthenticated);
    let workers = count_workers(&node).await;
    // On older kernels, counting open descriptors reads a directory.
    let text = env::blocking(move || text(&node, workers, &sites, is_anonymous)).await;
    Text(([(header::CONTENT_TYPE, TEXT_FORMAT)], text).into_response())
}

/// All metrics in the text format of Prometheus. A node that does not serve clients yet, or is not in a cluster, leaves
/// out the metrics that it does not have.
fn text(node: &Node, workers: WorkerCounts, sites: &SiteMonitor, is_anonymous: bool) -> String {
    let mut families = Family::read_all(node::FAMILIES, node);
    if let Some(counters) = node.mqtt().counters() {
        families.extend(Family::read_all(clients::FAMILIES, counters));
    }
    if let Some(cluster) = Cluster::of(node) {
        families.extend(Family::read_all(cluster::FAMILIES, &cluster));
        families.extend(Family::read_all(sites::FAMILIES, &*sites.latest()));
    }
    families.extend(Family::read_all(streams::FAMILIES, &Streams::of(node)));
    families.extend(Family::read_all(queues::FAMILIES, &Queues::of(node, workers)));
    families.extend(Family::read_all(tenants::FAMILIES, &Tenants::of(node)));
    families.extend(Family::read_all(flows::FAMILIES, &Flows::of(node)));
    if node.standby().is_some() {
        families.extend(Family::read_all(archive::FAMILIES, &super::archive::status(node)));
        families.extend(Family::read_all(archive::FAILOVER_FAMILIES, &super::failover::readiness(node)));
    }
    let mut text = String::new();
    if is_anonymous {
        anonymous::omit_names(&mut families);
        text.push_str(anonymous::NOTICE);
    }
    if let Err(error) = TextEncoder::new().encode_utf8(&families, &mut text) {
        tracing::error!(%error, "cannot encode the metrics");
    }
    text
}
