//! Ends the sessions of removed users.
//!
//! A million devices may share one user, so the removal itself ends only a few sessions. The name is listed until the leader's
//! sweeps have ended the rest, and nobody logs in with it meanwhile.

use std::sync::Arc;

use super::ownership::ClaimHandler;
use crate::limits::ENDED_WITH_USER_MAX;

impl ClaimHandler<'_> {
    pub(crate) fn end_sessions_of(&mut self, user: &Arc<str>) {
        let clients = self.sessions.logins().of(user).take(ENDED_WITH_USER_MAX);
        let clients: Vec<Box<str>> = clients.map(|found| found.client.into()).collect();
        Arc::make_mut(&mut self.cluster.settings.removed_users).insert(Arc::clone(user));
        clients.iter().for_each(|client| self.sweep(client));
        self.finish_removal(user);
    }

    pub(super) fn is_of_removed_user(&self, client: &str) -> bool {
        let removed = &self.cluster.settings.removed_users;
        !removed.is_empty() && self.sessions.logins().user(client).is_some_and(|user| removed.contains(user))
    }

    /// Frees the name of a removed user that has no sessions left. Returns whether the name is free.
    pub(super) fn finish_removal(&mut self, user: &str) -> bool {
        let removed = &mut self.cluster.settings.removed_users;
        if !removed.contains(user) {
            return true;
        }
        self.sessions.logins().of(user).next().is_none() && Arc::make_mut(removed).remove(user)
    }

    /// Frees the names that no login has asked for since their last session ended.
    pub(crate) fn finish_removals(&mut self) {
        while let Some(user) = self.cluster.settings.removed_users.first().cloned()
            && self.finish_removal(&user)
        {}
    }
}
