//! The `$reader` subscriptions of clean sessions. The replicated state does the same for persistent ones.
//!
//! A bounded read stays out of the index. It needs no route, and leaves nothing to remove when it ends.

use std::sync::Arc;

use session::{Conn, SubscribeItem};
use state::{READER_PREFIX, Start, StreamFilter};

use super::Subscriptions;

impl Subscriptions {
    /// Starts the readers and workers among `items`, and removes the subscriptions that they replace.
    pub(super) fn attach_clean(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        items: &[SubscribeItem<'_>],
        id: u32,
        start: Start,
    ) {
        let mut replaced = Vec::new();
        for item in items {
            replaced.extend(self.occupant(conn, item.filter));
            self.sources.attach(conn, item.filter, item.options.into(), id, start);
        }
        replaced.retain(|filter| !StreamFilter::is_bounded(filter) && !self.has_reader(conn, filter));
        if !replaced.is_empty() {
            self.remove_replaced(conn, replaced);
        }
    }

    /// False for a bounded read, and for a reader that a later filter of the same request has replaced.
    pub(super) fn belongs_in_index(&self, conn: &Conn, filter: &str) -> bool {
        !filter.starts_with(READER_PREFIX)
            || (!StreamFilter::is_bounded(filter) && self.has_reader(conn, filter))
    }

    pub(super) fn has_reader(&self, conn: &Conn, filter: &str) -> bool {
        self.occupant(conn, filter).is_some_and(|current| *current == *filter)
    }

    /// The connection's `$reader` subscription that a subscription to `filter` would repeat or replace.
    pub(super) fn occupant(&self, conn: &Conn, filter: &str) -> Option<Box<str>> {
        filter.starts_with(READER_PREFIX).then(|| self.sources.streams.occupant(conn, filter))?
    }
}
