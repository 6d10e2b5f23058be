//! Finds rules that parse, but cannot do what they appear to. A deny rule that matches nobody fails open.

use mqtt::tenant;
use mqtt::topic::has_wildcard;

use super::rule::Who;
use super::{Actions, Effect, Rule, Rules, Subject, TopicPattern};
use crate::lint::{self, Placeholders};

/// How many allow rules, and how many deny rules, later ones are compared with. It keeps the check linear.
const OVERRIDING_RULES_MAX: usize = 256;

/// Tells which of the names in a rule exist.
#[derive(Clone, Copy)]
pub struct KnownNames<'a> {
    /// Takes a global name. A name that a user really has is not a mistake, however odd.
    pub has_user: &'a dyn Fn(&str) -> bool,
    pub has_tenant: &'a dyn Fn(&str) -> bool,
}

impl Rules {
    /// One warning for each rule that is probably a mistake. A warning quotes its rule as `text` prints it, and has no
    /// position, so it stays the same when the list is edited.
    pub fn lint(&self, known: KnownNames<'_>, text: fn(&Rule) -> String) -> Vec<String> {
        let shown = |rule: &Rule| lint::abridged(&text(rule));
        let mut warnings = Vec::new();
        let mut allowing: Vec<&Rule> = Vec::new();
        let mut denying: Vec<&Rule> = Vec::new();
        for rule in self.0.iter() {
            let (same, opposite) = match rule.effect {
                Effect::Allow => (&mut allowing, &denying),
                Effect::Deny => (&mut denying, &allowing),
            };
            let mistake = rule.condition_mistake(known).or_else(|| rule.topic_mistake()).or_else(|| {
                let earlier = opposite.iter().find(|earlier| earlier.overrides(rule))?;
                Some(format!("the earlier rule `{}` always matches first: swap them", shown(earlier)))
            });
            if let Some(mistake) = mistake {
                warnings.push(format!("rule `{}`: {mistake}", shown(rule)));
            }
            if same.len() < OVERRIDING_RULES_MAX {
                same.push(rule);
            }
        }
        warnings
    }
}

impl Rule {
    fn condition_mistake(&self, known: KnownNames<'_>) -> Option<String> {
        if let Some(name) = self.tenant()
            && !(known.has_tenant)(name)
        {
            return Some(format!("the tenant {name:?} does not exist, so the rule matches nobody"));
        }
        if let Some(user) = &self.who.user
            && let Some(mistake) = lint::name_pattern("user", &user.text)
        {
            let prefix = self.tenant().map(|name| format!("{}{name}/", tenant::PREFIX)).unwrap_or_default();
            if !(known.has_user)(&format!("{prefix}{}", user.text)) {
                return Some(mistake);
            }
        }
        let client =
            self.who.client.as_ref().and_then(|client| lint::name_pattern("client ID", &client.text));
        client.or_else(|| match self.share.as_deref()? {
            group if group.contains('/') => {
                Some("share takes only the GROUP of $share/GROUP/FILTER".to_owned())
            }
            group => lint::name_pattern("share group", group),
        })
    }

    fn topic_mistake(&self) -> Option<String> {
        self.topics.iter().find_map(|pattern| {
            let filter = pattern.as_str();
            let needs_user = ["%u", "${username}", "${group}"].iter().any(|name| filter.contains(name));
            let mistake = if self.tenant().is_some() && filter.starts_with(tenant::PREFIX) {
                "a rule for a tenant sees its local topics: omit the prefix $tenant/NAME/"
            } else if pattern.is_exact() && has_wildcard(filter) && !self.actions.has(Actions::SUBSCRIBE) {
                "no message has a wildcard in its topic: omit `exact`"
            } else if pattern.is_exact() {
                return lint::filter(filter, Placeholders::Literal);
            } else if self.who.anonymous && self.effect == Effect::Allow && needs_user {
                "an anonymous client has no username or group: use ${clientid}"
            } else {
                return lint::filter(filter, Placeholders::Expanded);
            };
            Some(mistake.to_owned())
        })
    }

