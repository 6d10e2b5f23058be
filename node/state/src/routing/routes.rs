//! Routes: the nodes with clean subscribers of each filter.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::cluster::nodes::{EpochId, Nodes};
use crate::cow::CowMap;

/// Epochs of nodes, in ascending order.
pub(crate) type EpochIds = SmallVec<EpochId, 4>;

/// False if it was there.
pub(crate) fn add(epochs: &mut EpochIds, epoch_id: EpochId) -> bool {
    match epochs.binary_search(&epoch_id) {
        Ok(_) => false,
        Err(at) => {
            epochs.insert(at, epoch_id);
            true
        }
    }
}

/// False if it was not there.
pub(crate) fn remove(epochs: &mut EpochIds, epoch_id: EpochId) -> bool {
    match epochs.binary_search(&epoch_id) {
        Ok(at) => {
            epochs.remove(at);
            true
        }
        Err(_) => false,
    }
}

/// The routes of all filters, in a map that snapshots can freeze. Those of filters with wildcards are in the
/// topic index as well, to match them.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    table: CowMap<Arc<EpochIds>>,
    /// The list that has only this epoch. Most filters have subscribers on one node, and share it.
    alone: BTreeMap<EpochId, Arc<EpochIds>>,
}

impl Routes {
    /// False if the route was there.
    pub(crate) fn add(&mut self, filter: &str, epoch_id: EpochId) -> bool {
        match self.table.get_mut(filter) {
            Some(epochs) => !epochs.contains(&epoch_id) && add(Arc::make_mut(epochs), epoch_id),
            None => {
                let alone = self.alone.entry(epoch_id);
                let alone = alone.or_insert_with(|| Arc::new(SmallVec::from([epoch_id])));
                self.table.insert(filter.into(), Arc::clone(alone));
                true
            }
        }
    }

    /// False if there was no such route.
    pub(crate) fn remove(&mut self, filter: &str, epoch_id: EpochId) -> bool {
        let Some(epochs) = self.table.get_mut(filter) else { return false };
        if epochs.as_slice() == [epoch_id] {
            self.table.remove(filter);
            return true;
        }
        epochs.contains(&epoch_id) && remove(Arc::make_mut(epochs), epoch_id)
    }

    pub(crate) fn get(&self, filter: &str) -> Option<&EpochIds> {
        self.table.get(filter).map(Arc::as_ref)
    }

    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }

    /// The routes of the filter that equals the topic name.
    #[inline]
    pub(crate) fn of_topic(&self, topic: &str) -> &[EpochId] {
        if self.table.len() == 0 || topic.starts_with("$share/") {
            return &[];
        }
        self.table.get(topic).map_or(&[], |epochs| epochs.as_slice())
    }

    pub(crate) fn table(&self) -> &CowMap<Arc<EpochIds>> {
        &self.table
    }

    /// The filters of one shard with routes of epochs that have ended.
    pub(crate) fn ended<'a>(&'a self, shard: usize, nodes: &'a Nodes) -> impl Iterator<Item = &'a Arc<str>> {
        self.table.shard(shard).filter(|(_, epochs)| epochs.iter().any(|l| !nodes.is_up(*l))).map(|(f, _)| f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_node_of_a_filter_costs_a_pointer() {
        let mut routes = Routes::default();
        for filter in ["a", "b", "c"] {
            assert!(routes.add(filter, 1) && !routes.add(filter, 1));
        }
        assert!(routes.add("b", 0) && !routes.remove("a", 0));
        assert_eq!((routes.of_topic("a"), routes.of_topic("b")), (&[1][..], &[0, 1][..]));
        assert!(std::ptr::eq(routes.of_topic("a"), routes.of_topic("c")));
        assert!(routes.remove("b", 1) && routes.remove("b", 0) && !routes.remove("b", 0));
        assert_eq!((routes.len(), routes.get("b")), (2, None));
    }
}
