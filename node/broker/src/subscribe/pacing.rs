//! Makes changes of many subscriptions wait for their owner's turn at the log.

use std::sync::Arc;

use session::{Conn, SubscribeItem};
use state::StoredOptions;

use crate::node::LocalNode;
use crate::node::clients::owner_of;
use crate::pacer::{Cost, Pacer};

/// What a filter that waits takes besides its text, in bytes.
const FILTER_OVERHEAD_BYTES: usize = size_of::<SubscribeItem<'_>>();

/// The filters of a SUBSCRIBE that has to wait.
pub(super) struct OwnedItems {
    filters: Vec<(Box<str>, StoredOptions)>,
    stream_offset: Option<Box<str>>,
}

impl OwnedItems {
    pub(super) fn new(items: &[SubscribeItem<'_>]) -> Self {
        Self {
            filters: items.iter().map(|item| (item.filter.into(), item.options)).collect(),
            stream_offset: items.first().and_then(|item| item.stream_offset).map(Box::from),
        }
    }

    pub(super) fn items(&self) -> Vec<SubscribeItem<'_>> {
        let stream_offset = self.stream_offset.as_deref();
        self.filters
            .iter()
            .map(|(filter, options)| SubscribeItem { filter, options: *options, stream_offset })
            .collect()
    }

    pub(super) fn bytes(&self) -> usize {
        held_bytes(self.filters.iter().map(|(filter, _)| &**filter).chain(self.stream_offset.as_deref()))
    }
}

pub(super) fn held_bytes<'a>(filters: impl Iterator<Item = &'a str>) -> usize {
    filters.map(|filter| filter.len() + FILTER_OVERHEAD_BYTES).sum()
}

pub(super) struct FilterPacing {
    pub node: Arc<LocalNode>,
    pub pacer: Arc<Pacer>,
}

impl FilterPacing {
    /// The cost of adding or removing these filters, if that needs a permit.
    pub(super) fn cost<'a>(&self, filters: impl ExactSizeIterator<Item = &'a str>) -> Option<Cost> {
        let cost = self.pacer.cost_of_filters(filters.len(), filters.map(str::len).sum());
        // A node that is cut off gets no permits back.
        (!cost.is_exempt() && self.node.may_acknowledge()).then_some(cost)
    }

    /// Serves a request that holds `bytes` in its owner's turn. The client's later packets wait behind it.
    pub(super) fn pace_request(
        &self,
        conn: &Arc<Conn>,
        cost: Cost,
        bytes: usize,
        serve: impl FnOnce(&Arc<Conn>) + Send + 'static,
    ) {
        conn.backpressure().hold_request(bytes);
        let waiting = conn.clone();
        self.pacer.pace_batch(owner_of(conn), cost, move || {
            if !waiting.is_closing() {
                serve(&waiting);
            }
            waiting.backpressure().release_request();
        });
    }
}
