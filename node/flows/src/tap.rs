//! Takes messages and events from the broker for the flows of this node, without ever holding it up.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use accounting::Owner;
use connectors::final_topic;
use mqtt::{Message, Publication, QoS, Tenant, tenant};
use serde_json::Value as Json;
use session::tap::{DeliveryEvents, Tap};
use session::{Conn, DeliveryInterest};
use sql::{Births, Input};
use state::BirthPosition;
use util::env;

use super::deliveries::{Deliveries, RECIPIENT_BYTES};
use super::flow::{Flow, Taker};
use super::intake::{Intake, Offer};
use super::interests::Interests;
use super::queue::Origin;
use super::{Arrival, Cluster, Id, Waiting};

/// Conditions that are evaluated for one publish on its event loop. Further flows store the message, and filter it later.
const CONDITIONS_PER_PUBLISH: usize = 16;
/// After an expensive condition, so many messages of its flow are left to the worker. This bounds the flow's share of the
/// thread that all flows need.
const DEFERRED_AFTER_EXPENSIVE: u32 = 32;
const TOO_BUSY: &str = "the node is too busy to evaluate flows for every message";

/// The owner of a connection, or of a message whose publisher has none.
fn owner(conn: Option<&Conn>, message: &Message) -> Owner {
    if let Some(tenant) = tenant::of_topic(message.topic()).filter(|_| conn.is_none()) {
        return Owner::Tenant(tenant.into());
    }
    match conn.and_then(Conn::principal) {
        Some(user) => Owner::User(user.name.clone()),
        None => Owner::Client(conn.map_or(message.publisher(), |conn| conn.client()).into()),
    }
}

/// The broker's end.
pub(crate) struct FlowTap {
    pub interests: Arc<Interests>,
    pub intake: Arc<Intake>,
    pub cluster: Arc<dyn Cluster>,
}

impl FlowTap {
    /// Counts a message for the flows whose queues in the cluster have dealt with it, and returns these queues. `None`: no
    /// other flow wants it.
    ///
    /// The log decides which flows these are, not the definitions here. So a message is taken exactly once while a
    /// guarantee is being changed.
    fn count_routed(&self, message: &Publication<'_>, routed: &[Arc<str>]) -> Option<Vec<Arc<str>>> {
        let (has_queues, mut handled, mut is_wanted) = (self.cluster.has_queues(), Vec::new(), false);
        self.interests.each(message.topic, false, |taker| {
            let flow = &taker.flow;
            let is_in_session = taker.waits_in_cluster() && !has_queues;
            if *message.publisher == *flow.client_id || handled.contains(&flow.cluster_queue) {
                // Its own message, or one that matches several of its filters.
            } else if is_in_session || routed.contains(&flow.cluster_queue) {
                flow.counters.received(1);
                handled.push(flow.cluster_queue.clone());
            } else {
                is_wanted = true;
            }
        });
        is_wanted.then_some(handled)
    }

    /// A system call, so only if a flow needs it.
    fn address_of(&self, conn: Option<&Conn>) -> Option<Box<str>> {
        let address = conn.filter(|_| self.interests.ask_origin())?.address()?;
        Some(address.ip().to_string().into())
    }

    fn take(
        &self,
        message: Arc<Message>,
        from: Option<&Conn>,
        fields: Option<Json>,
        handled: Vec<Arc<str>>,
        birth_position: Option<BirthPosition>,
    ) {
        let address = self.address_of(from);
        // Whether or not a statement uses it: a dead letter is charged to the user.
        let username = from.and_then(Conn::principal).map(|who| Box::from(&*who.name));
        let event = fields.map(|fields| fields.to_string().into());
        let is_event = event.is_some();
        let arrival = Arrival {
            at_ms: env::wall_ms(),
            message: message.clone(),
            username,
            address,
            event,
            birth_position,
        };
        if !self.intake.push(Offer::Arrival(arrival, handled.clone()), || owner(from, &message)) {
            let count = |taker: &Arc<Taker>| {
                if !handled.contains(&taker.flow.cluster_queue) {
                    taker.flow.counters.dropped(1, TOO_BUSY);
                }
            };
            if is_event {
                self.interests.each_for_event(
                    message.topic(),
                    from.and_then(Conn::tenant).map(Tenant::name),
                    count,
                );
            } else {
                self.interests.each(message.topic(), false, count);
            }
        }
    }
}

