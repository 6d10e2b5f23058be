//! Applies [`ReadAccess`] to the messages of existing subscriptions.
//!
//! Every delivery is authorized against the current rules and the connection's credential, whatever its subscription's origin. The
//! replicated state cannot do that: a client's own rules come with its credentials, and only the node of its connection has
//! them. A denial may be a mistake, so the subscription stays and its messages are withheld. Only leaving a group ends both.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use auth::{Ask, Membership, Subject};
use mqtt::QoS;
use mqtt::topic::parse_share;
use session::Verdict;
use state::{AclDigest, FeedId, Maker, QueuedDelivery, Subscription, is_source};

use super::read::{ReadAccess, StreamGrant};
use crate::index::IndexLock;

const QOS_LEVELS: [QoS; 3] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

/// The decision about the stream of the previous queue entry, which the next one usually shares.
#[derive(Default)]
pub(crate) struct LastStream(Option<((FeedId, QoS), Option<StreamGrant>)>);

/// The groups that a client is taken to have left, if it would be allowed as their member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FormerGroups {
    /// Those that exist. Otherwise a mistyped rule beside a `${group}` rule would pass for leaving a group.
    Existing,
    /// Its user's groups have just changed, so a removed one counts too.
    Any,
}

impl ReadAccess<'_> {
    /// Whether the client may read every topic, because there are no rules.
    pub fn is_unrestricted(&self) -> bool {
        let policy = self.acl.policy();
        policy.rules.0.is_empty()
            && policy.rules_of(self.client.tenant()).is_none()
            && policy.permits_unmatched()
            && self.client.principal().is_none_or(|principal| principal.rules.0.is_empty())
    }

    /// Judges a delivery at `qos` that bypasses the replicated queue. `share`: its subscription, if that is shared.
    pub fn judge_live(&self, index: &IndexLock, topic: &str, share: Option<&str>, qos: QoS) -> Verdict {
        if self.client.is_persistent() {
            return self.judge_persistent(topic, share, qos);
        }
        self.judge(topic, share, qos, || match share {
            Some(filter) => Vec::from_iter(index.read().subscription(self.client.id(), filter)),
            None => index.read().matching_subscriptions(self.client.id(), topic),
        })
    }

    /// Judges an entry of a persistent session's queue.
    pub fn judge_queued(&self, item: &QueuedDelivery, last: &mut LastStream) -> Verdict {
        let topic = item.message.topic();
        let Some(feed) = item.stream else {
            let is_notice = item.reader.is_some();
            return if is_notice {
                Verdict::Send
            } else {
                self.judge_persistent(topic, item.share.as_deref(), item.qos)
            };
        };
        let key = (feed, item.qos);
        last.0.take_if(|(known, _)| *known != key);
        let (_, grant) = last.0.get_or_insert_with(|| (key, self.grant_of_feed(feed, item.qos)));
        match grant {
            Some(grant) if self.permits_record(grant, topic) => Verdict::Send,
            None if self.stream_name(feed).is_some() => Verdict::Withhold,
            // A reader that may read part of a stream skips the rest.
            _ => Verdict::Drop,
        }
    }

    fn judge_persistent(&self, topic: &str, share: Option<&str>, qos: QoS) -> Verdict {
        let (node, client) = (&self.acl.node, self.client.client());
        self.judge(topic, share, qos, || match share {
            Some(filter) => Vec::from_iter(node.state().sessions().subscription(client, filter)),
            None => node.state().sessions().matching_subscriptions(client, topic),
        })
    }

    /// `subscriptions` lists those that bring the message, and is called only if the topic alone is denied.
    fn judge(
        &self,
        topic: &str,
        share: Option<&str>,
        qos: QoS,
        subscriptions: impl FnOnce() -> Vec<Subscription>,
    ) -> Verdict {
        let topic = narrowed(share, topic);
        if self.can_subscribe(&topic, qos) {
            return Verdict::Send;
        }
        let subscriptions = subscriptions();
        let is_allowed = |Subscription { filter, options, .. }: &Subscription| {
            self.permits_topic(&topic, options.qos, || self.can_subscribe(filter, options.qos))
        };
        // A subscription that is gone may have had a higher QoS.
        let is_allowed_above =
            || QOS_LEVELS.iter().any(|level| *level > qos && self.can_subscribe(&topic, *level));
        if subscriptions.iter().any(is_allowed) || (subscriptions.is_empty() && is_allowed_above()) {
            Verdict::Send
        } else if subscriptions
            .iter()
            .all(|subscription| self.has_ended(subscription, FormerGroups::Existing))
        {
            Verdict::Drop
        } else {
            Verdict::Withhold
        }
    }

    fn grant_of_feed(&self, feed: FeedId, qos: QoS) -> Option<StreamGrant> {
        self.stream_grant(&self.stream_name(feed)?, None, qos)
    }

    fn stream_name(&self, feed: FeedId) -> Option<Arc<str>> {
        let state = self.acl.node.state();
        state.streams().iter().find(|(_, stream)| stream.feed == feed).map(|(name, _)| name.clone())
    }

    /// A digest of all that the ACL's decisions about this client depend on. While it stays the same, on any connection and
    /// node, withheld messages need no second look.
    pub fn digest(&self) -> AclDigest {
        let policy = self.acl.policy();
        let conn = self.client;
        let subject = Subject {
            client_id: conn.client(),
            user: conn.principal().map(|principal| &*principal.name),
            address: if policy.needs_address(conn.tenant()) { conn.address().map(|a| a.ip()) } else { None },
            tenant: conn.tenant(),
            ..Subject::default()
        };
        let mut hasher = DefaultHasher::new();
        let tenant_rules = conn.tenant().and_then(|tenant| policy.tenant_rules.get(tenant.name()));
        (policy.index.digest(&subject), tenant_rules.map(|(_, revision)| revision)).hash(&mut hasher);
        (policy.permits_unmatched(), subject.address).hash(&mut hasher);
        if let Some(principal) = conn.principal() {
            (&principal.name, &principal.common_name).hash(&mut hasher);
            principal.rules.0.iter().for_each(|rule| rule.to_string().hash(&mut hasher));
            // Even without a `${group}` rule: what is withheld for a group's subscription ends with the membership.
            self.acl.node.state().cluster().groups_of(&principal.name).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Runs `judge`, and returns the digest of the ACL that it saw. A revert may restore an earlier digest, so that one must
    /// not stand for the decision of another ACL.
    pub fn with_digest<T>(&self, mut judge: impl FnMut() -> T) -> (T, AclDigest) {
        loop {
            let (before, judged) = (self.digest(), judge());
            if self.digest() == before {
                return (judged, before);
            }
        }
    }

    /// Whether the ACL allows a subscription of a persistent session as a whole.
    pub fn permits_filter(&self, filter: &str) -> bool {
        let subscription = self.acl.node.state().sessions().subscription(self.client.client(), filter);
        subscription.is_some_and(|Subscription { options, .. }| self.subscription(filter, options.qos).0)
    }

    /// Whether a member of this shared subscription should be given no messages, because it would be denied all of them.
    pub fn suspends(&self, filter: &str, qos: QoS) -> bool {
        let Some((_, inner)) = parse_share(filter) else { return false };
        !self.can_subscribe(filter, qos)
            // If the filter is allowed outside the group, a `share` rule denies it.
            && (self.can_subscribe(inner, qos) || !self.allows(Ask::SubscribePart { filter: inner, qos }))
    }

    /// The filters among `subscriptions` that only a membership allowed, which is over.
    pub fn ended_filters(
        &self,
        former: FormerGroups,
        subscriptions: impl FnOnce() -> Vec<Subscription>,
    ) -> BTreeSet<Box<str>> {
        if !self.acl.has_group_rules(self.client) {
            return BTreeSet::new();
        }
        // The next CONNECT would make an auto-subscription again.
        let lasting =
            subscriptions().into_iter().filter(|known| known.options.flags.maker() != Maker::Connect);
        let ended = lasting.filter(|subscription| self.has_ended(subscription, former));
        ended.map(|subscription| subscription.filter).collect()
    }

    /// Whether the client may have this subscription only as a member of a group, and is none now.
    fn has_ended(&self, Subscription { filter, options, .. }: &Subscription, former: FormerGroups) -> bool {
        // Groups end their own subscriptions, and readers and workers follow the ACL by themselves.
        if options.flags.maker() == Maker::Group
            || is_source(filter)
            || !self.acl.has_group_rules(self.client)
        {
            return false;
        }
        let (conn, ask) = (self.client, Ask::Subscribe { filter, qos: options.qos });
        let was_member = |group: &str| {
            former == FormerGroups::Any || self.acl.node.state().settings().user_group(group).is_some()
        };
        !self.allows(ask)
            && self.acl.evaluate_in_groups(
                conn,
                conn.client(),
                ask,
                Membership(Some(&was_member)),
                |allowed, _| allowed,
            )
    }
}

/// The filter that would subscribe to just this topic, in the group of `share`.
fn narrowed<'a>(share: Option<&str>, topic: &'a str) -> Cow<'a, str> {
    match share.and_then(parse_share) {
        Some((group, _)) => format!("$share/{group}/{topic}").into(),
        None => topic.into(),
    }
}
