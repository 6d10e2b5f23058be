//! Changes of users: their limit, their memory, and batches.

use std::sync::Arc;

use auth::User;
use auth::scram::{Shape, Verifier};
use util::heap;

use super::local_names::LocalNames;
use super::{Change, Settings};
use crate::cluster::Cluster;
use crate::limits::{LEGACY_USERS_MAX, USERS_MAX};
use crate::outcome::Unchanged;

/// Users with their names, which are distinct.
pub type UserBatch = Arc<[(Arc<str>, User)]>;

fn shape(user: &User) -> Option<Shape> {
    user.scram.as_ref()?.parse().ok().as_ref().map(Verifier::shape)
}

pub(super) fn credential_bytes(user: &User) -> usize {
    let hash = user.password.as_ref().map_or(0, |hash| hash.expose().len());
    heap::block(hash) + heap::block(user.scram.as_deref().map_or(0, str::len))
}

fn user_cost(name: &str, user: &User) -> usize {
    (heap::table::<(Arc<str>, User)>(1) + 1)
        + heap::arc(name.len())
        + credential_bytes(user)
        + LocalNames::cost(name)
}

impl Cluster {
    /// `Command::Settings`. Returns the part of the change that took effect.
    pub(crate) fn change_settings(&mut self, change: &Change) -> Result<Option<Change>, Unchanged> {
        let at_stake = if self.remembers_shared_logins() {
            self.settings.credentials_at_stake(change)
        } else {
            Vec::new()
        };
        let changed = self.apply_change(change)?;
        for (name, had) in at_stake {
            self.settings.remember_if_lost(&name, had);
        }
        Ok(changed)
    }

    fn apply_change(&mut self, change: &Change) -> Result<Option<Change>, Unchanged> {
        let allows_many_users = self.allows_many_users();
        let assigns_flow_ids = self.assigns_flow_ids();
        let evicts_expired_api_keys = self.evicts_expired_api_keys();
        let has_credential_cutoffs = self.has_credential_cutoffs();
        if matches!(change, Change::SetFlow { name, .. } if self.has_tenant_registry() && self.lacks_tenant_of(name))
        {
            return Err(Unchanged::NotFound);
        }
        let settings = &mut self.settings;
        match change {
            Change::SetUsers { users, replace } => {
                let users = settings.set_users(users, *replace, USERS_MAX)?;
                Ok((!users.is_empty()).then_some(Change::SetUsers { users, replace: *replace }))
            }
            Change::SetUser { name, .. }
                if !allows_many_users
                    && settings.user_count() >= LEGACY_USERS_MAX
                    && settings.user(name).is_none() =>
            {
                Err(Unchanged::Full)
            }
            Change::SetFlow { name, .. } if assigns_flow_ids && settings.flow(name).is_none() => {
                settings.change(change, self.clock.now_ms)?;
                settings.flows.assign_id(name);
                Ok(Some(change.clone()))
            }
            Change::SetTenant { tenant, .. }
                if has_credential_cutoffs && settings.tenant(tenant.name()).is_none() =>
            {
                settings.change(change, self.clock.now_ms)?;
                settings.tenants.cut_off_predecessors(tenant);
                Ok(Some(change.clone()))
            }
            Change::RestoreTenant { tenant, .. } => {
                let is_new = settings.change(change, self.clock.now_ms)?;
                let config = settings.tenant(tenant.name()).filter(|_| is_new);
                Ok(config.map(|config| Change::SetTenant { tenant: tenant.clone(), config: *config }))
            }
            Change::AddApiKey { .. } if evicts_expired_api_keys => {
                let mut added = settings.change(change, self.clock.now_ms);
                if added == Err(Unchanged::Full) {
                    settings.evict_expired_api_key(self.clock.now_ms);
                    added = settings.change(change, self.clock.now_ms);
                }
                added.map(|_| Some(change.clone()))
            }
            _ => Ok(settings.change(change, self.clock.now_ms)?.then(|| change.clone())),
        }
    }
}

