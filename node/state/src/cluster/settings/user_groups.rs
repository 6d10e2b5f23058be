//! Groups of users. Every client of a member has the subscriptions of its groups: connected, away, or later.
//!
//! `apply` changes the sessions itself. A change may concern very many clients, so the log remembers the users whose
//! clients are not done, and each tick of the clock continues.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use auth::{SubscriptionTemplate, TemplateValues, prepare};
use mqtt::{Tenant, tenant};
use serde::{Deserialize, Serialize};
use util::heap;

use super::Change;
use super::tenant_bytes::TenantBytes;
use crate::cow::CowMap;
use crate::limits::{
    GROUP_MEMBERS_MAX, GROUP_SUBSCRIPTIONS_MAX, GROUPS_MAX, GROUPS_PER_USER_MAX, MEMBERSHIPS_MAX,
};
use crate::outcome::Unchanged;
use crate::{Cluster, Maker, StoredOptions, Subscription};

/// A group of users as the cluster stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserGroup {
    pub subscriptions: Arc<[SubscriptionTemplate]>,
    /// User names as they were given. Like a name in a rule, each also stands for its normalized form.
    pub members: Arc<BTreeSet<Arc<str>>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct UserGroups {
    all: CowMap<UserGroup>,
    /// The groups of each user, in order.
    of_users: CowMap<Arc<[Arc<str>]>>,
    /// The keys of `of_users` that are not normalized, by their normalized form.
    spellings: CowMap<BTreeSet<Arc<str>>>,
    memberships: usize,
    /// The sum of [`group_cost`] and [`membership_cost`] over all groups and their members.
    bytes: usize,
    /// The part of `bytes` that each tenant is charged.
    tenant_bytes: TenantBytes,
    /// Users whose clients may lack something of their groups, and the cursor into these clients.
    behind: BTreeMap<Arc<str>, Box<str>>,
    /// Users with a session that was refused a subscription of its groups. They are retried when there may be room.
    pub(crate) starved: Arc<BTreeSet<Arc<str>>>,
}

/// The memory of a group without its members.
pub(crate) fn group_cost(name: &str, subscriptions: &[SubscriptionTemplate]) -> usize {
    const GROUP_BYTES: usize = 512;
    const TEMPLATE_BYTES: usize = 24;
    let templates =
        subscriptions.iter().map(|template| TEMPLATE_BYTES + heap::block(template.filter().len()));
    GROUP_BYTES + heap::arc(name.len()) + templates.sum::<usize>()
}

/// The memory of one user's membership in one group.
pub(crate) fn membership_cost(user: &str) -> usize {
    const MEMBERSHIP_BYTES: usize = 128;
    MEMBERSHIP_BYTES + heap::arc(user.len())
}

/// The name that a user has after a login by password, if it differs from `name`.
fn normalized(name: &str) -> Option<Arc<str>> {
    prepare(name).ok().filter(|normal| normal != name).map(Arc::from)
}

impl UserGroups {
    /// Returns whether anything is different now.
    pub(crate) fn change(&mut self, change: &Change) -> Result<bool, Unchanged> {
        match change {
            Change::SetGroup { name, subscriptions } => self.set(name, subscriptions),
            Change::RemoveGroup { name } => {
                let removed = self.all.remove(name).ok_or(Unchanged::NotFound)?;
                self.charge(name, group_cost(name, &removed.subscriptions), 0);
                for user in removed.members.iter() {
                    self.left(name, user);
                    self.fall_behind(user);
                }
                Ok(true)
            }
            Change::SetMembers { group, add, remove } => self.set_members(group, add, remove),
            _ => Ok(false),
        }
    }

    fn set(
        &mut self,
        name: &Arc<str>,
        subscriptions: &Arc<[SubscriptionTemplate]>,
    ) -> Result<bool, Unchanged> {
        if subscriptions.len() > GROUP_SUBSCRIPTIONS_MAX {
            return Err(Unchanged::Full);
        }
        let Some(group) = self.all.get_mut(name) else {
            if self.all.len() >= GROUPS_MAX {
                return Err(Unchanged::Full);
            }
            self.charge(name, 0, group_cost(name, subscriptions));
            let subscriptions = Arc::clone(subscriptions);
            self.all.insert(Arc::clone(name), UserGroup { subscriptions, ..UserGroup::default() });
            return Ok(true);
        };
        if group.subscriptions == *subscriptions {
            return Ok(false);
        }
        let old = std::mem::replace(&mut group.subscriptions, Arc::clone(subscriptions));
        let members = Arc::clone(&group.members);
        self.charge(name, group_cost(name, &old), group_cost(name, subscriptions));
        members.iter().for_each(|user| self.fall_behind(user));
        Ok(true)
    }

