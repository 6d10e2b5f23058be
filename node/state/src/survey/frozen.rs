//! All backlogs at one moment. Walking them takes time in proportion to the number of sessions, so it happens on a
//! frozen copy.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use crate::backlog::cursors::Cursors;
use crate::backlog::feeds::Feeds;
use crate::cow::{CowMap, PREFETCHED_SESSIONS};
use crate::queues::Queue;
use crate::record::{Address, Body, FeedId, FeedRange, Offset, Size};
use crate::sessions::Claimed;
use crate::sessions::session::Session;
use crate::{ConsumerId, Streams, WorkQueues};

/// The records that a state refers to. No later state refers to any other one below `next_offset`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needed {
    ranges: Vec<FeedRange>,
    /// The state knows nothing of records from this offset on.
    pub next_offset: Offset,
}

impl Needed {
    pub fn new(mut ranges: Vec<FeedRange>, next_offset: Offset) -> Self {
        ranges.retain(|range| !range.positions.is_empty());
        ranges.sort_unstable_by_key(|range| (range.feed, range.positions.start));
        ranges.dedup_by(|next, kept| {
            let touches = next.feed == kept.feed && next.positions.start <= kept.positions.end;
            if touches {
                kept.positions.end = kept.positions.end.max(next.positions.end);
            }
            touches
        });
        ranges.shrink_to_fit();
        Self { ranges, next_offset }
    }

    /// Sorted and disjoint.
    pub fn ranges(&self) -> &[FeedRange] {
        &self.ranges
    }

    pub fn contains(&self, Address { feed, position }: Address) -> bool {
        let at = self.ranges.partition_point(|range| (range.feed, range.positions.end) <= (feed, position));
        self.ranges.get(at).is_some_and(|range| range.feed == feed && range.positions.contains(&position))
    }

    /// The records that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut left = Vec::new();
        for FeedRange { feed, positions } in &self.ranges {
            let mut from = positions.start;
            for part in other.within(*feed, positions.clone()) {
                left.push(FeedRange { feed: *feed, positions: from..part.start });
                from = part.end;
            }
            left.push(FeedRange { feed: *feed, positions: from..positions.end });
        }
        Self::new(left, self.next_offset)
    }

    /// The parts of `positions` that it contains, in ascending order.
    pub fn within(&self, feed: FeedId, positions: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let Range { start, end } = positions;
        let first = self.ranges.partition_point(|range| (range.feed, range.positions.end) <= (feed, start));
        let ranges =
            self.ranges[first..].iter().take_while(move |r| r.feed == feed && r.positions.start < end);
        ranges.map(move |r| r.positions.start.max(start)..r.positions.end.min(end)).filter(|r| !r.is_empty())
    }

    /// A record counts once for each feed that needs it.
    pub fn records(&self) -> u64 {
        self.ranges.iter().map(|range| range.positions.end - range.positions.start).sum()
    }
}

#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub needed: Needed,
    /// Deliveries that wait for sessions without a connection.
    pub offline_messages: u64,
    /// The part of `needed` that streams retain, and that work queues hold.
    pub sink_messages: u64,
}

#[derive(Clone, Debug)]
pub struct FrozenBacklogs {
    pub(crate) claims: CowMap<Claimed>,
    pub(crate) logins: CowMap<Box<[u8]>>,
    pub(crate) groups: CowMap<Arc<Queue>>,
    pub(crate) feeds: Feeds,
    pub(crate) streams: Streams,
    pub(crate) work_queues: WorkQueues,
}

impl FrozenBacklogs {
    /// The persistent sessions in no particular order, with the feeds of their cursors prefetched.
    fn sessions(&self) -> impl Iterator<Item = (&Arc<str>, &Session)> {
        let claims = (0..CowMap::<()>::shards()).flat_map(|shard| self.claims.shard(shard));
        self.prefetching(claims)
    }

