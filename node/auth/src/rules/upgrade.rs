//! Converts the rules of release 0.4, in which an allow rule did not close the topics, and `subscribe` included `consume`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use mqtt::{QoS, Tenant};

use super::rule::Who;
use super::{Actions, Ask, Effect, Rule, RuleIndex, Rules, Subject, TopicPattern};

/// A work queue that predates `consume`. Names and filters are global.
pub struct InheritedQueue<'a> {
    pub name: &'a str,
    pub tenant: Option<&'a Tenant>,
    pub filters: &'a [Box<str>],
    /// The clients that are known to work on it.
    pub workers: Vec<Subject<'a>>,
}

impl Rule {
    /// Whether release 0.4 cannot parse it, or would read its actions as `any`.
    pub fn needs_release_0_5(&self) -> bool {
        let former_any = Actions::PUBLISH.and(Actions::SUBSCRIBE).and(Actions::RETAIN);
        self.is_unchecked
            || self.actions == former_any
            || self.actions != Actions::ANY && self.actions.has(Actions::CONSUME)
    }

    /// `allow any # $#`
    pub fn allow_everything() -> Self {
        let topics = ["#", "$#"].map(|filter| filter.parse().expect("a pattern"));
        Self::new(Effect::Allow, Actions::ANY, topics.into())
    }

    fn who_in(&self, tenant: Option<&Tenant>) -> Who {
        Who { tenant: tenant.map(|tenant| tenant.name().into()), ..self.who.clone() }
    }

    /// This rule's grant of `filter`, as `consume`, and for no more clients than `who`.
    fn as_consume(&self, who: Who, filter: &str, subject: &Subject<'_>) -> Option<Self> {
        let own = subject.localized(|subject| self.topics.iter().find(|own| own.covers(filter, subject)))?;
        // A placeholder must keep restricting the grant.
        let topic = filter.parse().ok().filter(|topic: &TopicPattern| own.is_plain() && topic.is_plain());
        let topics = [topic.unwrap_or_else(|| own.clone())].into();
        Some(Self { who, actions: Actions::CONSUME, topics, ..self.clone() })
    }
}

impl RuleIndex {
    /// Whether the list was written for a default of allow: each allow rule is an exception to a later deny rule, other
    /// than a catch-all.
    pub fn is_denylist(&self) -> bool {
        self.rules().0.iter().enumerate().filter(|(_, rule)| rule.grants_topics()).all(|(position, rule)| {
            let is_eligible = |at, denied: &[TopicPattern]| {
                at > position && denied.iter().all(|topic| !matches!(topic.as_str(), "#" | "$#"))
            };
            rule.topics
                .iter()
                .any(|topic| self.first_opposing(rule, rule.actions, Some(topic), is_eligible).is_some())
        })
    }

