//! Makes changes of subscriptions take their client's turn at the log, before they touch the subscriber index.

use std::sync::Arc;

use accounting::Requester;
use session::{Conn, FILTERS_AT_ONCE, SubscribeItem};
use state::StoredOptions;

use crate::log::in_turn;
use crate::node::LocalNode;
use crate::node::clients::requester_of;
use crate::pacing::{Cost, Lane, Permit, Ticket};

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

/// The cost of the first batch of these filters. Each further batch takes a turn of its own.
fn batch_cost<'a>(filters: impl ExactSizeIterator<Item = &'a str>) -> Cost {
    Cost::of_filters(filters.take(FILTERS_AT_ONCE))
}

/// A change of subscriptions that has yet to take its turn.
pub(super) struct PendingChange<'a> {
    node: &'a LocalNode,
    ticket: Ticket,
    is_free: bool,
}

/// The turn of a change that need not wait.
pub(super) struct Turn {
    client: Option<Arc<str>>,
    permit: Permit,
}

impl Turn {
    pub(super) fn run(self, change: impl FnOnce()) {
        in_turn(self.client, self.permit, change);
    }
}

impl<'a> PendingChange<'a> {
    /// The removal of an ended connection's subscriptions, which the client's next connection need not wait for. Like its
    /// release, it takes a turn only if it is heavy.
    pub(super) fn teardown(node: &'a LocalNode, requester: &Requester, filters: &[Arc<str>]) -> Self {
        let cost = batch_cost(filters.iter().map(|filter| &**filter));
        Self { node, ticket: Ticket::unordered(requester.clone(), cost), is_free: cost.lane() == Lane::Light }
    }

    /// A change that keeps its order among the commands of the connection's client.
    pub(super) fn of_client<'f>(
        node: &'a LocalNode,
        conn: &Conn,
        filters: impl ExactSizeIterator<Item = &'f str>,
    ) -> Self {
        Self { node, ticket: Ticket::ordered(requester_of(conn), batch_cost(filters)), is_free: false }
    }

    /// The turn, if it has come. The caller can then avoid copying the request.
    pub(super) fn try_turn(&self) -> Option<Turn> {
        // A node that is cut off gets no permits back.
        let permit = if self.is_free || !self.node.may_acknowledge() {
            Permit::FREE
        } else {
            self.node.log.pacer.try_permit(self.ticket.cost, self.ticket.sequence.as_ref())?
        };
        Some(Turn { client: self.ticket.requester.client.clone(), permit })
    }

    /// Runs `change` now, or in its turn.
    pub(super) fn run(self, change: impl FnOnce() + Send + 'static) {
        if let Some(turn) = self.try_turn() {
            return turn.run(change);
        }
        let client = self.ticket.requester.client.clone();
        self.node.log.pacer.pace(self.ticket, move |permit| in_turn(client, permit, change));
    }

    /// As [`Self::run`], for a client's request that holds `bytes`. The client's later packets wait behind it.
    pub(super) fn run_request(
        self,
        conn: &Arc<Conn>,
        bytes: usize,
        serve: impl FnOnce(&Arc<Conn>) + Send + 'static,
    ) {
        conn.backpressure().hold_request(bytes);
        let waiting = conn.clone();
        self.run(move || {
            if !waiting.is_closing() {
                serve(&waiting);
            }
            waiting.backpressure().release_request();
        });
    }
}
