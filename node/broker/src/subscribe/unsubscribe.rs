//! UNSUBSCRIBE, and the removal of the subscriptions of a clean session that ends.

use std::sync::Arc;

use accounting::Requester;
use mqtt::{ReasonCode, Version};
use session::tap::event;
use session::{Cause, Conn, FILTERS_AT_ONCE};
use state::{Command, Outcome, QUEUE_PREFIX};
use util::sharded::WriteGuard;

use super::pacing::{PendingChange, held_bytes};
use super::{Subscriptions, take_batch};
use crate::index::{RouteChange, SubscriberIndex, is_shared};
use crate::lease::LeaseCheck;
use crate::log::{Proposal, Sponsor, Urgency};
use crate::node::clients::requester_of;
use crate::topics::shared_form;

impl Subscriptions {
    pub(crate) fn unsubscribe(self: &Arc<Self>, conn: &Arc<Conn>, packet_id: u16, filters: &[&str]) {
        let change = PendingChange::of_client(&self.node, conn, filters.iter().copied());
        if let Some(turn) = change.try_turn() {
            return turn.run(|| self.unsubscribe_with_lease(conn, packet_id, filters));
        }
        let this = self.clone();
        let owned: Vec<Box<str>> = filters.iter().copied().map(Box::from).collect();
        change.run_request(conn, held_bytes(filters.iter().copied()), move |conn| {
            this.unsubscribe_with_lease(conn, packet_id, &owned);
        });
    }

    fn unsubscribe_with_lease(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        filters: &[impl AsRef<str>],
    ) {
        let filters: Vec<Box<str>> =
            filters.iter().map(|filter| self.as_subscribed(conn, filter.as_ref())).collect();
        // Only this node has to know that a clean session unsubscribed; but batches wait for the log.
        let is_local = !conn.is_persistent() && filters.len() <= FILTERS_AT_ONCE;
        match self.gate.check() {
            LeaseCheck::Wait if !is_local || !self.gate.serves_local_sessions() => {}
            LeaseCheck::Refuse if !is_local => return refuse_unsubscribe(conn, packet_id, filters.len()),
            _ => return self.unsubscribe_in_batches(conn, packet_id, filters, Vec::new()),
        }
        let (this, waiting) = (self.clone(), conn.clone());
        self.gate.defer(filters.iter().map(|filter| filter.len()).sum(), move |leased| {
            if leased || is_local {
                this.unsubscribe_in_batches(&waiting, packet_id, filters, Vec::new());
            } else {
                refuse_unsubscribe(&waiting, packet_id, filters.len());
            }
        });
    }

    /// What the client means by a filter. The work queue may have been declared or removed since it subscribed.
    fn as_subscribed(&self, conn: &Conn, filter: &str) -> Box<str> {
        let has = |filter: &str| match conn.is_persistent() {
            true => self.node.state().sessions().is_subscribed(conn.client(), filter),
            false => self.index.read().filters(conn.id()).is_some_and(|all| all.contains(filter)),
        };
        let is_shared = filter.starts_with(QUEUE_PREFIX)
            && !has(filter)
            && (self.sources.is_shared(filter) || has(&shared_form(filter)));
        if is_shared { shared_form(filter).into() } else { filter.into() }
    }

