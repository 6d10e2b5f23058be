//! Claims and releases of client ids, wills, and expiry of sessions.

use std::sync::Arc;

use mqtt::Message;
use mqtt::topic::parse_share;

use super::features::CLAIM_FOR_NOBODY_LEVEL;
use super::limits::REPLACED_MAX;
use super::machine::{Cause, State};
use super::nodes::EpochId;
use super::session::{NEVER, Session};
use super::sessions::{Claimed, CleanClaim};
use super::subscribers::Sub;
use super::{
    Claim, Effect, Gone, Incarnation, LogIn, LogOff, NodeId, Outcome, QueueSeq, Release, Rival, Will,
    WillFate,
};

impl State {
    /// `Command::LogIn`.
    pub(super) fn log_in(&mut self, cause: Cause, log_in: &LogIn, effects: &mut Vec<Effect>) -> Outcome {
        let LogIn { claim, login, rivals } = log_in;
        self.date_is(login.at_ms);
        let others: Vec<Arc<str>> = self.of_same_device(log_in).map(Arc::from).collect();
        // A connection whose node has died stands in nobody's way.
        self.settle(&claim.client, effects);
        others.iter().for_each(|other| self.settle(other, effects));
        if rivals.refuse {
            if self.owner(&claim.client).is_some() {
                return Outcome::Occupied(Rival::ClientId);
            }
            if others.iter().any(|other| self.owner(other).is_some()) {
                return Outcome::Occupied(Rival::Device);
            }
        }
        for other in others {
            self.replace(&other, effects);
        }
        let outcome = self.claim(cause, claim, Some(Rival::ClientId), effects);
        self.sessions.set_login(&claim.client, login);
        self.tell_connected(&claim.client, login, cause.epoch_id, effects);
        outcome
    }

    /// The user's other connected clients that a log-in competes with.
    fn of_same_device<'a>(&'a self, log_in: &'a LogIn) -> impl Iterator<Item = &'a str> {
        let LogIn { claim, login, rivals } = log_in;
        let device = Some(&login.device).filter(|device| rivals.one_per_device && !device.is_empty());
        let same =
            device.into_iter().flat_map(|device| self.sessions.logins().connected(&login.user, device));
        same.filter(|other| **other != *claim.client).take(REPLACED_MAX)
    }

    /// The claims that a log-in would take over, end or disconnect.
    fn displaced<'a>(&'a self, log_in: &'a LogIn) -> impl Iterator<Item = &'a Claimed> {
        let clients = std::iter::once(&*log_in.claim.client).chain(self.of_same_device(log_in));
        clients.filter_map(|client| self.sessions.get(client))
    }

    /// The fence of `Command::FencedLogIn`.
    pub(super) fn displaces_newer(&self, cause: Cause, log_in: &LogIn, seen: Incarnation) -> bool {
        self.displaced(log_in).any(|old| old.incarnation() > seen && old.owner() != Some(cause.epoch_id))
    }

    /// No claim so far has a higher incarnation, and every later one has.
    pub fn last_incarnation(&self) -> Incarnation {
        self.last_incarnation
    }

    /// The live node of a connection with a will that this log-in would displace.
    pub fn node_of_displaced_will(&self, log_in: &LogIn) -> Option<NodeId> {
        let mut with_will = self.displaced(log_in).filter(|old| old.has_will());
        with_will.find_map(|old| self.nodes.up(old.owner()?)).map(|(node, _)| node)
    }

    /// `Command::LogOff`.
    pub(super) fn log_off(&mut self, log_off: &LogOff, effects: &mut Vec<Effect>) -> Outcome {
        let LogOff { release, why, at_ms } = log_off;
        let Release { client, incarnation, will, expiry_s, sent } = release;
        self.date_is(*at_ms);
        if self.sessions.get(client).is_some_and(|claimed| claimed.incarnation() == *incarnation) {
            self.tell_gone(client, *why, self.clock_ms, effects);
        }
        self.release(client, *incarnation, *will, *expiry_s, *sent, effects)
    }

    /// Ends a client's connection in favour of one with another client id. Its session stays.
    fn replace(&mut self, client: &str, effects: &mut Vec<Effect>) {
        let Some((.., incarnation)) = self.owner(client) else { return };
        self.close_connection(client, Some(Rival::Device), effects);
        self.tell_gone(client, Gone::TakenOver, self.clock_ms, effects);
        self.release(client, incarnation, WillFate::Fire, None, None, effects);
    }

    /// Has the owner close the client's connection, if it has one.
    fn close_connection(&self, client: &str, by: Option<Rival>, effects: &mut Vec<Effect>) {
        if let Some((node, epoch, incarnation)) = self.owner(client)
            && let Some(client) = self.sessions.key(client).cloned()
        {
            effects.push(Effect::TakenOver { client, node, epoch, incarnation, by });
        }
    }

