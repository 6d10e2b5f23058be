//! The declared tenants, their own ACL rules, and the quotas of tenants and users.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use auth::Rules;
use mqtt::tenant::{self, Tenant};
use serde::{Deserialize, Serialize};

use super::Settings;
use crate::cow::CowMap;
use crate::limits::{TENANTS_MAX, USER_QUOTAS_MAX};
use crate::outcome::Unchanged;
use crate::sharing::key_of;
use crate::{QuotaKey, QuotaScope, Quotas, Resource};

/// The memory of a typical rule.
pub(crate) const RULE_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantConfig {
    /// For all of the tenant's clients together.
    pub quotas: Quotas,
    /// For each of its users, unless the user has its own.
    pub user_quotas: Quotas,
}

/// Which tokens and certificates are too old for a tenant, because they may be those of a removed one with its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialCutoff {
    /// Unix time.
    pub at_ms: u64,
    /// It also applies to certificates, and to tokens without a date. False for a tenant that an older release has
    /// declared, whose own devices may have such credentials.
    pub is_strict: bool,
}

/// The own rules of each tenant that has set any, and their revision.
pub type TenantRules = BTreeMap<Arc<str>, (Rules, u64)>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Tenants {
    pub(crate) declared: CowMap<TenantConfig>,
    /// How many declared names with capitals have each lowercase form.
    capitalized: CowMap<usize>,
    /// By global user name. The user need not be one of the cluster's.
    pub(crate) user_quotas: CowMap<Quotas>,
    /// See [`Settings::tenant_retired_ms`]. By the hash of the name, so that the name itself is gone.
    pub(crate) retired: Arc<BTreeMap<u64, u64>>,
    /// Of the current or last tenant with a reused or restored name. Keyed like `retired`.
    pub(crate) cutoffs: Arc<BTreeMap<u64, CredentialCutoff>>,
    pub(crate) rules: Arc<TenantRules>,
    /// The sum of their lengths.
    rule_count: usize,
    /// The tenants and users that limit backlog bytes. Without any, a publish need not find out whose backlog it adds to.
    backlog_quotas: usize,
}

impl Tenants {
    pub(super) fn set(&mut self, tenant: &Tenant, config: TenantConfig) -> Result<bool, Unchanged> {
        if self.declared.len() >= TENANTS_MAX && self.declared.get(tenant.name()).is_none() {
            return Err(Unchanged::Full);
        }
        Ok(self.replace_tenant(tenant.name(), Some(config)) != Some(config))
    }

    /// Keeps the credentials of a name's earlier tenants out of the one that was just declared.
    pub(super) fn cut_off_predecessors(&mut self, tenant: &Tenant) {
        let key = key_of(tenant.name());
        if let Some(&at_ms) = self.retired.get(&key) {
            Arc::make_mut(&mut self.cutoffs).insert(key, CredentialCutoff { at_ms, is_strict: true });
        }
    }

    /// See [`Change::RestoreTenant`](super::Change::RestoreTenant). Returns whether the tenant is new.
    pub(super) fn restore(&mut self, tenant: &Tenant, cutoff: CredentialCutoff) -> Result<bool, Unchanged> {
        if self.declared.get(tenant.name()).is_some() {
            return Ok(false);
        }
        let mut closed = TenantConfig::default();
        closed.quotas.connections = Some(0);
        self.set(tenant, closed)?;
        let key = key_of(tenant.name());
        if self.cutoffs.get(&key).is_some_and(|last| *last != cutoff) {
            self.cut_off_predecessors(tenant);
        } else {
            Arc::make_mut(&mut self.cutoffs).insert(key, cutoff);
        }
        Ok(true)
    }

