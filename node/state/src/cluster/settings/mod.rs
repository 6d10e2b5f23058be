//! What operators set for the whole cluster: users, their groups, rules, bans, API keys and flows.

pub(crate) mod apply_locks;
pub(crate) mod default_policy;
pub(crate) mod flows;
mod former;
mod local_names;
mod rotation;
pub(crate) mod schemas;
pub(crate) mod scoped;
mod tenant_bytes;
pub(crate) mod tenants;
#[cfg(test)]
mod tests;
pub(crate) mod user_groups;
pub(crate) mod users;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use auth::scram::Shapes;
use auth::{Banned, Network, Role, Rules, SecretHash, SubscriptionTemplate, TopicScope, User};
use mqtt::Tenant;
use serde::{Deserialize, Serialize};

use self::apply_locks::{ApplyLocks, LockAction};
use self::default_policy::{DefaultPolicy, DefaultPolicyChange};
use self::flows::{Flow, Flows};
use self::former::Former;
use self::local_names::LocalNames;
use self::rotation::PreviousCredentials;
use self::schemas::Schemas;
use self::scoped::GroupChange;
use self::tenant_bytes::TenantBytes;
use self::tenants::{CredentialCutoff, TenantConfig, Tenants};
use self::user_groups::{UserGroup, UserGroups};
use self::users::UserBatch;
use crate::cow::CowMap;
use crate::limits::{API_KEYS_MAX, BANS_LIFTED_PER_TICK, BANS_MAX, RULES_MAX, USERS_MAX};
use crate::outcome::Unchanged;
use crate::{Holding, Quotas};

/// How long a ban lasts, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    pub reason: Box<str>,
    /// By the replicated clock, milliseconds; `None`: until it is lifted.
    pub until_ms: Option<u64>,
}

/// An API key. An expired one stays until it is removed, or a new key needs its slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKey {
    pub role: Role,
    pub hash: SecretHash,
    /// By the replicated clock, milliseconds; `None`: until it is removed.
    pub until_ms: Option<u64>,
    /// `None`: all topics.
    #[serde(skip)]
    pub scope: Option<TopicScope>,
    /// `None`: the whole cluster.
    #[serde(skip)]
    pub tenant: Option<Tenant>,
}

impl ApiKey {
    pub fn is_over(&self, clock_ms: u64) -> bool {
        self.until_ms.is_some_and(|until_ms| until_ms <= clock_ms)
    }
}

