//! The rules in force on this node, and the users that the cluster stores.

use std::sync::Arc;

use auth::scram::Shapes;
use auth::{Ask, Directory, Effect, NoMatch, Rule, Rules, Subject, User};
use mqtt::Tenant;
use state::{Change, Command, State, TenantRules};

use super::Acl;
use crate::log::Proposal;

/// What a node's configuration says about permissions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Permissions {
    pub no_match: NoMatch,
    /// Whether the configuration has a way to authenticate clients.
    pub asks: bool,
}

/// What decides what clients may do.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    pub rules: Rules,
    pub rules_revision: u64,
    pub tenant_rules: Arc<TenantRules>,
    /// The cluster has users, so that clients can authenticate.
    pub has_users: bool,
    pub looks_at_addresses: bool,
    /// Some rule depends on the groups of the user.
    pub names_groups: bool,
    /// From this node's configuration.
    pub permissions: Permissions,
}

impl Policy {
    pub(crate) fn new(state: &State, permissions: Permissions) -> Self {
        let (rules, rules_revision) = state.settings().rules();
        Self {
            has_users: state.settings().user_count() > 0,
            looks_at_addresses: rules.0.iter().any(Rule::looks_at_address),
            names_groups: rules.names_groups(),
            rules: rules.clone(),
            tenant_rules: state.settings().tenant_rules().clone(),
            rules_revision,
            permissions,
        }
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
        let rule = own.or_else(|| self.rules.deciding(subject, ask));
        let decision =
            (rule.map_or_else(|| self.permits_unmatched(), |rule| rule.effect == Effect::Allow), rule);
        self.rules_of(subject.tenant).map_or(decision, |rules| rules.restrict(subject, ask, decision))
    }

    /// Whether a client may do what no rule matches.
    pub fn permits_unmatched(&self) -> bool {
        match self.permissions.no_match {
            NoMatch::Allow => true,
            NoMatch::Deny => false,
            NoMatch::Auto => !self.asks_clients(),
        }
    }

    /// Whether clients can authenticate: this node authenticates them, or the cluster has users.
    pub(crate) fn asks_clients(&self) -> bool {
        self.has_users || self.permissions.asks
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
