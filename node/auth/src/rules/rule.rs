//! One rule.

use std::sync::Arc;

use mqtt::QoS;
use util::text::glob;

use super::TopicPattern;
use super::name::{NamePattern, Names};
use super::query::Query;
use crate::Network;

/// Whether a rule allows or denies what it matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Allow,
    Deny,
}

/// A set of actions on a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Actions(pub(super) u8);

impl Actions {
    pub const PUBLISH: Self = Self(1);
    pub const SUBSCRIBE: Self = Self(2);
    /// Publish with RETAIN, which needs `PUBLISH` too.
    pub const RETAIN: Self = Self(4);
    /// Take the jobs on a topic from a work queue.
    pub const CONSUME: Self = Self(16);
    pub const ANY: Self = Self::PUBLISH.and(Self::SUBSCRIBE).and(Self::RETAIN).and(Self::CONSUME);
    /// Not part of `ANY`. A rule for it has no other action and no topics.
    pub const CONNECT: Self = Self(8);
    pub(super) const NONE: Self = Self(0);

    pub(super) const NAMED: [(&'static str, Self); 4] = [
        ("publish", Self::PUBLISH),
        ("subscribe", Self::SUBSCRIBE),
        ("retain", Self::RETAIN),
        ("consume", Self::CONSUME),
    ];

    #[must_use]
    pub const fn and(self, more: Self) -> Self {
        Self(self.0 | more.0)
    }

    /// Whether the sets have an action in common.
    pub const fn has(self, one: Self) -> bool {
        self.0 & one.0 != 0
    }
}

/// The clients that a rule applies to: all conditions must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Who {
    /// The client's tenant.
    pub tenant: Option<Box<str>>,
    /// The authenticated user.
    pub user: Option<NamePattern>,
    /// The client id.
    pub client: Option<NamePattern>,
    pub network: Option<Network>,
    /// The client must not be authenticated.
    pub anonymous: bool,
}

impl Who {
    /// What is unknown counts against the client: it fails an allow rule, and matches a deny rule.
    pub fn matches(&self, names: &Names<'_>, effect: Effect) -> bool {
        let applies = match (self.tenant.as_deref(), names.subject.tenant) {
            (None, None) => true,
            (None, Some(_)) => !self.names_clients(),
            (Some(own), tenant) => tenant.is_some_and(|tenant| tenant.name() == own),
        };
        if !applies {
            return false;
        }
        let user = self.user.as_ref().is_none_or(|user| names.is_user(user, effect));
        let client = self.client.as_ref().is_none_or(|client| names.is_client(client, effect));
        let network = self.network.is_none_or(|network| match names.subject.address {
            Some(address) => network.contains(address),
            None => effect == Effect::Deny,
        });
        user && client && network && !(self.anonymous && names.subject.user.is_some())
    }

    /// Tenants choose their own usernames and client IDs, so a name means something only in one of them. `*` alone is
    /// not a name.
    pub fn names_clients(&self) -> bool {
        self.user.iter().chain(&self.client).any(|name| &*name.text != "*")
    }
}

/// Allows or denies actions on topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub effect: Effect,
    pub(super) who: Who,
    pub(super) actions: Actions,
    /// One bit per QoS, the lowest for QoS 0; 0: any QoS.
    pub(super) qos: u8,
    /// Matches only messages with, or without, RETAIN. Has no text form.
    pub(super) retained: Option<bool>,
    /// Matches only shared subscriptions whose group matches this glob.
    pub(super) share: Option<Box<str>>,
    /// At least one, except in a rule for `connect`.
    pub(super) topics: Arc<[TopicPattern]>,
    /// The `unchecked` keyword, which exempts the rule from validation. Does not affect matching.
    pub(super) is_unchecked: bool,
}

impl Rule {
    /// A rule for everybody.
    pub fn new(effect: Effect, actions: Actions, topics: Vec<TopicPattern>) -> Self {
        Self {
            effect,
            who: Who::default(),
            actions,
            qos: 0,
            retained: None,
            share: None,
            topics: topics.into(),
            is_unchecked: false,
        }
    }

    /// The same rule for some QoS levels; an empty list means any.
    #[must_use]
    pub fn at_qos(mut self, levels: &[QoS]) -> Self {
        self.qos = levels.iter().fold(0, |all, level| all | 1 << *level as u8);
        self
    }