/// One change of the settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds or replaces a user.
    SetUser {
        name: Arc<str>,
        user: User,
    },
    /// Removes a user with its sessions, memberships, quotas and delayed messages.
    RemoveUser {
        name: Arc<str>,
        /// Removes only the credentials, because another authenticator takes the name over.
        keeps_sessions: bool,
    },
    /// Replaces all rules; with `expected`, only if that is their revision.
    SetRules {
        rules: Rules,
        expected: Option<u64>,
    },
    DefaultPolicy {
        change: DefaultPolicyChange,
    },
    /// `for_ms`: `None`: until it is lifted.
    Ban {
        banned: Banned,
        reason: Box<str>,
        for_ms: Option<u64>,
    },
    LiftBan {
        banned: Banned,
    },
    /// `for_ms`: `None`: until it is removed.
    AddApiKey {
        name: Arc<str>,
        role: Role,
        hash: SecretHash,
        for_ms: Option<u64>,
        /// `None`: all topics. Local to the `tenant`, if any.
        scope: Option<TopicScope>,
        /// A declared tenant. `None`: the whole cluster.
        tenant: Option<Tenant>,
    },
    RemoveApiKey {
        name: Arc<str>,
    },
    /// Replaces the user's verifier by another one of the same password; the user's clients stay connected. Changes
    /// nothing if the user has another password than `user` by now.
    RenewVerifier {
        name: Arc<str>,
        user: User,
    },
    /// Adds or replaces a flow. `text`: its definition, which the state does not read. With `expected`, only if that is
    /// its revision; 0: only if there is none of this name.
    SetFlow {
        name: Arc<str>,
        text: Arc<str>,
        expected: Option<u64>,
    },
    RemoveFlow {
        name: Arc<str>,
    },
    /// Adds a group of users, or replaces its subscriptions.
    SetGroup {
        name: Arc<str>,
        subscriptions: Arc<[SubscriptionTemplate]>,
    },
    RemoveGroup {
        name: Arc<str>,
    },
    /// Users join and leave a group.
    SetMembers {
        group: Arc<str>,
        add: Vec<Arc<str>>,
        remove: Vec<Arc<str>>,
    },
    /// Changes a group only if it is within `scope` when this
    /// is applied: its subscriptions or the rules may have changed since the proposer checked them.
    ScopedGroup {
        name: Arc<str>,
        scope: TopicScope,
        change: GroupChange,
    },
    /// Adds users, all or none. Without `replace`, fails if one exists with a different password. Idempotent.
    SetUsers {
        users: UserBatch,
        replace: bool,
    },
    /// Adds or replaces users, all or none. Their previous credentials stay valid for `grace_ms`.
    RotateUsers {
        users: UserBatch,
        grace_ms: u64,
    },
    /// Declares a tenant, or replaces its quotas.
    SetTenant {
        tenant: Tenant,
        config: TenantConfig,
    },
    /// Declares a removed tenant again, closed to clients, so that its own credentials stay valid. If another tenant has had
    /// the name since, it is declared as a new one. Does nothing if the tenant exists.
    RestoreTenant {
        tenant: Tenant,
        /// What it had before its removal.
        cutoff: CredentialCutoff,
    },
    RemoveTenant {
        tenant: Tenant,
        /// The proposer's wall clock; 0 in commands of release 0.2.
        at_ms: u64,
    },
    /// As `SetRules`, for a tenant's own rules.
    SetTenantRules {
        tenant: Tenant,
        rules: Rules,
        expected: Option<u64>,
    },
    /// `user` is a global name. Unlimited quotas remove the entry.
    SetUserQuotas {
        user: Arc<str>,
        quotas: Quotas,
    },
    /// Without `replace`, fails if a different schema has the name.
    SetSchema {
        name: Arc<str>,
        descriptor_set: Arc<[u8]>,
        replace: bool,
    },
    RemoveSchema {
        name: Arc<str>,
    },
    /// Changes the lock of `rookery apply` for a tenant, or for the cluster.
    ApplyLock {
        tenant: Option<Tenant>,
        run: Arc<str>,
        action: LockAction,
    },
}

/// Users, their groups, rules, bans, keys and flows.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub(crate) users: CowMap<User>,
    pub(crate) previous: PreviousCredentials,
    pub(crate) former: Former,
    local_names: LocalNames,
    /// Of the users' verifiers.
    shapes: Shapes,
    /// Memory of the users' hashes and verifiers.
    credential_bytes: usize,
    /// Memory of each tenant's users.
    pub(crate) user_bytes: TenantBytes,
    rules: Rules,
    /// Of the rules: how often they have been replaced.
    revision: u64,
    pub(crate) default_policy: DefaultPolicy,
    pub(crate) bans: CowMap<Ban>,
    /// Bans that older releases stored under a name that is not in its canonical form: (canonical key, stored
    /// key).
    other_forms: BTreeSet<(Arc<str>, Arc<str>)>,
    /// When temporary bans end.
    ends: BTreeSet<(u64, Arc<str>)>,
    /// Prefix lengths of banned networks, with the number of bans that have each.
    prefixes: Vec<(Prefix, usize)>,
    pub(crate) api_keys: CowMap<ApiKey>,
    pub(crate) flows: Flows,
    schemas: Arc<Schemas>,
    pub(crate) groups: UserGroups,
    pub(crate) tenants: Tenants,
    pub(crate) apply_locks: ApplyLocks,
    /// Removed users whose sessions the leader's sweeps have yet to end.
    pub(crate) removed_users: Arc<BTreeSet<Arc<str>>>,
}

type Prefix = (bool, u8);

fn prefix(network: &Network) -> Prefix {
    (network.is_ipv4(), network.prefix_bits())
}

/// The key of a ban.
fn key(banned: &Banned) -> String {
    banned.to_string()
}

/// The reverse of [`key`].
fn banned(key: &str) -> Option<Banned> {
    Banned::try_from(key.to_owned()).ok()
}

