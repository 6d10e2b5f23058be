//! What a client may do, by its own rules and then by those of the cluster.

use auth::{Ask, Effect, Membership, Rule, Subject};
use mqtt::QoS;
use session::{Conn, Metric};
use util::settings::word_setting;

use super::Broker;
use super::delayed::final_topic;
use super::policy::Policy;
use crate::audit::Refusal;

/// What applies if no rule matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NoMatch {
    /// Clients may do nothing if they could have authenticated, because this node authenticates clients or
    /// the cluster has users. Otherwise they may do everything.
    #[default]
    Auto,
    Allow,
    Deny,
}

/// What a node's configuration says about permissions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Permissions {
    pub no_match: NoMatch,
    /// Whether the configuration has a way to authenticate clients.
    pub asks: bool,
}

impl Broker {
    /// Whether the client of this connection may do this.
    pub fn permits(&self, conn: &Conn, ask: Ask<'_>) -> bool {
        self.permits_as(conn, conn.client(), ask)
    }

    /// As [`Self::permits`], before the connection owns the client id.
    pub fn permits_as(&self, conn: &Conn, client_id: &str, ask: Ask<'_>) -> bool {
        self.judge(conn, client_id, ask, |allowed, _| allowed)
    }

    /// What the rules deny of a publish on this topic: its delay, or the topic on which it will be published.
    pub(super) fn denial<'a>(&self, conn: &Conn, topic: &'a str, qos: QoS, retain: bool) -> Option<Ask<'a>> {
        let delay = Ask::Delay { topic, qos, retain };
        let is_denied = |allowed: bool, rule: Option<&Rule>| !allowed && rule.is_some();
        if mqtt::topic::is_delayed(topic) && self.judge(conn, conn.client(), delay, is_denied) {
            return Some(delay);
        }
        Some(Ask::Publish { topic: final_topic(topic), qos, retain }).filter(|ask| !self.permits(conn, *ask))
    }

    /// Decides. Calls `told` with the decision and with the rule that matched, if one did.
    #[inline]
    pub(super) fn judge<T>(
        &self,
        conn: &Conn,
        client_id: &str,
        ask: Ask<'_>,
        told: impl FnOnce(bool, Option<&Rule>) -> T,
    ) -> T {
        let user = conn.principal().map(|principal| &*principal.name);
        let is_member = |group: &str| user.is_some_and(|user| self.state().cluster().is_member(user, group));
        self.judge_in_groups(conn, client_id, ask, Membership(Some(&is_member)), told)
    }

    /// Whether the client may subscribe to this only as a member of a group, and is none now.
    pub(super) fn permits_members_only(&self, conn: &Conn, ask: Ask<'_>) -> bool {
        let everywhere = Membership(Some(&|_| true));
        !self.permits(conn, ask)
            && self.judge_in_groups(conn, conn.client(), ask, everywhere, |allowed, _| allowed)
    }

    /// Whether a rule for this client depends on the groups of its user.
    pub(super) fn has_group_rules(&self, conn: &Conn) -> bool {
        self.policy().names_groups || conn.principal().is_some_and(|principal| principal.rules.names_groups())
    }

    #[inline]
    fn judge_in_groups<T>(
        &self,
        conn: &Conn,
        client_id: &str,
        ask: Ask<'_>,
        groups: Membership<'_>,
        told: impl FnOnce(bool, Option<&Rule>) -> T,
    ) -> T {
        let policy = self.policy();
        let principal = conn.principal();
        let own = principal.map(|principal| &principal.rules).filter(|rules| !rules.0.is_empty());
        if own.is_none() && policy.rules.0.is_empty() {
            return told(policy.permits_unmatched(), None);
        }
        let subject = Subject {
            client_id,
            user: principal.map(|principal| &*principal.name),
            common_name: principal.and_then(|principal| principal.common_name.as_deref()),
            // This is a system call, so only if a rule needs it.
            address: if policy.looks_at_addresses { conn.address().map(|a| a.ip()) } else { None },
            groups,
        };
        let own = own.and_then(|rules| rules.deciding(&subject, ask));
        match own.or_else(|| policy.rules.deciding(&subject, ask)) {
            Some(rule) => told(rule.effect == Effect::Allow, Some(rule)),
            None => told(policy.permits_unmatched(), None),
        }
    }

    /// Whether the client may do this, and the rule that decides, if one does.
    pub fn judged(&self, conn: &Conn, ask: Ask<'_>) -> (bool, Option<String>) {
        self.judge(conn, conn.client(), ask, |allowed, rule| (allowed, rule.map(ToString::to_string)))
    }

    /// Counts and logs that a client was denied something.
    pub(super) fn note_denied(&self, conn: &Conn, ask: Ask<'_>) {
        let (event, topic, metric) = match ask {
            Ask::Publish { topic, .. } | Ask::Delay { topic, .. } => {
                ("publish", topic, Metric::PublishDenied)
            }
            Ask::Subscribe { filter, .. } => ("subscribe", filter, Metric::SubscribeDenied),
        };
        conn.context().counters.increment(metric);
        self.refusals.note(|| Refusal {
            event,
            address: conn.peer(),
            client: conn.client(),
            user: conn.principal().map(|principal| &*principal.name),
            topic: Some(topic),
            reason: &"no rule allows it",
        });
    }
}

impl Policy {
    /// Whether a client may do what no rule matches.
    pub fn permits_unmatched(&self) -> bool {
        match self.permissions.no_match {
            NoMatch::Allow => true,
            NoMatch::Deny => false,
            NoMatch::Auto => !self.asks_clients(),
        }
    }

    /// Whether clients can authenticate: this node authenticates them, or the cluster has users.
    pub(super) fn asks_clients(&self) -> bool {
        self.has_users || self.permissions.asks
    }
}

word_setting!(NoMatch { Auto = "auto", Allow = "allow", Deny = "deny" });