    /// Whether it matches every client, action and topic that `later` names. May err towards false.
    fn overrides(&self, later: &Self) -> bool {
        let has_actions = self.actions.and(later.actions) == self.actions;
        let has_qos = self.qos == 0 || later.qos != 0 && self.qos | later.qos == self.qos;
        let has_share = self.share.is_none() || self.share == later.share;
        let has_topic = |topic: &TopicPattern| self.topics.iter().any(|own| includes(own, topic));
        has_actions
            && has_qos
            && has_share
            && self.who.includes(&later.who)
            && later.topics.iter().all(has_topic)
    }
}

fn includes(pattern: &TopicPattern, other: &TopicPattern) -> bool {
    // Rules that name `$delayed`, a stream or a queue are consulted before catch-alls such as `$#`.
    let is_comparable = !pattern.is_exact() && !other.as_str().starts_with('$');
    pattern == other || is_comparable && pattern.covers(other.as_str(), &Subject::default())
}

impl Who {
    fn includes(&self, other: &Self) -> bool {
        let has_tenant = self.tenant == other.tenant || self.tenant.is_none() && !self.names_clients();
        let has_user = self.user.as_ref().is_none_or(|user| {
            other.user.as_ref().is_some_and(|other| &*user.text == "*" || user.text == other.text)
        });
        let has_client =
            self.client.as_ref().is_none_or(|client| &*client.text == "*" || self.client == other.client);
        let has_network = self.network.is_none() || self.network == other.network;
        has_tenant && has_user && has_client && has_network && (!self.anonymous || other.anonymous)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(lines: &[&str]) -> Vec<String> {
        let rules = Rules(lines.iter().map(|line| Rule::read(line).expect(line)).collect());
        let known = KnownNames {
            has_user: &|name| name == "$tenant/acme/Lee, Ann",
            has_tenant: &|name| name == "acme",
        };
        rules.lint(known, Rule::to_string)
    }

    #[test]
    fn a_rule_that_cannot_match_as_intended_is_reported() {
        for (line, expected) in [
            ("deny user '*' publish a", "quotes"),
            ("deny publish 'a/b'", "quotes"),
            ("deny client a,b connect", "not a list"),
            ("deny user \"Lee, Ann\" connect", "not a list"),
            ("deny publish a/b,a/c", "not a list"),
            ("deny user \"ann \" any #", "whitespace"),
            ("deny user \"\" any #", "empty"),
            ("deny user # any #", "only wildcard"),
            ("deny client ^dev-[0-9] any #", "only wildcard"),
            ("deny user all any #", "write *"),
            ("deny user anonymous any #", "by itself"),
            ("deny user @interns any #", "groups"),
            ("deny user !admin any #", "not negated"),
            ("allow client %u connect", "not expanded"),
            ("deny share $share/g subscribe a", "only the GROUP"),
            ("deny tenant acne any #", "does not exist"),
            ("deny tenant acme any $tenant/acme/a", "local topics"),
            ("deny any a/*", "wildcards are"),
            ("deny any a/{username}/#", "not a placeholder"),
            ("deny exact subscribe a/%u", "not expanded"),
            ("deny exact publish a/#", "omit `exact`"),
            ("allow anonymous any a/%u", "no username"),
        ] {
            let found = warnings(&[line]);
            assert!(found.len() == 1 && found[0].contains(expected), "{line}: {found:?}");
        }
    }

    #[test]
    fn only_a_rule_that_is_overridden_entirely_is_reported() {
        for (earlier, later, is_overridden) in [
            ("allow any #", "deny user ann publish a/+", true),
            ("allow user * any a/#", "deny tenant acme user ann publish qos=1 a/b", true),
            ("deny user ann connect", "allow user ann client c connect", true),
            ("deny any a/%u", "allow any a/%u", true),
            ("allow user * any #", "deny any #", false),
            ("allow user ann client c connect", "deny user ann connect", false),
            ("allow user ann any #", "deny tenant acme user ann any #", false),
            ("allow any # $#", "deny publish $delayed/#", false),
            ("allow any #", "deny anonymous connect", false),
            ("allow publish #", "deny any a", false),
            ("allow any qos=0 #", "deny any a", false),
            ("allow any a/%u", "deny any a/+", false),
            ("allow any a", "deny any a b", false),
            ("deny exact subscribe #", "allow subscribe #", false),
            ("deny share g subscribe #", "allow tenant acme user \"Lee, Ann\" subscribe a", false),
        ] {
            assert_eq!(warnings(&[earlier, later]).len(), usize::from(is_overridden), "{earlier}; {later}");
        }
    }
}