impl Settings {
    /// See [`State::holdings`](crate::State::holdings).
    pub(crate) fn holdings(&self) -> impl Iterator<Item = Holding> {
        // No `..`: a new field does not compile until it is counted here, or explained.
        let Self {
            users,
            groups,
            rules,
            bans,
            api_keys,
            flows,
            schemas,
            tenants,
            // A record of what there was.
            default_policy: _,
            // Transient.
            apply_locks: _,
            removed_users: _,
            // Removed with their users.
            previous: _,
            // Removed with the last user of their name.
            former: _,
            // Derived from these.
            local_names: _,
            shapes: _,
            credential_bytes: _,
            user_bytes: _,
            revision: _,
            other_forms: _,
            ends: _,
            prefixes: _,
        } = self;
        [
            Holding::new(users.len(), "user"),
            Holding::new(groups.all().len(), "group"),
            Holding::new(rules.0.len(), "rule"),
            Holding::new(bans.len(), "ban"),
            Holding::new(api_keys.len(), "API key"),
            Holding::new(flows.all().len(), "flow"),
            Holding::new(schemas.len(), "schema"),
            Holding::new(tenants.declared.len(), "tenant"),
            Holding::new(tenants.user_quotas.len(), "user quota"),
        ]
        .into_iter()
    }

    /// The part of the [tenant registry](crate::machine::tenant_registry) that needs private fields.
    pub(crate) fn forget_tenant(&mut self, tenant: &Tenant, at_ms: u64) {
        let Self {
            tenants,
            apply_locks,
            default_policy,
            // Items.
            users: _,
            groups: _,
            rules: _,
            bans: _,
            api_keys: _,
            flows: _,
            // Removed with their users.
            previous: _,
            // Ends with their sessions.
            removed_users: _,
            // Removed with the last user of their name.
            former: _,
            // Derived from these.
            local_names: _,
            shapes: _,
            credential_bytes: _,
            user_bytes: _,
            revision: _,
            other_forms: _,
            ends: _,
            prefixes: _,
            // The operator's.
            schemas: _,
        } = self;
        tenants.retire(tenant, at_ms);
        apply_locks.remove_tenant(tenant);
        if default_policy.allowlists.contains(tenant.name()) {
            Arc::make_mut(&mut default_policy.allowlists).remove(tenant.name());
        }
    }

    /// A rough estimate of the memory.
    pub(crate) fn heap_bytes(&self) -> usize {
        /// The hash of a key, the reason of a ban, or the patterns of a rule.
        const ITEM_BYTES: usize = 192;
        let Self { users, bans, api_keys, rules, groups, .. } = self;
        let items = bans.len() + api_keys.len() + rules.0.len();
        users.heap_bytes()
            + self.credential_bytes
            + self.previous.heap_bytes()
            + self.former.heap_bytes()
            + self.local_names.heap_bytes()
            + bans.heap_bytes()
            + api_keys.heap_bytes()
            + items * ITEM_BYTES
            + groups.heap_bytes()
            + self.flows.heap_bytes()
            + self.tenants.heap_bytes()
            + self.schema_bytes()
    }

