//! The rules in force on this node, and the users that the cluster stores.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::scram::Shapes;
use auth::{Ask, Directory, Effect, Rule, RuleIndex, Rules, Subject, User};
use mqtt::Tenant;
use state::{Authentication, Change, Command, State, TenantRules};

use super::Acl;
use crate::log::Proposal;

/// What a node's configuration says about permissions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Permissions {
    pub authentication: Authentication,
    /// Built-in users are not among the authenticators.
    pub ignores_users: bool,
}

/// What decides what clients may do.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    pub rules: Rules,
    pub(super) index: Arc<RuleIndex>,
    pub rules_revision: u64,
    pub tenant_rules: Arc<TenantRules>,
    /// The cluster has users, so that clients can authenticate.
    pub has_users: bool,
    /// See [`state::DefaultPolicy`].
    pub has_had_users: bool,
    is_closed: bool,
    allowlists: Arc<BTreeSet<Arc<str>>>,
    /// See [`state::Cluster::has_inherited_acl`].
    pub(super) is_inherited: bool,
    /// The rules alone close the topics.
    is_allowlist: bool,
    pub looks_at_addresses: bool,
    /// Some rule depends on the groups of the user.
    pub names_groups: bool,
    /// From this node's configuration.
    pub permissions: Permissions,
}

impl Policy {
    /// The policy of `state`, with this one's permissions.
    pub(super) fn following(&self, state: &State) -> Self {
        let settings = state.settings();
        let ((rules, rules_revision), default) = (settings.rules(), settings.default_policy());
        let is_indexed = Arc::ptr_eq(&rules.0, &self.rules.0);
        let index = if is_indexed { self.index.clone() } else { Arc::new(RuleIndex::new(rules)) };
        let is_inherited = state.cluster().has_inherited_acl();
        Self {
            has_users: settings.user_count() > 0,
            has_had_users: default.has_had_users,
            is_closed: default.is_closed,
            allowlists: default.allowlists.clone(),
            is_inherited,
            is_allowlist: if is_inherited { !index.is_denylist() } else { rules.grants_topics() },
            looks_at_addresses: rules.0.iter().any(Rule::looks_at_address),
            names_groups: rules.names_groups(),
            rules: rules.clone(),
            index,
            tenant_rules: settings.tenant_rules().clone(),
            rules_revision,
            permissions: self.permissions,
        }
    }

    /// The policy of an empty state.
    pub(super) fn new(permissions: Permissions) -> Self {
        Self { permissions, ..Self::default() }
    }

    pub(super) fn with_permissions(&self, permissions: Permissions) -> Self {
        Self { permissions, ..self.clone() }
    }

    pub(super) fn is_current(&self, state: &State) -> bool {
        let settings = state.settings();
        self.rules_revision == settings.rules().1
            && Arc::ptr_eq(&self.tenant_rules, settings.tenant_rules())
            && self.has_users == (settings.user_count() > 0)
            && self.is_closed == settings.default_policy().is_closed
            && self.has_had_users == settings.default_policy().has_had_users
            && self.is_inherited == state.cluster().has_inherited_acl()
    }

    /// Whether the `connect` rules accept the client.
    pub(super) fn admits(&self, subject: &Subject<'_>) -> bool {
        self.index.admits(subject) && self.rules_of(subject.tenant).is_none_or(|own| own.admits(subject))
    }

    /// A tenant's own rules.
    #[inline]
    pub(crate) fn rules_of(&self, tenant: Option<&Tenant>) -> Option<&Rules> {
        self.tenant_rules.get(tenant?.name()).map(|(rules, _)| rules)
    }

    pub(crate) fn needs_address(&self, tenant: Option<&Tenant>) -> bool {
        self.looks_at_addresses
            || self.rules_of(tenant).is_some_and(|own| own.0.iter().any(Rule::looks_at_address))
    }

    /// Whether `ask` is allowed, and by which rule. A match among the client's own rules precedes the cluster's.
    #[inline]
    pub(crate) fn decide<'a>(
        &'a self,
        subject: &Subject<'_>,
        ask: Ask<'_>,
        own: Option<&'a Rule>,
    ) -> (bool, Option<&'a Rule>) {
        let rule = own.or_else(|| self.index.deciding(subject, ask));
        let is_allowed = rule.map_or_else(|| self.permits_unmatched(), |rule| rule.effect == Effect::Allow);
        self.restrict(subject, ask, (is_allowed, rule))
    }

    /// The request as a client's own rules get it. The cluster's list can make a worker of a client that they let subscribe.
    #[inline]
    pub(super) fn for_own_rules<'a>(&self, subject: &Subject<'_>, mut ask: Ask<'a>) -> Ask<'a> {
        if let Ask::Consume { queue, qos, is_named, .. } = &mut ask {
            *is_named = self.index.names_queue(subject, queue, *qos);
        }
        ask
    }

    /// Narrows a decision by the list of the client's tenant.
    #[inline]
    pub(crate) fn restrict<'a>(
        &'a self,
        subject: &Subject<'_>,
        ask: Ask<'_>,
        decision: (bool, Option<&'a Rule>),
    ) -> (bool, Option<&'a Rule>) {
        let Some((tenant, rules)) = subject.tenant.zip(self.rules_of(subject.tenant)) else {
            return decision;
        };
        rules.restrict(subject, ask, decision, self.allowlists.contains(tenant.name()))
    }

    /// Whether a client may do what no rule matches. Certificates count once the upgrade has written their rule.
    pub fn permits_unmatched(&self) -> bool {
        let authenticates = match self.permissions.authentication {
            Authentication::None => false,
            Authentication::Certificates => !self.is_inherited,
            Authentication::Logins => true,
        };
        !(self.is_closed || self.has_users || self.is_allowlist || authenticates)
    }

    /// Whether a username has to be proved. Removing the last user does not turn its clients into anonymous ones.
    pub fn asks_clients(&self) -> bool {
        self.has_users
            || self.has_had_users && !self.permissions.ignores_users
            || self.permissions.authentication == Authentication::Logins
    }
}

impl Directory for Acl {
    fn find(&self, name: &str) -> Option<User> {
        self.node.state().settings().user(name).cloned()
    }

    fn candidates(&self, name: &str) -> Vec<(Arc<str>, User)> {
        let state = self.node.state();
        let mut candidates = state.settings().login_candidates(name);
        if state.settings().tenant_count() == 0 {
            candidates.retain(|(stored, _)| **stored == *name);
        }
        candidates
    }

    fn former_credentials(&self, name: &str) -> Vec<auth::FormerCredentials> {
        self.node.state().settings().former_credentials(name).to_vec()
    }

    fn has_tenants(&self) -> bool {
        self.node.state().settings().tenant_count() > 0
    }

    fn is_empty(&self) -> bool {
        !self.policy().has_users
    }

    fn shapes(&self) -> Shapes {
        self.node.state().settings().verifier_shapes()
    }

    fn renew(&self, name: Arc<str>, user: User, decided: Box<dyn FnOnce() + Send>) {
        let change = Change::RenewVerifier { name, user };
        self.node.log.submit(Proposal::of_node(Command::Settings(change)), move |_| decided());
    }
}
