//! Finds rules that parse, but cannot do what they appear to. Those that fail open are refused, and the others get a
//! warning.

use std::collections::HashMap;

use mqtt::tenant;
use mqtt::topic::has_wildcard;

use super::name::NamePattern;
use super::shadowing::Shadow;
use super::{Actions, Effect, Rule, RuleIndex, Rules};
use crate::lint::{self, Placeholders};

/// What is known about the names in a rule.
#[derive(Clone, Copy)]
pub struct KnownNames<'a> {
    /// Takes a global name. A name that a user really has is not a mistake, however odd.
    pub has_user: &'a dyn Fn(&str) -> bool,
    pub has_tenant: &'a dyn Fn(&str) -> bool,
    /// A tenant that has a user with this local name.
    pub tenant_of_user: &'a dyn Fn(&str) -> Option<String>,
    /// A client can use only the client IDs of its user.
    pub binds_client_ids: bool,
}

impl KnownNames<'_> {
    /// Every user and tenant may exist.
    pub const ANYTHING: KnownNames<'static> = KnownNames {
        has_user: &|_| true,
        has_tenant: &|_| true,
        tenant_of_user: &|_| None,
        binds_client_ids: true,
    };
}

/// A rule that must not be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// From 0.
    pub position: usize,
    /// Earlier rules decide everything that it names.
    pub is_unreachable: bool,
    /// What is wrong, and how to correct it.
    pub mistake: String,
    /// The same for the author of the list, with the rule and its number.
    pub message: String,
}

struct Mistake {
    what: String,
    fails_open: bool,
    /// The position of the rule that shadows it, and whether entirely.
    shadowed_by: Option<(usize, bool)>,
}

impl Rules {
    /// One warning for each rule that is probably a mistake. A warning quotes its rule as `text` prints it, and has no
    /// position, so it stays the same when the list is edited.
    pub fn lint(&self, known: KnownNames<'_>, text: fn(&Rule) -> String) -> Vec<String> {
        let warning = |(position, mistake): (usize, Mistake)| {
            format!("rule `{}`: {}", lint::abridged(&text(&self.0[position])), mistake.what)
        };
        self.mistakes(known, text).into_iter().map(warning).collect()
    }

    /// The mistakes that fail open, except those that the `stored` list has too: they must not block other edits.
    pub fn refusals(&self, stored: &Self, known: KnownNames<'_>, text: fn(&Rule) -> String) -> Vec<Refusal> {
        let failing_open =
            |rules: &Self| rules.mistakes(known, text).into_iter().filter(|(_, mistake)| mistake.fails_open);
        let mut tolerated: Option<HashMap<String, usize>> = None;
        let mut refusals = Vec::new();
        for (position, Mistake { what, shadowed_by, .. }) in failing_open(self) {
            let tolerated = tolerated.get_or_insert_with(|| {
                let mut counts = HashMap::new();
                failing_open(stored).for_each(|(at, _)| *counts.entry(text(&stored.0[at])).or_default() += 1);
                counts
            });
            let rule = &self.0[position];
            if let Some(count @ 1..) = tolerated.get_mut(&text(rule)) {
                *count -= 1;
                continue;
            }
            let way_out = match shadowed_by {
                Some((at, _)) => format!(", for example with `rookery rules add --at {}`", at + 1),
                None => format!(
                    ". If this is intended, write `{} unchecked …`",
                    match rule.effect {
                        Effect::Allow => "allow",
                        Effect::Deny => "deny",
                    }
                ),
            };
            refusals.push(Refusal {
                position,
                is_unreachable: shadowed_by.is_some_and(|(_, is_whole)| is_whole),
                message: format!("rule {}: `{}`: {what}{way_out}", position + 1, lint::abridged(&text(rule))),
                mistake: what,
            });
        }
        refusals
    }

