//! Who may connect, and what a client may do: by its own rules first, and then by those of the cluster. Its tenant's
//! rules can only restrict that.

pub mod authenticate;
mod clearance;
pub(crate) mod default_policy;
pub mod delivery;
pub mod log_in;
pub mod policy;
pub mod read;
mod revoke;

use std::sync::Arc;

use arc_swap::ArcSwap;
use auth::{Ask, Membership, Rule, Rules, Subject};
use mqtt::QoS;
use session::{Conn, Event, Metric};
use state::State;

use self::clearance::Generation;
use self::default_policy::SeenWorkers;
use self::policy::{Permissions, Policy};
use crate::events::EventKind;
use crate::node::LocalNode;
use crate::observe::Observers;
use crate::topics::final_topic;

/// Decides what clients may do, by their own rules and by the settings of the cluster.
pub struct Acl {
    node: Arc<LocalNode>,
    observers: Arc<Observers>,
    /// Read with every publish, without a lock.
    policy: ArcSwap<Policy>,
    generation: Generation,
    seen_workers: SeenWorkers,
}

impl Acl {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        observers: &Arc<Observers>,
        permissions: Permissions,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            observers: observers.clone(),
            generation: Generation::default(),
            policy: ArcSwap::from_pointee(Policy::new(permissions)),
            seen_workers: SeenWorkers::default(),
        })
    }

    /// The current policy.
    pub fn policy(&self) -> arc_swap::Guard<Arc<Policy>> {
        self.policy.load()
    }

    /// Replaces what this node's configuration says about permissions.
    pub fn set_permissions(&self, permissions: Permissions) {
        self.policy.rcu(|now| now.with_permissions(permissions));
        self.start_generation();
        self.node.notify_changed();
    }

    /// Takes over the rules and users of `state`. `apply` calls it under the state's lock.
    pub(crate) fn follow(&self, state: &State) {
        self.policy.rcu(|now| now.following(state));
        self.start_generation();
    }

    /// As [`Self::follow`], after a change of the settings. Most leave the policy as it is, and must not copy the rules.
    pub(crate) fn follow_change(&self, state: &State) {
        if !self.policy().is_current(state) {
            self.follow(state);
        }
    }

    /// As [`Self::follow`], after any command: raising the feature level is no change of the settings.
    pub(crate) fn follow_level(&self, state: &State) {
        if self.policy().is_inherited != state.cluster().has_inherited_acl() {
            self.follow(state);
        }
    }

    /// Whether the client of this connection may publish this. [`Self::read_access`] decides what it may read.
    pub fn permits(&self, conn: &Conn, ask: Ask<'_>) -> bool {
        self.permits_as(conn, conn.client(), ask)
    }

    /// As [`Self::permits`], before the connection owns the client id.
    pub fn permits_as(&self, conn: &Conn, client_id: &str, ask: Ask<'_>) -> bool {
        self.evaluate(conn, client_id, ask, |allowed, _| allowed)
    }

    /// Whether the cluster's `connect` rules accept this client, which has passed authentication.
    pub(crate) fn permits_connect(&self, conn: &Conn, client_id: &str) -> bool {
        let policy = self.policy();
        let subject = Subject {
            client_id,
            user: conn.principal().map(|principal| &*principal.name),
            address: if policy.needs_address(conn.tenant()) { conn.address().map(|a| a.ip()) } else { None },
            tenant: conn.tenant(),
            ..Subject::default()
        };
        policy.admits(&subject)
    }

    /// What the rules deny of a publish on this topic: its delay, or the topic on which it will be published.
    pub(crate) fn publish_denial<'a>(
        &self,
        conn: &Conn,
        topic: &'a str,
        qos: QoS,
        retain: bool,
    ) -> Option<Ask<'a>> {
        let delay = Ask::Delay { topic, qos, retain };
        let is_denied = |allowed: bool, rule: Option<&Rule>| !allowed && rule.is_some();
        if mqtt::topic::is_delayed(topic) && self.evaluate(conn, conn.client(), delay, is_denied) {
            return Some(delay);
        }
        Some(Ask::Publish { topic: final_topic(topic), qos, retain }).filter(|ask| !self.permits(conn, *ask))
    }

    /// Decides. Calls `decided` with the decision and with the rule that matched, if one did.
    #[inline]
    pub(crate) fn evaluate<T>(
        &self,
        conn: &Conn,
        client_id: &str,
        ask: Ask<'_>,
        decided: impl FnOnce(bool, Option<&Rule>) -> T,
    ) -> T {
        let user = conn.principal().map(|principal| &*principal.name);
        let is_member =
            |group: &str| user.is_some_and(|user| self.node.state().cluster().is_member(user, group));
        self.evaluate_in_groups(conn, client_id, ask, Membership(Some(&is_member)), decided)
    }

    /// Whether a rule for this client depends on the groups of its user.
    pub(crate) fn has_group_rules(&self, conn: &Conn) -> bool {
        let policy = self.policy();
        policy.names_groups
            || policy.rules_of(conn.tenant()).is_some_and(Rules::names_groups)
            || conn.principal().is_some_and(|principal| principal.rules.names_groups())
    }

    #[inline]
    fn evaluate_in_groups<T>(
        &self,
        conn: &Conn,
        client_id: &str,
        ask: Ask<'_>,
        groups: Membership<'_>,
        decided: impl FnOnce(bool, Option<&Rule>) -> T,
    ) -> T {
        let policy = self.policy();
        let principal = conn.principal();
        let own = principal.map(|principal| &principal.rules).filter(|rules| !rules.0.is_empty());
        if own.is_none() && policy.rules.0.is_empty() && policy.rules_of(conn.tenant()).is_none() {
            return decided(policy.permits_unmatched(), None);
        }
        let subject = Subject {
            client_id,
            user: principal.map(|principal| &*principal.name),
            common_name: principal.and_then(|principal| principal.common_name.as_deref()),
            // This is a system call, so only if a rule needs it.
            address: if policy.needs_address(conn.tenant()) { conn.address().map(|a| a.ip()) } else { None },
            groups,
            tenant: conn.tenant(),
        };
        let own = own.and_then(|rules| rules.deciding(&subject, policy.for_own_rules(&subject, ask)));
        let (allowed, rule) = policy.decide(&subject, ask, own);
        decided(allowed, rule)
    }

    /// Whether the server may subscribe the client to `filter`, and the rule that decides, if one does.
    pub fn deciding_rule(&self, conn: &Conn, filter: &str, qos: QoS) -> (bool, Option<String>) {
        let (allowed, rule) = self.read_access(conn).subscription(filter, qos);
        (allowed, rule.as_ref().map(ToString::to_string))
    }

    /// The decision about a publish as an event of a trace.
    pub(crate) fn decision_event<'a>(&self, conn: &Conn, ask: Ask<'a>) -> Event<'a> {
        self.evaluate(conn, conn.client(), ask, |allowed, rule| trace_event(ask, allowed, rule))
    }

    /// Counts and logs that a client was denied something.
    pub(crate) fn note_denied(&self, conn: &Conn, ask: Ask<'_>) {
        let (event, topic, metric) = match ask {
            Ask::Publish { topic, .. } | Ask::Delay { topic, .. } => {
                ("publish", topic, Metric::PublishDenied)
            }
            Ask::Subscribe { filter, .. }
            | Ask::SubscribePart { filter, .. }
            | Ask::Consume { filter, .. } => ("subscribe", filter, Metric::SubscribeDenied),
        };
        conn.context().counters.increment(metric);
        let rejection = session::Rejection {
            action: event,
            client: conn.client(),
            topic: Some(topic),
            reason: &"no rule allows it",
        };
        self.observers.audit(EventKind::Denial, conn, rejection);
    }
}

/// A decision as an event of a trace.
pub(crate) fn trace_event<'a>(ask: Ask<'a>, allowed: bool, rule: Option<&Rule>) -> Event<'a> {
    let (topic, qos) = match ask {
        Ask::Publish { topic, qos, .. } | Ask::Delay { topic, qos, .. } => (topic, qos),
        Ask::Subscribe { filter, qos }
        | Ask::SubscribePart { filter, qos }
        | Ask::Consume { filter, qos, .. } => (filter, qos),
    };
    let why = match (rule, allowed) {
        (Some(rule), _) => format!("by the rule {:?}", rule.to_string()),
        (None, true) => "no rule is required".to_owned(),
        (None, false) => "no rule allows it".to_owned(),
    };
    let what = if allowed { "allowed" } else { "denied" };
    Event { topic: Some(topic), qos: Some(qos), ..Event::here(what).saying(why) }
}
