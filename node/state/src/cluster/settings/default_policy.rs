//! What applies where no ACL rule matches. It only ever tightens, so that removing something grants nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Change, Settings};
use crate::{Cluster, NodeId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultPolicy {
    /// The cluster has had a user, an authenticator or an allow rule.
    pub is_closed: bool,
    pub has_had_users: bool,
    /// The tenants whose own list has had an allow rule.
    pub allowlists: Arc<BTreeSet<Arc<str>>>,
    /// Present from the upgrade to 0.5 until the leader has converted the ACL, for which it needs each node's report.
    pub upgrade: Option<BTreeMap<NodeId, AccessReport>>,
}

/// The strongest kind of authenticator in a node's configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Authentication {
    #[default]
    None,
    Certificates,
    /// `auth.required`, a users file or a backend.
    Logins,
}

/// What only a node knows about the access that its clients had before the upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessReport {
    pub authentication: Authentication,
    pub workers: Vec<KnownWorker>,
}

/// A client that has worked on a queue. Names are global.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownWorker {
    pub queue: Arc<str>,
    pub client: Arc<str>,
    pub user: Option<Arc<str>>,
    pub common_name: Option<Arc<str>>,
    pub address: Option<IpAddr>,
    /// From a token, a callback or a database.
    pub has_own_rules: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefaultPolicyChange {
    /// A node has an authenticator.
    Close,
    Report {
        node: NodeId,
        report: AccessReport,
    },
    /// The ACL has been converted.
    FinishUpgrade,
}

impl DefaultPolicy {
    /// Returns whether decisions may differ now.
    pub(super) fn change(&mut self, change: &DefaultPolicyChange) -> bool {
        match change {
            DefaultPolicyChange::Close => !std::mem::replace(&mut self.is_closed, true),
            DefaultPolicyChange::Report { node, report } => {
                if let Some(reports) = &mut self.upgrade {
                    reports.insert(*node, report.clone());
                    self.is_closed |= report.authentication == Authentication::Logins;
                }
                self.upgrade.is_some()
            }
            DefaultPolicyChange::FinishUpgrade => {
                let Some(reports) = self.upgrade.take() else { return false };
                self.is_closed |=
                    reports.values().any(|report| report.authentication != Authentication::None);
                true
            }
        }
    }
}

impl Settings {
    pub fn default_policy(&self) -> &DefaultPolicy {
        &self.default_policy
    }

    fn remember_users_and_rules(&mut self) {
        let policy = &mut self.default_policy;
        policy.has_had_users |= self.users.len() > 0;
        // An inherited allow rule may be an exception in a denylist, which the upgrade keeps open.
        policy.is_closed = policy.is_closed
            || policy.has_had_users
            || policy.upgrade.is_none() && self.rules.grants_topics();
    }

    fn remember_allowlist(&mut self, tenant: &str) {
        if let Some((name, (rules, _))) = self.tenants.rules.get_key_value(tenant)
            && rules.grants_topics()
            && !self.default_policy.allowlists.contains(name)
        {
            Arc::make_mut(&mut self.default_policy.allowlists).insert(Arc::clone(name));
        }
    }
}

impl Cluster {
    /// Whether the ACL was written for release 0.4 or earlier, and has not been converted yet.
    pub fn has_inherited_acl(&self) -> bool {
        self.settings.default_policy.upgrade.is_some()
            || self.feature_level > 0 && !self.keeps_topics_closed()
    }

    /// The reports for the conversion of the ACL, once every live node has sent its own.
    pub fn access_reports(&self) -> Option<impl Iterator<Item = &AccessReport>> {
        let reports = self.settings.default_policy.upgrade.as_ref()?;
        self.nodes.live().all(|(node, ..)| reports.contains_key(&node)).then(|| reports.values())
    }

    /// Call this when the cluster reaches [`Self::keeps_topics_closed`].
    pub(crate) fn begin_default_policy(&mut self, is_upgrade: bool) {
        let settings = &mut self.settings;
        settings.default_policy.upgrade = is_upgrade.then(BTreeMap::new);
        settings.remember_users_and_rules();
        Arc::clone(settings.tenant_rules()).keys().for_each(|tenant| settings.remember_allowlist(tenant));
    }

    /// Call this after every change of the settings.
    pub(crate) fn tighten_default_policy(&mut self, change: &Change) {
        if !self.keeps_topics_closed() {
            return;
        }
        self.settings.remember_users_and_rules();
        if let Change::SetTenantRules { tenant, .. } = change {
            self.settings.remember_allowlist(tenant.name());
        }
    }
}