    /// Returns the previous configuration.
    pub(crate) fn replace_tenant(
        &mut self,
        name: &str,
        config: Option<TenantConfig>,
    ) -> Option<TenantConfig> {
        let old = match config {
            Some(config) => self.declared.insert(name.into(), config),
            None => self.declared.remove(name),
        };
        let lowercase = name.to_ascii_lowercase();
        if lowercase != name {
            let others = self.capitalized.remove(&lowercase).unwrap_or(0) - usize::from(old.is_some());
            if let count @ 1.. = others + usize::from(config.is_some()) {
                self.capitalized.insert(lowercase.into(), count);
            }
        }
        let count = |config: Option<TenantConfig>| {
            usize::from(
                config.is_some_and(|config| config.quotas.or(config.user_quotas).backlog_bytes.is_some()),
            )
        };
        self.backlog_quotas = self.backlog_quotas + count(config) - count(old);
        old
    }

    /// Returns the previous quotas.
    pub(crate) fn replace_user(&mut self, user: &Arc<str>, quotas: Option<Quotas>) -> Option<Quotas> {
        let old = match quotas {
            Some(quotas) => self.user_quotas.insert(Arc::clone(user), quotas),
            None => self.user_quotas.remove(user),
        };
        let count = |quotas: Option<Quotas>| usize::from(quotas.is_some_and(|it| it.backlog_bytes.is_some()));
        self.backlog_quotas = self.backlog_quotas + count(quotas) - count(old);
        old
    }

    fn effective_quotas(&self, user: &str) -> Quotas {
        let of_tenant = tenant::split_name(user).and_then(|(name, _)| self.declared.get(name));
        let own = self.user_quotas.get(user).copied().unwrap_or_default();
        of_tenant.map_or(own, |config| own.or(config.user_quotas))
    }

    pub(crate) fn quota(&self, key: QuotaKey<'_>, resource: Resource) -> Option<u64> {
        match key.scope {
            QuotaScope::Tenant => self.declared.get(key.name)?.quotas[resource],
            QuotaScope::User => self.effective_quotas(key.name)[resource],
        }
    }

    pub(super) fn remove(&mut self, tenant: &Tenant) -> Result<(), Unchanged> {
        self.replace_tenant(tenant.name(), None).ok_or(Unchanged::NotFound)?;
        self.replace_rules(tenant.name(), None);
        Ok(())
    }

    /// Records a removal. Beyond twice [`TENANTS_MAX`] names, the oldest that is not in use is forgotten.
    pub(crate) fn retire(&mut self, tenant: &Tenant, at_ms: u64) {
        let retired = Arc::make_mut(&mut self.retired);
        let last_ms = retired.entry(key_of(tenant.name())).or_default();
        *last_ms = at_ms.max(last_ms.saturating_add(1));
        if retired.len() > 2 * TENANTS_MAX {
            let in_use: BTreeSet<u64> = self.declared.sorted().map(|(name, _)| key_of(name)).collect();
            let unused = retired.iter().filter(|(name, _)| !in_use.contains(name));
            if let Some((&oldest, _)) = unused.min_by_key(|(_, at_ms)| **at_ms) {
                retired.remove(&oldest);
                Arc::make_mut(&mut self.cutoffs).remove(&oldest);
            }
        }
    }

    pub(super) fn set_rules(
        &mut self,
        tenant: &Tenant,
        rules: &Rules,
        expected: Option<u64>,
    ) -> Result<(), Unchanged> {
        self.declared.get(tenant.name()).ok_or(Unchanged::NotFound)?;
        let revision = self.rules.get(tenant.name()).map_or(0, |(_, revision)| *revision);
        if expected.is_some_and(|expected| expected != revision) {
            return Err(Unchanged::Conflict);
        }
        self.replace_rules(tenant.name(), Some((rules.clone(), revision + 1)));
        Ok(())
    }

    pub(crate) fn replace_rules(&mut self, tenant: &str, new: Option<(Rules, u64)>) {
        let all = Arc::make_mut(&mut self.rules);
        self.rule_count -= all.remove(tenant).map_or(0, |(old, _)| old.0.len());
        if let Some(new) = new {
            self.rule_count += new.0.0.len();
            all.insert(tenant.into(), new);
        }
    }

