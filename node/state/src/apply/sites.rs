//! Applies the commands of site links, and makes their publishes idempotent and ordered.

use std::sync::Arc;

use mqtt::{Message, QoS};
use site_link::Position;
use smallvec::SmallVec;

use crate::context::Context;
use crate::limits::{DOWNLINK_POSITIONS_BYTES, SITE_RETAINED_IN_MEMORY};
use crate::queues::{Entry, QueueContext, Queues};
use crate::routing::Routing;
use crate::routing::dedup::Candidate;
use crate::sessions::Sessions;
use crate::{
    CONSUMER_PREFIX, Cluster, ConsumerId, DropReason, Dropped, Effect, LinkedPublish, Outcome, Publish,
    RefusalCause, SiteCommand, SiteSync, Unchanged, flow_queue,
};

const DUPLICATE: Outcome = Outcome::Published { matched: 0, duplicate: true };

pub(crate) struct SiteHandler<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub cx: &'a mut Context,
}

impl SiteHandler<'_> {
    /// `Command::Site`.
    pub(crate) fn apply(&mut self, command: &SiteCommand) -> Outcome {
        let sites = &mut self.routing.sites;
        match command {
            SiteCommand::Sync(sync) => self.sync(sync),
            SiteCommand::Hold { client, incarnation, scopes, attempt } => {
                if sites.endpoint(client).is_none_or(|endpoint| endpoint.incarnation != *incarnation) {
                    return Outcome::Stale;
                }
                let max_bytes = sites.allowance_bytes(self.cluster);
                sites.update_endpoint(client, |endpoint| endpoint.holds.hold(scopes, *attempt, max_bytes));
                Outcome::Ok
            }
            SiteCommand::Remove { site } => {
                sites.remove(site).map_or(Outcome::Unchanged(Unchanged::NotFound), |_| Outcome::Ok)
            }
        }
    }

    fn sync(&mut self, sync: &SiteSync) -> Outcome {
        let SiteSync { site, client, incarnation, .. } = sync;
        if self.sessions.get(client).is_none_or(|claimed| claimed.incarnation() != *incarnation) {
            return Outcome::Stale;
        }
        if !self.routing.sites.has_room(site, client, self.cluster) {
            return Outcome::Unchanged(Unchanged::Full);
        }
        let clock_ms = self.cluster.clock_ms();
        self.routing.sites.attach(sync, clock_ms, |other| self.sessions.get(other).is_some());

        while self.has_room_for_retained(client)
            && let Some(topic) =
                self.routing.sites.endpoint(client).and_then(|endpoint| endpoint.outdated.first())
        {
            self.routing.sites.update_endpoint(client, |endpoint| endpoint.outdated.remove(&topic));
            let current =
                self.routing.retained.get(&topic, clock_ms).cloned().unwrap_or_else(|| deletion(&topic));
            // A later message at QoS 1 or 2 was queued when it was published.
            if current.qos == QoS::AtMostOnce {
                self.queue(client, &current);
            }
        }
        self.sessions.wake(client, self.cluster, self.queues, self.cx);
        Outcome::Ok
    }

    /// The outcome of a publish that must not be carried out. [`Self::record`] follows in any case.
    pub(crate) fn intercept(&mut self, publish: &Publish, link: LinkedPublish) -> Option<Outcome> {
        let message = &publish.message;
        let client = message.publisher();
        match link {
            LinkedPublish::Unsequenced => None,
            LinkedPublish::Down { position } => {
                let queue =
                    self.routing.work_queues.get(&flow_queue(client.strip_prefix(CONSUMER_PREFIX)?))?;
                queue.received.as_ref()?.contains(position).then_some(DUPLICATE)
            }
            LinkedPublish::Up { incarnation, position, attempt, .. } => {
                let endpoint = self.routing.sites.endpoint(client);
                let Some(endpoint) = endpoint.filter(|endpoint| endpoint.incarnation == incarnation) else {
                    return Some(Outcome::Stale);
                };
                if self.routing.sites.has_received(client, position) {
                    self.count_duplicate(publish);
                    return Some(DUPLICATE);
                }
                let is_held = !endpoint.holds.is_empty()
                    && endpoint.holds.blocks(&self.routing.order_scopes(message), attempt);
                is_held.then(|| Outcome::Refused(RefusalCause::Held.into()))
            }
        }
    }

    /// Records the position of a message that was published, or the scopes of one that was refused.
    pub(crate) fn record(&mut self, message: &Message, link: LinkedPublish, outcome: &Outcome) {
        let client = message.publisher();
        let max_bytes = self.routing.sites.allowance_bytes(self.cluster);
        if matches!(link, LinkedPublish::Up { .. }) && *outcome != Outcome::Stale {
            self.routing.sites.update_endpoint(client, |endpoint| endpoint.progress.messages += 1);
        }
        match (link, outcome) {
            (LinkedPublish::Down { position }, Outcome::Published { duplicate: false, .. }) => {
                self.record_down(client, position);
            }
            (LinkedPublish::Up { position, .. }, Outcome::Published { duplicate: false, .. }) => {
                self.routing.sites.update(client, |site| site.positions.insert(position, max_bytes));
            }
            (LinkedPublish::Up { attempt, .. }, Outcome::Refused(_)) => {
                let scopes = self.routing.order_scopes(message);
                self.routing
                    .sites
                    .update_endpoint(client, |endpoint| endpoint.holds.hold(&scopes, attempt, max_bytes));
            }
            _ => {}
        }
        self.routing.sites.update(client, |site| site.touch(client, self.cluster.clock_ms()));
    }

    fn record_down(&mut self, publisher: &str, position: Position) {
        if let Some(flow) = publisher.strip_prefix(CONSUMER_PREFIX)
            && let Some(queue) = self.routing.work_queues.get_mut(&flow_queue(flow))
        {
            Arc::make_mut(queue.received.get_or_insert_default()).insert(position, DOWNLINK_POSITIONS_BYTES);
        }
    }

    /// A sink with a window counts a site's retry as it would that of a plain bridge.
    fn count_duplicate(&mut self, publish: &Publish) {
        let candidate = Candidate::new(publish.message.borrow(), publish.user.as_deref(), self.cluster);
        let sinks = self.routing.index.search(publish.message.topic()).sinks();
        for sink in sinks {
            if let Some(key) = self.routing.dedup_key(&sink, &candidate) {
                self.routing.dedup.count_duplicate(&sink, key);
            }
        }
    }

    /// Sends a retained message at QoS 0 to the subscribed sites through their queues, so that it is neither lost nor
    /// overtaken. Removes them from its delivery at QoS 0, which is among the effects from `first_effect` on.
    pub(crate) fn forward_retained(&mut self, message: &Arc<Message>, first_effect: usize) {
        let topic = message.topic();
        let max_bytes = self.routing.sites.allowance_bytes(self.cluster);
        let mut attached = Vec::new();
        for client in self.subscribed_sites(message) {
            let is_attached = self.is_attached(&client);
            if is_attached && self.has_room_for_retained(&client) {
                self.routing.sites.update_endpoint(&client, |endpoint| endpoint.outdated.remove(topic));
                self.queue(&client, message);
                self.sessions.wake(&client, self.cluster, self.queues, self.cx);
            } else if self
                .routing
                .sites
                .update_endpoint(&client, |endpoint| endpoint.outdated.insert(topic, max_bytes))
                == Some(false)
            {
                self.cx.effects.push(Effect::Dropped(Dropped {
                    consumer: ConsumerId::Session(client.clone()),
                    reason: DropReason::QueueFull,
                    count: 1,
                    topic: Some(topic.into()),
                }));
            }
            if is_attached {
                attached.push(client);
            }
        }
        for effect in &mut self.cx.effects[first_effect..] {
            if let Effect::Deliver { online, .. } = effect {
                online.retain(|recipient| attached.binary_search(&recipient.client).is_err());
            }
        }
    }

    /// The sorted client IDs of the sites that subscribe to a message at QoS 1 or 2.
    fn subscribed_sites(&self, message: &Message) -> Vec<Arc<str>> {
        let sites = &self.routing.sites;
        let mut found = Vec::new();
        for subscribers in self.routing.index.search(message.topic()).sessions() {
            let is_recipient = |client: &&Arc<str>| {
                let sub = subscribers.get(client);
                sub.is_some_and(|sub| sub.is_durable() && !sub.excludes(client, message.publisher()))
                    && sites.of_client(client).is_some()
            };
            // A filter may have a million subscribers, and a cluster thousands of sites.
            if subscribers.len() < sites.clients().len() {
                found.extend(subscribers.iter().map(|(client, _)| client).filter(is_recipient).cloned());
            } else {
                found.extend(sites.clients().filter(is_recipient).cloned());
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    fn is_attached(&self, client: &str) -> bool {
        let endpoint = self.routing.sites.endpoint(client);
        let session = endpoint.and_then(|endpoint| self.sessions.current(client, endpoint.incarnation));
        session.and_then(|session| session.owner()).is_some_and(|owner| self.cluster.nodes.is_up(owner))
    }

    /// Leaves half of the queue's limits to acknowledged messages, which must not be evicted for these.
    fn has_room_for_retained(&self, client: &str) -> bool {
        self.sessions.session(client).is_some_and(|session| {
            let queued = session.queue.total(&self.queues.feeds);
            !session.queue.in_memory().exceeds(SITE_RETAINED_IN_MEMORY)
                && !(queued + queued).exceeds(self.cx.limits.queue.size())
        })
    }

    fn queue(&mut self, client: &Arc<str>, message: &Arc<Message>) {
        let Some(session) = self.sessions.session_mut(client) else { return };
        let mut qcx = QueueContext::new(self.cluster, self.queues, self.cx);
        let entry = Entry::new(self.queues.hold(message), QoS::AtLeastOnce, message.retain, SmallVec::new());
        session.queue.push(entry, &mut qcx);
        qcx.report(|| ConsumerId::Session(client.clone()), &mut self.cx.effects);
    }
}

fn deletion(topic: &str) -> Arc<Message> {
    let content = mqtt::Content::new(topic, &[], &[], "");
    Arc::new(Message { content, qos: QoS::AtMostOnce, retain: true, expires_at_ms: 0 })
}