    fn mistakes(&self, known: KnownNames<'_>, text: fn(&Rule) -> String) -> Vec<(usize, Mistake)> {
        let index = RuleIndex::new(self);
        let mistake = |position: usize, rule: &Rule| {
            let denies = rule.effect == Effect::Deny;
            if let Some(what) = rule.unproven_identity(known).or_else(|| rule.tenant_mistake(known)) {
                return Some(Mistake { what, fails_open: true, shadowed_by: None });
            }
            if let Some(what) = rule.condition_mistake(known).or_else(|| rule.topic_mistake()) {
                return Some(Mistake { what, fails_open: denies, shadowed_by: None });
            }
            let Shadow { position: at, part } =
                index.shadow(position).filter(|shadow| denies || shadow.part.is_none())?;
            let earlier = lint::abridged(&text(&self.0[at]));
            let scope =
                part.map(|(action, topic)| format!(" for {action} on {}", lint::abridged(topic.as_str())));
            let what = format!(
                "the earlier rule `{earlier}` always matches first{}: put this one before it",
                scope.unwrap_or_default()
            );
            Some(Mistake { what, fails_open: denies, shadowed_by: Some((at, part.is_none())) })
        };
        let checked = self.0.iter().enumerate().filter(|(_, rule)| !rule.is_unchecked);
        checked.filter_map(|(position, rule)| Some((position, mistake(position, rule)?))).collect()
    }
}

impl Rule {
    /// A rule for one user or client ID is exempt: its placeholder does not separate users.
    fn unproven_identity(&self, known: KnownNames<'_>) -> Option<String> {
        let names_one = self.who.user.iter().chain(&self.who.client).any(|name| name.literal().is_some());
        if self.effect == Effect::Deny || known.binds_client_ids || names_one {
            return None;
        }
        let topic = self.topics.iter().find(|topic| topic.trusts_client_id())?;
        Some(format!(
            "a client can choose any unused client ID, and so reach another's {}: use ${{username}}, or tie IDs to \
             users with auth.client_ids",
            lint::abridged(topic.as_str())
        ))
    }

    fn tenant_mistake(&self, known: KnownNames<'_>) -> Option<String> {
        let user = self.who.user.as_ref().and_then(NamePattern::literal)?;
        if self.effect == Effect::Allow || self.tenant().is_some() {
            return None;
        }
        let tenant = (known.tenant_of_user)(user).filter(|_| !(known.has_user)(user))?;
        Some(format!(
            "only tenants have this user, and a name applies in one tenant only: add `tenant {tenant}`"
        ))
    }

    fn condition_mistake(&self, known: KnownNames<'_>) -> Option<String> {
        if let Some(name) = self.tenant()
            && !(known.has_tenant)(name)
        {
            return Some(format!(
                "the tenant {name:?} does not exist, so the rule matches nobody: correct the name, or add the tenant first"
            ));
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
                "an anonymous client has no username or group: omit `anonymous`"
            } else {
                return lint::filter(filter, Placeholders::Expanded);
            };
            Some(mistake.to_owned())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: KnownNames<'static> = KnownNames {
        has_user: &|name| ["$tenant/acme/Lee, Ann", "both"].contains(&name),
        has_tenant: &|name| name == "acme",
        tenant_of_user: &|name| ["tim", "both"].contains(&name).then(|| "acme".to_owned()),
        binds_client_ids: false,
    };

    fn rules(lines: &[&str]) -> Rules {
        Rules(lines.iter().map(|line| Rule::read(line).expect(line)).collect())
    }

    fn warnings(lines: &[&str]) -> Vec<String> {
        rules(lines).lint(KNOWN, Rule::to_string)
    }