    /// Makes a change; returns whether anything is different now.
    pub(crate) fn change(&mut self, change: &Change, clock_ms: u64) -> Result<bool, Unchanged> {
        match change {
            Change::SetUser { name, user } => match self.users.get(name) {
                Some(before) if before == user => return Ok(false),
                None if self.users.len() >= USERS_MAX => return Err(Unchanged::Full),
                _ => self.set_user(Arc::clone(name), user.clone()),
            },
            Change::SetUsers { users, replace } => {
                return Ok(!self.set_users(users, *replace, USERS_MAX)?.is_empty());
            }
            Change::RotateUsers { users, grace_ms } => {
                self.rotate_users(users, clock_ms.saturating_add(*grace_ms))?
            }
            Change::RemoveUser { name, .. } => self.remove_user(name)?,
            Change::RenewVerifier { name, user } => {
                let before = self.users.get(name).ok_or(Unchanged::NotFound)?;
                // A new salt would lock out the previous password's SCRAM clients.
                if before.password != user.password
                    || before == user
                    || self.previous_credentials(name).is_some()
                {
                    return Ok(false);
                }
                self.set_user(Arc::clone(name), user.clone());
            }
            Change::SetRules { rules, expected } => {
                if expected.is_some_and(|expected| expected != self.revision) {
                    return Err(Unchanged::Conflict);
                }
                if rules.0.len() > RULES_MAX {
                    return Err(Unchanged::Full);
                }
                self.set_rules(rules.clone(), self.revision + 1);
            }
            Change::DefaultPolicy { change } => return Ok(self.default_policy.change(change)),
            Change::Ban { banned, reason, for_ms } => {
                if self.bans.len() >= BANS_MAX && self.bans.get(&key(banned)).is_none() {
                    return Err(Unchanged::Full);
                }
                let until_ms = for_ms.map(|for_ms| clock_ms.saturating_add(for_ms));
                self.ban(banned, Ban { reason: reason.clone(), until_ms });
            }
            Change::LiftBan { banned } => {
                if !self.lift(&key(banned)) {
                    return Err(Unchanged::NotFound);
                }
            }
            Change::AddApiKey { name, role, hash, for_ms, scope, tenant } => {
                let key = ApiKey {
                    role: *role,
                    hash: hash.clone(),
                    until_ms: for_ms.map(|for_ms| clock_ms.saturating_add(for_ms)),
                    scope: scope.clone(),
                    tenant: tenant.clone(),
                };
                self.add_api_key(name, key)?;
            }
            Change::RemoveApiKey { name } => {
                self.api_keys.remove(name).ok_or(Unchanged::NotFound)?;
            }
            Change::SetFlow { name, text, expected } => return self.flows.set(name, text, *expected),
            Change::RemoveFlow { name } => self.flows.remove(name)?,
            Change::SetSchema { name, descriptor_set, replace } => {
                return self.set_schema(name, descriptor_set, *replace);
            }
            Change::RemoveSchema { name } => self.remove_schema(name)?,
            Change::ApplyLock { tenant, run, action } => {
                if tenant.as_ref().is_some_and(|tenant| self.tenant(tenant.name()).is_none()) {
                    return Err(Unchanged::NotFound);
                }
                self.apply_locks.change(tenant.as_ref(), run, *action, clock_ms)?;
                // No node has to react to it.
                return Ok(false);
            }
            Change::SetTenant { tenant, config } => return self.tenants.set(tenant, *config),
            Change::RestoreTenant { tenant, cutoff } => return self.tenants.restore(tenant, *cutoff),
            // A key must never outlive its tenant: it would be valid for the next one of that name.
            Change::RemoveTenant { tenant, .. }
                if self.api_keys.sorted().any(|(_, key)| key.tenant.as_ref() == Some(tenant)) =>
            {
                return Err(Unchanged::Conflict);
            }
            Change::RemoveTenant { tenant, .. } => self.tenants.remove(tenant)?,
            Change::SetTenantRules { tenant, rules, expected } => {
                self.tenants.set_rules(tenant, rules, *expected)?
            }
            Change::SetUserQuotas { user, quotas } => return self.tenants.set_user_quotas(user, *quotas),
            Change::SetGroup { .. } | Change::RemoveGroup { .. } | Change::SetMembers { .. } => {
                return self.groups.change(change);
            }
            Change::ScopedGroup { name, scope, change } => {
                change.check(name, scope, self).map_err(|_| Unchanged::Conflict)?;
                return self.groups.change(&change.clone().of(Arc::clone(name), None));
            }
        }
        Ok(true)
    }

    fn add_api_key(&mut self, name: &Arc<str>, key: ApiKey) -> Result<(), Unchanged> {
        if key.tenant.as_ref().is_some_and(|tenant| self.tenant(tenant.name()).is_none()) {
            return Err(Unchanged::NotFound);
        }
        if self.api_keys.get(name).is_some() {
            return Err(Unchanged::Exists);
        }
        if self.api_keys.len() >= API_KEYS_MAX {
            return Err(Unchanged::Full);
        }
        self.api_keys.insert(Arc::clone(name), key);
        Ok(())
    }

