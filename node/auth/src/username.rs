//! Which stored user a username in a login refers to. A tenant's users are stored under their global names.

use std::sync::Arc;

use mqtt::ReasonCode;
use mqtt::tenant::{self, Tenant};

use crate::{CredentialRevision, Failure, NotPrepared, Principal, User, prepare};

/// Most users of tenants with one local name that a login is checked against. With more, a password that someone has
/// chosen cannot be shown to be unique.
pub const NAMESAKES_MAX: usize = 256;
/// Most users that a wrong password is checked against with a slow hash.
pub const CHECKED_USERS_MAX: usize = 16;

pub(crate) const AMBIGUOUS: Failure = Failure::new(
    ReasonCode::NotAuthorized,
    "ambiguous login: give each tenant a new password, or connect to the tenant's own host name or port",
);

/// Normalizes a local or global username. The prefix is left out of SASLprep, whose bidi rule would reject its Latin
/// letters before a right-to-left name.
///
/// # Errors
/// As [`prepare`].
pub fn prepare_username(name: &str) -> Result<String, NotPrepared> {
    match tenant::split_name(name) {
        Some((of, local)) => Ok([tenant::PREFIX, of, "/", &prepare(local)?].concat()),
        None => prepare(name),
    }
}

/// The name to look up for a client of this listener. On a tenant's listener it is always within that tenant.
pub(crate) fn stored_name(name: String, of_listener: Option<&Tenant>) -> String {
    match of_listener {
        Some(tenant) if tenant.local_name(&name).is_none() => tenant.qualify(&name),
        _ => name,
    }
}

/// Leaves out the tenants' users with a chosen password if there are more than [`NAMESAKES_MAX`].
pub(crate) fn checkable(name: &str, mut candidates: Vec<(Arc<str>, User)>) -> Vec<(Arc<str>, User)> {
    if candidates.chunk_by(|a, b| a.0 == b.0).filter(|user| *user[0].0 != *name).count() > NAMESAKES_MAX {
        candidates.retain(|(stored, user)| **stored == *name || user.has_generated_password());
    }
    candidates
}

/// The users whose password admits a login as `name`, of the [candidates](crate::Directory::candidates) for it.
pub fn reachable_users(name: &str, candidates: Vec<(Arc<str>, User)>) -> Vec<Arc<str>> {
    let mut budget = SlowHashBudget::default();
    let mut users = Vec::new();
    for (stored, user) in checkable(name, candidates) {
        if user.password.is_some_and(|hash| hash.is_generated() || budget.admits(stored.clone())) {
            users.push(stored);
        }
    }
    users.dedup();
    users
}

/// Admits the first [`CHECKED_USERS_MAX`] users. It counts users and not hashes, so that one tenant's password rotation
/// does not lock out another tenant.
pub(crate) struct SlowHashBudget<U> {
    users: Vec<U>,
}

impl<U> Default for SlowHashBudget<U> {
    fn default() -> Self {
        Self { users: Vec::new() }
    }
}

impl<U: PartialEq> SlowHashBudget<U> {
    pub fn admits(&mut self, user: U) -> bool {
        if self.users.contains(&user) {
            return true;
        }
        let has_room = self.users.len() < CHECKED_USERS_MAX;
        if has_room {
            self.users.push(user);
        }
        has_room
    }
}

pub(crate) fn local_name(stored: &str) -> &str {
    tenant::split_name(stored).map_or(stored, |(_, local)| local)
}

impl Principal {
    /// The principal of the user that is stored under this name. `has_tenants`: see [`crate::Directory::has_tenants`].
    pub(crate) fn of_user(
        stored: &str,
        method: &'static str,
        has_tenants: bool,
        revision: Option<CredentialRevision>,
    ) -> Arc<Self> {
        let (tenant, name) = match tenant::split_name(stored) {
            Some((tenant, local)) if has_tenants => (tenant.parse().ok(), local),
            _ => (None, stored),
        };
        Arc::new(Self { name: name.into(), method, tenant, revision, ..Self::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_rotation_displaces_no_other_tenant() {
        let user =
            User { password: Some(crate::PasswordHash::derive(b"x", &[1; crate::SALT_BYTES])), scram: None };
        let names: Vec<Arc<str>> =
            (0..=CHECKED_USERS_MAX).map(|n| format!("$tenant/t{n}/ann").into()).collect();
        let rotating =
            names.iter().flat_map(|name| [(name.clone(), user.clone()), (name.clone(), user.clone())]);
        assert_eq!(reachable_users("ann", rotating.collect()), names[..CHECKED_USERS_MAX]);
    }

    #[test]
    fn a_global_name_is_normalized_like_its_local_part() {
        for local in ["Zoe\u{308}", "\u{5d0}\u{5d1}", "\u{ad}", "", "\u{7}"] {
            let expected = prepare(local).map(|local| format!("$tenant/acme/{local}"));
            assert_eq!(prepare_username(&format!("$tenant/acme/{local}")), expected, "{local:?}");
        }
    }
}
