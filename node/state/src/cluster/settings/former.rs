//! Remembers the credentials that users with a namesake have lost. Hashes are salted, so nobody can tell whether the
//! namesake has the same password until a device sends it.

use std::sync::Arc;

use auth::{FormerCredentials, User};
use mqtt::tenant;
use util::heap;

use super::users::credential_bytes;
use super::{Change, Settings};
use crate::cow::CowMap;

/// Per local name. Each costs a slow hash at a namesake's first login.
const PER_NAME_MAX: usize = 64;
/// A user who changes its password often must not displace the others.
const PER_USER_MAX: usize = 4;

/// By local name, oldest first. They are kept while any user has that name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Former {
    by_name: CowMap<Vec<FormerCredentials>>,
    bytes: usize,
}

fn bytes_of(list: &[FormerCredentials]) -> usize {
    heap::block(size_of_val(list)) + list.iter().map(|former| credential_bytes(&former.user)).sum::<usize>()
}

fn local_name(stored: &str) -> &str {
    tenant::split_name(stored).map_or(stored, |(_, local)| local)
}

impl Former {
    pub(crate) fn insert(&mut self, local: &str, list: Vec<FormerCredentials>) {
        self.bytes += bytes_of(&list);
        self.by_name.insert(local.into(), list);
    }

    fn remove(&mut self, local: &str) -> Option<Vec<FormerCredentials>> {
        self.by_name.remove(local).inspect(|list| self.bytes -= bytes_of(list))
    }

    fn add(&mut self, name: &str, user: User) {
        let mut list = self.remove(local_name(name)).unwrap_or_default();
        let former = FormerCredentials::new(name, user);
        if !list.contains(&former) {
            list.push(former);
        }
        let own: Vec<usize> = (0..list.len()).filter(|index| list[*index].is_of(name)).collect();
        if own.len() > PER_USER_MAX {
            // Its first password is the likeliest to be a shared default.
            list.remove(own[1]);
        } else if list.len() > PER_NAME_MAX {
            list.remove(0);
        }
        self.insert(local_name(name), list);
    }

    pub(crate) fn sorted(&self) -> impl Iterator<Item = (&Arc<str>, &Vec<FormerCredentials>)> {
        self.by_name.sorted()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.by_name.heap_bytes() + self.bytes
    }
}

impl Settings {
    /// See [`auth::Directory::former_credentials`].
    pub fn former_credentials(&self, name: &str) -> &[FormerCredentials] {
        self.former.by_name.get(name).map_or(&[], Vec::as_slice)
    }

    /// The credentials that a change may take from users with a namesake.
    pub(super) fn credentials_at_stake(&self, change: &Change) -> Vec<(Arc<str>, User)> {
        let names = match change {
            Change::SetUser { name, .. } | Change::RemoveUser { name, .. } => vec![name],
            Change::SetUsers { users, .. } | Change::RotateUsers { users, .. } => {
                users.iter().map(|(name, _)| name).collect()
            }
            _ => Vec::new(),
        };
        let mut at_stake = Vec::new();
        for name in names.into_iter().filter(|name| self.has_namesake(name)) {
            let previous = self.previous_credentials(name).map(|(previous, _)| previous);
            at_stake.extend(
                previous.into_iter().chain(self.user(name)).map(|user| (Arc::clone(name), user.clone())),
            );
        }
        at_stake
    }

    /// Remembers credentials that the user `name` had, if it has lost them and a namesake may have the same password.
    pub(super) fn remember_if_lost(&mut self, name: &str, had: User) {
        let local = local_name(name);
        let previous = self.previous_credentials(name).map(|(previous, _)| previous);
        let is_kept = previous.into_iter().chain(self.user(name)).any(|user| user.has_same_password(&had));
        // Such a local name would pass for another user's global one.
        if is_kept || local.starts_with(tenant::PREFIX) || !self.has_namesake(name) {
            return;
        }
        // Generated passwords are unique unless they were copied, and their hashes are unsalted.
        let has_copy = || self.login_candidates(local).iter().any(|(_, user)| user.password == had.password);
        if !had.has_generated_password() || has_copy() {
            self.former.add(name, had);
        }
    }

