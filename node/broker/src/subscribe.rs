//! SUBSCRIBE and UNSUBSCRIBE. SUBACK is sent once every live node routes matching messages to this
//! subscriber: all of them have applied the announcement of a clean session's filter, or the subscription of
//! a persistent session.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::Ask;
use cluster::raft::Applied;
use mqtt::{QoS, ReasonCode, SubOptions, Version, topic};
use serde_json::json;
use session::{Cause, Conn, FILTERS_AT_ONCE, SubscribeItem};
use state::limits::REPLAY_VISITS_MAX;
use state::{Added, Command, LogIndex, Outcome, PRESENCE, Subscription, retain_handling};

use super::Broker;
use super::filters::Filters;
use super::initial_presence::InitialPresence;
use super::lease_loss::LeaseCheck;
use super::local::{RouteChange, RouteWait, is_shared};
use super::subscribers::Subscriber;
use super::tap::event;

/// Subscriptions that are made while the index is locked.
const FILTERS_PER_LOCK: usize = 32;

fn granted(qos: QoS) -> ReasonCode {
    match qos {
        QoS::AtMostOnce => ReasonCode::Success,
        QoS::AtLeastOnce => ReasonCode::GrantedQoS1,
        QoS::ExactlyOnce => ReasonCode::GrantedQoS2,
    }
}

