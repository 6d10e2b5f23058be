//! Publishes that go through the log, in three phases: match, admit, commit.
//!
//! ```text
//! destinations  match: the result of the one search of the topic index, which the other phases read
//! demands       match: what the message would add to backlog quotas
//! admission     admit: the reasons to refuse it, in order; changes nothing
//! fan_out       commit: sessions, their feeds, and shared subscriptions
//! sinks         commit: streams and work queues
//! ```

mod admission;
mod demands;
mod destinations;
mod fan_out;
mod sinks;

use std::sync::Arc;

use mqtt::{Message, QoS};

use self::admission::Admission;
pub(crate) use self::admission::precheck;
use self::destinations::Destinations;
use self::fan_out::FanOut;
use super::shared::Reach;
use super::sites::SiteHandler;
use crate::context::Context;
use crate::queues::Queues;
use crate::retained::{Retained, retained_owner};
use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::{
    Cluster, Delayed, Effect, LinkedPublish, Outcome, Publish, Refusal, RefusalCause, Resource, RoutingView,
};

/// Where a message comes from, which decides whether it can be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// A publisher that waits for the outcome.
    Refusable,
    /// As `Refusable`, but its link recognizes retries, so sinks need not record its ID. They still look it up: the site
    /// may have sent the message before an upgrade.
    Site,
    /// A publisher that cannot be told of a refusal: the message is at QoS 0, or may have been acknowledged.
    Publisher,
    /// A will or a presence event: there is no publisher to refuse.
    Broker,
}

/// Applies publishes.
pub(crate) struct PublishHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
}