    pub(super) fn set_user_quotas(&mut self, user: &Arc<str>, quotas: Quotas) -> Result<bool, Unchanged> {
        if quotas.is_unlimited() {
            return Ok(self.replace_user(user, None).is_some());
        }
        if self.user_quotas.len() >= USER_QUOTAS_MAX && self.user_quotas.get(user).is_none() {
            return Err(Unchanged::Full);
        }
        Ok(self.replace_user(user, Some(quotas)) != Some(quotas))
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.declared.heap_bytes() + self.user_quotas.heap_bytes() + self.rule_count * RULE_BYTES
    }
}

impl Settings {
    pub fn tenant(&self, name: &str) -> Option<&TenantConfig> {
        self.tenants.declared.get(name)
    }

    /// A change replaces the `Arc`, if anybody else holds it.
    pub fn tenant_rules(&self) -> &Arc<TenantRules> {
        &self.tenants.rules
    }

    /// The rules that can grant something to the members of a group: the cluster's, and those of its tenant.
    pub fn rules_for_group(&self, group: &str) -> Rules {
        match tenant::split_name(group).and_then(|(tenant, _)| self.tenants.rules.get(tenant)) {
            Some((own, _)) if own.names_groups() => {
                Rules(self.rules.0.iter().chain(&*own.0).cloned().collect())
            }
            _ => self.rules.clone(),
        }
    }

    /// When the previous tenant of this name was removed, as a Unix time; 0 if there was none. It grows with every removal,
    /// so together with the name it identifies a tenant.
    pub fn tenant_retired_ms(&self, name: &str) -> u64 {
        self.tenants.retired.get(&key_of(name)).copied().unwrap_or(0)
    }

    /// The cutoff for the devices of the declared tenant of this name.
    pub fn credential_cutoff(&self, name: &str) -> CredentialCutoff {
        let lenient = || CredentialCutoff { at_ms: self.tenant_retired_ms(name), is_strict: false };
        self.tenants.cutoffs.get(&key_of(name)).copied().unwrap_or_else(lenient)
    }

    /// Whether a credential that was issued at this Unix time can belong to the declared tenant of this name, rather than to
    /// a removed one.
    pub fn has_tenant_since(&self, name: &str, issued_at_ms: u64) -> bool {
        self.tenant(name).is_some() && self.tenant_retired_ms(name) <= issued_at_ms
    }

    /// Whether a tenant has this lowercase name, but with capitals.
    pub fn has_capitalized_tenant(&self, name: &str) -> bool {
        self.tenants.capitalized.get(name).is_some()
    }

    pub fn tenant_count(&self) -> usize {
        self.tenants.declared.len()
    }

    /// Up to `limit` tenants that follow `after` in a fixed order.
    pub fn tenants(&self, after: Option<&str>, limit: usize) -> Vec<(Arc<str>, TenantConfig)> {
        let page = self.tenants.declared.page(after, limit).into_iter();
        page.map(|(name, config)| (Arc::clone(name), *config)).collect()
    }

    /// The declared tenant of a global name, and the local name.
    pub fn tenant_of<'a>(&self, global: &'a str) -> Option<(&'a str, &'a str)> {
        tenant::split_name(global).filter(|(name, _)| self.tenant(name).is_some())
    }

    /// The quotas that were set for this user alone.
    pub fn user_quotas(&self, user: &str) -> Option<&Quotas> {
        self.tenants.user_quotas.get(user)
    }

    pub fn all_user_quotas(&self) -> impl Iterator<Item = (&Arc<str>, &Quotas)> {
        self.tenants.user_quotas.sorted()
    }

    /// A user's own quotas, and its tenant's defaults for the others.
    pub fn effective_quotas(&self, user: &str) -> Quotas {
        self.tenants.effective_quotas(user)
    }

    /// `None`: unlimited.
    pub fn quota(&self, key: QuotaKey<'_>, resource: Resource) -> Option<u64> {
        self.tenants.quota(key, resource)
    }

    #[inline]
    pub fn has_backlog_quotas(&self) -> bool {
        self.tenants.backlog_quotas > 0
    }

    /// Whether there is any tenant, or any user with quotas.
    pub fn has_quotas(&self) -> bool {
        self.tenant_count() > 0 || self.tenants.user_quotas.len() > 0
    }
}