impl Tap for FlowTap {
    fn wants(&self, topic: &str) -> bool {
        self.interests.include(topic)
    }

    fn wants_presence(&self) -> bool {
        self.interests.include_presence()
    }

    fn rejecting(&self, message: &Publication<'_>) -> Vec<Arc<str>> {
        let (mut rejecting, mut left) = (Vec::new(), CONDITIONS_PER_PUBLISH);
        if !self.interests.include_cluster() || !self.cluster.has_queues() {
            return rejecting;
        }
        let Publication { topic, payload, properties, qos, retain, publisher: client_id, .. } = *message;
        // A portable condition uses none of the other fields.
        let (id, node, at_ms, username, address, event) = ("", "", 0, None, None, None);
        let input = Input {
            id,
            topic,
            payload,
            qos,
            retain,
            properties,
            client_id,
            username,
            address,
            node,
            at_ms,
            event,
            births: Births::Unknown,
        };
        self.interests.each(topic, false, |taker| {
            let Some(statement) = taker.plan.statement().filter(|_| taker.plan.tenant.is_none()) else {
                return;
            };
            if left > 0 && taker.waits_in_cluster() && statement.has_portable_filter() {
                left -= 1;
                if statement.try_matches(&input) == Some(Ok(false)) {
                    rejecting.push(taker.flow.cluster_queue.clone());
                }
            }
        });
        rejecting
    }

    fn refuses(&self, topic: &str, from: Option<&Conn>) -> bool {
        if !self.cluster.has_full_dead_letters() {
            return false;
        }
        let topic = final_topic(topic);
        let (user, mut refuses) = (from.and_then(Conn::principal).map(|who| &*who.name), false);
        self.interests.each(topic, false, |taker| {
            let Flow { name, counters, .. } = &*taker.flow;
            if taker.waits_in_cluster()
                && let Some(owner) = self.cluster.suspended(name, topic, from.map_or("", |conn| conn.client()), user) {
                counters.trouble(&format!("the flow's dead letters have reached their limit: redrive or purge them. Most are from {owner}, whose publishes are refused"));
                refuses = true;
            }
        });
        refuses
    }

    fn published(
        &self,
        message: &Publication<'_>,
        from: Option<&Conn>,
        routed: &[Arc<str>],
        position: Option<BirthPosition>,
    ) {
        let is_all_local = routed.is_empty() && !self.interests.include_cluster();
        if let Some(handled) =
            if is_all_local { Some(Vec::new()) } else { self.count_routed(message, routed) }
        {
            self.take(message.to_message(), from, None, handled, position);
        }
    }

    fn event(&self, name: &'static str, conn: &Conn, fields: Json) {
        let event = Publication {
            topic: name,
            payload: &[],
            properties: &[],
            qos: QoS::AtMostOnce,
            retain: false,
            expires_at_ms: 0,
            publisher: conn.client(),
        };
        self.take(event.to_message(), Some(conn), Some(fields), Vec::new(), None);
    }

    fn control_deliveries(&self, interest: Arc<DeliveryInterest>) {
        self.interests.control_deliveries(interest);
    }

    fn deliveries(&self, events: DeliveryEvents, to: Option<&Conn>) {
        let (name, count) = (events.name, events.recipients.len() as u64);
        let message = events.message.clone();
        let deliveries = Deliveries { events, at_ms: env::wall_ms(), address: self.address_of(to) };
        if !self.intake.push(Offer::Deliveries(deliveries), || owner(to, &message)) {
            let tenant = tenant::of_topic(message.topic());
            self.interests.each_for_event(name, tenant, |taker| taker.flow.counters.dropped(count, TOO_BUSY));
        }
    }