    /// `codes` are those of the earlier batches.
    fn unsubscribe_in_batches(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        mut rest: Vec<Box<str>>,
        mut codes: Vec<ReasonCode>,
    ) {
        let batch = take_batch(&mut rest);
        batch.iter().for_each(|filter| self.sys.leave(conn, filter));
        let (this, owned_conn) = (self.clone(), conn.clone());
        if conn.is_persistent() {
            let done = move |existed: Vec<bool>| {
                codes.extend(existed.into_iter().map(code));
                if rest.is_empty() {
                    owned_conn.acks().unsuback(packet_id, &codes);
                } else {
                    this.unsubscribe_in_batches(&owned_conn, packet_id, rest, codes);
                }
            };
            return self.unsubscribe_persistent(conn, batch, Box::new(done));
        }
        let mut index = self.index.write();
        let (existed, gone) = self.remove_from_index(&mut index, conn, batch);
        codes.extend(existed.into_iter().map(code));
        if rest.is_empty() {
            self.withdraw(index, gone);
            self.recount(conn);
            let answer = move || owned_conn.acks().unsuback(packet_id, &codes);
            return self.quotas.subscriptions.when_reported(conn, answer);
        }
        self.withdraw_and_then(index, gone, move || {
            let node = this.node.clone();
            let change = PendingChange::of_client(&node, &owned_conn, rest.iter().map(|filter| &**filter));
            change.run(move || this.unsubscribe_in_batches(&owned_conn, packet_id, rest, codes));
        });
    }

    /// Removes subscriptions of a clean session from the index. Returns which existed, and what to tell the cluster.
    fn remove_from_index(
        &self,
        index: &mut SubscriberIndex,
        conn: &Arc<Conn>,
        filters: Vec<Box<str>>,
    ) -> (Vec<bool>, Vec<Command>) {
        let (mut all, mut gone) = (Vec::with_capacity(filters.len()), Vec::new());
        conn.clearance().unsubscribed(self.acl.generation());
        if conn.deliveries().withheld().is_some() {
            self.queues.withholding.review_soon(std::slice::from_ref(conn));
        }
        for filter in filters {
            let (existed, change) = index.unsubscribe(&filter, conn.id());
            let existed = existed || self.has_reader(conn, &filter);
            self.quota.release(conn.id(), &filter);
            conn.retained().set_replay(&filter, None);
            self.sources.detach(conn, &filter);
            if existed {
                self.observers.tap_unsubscribed(conn, &filter);
            }
            all.push(existed);
            gone.extend(withdrawal(&filter, change));
        }
        (all, gone)
    }

    /// Removes subscriptions of a clean session that the client did not ask to remove.
    pub(crate) fn unsubscribe_clean(self: &Arc<Self>, conn: &Arc<Conn>, filters: Vec<Box<str>>) {
        self.remove_replaced(conn, filters);
        self.recount(conn);
    }

    /// As [`Self::unsubscribe_clean`], for subscriptions whose place in the quotas others take.
    pub(super) fn remove_replaced(self: &Arc<Self>, conn: &Arc<Conn>, filters: Vec<Box<str>>) {
        filters.iter().for_each(|filter| self.sys.leave(conn, filter));
        let mut index = self.index.write();
        let (_, gone) = self.remove_from_index(&mut index, conn, filters);
        self.withdraw(index, gone);
    }

    /// Drops a clean connection's subscriptions.
    pub(crate) fn remove_all(self: &Arc<Self>, conn: &Conn) {
        let mut filters = self.index.write().take_filters(conn.id());
        if filters.is_empty() {
            return self.quota.release_all(conn.id());
        }
        let requester = requester_of(conn);
        if let Some(turn) = PendingChange::teardown(&self.node, &requester, &filters).try_turn() {
            return turn.run(|| self.remove_in_batches(requester, conn.id(), filters));
        }
        // Groups must stop choosing this member now.
        let shared = filters.extract_if(.., |filter| is_shared(filter)).collect();
        self.remove_in_batches(requester.clone(), conn.id(), shared);
        self.remove_in_turn(requester, conn.id(), filters);
    }

    fn remove_in_turn(self: &Arc<Self>, requester: Requester, conn_id: u64, filters: Vec<Arc<str>>) {
        let this = self.clone();
        PendingChange::teardown(&self.node, &requester, &filters)
            .run(move || this.remove_in_batches(requester, conn_id, filters));
    }

