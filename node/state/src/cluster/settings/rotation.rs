//! Password rotation: a user's previous credentials stay valid for a grace period.

use std::sync::Arc;

use auth::User;

use super::Settings;
use super::users::{UserBatch, credential_bytes};
use crate::cluster::Cluster;
use crate::cow::CowMap;
use crate::cow_set::CowSet;
use crate::limits::USERS_MAX;
use crate::outcome::Unchanged;

const EXPIRED_PER_TICK: usize = 1_024;

/// At most one per user, with the end of its grace period by the replicated clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct PreviousCredentials {
    by_user: CowMap<(User, u64)>,
    ends: CowSet<(u64, Arc<str>)>,
    bytes: usize,
}

impl PreviousCredentials {
    pub(crate) fn insert(&mut self, name: Arc<str>, user: User, until_ms: u64) {
        self.remove(&name);
        self.bytes += credential_bytes(&user);
        self.ends.replace_by((until_ms, Arc::clone(&name)), Ord::cmp);
        self.by_user.insert(name, (user, until_ms));
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<(User, u64)> {
        let (user, until_ms) = self.by_user.remove(name)?;
        self.bytes -= credential_bytes(&user);
        self.ends.remove_by(|(end_ms, other)| (*end_ms, &**other).cmp(&(until_ms, name)));
        Some((user, until_ms))
    }

    pub(crate) fn sorted(&self) -> impl Iterator<Item = (&Arc<str>, &(User, u64))> {
        self.by_user.sorted()
    }

    pub(super) fn due(&self, clock_ms: u64) -> impl Iterator<Item = &Arc<str>> {
        self.ends.items().take_while(move |(until_ms, _)| *until_ms <= clock_ms).map(|(_, name)| name)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.by_user.heap_bytes() + CowSet::<(u64, Arc<str>)>::typical_bytes(self.ends.len()) + self.bytes
    }
}

impl Settings {
    /// The credentials that a rotation has replaced, and when they end. That may be up to a few ticks ago.
    pub fn previous_credentials(&self, name: &str) -> Option<&(User, u64)> {
        self.previous.by_user.get(name)
    }

    /// A repetition can only shorten a grace period, so retries are safe.
    pub(super) fn rotate_users(&mut self, users: &UserBatch, until_ms: u64) -> Result<(), Unchanged> {
        let previous_of = |(name, new): &(Arc<str>, User)| {
            let current = self.user(name)?;
            if !current.has_same_password(new) {
                return Some((Arc::clone(name), current.clone(), until_ms));
            }
            let (previous, end_ms) = self.previous_credentials(name)?;
            Some((Arc::clone(name), previous.clone(), until_ms.min(*end_ms)))
        };
        let previous: Vec<_> = users.iter().filter_map(previous_of).collect();
        self.set_users(users, true, USERS_MAX)?;
        for (name, user, until_ms) in previous {
            self.previous.insert(name, user, until_ms);
        }
        Ok(())
    }
}

impl Cluster {
    /// Ends a bounded number of grace periods, and returns their users.
    pub(crate) fn end_grace_periods(&mut self, clock_ms: u64) -> Option<UserBatch> {
        let remembers_shared_logins = self.remembers_shared_logins();
        let settings = &mut self.settings;
        let names: Vec<_> = settings.previous.due(clock_ms).take(EXPIRED_PER_TICK).cloned().collect();
        if names.is_empty() {
            return None;
        }
        let end = |name: Arc<str>| {
            if let Some((had, _)) = settings.previous.remove(&name).filter(|_| remembers_shared_logins) {
                settings.remember_if_lost(&name, had);
            }
            settings.user(&name).cloned().map(|user| (name, user))
        };
        Some(names.into_iter().filter_map(end).collect())
    }
}
