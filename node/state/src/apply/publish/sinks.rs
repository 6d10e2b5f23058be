//! Appends an admitted message to streams and work queues.

use std::sync::Arc;

use mqtt::{Message, QoS};

use super::destinations::MatchedSinks;
use super::{PublishHandler, Source};
use crate::backlog::feeds::Feeds;
use crate::routing::Routing;
use crate::routing::sinks::Sink;
use crate::{Cluster, DropReason, Dropped, Effect, Outcome, QuotaKey, Resource, Size, Unchanged};

impl PublishHandler<'_> {
    /// Returns how many sinks have taken the message, now or as an earlier duplicate.
    ///
    /// What could be refused has been. Of the rest, a full sink takes messages that have been acknowledged, and drops
    /// those at QoS 0. It takes the broker's own until the disk budget closes it.
    #[inline]
    pub(super) fn append_to_sinks(
        &mut self,
        message: &Message,
        sinks: &MatchedSinks<'_>,
        source: Source,
    ) -> u32 {
        let Self { cluster, routing, queues, cx, .. } = self;
        let mut taken = 0;
        let mut room = SinkRoom::default();
        for sink in sinks.taking() {
            let size_bytes = message.size_bytes();
            // The ID is looked up again, because recording it for the previous sink may have evicted it here.
            let key = sinks.dedup_key(sink, routing);
            if let Some(key) = key
                && routing.dedup.contains(key, cluster)
            {
                routing.dedup.count_duplicate(sink, key);
                taken += 1;
                continue;
            }
            let lacks_room = message.qos == QoS::AtMostOnce
                && (routing.is_full(sink, size_bytes, cluster)
                    || !room.try_take(sink, size_bytes, routing, cluster, &mut cx.effects));
            if lacks_room || (source == Source::Broker && routing.is_closed(sink, cluster)) {
                if let Some(queue) = sink.flow_queue().and_then(|name| routing.work_queues.get_mut(name)) {
                    queue.flow.dropped += 1;
                }
                cx.effects.push(Effect::Dropped(Dropped {
                    consumer: sink.clone().into(),
                    reason: DropReason::QueueFull,
                    count: 1,
                    topic: Some(message.topic().into()),
                }));
                continue;
            }
            taken += 1;
            if let Some(key) = key
                && source != Source::Site
            {
                routing.dedup.record(sink, key, cluster);
            }
            push(sink, message, routing, &mut queues.feeds, cluster, &mut cx.effects);
        }
        taken
    }

    /// `Command::Append`. Counts the messages before the first that has no room.
    pub(crate) fn append(
        &mut self,
        sink: &Sink,
        messages: &[Arc<Message>],
        expected_offset: Option<u64>,
    ) -> Outcome {
        let Self { cluster, routing, queues, cx, .. } = self;
        if routing.feed_of(sink).is_none() {
            return Outcome::Unchanged(Unchanged::NotFound);
        }
        if let (Sink::Stream(name), Some(offset)) = (sink, expected_offset)
            && routing.streams.get(name).is_some_and(|stream| stream.offsets().end != offset)
        {
            return Outcome::Unchanged(Unchanged::Conflict);
        }
        let (mut room, mut taken) = (SinkRoom::default(), 0);
        for message in messages {
            let size_bytes = message.size_bytes();
            if routing.is_full(sink, size_bytes, cluster)
                || !room.try_take(sink, size_bytes, routing, cluster, &mut cx.effects)
            {
                break;
            }
            push(sink, message, routing, &mut queues.feeds, cluster, &mut cx.effects);
            queues.feeds.commit(message, cluster, &mut cx.effects);
            taken += 1;
        }
        Outcome::Counted(taken)
    }
}

#[inline]
fn push(
    sink: &Sink,
    message: &Message,
    routing: &mut Routing,
    feeds: &mut Feeds,
    cluster: &Cluster,
    effects: &mut Vec<Effect>,
) {
    match sink {
        Sink::Stream(name) => routing.streams.append(name, message.size_bytes(), feeds),
        Sink::Queue(name) => {
            let Some(queue) = routing.work_queues.get_mut(name) else { return };
            queue.append(name, message, feeds);
            queue.assign(name, cluster, effects);
        }
    }
}

/// What is left of a tenant's quota while one message at QoS 0 goes to its sinks, which all belong to the topic's tenant.
/// Computing the usage walks all sinks of the tenant, so it is done once per message.
#[derive(Default)]
struct SinkRoom(Option<u64>);

impl SinkRoom {
    /// Takes room for one copy. If there is none, the message is counted as refused.
    fn try_take(
        &mut self,
        sink: &Sink,
        size_bytes: usize,
        routing: &Routing,
        cluster: &Cluster,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(key) = sink.tenant().map(QuotaKey::tenant) else { return true };
        let Some(limit) = cluster.settings.quota(key, Resource::BacklogBytes) else { return true };
        let room = self.0.get_or_insert_with(|| limit.saturating_sub(routing.backlog_bytes(key)));
        let Some(left) = room.checked_sub(Size::of(size_bytes).on_disk()) else {
            key.refusal(Resource::BacklogBytes).report(1, effects);
            return false;
        };
        *room = left;
        true
    }
}
