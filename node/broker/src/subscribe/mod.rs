//! SUBSCRIBE and UNSUBSCRIBE. SUBACK is sent once every live node routes matching messages to this subscriber: all of them
//! have applied the announcement of a clean session's filter, or the subscription of a persistent session.
//!
//! Very many filters are processed in batches. Otherwise a request with a hundred thousand filters, or the end of a
//! connection with as many, would hold an event loop or the index for long, and fill the proposal queue that all clients
//! share. The next batch begins as a new task when the last one is applied.

mod authorize;
mod clean;
mod counting;
pub mod crowds;
pub mod early_workers;
mod initial_presence;
pub mod overlap;
mod pacing;
pub mod presubscribe;
mod quota;
mod readers;
pub mod sources;
pub mod sys;
mod unsubscribe;

use std::sync::Arc;

use mqtt::{QoS, ReasonCode, Version, topic};
use session::tap::event;
use session::{Cause, Conn, FILTERS_AT_ONCE, SubscribeItem};
use state::{Added, Command, LogIndex, Outcome, Start, StoredOptions, Subscription, is_of_stream};
use util::env;

use self::pacing::{OwnedItems, PendingChange};
use self::quota::CleanQuota;
use self::sources::Sources;
use self::sys::SysSubscribers;
use crate::access::Acl;
use crate::admission::{Reserved, StateAdmission};
use crate::deliver::queue::SessionQueues;
use crate::index::IndexLock;
use crate::lease::{LeaseCheck, LeaseGate};
use crate::log::{Proposal, Sponsor};
use crate::node::LocalNode;
use crate::node::clients::requester_of;
use crate::observe::Observers;
use crate::quotas::QuotaEnforcer;
use crate::topics::shared_form;

/// Handles SUBSCRIBE and UNSUBSCRIBE, and keeps the routes of the cluster in step with the index.
pub struct Subscriptions {
    node: Arc<LocalNode>,
    gate: Arc<LeaseGate>,
    acl: Arc<Acl>,
    admission: Arc<StateAdmission>,
    quotas: Arc<QuotaEnforcer>,
    observers: Arc<Observers>,
    index: Arc<IndexLock>,
    queues: Arc<SessionQueues>,
    quota: CleanQuota,
    /// The subscribers of `$SYS` on this node.
    pub sys: SysSubscribers,
    pub(crate) sources: Sources,
}

const AT_LIMIT: &str = "too many subscriptions";

/// The answer to a SUBSCRIBE.
struct SubAck {
    packet_id: u16,
    codes: Vec<ReasonCode>,
    reason: Option<String>,
    /// Memory for the subscriptions, until they are applied.
    reserved: Reserved,
}

impl SubAck {
    fn send(&self, conn: &Arc<Conn>) {
        match &self.reason {
            Some(reason) => conn.acks().suback_with_reason(self.packet_id, &self.codes, reason),
            None => conn.acks().suback(self.packet_id, &self.codes),
        }
    }
}