    fn remove_in_batches(self: &Arc<Self>, requester: Requester, conn_id: u64, mut rest: Vec<Arc<str>>) {
        let batch = take_batch(&mut rest);
        let mut index = self.index.write();
        let mut gone = Vec::new();
        for filter in batch {
            let change = index.remove(&filter, conn_id);
            self.quota.release(conn_id, &filter);
            gone.extend(withdrawal(&filter, change));
        }
        if rest.is_empty() {
            self.quota.release_all(conn_id);
            return self.withdraw(index, gone);
        }
        let this = self.clone();
        self.withdraw_and_then(index, gone, move || this.remove_in_turn(requester, conn_id, rest));
    }

    /// Tells the cluster which filters have no subscribers here any more, and which shared ones have fewer
    /// members. Proposed under the index's lock, so that announcements and withdrawals reach the log in
    /// order.
    fn withdraw(&self, index: WriteGuard<'_, SubscriberIndex>, commands: Vec<Command>) {
        for command in commands {
            let urgency = match &command {
                // Until it is applied, this node gets messages for nobody.
                Command::RouteRemove { filter } if !is_shared(filter) => Urgency::Deferred,
                // Others would choose a member that is not there.
                _ => Urgency::Now,
            };
            self.node.log.submit(Proposal::of_node(command).with(urgency), drop);
        }
        drop(index);
    }

    /// As [`Self::withdraw`]. `done` is called once all is applied here; not if this epoch ends first, because that
    /// empties the index.
    fn withdraw_and_then(
        self: &Arc<Self>,
        index: WriteGuard<'_, SubscriberIndex>,
        mut commands: Vec<Command>,
        done: impl FnOnce() + Send + 'static,
    ) {
        let Some(last) = commands.pop() else { return self.node.spawn(done) };
        for command in commands {
            self.node.log.submit(Proposal::of_node(command), drop);
        }
        let this = self.clone();
        let done = move |result: Result<_, _>| {
            if result.is_ok() {
                this.node.spawn(done);
            }
        };
        self.node.log.submit(Proposal::of_node(last), done);
        drop(index);
    }

    /// Removes subscriptions of a persistent session. `done` is called with which existed.
    pub(crate) fn unsubscribe_persistent(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        filters: Vec<Box<str>>,
        done: Box<dyn FnOnce(Vec<bool>) + Send>,
    ) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let (this, client, conn) = (self.clone(), client.clone(), conn.clone());
        let tapped = self.observers.tap_for(event::UNSUBSCRIBED).is_some();
        let tapped = if tapped { filters.clone() } else { Vec::new() };
        self.node.log.submit(
            Proposal::new(
                Sponsor::Requester(requester_of(&conn)),
                Command::Unsubscribe { client, incarnation, filters },
            ),
            move |result| match result.map(|applied| applied.outcome) {
                Ok(Outcome::Unsubscribed { existed }) => {
                    for (filter, _) in tapped.iter().zip(&existed).filter(|(_, existed)| **existed) {
                        this.observers.tap_unsubscribed(&conn, filter);
                    }
                    done(existed);
                }
                Ok(_) => conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver),
                Err(_) => {}
            },
        );
    }
}

fn code(existed: bool) -> ReasonCode {
    if existed { ReasonCode::Success } else { ReasonCode::NoSubscriptionExisted }
}

/// Refuses an UNSUBSCRIBE that has to go through the log, because there is no lease.
fn refuse_unsubscribe(conn: &Arc<Conn>, packet_id: u16, filters: usize) {
    if conn.version() == Version::V5 {
        return conn.acks().unsuback(packet_id, &vec![ReasonCode::UnspecifiedError; filters]);
    }
    conn.close(Cause::Server, ReasonCode::ServerUnavailable);
}

/// The command that tells the cluster that a subscription has ended.
fn withdrawal(filter: &str, change: RouteChange) -> Option<Command> {
    match change {
        RouteChange::Remove => Some(Command::RouteRemove { filter: filter.into() }),
        RouteChange::Members(members) => Some(Command::SharedMembers { filter: filter.into(), members }),
        RouteChange::None | RouteChange::Add(_) => None,
    }
}