    fn refusals(stored: &[&str], lines: &[&str]) -> Vec<String> {
        let refusals = rules(lines).refusals(&rules(stored), KNOWN, Rule::to_string);
        refusals.into_iter().map(|refusal| refusal.message).collect()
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
            ("deny user tim any #", "add `tenant acme`"),
            ("deny any a/*", "wildcards are"),
            ("deny any a/{username}/#", "not a placeholder"),
            ("deny exact subscribe a/%u", "not expanded"),
            ("deny exact publish a/#", "omit `exact`"),
            ("allow anonymous any a/%u", "no username"),
        ] {
            let found = warnings(&[line]);
            assert!(found.len() == 1 && found[0].contains(expected), "{line}: {found:?}");
            assert_eq!(refusals(&[], &[line]).len(), usize::from(line.starts_with("deny")), "{line}");
            assert_eq!(warnings(&[&line.replacen(' ', " unchecked ", 1)]), [""; 0]);
        }
    }

    #[test]
    fn a_rule_that_an_earlier_one_overrides_is_reported() {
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
            ("allow publish #", "deny any a", true),
            ("allow user * subscribe a", "deny user ann any a", true),
            ("allow any a/#", "deny any a/secret b", true),
            ("allow user dev-* any #", "deny user dev-1* any a", true),
            ("allow address 10.0.0.0/8 any #", "deny address 10.1.0.0/16 any a", true),
            ("allow user * any a/%u/#", "deny user ann any a/ann/x", true),
            ("allow user * any a/%u/#", "deny user * any a/${username}/x", true),
            ("allow any $SYS/#", "deny subscribe $SYS/clients/#", true),
            ("allow any # $#", "deny subscribe $queue/jobs", true),
            ("allow subscribe a", "deny any a", false),
            ("allow any #", "deny any # $#", false),
            ("allow any $+", "deny any $#", false),
            ("allow user dev-1* any #", "deny user dev-* any a", false),
            ("allow address 10.0.0.0/16 any #", "deny address 10.0.0.0/8 any a", false),
            ("allow user * any a/%u/#", "deny user ann any a/bob/x", false),
            ("allow any a", "deny user both any b", false),
            ("deny publish #", "allow any a", false),
            ("allow any qos=0 #", "deny any a", false),
            ("allow any a/%u", "deny any a/+", false),
            ("allow any a", "deny any a b", false),
            ("deny exact subscribe #", "allow subscribe #", false),
            ("deny share g subscribe #", "allow tenant acme user \"Lee, Ann\" subscribe a", false),
        ] {
            assert_eq!(warnings(&[earlier, later]).len(), usize::from(is_overridden), "{earlier}; {later}");
        }
    }

    #[test]
    fn several_rules_can_shadow_one_however_long_the_list_is() {
        let devices: Vec<_> = (0..300).map(|n| format!("allow user d{n} any d/{n}")).collect();
        let mut lines: Vec<&str> = devices.iter().map(String::as_str).collect();
        lines.extend(["allow publish a", "allow subscribe a", "deny publish,subscribe a"]);
        let refused = refusals(&[], &lines);
        assert!(refused.len() == 1 && refused[0].starts_with("rule 303: "), "{refused:?}");
        assert!(refused[0].ends_with("--at 301`"), "{refused:?}");
    }

    #[test]
    fn only_new_mistakes_are_refused() {
        let stored = ["deny any b/x", "allow any a/#", "deny any a/x"];
        let [effective, allow, void] = stored;
        for (lines, refused) in [
            (&["allow any c", effective, allow, void][..], 0),
            (&[void, allow, void], 0),
            (&[allow, void, void], 1),
            (&[allow, void, "deny any a/y"], 1),
            (&["allow any b/#", effective, allow, void], 1),
        ] {
            assert_eq!(refusals(&stored, lines).len(), refused, "{lines:?}");
        }
    }

    #[test]
    fn a_client_id_alone_is_no_identity() {
        for (line, is_refused) in [
            ("allow subscribe notice/%c", true),
            ("allow user * any a/%u b/dev-${clientid}/#", true),
            ("allow user dev-* client dev-* any a/%c", true),
            ("allow unchecked subscribe notice/%c", false),
            ("allow user fleet any a/%c", false),
            ("allow any a/%u/%c b/${cert.cn}-%c c/${group}/%c", false),
            ("deny any a/%c", false),
        ] {
            assert_eq!(refusals(&[], &[line]).len(), usize::from(is_refused), "{line}");
            let bound = KnownNames { binds_client_ids: true, ..KNOWN };
            assert_eq!(rules(&[line]).lint(bound, Rule::to_string), [""; 0]);
        }
    }
}
