//! Applies [`ReadAccess`] to the messages of existing subscriptions.
//!
//! A subscription that was authorized when it was made is not checked again, unless `auth.recheck_subscriptions` is set.
//! But groups and the API subscribe persistent sessions in the replicated state, which cannot evaluate the ACL: a client's
//! own rules come with its credentials, and only the node of its connection has them. That node therefore checks each
//! such delivery. What the cluster's or the tenant's ACL denies may be a mistake, so the subscription stays and its messages
//! are withheld. Other denied subscriptions are removed at CONNECT and when the user's groups change. The check does not
//! depend on the removal, so it also covers messages that were queued before it.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use auth::{Ask, Membership};
use mqtt::QoS;
use mqtt::topic::parse_share;
use state::{AclDigest, FeedId, Maker, QueuedDelivery, Subscription, is_source};

use super::read::{ReadAccess, StreamGrant};

const QOS_LEVELS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

/// The decision about the stream of the previous queue entry, which the next one usually shares.
#[derive(Default)]
pub(crate) struct LastStream(Option<((FeedId, QoS), Option<StreamGrant>)>);

impl ReadAccess<'_> {
    /// Whether the client may read every topic, because there are no rules.
    pub fn is_unrestricted(&self) -> bool {
        let policy = self.acl.policy();
        policy.rules.0.is_empty()
            && policy.rules_of(self.client.tenant()).is_none()
            && policy.permits_unmatched()
            && self.client.principal().is_none_or(|principal| principal.rules.0.is_empty())
    }

    /// Whether the current ACL lets a subscription at `qos` deliver a message on `topic`. `share`: its filter, if it is
    /// shared. `matching` lists the client's other subscriptions that match, and is called only if the topic is denied.
    pub fn permits_message(
        &self,
        topic: &str,
        share: Option<&str>,
        qos: QoS,
        matching: impl FnOnce() -> Vec<Subscription>,
    ) -> bool {
        self.permits_topic(&narrowed(share, topic), qos, || match share {
            Some(filter) => self.can_subscribe(filter, qos),
            None => matching().iter().any(|other| self.can_subscribe(&other.filter, other.options.qos)),
        })
    }

    /// Whether a persistent session may be sent a message on `topic` at `qos`, through the shared subscription `share` or else
    /// through its ordinary ones.
    pub fn permits_persistent(&self, topic: &str, share: Option<&str>, qos: QoS) -> bool {
        if self.is_unrestricted() {
            return true;
        }
        let (node, client) = (&self.acl.node, self.client.client());
        let subscriptions = node.state().routing().matching_options(client, topic, share);
        if subscriptions.iter().any(|options| self.is_exempt(options.flags.maker())) {
            return true;
        }
        if subscriptions.is_empty() {
            // The subscription is gone, and had at least this QoS. A former member of a group still gets its backlog.
            let filter = narrowed(share, topic);
            let is_former_member =
                |qos| !self.acl.rechecks_subscriptions() && self.needs_membership(&filter, qos);
            return QOS_LEVELS
                .into_iter()
                .filter(|level| *level >= qos)
                .any(|qos| self.can_subscribe(&filter, qos) || is_former_member(qos));
        }
        let matching = || node.state().sessions().matching_subscriptions(client, topic);
        let mut levels = QOS_LEVELS.into_iter().filter(|qos| subscriptions.iter().any(|sub| sub.qos == *qos));
        levels.any(|qos| self.permits_message(topic, share, qos, matching))
    }

    /// Whether a persistent session may be sent an entry of its queue.
    pub fn permits_queued(&self, item: &QueuedDelivery, last: &mut LastStream) -> bool {
        let Some(feed) = item.stream else {
            let is_notice = item.reader.is_some();
            return is_notice
                || self.permits_persistent(item.message.topic(), item.share.as_deref(), item.qos);
        };
        let key = (feed, item.qos);
        last.0.take_if(|(known, _)| *known != key);
        let (_, grant) = last.0.get_or_insert_with(|| (key, self.grant_of_feed(feed, item.qos)));
        grant.as_ref().is_some_and(|grant| self.permits_record(grant, item.message.topic()))
    }

    fn grant_of_feed(&self, feed: FeedId, qos: QoS) -> Option<StreamGrant> {
        self.stream_grant(&self.stream_name(feed)?, None, qos)
    }

    fn stream_name(&self, feed: FeedId) -> Option<Arc<str>> {
        let state = self.acl.node.state();
        state.streams().iter().find(|(_, stream)| stream.feed == feed).map(|(name, _)| name.clone())
    }

    /// Whether a denied entry of the queue is kept until the ACL allows it. A shared subscription takes its message back
    /// instead, and a reader that may read part of a stream skips the rest.
    pub fn withholds(&self, item: &QueuedDelivery) -> bool {
        let is_wholly_denied = |feed| {
            self.stream_name(feed).is_some_and(|name| self.stream_grant(&name, None, item.qos).is_none())
        };
        item.share.is_none()
            && self.outlasts_denial(item.message.topic(), item.qos)
            && item.stream.is_none_or(is_wholly_denied)
    }

    /// Whether the session keeps a denied subscription or message. No change of the ACL overrides the client's own rules.
    fn outlasts_denial(&self, filter: &str, qos: QoS) -> bool {
        if !self.client.is_persistent() || self.acl.rechecks_subscriptions() {
            return false;
        }
        let (is_allowed, rule) = self.subscription(filter, qos);
        let is_own = self.client.principal().zip(rule).is_some_and(|(own, rule)| own.rules.0.contains(&rule));
        (is_allowed || !is_own) && self.acl.node.state().cluster().can_withhold()
    }

    /// A digest of all that the ACL's decisions about this client depend on. While it stays the same, on any connection and
    /// node, withheld messages need no second look.
    pub fn digest(&self) -> AclDigest {
        let policy = self.acl.policy();
        let conn = self.client;
        let mut hasher = DefaultHasher::new();
        let tenant_rules = conn.tenant().and_then(|tenant| policy.tenant_rules.get(tenant.name()));
        (policy.rules_revision, tenant_rules.map(|(_, revision)| revision)).hash(&mut hasher);
        (policy.permits_unmatched(), self.acl.rechecks_subscriptions()).hash(&mut hasher);
        if policy.needs_address(conn.tenant()) {
            conn.address().map(|address| address.ip()).hash(&mut hasher);
        }
        if let Some(principal) = conn.principal() {
            (&principal.name, &principal.common_name).hash(&mut hasher);
            principal.rules.0.iter().for_each(|rule| rule.to_string().hash(&mut hasher));
            if self.acl.has_group_rules(conn) {
                self.acl.node.state().cluster().groups_of(&principal.name).hash(&mut hasher);
            }
        }
        hasher.finish()
    }

    /// Whether a subscription of a persistent session may be sent its retained messages or `$SYS` values.
    pub fn permits_filter(&self, filter: &str) -> bool {
        let subscription = self.acl.node.state().sessions().subscription(self.client.client(), filter);
        subscription.is_some_and(|Subscription { options, .. }| {
            self.is_exempt(options.flags.maker()) || self.can_subscribe(filter, options.qos)
        })
    }

    /// Whether a member of this shared subscription should be given no messages, because it would be denied all of them.
    pub fn suspends(&self, filter: &str, qos: QoS, maker: Maker) -> bool {
        let Some((_, inner)) = parse_share(filter) else { return false };
        !self.is_exempt(maker)
            && !self.can_subscribe(filter, qos)
            // If the filter is allowed outside the group, a `share` rule denies it.
            && (self.can_subscribe(inner, qos) || !self.allows(Ask::SubscribePart { filter: inner, qos }))
    }

    /// The filters to unsubscribe: the `obsolete` ones, those that only a membership allowed, and those that the server has
    /// made and that do not outlast a denial. `denied`: the filters that the server wants, but the ACL has refused.
    pub fn filters_to_remove(
        &self,
        obsolete: Vec<Box<str>>,
        denied: &BTreeSet<Box<str>>,
        clean_subscriptions: impl FnOnce() -> Vec<Subscription>,
    ) -> Vec<Box<str>> {
        let (acl, conn) = (self.acl, self.client);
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
            // Readers and workers follow the ACL by themselves.
            let needs_membership =
                has_group_rules && !is_source(&filter) && self.needs_membership(&filter, options.qos);
            if options.flags.maker() == Maker::Client {
                remove.extend(needs_membership.then_some(filter));
            } else if needs_membership && has_backlog {
                // Without the subscription, `permits_persistent` would take its backlog for that of a former member.
                remove.remove(&filter);
            } else if remove.contains(&filter) && denied.contains(&filter) {
                if self.outlasts_denial(&filter, options.qos) {
                    remove.remove(&filter);
                }
            } else if !remove.contains(&filter) && !self.subscription(&filter, options.qos).0 {
                acl.note_denied(conn, Ask::Subscribe { filter: &filter, qos: options.qos });
                // Leaving a group ends its subscriptions, so a `${group}` rule matches one that remains only by chance.
                let has_left = needs_membership && options.flags.maker() != Maker::Group;
                if has_left || !self.outlasts_denial(&filter, options.qos) {
                    remove.insert(filter);
                }
            }
        }
        remove.into_iter().collect()
    }

    /// The client's own subscriptions were authorized at SUBSCRIBE, and by default outlive a change of the ACL.
    fn is_exempt(&self, maker: Maker) -> bool {
        maker == Maker::Client && !self.acl.rechecks_subscriptions()
    }

    /// Whether the client may subscribe to this only as a member of a group, and is none now.
    fn needs_membership(&self, filter: &str, qos: QoS) -> bool {
        let (conn, ask, everywhere) =
            (self.client, Ask::Subscribe { filter, qos }, Membership(Some(&|_| true)));
        !self.allows(ask)
            && self.acl.evaluate_in_groups(conn, conn.client(), ask, everywhere, |allowed, _| allowed)
    }
}

/// The filter that would subscribe to just this topic, in the group of `share`.
fn narrowed<'a>(share: Option<&str>, topic: &'a str) -> Cow<'a, str> {
    match share.and_then(parse_share) {
        Some((group, _)) => format!("$share/{group}/{topic}").into(),
        None => topic.into(),
    }
}
