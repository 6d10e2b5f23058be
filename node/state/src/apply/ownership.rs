//! Claims and releases of client ids, and expiry of sessions.

use std::sync::Arc;

use smallvec::SmallVec;

use super::backlog::BacklogHandler;
use super::publish::PublishHandler;
use super::shared::Dispatcher;
use super::subscribe::SubscriptionHandler;
use crate::context::Context;
use crate::queues::{QueueContext, Queues};
use crate::routing::Routing;
use crate::sessions::presence::{Presence, UserPresence};
use crate::sessions::session::{LastClaim, NEVER, Session};
use crate::sessions::will::WillFate;
use crate::sessions::{Claimed, CleanClaim, Sessions};
use crate::{
    Claim, Claimant, Cluster, Conflict, ConsumerId, Departure, DropReason, Dropped, Effect, Gone, Login,
    Outcome, Release, Seen,
};

/// Applies claims and releases, and ends sessions.
pub(crate) struct ClaimHandler<'a> {
    pub cluster: &'a mut Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub queues: &'a mut Queues,
    pub seen: &'a mut Seen,
    pub cx: &'a mut Context,
}

impl ClaimHandler<'_> {
    /// `Command::Claim`.
    pub(crate) fn claim(&mut self, claim: &Claim) -> Outcome {
        // First, so that a revoked client neither displaces a connection nor discards a session.
        if self.cluster.checks_credentials() && self.is_revoked(claim) {
            return Outcome::Unchanged(crate::Unchanged::Revoked);
        }
        if claim.seen.is_some_and(|seen| self.sessions.displaces_newer(claim, seen, self.cx.epoch_id)) {
            return Outcome::Stale;
        }
        match &claim.login {
            Some(login) => self.log_in(claim, login),
            None => self.claim_without_login(claim),
        }
    }

    fn is_revoked(&self, claim: &Claim) -> bool {
        let Some(login) = &claim.login else { return false };
        claim.credential.is_some_and(|revision| !self.cluster.has_credential(&login.user, revision))
            || self.cluster.is_banned(&claim.client, claim.user().map(|user| &**user), login.address)
    }

    fn claim_without_login(&mut self, claim: &Claim) -> Outcome {
        let user = self.presence().user_of(&claim.client);
        let outcome = self.take_over(claim, None);
        self.sessions.forget_login(&claim.client);
        self.sessions.transfer_quota(&claim.client, &mut self.routing.quota);
        self.tell_users(user);
        outcome
    }

    fn log_in(&mut self, claim: &Claim, login: &Login) -> Outcome {
        let presence = self.presence();
        let before = presence.user_of(&claim.client).filter(|before| !before.is_of(&login.user));
        let users: SmallVec<_, 2> = before.into_iter().chain(presence.user(&login.user)).collect();
        let outcome = self.admit(claim, login);
        self.tell_users(users);
        outcome
    }

    /// Claims the client id, unless the claim's policy protects a conflicting connection.
    fn admit(&mut self, claim: &Claim, login: &Login) -> Outcome {
        self.cluster.clock.set_date(login.at_ms);
        if !self.finish_removal(&login.user) {
            return Outcome::Occupied(Conflict::RemovedUser);
        }
        let others: Vec<Arc<str>> = self.sessions.of_same_device(claim).map(Arc::from).collect();
        // A connection whose node has died conflicts with no other.
        self.settle(&claim.client);
        for other in &others {
            self.settle(other);
            self.backlog().follow_if_offline(other);
        }
        if self.cluster.binds_sessions_to_users() && self.sessions.belongs_to_another_user(claim) {
            self.backlog().follow_if_offline(&claim.client);
            return Outcome::Occupied(Conflict::OtherUser);
        }
        if claim.policy.refuse {
            if self.sessions.owner(&claim.client, &self.cluster.nodes).is_some() {
                return Outcome::Occupied(Conflict::ClientId);
            }
            if others.iter().any(|other| self.sessions.owner(other, &self.cluster.nodes).is_some()) {
                return Outcome::Occupied(Conflict::Device);
            }
        }
        if self.cluster.settings.has_quotas()
            && let Err(refusal) = self.sessions.check_log_in(claim, &others, self.cluster)
        {
            self.backlog().follow_if_offline(&claim.client);
            return Outcome::OverQuota(refusal.report(1, &mut self.cx.effects));
        }
        for other in others {
            self.disconnect(&other, Some(Conflict::Device), Gone::TakenOver);
        }
        let outcome = self.take_over(claim, Some(Conflict::ClientId));
        self.sessions.set_login(&claim.client, login);
        self.sessions.transfer_quota(&claim.client, &mut self.routing.quota);
        if let Some(message) = self.presence().connected(&claim.client, login, self.cx.epoch_id) {
            self.publisher().publish(&message);
        }
        outcome
    }

    /// `Command::Release`.
    pub(crate) fn release(&mut self, release: &Release) -> Outcome {
        let Some(Departure { why, at_ms }) = release.departure else { return self.disown(release) };
        let client = &release.client;
        let user = self.presence().user_of(client);
        self.cluster.clock.set_date(at_ms);
        if self.sessions.get(client).is_some_and(|claimed| claimed.incarnation() == release.incarnation) {
            self.tell_gone(client, why, self.cluster.clock_ms());
        }
        let outcome = self.disown(release);
        self.tell_users(user);
        outcome
    }

    /// `Command::TransferSession`.
    pub(crate) fn transfer(&mut self, client: &Arc<str>, user: &Arc<str>) -> Outcome {
        self.sweep(client);
        // With an expiry interval of 0, it would end with the connection that is closed below.
        if self.sessions.session(client).is_none_or(|session| session.expiry_s == 0) {
            return Outcome::Unchanged(crate::Unchanged::NotFound);
        }
        if self.sessions.logins().user(client) == Some(&**user) {
            return Outcome::Ok;
        }
        if !self.finish_removal(user) {
            return Outcome::Unchanged(crate::Unchanged::Conflict);
        }
        let before = self.presence().user_of(client);
        self.disconnect(client, None, Gone::Server);
        let login =
            Login { user: Arc::clone(user), ..self.sessions.logins().get(client).unwrap_or_default() };
        self.sessions.set_login(client, &login);
        self.sessions.transfer_quota(client, &mut self.routing.quota);
        self.tell_users(before);
        // The session must not keep queueing for the groups of its previous user.
        self.cluster.settings.groups.fall_behind(user);
        Outcome::Ok
    }

    /// Ends a client's connection. Its session stays.
    fn disconnect(&mut self, client: &Arc<str>, by: Option<Conflict>, why: Gone) {
        let Some((.., incarnation)) = self.sessions.owner(client, &self.cluster.nodes) else { return };
        self.close_connection(client, by);
        self.tell_gone(client, why, self.cluster.clock_ms());
        self.disown(&Release::new(Arc::clone(client), incarnation, WillFate::Fire));
    }

    /// Has the owner close the client's connection, if it has one.
    fn close_connection(&mut self, client: &str, by: Option<Conflict>) {
        if let Some((node, epoch, incarnation)) = self.sessions.owner(client, &self.cluster.nodes)
            && let Some(client) = self.sessions.key(client).cloned()
        {
            self.cx.effects.push(Effect::TakenOver { client, node, epoch, incarnation, by });
        }
    }

    /// `by`: what the connection that this one replaces is told.
    fn take_over(&mut self, claim: &Claim, by: Option<Conflict>) -> Outcome {
        let client = claim.client.as_ref();
        self.settle(client);
        // Only flows and operators claim client ids without a name.
        let why = if by.is_some() { Gone::TakenOver } else { Gone::Server };
        self.tell_gone(client, why, self.cluster.clock_ms());
        self.supersede(client, claim.clean_start, by);

        let incarnation = self.sessions.next_incarnation(self.cx);
        if claim.claimant == Claimant::Nobody && self.cluster.allows_claims_for_nobody() {
            self.backlog().follow_if_offline(client);
            return Outcome::Claimed { incarnation, session_present: false };
        }
        let will = claim.will.clone().map(Arc::new);
        self.cluster.nodes.claim_added(self.cx.epoch_id);
        let owner = self.cx.epoch_id;
        let resumed = self.update_owner(client, |session| {
            // A client that has never connected does not expect a session [MQTT-3.2.2-4].
            let session_present = session.last_claim != LastClaim::Never;
            session.own(owner, incarnation, claim, will.clone());
            session.set_replay_asked(false);
            session_present
        });
        if let Some(session_present) = resumed {
            self.backlog().resume(client);
            let mut qcx = QueueContext::new(self.cluster, self.queues, self.cx);
            let has_room = self.sessions.session_mut(client).is_some_and(|session| {
                session.queue.reserve(session.reserved_max(), &mut qcx);
                session.can_queue_retained(&qcx.limits)
            });
            qcx.report(|| ConsumerId::Session(Arc::clone(&claim.client)), &mut self.cx.effects);
            self.dispatcher().hand_out_to(client);
            if has_room {
                self.subscriptions().refill(client);
            }
            return Outcome::Claimed { incarnation, session_present };
        }
        let claimed = if claim.expiry_s == 0 {
            Claimed::Clean(CleanClaim::new(incarnation, owner, will))
        } else {
            let mut session = Session::new();
            session.own(owner, incarnation, claim, will);
            Claimed::Persistent(Arc::new(session))
        };
        self.sessions.insert(Arc::clone(&claim.client), claimed);
        Outcome::Claimed { incarnation, session_present: false }
    }

    /// Ends the ownership of the connection that the new one replaces, and the session unless it is resumed.
    /// Afterwards there is either no claim or a session without owner and will.
    fn supersede(&mut self, client: &str, clean_start: bool, by: Option<Conflict>) {
        self.close_connection(client, by);
        let Some(claimed) = self.sessions.get(client) else { return };
        let owner = claimed.owner();
        let Some(session) = claimed.session() else {
            self.end(client, DropReason::SessionExpired);
            return;
        };
        // A session with expiry 0 ends with its connection, whichever side closes it.
        let ends_with_connection = owner.is_some() && session.expiry_s == 0;
        if clean_start || ends_with_connection {
            self.end(client, if clean_start { DropReason::CleanStart } else { DropReason::SessionExpired });
            return;
        }
        let user = self.will_user(client);
        // The session is resumed: a will with a delay is cancelled [MQTT-3.1.3-9]; one without is due, since
        // the old connection is closed.
        let will = self.update_owner(client, |session| {
            session.owner = None;
            session.expires_at_ms = NEVER;
            session.take_will()
        });
        if let Some(owner) = owner {
            self.cluster.nodes.claim_removed(owner);
        }
        if let Some(Some(will)) = will
            && owner.is_some()
            && will.delay_s == 0
        {
            self.publish_will(&will, user.as_ref());
        }
    }

    fn disown(&mut self, release: &Release) -> Outcome {
        let Release { ref client, incarnation, will: fate, expiry_s, sent, .. } = *release;
        let claimed = self.sessions.get(client).filter(|c| c.incarnation() == incarnation);
        let Some(owner) = claimed.and_then(Claimed::owner) else { return Outcome::Stale };
        if let Some(Claimed::Clean(_)) = claimed {
            let user = self.will_user(client);
            if let Some((_, Claimed::Clean(claim))) = self.sessions.remove(client) {
                self.cluster.nodes.claim_removed(owner);
                if let (WillFate::Fire, Some(will)) = (fate, claim.will()) {
                    self.publish_will(will, user.as_ref());
                }
            }
            return Outcome::Ok;
        }
        let clock_ms = self.cluster.session_clock_ms();
        self.update_owner(client, |session| {
            if let Some(expiry_s) = expiry_s {
                session.expiry_s = expiry_s;
            }
            if fate == WillFate::Discard {
                session.take_will();
            }
            if let Some(sent) = sent {
                session.queue.unreserve(sent);
            }
            session.disown(clock_ms);
        });
        self.cluster.nodes.claim_removed(owner);
        self.dispatcher().give_back(client);
        self.expire(client);
        self.backlog().follow_if_offline(client);
        Outcome::Ok
    }

    /// Changes a session's owner, and updates it in the session's shared subscriptions.
    fn update_owner<R>(&mut self, client: &str, change: impl FnOnce(&mut Session) -> R) -> Option<R> {
        let result = self.sessions.update(client, change)?;
        if let Some(session) = self.sessions.session(client) {
            for filter in session.shared_filters() {
                if let Some(group) = self.routing.index.group_mut(filter) {
                    group.own(client, session.owner);
                }
            }
        }
        Some(result)
    }

    /// Does what is due for the client, if anything: its owner's epoch may have ended, its will may have to
    /// fire, its session may have expired, or its user may have been removed.
    pub(crate) fn sweep(&mut self, client: &str) {
        let user = self.presence().user_of(client);
        self.settle(client);
        self.subscriptions().expire_withheld(client);
        self.backlog().follow_if_offline(client);
        self.tell_users(user);
    }

    /// As [`Self::sweep`], but the caller tells what has changed of the client's user. If the owner's epoch has ended,
    /// the connection ended at that moment.
    fn settle(&mut self, client: &str) {
        if self.is_of_removed_user(client) {
            self.close_connection(client, None);
            self.tell_gone(client, Gone::Server, self.cluster.clock_ms());
            return self.end(client, DropReason::Purged);
        }
        let Some(claimed) = self.sessions.get(client) else { return };
        let Some(owner) = claimed.owner() else {
            return self.expire(client);
        };
        if self.cluster.nodes.is_up(owner) {
            return;
        }
        let is_clean = claimed.session().is_none();
        let down_at_ms = self
            .cluster
            .nodes
            .record(owner)
            .and_then(|l| l.down_at_ms)
            .unwrap_or(self.cluster.session_clock_ms());
        self.tell_gone(client, Gone::NodeDown, down_at_ms.saturating_add(self.cluster.clock.outage_ms));
        if is_clean {
            self.end(client, DropReason::SessionExpired);
            return;
        }
        self.update_owner(client, |session| session.disown(down_at_ms));
        self.cluster.nodes.claim_removed(owner);
        self.dispatcher().give_back(client);
        self.expire(client);
    }

    /// Ends a session without owner, or fires its will, if that is due.
    fn expire(&mut self, client: &str) {
        let Some(session) = self.sessions.session(client).filter(|s| s.owner.is_none()) else { return };
        if session.expires_at_ms <= self.cluster.session_clock_ms() {
            self.seen.sessions_expired += u64::from(session.expiry_s > 0);
            self.end(client, DropReason::SessionExpired);
        } else if session.unfinished.will_at_ms <= self.cluster.session_clock_ms() {
            self.publish_due_will(client);
        }
    }

    /// Ends the claim, and the session with all that belongs to it; its will, if it still has
    /// one, fires now [MQTT-3.1.2-8].
    fn end(&mut self, client: &str, reason: DropReason) {
        let user = self.will_user(client);
        let Some((client, claimed)) = self.sessions.remove(client) else { return };
        if let Some(owner) = claimed.owner() {
            self.cluster.nodes.claim_removed(owner);
        }
        let will = match claimed {
            Claimed::Clean(claim) => claim.will().cloned(),
            Claimed::Persistent(session) => {
                for (filter, _) in session.subs.iter() {
                    self.routing.unlink(filter, &client);
                }
                let (count, topic) = session.queue.undelivered(&self.queues.feeds);
                if count > 0 {
                    let consumer = ConsumerId::Session(Arc::clone(&client));
                    self.cx.effects.push(Effect::Dropped(Dropped { consumer, reason, count, topic }));
                }
                if let Some(cursors) = session.queue.cursors() {
                    cursors.release(&mut self.queues.feeds);
                }
                let will = session.will().cloned();
                if session.queue.has_reassignable() {
                    let entries = Arc::unwrap_or_clone(session).queue.into_reassignable().collect();
                    self.dispatcher().requeue(entries);
                }
                will
            }
        };
        if let Some(will) = will {
            self.publish_will(&will, user.as_ref());
        }
    }

    /// Reports that the client is about to lose its owner. `at_clock_ms`: when its connection ended, by the replicated
    /// clock.
    fn tell_gone(&mut self, client: &str, why: Gone, at_clock_ms: u64) {
        let claimed = self.sessions.get(client).filter(|_| self.presence().is_enabled());
        let Some((owner, incarnation)) = claimed.and_then(|c| Some((c.owner()?, c.incarnation()))) else {
            return;
        };
        // Each event about a user needs a higher number than the one before.
        self.sessions.last_incarnation += 1;
        if let Some(message) = self.presence().gone(client, owner, incarnation, why, at_clock_ms) {
            self.publisher().publish(&message);
        }
    }

    /// Reports the users whose presence has changed since `before`.
    fn tell_users(&mut self, before: impl IntoIterator<Item = UserPresence>) {
        for before in before {
            if let Some(message) = self.presence().user_changed(&before) {
                self.publisher().publish(&message);
            }
        }
    }

    fn presence(&self) -> Presence<'_> {
        Presence { cluster: self.cluster, routing: self.routing, sessions: self.sessions }
    }

    pub(super) fn publisher(&mut self) -> PublishHandler<'_> {
        let Self { cluster, routing, sessions, queues, cx, .. } = self;
        PublishHandler { cluster, routing, sessions, queues, cx }
    }

    fn subscriptions(&mut self) -> SubscriptionHandler<'_> {
        let Self { cluster, routing, sessions, queues, cx, .. } = self;
        SubscriptionHandler { cluster, routing, sessions, queues, cx }
    }

    fn backlog(&mut self) -> BacklogHandler<'_> {
        let Self { cluster, routing, sessions, queues, cx, .. } = self;
        BacklogHandler { cluster, routing, sessions, queues, cx }
    }

    fn dispatcher(&mut self) -> Dispatcher<'_> {
        Dispatcher::new(self.cluster, self.routing, self.sessions, self.queues, self.cx)
    }
}