impl Settings {
    pub(crate) fn set_user(&mut self, name: Arc<str>, user: User) {
        if self.user(&name).is_some_and(|stored| !stored.has_same_password(&user)) {
            self.previous.remove(&name);
        }
        shape(&user).into_iter().for_each(|shape| self.shapes.add(shape));
        self.credential_bytes += credential_bytes(&user);
        self.user_bytes.charge(&name, 0, user_cost(&name, &user));
        match self.users.insert(Arc::clone(&name), user) {
            Some(before) => self.uncount(&name, &before),
            None => self.local_names.insert(&name),
        }
    }

    pub(super) fn remove_user(&mut self, name: &str) -> Result<(), Unchanged> {
        let removed = self.users.remove(name).ok_or(Unchanged::NotFound)?;
        self.uncount(name, &removed);
        self.previous.remove(name);
        self.local_names.remove(name);
        self.forget_former_if_unused(name);
        Ok(())
    }

    /// See [`auth::Directory::candidates`].
    pub fn login_candidates(&self, name: &str) -> Vec<(Arc<str>, User)> {
        let of_tenants = self.local_names.get(name).filter_map(|global| self.users.get_key_value(global));
        let users =
            self.users.get_key_value(name).into_iter().chain(of_tenants.take(auth::NAMESAKES_MAX + 1));
        let mut candidates = Vec::new();
        for (name, user) in users {
            candidates.push((Arc::clone(name), user.clone()));
            candidates.extend(
                self.previous_credentials(name).map(|(previous, _)| (Arc::clone(name), previous.clone())),
            );
        }
        candidates
    }

    /// Whether a login with this user's local name may also mean another user.
    pub fn has_namesake(&self, user: &str) -> bool {
        let local = self.tenant_of(user).map_or(user, |(_, local)| local);
        let outside = self.users.get_key_value(local).map(|(name, _)| name);
        self.tenant_count() > 0
            && outside.into_iter().chain(self.local_names.get(local)).any(|name| **name != *user)
    }

    /// All users, in an order from which [`Self::set_user`] restores their precedence.
    pub(crate) fn users_for_snapshot(&self) -> impl Iterator<Item = (&Arc<str>, &User)> {
        let oldest = self.users.sorted().filter(|(name, _)| !self.local_names.is_younger(name));
        oldest.chain(self.local_names.all_younger().filter_map(|name| self.users.get_key_value(name)))
    }

    fn uncount(&mut self, name: &str, user: &User) {
        shape(user).into_iter().for_each(|shape| self.shapes.remove(shape));
        self.credential_bytes -= credential_bytes(user);
        self.user_bytes.charge(name, user_cost(name, user), 0);
    }

    /// Applies a batch atomically. Returns the users that are new or have a new password.
    pub(super) fn set_users(
        &mut self,
        users: &[(Arc<str>, User)],
        replace: bool,
        users_max: usize,
    ) -> Result<UserBatch, Unchanged> {
        if !replace && self.conflicting_users(users).next().is_some() {
            return Err(Unchanged::Exists);
        }
        let added = users.iter().filter(|(name, _)| self.user(name).is_none()).count();
        if self.user_count() + added > users_max {
            return Err(Unchanged::Full);
        }
        let mut changed = Vec::with_capacity(users.len());
        for (name, user) in users {
            let is_repeated = self.user(name).is_some_and(|stored| stored.has_same_password(user));
            if !is_repeated {
                changed.push((Arc::clone(name), user.clone()));
            }
            if !is_repeated || user.scram.is_some() {
                self.set_user(Arc::clone(name), user.clone());
            }
        }
        Ok(changed.into())
    }

    /// The names among `users` that exist with a different password.
    pub fn conflicting_users<'a>(
        &'a self,
        users: &'a [(Arc<str>, User)],
    ) -> impl Iterator<Item = &'a Arc<str>> {
        let conflicts = users
            .iter()
            .filter(|(name, user)| self.user(name).is_some_and(|stored| !stored.has_same_password(user)));
        conflicts.map(|(name, _)| name)
    }

    /// The memory that storing `users` would add, in bytes. A rotation stores each user twice.
    pub fn users_cost(&self, users: &[(Arc<str>, User)], is_rotation: bool) -> usize {
        let cost = |(name, user): &(Arc<str>, User)| match self.user(name).filter(|_| !is_rotation) {
            Some(stored) => credential_bytes(user).saturating_sub(credential_bytes(stored)),
            None => user_cost(name, user),
        };
        users.iter().map(cost).sum()
    }
}