    fn room_for_recipients(&self) -> usize {
        self.intake.free_bytes() / RECIPIENT_BYTES
    }

    fn events_lost(&self, name: &'static str, count: u64, why: &'static str) {
        self.interests.each(name, true, |taker| taker.flow.counters.dropped(count, why));
    }
}

/// Exceeds the thread's peak rate, so that the index does not run ahead of the clock.
const INDEXES_PER_MS: u64 = 4096;

/// Puts messages into the queues of the flows that want them.
pub(crate) struct Sorter {
    pub interests: Arc<Interests>,
    pub intake: Arc<Intake>,
    pub node: Arc<str>,
    pub origin: Origin,
    pub started_ms: u64,
    /// The next index. All queues share it, so that two flows can share a table.
    pub next: u64,
    /// Counts the messages.
    pub seen: u64,
}

impl Sorter {
    /// Until the intake ends.
    pub fn run(mut self) {
        while let Some(offers) = self.intake.take() {
            for offer in offers {
                match offer {
                    Offer::Arrival(arrival, handled) => self.sort(arrival, &handled),
                    // Events about receipts would multiply by the number of subscribers at every hop.
                    Offer::Deliveries(all)
                        if self.interests.reads_deliveries(all.events.message.publisher()) => {}
                    Offer::Deliveries(all) => all.into_arrivals().for_each(|arrival| self.sort(arrival, &[])),
                }
            }
        }
    }

    fn sort(&mut self, arrival: Arrival, handled: &[Arc<str>]) {
        let Self { interests, node, origin, started_ms, next, seen, .. } = self;
        // The rollback of a running virtual machine also resets `next`, but the wall clock moves on.
        *next = (*next).max(arrival.at_ms.saturating_sub(*started_ms) * INDEXES_PER_MS);
        *seen += 1;
        let (fields, arrival) = (arrival.fields(), Arc::new(arrival));
        let name = |index| Id { node: origin.node, epoch: origin.epoch, index };
        let mut id = name(*next).to_string();
        let offer = |taker: &Arc<Taker>| {
            let Taker { flow, plan, offered, deferred } = &**taker;
            if *arrival.message.publisher() == *flow.client_id
                || handled.contains(&flow.cluster_queue)
                || offered.swap(*seen, Ordering::Relaxed) == *seen
            {
                return;
            }
            let Some(statement) = plan.statement() else { return };
            flow.counters.received(1);
            let index = if plan.tenant.is_some()
                || (statement.decodes_sparkplug() && !statement.has_portable_filter())
            {
                // Only the worker looks up births, and a tenant's statements get no time on this thread.
                *next | Id::UNFILTERED
            } else if deferred.load(Ordering::Relaxed) > 0 {
                deferred.fetch_sub(1, Ordering::Relaxed);
                *next | Id::UNFILTERED
            } else {
                match statement.try_matches(&arrival.input(&id, node, fields.as_ref())) {
                    Some(Ok(true)) => {
                        flow.counters.matched(1);
                        *next
                    }
                    Some(Ok(false)) => return,
                    // The worker makes the dead letter, or waits for a missing schema.
                    Some(Err(_)) if statement.decodes() => *next | Id::UNFILTERED,
                    Some(Err(failed)) => return flow.counters.failed(&failed.to_string()),
                    None => {
                        deferred.store(DEFERRED_AFTER_EXPENSIVE, Ordering::Relaxed);
                        *next | Id::UNFILTERED
                    }
                }
            };
            flow.queue.push(Waiting::local(name(index), arrival.clone()));
            *next += 1;
            id = name(*next).to_string();
        };
        if fields.is_some() {
            let tenant = arrival.input("", "", fields.as_ref()).tenant();
            interests.each_for_event(arrival.message.topic(), tenant, offer);
        } else {
            interests.each(arrival.message.topic(), false, offer);
        }
    }
}