    /// The same rule for messages with, or without, RETAIN; `None`: for both.
    #[must_use]
    pub fn of_retained(mut self, retained: Option<bool>) -> Self {
        self.retained = retained;
        self
    }

    /// Whether it applies to all clients.
    pub fn is_for_everybody(&self) -> bool {
        self.who == Who::default()
    }

    /// The same rule for the clients of one tenant, whose name must be valid.
    #[must_use]
    pub fn for_tenant(mut self, tenant: &str) -> Self {
        self.who.tenant = Some(tenant.into());
        self
    }

    /// The tenant to which it is limited.
    pub fn tenant(&self) -> Option<&str> {
        self.who.tenant.as_deref()
    }

    /// The same rule for one user.
    #[must_use]
    pub fn for_user(mut self, user: &str) -> Self {
        self.who.user = Some(user.into());
        self
    }

    /// The same rule for one client id.
    #[must_use]
    pub fn for_client(mut self, client_id: &str) -> Self {
        self.who.client = Some(client_id.into());
        self
    }

    /// The same rule for the clients in a network.
    #[must_use]
    pub fn for_network(mut self, network: Network) -> Self {
        self.who.network = Some(network);
        self
    }

    /// The same rule for the shared subscriptions of a group.
    #[must_use]
    pub fn for_share(mut self, group: &str) -> Self {
        self.share = Some(group.into());
        self
    }

    /// The same rule for anonymous clients.
    #[must_use]
    pub fn for_anonymous(mut self) -> Self {
        self.who.anonymous = true;
        self
    }

    /// The same rule, exempt from [`Rules::refusals`](super::Rules::refusals).
    #[must_use]
    pub fn unchecked(self) -> Self {
        Self { is_unchecked: true, ..self }
    }

    /// Whether it allows something on a topic.
    pub(super) fn grants_topics(&self) -> bool {
        self.effect == Effect::Allow && !self.is_connect()
    }

    /// Whether it depends on the client's address.
    pub fn looks_at_address(&self) -> bool {
        self.who.network.is_some()
    }

    /// Whether it depends on the groups of the user.
    pub fn names_groups(&self) -> bool {
        self.topics.iter().any(TopicPattern::names_groups)
    }

    /// Whether its action is `connect`.
    pub fn is_connect(&self) -> bool {
        self.actions == Actions::CONNECT
    }

    /// Whether it matches a topic literally.
    pub fn is_exact(&self) -> bool {
        self.topics.iter().any(TopicPattern::is_exact)
    }

    /// Whether its `share` condition holds. `group`: that of a shared subscription.
    fn matches_share(&self, group: Option<&str>) -> bool {
        self.share.as_deref().is_none_or(|pattern| group.is_some_and(|group| glob(pattern, group)))
    }

    /// Whether one of its topics is below `$delayed`.
    pub(super) fn names_delayed(&self) -> bool {
        self.topics.iter().any(|pattern| mqtt::topic::is_delayed(pattern.as_str()))
    }

    /// Whether one of its topics begins with this text.
    pub fn names_prefix(&self, prefix: &str) -> bool {
        self.topics.iter().any(|pattern| pattern.as_str().starts_with(prefix))
    }

    /// Whether it matches by one of `topics`, which are some or all of its own.
    pub(super) fn matches(&self, query: &Query<'_>, topics: &[TopicPattern]) -> bool {
        let &Query { names, topic, qos, retain, share, is_delay, .. } = query;
        let matches = |pattern: &TopicPattern| match query.accepts_overlap(self.effect) {
            true => pattern.overlaps(topic, names.subject),
            false => pattern.covers(topic, names.subject),
        };
        self.actions.has(query.actions(self.effect))
            && (self.qos == 0 || self.qos & (1 << qos as u8) != 0)
            && retain.zip(self.retained).is_none_or(|(retain, wanted)| retain == wanted)
            && self.matches_share(share)
            && (!is_delay || self.names_delayed())
            && topics.iter().any(matches)
            && self.who.matches(names, self.effect)
    }

    /// Whether it is a `connect` rule for this client.
    pub(super) fn matches_connect(&self, names: &Names<'_>) -> bool {
        self.is_connect() && self.who.matches(names, self.effect)
    }
}