    /// Changes all of the members or none.
    fn set_members(&mut self, name: &str, add: &[Arc<str>], remove: &[Arc<str>]) -> Result<bool, Unchanged> {
        let (name, group) = self.all.get_key_value(name).ok_or(Unchanged::NotFound)?;
        let joining: BTreeSet<&Arc<str>> = add.iter().filter(|user| !group.members.contains(*user)).collect();
        let removed: BTreeSet<&Arc<str>> =
            remove.iter().filter(|user| group.members.contains(*user)).collect();
        let is_full = |user: &&Arc<str>| self.of_user(user).len() >= GROUPS_PER_USER_MAX;
        if !joining.is_empty()
            && (group.members.len() + joining.len() > GROUP_MEMBERS_MAX
                || self.memberships + joining.len() > MEMBERSHIPS_MAX
                || joining.iter().any(is_full))
        {
            return Err(Unchanged::Full);
        }
        let (name, changes) = (Arc::clone(name), !joining.is_empty() || !removed.is_empty());
        joining.iter().for_each(|user| self.joined(&name, user));
        removed.iter().for_each(|user| self.left(&name, user));
        joining.iter().chain(&removed).for_each(|user| self.fall_behind(user));
        if let Some(group) = self.all.get_mut(&name).filter(|_| changes) {
            let members = Arc::make_mut(&mut group.members);
            members.extend(joining.into_iter().map(Arc::clone));
            removed.into_iter().for_each(|user| _ = members.remove(user));
        }
        Ok(changes)
    }

    /// Removes a user from all groups, under each spelling of its name.
    pub(crate) fn remove_member(&mut self, user: &Arc<str>) {
        let spellings = self.spellings.get(user).cloned().unwrap_or_default();
        for name in spellings.iter().chain([user]) {
            for group in self.of_users.get(name).cloned().unwrap_or_default().iter() {
                // Only additions can fail.
                let _ = self.set_members(group, &[], std::slice::from_ref(name));
            }
        }
    }

    fn joined(&mut self, name: &Arc<str>, user: &Arc<str>) {
        let mut groups = self.of_user(user).to_vec();
        if let Err(at) = groups.binary_search(name) {
            groups.insert(at, Arc::clone(name));
            self.of_users.insert(Arc::clone(user), groups.into());
            self.memberships += 1;
            self.charge(name, 0, membership_cost(user));
            if let Some(normal) = normalized(user) {
                let mut spellings = self.spellings.remove(&normal).unwrap_or_default();
                spellings.insert(Arc::clone(user));
                self.spellings.insert(normal, spellings);
            }
        }
    }

    fn left(&mut self, name: &str, user: &Arc<str>) {
        let before = self.of_user(user);
        let groups: Vec<Arc<str>> = before.iter().filter(|group| ***group != *name).cloned().collect();
        let ended = before.len() - groups.len();
        self.memberships -= ended;
        self.charge(name, ended * membership_cost(user), 0);
        if groups.is_empty() {
            self.of_users.remove(user);
            if let Some(normal) = normalized(user)
                && let Some(spellings) = self.spellings.get_mut(&normal)
                && spellings.remove(user)
                && spellings.is_empty()
            {
                self.spellings.remove(&normal);
            }
        } else {
            self.of_users.insert(Arc::clone(user), groups.into());
        }
    }

    /// Its clients are looked at again, from the first one on.
    pub(crate) fn fall_behind(&mut self, user: &Arc<str>) {
        self.behind.insert(Arc::clone(user), Box::default());
    }

    /// The user's clients from this cursor on are still to be updated.
    pub(crate) fn resume_at(&mut self, user: Arc<str>, from: Box<str>) {
        self.behind.insert(user, from);
    }

    pub(crate) fn starve(&mut self, user: &Arc<str>) {
        if !self.starved.contains(user) {
            Arc::make_mut(&mut self.starved).insert(Arc::clone(user));
        }
    }

    /// Updates the clients of all starved users again.
    pub(crate) fn retry_starved(&mut self) {
        std::mem::take(&mut self.starved).iter().for_each(|user| self.fall_behind(user));
    }

    /// Updates the clients of users that become members once [`Cluster::normalizes_member_names`].
    pub(crate) fn follow_normalized_names(&mut self) {
        self.behind.extend(self.spellings.sorted().map(|(user, _)| (Arc::clone(user), Box::default())));
    }

