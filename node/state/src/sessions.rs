//! The owners of client ids, and the persistent sessions.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cow::CowMap;
use super::logins::{Login, Logins};
use super::nodes::{EpochId, Nodes};
use super::session::Session;
use super::{Incarnation, Will};

/// A claimed client id. A clean session is nothing but its claim; there may be millions.
#[derive(Clone, Debug)]
pub(super) enum Claimed {
    Clean(CleanClaim),
    Persistent(Arc<Session>),
}

#[derive(Clone, Debug)]
pub(super) enum CleanClaim {
    WithoutWill {
        incarnation: Incarnation,
        owner: EpochId,
    },
    /// Few have one. The others are smaller for it.
    WithWill(Box<(Incarnation, EpochId, Arc<Will>)>),
}

impl CleanClaim {
    pub(super) fn new(incarnation: Incarnation, owner: EpochId, will: Option<Arc<Will>>) -> Self {
        match will {
            None => Self::WithoutWill { incarnation, owner },
            Some(will) => Self::WithWill(Box::new((incarnation, owner, will))),
        }
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        match self {
            Self::WithoutWill { incarnation, .. } => *incarnation,
            Self::WithWill(claim) => claim.0,
        }
    }

    fn owner(&self) -> EpochId {
        match self {
            Self::WithoutWill { owner, .. } => *owner,
            Self::WithWill(claim) => claim.1,
        }
    }

    pub(super) fn will(&self) -> Option<&Arc<Will>> {
        match self {
            Self::WithoutWill { .. } => None,
            Self::WithWill(claim) => Some(&claim.2),
        }
    }
}

impl Claimed {
    pub(super) fn incarnation(&self) -> Incarnation {
        match self {
            Self::Clean(claim) => claim.incarnation(),
            Self::Persistent(session) => session.incarnation,
        }
    }

    pub(super) fn owner(&self) -> Option<EpochId> {
        match self {
            Self::Clean(claim) => Some(claim.owner()),
            Self::Persistent(session) => session.owner,
        }
    }

    pub(super) fn has_will(&self) -> bool {
        match self {
            Self::Clean(claim) => claim.will().is_some(),
            Self::Persistent(session) => session.will.is_some(),
        }
    }

    pub(super) fn session(&self) -> Option<&Session> {
        match self {
            Self::Clean(_) => None,
            Self::Persistent(session) => Some(session),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    claims: CowMap<Claimed>,
    persistent: usize,
    /// Of all persistent sessions.
    subscriptions: usize,
    /// When something is due for sessions without an owner.
    deadlines: BTreeSet<(u64, Arc<str>)>,
    logins: Logins,
}

impl Sessions {
    pub(super) fn claims(&self) -> &CowMap<Claimed> {
        &self.claims
    }

    /// Persistent sessions, connected or not.
    pub(super) fn persistent(&self) -> usize {
        self.persistent
    }

    /// Subscriptions of persistent sessions.
    pub(super) fn subscriptions(&self) -> usize {
        self.subscriptions
    }

    /// A session has `after` subscriptions instead of `before`.
    pub(super) fn note_subscriptions(&mut self, before: usize, after: usize) {
        self.subscriptions = self.subscriptions + after - before;
    }

    #[inline]
    pub(super) fn get(&self, client: &str) -> Option<&Claimed> {
        self.claims.get(client)
    }

    #[inline]
    pub(super) fn session(&self, client: &str) -> Option<&Session> {
        self.claims.get(client)?.session()
    }

    /// The id as the map holds it, so that all who keep it share one copy.
    pub(super) fn key(&self, client: &str) -> Option<&Arc<str>> {
        Some(self.claims.get_key_value(client)?.0)
    }

    /// For changes that leave owner and deadlines alone.
    pub(super) fn session_mut(&mut self, client: &str) -> Option<&mut Session> {
        match self.claims.get_mut(client)? {
            Claimed::Clean(_) => None,
            Claimed::Persistent(session) => Some(Arc::make_mut(session)),
        }
    }

    /// As [`Self::session`], if the session is of this incarnation.
    pub(super) fn current(&self, client: &str, incarnation: Incarnation) -> Option<&Session> {
        self.session(client).filter(|session| session.incarnation == incarnation)
    }

    /// As [`Self::session_mut`], if the session is of this incarnation.
    pub(super) fn current_mut(&mut self, client: &str, incarnation: Incarnation) -> Option<&mut Session> {
        self.current(client, incarnation)?;
        self.session_mut(client)
    }

    /// Changes a session's owner, will or expiry, and keeps the index of deadlines in step.
    pub(super) fn update<R>(&mut self, client: &str, change: impl FnOnce(&mut Session) -> R) -> Option<R> {
        let session = self.session_mut(client)?;
        let (before, was_connected) = (session.deadline_ms(), session.owner.is_some());
        let result = change(session);
        let (after, is_connected) = (session.deadline_ms(), session.owner.is_some());
        if was_connected != is_connected {
            self.logins.set_connected(client, is_connected);
        }
        if before != after {
            let key = Arc::clone(self.key(client)?);
            if let Some(at) = before {
                self.deadlines.remove(&(at, Arc::clone(&key)));
            }
            if let Some(at) = after {
                self.deadlines.insert((at, key));
            }
        }
        Some(result)
    }

    /// Adds a claim whose client id has none.
    pub(super) fn insert(&mut self, client: Arc<str>, claimed: Claimed) {
        if let Claimed::Persistent(session) = &claimed {
            self.persistent += 1;
            self.subscriptions += session.subs.len();
            if let Some(at) = session.deadline_ms() {
                self.deadlines.insert((at, Arc::clone(&client)));
            }
        }
        self.claims.insert(client, claimed);
    }

    pub(super) fn remove(&mut self, client: &str) -> Option<(Arc<str>, Claimed)> {
        let key = Arc::clone(self.key(client)?);
        let claimed = self.claims.remove(client)?;
        self.logins.remove(client);
        if let Claimed::Persistent(session) = &claimed {
            self.persistent -= 1;
            self.subscriptions -= session.subs.len();
            if let Some(at) = session.deadline_ms() {
                self.deadlines.remove(&(at, Arc::clone(&key)));
            }
        }
        Some((key, claimed))
    }

    pub(super) fn logins(&self) -> &Logins {
        &self.logins
    }

    /// Notes who is behind a claimed client id.
    pub(super) fn set_login(&mut self, client: &str, login: &Login) {
        if let Some((client, claimed)) = self.claims.get_key_value(client) {
            self.logins.set(client, login, claimed.owner().is_some());
        }
    }

    pub(super) fn forget_login(&mut self, client: &str) {
        self.logins.remove(client);
    }

    /// Clients with a deadline at or before the clock, the oldest first.
    pub(super) fn due(&self, clock_ms: u64) -> impl Iterator<Item = &Arc<str>> {
        self.deadlines.iter().take_while(move |(at, _)| *at <= clock_ms).map(|(_, c)| c)
    }

    /// Clients of one shard whose owner's epoch has ended.
    pub(super) fn ended<'a>(&'a self, shard: usize, nodes: &'a Nodes) -> impl Iterator<Item = &'a Arc<str>> {
        self.claims.shard(shard).filter(|(_, c)| c.owner().is_some_and(|o| !nodes.is_up(o))).map(|(c, _)| c)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_claim_of_a_clean_session_is_small() {
        assert!(size_of::<(Arc<str>, Claimed)>() <= 32);
    }
}
