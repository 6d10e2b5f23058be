//! Processes very many filters in batches. Otherwise a SUBSCRIBE or UNSUBSCRIBE of a hundred thousand
//! filters, or the end of a connection with as many, would hold an event loop or the index for long, and fill
//! the queue to the log, where the commands of all clients wait. The next batch begins as a new task when the
//! last one is applied.

use std::sync::Arc;

use mqtt::{ReasonCode, Version};
use session::{Cause, Conn, FILTERS_AT_ONCE as PORTION, SubscribeItem};
use state::{Added, Command, Subscription};
use util::sharded::WriteGuard;

use super::Broker;
use super::lease_loss::LeaseCheck;
use super::local::{Local, RouteChange, is_shared};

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

/// Takes the first batch out of `all`.
pub(super) fn split<T>(all: &mut Vec<T>) -> Vec<T> {
    let rest = all.split_off(all.len().min(PORTION));
    std::mem::replace(all, rest)
}

/// The command that tells the cluster that a subscription has ended.
fn news(filter: &str, change: RouteChange) -> Option<Command> {
    match change {
        RouteChange::Remove => Some(Command::RouteRemove { filter: filter.into() }),
        RouteChange::Members(members) => Some(Command::SharedMembers { filter: filter.into(), members }),
        RouteChange::None | RouteChange::Add(_) => None,
    }
}

impl Broker {
    /// Adds the subscriptions of one SUBSCRIBE in order. Answers it with `codes`, except for subscriptions
    /// that turn out to be too many. `added` has the results of the earlier batches.
    pub(super) fn subscribe_in_batches(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        mut rest: Vec<Subscription>,
        mut codes: Vec<ReasonCode>,
        mut added: Vec<Added>,
    ) {
        if conn.is_closing() {
            return;
        }
        let batch = split(&mut rest);
        let (broker, conn_then) = (self.clone(), conn.clone());
        if conn.is_persistent() {
            let done = move |index, of_batch| {
                added.extend(of_batch);
                if !rest.is_empty() {
                    return broker.subscribe_in_batches(&conn_then, packet_id, rest, codes, added);
                }
                let asked = codes.iter_mut().filter(|code| !code.is_error());
                for (code, _) in asked.zip(added).filter(|(_, added)| *added == Added::Refused) {
                    *code = ReasonCode::QuotaExceeded;
                }
                broker.when_applied_everywhere(index, move |epoch_is_current| {
                    if epoch_is_current {
                        conn_then.acks().suback(packet_id, &codes);
                    }
                });
            };
            return self.subscribe_persistent(conn, batch, Box::new(done));
        }
        let done = move || {
            if rest.is_empty() {
                return conn_then.acks().suback(packet_id, &codes);
            }
            let again = broker.clone();
            broker.later(move || again.subscribe_in_batches(&conn_then, packet_id, rest, codes, added));
        };
        let id = batch.first().map_or(0, |s| s.id);
        let items: Vec<_> =
            batch.iter().map(|s| SubscribeItem { filter: &s.filter, options: s.options }).collect();
        self.subscribe_clean(conn, id, &items, Box::new(done));
    }

    pub(super) fn unsubscribe_from(self: &Arc<Self>, conn: &Arc<Conn>, packet_id: u16, filters: &[&str]) {
        let filters: Vec<Box<str>> = filters.iter().map(|f| (*f).into()).collect();
        // Only this node has to know that a clean session unsubscribed; but batches wait for the log.
        let alone = !conn.is_persistent() && filters.len() <= PORTION;
        match self.check_lease() {
            LeaseCheck::Wait if !alone || !self.serves_its_own() => {}
            LeaseCheck::Refuse if !alone => return refuse_unsubscribe(conn, packet_id, filters.len()),
            _ => return self.unsubscribe_in_batches(conn, packet_id, filters, Vec::new()),
        }
        let waiting = conn.clone();
        self.when_leased(filters.iter().map(|filter| filter.len()).sum(), move |broker, leased| {
            if leased || alone {
                broker.unsubscribe_in_batches(&waiting, packet_id, filters, Vec::new());
            } else {
                refuse_unsubscribe(&waiting, packet_id, filters.len());
            }
        });
    }