impl PublishHandler<'_> {
    /// `Command::Publish`.
    pub(crate) fn apply(&mut self, publish: &Publish) -> Outcome {
        let Publish { message, exactly_once, or_refuse, fence, skipped, user, run: _, link } = publish;
        if let Some(fence) = *fence
            && self.sessions.get(message.publisher()).is_none_or(|claimed| claimed.incarnation() != fence)
        {
            return Outcome::Stale;
        }
        let exactly_once = if fence.is_some() { None } else { *exactly_once };
        if let Some(void) = self.sessions.void_publish(message.publisher(), exactly_once) {
            return void;
        }
        let source = match link.as_deref() {
            _ if !or_refuse => Source::Publisher,
            Some(LinkedPublish::Up { is_relayed: false, .. }) => Source::Site,
            _ => Source::Refusable,
        };
        let reach = match self.try_publish(message, user.as_ref(), skipped, source) {
            Ok(reach) => reach,
            Err(refusal) => return self.refuse(refusal),
        };
        // Only without a message store. A retained message is accepted in any case, for later subscribers.
        if *or_refuse && !message.retain && reach.is_refused() {
            return self.refuse(RefusalCause::QueueFull.into());
        }
        self.sessions.note_received(self.cluster, message, exactly_once);
        Outcome::Published { matched: reach.queued, duplicate: false }
    }

    /// Publishes a message of the broker's own.
    pub(crate) fn publish(&mut self, message: &Arc<Message>) {
        self.publish_deferred(message, None, None, Source::Broker);
    }

    /// Publishes a message that the state has held back. Its `lifetime_ms`, if it has one, counts from now.
    pub(crate) fn publish_deferred(
        &mut self,
        message: &Arc<Message>,
        user: Option<&Arc<str>>,
        lifetime_ms: Option<u64>,
        source: Source,
    ) {
        let message = match lifetime_ms {
            None => Arc::clone(message),
            Some(lifetime_ms) => Arc::new(Message {
                expires_at_ms: self.cluster.clock_ms().saturating_add(lifetime_ms).max(1),
                ..Message::clone(message)
            }),
        };
        let published = self.try_publish(&message, user, &[], source);
        debug_assert!(published.is_ok(), "{source:?} cannot be refused");
    }

    /// Admits a message that is acknowledged now and published later.
    pub(crate) fn admit_delayed(&self, delayed: &Delayed) -> Result<(), Refusal> {
        let Self { cluster, routing, sessions, queues, cx } = self;
        if !cluster.settings.has_quotas() && !cluster.restricts_storage() {
            return Ok(());
        }
        let view = RoutingView { cluster, routing, sessions, feeds: &queues.feeds };
        let message = delayed.message.borrow();
        let user = delayed.sender.as_ref().and_then(|sender| sender.user.as_ref());
        let destinations = Destinations::new(routing.index.search(message.topic), view, message, user, &[]);
        Admission { view, queues, cx, message, user }.check(&destinations, Some(delayed))
    }

    /// The outcome of a refused publish. The origin counts the refusals of each quota.
    pub(crate) fn refuse(&mut self, refusal: Refusal) -> Outcome {
        if let Some(quota) = refusal.quota() {
            quota.report(1, &mut self.cx.effects);
        }
        Outcome::Refused(refusal)
    }

    /// The only way to publish. `skipped`: the queues of flows that reject the message.
    ///
    /// The destinations borrow the topic index, so that a broadcast copies no subscribers. The steps therefore borrow
    /// the other parts of [`Routing`] one by one, and the index changes only after the last reader.
    fn try_publish(
        &mut self,
        message: &Arc<Message>,
        user: Option<&Arc<str>>,
        skipped: &[Arc<str>],
        source: Source,
    ) -> Result<Reach, Refusal> {
        let Self { cluster, routing, sessions, queues, cx } = self;

        // 1. Match.
        let view = RoutingView { cluster, routing, sessions, feeds: &queues.feeds };
        let matches = routing.index.search(message.topic());
        let destinations = Destinations::new(matches, view, message.borrow(), user, skipped);

        // 2. Admit.
        if matches!(source, Source::Refusable | Source::Site) {
            Admission { view, queues, cx, message: message.borrow(), user }.check(&destinations, None)?;
        }

        // 3. Commit.
        let first_effect = cx.effects.len();
        let Destinations { matches, sinks, demands } = &destinations;
        if message.retain {
            retain(&mut routing.retained, message, user, cluster, cx);
        }
        let downgraded;
        let message = if source == Source::Broker
            && let Some(tenant) = demands.closed_tenant(routing)
        {
            tenant.refusal(Resource::BacklogBytes).report(1, &mut cx.effects);
            // No session stores a message at QoS 0.
            downgraded = Arc::new(Message { qos: QoS::AtMostOnce, ..Message::clone(message) });
            &downgraded
        } else {
            demands.charge(&mut routing.usage);
            message
        };
        let flow_queues = sinks.flow_queues();
        if !flow_queues.is_empty() {
            cx.effects.push(Effect::Routed { queues: flow_queues });
        }

        let fan_out = FanOut {
            cluster,
            index: &routing.index,
            retained: &routing.retained,
            shared: &mut routing.shared,
            sessions,
            queues,
            cx,
        };
        let (mut reach, overflowed) = fan_out.deliver(message, matches);
        if reach.is_refused() {
            reach.elsewhere = routing.routed(&cluster.nodes, message.topic(), matches).next().is_some();
        }
        let sinks = destinations.into_sinks();
        for client in overflowed {
            sessions.update_parking(&client, &mut routing.index);
        }

        reach.queued += self.append_to_sinks(message, &sinks, source);
        self.queues.feeds.commit(message, self.cluster, &mut self.cx.effects);
        if message.retain && message.qos == QoS::AtMostOnce && self.routing.sites.clients().len() > 0 {
            let Self { cluster, routing, sessions, queues, cx } = self;
            SiteHandler { cluster, routing, sessions, queues, cx }.forward_retained(message, first_effect);
        }
        Ok(reach)
    }
}

/// Retains a message, if the quotas and the limits have room for it.
fn retain(
    retained: &mut Retained,
    message: &Arc<Message>,
    user: Option<&Arc<str>>,
    cluster: &Cluster,
    cx: &mut Context,
) {
    match retained.check_quotas(&message.borrow(), user.map(AsRef::as_ref), &cluster.settings) {
        Ok(()) => {
            retained.publish(message, retained_owner(cluster, user, message.publisher()), &cx.limits, cluster)
        }
        Err(refusal) => {
            refusal.report(1, &mut cx.effects);
            retained.refuse(message.topic());
        }
    }
}