    /// `by`: what the connection that this one replaces is told.
    pub(super) fn claim(
        &mut self,
        cause: Cause,
        claim: &Claim,
        by: Option<Rival>,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        let client = claim.client.as_ref();
        self.settle(client, effects);
        // Only flows and operators claim client ids without a name.
        let why = if by.is_some() { Gone::TakenOver } else { Gone::Server };
        self.tell_gone(client, why, self.clock_ms, effects);
        self.supersede(client, claim.clean_start, by, effects);

        let incarnation = self.next_incarnation(cause);
        if claim.receive_maximum == 0 && self.feature_level >= CLAIM_FOR_NOBODY_LEVEL {
            return Outcome::Claimed { incarnation, session_present: false };
        }
        let will = claim.will.clone().map(Arc::new);
        self.nodes.claim_added(cause.epoch_id);
        let (clock_ms, queue_limits) = (self.clock_ms, self.origin_limits.queue);
        let reserved_limits = self.reserved_limits();
        let resumed = self.update_owner(client, |session| {
            // A client that has never connected does not expect a session [MQTT-3.2.2-4].
            let session_present = !session.is_prepared();
            session.incarnation = incarnation;
            session.queue.claimed();
            own(session, cause, claim, will.clone());
            session.queue.reserve(session.reserved_max(), &reserved_limits, clock_ms);
            session.replay_answered();
            (session.can_queue_retained(&queue_limits), session_present)
        });
        if let Some((is_hungry, session_present)) = resumed {
            self.hand_out_to(client, effects);
            if is_hungry {
                self.refill(client, effects);
            }
            return Outcome::Claimed { incarnation, session_present };
        }
        let claimed = if claim.expiry_s == 0 {
            Claimed::Clean(CleanClaim::new(incarnation, cause.epoch_id, will))
        } else {
            let mut session = Session::new(incarnation, claim.receive_maximum);
            own(&mut session, cause, claim, will);
            Claimed::Persistent(Arc::new(session))
        };
        self.sessions.insert(Arc::clone(&claim.client), claimed);
        Outcome::Claimed { incarnation, session_present: false }
    }

    /// Ends the ownership of the connection that the new one replaces, and the session unless it is resumed.
    /// Afterwards there is either no claim or a session without owner and will.
    fn supersede(&mut self, client: &str, clean_start: bool, by: Option<Rival>, effects: &mut Vec<Effect>) {
        self.close_connection(client, by, effects);
        let Some(claimed) = self.sessions.get(client) else { return };
        let owner = claimed.owner();
        let Some(session) = claimed.session() else {
            self.end(client, effects);
            return;
        };
        // A session with expiry 0 ends with its connection, whichever side closes it.
        let ends_with_connection = owner.is_some() && session.expiry_s == 0;
        if clean_start || ends_with_connection {
            self.end(client, effects);
            return;
        }
        // The session is resumed: a will with a delay is cancelled [MQTT-3.1.3-9]; one without is due, since
        // the old connection is closed.
        let will = self.update_owner(client, |session| {
            session.owner = None;
            (session.expires_at_ms, session.will_at_ms) = (NEVER, NEVER);
            session.will.take()
        });
        if let Some(owner) = owner {
            self.nodes.claim_removed(owner);
        }
        if let Some(Some(will)) = will
            && owner.is_some()
            && will.delay_s == 0
        {
            self.fire(&will, effects);
        }
    }

    pub(super) fn release(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        fate: WillFate,
        expiry_s: Option<u32>,
        sent: Option<QueueSeq>,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        let claimed = self.sessions.get(client).filter(|c| c.incarnation() == incarnation);
        let Some(owner) = claimed.and_then(Claimed::owner) else { return Outcome::Stale };
        if let Some(Claimed::Clean(_)) = claimed {
            if let Some((_, Claimed::Clean(claim))) = self.sessions.remove(client) {
                self.nodes.claim_removed(owner);
                if let (WillFate::Fire, Some(will)) = (fate, claim.will()) {
                    self.fire(will, effects);
                }
            }
            return Outcome::Ok;
        }
        let clock_ms = self.session_clock_ms();
        self.update_owner(client, |session| {
            if let Some(expiry_s) = expiry_s {
                session.expiry_s = expiry_s;
            }
            if fate == WillFate::Discard {
                session.will = None;
            }
            if let Some(sent) = sent {
                session.queue.unreserve(sent);
            }
            session.disown(clock_ms);
        });
        self.nodes.claim_removed(owner);
        self.give_back(client, effects);
        self.expire(client, effects);
        Outcome::Ok
    }

