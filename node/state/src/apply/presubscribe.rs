//! Subscriptions that the server makes for clients.

use std::sync::Arc;

use super::subscribe::SubscriptionHandler;
use crate::context::Context;
use crate::limits::{FOLLOWED_PER_STEP, FOLLOWED_SUBSCRIPTIONS_PER_STEP};
use crate::queues::Queues;
use crate::routing::Routing;
use crate::sessions::session::{LastClaim, Session};
use crate::sessions::view::SessionsView;
use crate::sessions::{Claimed, Sessions};
use crate::{Cluster, Effect, Maker, Outcome, Subscription, Unchanged};

impl SubscriptionHandler<'_> {
    /// `Command::SubscribeClient`, after a sweep of the client. The owner of a clean session does it; see
    /// [`Effect::Presubscribe`].
    pub(crate) fn subscribe_client(
        &mut self,
        client: &Arc<str>,
        subscriptions: &[Subscription],
        expiry_s: Option<u32>,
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
            Some(key) => Outcome::Subscribed { added: self.add_subscriptions(&key, subscriptions) },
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

    /// Returns how many subscriptions were looked at or changed.
    fn follow_groups_of(&mut self, user: &str, client: &str, device: &str) -> usize {
        let Some((key, claimed)) = self.sessions.claims().get_key_value(client) else { return 0 };
        let (key, is_clean) = (Arc::clone(key), matches!(claimed, Claimed::Clean(_)));
        if let Some((node, epoch, incarnation)) = self.sessions.owner(client, &self.cluster.nodes) {
            self.cx.effects.push(Effect::FollowGroups { client: key.clone(), node, epoch, incarnation });
        }
        if is_clean {
            return 0;
        }
        let wanted = self.cluster.group_subscriptions(user, client, device, |_, _| {});
        let count = wanted.len();
        let sessions =
            SessionsView { cluster: self.cluster, sessions: self.sessions, feeds: &self.queues.feeds };
        let (add, remove) = sessions.subscriptions_due(client, wanted, |maker| maker == Maker::Group);
        if !remove.is_empty() {
            self.remove_subscriptions(&key, &remove);
        }
        if !add.is_empty() {
            self.add_subscriptions(&key, &add);
        }
        count + remove.len()
    }
}

/// Gives clients the subscriptions of their groups where these have changed: a bounded number of clients and of
/// subscriptions.
pub(crate) fn follow_groups(
    cluster: &mut Cluster,
    routing: &mut Routing,
    sessions: &mut Sessions,
    queues: &mut Queues,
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
            subscriptions += handler.follow_groups_of(&user, client, device);
        }
        if let Some(next) = next {
            cluster.settings.groups.resume_at(user, next);
        }
    }
}