    fn prefetching<'a>(
        &'a self,
        claims: impl Iterator<Item = (&'a Arc<str>, &'a Claimed)>,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Session)> {
        let mut sessions = claims.filter_map(|(client, claimed)| Some((client, claimed.session()?)));
        let chunks = std::iter::from_fn(move || {
            let chunk: Vec<_> = sessions.by_ref().take(PREFETCHED_SESSIONS).collect();
            let cursors: Vec<_> = chunk.iter().filter_map(|(_, session)| session.queue.cursors()).collect();
            self.feeds.all().prefetch(cursors.into_iter().flat_map(Cursors::filters));
            (!chunk.is_empty()).then_some(chunk)
        });
        chunks.flatten()
    }

    /// Each queue with its consumer's name, and whether that is a group. The order is the same on every node.
    pub(crate) fn queues(&self) -> impl Iterator<Item = (&Arc<str>, bool, &Queue)> {
        let sessions =
            self.prefetching(self.claims.sorted()).map(|(id, session)| (id, false, &session.queue));
        sessions.chain(self.groups.sorted().map(|(full, queue)| (full, true, &**queue)))
    }

    pub fn survey(&self) -> Survey {
        let (mut ranges, mut offline_messages) = (Vec::<FeedRange>::new(), 0);
        let mut add = |feed, positions: Range<u64>| match ranges.last_mut() {
            // Most ranges continue the previous one, or overlap it.
            Some(last)
                if last.feed == feed
                    && positions.start <= last.positions.end
                    && last.positions.start <= positions.end =>
            {
                last.positions =
                    last.positions.start.min(positions.start)..last.positions.end.max(positions.end);
            }
            _ if positions.is_empty() => {}
            _ => ranges.push(FeedRange { feed, positions }),
        };
        let sessions = self.sessions().map(|(_, s)| (&s.queue, s.owner().is_none()));
        for (queue, is_offline) in sessions.chain(self.groups.sorted().map(|(_, queue)| (&**queue, false))) {
            for body in queue.bodies() {
                if let Body::Stored { address, .. } = body {
                    add(address.feed, address.position..address.position + 1);
                }
            }
            let mut messages = queue.len() as u64;
            for span in queue.cursors().into_iter().flat_map(|cursors| cursors.spans(&self.feeds)) {
                add(span.feed, span.next.messages..span.end.messages);
                messages += span.pending().messages;
            }
            offline_messages += if is_offline { messages } else { 0 };
        }
        let of_consumers = ranges.len();
        ranges.extend(self.streams.iter().flat_map(|(_, stream)| stream.needed()));
        ranges.extend(self.work_queues.iter().flat_map(|(_, queue)| queue.needed()));
        let sink_messages = ranges[of_consumers..].iter().map(|r| r.positions.end - r.positions.start).sum();
        Survey {
            needed: Needed::new(ranges, self.feeds.counters.next_offset),
            offline_messages,
            sink_messages,
        }
    }

    /// Approximate size of the needed records on disk, in bytes. A record counts once for each feed that needs it.
    pub fn needed_bytes(&self) -> u64 {
        let (mut entered, mut spans) = (BTreeMap::new(), Vec::new());
        for (.., queue) in self.queues() {
            for body in queue.bodies() {
                if let Body::Stored { address, .. } = body {
                    entered.insert(*address, Size::of(body.size_bytes()).on_disk());
                }
            }
            let of_queue = queue.cursors().into_iter().flat_map(|cursors| cursors.spans(&self.feeds));
            spans.extend(of_queue.map(|span| (span.feed, span.next.on_disk(), span.end.on_disk())));
        }
        let bytes = entered.values().sum::<u64>() + union_of_spans(spans);
        let streams = self.streams.iter().map(|(_, stream)| stream.size());
        let queues = self.work_queues.iter().map(|(_, queue)| queue.size() + queue.dead.size());
        bytes + streams.chain(queues).map(Size::on_disk).sum::<u64>()
    }

    /// The consumers with stored messages whose whole queue exceeds `limit`.
    pub fn larger_than(&self, limit: Size) -> Vec<ConsumerId> {
        let is_larger = |queue: &Queue| {
            let pending = queue.cursors().map(|cursors| cursors.pending(&self.feeds)).unwrap_or_default();
            pending.messages > 0 && (queue.in_memory() + pending).exceeds(limit)
        };
        let larger = self.queues().filter(|(.., queue)| is_larger(queue));
        larger.map(|(name, is_group, _)| consumer(name, is_group)).collect()
    }
}

/// The bytes that these byte ranges of feeds cover.
pub(super) fn union_of_spans(mut spans: Vec<(FeedId, u64, u64)>) -> u64 {
    spans.sort_unstable();
    let mut bytes = 0;
    for feed in spans.chunk_by(|a, b| a.0 == b.0) {
        let mut counted_to = 0;
        for &(_, start, end) in feed {
            bytes += end.saturating_sub(start.max(counted_to));
            counted_to = counted_to.max(end);
        }
    }
    bytes
}

pub(crate) fn consumer(name: &Arc<str>, is_group: bool) -> ConsumerId {
    let name = Arc::clone(name);
    if is_group { ConsumerId::Group(name) } else { ConsumerId::Session(name) }
}