    /// Called when the user `name` is gone.
    pub(super) fn forget_former_if_unused(&mut self, name: &str) {
        let local = local_name(name);
        if self.user(local).is_none() && self.local_names.get(local).next().is_none() {
            self.former.remove(local);
        }
    }
}

#[cfg(test)]
mod tests {
    use auth::GeneratedPassword;

    use super::*;
    use crate::{FEATURE_LEVEL, TenantConfig, release};

    const ANN_OF_A: &str = "$tenant/a/ann";
    const ANN_OF_B: &str = "$tenant/b/ann";

    fn user(n: usize) -> User {
        User { password: None, scram: Some(n.to_string().into()) }
    }

    fn set(name: &str, user: User) -> Change {
        Change::SetUser { name: name.into(), user }
    }

    fn remove(name: &str) -> Change {
        Change::RemoveUser { name: name.into(), keeps_sessions: false }
    }

    /// The former credentials of `ann` after these changes, and after their grace periods.
    fn former_after(level: u32, changes: impl IntoIterator<Item = Change>) -> Vec<User> {
        let mut state = crate::State::default();
        let cluster = &mut state.cluster;
        cluster.raise(level);
        let declare =
            |name: &str| Change::SetTenant { tenant: name.parse().unwrap(), config: TenantConfig::default() };
        for change in ["a", "b"].map(declare).into_iter().chain([set(ANN_OF_A, user(0))]).chain(changes) {
            cluster.change_settings(&change).unwrap();
        }
        cluster.end_grace_periods(u64::MAX);
        let mut snapshot = Vec::new();
        state.freeze().write(&mut snapshot).unwrap();
        let state = crate::State::read(&mut snapshot.as_slice(), Arc::default()).unwrap();
        state.settings().former_credentials("ann").iter().map(|former| former.user.clone()).collect()
    }

    #[test]
    fn lost_credentials_are_kept_while_a_namesake_may_share_them() {
        let namesake = || set(ANN_OF_B, user(9));
        let batch = || [(ANN_OF_A.into(), user(1))].into();
        let rotate = || Change::RotateUsers { users: batch(), grace_ms: 1 };
        for (changes, expected) in [
            (vec![namesake(), remove(ANN_OF_A)], vec![0]),
            (vec![set("ann", user(9)), remove(ANN_OF_A)], vec![0]),
            (vec![namesake(), set(ANN_OF_A, user(1))], vec![0]),
            (vec![namesake(), Change::SetUsers { users: batch(), replace: true }], vec![0]),
            (vec![rotate(), namesake()], vec![0]),
            (vec![namesake(), rotate(), remove(ANN_OF_A)], vec![0, 1]),
            (vec![namesake(), set(ANN_OF_A, user(0))], vec![]),
            (vec![set(ANN_OF_A, user(1)), namesake()], vec![]),
            (vec![namesake(), remove(ANN_OF_A), remove(ANN_OF_B)], vec![]),
            (
                [namesake()].into_iter().chain((1..8).map(|n| set(ANN_OF_A, user(n)))).collect(),
                vec![0, 4, 5, 6],
            ),
        ] {
            let expected: Vec<_> = expected.into_iter().map(user).collect();
            assert_eq!(former_after(FEATURE_LEVEL, changes.clone()), expected, "{changes:?}");
            assert_eq!(former_after(release::V0_4, changes), []);
        }
    }

    #[test]
    fn a_generated_password_is_kept_only_if_it_was_copied() {
        let generate = || User { password: Some(GeneratedPassword::random().unwrap().hash()), scram: None };
        let own = generate();
        for (other, kept) in [(generate(), 0), (own.clone(), 1)] {
            let changes = [set(ANN_OF_A, own.clone()), set(ANN_OF_B, other), remove(ANN_OF_A)];
            assert_eq!(former_after(FEATURE_LEVEL, changes).len(), kept);
        }
    }
}
