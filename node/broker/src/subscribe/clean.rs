//! Subscriptions of clean sessions. They are in this node's index; the cluster knows only the filters, as routes.

use crate::deliver::retained;
use std::sync::Arc;

use cluster::raft::Applied;
use session::{Conn, SubscribeItem};
use state::limits::REPLAY_VISITS_MAX;
use state::{Command, PRESENCE, Subscription};

use super::Subscriptions;
use super::initial_presence::InitialPresence;
use crate::index::filters::Filters;
use crate::index::subscribers::Subscriber;
use crate::index::{RouteChange, RouteWait};
use crate::log::Proposal;

/// Subscriptions that are made while the index is locked.
const FILTERS_PER_LOCK: usize = 32;

impl Subscriptions {
    /// Adds subscriptions of a clean session; `done` is called when all are live.
    pub(crate) fn subscribe_clean(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        subscription_id: u32,
        items: &[SubscribeItem<'_>],
        done: Box<dyn FnOnce() + Send>,
    ) {
        debug_assert!(!conn.is_persistent(), "persistent sessions subscribe through the log");
        let wait = RouteWait::new(done);
        let _batch = session::WriteBatch::begin();
        let (mut visits, mut rest) = (REPLAY_VISITS_MAX, items);
        let mut presence = InitialPresence::default();
        while !rest.is_empty() {
            // Under the state's lock no retained publish is applied. So each one is either seen as retained
            // here, or delivered to the subscription when it is applied.
            let state = self.node.state();
            let mut index = self.index.write();
            if conn.is_closing() {
                // Its subscriptions have been dropped, or will be under this lock.
                break;
            }
            let (mut made, mut begins, mut routes) = (0, false, Vec::new());
            // Retained messages are sent before the next subscription is made, which may have the same filter.
            for item in rest.iter().take(FILTERS_PER_LOCK) {
                made += 1;
                if !self.belongs_in_index(conn, item.filter) {
                    continue;
                }
                let subscriber =
                    Subscriber { conn: conn.clone(), options: item.options, id: subscription_id };
                let (new, change) = index.subscribe(item.filter, subscriber, &wait);
                conn.clearance().revoke();
                match change {
                    RouteChange::Add(generation) => routes.push((item.filter.into(), generation)),
                    RouteChange::Members(members) => {
                        self.node.log.submit(
                            Proposal::of_node(Command::SharedMembers { filter: item.filter.into(), members }),
                            drop,
                        );
                    }
                    RouteChange::None | RouteChange::Remove => {}
                }
                // Set this before anything finds the subscription, because nothing may overtake its retained
                // messages. What an earlier subscription has not got yet still follows, unless it is all sent
                // again.
                let mut replay =
                    state.retained().replay(item.filter, item.options.into(), subscription_id, new);
                if let Some(replay) = replay.take_if(|_| item.filter.starts_with(PRESENCE)) {
                    presence.push(item.filter, replay);
                }
                begins = replay.is_some();
                if begins {
                    conn.retained().set_replay(item.filter, replay);
                }
                let gets_all = item.options.wants_retained(new);
                self.sys.join(conn, item.filter, item.options.into(), subscription_id, gets_all);
                if begins {
                    break;
                }
            }
            self.announce(routes);
            drop(index);
            if begins {
                retained::send(&self.node, &state, conn, &mut visits);
            }
            drop(state);
            let (some, others) = rest.split_at(made);
            some.iter()
                .for_each(|item| self.observers.tap_subscribed(conn, item.filter, item.options.into()));
            rest = others;
        }
        presence.send(self, conn, &wait);
        self.quotas.subscriptions.when_reported(conn, move || wait.release());
    }

    /// Tells the cluster that this node has subscribers of these filters, each with its generation. Called under the
    /// local index's lock, so that announcements and withdrawals reach the log in order.
    fn announce(self: &Arc<Self>, routes: Vec<(Box<str>, u64)>) {
        let Some(((last, _), others)) = routes.split_last() else { return };
        let add = |filter: &str| Command::RouteAdd { filter: filter.into() };
        others.iter().for_each(|(filter, _)| self.node.log.submit(Proposal::of_node(add(filter)), drop));
        let (last, this) = (add(last), self.clone());
        // A node's commands are applied in their order, so this is called when all are.
        let applied = move |result: Result<Applied, _>| {
            let Ok(applied) = result else { return };
            let waker = this.clone();
            this.node.log.when_applied_everywhere(applied.at.index, move |epoch_is_current| {
                if epoch_is_current {
                    let waiting = {
                        let state = waker.node.state();
                        waker.index.write().live(&routes, |filter| state.routing().route(filter))
                    };
                    waiting.iter().for_each(|wait| wait.release());
                }
            });
        };
        self.node.log.submit(Proposal::of_node(last), applied);
    }

    /// The subscriptions of a clean session after this filter, sorted by filter.
    pub fn clean_subscriptions(
        &self,
        conn: Arc<Conn>,
        after: &str,
    ) -> impl Iterator<Item = Subscription> + use<'_> {
        let mut filters: Vec<Box<str>> = Vec::new();
        if let Some(all) = self.index.read().filters(conn.id()) {
            filters.extend(all.iter().filter(|filter| *filter > after).map(Into::into));
        }
        filters.sort_unstable();
        // One by one, so that the lock is never held for all of them.
        filters.into_iter().filter_map(move |filter| self.index.read().subscription(conn.id(), &filter))
    }

    /// How many filters a clean session subscribes to.
    pub fn clean_subscription_count(&self, conn: &Conn) -> usize {
        self.index.read().filters(conn.id()).map_or(0, Filters::len)
    }

    /// How many clean sessions subscribe to exactly this filter here.
    pub fn clean_subscribers(&self, filter: &str) -> usize {
        self.index.read().subscribers(filter)
    }

    /// How many filters have clean subscribers here.
    pub fn local_filters(&self) -> usize {
        self.index.read().len()
    }

    /// How many subscriptions clean sessions have here.
    pub fn local_subscriptions(&self) -> usize {
        self.index.read().subscriptions()
    }

    /// Removes all subscriptions, because this epoch of the node is over.
    pub(crate) fn clear(&self) {
        self.index.write().clear();
        self.quota.clear();
    }
}