    /// Changes a session's owner, and updates it in the session's shared subscriptions.
    fn update_owner<R>(&mut self, client: &str, change: impl FnOnce(&mut Session) -> R) -> Option<R> {
        let result = self.sessions.update(client, change)?;
        if let Some(session) = self.sessions.session(client) {
            for filter in session.shared_filters() {
                if let Some(group) = self.index.group_mut(filter) {
                    group.own(client, session.owner);
                }
            }
        }
        Some(result)
    }

    /// Does what is due for the client, if anything: its owner's epoch may have ended, its will may have to
    /// fire, or its session may have expired.
    pub(super) fn sweep(&mut self, client: &str, effects: &mut Vec<Effect>) {
        let user = self.user_presence_of(client);
        self.settle(client, effects);
        self.tell_users(user, effects);
    }

    /// As [`Self::sweep`], but the caller tells what has changed of the client's user. If the owner's epoch has ended,
    /// the connection ended at that moment.
    fn settle(&mut self, client: &str, effects: &mut Vec<Effect>) {
        let Some(claimed) = self.sessions.get(client) else { return };
        let Some(owner) = claimed.owner() else {
            return self.expire(client, effects);
        };
        if self.nodes.is_up(owner) {
            return;
        }
        let is_clean = claimed.session().is_none();
        let down_at_ms =
            self.nodes.record(owner).and_then(|l| l.down_at_ms).unwrap_or(self.session_clock_ms());
        self.tell_gone(client, Gone::NodeDown, down_at_ms.saturating_add(self.outage_ms), effects);
        if is_clean {
            self.end(client, effects);
            return;
        }
        self.update_owner(client, |session| session.disown(down_at_ms));
        self.nodes.claim_removed(owner);
        self.give_back(client, effects);
        self.expire(client, effects);
    }

    /// Ends a session without owner, or fires its will, if that is due.
    fn expire(&mut self, client: &str, effects: &mut Vec<Effect>) {
        let Some(session) = self.sessions.session(client).filter(|s| s.owner.is_none()) else { return };
        if session.expires_at_ms <= self.session_clock_ms() {
            self.seen.sessions_expired += u64::from(session.expiry_s > 0);
            self.end(client, effects);
        } else if session.will_at_ms <= self.session_clock_ms() {
            let will = self.sessions.update(client, |session| {
                session.will_at_ms = NEVER;
                session.will.take()
            });
            if let Some(Some(will)) = will {
                self.fire(&will, effects);
            }
        }
    }

    /// Ends the claim, and the session with all that belongs to it; its will, if it still has
    /// one, fires now [MQTT-3.1.2-8].
    fn end(&mut self, client: &str, effects: &mut Vec<Effect>) {
        let Some((client, claimed)) = self.sessions.remove(client) else { return };
        if let Some(owner) = claimed.owner() {
            self.nodes.claim_removed(owner);
        }
        let will = match claimed {
            Claimed::Clean(claim) => claim.will().cloned(),
            Claimed::Persistent(session) => {
                for filter in session.subs.keys() {
                    self.unlink(filter, &client);
                }
                let will = session.will.clone();
                if session.queue.has_reassignable() {
                    let entries = Arc::unwrap_or_clone(session).queue.into_reassignable().collect();
                    self.requeue(entries, effects);
                }
                will
            }
        };
        if let Some(will) = will {
            self.fire(&will, effects);
        }
    }

    /// Adds a subscription to the index it belongs to.
    pub(super) fn link(&mut self, filter: &str, client: &Arc<str>, sub: Sub, owner: Option<EpochId>) {
        match parse_share(filter) {
            Some(_) => self.shared.join(&mut self.index, filter, client, sub, owner),
            None => self.index.subscribe(filter, client, sub),
        }
    }

    pub(super) fn unlink(&mut self, filter: &str, client: &str) {
        match parse_share(filter) {
            Some(_) => self.shared.leave(&mut self.index, filter, client),
            None => self.index.unsubscribe(filter, client),
        }
    }

    fn fire(&mut self, will: &Will, effects: &mut Vec<Effect>) {
        self.seen.wills_published += 1;
        let message = match will.expiry_s {
            None => Arc::clone(&will.message),
            Some(expiry_s) => Arc::new(Message {
                expires_at_ms: self.clock_ms.saturating_add(u64::from(expiry_s) * 1000).max(1),
                ..Message::clone(&will.message)
            }),
        };
        self.publish(&message, effects);
    }
}

/// Gives the session to the claiming connection.
fn own(session: &mut Session, cause: Cause, claim: &Claim, will: Option<Arc<Will>>) {
    session.owner = Some(cause.epoch_id);
    session.expiry_s = claim.expiry_s;
    session.receive_maximum = claim.receive_maximum.max(1);
    (session.expires_at_ms, session.will_at_ms) = (NEVER, NEVER);
    session.will = will;
}
