//! Queries of the persistent sessions that read streams.

use super::view::SessionsView;
use crate::limits::{STREAM_PAGE, UNDER_PRESSURE};
use crate::{Body, FeedId, NodeId, Size};

impl SessionsView<'_> {
    pub(crate) fn first_queued_offset(self, client: &str, feed: FeedId) -> Option<u64> {
        self.sessions.session(client)?.queue.bodies().find_map(|body| match body {
            Body::Stored { address, .. } if address.feed == feed => Some(address.position),
            _ => None,
        })
    }

    pub(crate) fn stream_room(self, client: &str, origin: NodeId) -> Option<Size> {
        let session = self.sessions.session(client)?;
        let queued = session.queue.in_memory();
        let limits = self.cluster.queue_limits(origin).size();
        let is_memory_short = self.cluster.pressure().memory;
        // The client chooses its window, so that bounds nothing.
        let window = if is_memory_short { 0 } else { u64::from(session.receive_maximum()) };
        let page = if is_memory_short { UNDER_PRESSURE } else { STREAM_PAGE };
        let most = Size {
            messages: (window + 2 * page.messages).min(limits.messages / 2).max(1),
            bytes: (2 * STREAM_PAGE.bytes).min(limits.bytes / 2).max(1),
        };
        let room = most - queued;
        // A command for each acknowledgement would cost more than the messages do.
        let is_worthwhile = room.messages >= page.messages.min(most.messages.div_ceil(2)) && room.bytes > 0;
        is_worthwhile
            .then(|| Size { messages: room.messages.min(page.messages), bytes: room.bytes.min(page.bytes) })
    }
}
