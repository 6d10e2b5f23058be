//! Takes the copies that surveys and plans work on. Only this runs under the state lock.

use mqtt::topic::parse_share;

use super::frozen::FrozenBacklogs;
use super::measure::FrozenUsage;
use super::plan::{Backlog, QueueListing};
use crate::backlog::cursors::{Cursors, Span};
use crate::backlog::feeds::Feeds;
use crate::limits::{GROUP_PAGE, SESSION_PAGE, UNDER_PRESSURE};
use crate::record::Size;
use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::subscription::Sub;
use crate::{Cluster, ConsumerId, StoredOptions, Stream};

/// A page walks all subscriptions and cursors of its session. It has a message for every so many, to amortize that.
const WALKED_PER_MESSAGE: usize = 16;

pub(crate) struct BacklogView<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a Routing,
    pub sessions: &'a Sessions,
    pub feeds: &'a Feeds,
}

impl BacklogView<'_> {
    pub(crate) fn backlog(&self, consumer: &ConsumerId) -> Option<Backlog> {
        let feeds = self.feeds;
        let clock_ms = self.cluster.clock_ms();
        match consumer {
            ConsumerId::Group(full) => {
                Backlog::new(consumer, self.routing.shared.backlog(full)?, feeds, clock_ms)
            }
            ConsumerId::Session(client) => {
                let session = self.sessions.session(client)?;
                let mut backlog = Backlog::new(consumer, &session.queue, feeds, clock_ms)?;
                let adds = |sub: &Sub| !sub.is_durable() && (sub.id != 0 || sub.options.retain_as_published);
                let subs =
                    session.subs().iter().filter(|(filter, sub)| adds(sub) && parse_share(filter).is_none());
                backlog.unqueued = subs.map(|(filter, sub)| (filter.as_str().into(), *sub)).collect();
                Some(backlog)
            }
            ConsumerId::Stream(name) => {
                let Stream { feed, head, tail, ref holes, .. } = *self.routing.streams.get(name)?;
                let span = Span {
                    feed,
                    sub: Sub { options: StoredOptions::default(), id: 0 },
                    next: head,
                    end: tail,
                };
                Some(Backlog {
                    holes: holes.clone(),
                    ..Backlog::of_spans(consumer, vec![span], feed, clock_ms)
                })
            }
            ConsumerId::WorkQueue(_) => None,
        }
    }

    pub(crate) fn fill_size(&self, consumer: &ConsumerId, is_memory_short: bool) -> Option<Size> {
        let is_memory_short = is_memory_short || self.cluster.pressure().memory;
        let (queue, page, in_flight) = match consumer {
            ConsumerId::Group(full) => (self.routing.shared.backlog(full)?, GROUP_PAGE, 0),
            ConsumerId::Session(client) => {
                let session = self.sessions.session(client)?;
                let walked = session.subs().len() + session.queue.cursors().map_or(0, Cursors::len);
                let messages = SESSION_PAGE.messages.max((walked / WALKED_PER_MESSAGE) as u64);
                (&session.queue, Size { messages, ..SESSION_PAGE }, session.receive_maximum().into())
            }
            ConsumerId::Stream(_) | ConsumerId::WorkQueue(_) => return None,
        };
        let ahead = queue.has_backlog().then(|| queue.ahead_of_backlog())?;
        let (page, in_flight) = match consumer {
            _ if !is_memory_short => (page, in_flight),
            // Only a group's page has payloads.
            ConsumerId::Group(_) => (UNDER_PRESSURE, 0),
            _ => (Size { bytes: page.bytes, ..UNDER_PRESSURE }, 0),
        };
        // By bytes too: what is in a window cannot be evicted for the disk budget.
        let has_room = ahead.messages < page.messages + in_flight && ahead.bytes < 2 * page.bytes;
        has_room.then_some(page)
    }

    pub(crate) fn queue_listing(&self, client: &str) -> Option<QueueListing> {
        let queue = self.sessions.session(client)?.queue.clone();
        Some(QueueListing { queue, backlog: self.backlog(&ConsumerId::Session(client.into())) })
    }

    pub(crate) fn freeze_backlogs(&self) -> FrozenBacklogs {
        FrozenBacklogs {
            claims: self.sessions.claims().clone(),
            logins: self.sessions.logins().all().clone(),
            groups: self.routing.shared.backlogs().clone(),
            feeds: self.feeds.clone(),
            streams: self.routing.streams.clone(),
            work_queues: self.routing.work_queues.clone(),
        }
    }

    pub(crate) fn freeze_usage(&self) -> FrozenUsage {
        FrozenUsage {
            backlogs: self.freeze_backlogs(),
            tenants: self.cluster.settings.tenants.clone(),
            estimates: self.routing.usage.queued.clone(),
        }
    }
}