    /// Removes the key that expired first, if any has expired.
    fn evict_expired_api_key(&mut self, clock_ms: u64) {
        let expired = self.api_keys.sorted().filter(|(_, key)| key.is_over(clock_ms));
        let oldest = expired.min_by_key(|(_, key)| key.until_ms).map(|(name, _)| Arc::clone(name));
        if let Some(name) = oldest {
            self.api_keys.remove(&name);
        }
    }

    pub(crate) fn set_rules(&mut self, rules: Rules, revision: u64) {
        (self.rules, self.revision) = (rules, revision);
    }

    pub(crate) fn ban(&mut self, banned: &Banned, ban: Ban) {
        let key: Arc<str> = key(banned).into();
        self.lift(&key);
        if let Some(until_ms) = ban.until_ms {
            self.ends.insert((until_ms, Arc::clone(&key)));
        }
        let canonical = self::key(&banned.canonical());
        if canonical != *key {
            self.other_forms.insert((canonical.into(), Arc::clone(&key)));
        }
        if let Banned::Network(network) = banned {
            let prefix = prefix(network);
            match self.prefixes.iter_mut().find(|(known, _)| *known == prefix) {
                Some((_, count)) => *count += 1,
                None => self.prefixes.push((prefix, 1)),
            }
        }
        self.bans.insert(key, ban);
    }

    fn lift(&mut self, key: &str) -> bool {
        let Some(ban) = self.bans.remove(key) else { return false };
        if let Some(until_ms) = ban.until_ms {
            self.ends.remove(&(until_ms, key.into()));
        }
        let banned = banned(key);
        if let Some(banned) = &banned {
            self.other_forms.remove(&(self::key(&banned.canonical()).into(), key.into()));
        }
        if let Some(Banned::Network(network)) = banned {
            let prefix = prefix(&network);
            self.prefixes.iter_mut().filter(|(known, _)| *known == prefix).for_each(|(_, count)| *count -= 1);
            self.prefixes.retain(|(_, count)| *count > 0);
        }
        true
    }

    /// Removes expired bans, a bounded number of them. The others have no effect any more.
    pub(crate) fn expire(&mut self, clock_ms: u64) {
        for _ in 0..BANS_LIFTED_PER_TICK {
            match self.ends.first() {
                Some((until_ms, key)) if *until_ms <= clock_ms => {
                    let key = Arc::clone(key);
                    self.lift(&key);
                }
                _ => return,
            }
        }
    }

    /// Whether a ban, an API key or a grace period ends between these times, or group members still lack subscriptions.
    pub(crate) fn has_due_work(&self, from_ms: u64, to_ms: u64) -> bool {
        self.ends.first().is_some_and(|(until_ms, _)| *until_ms <= to_ms)
            || self.api_keys.sorted().any(|(_, key)| key.is_over(to_ms) && !key.is_over(from_ms))
            || self.groups.has_users_behind()
            || self.previous.due(to_ms).next().is_some()
    }

    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// The shapes of all users' verifiers.
    pub fn verifier_shapes(&self) -> Shapes {
        self.shapes.clone()
    }

    pub fn user_count(&self) -> usize {
        self.users.len()
    }

    /// Up to `limit` users that follow `after` in a fixed order.
    pub fn users(&self, after: Option<&str>, limit: usize) -> Vec<(Arc<str>, User)> {
        let page = self.users.page(after, limit).into_iter();
        page.map(|(name, user)| (Arc::clone(name), user.clone())).collect()
    }

    pub fn api_key_count(&self) -> usize {
        self.api_keys.len()
    }

    /// The API key with this secret, even if it has expired.
    pub fn find_api_key(&self, secret: &SecretHash) -> Option<(&Arc<str>, &ApiKey)> {
        let keys = &self.api_keys;
        (0..CowMap::<ApiKey>::shards())
            .flat_map(|shard| keys.shard(shard))
            .find(|(_, key)| key.hash.is(secret))
    }

    /// Up to `limit` keys that follow `after` in a fixed order.
    pub fn api_keys(&self, after: Option<&str>, limit: usize) -> Vec<(Arc<str>, ApiKey)> {
        let page = self.api_keys.page(after, limit).into_iter();
        page.map(|(name, key)| (Arc::clone(name), key.clone())).collect()
    }