impl Subscriptions {
    #[expect(clippy::too_many_arguments, reason = "a component names each of its dependencies")]
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        gate: &Arc<LeaseGate>,
        acl: &Arc<Acl>,
        admission: &Arc<StateAdmission>,
        quotas: &Arc<QuotaEnforcer>,
        observers: &Arc<Observers>,
        index: &Arc<IndexLock>,
        queues: &Arc<SessionQueues>,
        sources: Sources,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            gate: gate.clone(),
            acl: acl.clone(),
            admission: admission.clone(),
            quotas: quotas.clone(),
            observers: observers.clone(),
            index: index.clone(),
            queues: queues.clone(),
            quota: CleanQuota::default(),
            sys: SysSubscribers::new(acl),
            sources,
        })
    }

    pub(crate) fn subscribe(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        subscription_id: u32,
        items: &[SubscribeItem<'_>],
    ) {
        let change = PendingChange::of_client(&self.node, conn, items.iter().map(|item| item.filter));
        if let Some(turn) = change.try_turn() {
            return turn.run(|| self.subscribe_with_lease(conn, packet_id, subscription_id, items));
        }
        let this = self.clone();
        let owned = OwnedItems::new(items);
        change.run_request(conn, owned.bytes(), move |conn| {
            this.subscribe_with_lease(conn, packet_id, subscription_id, &owned.items());
        });
    }

    fn subscribe_with_lease(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        subscription_id: u32,
        items: &[SubscribeItem<'_>],
    ) {
        if self.node.refuses_writes() {
            return refuse_subscribe(conn, packet_id, ReasonCode::QuotaExceeded, items.len());
        }
        let check = self.gate.check();
        match check {
            // The client may have its offset from a node that is ahead of this one.
            LeaseCheck::Serve if items.iter().any(|item| self.sources.starts_ahead(item)) => {}
            LeaseCheck::Serve => return self.subscribe_now(conn, packet_id, subscription_id, items),
            // More filters go in batches, which wait for the log.
            _ if self.gate.serves_local_sessions()
                && !conn.is_persistent()
                && items.len() <= FILTERS_AT_ONCE =>
            {
                return self.subscribe_now(conn, packet_id, subscription_id, items);
            }
            LeaseCheck::Refuse => {
                return refuse_subscribe(conn, packet_id, ReasonCode::UnspecifiedError, items.len());
            }
            LeaseCheck::Wait => {}
        }
        let owned = OwnedItems::new(items);
        let bytes = owned.bytes();
        let (this, waiting) = (self.clone(), conn.clone());
        let resume = move |leased: bool| {
            let items = owned.items();
            if leased {
                this.subscribe_now(&waiting, packet_id, subscription_id, &items);
            } else {
                refuse_subscribe(&waiting, packet_id, ReasonCode::UnspecifiedError, items.len());
            }
        };
        if check == LeaseCheck::Wait {
            return self.gate.defer(bytes, resume);
        }
        let node = self.node.clone();
        env::spawn_on(&self.node.runtime, async move {
            node.log.catch_up().await;
            session::batch_writes(|| resume(true));
        });
    }

    fn subscribe_now(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        subscription_id: u32,
        items: &[SubscribeItem<'_>],
    ) {
        if items.iter().any(|item| sources::is_of_queue(item.filter)) {
            let shared = |item: &SubscribeItem<'_>| {
                self.sources.is_shared(item.filter).then(|| shared_form(item.filter))
            };
            let shared: Vec<Option<String>> = items.iter().map(shared).collect();
            let items: Vec<_> =
                items.iter().zip(&shared).map(|(item, shared)| of_queue(*item, shared.as_deref())).collect();
            return self.subscribe_resolved(conn, packet_id, subscription_id, &items);
        }
        self.subscribe_resolved(conn, packet_id, subscription_id, items);
    }

    fn subscribe_resolved(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        subscription_id: u32,
        items: &[SubscribeItem<'_>],
    ) {
        let (mut codes, mut reason) = self.authorize(conn, items);
        let reserved = self.reserve(conn, items, &mut codes, &mut reason);
        self.charge_quota(conn, items, &mut codes, &mut reason);
        self.enforce_quotas(conn, items, &mut codes, &mut reason);
        for (item, _) in items.iter().zip(&codes).filter(|(_, code)| **code == ReasonCode::QuotaExceeded) {
            conn.report_rejection("subscribe", Some(item.filter), &reason.as_deref().unwrap_or(AT_LIMIT));
        }
        // Refused filters take no further part.
        let items: Vec<SubscribeItem<'_>> =
            items.iter().zip(&codes).filter(|(_, code)| !code.is_error()).map(|(item, _)| *item).collect();
        let mut answer = SubAck { packet_id, codes, reason, reserved };
        let of_stream = items.iter().find(|item| is_of_stream(item.filter));
        let start = of_stream.and_then(|item| item.stream_offset?.parse().ok());
        if !conn.is_persistent() {
            self.attach_clean(conn, &items, subscription_id, start.unwrap_or_default());
        }
        if items.len() > FILTERS_AT_ONCE || conn.is_persistent() {
            let subscriptions: Vec<Subscription> = items
                .iter()
                .map(|i| Subscription { filter: i.filter.into(), options: i.options, id: subscription_id })
                .collect();
            return self.subscribe_in_batches(conn, subscriptions, start, answer, Vec::new());
        }
        if !self.node.may_acknowledge() && self.gate.serves_local_sessions() {
            // The other nodes learn of it when they can.
            let reserved = answer.reserved.take();
            self.subscribe_clean(conn, subscription_id, &items, Box::new(move || drop(reserved)));
            return answer.send(conn);
        }
        let waiting = conn.clone();
        self.subscribe_clean(conn, subscription_id, &items, Box::new(move || answer.send(&waiting)));
    }

    /// Adds the subscriptions of one SUBSCRIBE in order. Sends `answer`, except for subscriptions
    /// that turn out to be too many. `added` has the results of the earlier batches.
    fn subscribe_in_batches(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        mut rest: Vec<Subscription>,
        start: Option<Start>,
        mut answer: SubAck,
        mut added: Vec<Added>,
    ) {
        if conn.is_closing() {
            return;
        }
        let batch = take_batch(&mut rest);
        let (this, owned_conn) = (self.clone(), conn.clone());
        if conn.is_persistent() {
            let done = move |index, of_batch| {
                added.extend(of_batch);
                if !rest.is_empty() {
                    return this.subscribe_in_batches(&owned_conn, rest, start, answer, added);
                }
                answer.reserved = None;
                if answer.reason.is_none() && added.contains(&Added::Refused) {
                    let refusal =
                        this.node.state().sessions().exhausted_subscription_quota(owned_conn.client());
                    answer.reason = refusal.map(|refusal| refusal.exceeded.to_string());
                }
                let asked = answer.codes.iter_mut().filter(|code| !code.is_error());
                for (code, _) in asked.zip(added).filter(|(_, added)| *added == Added::Refused) {
                    owned_conn.report_rejection(
                        "subscribe",
                        None,
                        &answer.reason.as_deref().unwrap_or(AT_LIMIT),
                    );
                    *code = ReasonCode::QuotaExceeded;
                }
                this.node.log.when_applied_everywhere(index, move |epoch_is_current| {
                    if epoch_is_current {
                        answer.send(&owned_conn);
                    }
                });
            };
            return self.subscribe_persistent(conn, batch, start, Box::new(done));
        }
        let done = move || {
            let again = this.clone();
            this.node.spawn(move || {
                if !rest.is_empty() {
                    let node = again.node.clone();
                    let change =
                        PendingChange::of_client(&node, &owned_conn, rest.iter().map(|s| &*s.filter));
                    return change
                        .run(move || again.subscribe_in_batches(&owned_conn, rest, start, answer, added));
                }
                // A change of quotas may have reported the count between two batches.
                again.recount(&owned_conn);
                let conn = owned_conn.clone();
                again.quotas.subscriptions.when_reported(&owned_conn, move || answer.send(&conn));
            });
        };
        let id = batch.first().map_or(0, |s| s.id);
        let items: Vec<_> = batch
            .iter()
            .map(|s| SubscribeItem { filter: &s.filter, options: s.options, stream_offset: None })
            .collect();
        self.subscribe_clean(conn, id, &items, Box::new(done));
    }

    /// Adds subscriptions of a persistent session. `done` is called when they are applied here, with the log
    /// index and the result of each.
    pub(crate) fn subscribe_persistent(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        subscriptions: Vec<Subscription>,
        start: Option<Start>,
        done: Box<dyn FnOnce(LogIndex, Vec<Added>) + Send>,
    ) {
        debug_assert!(conn.is_persistent(), "clean sessions subscribe in the index");
        let Some((client, incarnation)) = conn.claim() else { return };
        let (this, client, conn) = (self.clone(), client.clone(), conn.clone());
        let all = subscriptions.iter().enumerate();
        let of_servers = all.filter(|(_, s)| topic::is_servers(&s.filter)).map(|(at, s)| (at, s.clone()));
        let of_servers: Vec<_> = of_servers.collect();
        let tapped = self.observers.tap_for(event::SUBSCRIBED).is_some();
        let tapped = if tapped { subscriptions.clone() } else { Vec::new() };
        if subscriptions.iter().any(|s| is_of_stream(&s.filter)) && self.node.state().has_sinks() {
            // `ago:` counts from now.
            self.node.report_date();
        }
        let command =
            Command::Subscribe { client, incarnation, subscriptions, start: start.unwrap_or_default() };
        self.node.log.submit(
            Proposal::new(Sponsor::Requester(requester_of(&conn)), command),
            move |result| {
                let Ok(applied) = result else { return };
                let Outcome::Subscribed { added } = applied.outcome else {
                    return conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
                };
                for (at, Subscription { filter, options, id }) in of_servers {
                    let added = added.get(at).copied().unwrap_or(Added::Refused);
                    if added != Added::Refused {
                        let gets_all = options.wants_retained(added == Added::New);
                        this.sys.join(&conn, &filter, options.into(), id, gets_all);
                    }
                }
                for (subscription, _) in
                    tapped.iter().zip(&added).filter(|(_, added)| **added != Added::Refused)
                {
                    this.observers.tap_subscribed(&conn, &subscription.filter, subscription.options.into());
                }
                this.queues.deliver_queued(&conn);
                done(applied.at.index, added);
            },
        );
    }
}

/// Gives a `$queue/…` subscription its `shared` filter, or a worker's options. Other subscriptions stay as they are.
fn of_queue<'a>(item: SubscribeItem<'a>, shared: Option<&'a str>) -> SubscribeItem<'a> {
    if !sources::is_of_queue(item.filter) {
        return item;
    }
    // Retries make a job at-least-once.
    let qos = if shared.is_some() { item.options.qos } else { item.options.qos.min(QoS::AtLeastOnce) };
    let mut options = StoredOptions { qos, no_local: false, ..item.options };
    if shared.is_some() {
        // This tells it from an explicit `$share/$queue/…`.
        options.flags.set_queue_alias(true);
    }
    SubscribeItem { filter: shared.unwrap_or(item.filter), options, ..item }
}

/// Takes the first batch out of `all`.
pub(super) fn take_batch<T>(all: &mut Vec<T>) -> Vec<T> {
    let rest = all.split_off(all.len().min(FILTERS_AT_ONCE));
    std::mem::replace(all, rest)
}

/// Refuses all filters. SUBACK of 3.x cannot say why, so a 3.x connection is closed.
fn refuse_subscribe(conn: &Arc<Conn>, packet_id: u16, why: ReasonCode, filters: usize) {
    let reason =
        if why == ReasonCode::QuotaExceeded { "this node's disk is full" } else { crate::lease::NO_QUORUM };
    conn.report_rejection("subscribe", None, &reason);
    if conn.version() == Version::V5 {
        return conn.acks().suback(packet_id, &vec![why; filters]);
    }
    conn.close(Cause::Server, ReasonCode::ServerUnavailable);
}