    /// The list with a `consume` rule before each rule by which a worker gets its jobs. If a queue has no known worker, a
    /// rule that spells out its filter is taken for a worker's. Nobody gets a job that `subscribe` did not grant.
    pub fn with_consume_rules(&self, queues: &[InheritedQueue<'_>]) -> Rules {
        let rules = &self.rules().0;
        let mut added: BTreeMap<usize, Vec<Rule>> = BTreeMap::new();
        for (queue, filter) in
            queues.iter().flat_map(|queue| queue.filters.iter().map(move |filter| (queue, filter)))
        {
            let grants = match queue.workers.as_slice() {
                [] => self.dedicated_rules(queue, &local_filter(queue.tenant, filter)),
                workers => {
                    workers.iter().filter_map(|worker| self.worker_rule(queue, filter, worker)).collect()
                }
            };
            for (position, rule) in grants {
                let before = added.entry(position).or_default();
                let mut present =
                    rules[..position].iter().rev().take_while(|rule| rule.actions == Actions::CONSUME);
                if !before.contains(&rule) && !present.any(|other| *other == rule) {
                    before.push(rule);
                }
            }
        }
        let with_added =
            |(at, rule): (usize, &Rule)| added.remove(&at).into_iter().flatten().chain([rule.clone()]);
        Rules(rules.iter().enumerate().flat_map(with_added).collect())
    }

    /// The rule that keeps a worker in whose own rules grant it `subscribe`. It only names the queue, so the worker still
    /// loses its jobs with those rules. It belongs at the start of the list.
    pub fn rule_naming_queue(&self, worker: &Subject<'_>, queue: &str) -> Option<Rule> {
        let user = worker.user.filter(|user| !user.contains('*'))?;
        if self.names_queue(worker, queue, QoS::AtLeastOnce) {
            return None;
        }
        let [user, queue] = [user, queue]
            .map(|name| worker.tenant.and_then(|tenant| tenant.local_name(name)).unwrap_or(name));
        let topic = format!("$queue/{queue}").parse().ok()?;
        let rule = Rule::new(Effect::Allow, Actions::SUBSCRIBE, vec![topic]).for_user(user);
        Some(Rule { who: rule.who_in(worker.tenant), ..rule })
    }

    fn worker_rule(
        &self,
        queue: &InheritedQueue<'_>,
        filter: &str,
        worker: &Subject<'_>,
    ) -> Option<(usize, Rule)> {
        let qos = QoS::AtLeastOnce;
        let allowing = |ask| self.deciding(worker, ask).filter(|rule| rule.effect == Effect::Allow);
        if allowing(Ask::Consume { queue: queue.name, filter, qos, is_named: false }).is_some() {
            return None;
        }
        let rule = allowing(Ask::Subscribe { filter, qos })?;
        let mut who = rule.who_in(worker.tenant);
        // A `*` in a name would be a wildcard, so such a worker keeps the rule's own condition.
        worker.localized(|worker| match worker.user {
            Some(user) if !user.contains('*') => {
                who.user = Some(user.into());
            }
            Some(_) => {}
            None => who.anonymous = true,
        });
        let position = self.rules().0.iter().position(|other| std::ptr::eq(other, rule))?;
        Some((position, rule.as_consume(who, &local_filter(worker.tenant, filter), worker)?))
    }

    fn dedicated_rules(&self, queue: &InheritedQueue<'_>, local: &str) -> Vec<(usize, Rule)> {
        let is_dedicated = |rule: &Rule| {
            let applies = match rule.tenant() {
                None => queue.tenant.is_none() || !rule.who.names_clients(),
                own => own == queue.tenant.map(Tenant::name),
            };
            applies
                && rule.effect == Effect::Allow
                && rule.actions.has(Actions::SUBSCRIBE)
                && !rule.actions.has(Actions::CONSUME)
                && rule.share.is_none()
                && local != "#"
                && rule.topics.iter().any(|topic| topic.as_str() == local)
        };
        let dedicated = self.rules().0.iter().enumerate().filter(|(_, rule)| is_dedicated(rule));
        let converted = |(at, rule): (usize, &Rule)| {
            Some((at, rule.as_consume(rule.who_in(queue.tenant), local, &Subject::default())?))
        };
        dedicated.filter_map(converted).collect()
    }
}

fn local_filter<'a>(tenant: Option<&Tenant>, filter: &'a str) -> Cow<'a, str> {
    tenant.and_then(|tenant| tenant.unmount(filter)).unwrap_or(filter.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(lines: &[&str]) -> RuleIndex {
        RuleIndex::new(&Rules(lines.iter().map(|line| line.parse().expect(line)).collect()))
    }

    #[test]
    fn a_list_is_a_denylist_if_its_allow_rules_are_exceptions() {
        for (lines, expected) in [
            (&[][..], true),
            (&["deny subscribe $SYS/#", "allow user ann connect"], true),
            (&["allow user ann any admin/#", "deny any admin/#"], true),
            (&["allow user w subscribe $queue/q jobs/#", "deny subscribe $queue/q"], true),
            (&["allow user * any devices/%u/#"], false),
            (&["allow user * any devices/%u/#", "deny any # $#"], false),
            (&["deny any a/#", "allow any a/b"], false),
            (&["allow any # $#"], false),
        ] {
            assert_eq!(index(lines).is_denylist(), expected, "{lines:?}");
        }
    }

    #[test]
    fn workers_get_a_consume_rule_and_monitors_do_not() {
        let acme: Tenant = "acme".parse().expect("a name");
        let monitor = "allow user monitor subscribe #";
        for (tenant, worker, stored, added) in [
            (None, Some("w"), "allow user * subscribe #", Some("allow user w consume jobs/#")),
            (
                Some(&acme),
                Some("w"),
                "allow user * subscribe #",
                Some("allow tenant acme user w consume jobs/#"),
            ),
            (None, Some("jobs"), "allow subscribe %u/#", Some("allow user jobs consume %u/#")),
            (None, Some("w"), "allow user w any #", None),
            (None, Some("w"), "allow user w subscribe $queue/q jobs/#", None),
            (None, Some("w"), "allow user other subscribe jobs/#", None),
            (None, None, "allow user w-* publish,subscribe a jobs/#", Some("allow user w-* consume jobs/#")),
            (Some(&acme), None, "allow user w subscribe jobs/#", None),
            (None, None, "allow user w subscribe +/#", None),
        ] {
            let global = |name: &str| tenant.map_or(name.to_owned(), |tenant| tenant.qualify(name));
            let filter = tenant.map_or("jobs/#".to_owned(), |tenant| tenant.mount("jobs/#"));
            let (name, user, filters) = (global("q"), worker.map(global), [filter.into_boxed_str()]);
            let worker =
                user.as_deref().map(|user| Subject { user: Some(user), tenant, ..Subject::default() });
            let queues =
                [InheritedQueue { name: &name, tenant, filters: &filters, workers: Vec::from_iter(worker) }];
            let converted = index(&[monitor, stored]).with_consume_rules(&queues);
            let lines: Vec<String> = converted.0.iter().map(Rule::to_string).collect();
            assert_eq!(lines, [monitor].into_iter().chain(added).chain([stored]).collect::<Vec<_>>());
            assert_eq!(RuleIndex::new(&converted).with_consume_rules(&queues), converted, "{stored} again");
        }
    }
}
