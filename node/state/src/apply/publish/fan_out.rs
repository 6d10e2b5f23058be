//! Hands an admitted message to persistent sessions, their feeds, and shared subscriptions.

use std::cell::OnceCell;
use std::sync::Arc;

use mqtt::{Message, QoS};

use crate::apply::shared::{Dispatcher, Reach};
use crate::context::Context;
use crate::limits::SESSION_IN_MEMORY;
use crate::queues::{Entry, QueueContext, Queues};
use crate::retained::Retained;
use crate::routing::index::{Matches, TopicIndex};
use crate::routing::shared::Shared;
use crate::routing::subscribers::Hit;
use crate::sessions::Sessions;
use crate::{AtQos0, Cluster, ConsumerId, Effect};

/// Delivers one message. It only reads the topic index, which the matches borrow.
pub(super) struct FanOut<'a> {
    pub cluster: &'a Cluster,
    pub index: &'a TopicIndex,
    pub retained: &'a Retained,
    pub shared: &'a mut Shared,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
}

/// The result of visiting the matching sessions.
#[derive(Default)]
struct Visited {
    reach: Reach,
    /// Connected sessions that get the message at QoS 0.
    online: Vec<AtQos0>,
    wakes: Vec<Effect>,
    /// Sessions that follow their feeds from this message on.
    overflowed: Vec<Arc<str>>,
}

impl FanOut<'_> {
    /// Also returns the sessions that have overflowed to their feeds. The caller updates their parking in the index.
    #[inline]
    pub(super) fn deliver(mut self, message: &Arc<Message>, matches: &Matches<'_>) -> (Reach, Vec<Arc<str>>) {
        let Visited { mut reach, online, mut wakes, overflowed } = self.visit_sessions(message, matches);
        let Self { cluster, index, retained, shared, sessions, queues, cx } = self;
        for client in &overflowed {
            sessions.wake(client, cluster, queues, cx);
        }
        if message.qos > QoS::AtMostOnce {
            for (filter, _) in matches.durable(message.publisher()) {
                reach.queued = reach.queued.saturating_add(queues.feeds.append(filter, message.size_bytes()));
            }
        }
        reach.elsewhere = !online.is_empty();
        cx.effects.push(Effect::Deliver { message: Arc::clone(message), online });
        cx.effects.append(&mut wakes);

        let mut groups = matches.groups().peekable();
        if groups.peek().is_some() {
            let queued_message = queues.hold_shared(message);
            let mut dispatcher = Dispatcher { cluster, index, retained, shared, sessions, queues, cx };
            for group in groups {
                reach.add(dispatcher.deliver_to_group(group, &queued_message, message));
            }
        }
        (reach, overflowed)
    }

    /// Queues the message for the sessions that get it at QoS 1 or 2, and lists those online that get it at QoS 0.
    fn visit_sessions(&mut self, message: &Arc<Message>, matches: &Matches<'_>) -> Visited {
        let Self { cluster, retained, sessions, queues, cx, .. } = self;
        let mut qcx = QueueContext::new(cluster, queues, cx);
        let mut visited = Visited::default();
        let size_bytes = message.size_bytes();
        let queued_message = OnceCell::new();
        let is_queued = |hit: &&Hit<'_>| hit.qos.min(message.qos) > QoS::AtMostOnce;
        for copies in matches.hits(message.publisher()).chunk_by(|a, b| a.client == b.client) {
            let client = copies[0].client;
            for hit in copies.iter().filter(|hit| !is_queued(hit)) {
                let owner = sessions.session(client).and_then(|session| session.owner());
                if owner.is_some_and(|owner| cluster.nodes.is_up(owner)) {
                    visited.online.push(hit.into());
                }
            }
            if !copies.iter().any(|hit| is_queued(&hit)) {
                continue;
            }
            debug_assert!(sessions.session(client).is_some(), "{client:?} is indexed without a session");
            // A snapshot in progress need not copy a session that is about to be parked.
            let Some(session) = sessions.unparked_mut(client) else { continue };
            let owner = session.owner().and_then(|owner| cluster.nodes.up(owner));
            session.queue_retained_of(message, retained, client, queues, &mut qcx);
            // All copies go the same way: the feeds would repeat one that is in memory already.
            if session.queue.is_following() {
                // It gets the message from a feed.
            } else if qcx.has_store
                && (owner.is_none() || !session.queue.fits_in_memory(size_bytes, SESSION_IN_MEMORY, &qcx))
            {
                session.follow(&mut queues.feeds);
                visited.overflowed.push(Arc::clone(client));
            } else {
                let queued_message = queued_message.get_or_init(|| queues.hold(message));
                let mut is_accepted = false;
                for hit in copies.iter().filter(is_queued) {
                    let qos = hit.qos.min(message.qos);
                    let retain = message.retain && hit.retain_as_published;
                    let entry = Entry::new(Arc::clone(queued_message), qos, retain, hit.ids.clone());
                    is_accepted |= session.queue.push(entry, &mut qcx);
                }
                visited.reach.queued += u32::from(is_accepted);
                visited.reach.refused += u32::from(!is_accepted);
                if is_accepted
                    && let Some((node, epoch)) = owner
                    && session.queue.reserve(session.reserved_max(), &mut qcx)
                {
                    let incarnation = session.incarnation();
                    visited.wakes.push(Effect::Wake { client: Arc::clone(client), node, epoch, incarnation });
                }
            }
            qcx.report(|| ConsumerId::Session(Arc::clone(client)), &mut cx.effects);
        }
        visited
    }
}