impl Broker {
    pub(super) fn subscribe_from(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        subscription_id: u32,
        items: &[SubscribeItem<'_>],
    ) {
        if self.refuses_writes() {
            return refuse_subscribe(conn, packet_id, ReasonCode::QuotaExceeded, items.len());
        }
        match self.check_lease() {
            LeaseCheck::Serve => return self.subscribe_now(conn, packet_id, subscription_id, items),
            // More filters go in batches, which wait for the log.
            _ if self.serves_its_own() && !conn.is_persistent() && items.len() <= FILTERS_AT_ONCE => {
                return self.subscribe_now(conn, packet_id, subscription_id, items);
            }
            LeaseCheck::Refuse => {
                return refuse_subscribe(conn, packet_id, ReasonCode::UnspecifiedError, items.len());
            }
            LeaseCheck::Wait => {}
        }
        let owned: Vec<(Box<str>, SubOptions)> = items.iter().map(|i| (i.filter.into(), i.options)).collect();
        let bytes = owned.iter().map(|(filter, _)| filter.len() + size_of::<SubscribeItem<'_>>()).sum();
        let waiting = conn.clone();
        self.when_leased(bytes, move |broker, leased| {
            if leased {
                let items: Vec<_> = owned
                    .iter()
                    .map(|(filter, options)| SubscribeItem { filter, options: *options })
                    .collect();
                broker.subscribe_now(&waiting, packet_id, subscription_id, &items);
            } else {
                refuse_subscribe(&waiting, packet_id, ReasonCode::UnspecifiedError, owned.len());
            }
        });
    }

    fn subscribe_now(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        subscription_id: u32,
        items: &[SubscribeItem<'_>],
    ) {
        let codes = self.judge_filters(conn, items);
        // Refused filters take no further part.
        let items: Vec<SubscribeItem<'_>> =
            items.iter().zip(&codes).filter(|(_, code)| !code.is_error()).map(|(item, _)| *item).collect();
        if items.len() > FILTERS_AT_ONCE || conn.is_persistent() {
            let subscriptions: Vec<Subscription> = items
                .iter()
                .map(|i| Subscription { filter: i.filter.into(), options: i.options, id: subscription_id })
                .collect();
            return self.subscribe_in_batches(conn, packet_id, subscriptions, codes, Vec::new());
        }
        if !self.may_acknowledge() && self.serves_its_own() {
            // The other nodes learn of it when they can.
            self.subscribe_clean(conn, subscription_id, &items, Box::new(|| {}));
            return conn.acks().suback(packet_id, &codes);
        }
        let waiting = conn.clone();
        let answer = Box::new(move || waiting.acks().suback(packet_id, &codes));
        self.subscribe_clean(conn, subscription_id, &items, answer);
    }

    /// What a client is told about subscriptions, by its rules and limits.
    pub(super) fn judge_filters(&self, conn: &Conn, items: &[SubscribeItem<'_>]) -> Vec<ReasonCode> {
        let limits = conn.limits();
        let levels_max = usize::from(limits.topic_levels_max);
        let mut codes: Vec<ReasonCode> = items
            .iter()
            .map(|item| match topic::valid_filter(item.filter, levels_max) {
                Ok(()) if item.filter.len() <= usize::from(limits.topic_max_bytes) => {
                    let ask = Ask::Subscribe { filter: item.filter, qos: item.options.qos };
                    conn.trace(|| self.decision(conn, ask));
                    if self.permits(conn, ask) {
                        granted(item.options.qos)
                    } else {
                        self.note_denied(conn, ask);
                        ReasonCode::NotAuthorized
                    }
                }
                _ => ReasonCode::TopicFilterInvalid,
            })
            .collect();
        self.refuse_beyond(conn, items, &mut codes);
        codes
    }

    /// Refuses subscriptions beyond the client's limits. The count of a clean session is exact, because
    /// nothing else of the connection changes it before these are made: small requests are processed at once,
    /// and a large one is alone under way. The subscriptions of a persistent session are counted where they
    /// are stored, except shared ones. Of these a client may get a few more than allowed, by several
    /// SUBSCRIBEs that are under way together.
    fn refuse_beyond(&self, conn: &Conn, items: &[SubscribeItem<'_>], codes: &mut [ReasonCode]) {
        let (all, shared) = (conn.limits().subscriptions_max, conn.limits().shared_subscriptions_max);
        let (all, shared) = (all as usize, shared as usize);
        if !conn.is_persistent() {
            let local = self.local.read();
            let have = local.filters(conn.id());
            let is_there = |filter: &str| have.is_some_and(|have| have.contains(filter));
            refuse_more(shared, local.shared(conn.id()), is_shared, is_there, items, codes);
            refuse_more(all, have.map_or(0, Filters::len), |_| true, is_there, items, codes);
        } else if items.iter().any(|item| is_shared(item.filter)) {
            let (state, client) = (self.state(), conn.client());
            let is_there = |filter: &str| state.sessions().is_subscribed(client, filter);
            refuse_more(
                shared,
                state.sessions().shared_subscriptions(client, shared),
                is_shared,
                is_there,
                items,
                codes,
            );
        }
    }

    /// Adds subscriptions of a clean session; `done` is called when all are live.
    pub(super) fn subscribe_clean(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        subscription_id: u32,
        items: &[SubscribeItem<'_>],
        done: Box<dyn FnOnce() + Send>,
    ) {
        let wait = RouteWait::new(done);
        let _turn = session::WriteBatch::begin();
        let (mut visits, mut rest) = (REPLAY_VISITS_MAX, items);
        let mut presence = InitialPresence::default();
        while !rest.is_empty() {
            // Under the state's lock no retained publish is applied. So each one is either seen as retained
            // here, or delivered to the subscription when it is applied.
            let state = self.state();
            let mut local = self.local.write();
            if conn.is_closing() {
                // Its subscriptions have been dropped, or will be under this lock.
                break;
            }
            let (mut made, mut begins, mut routes) = (0, false, Vec::new());
            // Retained messages are sent before the next subscription is made, which may have the same filter.
            for item in rest.iter().take(FILTERS_PER_LOCK) {
                let subscriber =
                    Subscriber { conn: conn.clone(), options: item.options, id: subscription_id };
                let (new, change) = local.subscribe(item.filter, subscriber, &wait);
                match change {
                    RouteChange::Add(generation) => routes.push((item.filter.into(), generation)),
                    RouteChange::Members(members) => {
                        self.propose_quietly(Command::SharedMembers { filter: item.filter.into(), members });
                    }
                    RouteChange::None | RouteChange::Remove => {}
                }
                // Set this before anything finds the subscription, because nothing may overtake its retained
                // messages. What an earlier subscription has not got yet still follows, unless it is all sent
                // again.
                let mut replay = state.retained().replay(item.filter, item.options, subscription_id, new);
                if let Some(replay) = replay.take_if(|_| item.filter.starts_with(PRESENCE)) {
                    presence.push(item.filter, replay);
                }
                begins = replay.is_some();
                if begins {
                    conn.retained().set_replay(item.filter, replay);
                }
                let gets_all = gets_all(item.options, new);
                self.sys_subscribers.join(conn, item.filter, item.options, subscription_id, gets_all);
                made += 1;
                if begins {
                    break;
                }
            }
            self.announce(routes);
            drop(local);
            if begins {
                self.send_retained(&state, conn, &mut visits);
            }
            drop(state);
            let (some, others) = rest.split_at(made);
            some.iter().for_each(|item| self.tap_subscribed(conn, item.filter, item.options));
            rest = others;
        }
        presence.send(self, conn, &wait);
        wait.release();
    }

    /// Tells the cluster that this node has subscribers of these filters, each with its generation. Called under the
    /// local index's lock, so that announcements and withdrawals reach the log in order.
    fn announce(self: &Arc<Self>, routes: Vec<(Box<str>, u64)>) {
        let Some(((last, _), others)) = routes.split_last() else { return };
        let add = |filter: &str| Command::RouteAdd { filter: filter.into() };
        others.iter().for_each(|(filter, _)| self.propose_quietly(add(filter)));
        let (last, broker) = (add(last), self.clone());
        // A node's commands are applied in their order, so this is called when all are.
        let applied = move |result: Result<Applied, _>| {
            let Ok(applied) = result else { return };
            let waker = broker.clone();
            broker.when_applied_everywhere(applied.at.index, move |epoch_is_current| {
                if epoch_is_current {
                    let waiting = {
                        let state = waker.state();
                        waker.local.write().live(&routes, |filter| state.routing().route(filter))
                    };
                    waiting.iter().for_each(|wait| wait.release());
                }
            });
        };
        self.propose(last, Box::new(applied));
    }

    /// Adds subscriptions of a persistent session. `done` is called when they are applied here, with the log
    /// index and the result of each.
    pub(super) fn subscribe_persistent(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        subscriptions: Vec<Subscription>,
        done: Box<dyn FnOnce(LogIndex, Vec<Added>) + Send>,
    ) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let (broker, client, conn) = (self.clone(), client.clone(), conn.clone());
        let all = subscriptions.iter().enumerate();
        let of_servers = all.filter(|(_, s)| topic::is_servers(&s.filter)).map(|(at, s)| (at, s.clone()));
        let of_servers: Vec<_> = of_servers.collect();
        let tapped = self.tap().is_some_and(|tap| tap.wants(event::SUBSCRIBED));
        let tapped = if tapped { subscriptions.clone() } else { Vec::new() };
        self.propose(
            Command::Subscribe { client, incarnation, subscriptions },
            Box::new(move |result| {
                let Ok(applied) = result else { return };
                let Outcome::Subscribed { added } = applied.outcome else {
                    return conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
                };
                for (at, Subscription { filter, options, id }) in of_servers {
                    let added = added.get(at).copied().unwrap_or(Added::Refused);
                    if added != Added::Refused {
                        broker.sys_subscribers.join(
                            &conn,
                            &filter,
                            options,
                            id,
                            gets_all(options, added == Added::New),
                        );
                    }
                }
                for (subscription, _) in
                    tapped.iter().zip(&added).filter(|(_, added)| **added != Added::Refused)
                {
                    broker.tap_subscribed(&conn, &subscription.filter, subscription.options);
                }
                broker.pump(&conn);
                done(applied.at.index, added);
            }),
        );
    }

    fn tap_subscribed(&self, conn: &Conn, filter: &str, options: SubOptions) {
        self.tap_event(event::SUBSCRIBED, conn, || json!({ "topic": filter, "qos": options.qos as u8 }));
    }

    pub(super) fn tap_unsubscribed(&self, conn: &Conn, filter: &str) {
        self.tap_event(event::UNSUBSCRIBED, conn, || json!({ "topic": filter }));
    }

    /// Removes subscriptions of a persistent session. `done` is called with which existed.
    pub(super) fn unsubscribe_persistent(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        filters: Vec<Box<str>>,
        done: Box<dyn FnOnce(Vec<bool>) + Send>,
    ) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let (broker, client, conn) = (self.clone(), client.clone(), conn.clone());
        let tapped = self.tap().is_some_and(|tap| tap.wants(event::UNSUBSCRIBED));
        let tapped = if tapped { filters.clone() } else { Vec::new() };
        self.propose(
            Command::Unsubscribe { client, incarnation, filters },
            Box::new(move |result| match result.map(|applied| applied.outcome) {
                Ok(Outcome::Unsubscribed { existed }) => {
                    for (filter, _) in tapped.iter().zip(&existed).filter(|(_, existed)| **existed) {
                        broker.tap_unsubscribed(&conn, filter);
                    }
                    done(existed);
                }
                Ok(_) => conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver),
                Err(_) => {}
            }),
        );
    }
}

/// Refuses new filters beyond `most`. Only those that `counts` selects are counted, and `have` of them exist
/// already. A filter that `is_there` may be replaced.
fn refuse_more(
    most: usize,
    have: usize,
    counts: impl Fn(&str) -> bool,
    is_there: impl Fn(&str) -> bool,
    items: &[SubscribeItem<'_>],
    codes: &mut [ReasonCode],
) {
    if have + items.len() <= most {
        return;
    }
    let mut new: BTreeSet<&str> = BTreeSet::new();
    for (item, code) in items.iter().zip(codes).filter(|(item, code)| !code.is_error() && counts(item.filter))
    {
        if is_there(item.filter) || new.contains(item.filter) {
            continue;
        }
        if have + new.len() < most {
            new.insert(item.filter);
        } else {
            *code = ReasonCode::QuotaExceeded;
        }
    }
}

/// Whether a subscription gets the messages from before it [MQTT-3.3.1-9 to MQTT-3.3.1-11].
fn gets_all(options: SubOptions, is_new: bool) -> bool {
    match retain_handling(options) {
        0 => true,
        1 => is_new,
        _ => false,
    }
}

/// Refuses all filters. SUBACK of 3.x cannot say why, so a 3.x connection is closed.
fn refuse_subscribe(conn: &Arc<Conn>, packet_id: u16, why: ReasonCode, filters: usize) {
    if conn.version() == Version::V5 {
        return conn.acks().suback(packet_id, &vec![why; filters]);
    }
    conn.close(Cause::Server, ReasonCode::ServerUnavailable);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_filters_beyond_the_limit_are_refused() {
        let filters = ["a", "$share/g/a", "$share/h/a", "$share/g/a", "$share/i/a", "$share/h/a", "b"];
        let items = filters.map(|filter| SubscribeItem { filter, options: SubOptions::default() });
        let refused = |most, have| {
            let mut codes = items.map(|_| ReasonCode::Success);
            refuse_more(most, have, is_shared, |filter| filter == "$share/g/a", &items, &mut codes);
            let refused = items.iter().zip(codes).filter(|(_, code)| *code == ReasonCode::QuotaExceeded);
            refused.map(|(item, _)| item.filter).collect::<Vec<_>>()
        };
        assert_eq!(refused(3, 1), [""; 0]);
        assert_eq!(refused(2, 1), ["$share/i/a"]);
        assert_eq!(refused(2, 2), ["$share/h/a", "$share/i/a", "$share/h/a"]);
    }
}
