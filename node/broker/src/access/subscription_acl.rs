//! Enforces a client's ACL on subscriptions that the server has made for it.
//!
//! Groups and the API subscribe persistent sessions in the replicated state, which cannot evaluate the ACL: a client's
//! own rules come with its credentials, and only the node of its connection has them. That node therefore checks each
//! delivery, and removes denied subscriptions at CONNECT and when the user's groups change. The check does not depend on
//! the removal, so it also covers messages that were queued before it.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::Ask;
use mqtt::QoS;
use session::Conn;
use state::{Maker, Subscription};

use super::Acl;

/// The ACL of one connection.
#[derive(Clone, Copy)]
pub(crate) struct SubscriptionAcl<'a> {
    acl: &'a Acl,
    conn: &'a Arc<Conn>,
}

impl<'a> SubscriptionAcl<'a> {
    pub fn new(acl: &'a Acl, conn: &'a Arc<Conn>) -> Self {
        Self { acl, conn }
    }

    /// Whether the client may read every topic, because there are no rules.
    pub fn is_unrestricted(self) -> bool {
        let policy = self.acl.policy();
        policy.rules.0.is_empty()
            && policy.permits_unmatched()
            && self.conn.principal().is_none_or(|principal| principal.rules.0.is_empty())
    }

    /// Whether a persistent session may be sent a message on `topic`. The state must not be locked.
    pub fn permits_message(self, topic: &str) -> bool {
        let Self { acl, conn } = self;
        let is_subscribed = |by: fn(Maker) -> bool| {
            acl.node.state().routing().has_matching_subscription(conn.client(), topic, by)
        };
        // The client's own subscriptions were checked at SUBSCRIBE, and outlive a change of the rules.
        if self.is_unrestricted()
            || is_subscribed(|maker| maker == Maker::Client)
            || self.can_subscribe(topic)
        {
            return true;
        }
        // A user who has left a group still gets what was queued while it was a member.
        at_any_qos(topic, |ask| acl.permits_members_only(conn, ask))
            && !is_subscribed(|maker| maker != Maker::Client)
    }

    /// Whether a subscription of a persistent session may be sent its retained messages or `$SYS` values.
    pub fn permits_filter(self, filter: &str) -> bool {
        let maker = self.acl.node.state().sessions().subscription_maker(self.conn.client(), filter);
        maker == Some(Maker::Client) || self.can_subscribe(filter)
    }

    fn can_subscribe(self, filter: &str) -> bool {
        at_any_qos(filter, |ask| self.acl.permits(self.conn, ask))
    }

    /// The filters to unsubscribe: the `obsolete` ones, those that the server has made and the ACL denies, and those of
    /// the client's own that only a membership allowed.
    pub fn filters_to_remove(
        self,
        obsolete: Vec<Box<str>>,
        clean_subscriptions: impl FnOnce() -> Vec<Subscription>,
    ) -> Vec<Box<str>> {
        let Self { acl, conn } = self;
        if self.is_unrestricted() {
            return obsolete;
        }
        let (present, has_backlog) = if conn.is_persistent() {
            let state = acl.node.state();
            let has_backlog =
                state.sessions().client(conn.client()).is_some_and(|session| session.queued > 0);
            (state.sessions().subscriptions(conn.client()), has_backlog)
        } else {
            (clean_subscriptions(), false)
        };
        let has_group_rules = acl.has_group_rules(conn);
        let mut remove: BTreeSet<Box<str>> = obsolete.into_iter().collect();
        for Subscription { filter, options, .. } in present {
            let ask = Ask::Subscribe { filter: &filter, qos: options.qos };
            let needs_membership = has_group_rules && acl.permits_members_only(conn, ask);
            if Maker::of(options) == Maker::Client {
                remove.extend(needs_membership.then_some(filter));
            } else if needs_membership && has_backlog {
                // Without the subscription, `permits_message` would take its backlog for that of a former member.
                remove.remove(&filter);
            } else if !remove.contains(&filter) && !acl.permits(conn, ask) {
                acl.note_denied(conn, ask);
                remove.insert(filter);
            }
        }
        remove.into_iter().collect()
    }
}

/// A rule may be limited to some QoS levels, and those of a message and of its subscription may differ.
fn at_any_qos(filter: &str, permits: impl Fn(Ask<'_>) -> bool) -> bool {
    let levels = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
    levels.into_iter().any(|qos| permits(Ask::Subscribe { filter, qos }))
}
