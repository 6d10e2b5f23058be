//! What tenants and users consume, summed over the parts that count it.

use crate::quotas::QuotaKey;
use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::{Cluster, Usage};

pub(crate) struct UsageView<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a Routing,
    pub sessions: &'a Sessions,
}

impl UsageView<'_> {
    pub(crate) fn usage(&self, key: QuotaKey<'_>) -> Usage {
        Usage {
            retained_bytes: self.routing.retained.bytes_of(key),
            backlog_bytes: self.routing.backlog_bytes(key),
            publish_rate: self.cluster.reported_rates(key).map(|(_, rate)| rate).sum(),
            ..self.sessions.usage_of(key, &self.cluster.nodes)
        }
    }
}
