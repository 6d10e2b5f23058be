//! Finds the rules that match everything that another rule names. Errs towards finding none.

use util::text::glob;

use super::index::{Conditions, Search};
use super::name::NamePattern;
use super::rule::Who;
use super::{Actions, Membership, Rule, RuleIndex, Subject, TopicPattern};

/// An earlier rule of the opposite effect that keeps a rule from deciding.
pub(super) struct Shadow<'a> {
    pub position: usize,
    /// The action and topic that it takes; `None`: the rule never decides anything.
    pub part: Option<(&'static str, &'a TopicPattern)>,
}

impl RuleIndex {
    /// A partial shadow counts only if the earlier rule is the broader one, so that the later was meant as its exception.
    /// `allow subscribe a` followed by `deny any a` is the usual way to make `a` read-only.
    pub(super) fn shadow(&self, position: usize) -> Option<Shadow<'_>> {
        let rules = &self.rules().0;
        let rule = &rules[position];
        let earlier = |action, topic| self.first_opposing(rule, action, topic, |at, _| at < position);
        if rule.is_connect() {
            return earlier(Actions::CONNECT, None).map(|position| Shadow { position, part: None });
        }
        let mut is_whole = true;
        let mut first = position;
        let mut partial = None;
        for (name, action) in Actions::NAMED.into_iter().filter(|(_, action)| rule.actions.has(*action)) {
            for topic in rule.topics.iter() {
                let Some(at) = earlier(action, Some(topic)) else {
                    is_whole = false;
                    continue;
                };
                first = first.min(at);
                let other = &rules[at];
                let is_as_broad =
                    || rule.who.includes(&other.who) && other.topics.iter().any(|own| own == topic);
                if partial.is_none() && !is_as_broad() {
                    partial = Some(Shadow { position: at, part: Some((name, topic)) });
                }
            }
        }
        if is_whole { Some(Shadow { position: first, part: None }) } else { partial }
    }

    /// The first rule of the opposite effect that has one of `actions`, and includes the clients of `rule` and `topic`.
    /// `is_eligible` gets its position and the pattern that includes the topic.
    pub(super) fn first_opposing(
        &self,
        rule: &Rule,
        actions: Actions,
        topic: Option<&TopicPattern>,
        is_eligible: impl Fn(usize, &[TopicPattern]) -> bool,
    ) -> Option<usize> {
        // A placeholder stands for the name that the rule gives, or else for itself.
        let subject = Subject {
            client_id: level_of(rule.who.client.as_ref()).unwrap_or("%c"),
            user: level_of(rule.who.user.as_ref()).or(Some("%u")),
            common_name: Some("${cert.cn}"),
            groups: Membership(Some(&is_group_placeholder)),
            ..Subject::default()
        };
        let filter = topic.map(|topic| match topic.is_exact() {
            true => topic.as_str().to_owned(),
            false => (topic.as_str().replace("${username}", "%u").replace("${clientid}", "%c"))
                .replace("%u", subject.user.unwrap_or_default())
                .replace("%c", subject.client_id),
        });
        let mut by_effect = [actions; 2];
        by_effect[rule.effect as usize] = Actions::NONE;
        let search = Search {
            conditions: Conditions::of_rule(rule),
            filter: filter.as_deref(),
            actions: by_effect,
            accepts_overlap: [false; 2],
        };
        self.first(&search, |at, other, patterns| {
            let has_topic = |(topic, filter): (&TopicPattern, &str)| {
                let includes = |own: &TopicPattern| {
                    own == topic || !own.is_exact() && filter != "$#" && own.covers(filter, &subject)
                };
                (!mqtt::topic::is_delayed(filter) || other.names_delayed()) && patterns.iter().any(includes)
            };
            other.actions.has(actions)
                && is_eligible(at, patterns)
                && (other.qos == 0 || rule.qos != 0 && other.qos | rule.qos == other.qos)
                && other
                    .share
                    .as_deref()
                    .is_none_or(|own| rule.share.as_deref().is_some_and(|share| glob(own, share)))
                && other.who.includes(&rule.who)
                && topic.zip(search.filter).is_none_or(has_topic)
        })
    }
}

fn level_of(name: Option<&NamePattern>) -> Option<&str> {
    name?.literal().filter(|name| !name.contains(['/', '+', '#']))
}

fn is_group_placeholder(level: &str) -> bool {
    level == super::pattern::GROUP
}

impl Who {
    fn includes(&self, other: &Self) -> bool {
        // Only a `*` matches the other pattern's `*`, so a match of the texts implies inclusion.
        let includes = |own: &NamePattern, other: &Option<NamePattern>| {
            other.as_ref().is_some_and(|other| glob(&own.text, &other.text))
        };
        let has_tenant = self.tenant == other.tenant || self.tenant.is_none() && !self.names_clients();
        let has_user = self.user.as_ref().is_none_or(|user| includes(user, &other.user));
        let has_client =
            self.client.as_ref().is_none_or(|client| &*client.text == "*" || includes(client, &other.client));
        let has_network = self.network.is_none_or(|own| {
            let addresses = other.network.map(|network| network.addresses());
            addresses
                .is_some_and(|addresses| own.contains(*addresses.start()) && own.contains(*addresses.end()))
        });
        has_tenant && has_user && has_client && has_network && (!self.anonymous || other.anonymous)
    }
}