    pub fn flow(&self, name: &str) -> Option<&Flow> {
        self.flows.all().get(name)
    }

    pub fn flow_count(&self) -> usize {
        self.flows.all().len()
    }

    /// Up to `limit` flows that follow `after` in a fixed order.
    pub fn flows(&self, after: Option<&str>, limit: usize) -> Vec<(Arc<str>, Flow)> {
        let page = self.flows.all().page(after, limit).into_iter();
        page.map(|(name, flow)| (Arc::clone(name), flow.clone())).collect()
    }

    /// How often flows or their schemas have been changed. Those with a higher [`Flow::revision`] than this was before were set since
    /// then.
    pub fn flows_revision(&self) -> u64 {
        self.flows.revision()
    }

    pub fn user_group_count(&self) -> usize {
        self.groups.all().len()
    }

    pub fn user_group(&self, name: &str) -> Option<&UserGroup> {
        self.groups.all().get(name)
    }

    /// Up to `limit` groups that follow `after` in a fixed order.
    pub fn user_groups(&self, after: Option<&str>, limit: usize) -> Vec<(Arc<str>, UserGroup)> {
        let page = self.groups.all().page(after, limit).into_iter();
        page.map(|(name, group)| (Arc::clone(name), group.clone())).collect()
    }

    /// The rules, and how often they have been replaced.
    pub fn rules(&self) -> (&Rules, u64) {
        (&self.rules, self.revision)
    }

    /// Up to `limit` bans that follow `after` in a fixed order, expired ones included.
    pub fn bans(&self, after: Option<&Banned>, limit: usize) -> Vec<(Banned, Ban)> {
        let after = after.map(key);
        let page = self.bans.page(after.as_deref(), limit).into_iter();
        page.filter_map(|(key, ban)| Some((banned(key)?, ban.clone()))).collect()
    }

    pub fn find_ban(&self, banned: &Banned) -> Option<&Ban> {
        self.bans.get(&key(banned))
    }

    fn is_in_force(&self, banned: &Banned, clock_ms: u64) -> bool {
        self.is_key_in_force(&key(banned), clock_ms)
    }

    fn is_key_in_force(&self, key: &str, clock_ms: u64) -> bool {
        self.bans.get(key).is_some_and(|ban| ban.until_ms.is_none_or(|until_ms| until_ms > clock_ms))
    }

    /// Whether the address is in a banned network.
    pub(crate) fn is_address_banned(&self, address: IpAddr, clock_ms: u64) -> bool {
        let address = address.to_canonical();
        let lengths = self.prefixes.iter().filter(|((is_ipv4, _), _)| *is_ipv4 == address.is_ipv4());
        let mut networks = lengths.filter_map(|((_, length), _)| Network::of(address, *length));
        networks.any(|network| self.is_in_force(&Banned::Network(network), clock_ms))
    }

    /// Whether a name is banned, in whatever Unicode form it is written.
    fn is_name_banned(&self, kind: fn(Arc<str>) -> Banned, name: &str, clock_ms: u64) -> bool {
        let banned = kind(name.into());
        if self.is_in_force(&banned, clock_ms) {
            return true;
        }
        if name.is_ascii() && self.other_forms.is_empty() {
            return false;
        }
        let canonical: Arc<str> = key(&banned.canonical()).into();
        let others = self.other_forms.range((Arc::clone(&canonical), "".into())..);
        let mut others = others.take_while(|(form, _)| *form == canonical);
        self.is_key_in_force(&canonical, clock_ms)
            || others.any(|(_, kept)| self.is_key_in_force(kept, clock_ms))
    }

    /// Whether the client id, the user or the address is banned.
    pub(crate) fn is_banned(
        &self,
        client: &str,
        user: Option<&str>,
        address: Option<IpAddr>,
        clock_ms: u64,
    ) -> bool {
        self.bans.len() > 0
            && (self.is_name_banned(Banned::Client, client, clock_ms)
                || user.is_some_and(|user| self.is_name_banned(Banned::User, user, clock_ms))
                || address.is_some_and(|address| self.is_address_banned(address, clock_ms)))
    }
}
