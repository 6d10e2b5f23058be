//! Divides a rate quota among the nodes. Each enforces its share locally, so a publish never waits for another node.

use std::sync::Arc;

use accounting::water_level;
use smallvec::SmallVec;

use super::Cluster;
use crate::NodeId;
use crate::quotas::{PublishRates, QuotaKey};
use crate::resource::Resource;

impl Cluster {
    pub(crate) fn publish_rates_of(&self, node: NodeId) -> Option<&PublishRates> {
        let epoch_id = self.nodes.epoch_id_of(node)?;
        self.publish_rates.get(&epoch_id).map(Arc::as_ref)
    }

    pub(crate) fn publish_rate_share(&self, key: QuotaKey<'_>, node: NodeId) -> Option<u64> {
        let milli = |rate: u64| rate.saturating_mul(1_000);
        let limit = milli(self.settings.quota(key, Resource::PublishRate)?);
        let others = self.reported_rates(key).filter(|(other, _)| *other != node);
        let others: SmallVec<u64, 8> = others.map(|(_, rate)| milli(rate)).collect();
        let total = |level: u64| others.iter().fold(level, |sum, rate| sum.saturating_add(level.min(*rate)));
        Some(if others.is_empty() { limit } else { water_level(limit, limit, total) })
    }

    pub(crate) fn reported_rates(&self, key: QuotaKey<'_>) -> impl Iterator<Item = (NodeId, u64)> {
        self.publish_rates.iter().filter_map(move |(epoch_id, rates)| {
            Some((self.nodes.up(*epoch_id)?.0, *rates.0[key.scope as usize].get(key.name)?))
        })
    }

    pub(crate) fn set_publish_rates(&mut self, node: NodeId, rates: &Arc<PublishRates>) {
        let Some(epoch_id) = self.nodes.epoch_id_of(node) else { return };
        if rates.is_empty() {
            self.publish_rates.remove(&epoch_id);
        } else {
            self.publish_rates.insert(epoch_id, Arc::clone(rates));
        }
    }
}