    /// `codes` are those of the earlier batches.
    fn unsubscribe_in_batches(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        packet_id: u16,
        mut rest: Vec<Box<str>>,
        mut codes: Vec<ReasonCode>,
    ) {
        let batch = split(&mut rest);
        batch.iter().for_each(|filter| self.sys_subscribers.leave(conn, filter));
        let (broker, conn_then) = (self.clone(), conn.clone());
        if conn.is_persistent() {
            let done = move |existed: Vec<bool>| {
                codes.extend(existed.into_iter().map(code));
                if rest.is_empty() {
                    conn_then.acks().unsuback(packet_id, &codes);
                } else {
                    broker.unsubscribe_in_batches(&conn_then, packet_id, rest, codes);
                }
            };
            return self.unsubscribe_persistent(conn, batch, Box::new(done));
        }
        let mut local = self.local.write();
        let (existed, gone) = self.take_out(&mut local, conn, batch);
        codes.extend(existed.into_iter().map(code));
        if rest.is_empty() {
            self.withdraw(local, gone);
            return conn.acks().unsuback(packet_id, &codes);
        }
        self.withdraw_and_then(local, gone, move || {
            broker.unsubscribe_in_batches(&conn_then, packet_id, rest, codes);
        });
    }

    /// Removes subscriptions of a clean session from the index. Returns which existed, and what to tell the cluster.
    fn take_out(
        &self,
        local: &mut Local,
        conn: &Arc<Conn>,
        filters: Vec<Box<str>>,
    ) -> (Vec<bool>, Vec<Command>) {
        let (mut all, mut gone) = (Vec::with_capacity(filters.len()), Vec::new());
        for filter in filters {
            let (existed, change) = local.unsubscribe(&filter, conn.id());
            conn.retained().set_replay(&filter, None);
            if existed {
                self.tap_unsubscribed(conn, &filter);
            }
            all.push(existed);
            gone.extend(news(&filter, change));
        }
        (all, gone)
    }

    /// Removes subscriptions of a clean session that the client did not ask to remove.
    pub(super) fn unsubscribe_clean(self: &Arc<Self>, conn: &Arc<Conn>, filters: Vec<Box<str>>) {
        filters.iter().for_each(|filter| self.sys_subscribers.leave(conn, filter));
        let mut local = self.local.write();
        let (_, gone) = self.take_out(&mut local, conn, filters);
        self.withdraw(local, gone);
    }

    /// Drops a clean connection's subscriptions.
    pub(super) fn drop_subscriptions(self: &Arc<Self>, conn: &Conn) {
        let filters = self.local.write().take_filters(conn.id());
        if !filters.is_empty() {
            self.drop_in_batches(conn.id(), filters);
        }
    }

    fn drop_in_batches(self: &Arc<Self>, conn_id: u64, mut rest: Vec<Arc<str>>) {
        let batch = split(&mut rest);
        let mut local = self.local.write();
        let mut gone = Vec::new();
        for filter in batch {
            let change = local.remove(&filter, conn_id);
            gone.extend(news(&filter, change));
        }
        if rest.is_empty() {
            return self.withdraw(local, gone);
        }
        let broker = self.clone();
        self.withdraw_and_then(local, gone, move || broker.drop_in_batches(conn_id, rest));
    }

    /// Tells the cluster which filters have no subscribers here any more, and which shared ones have fewer
    /// members. Proposed under the index's lock, so that announcements and withdrawals reach the log in
    /// order.
    fn withdraw(&self, local: WriteGuard<'_, Local>, commands: Vec<Command>) {
        for command in commands {
            match &command {
                // Until it is applied, this node gets messages for nobody.
                Command::RouteRemove { filter } if !is_shared(filter) => self.propose_deferred(command),
                // Others would choose a member that is not there.
                _ => self.propose_quietly(command),
            }
        }
        drop(local);
    }

    /// As [`Self::withdraw`]. `done` is called once all is applied here; not if this epoch ends first, because that
    /// empties the index.
    fn withdraw_and_then(
        self: &Arc<Self>,
        local: WriteGuard<'_, Local>,
        mut commands: Vec<Command>,
        done: impl FnOnce() + Send + 'static,
    ) {
        let Some(last) = commands.pop() else { return self.later(done) };
        for command in commands {
            self.propose_quietly(command);
        }
        let broker = self.clone();
        let done = move |result: Result<_, _>| {
            if result.is_ok() {
                broker.later(done);
            }
        };
        self.propose(last, Box::new(done));
        drop(local);
    }
}