#[cfg(test)]
mod tests {
    use auth::GeneratedPassword;

    use super::*;

    fn user(name: &str) -> (Arc<str>, User) {
        let password = Some(GeneratedPassword::random().unwrap().hash());
        (name.into(), User { password, scram: None })
    }

    #[test]
    fn a_batch_is_atomic_and_idempotent() {
        let mut settings = Settings::default();
        let mut set = |users: &[&(Arc<str>, User)], replace| {
            let users: Vec<_> = users.iter().copied().cloned().collect();
            let changed = settings.set_users(&users, replace, 3);
            let names = |changed: UserBatch| changed.iter().map(|(name, _)| &**name).collect::<String>();
            (changed.map(names), settings.user_count())
        };
        let [a, b, c, d, rotated] = ["a", "b", "c", "d", "b"].map(user);
        assert_eq!(set(&[&a, &b], false), (Ok("ab".into()), 2));
        assert_eq!(set(&[&a, &b], false), (Ok(String::new()), 2), "a retry disconnects nobody");
        assert_eq!(set(&[&c, &rotated], false), (Err(Unchanged::Exists), 2));
        assert_eq!(set(&[&c, &d], false), (Err(Unchanged::Full), 2));
        assert_eq!(set(&[&a, &rotated, &c], true), (Ok("bc".into()), 3));
        assert_eq!(set(&[&b], true), (Ok("b".into()), 3), "rotation works at the limit");
    }

    #[test]
    fn memory_is_predicted_and_released() {
        let mut settings = Settings::default();
        let empty = settings.heap_bytes();
        let users: Vec<_> = (0..100).map(|n| user(&format!("device-{n}"))).collect();
        let cost = settings.users_cost(&users, false);
        settings.set_users(&users, false, USERS_MAX).unwrap();
        assert!(
            (cost - 100..=cost).contains(&(settings.heap_bytes() - empty)) && cost <= 100 * 200,
            "{cost}"
        );
        assert_eq!(settings.users_cost(&[user("device-7")], false), 0, "a full node can rotate passwords");
        settings.set_users(&[user("device-7")], true, USERS_MAX).unwrap();
        users.iter().for_each(|(name, _)| settings.remove_user(name).unwrap());
        assert_eq!(settings.heap_bytes(), empty);
    }

    #[test]
    fn the_oldest_user_with_a_local_name_stays_first_through_changes_and_snapshots() {
        let tenants = |settings: &Settings| -> String {
            let names = settings.login_candidates("ann").into_iter();
            names.map(|(name, _)| name.chars().nth("$tenant/".len()).unwrap_or('-')).collect()
        };
        let mut settings = Settings::default();
        let empty = settings.heap_bytes();
        let mut users: Vec<_> =
            "zbyaxc".chars().map(|tenant| user(&format!("$tenant/{tenant}/ann"))).collect();
        users.extend(["ann", "$tenant/a/$tenant/b/ann"].map(user));
        let cost = settings.users_cost(&users, false);
        settings.set_users(&users, false, USERS_MAX).unwrap();
        assert!(settings.heap_bytes() - empty <= cost);
        settings.set_users(&[user("$tenant/z/ann")], true, USERS_MAX).unwrap();
        assert_eq!(tenants(&settings), "-zbyaxc");
        assert_eq!(settings.login_candidates("$tenant/b/ann"), [users[1].clone()]);

        let mut state = crate::State::default();
        state.cluster.settings = settings;
        let mut snapshot = Vec::new();
        state.freeze().write(&mut snapshot).unwrap();
        let mut settings =
            crate::State::read(&mut snapshot.as_slice(), Arc::default()).unwrap().cluster.settings;
        assert_eq!(tenants(&settings), "-zbyaxc");

        for name in ["$tenant/z/ann", "$tenant/a/ann"] {
            settings.remove_user(name).unwrap();
        }
        settings.set_users(&users, false, USERS_MAX).unwrap();
        assert_eq!(tenants(&settings), "-byxcza");
        users.iter().for_each(|(name, _)| settings.remove_user(name).unwrap());
        assert_eq!(settings.heap_bytes(), empty);
    }
}
