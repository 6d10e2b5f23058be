//! Subscriptions that the server makes for clients.

use std::sync::Arc;

use accounting::{Owner, held_within_tenant, share_of};

use super::subscribe::SubscriptionHandler;
use crate::context::Context;
use crate::limits::{FOLLOWED_PER_STEP, FOLLOWED_SUBSCRIPTIONS_PER_STEP};
use crate::queues::Queues;
use crate::routing::Routing;
use crate::sessions::session::{LastClaim, Session};
use crate::sessions::view::SessionsView;
use crate::sessions::{Claimed, Sessions};
use crate::{
    Added, Cluster, DelayedMessages, Effect, Maker, Outcome, QuotaKey, Start, Subscription, Unchanged,
    persistent_subscription_cost,
};

/// The result of giving one client the subscriptions of its groups.
#[derive(Default)]
struct Followed {
    /// The subscriptions that were looked at or changed.
    visited: usize,
    /// The cost of the new subscriptions, minus that of the removed ones.
    added_bytes: u64,
    is_starved: bool,
}

impl SubscriptionHandler<'_> {
    /// `Command::SubscribeClient`, after a sweep of the client. The owner of a clean session does it; see
    /// [`Effect::Presubscribe`].
    pub(crate) fn subscribe_client(
        &mut self,
        client: &Arc<str>,
        subscriptions: &[Subscription],
        expiry_s: Option<u32>,
        delayed: &DelayedMessages,
    ) -> Outcome {
        let expiry_s = expiry_s.filter(|expiry_s| *expiry_s > 0);
        match (self.sessions.get(client), expiry_s) {
            (None, None) => return Outcome::Unchanged(Unchanged::NotFound),
            (None, Some(expiry_s)) => {
                if let Err(refusal) = self.sessions.check_new_session(client, self.cluster) {
                    return Outcome::Unchanged(Unchanged::OverQuota(refusal.report(1, &mut self.cx.effects)));
                }
                let mut session = Session::new();
                session.expiry_s = expiry_s;
                session.disown(self.cluster.session_clock_ms());
                self.sessions.insert(Arc::clone(client), Claimed::Persistent(Arc::new(session)));
            }
            (Some(Claimed::Clean(_)), _) => {
                self.tell_owner(client, subscriptions.to_vec(), Vec::new());
                return Outcome::Ok;
            }
            (Some(Claimed::Persistent(session)), Some(expiry_s))
                if session.last_claim == LastClaim::Never =>
            {
                let clock_ms = self.cluster.session_clock_ms();
                self.sessions.update(client, |session| {
                    session.expiry_s = expiry_s;
                    session.disown(clock_ms);
                });
            }
            (Some(Claimed::Persistent(_)), _) => {}
        }
        match self.sessions.key(client).map(Arc::clone) {
            Some(key) => Outcome::Subscribed {
                added: self.add_subscriptions(&key, subscriptions, Start::default(), delayed),
            },
            None => Outcome::Stale,
        }
    }

    /// `Command::UnsubscribeClient`, after a sweep of the client.
    pub(crate) fn unsubscribe_client(&mut self, client: &str, filters: &[Box<str>]) -> Outcome {
        match self.sessions.get(client) {
            None => Outcome::Unchanged(Unchanged::NotFound),
            Some(Claimed::Clean(_)) => {
                self.tell_owner(client, Vec::new(), filters.to_vec());
                Outcome::Ok
            }
            Some(Claimed::Persistent(_)) => {
                Outcome::Unsubscribed { existed: self.remove_subscriptions(client, filters) }
            }
        }
    }

    /// Has the owner of a clean session change its subscriptions.
    fn tell_owner(&mut self, client: &str, add: Vec<Subscription>, remove: Vec<Box<str>>) {
        if let Some((node, epoch, incarnation)) = self.sessions.owner(client, &self.cluster.nodes)
            && let Some(client) = self.sessions.key(client).cloned()
        {
            self.cx.effects.push(Effect::Presubscribe { client, node, epoch, incarnation, add, remove });
        }
    }

    fn follow_groups_of(
        &mut self,
        user: &Arc<str>,
        client: &str,
        device: &str,
        delayed: &DelayedMessages,
    ) -> Followed {
        let Some((key, claimed)) = self.sessions.claims().get_key_value(client) else {
            return Followed::default();
        };
        let (key, is_clean) = (Arc::clone(key), matches!(claimed, Claimed::Clean(_)));
        if let Some((node, epoch, incarnation)) = self.sessions.owner(client, &self.cluster.nodes) {
            self.cx.effects.push(Effect::FollowGroups { client: key.clone(), node, epoch, incarnation });
        }
        if is_clean {
            return Followed::default();
        }
        let wanted = self.cluster.group_subscriptions(user, client, device, |_, _| {});
        let count = wanted.len();
        let sessions =
            SessionsView { cluster: self.cluster, sessions: self.sessions, feeds: &self.queues.feeds };
        let (mut add, remove) = sessions.subscriptions_due(client, wanted, |maker| maker == Maker::Group);
        if !remove.is_empty() {
            self.remove_subscriptions(&key, &remove);
        }
        let mut followed = Followed { visited: count + remove.len(), ..Followed::default() };
        // Otherwise a user without room would lose both the old and the new filter when a group's filter is edited.
        let freed_bytes: u64 = remove.iter().map(|filter| persistent_subscription_cost(filter) as u64).sum();
        let unaffordable = self.retain_affordable(user, client, &mut add, freed_bytes, delayed);
        if unaffordable > 0 {
            let owner = Owner::User(Arc::clone(user));
            self.cx.effects.push(Effect::OutOfMemory {
                owner,
                what: "group subscription",
                count: unaffordable,
            });
            followed.is_starved = true;
        }
        if !add.is_empty() {
            let results = self.add_subscriptions(&key, &add, Start::default(), delayed);
            for (subscription, added) in add.iter().zip(results) {
                match added {
                    Added::New => {
                        followed.added_bytes += persistent_subscription_cost(&subscription.filter) as u64
                    }
                    Added::Replaced => {}
                    Added::Refused => followed.is_starved = true,
                }
            }
        }
        followed.added_bytes = followed.added_bytes.saturating_sub(freed_bytes);
        followed
    }

    /// Removes the new subscriptions that exceed `freed_bytes` plus the user's share of the state credit, and returns their number.
    fn retain_affordable(
        &self,
        user: &str,
        client: &str,
        subscriptions: &mut Vec<Subscription>,
        freed_bytes: u64,
        delayed: &DelayedMessages,
    ) -> u64 {
        let credit = self.cluster.state_credit().for_subscriptions();
        if subscriptions.is_empty() || credit == u64::MAX {
            return 0;
        }
        let charges = self.charges(delayed);
        let own = charges.of_key(QuotaKey::user(user));
        let of_tenant = QuotaKey::of_client(client, None).map(|tenant| charges.of_key(tenant)).sum();
        // Charges ignore sharing, so they can add up to more than there is.
        let held = held_within_tenant(own, of_tenant).min(self.cluster.smallest_state_budget());
        let mut room = share_of(credit, held) + freed_bytes;
        let session = self.sessions.session(client);
        let wanted = subscriptions.len();
        subscriptions.retain(|Subscription { filter, .. }| {
            let exists = session.is_some_and(|session| session.subs.get(filter).is_some());
            let cost = if exists { 0 } else { persistent_subscription_cost(filter) as u64 };
            let fits = cost <= room;
            if fits {
                room -= cost;
            }
            fits
        });
        (wanted - subscriptions.len()) as u64
    }
}

/// Gives clients the subscriptions of their groups where these have changed: a bounded number of clients and of
/// subscriptions.
pub(crate) fn follow_groups(
    cluster: &mut Cluster,
    routing: &mut Routing,
    sessions: &mut Sessions,
    queues: &mut Queues,
    delayed: &DelayedMessages,
    cx: &mut Context,
) {
    let is_bounded = cluster.bounds_following_groups();
    let mut subscriptions = 0;
    // A user without clients is work too.
    for _ in 0..FOLLOWED_PER_STEP {
        if is_bounded && subscriptions >= FOLLOWED_SUBSCRIPTIONS_PER_STEP {
            return;
        }
        let Some((user, from)) = cluster.next_user_behind() else { return };
        let (client, next) = sessions.logins().page(&user, &from, 1);
        for (client, device) in &client {
            let mut handler = SubscriptionHandler { cluster, routing, sessions, queues, cx };
            let followed = handler.follow_groups_of(&user, client, device, delayed);
            subscriptions += followed.visited;
            cluster.credit.spend(followed.added_bytes);
            if followed.is_starved && cluster.checks_state_growth() {
                cluster.starve(&user);
            }
        }
        if let Some(next) = next {
            cluster.settings.groups.resume_at(user, next);
        }
    }
}