    fn of_user(&self, user: &str) -> &[Arc<str>] {
        self.of_users.get(user).map_or(&[], |groups| groups)
    }

    pub(crate) fn all(&self) -> &CowMap<UserGroup> {
        &self.all
    }

    /// One of a group's costs is `after` instead of `before`.
    fn charge(&mut self, group: &str, before: usize, after: usize) {
        self.bytes = self.bytes + after - before;
        self.tenant_bytes.charge(group, before, after);
    }

    pub(crate) fn tenant_bytes(&self, tenant: &str) -> usize {
        self.tenant_bytes.get(tenant)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn behind(&self) -> &BTreeMap<Arc<str>, Box<str>> {
        &self.behind
    }

    /// Stores a group of a snapshot.
    pub(crate) fn restore(&mut self, name: &Arc<str>, group: UserGroup) {
        self.charge(name, 0, group_cost(name, &group.subscriptions));
        group.members.iter().for_each(|user| self.joined(name, user));
        self.all.insert(Arc::clone(name), group);
    }

    pub(crate) fn restore_behind(&mut self, behind: BTreeMap<Arc<str>, Box<str>>) {
        self.behind = behind;
    }

    pub(crate) fn has_users_behind(&self) -> bool {
        !self.behind.is_empty()
    }
}

impl Cluster {
    /// Takes the next user whose clients may lack subscriptions of its groups, and the cursor into these clients.
    pub(crate) fn next_user_behind(&mut self) -> Option<(Arc<str>, Box<str>)> {
        let (user, from) = self.settings.groups.behind.pop_first()?;
        if from.is_empty() && self.settings.groups.starved.contains(&user) {
            Arc::make_mut(&mut self.settings.groups.starved).remove(&user);
        }
        if self.normalizes_member_names()
            && from.is_empty()
            && let Some(normal) = normalized(&user)
        {
            self.settings.groups.fall_behind(&normal);
        }
        Some((user, from))
    }

    /// The subscriptions that a client gets from the groups of its user, each filter once. `skipped` is told of those
    /// that do not suit it.
    pub fn group_subscriptions(
        &self,
        user: &str,
        client_id: &str,
        device: &str,
        mut skipped: impl FnMut(&SubscriptionTemplate, String),
    ) -> Vec<Subscription> {
        let groups = &self.settings.groups;
        let mut found: BTreeMap<Box<str>, Subscription> = BTreeMap::new();
        let tenant_of = |name| tenant::split_name(name).map(|(tenant, _)| tenant);
        let names = self.groups_of(user);
        for name in names.iter() {
            // No older release has such group names, so they are mounted even while their tenant is being removed.
            let tenant: Option<Tenant> = tenant_of(name).and_then(|tenant| tenant.parse().ok());
            let is_same_tenant = match &tenant {
                Some(tenant) => tenant_of(user) == Some(tenant.name()),
                None => self.settings.tenant_of(user).is_none(),
            };
            if !is_same_tenant {
                continue;
            }
            let values = TemplateValues {
                tenant: tenant.as_ref(),
                client_id,
                username: Some(user),
                device: Some(device),
                group: Some(name),
                ..TemplateValues::default()
            };
            for template in groups.all.get(name).into_iter().flat_map(|group| group.subscriptions.iter()) {
                match template.fill(&values) {
                    Ok(filter) => {
                        let options = StoredOptions::new(template.options, Maker::Group);
                        let subscription = Subscription { filter: filter.clone(), options, id: 0 };
                        found.entry(filter).or_insert(subscription);
                    }
                    Err(why) => skipped(template, why.to_string()),
                }
            }
        }
        found.into_values().collect()
    }

    /// Whether the user is a member of any group.
    pub fn has_groups(&self, user: &str) -> bool {
        !self.groups_of(user).is_empty()
    }

    /// Whether the user is a member of the group.
    pub fn is_member(&self, user: &str, group: &str) -> bool {
        self.groups_of(user).binary_search_by(|known| (**known).cmp(group)).is_ok()
    }

    /// The names of the user's groups, in order.
    pub fn groups_of(&self, user: &str) -> Cow<'_, [Arc<str>]> {
        let groups = &self.settings.groups;
        match groups.spellings.get(user) {
            Some(spellings) if self.normalizes_member_names() => {
                let names = spellings.iter().map(|name| &**name).chain([user]);
                let all: BTreeSet<&Arc<str>> = names.flat_map(|name| groups.of_user(name)).collect();
                all.into_iter().cloned().collect()
            }
            _ => groups.of_user(user).into(),
        }
    }
}
