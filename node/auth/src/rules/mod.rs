//! Rules that allow or deny actions on topics. The first rule that matches decides. Pure.
//!
//! ```text
//! allow user alice publish,subscribe home/alice/#
//! allow subscribe user/%c/inbox
//! allow publish,subscribe chat/${group}
//! deny client "old *" any #
//! ```

mod error;
mod index;
mod lint;
mod localize;
mod name;
mod packed;
mod pattern;
mod query;
mod restriction;
mod rule;
mod shadowing;
mod text;
mod upgrade;

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

pub use error::{RuleError, RuleSyntaxError};
pub use index::RuleIndex;
pub use lint::{KnownNames, Refusal};
pub(crate) use packed::PackedRule;
pub use pattern::TopicPattern;
pub use restriction::TENANT_RULES_MAX;
pub use rule::{Actions, Effect, Rule};
use serde::{Deserialize, Serialize};
pub(crate) use text::{value, words};
pub use upgrade::InheritedQueue;

use mqtt::{QoS, Tenant};

use name::Names;

/// The client that asks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Subject<'a> {
    pub client_id: &'a str,
    /// The authenticated user; `None`: the client is anonymous.
    pub user: Option<&'a str>,
    /// The common name of a certificate that was verified.
    pub common_name: Option<&'a str>,
    /// Its address, if known.
    pub address: Option<IpAddr>,
    pub groups: Membership<'a>,
    /// The names above, and the topic that it asks for, are global. Rules see their local forms.
    pub tenant: Option<&'a Tenant>,
}

/// Tells whether the user is a member of a group with this name. Only asked when a rule with `${group}` is reached.
/// `None`: nobody knows.
#[derive(Clone, Copy, Default)]
pub struct Membership<'a>(pub Option<&'a dyn Fn(&str) -> bool>);

impl fmt::Debug for Membership<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "known" } else { "unknown" })
    }
}

/// The action that it asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask<'a> {
    /// `topic` is a valid topic name.
    Publish { topic: &'a str, qos: QoS, retain: bool },
    /// `topic` is a whole `$delayed/SECONDS/TOPIC`. Only rules that name `$delayed` match, so that a catch-all does not
    /// forbid delays. If none matches, the delay is allowed. `TOPIC` must be allowed as a `Publish` too.
    Delay { topic: &'a str, qos: QoS, retain: bool },
    /// `filter` is a valid filter, `$share/group/…` included; only a `share` condition looks at the group.
    Subscribe { filter: &'a str, qos: QoS },
    /// Whether any topic of the filter may be subscribed to. For a reader whose messages are then checked one by one.
    SubscribePart { filter: &'a str, qos: QoS },
    /// Whether jobs on the topics of `filter` may be taken from `queue`. That takes `consume`, or `subscribe` if the list
    /// allows the queue by name, or another list does: `is_named`.
    /// Denying `subscribe` denies it too, because a worker reads its jobs.
    Consume { queue: &'a str, filter: &'a str, qos: QoS, is_named: bool },
}

/// Rules in their order. Decisions scan them, which suits the short lists of clients and tenants; see [`RuleIndex`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules(pub Arc<[Rule]>);

impl Rules {
    /// The effect of the first rule that matches; `None` if none does.
    pub fn decide(&self, subject: &Subject<'_>, ask: Ask<'_>) -> Option<Effect> {
        self.deciding(subject, ask).map(|rule| rule.effect)
    }

    /// Whether the client may connect: yes, unless the first `connect` rule that matches denies it.
    pub fn admits(&self, subject: &Subject<'_>) -> bool {
        subject.localized(|subject| {
            let names = Names::of(subject);
            self.0
                .iter()
                .find(|rule| rule.matches_connect(&names))
                .is_none_or(|rule| rule.effect == Effect::Allow)
        })
    }

    /// Whether any of them allows something on a topic.
    pub fn grants_topics(&self) -> bool {
        self.0.iter().any(Rule::grants_topics)
    }

    /// Whether any of them depends on the groups of the user.
    pub fn names_groups(&self) -> bool {
        self.0.iter().any(Rule::names_groups)
    }

    /// Whether one denies a topic without denying the filters that match it.
    pub fn denies_exact_topic(&self) -> bool {
        let denied =
            self.0.iter().filter(|rule| rule.effect == Effect::Deny).flat_map(|rule| rule.topics.iter());
        denied
            .filter(|pattern| pattern.is_exact())
            .any(|pattern| !mqtt::topic::has_wildcard(&pattern.to_string()))
    }

    /// The topic patterns that depend on the groups of the user.
    pub(crate) fn group_patterns(&self) -> impl Iterator<Item = &TopicPattern> {
        self.0.iter().flat_map(|rule| rule.topics.iter()).filter(|pattern| pattern.names_groups())
    }

    /// The first rule that matches.
    ///
    /// A message with RETAIN must be allowed as `publish` and as `retain`.
    pub fn deciding(&self, subject: &Subject<'_>, ask: Ask<'_>) -> Option<&Rule> {
        query::deciding(subject, ask, |query| self.0.iter().find(|rule| rule.matches(query, &rule.topics)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(lines: &[&str]) -> Rules {
        Rules(lines.iter().map(|line| line.parse().expect("a rule")).collect())
    }

    fn publish(topic: &str) -> Ask<'_> {
        Ask::Publish { topic, qos: QoS::AtMostOnce, retain: false }
    }

    fn subscribe(filter: &str) -> Ask<'_> {
        Ask::Subscribe { filter, qos: QoS::AtMostOnce }
    }

    const NOBODY: Subject<'_> = Subject {
        client_id: "c1",
        user: None,
        common_name: None,
        address: None,
        groups: Membership(None),
        tenant: None,
    };
    const ALICE: Subject<'_> = Subject { user: Some("alice"), common_name: Some("dev-7"), ..NOBODY };

    #[test]
    fn the_first_that_matches_decides() {
        let rules = rules(&["deny publish a/b", "allow publish a/#", "deny any #"]);
        let of = |ask| rules.decide(&ALICE, ask);
        assert_eq!(of(publish("a/b")), Some(Effect::Deny));
        assert_eq!(of(publish("a/c")), Some(Effect::Allow));
        assert_eq!(of(publish("b")), Some(Effect::Deny));
        assert_eq!(of(publish("$x/b")), None);
        assert_eq!(Rules::default().decide(&ALICE, publish("a")), None);
    }

    #[test]
    fn conditions() {
        let addressed = Subject { address: "10.1.2.3".parse().ok(), ..ALICE };
        for (line, subject, matches) in [
            ("allow user alice any #", ALICE, true),
            ("allow user al* any #", ALICE, true),
            ("allow user bob any #", ALICE, false),
            ("allow user * any #", ALICE, true),
            ("allow user * any #", NOBODY, false),
            ("allow client c1 any #", NOBODY, true),
            ("allow client c2 any #", NOBODY, false),
            ("allow user alice client c2 any #", ALICE, false),
            ("allow anonymous any #", NOBODY, true),
            ("allow anonymous any #", ALICE, false),
            ("allow address 10.0.0.0/8 any #", addressed, true),
            ("allow address 10.1.2.4 any #", addressed, false),
            // An unknown address is in no allowed network, and in every denied one.
            ("allow address 0.0.0.0/0 any #", ALICE, false),
            ("deny address 10.0.0.0/8 any #", ALICE, true),
        ] {
            let decided = rules(&[line]).decide(&subject, publish("x"));
            assert_eq!(decided.is_some(), matches, "{line} {subject:?}");
        }
    }

    #[test]
    fn a_name_counts_only_in_the_tenant_of_its_rule() {
        let tenants: [Tenant; 2] = ["a", "b"].map(|name| name.parse().expect("a tenant"));
        // Outside tenants, in a, and in b.
        for (conditions, expected) in [
            ("", [true, true, true]),
            ("user * client *", [true, true, true]),
            ("user alice", [true, false, false]),
            ("user al*", [true, false, false]),
            ("user * client c1", [true, false, false]),
            ("tenant a", [false, true, false]),
            ("tenant b user alice client c1", [false, false, true]),
            ("tenant a user bob", [false, false, false]),
        ] {
            for (tenant, matches) in [None, Some(&tenants[0]), Some(&tenants[1])].into_iter().zip(expected) {
                let global = |name: &str| tenant.map_or(name.to_owned(), |tenant| tenant.qualify(name));
                let [client_id, user, topic] = ["c1", "alice", "home/alice"].map(global);
                let subject = Subject { client_id: &client_id, user: Some(&user), tenant, ..NOBODY };
                for effect in ["allow", "deny"] {
                    let rules = rules(&[&format!("{effect} {conditions} any home/%u")]);
                    let decided = rules.decide(&subject, publish(&topic));
                    assert_eq!(decided.is_some(), matches, "{effect} {conditions} in {tenant:?}");
                }
                assert_eq!(rules(&[&format!("deny {conditions} connect")]).admits(&subject), !matches);
            }
        }
    }

    /// A rule may encode a name in any way. But if another authenticator gives a name in another encoding,
    /// only deny rules match it: that may be another user.
    #[test]
    fn encodings_of_a_name() {
        // NFC, as a log-in by password gives it; NFD, as macOS writes it; fullwidth letters.
        let (composed, apart, wide) = ("Andr\u{e9} M", "Andre\u{301} M", "\u{ff21}ndre\u{301} M");
        for (line, user, matches) in [
            (format!("user \"{composed}\""), composed, true),
            (format!("user \"{apart}\""), composed, true),
            (format!("user \"{apart}\""), apart, true),
            ("user \"Andre\u{301}\u{a0}M\"".to_owned(), composed, true),
            ("user Andre\u{301}*".to_owned(), composed, true),
            ("user \u{ff0a}".to_owned(), composed, false),
            (format!("client \"{apart}\""), composed, true),
        ] {
            let subject = Subject { client_id: user, user: Some(user), ..NOBODY };
            for effect in ["allow", "deny"] {
                let decided = rules(&[&format!("{effect} {line} any #")]).decide(&subject, publish("x"));
                assert_eq!(decided.is_some(), matches, "{effect} {line} {user}");
            }
        }
        for (other, denied) in [(apart, Some(Effect::Deny)), (wide, None)] {
            let subject = Subject { client_id: "c", user: Some(other), ..NOBODY };
            let of = |effect: &str| {
                rules(&[&format!("{effect} user \"{composed}\" any #")]).decide(&subject, publish("x"))
            };
            assert_eq!((of("allow"), of("deny")), (None, denied), "{other}");
        }
    }

    #[test]
    fn a_retained_message_needs_both_actions() {
        let retained = |lines: &[&str]| {
            rules(lines).decide(&ALICE, Ask::Publish { topic: "a", qos: QoS::AtMostOnce, retain: true })
        };
        assert_eq!(retained(&["allow publish a"]), None);
        assert_eq!(retained(&["allow retain a"]), None);
        assert_eq!(retained(&["allow publish,retain a"]), Some(Effect::Allow));
        assert_eq!(retained(&["deny publish a", "allow any a"]), Some(Effect::Deny));
        assert_eq!(retained(&["deny retain a", "allow any a"]), Some(Effect::Deny));
    }

    #[test]
    fn reading_a_topic_is_not_consuming_its_jobs() {
        let consume = Ask::Consume { queue: "q", filter: "jobs/#", qos: QoS::AtLeastOnce, is_named: false };
        for (lines, is_allowed) in [
            (&["allow subscribe # $#"][..], false),
            (&["allow publish,subscribe,retain jobs/#"], false),
            (&["allow subscribe jobs/# $queue/other"], false),
            (&["allow consume $queue/q"], false),
            (&["allow consume jobs/#"], true),
            (&["allow any #"], true),
            (&["allow subscribe #", "allow consume jobs/#"], true),
            (&["allow subscribe jobs/# $queue/q"], true),
            (&["allow subscribe $worker/q/#", "allow subscribe #"], true),
            (&["deny subscribe jobs/secret", "allow any #"], false),
            (&["deny consume jobs/secret", "allow subscribe jobs/# $queue/q"], false),
        ] {
            assert_eq!(rules(lines).decide(&ALICE, consume) == Some(Effect::Allow), is_allowed, "{lines:?}");
        }
        assert_eq!(rules(&["allow consume #"]).decide(&ALICE, subscribe("jobs/#")), None);
        assert_eq!(rules(&["deny consume #"]).decide(&ALICE, subscribe("jobs/#")), None);
    }

    #[test]
    fn only_rules_that_name_delayed_decide_about_a_delay() {
        let delay = Ask::Delay { topic: "$delayed/60/a", qos: QoS::AtMostOnce, retain: false };
        let some = rules(&["allow any #", "allow user alice publish $delayed/60/#", "deny any $delayed/#"]);
        assert_eq!(some.decide(&ALICE, delay), Some(Effect::Allow));
        assert_eq!(some.decide(&NOBODY, delay), Some(Effect::Deny));
        let padded = Ask::Delay { topic: "$delayed/060/a", qos: QoS::AtMostOnce, retain: false };
        assert_eq!(rules(&["deny publish $delayed/60/#"]).decide(&NOBODY, padded), Some(Effect::Deny));
        let everything = Rule::new(Effect::Deny, Actions::ANY, vec![TopicPattern::everything()]);
        for catch_all in [rules(&["deny any #", "deny any %u/#"]), Rules(Arc::new([everything]))] {
            assert_eq!(catch_all.decide(&NOBODY, delay), None);
        }
    }

    #[test]
    fn qos_is_a_condition() {
        let rules = rules(&["allow publish,subscribe qos=0,1 a"]);
        for (qos, decided) in [
            (QoS::AtMostOnce, Some(Effect::Allow)),
            (QoS::AtLeastOnce, Some(Effect::Allow)),
            (QoS::ExactlyOnce, None),
        ] {
            assert_eq!(rules.decide(&ALICE, Ask::Publish { topic: "a", qos, retain: false }), decided);
            assert_eq!(rules.decide(&ALICE, Ask::Subscribe { filter: "$share/g/a", qos }), decided);
        }
    }

    /// A wider filter does not get around a deny rule.
    #[test]
    fn a_subscription_is_allowed_as_a_whole_and_denied_for_a_part() {
        let rules = rules(&["deny subscribe a/secret", "allow subscribe a/#"]);
        for (filter, decided) in [
            ("a/b", Some(Effect::Allow)),
            ("a/b/+", Some(Effect::Allow)),
            ("a/secret", Some(Effect::Deny)),
            ("a/+", Some(Effect::Deny)),
            ("a/#", Some(Effect::Deny)),
            ("#", Some(Effect::Deny)),
            ("$share/g/a/+", Some(Effect::Deny)),
            ("+/b", None),
            ("b", None),
        ] {
            assert_eq!(rules.decide(&ALICE, subscribe(filter)), decided, "{filter}");
        }
    }

    #[test]
    fn an_exact_rule_matches_only_its_own_filter() {
        let rules = rules(&["deny exact subscribe # a/%u", "allow exact subscribe $x/+", "allow any #"]);
        for (filter, decided) in [
            ("#", Some(Effect::Deny)),
            ("$share/g/#", Some(Effect::Deny)),
            ("a/%u", Some(Effect::Deny)),
            ("a/alice", Some(Effect::Allow)),
            ("a/#", Some(Effect::Allow)),
            ("+/#", Some(Effect::Allow)),
            ("$x/+", Some(Effect::Allow)),
            ("$x/1", None),
        ] {
            assert_eq!(rules.decide(&ALICE, subscribe(filter)), decided, "{filter}");
        }
    }

    #[test]
    fn dollar_wildcards_match_what_plain_ones_leave_out() {
        for (pattern, filter, covers, overlaps) in [
            ("$#", "$SYS/#", true, true),
            ("$#", "$x", true, true),
            ("$#", "a", false, false),
            ("$#", "#", false, false),
            ("$+/a", "$x/a", true, true),
            ("$+/a", "$x/+", false, true),
            ("$+/a", "+/a", false, false),
            ("$+/a", "$x/b", false, false),
        ] {
            let matches = |effect| {
                rules(&[&format!("{effect} any {pattern}")]).decide(&ALICE, subscribe(filter)).is_some()
            };
            assert_eq!((matches("allow"), matches("deny")), (covers, overlaps), "{pattern} {filter}");
        }
    }

    #[test]
    fn a_share_condition_matches_only_shared_subscriptions() {
        let rules = rules(&["allow share w* subscribe a/#", "deny share * subscribe #", "allow any #"]);
        for (filter, decided) in [
            ("$share/workers/a/1", Effect::Allow),
            ("$share/workers/b", Effect::Deny),
            ("$share/other/a/1", Effect::Deny),
            ("b", Effect::Allow),
        ] {
            assert_eq!(rules.decide(&ALICE, subscribe(filter)), Some(decided), "{filter}");
        }
        let part = Ask::SubscribePart { filter: "b", qos: QoS::AtMostOnce };
        assert_eq!(rules.decide(&ALICE, part), Some(Effect::Allow));
    }

    #[test]
    fn only_connect_rules_decide_about_connecting() {
        let rules =
            rules(&["allow user alice client c1 connect", "deny user alice connect", "deny any # $#"]);
        assert!(rules.admits(&ALICE) && rules.admits(&NOBODY));
        assert!(!rules.admits(&Subject { client_id: "c2", ..ALICE }));
        assert_eq!(rules.decide(&ALICE, publish("a")), Some(Effect::Deny));
    }

    #[test]
    fn a_part_is_allowed_unless_all_of_it_is_denied_first() {
        let rules = rules(&["deny subscribe a/secret/#", "allow publish b/1", "allow subscribe a/+/%u"]);
        for (filter, decided) in [
            ("#", Some(Effect::Allow)),
            ("a/1/#", Some(Effect::Allow)),
            ("a/secret/+", Some(Effect::Deny)),
            ("a/+/bob", None),
            ("b/#", None),
        ] {
            assert_eq!(
                rules.decide(&ALICE, Ask::SubscribePart { filter, qos: QoS::AtMostOnce }),
                decided,
                "{filter}"
            );
        }
    }

    #[test]
    fn placeholder_values_stay_within_their_level() {
        let lines =
            ["allow any user/%u/#", "allow any dev-%c/x", "allow any cn/${cert.cn}", "allow any %u/y"];
        let rules = rules(&lines);
        let of = |user: &'static str, client: &'static str, topic: &'static str| {
            let subject = Subject { client_id: client, user: Some(user), common_name: Some(user), ..NOBODY };
            (rules.decide(&subject, publish(topic)), rules.decide(&subject, subscribe(topic)))
        };
        let allowed = (Some(Effect::Allow), Some(Effect::Allow));
        assert_eq!(of("alice", "c", "user/alice/a"), allowed);
        assert_eq!(of("alice", "c", "dev-c/x"), allowed);
        assert_eq!(of("alice", "c", "cn/alice"), allowed);
        for (user, client, topic) in [
            ("alice", "c", "user/bob/a"),
            ("a/b", "c", "user/a/b"),
            ("a/b", "c", "user/a/b/c"),
            ("", "c", "user//a"),
            ("", "", "dev-/x"),
            ("$SYS", "c", "$SYS/y"),
            ("x", "y/x", "dev-y/x"),
        ] {
            assert_eq!(of(user, client, topic), (None, None), "{user:?} {client:?} {topic}");
        }
        for (user, client, filter) in [
            ("+", "c", "user/+/a"),
            ("#", "c", "user/#"),
            ("#", "c", "cn/#"),
            ("x", "+", "dev-+/x"),
            ("x", "#", "dev-#"),
        ] {
            let subject = Subject { client_id: client, user: Some(user), common_name: Some(user), ..NOBODY };
            assert_eq!(rules.decide(&subject, subscribe(filter)), None, "{user:?} {client:?} {filter}");
        }
    }

    #[test]
    fn a_group_is_a_level_that_only_its_members_match() {
        let rules = |effect: &str| rules(&[&format!("{effect} any e/${{group}}/#")]);
        let (allow, deny) = (rules("allow"), rules("deny"));
        let is_member = |group: &str| ["42", "$x"].contains(&group);
        let member = Subject { groups: Membership(Some(&is_member)), ..ALICE };
        let (matches, nothing) = ((true, true), (false, false));
        for (topic, subject, expected) in [
            ("e/42", member, matches),
            ("e/42/a", member, matches),
            ("e/43/a", member, nothing),
            ("e//a", member, nothing),
            ("f/42/a", member, nothing),
            // Allow rules match no wildcard there, and deny rules any.
            ("e/+/a", member, (false, true)),
            ("e/#", member, (false, true)),
            ("#", member, (false, true)),
            ("e/42/#", member, matches),
            ("$share/43/e/42/+", member, matches),
            // An unknown membership counts against the client.
            ("e/42/a", ALICE, (false, true)),
            ("e/42/a", Subject { user: None, ..member }, (false, true)),
        ] {
            let decided = |rules: &Rules| rules.decide(&subject, subscribe(topic)).is_some();
            assert_eq!((decided(&allow), decided(&deny)), expected, "{topic} {subject:?}");
            if !topic.contains(['+', '#']) {
                let decided = |rules: &Rules| rules.decide(&subject, publish(topic)).is_some();
                assert_eq!((decided(&allow), decided(&deny)), expected, "publish {topic} {subject:?}");
            }
        }
        let first = super::tests::rules(&["allow any ${group}/#"]);
        let of = |topic| first.decide(&member, publish(topic)).is_some();
        assert!(of("42/a") && !of("$x/a"), "no topic of the server");
        assert!(first.names_groups() && !super::tests::rules(&["allow any %u/#"]).names_groups());
    }

    /// The groups are looked up only if the rest of the rule can match.
    #[test]
    fn nobody_is_asked_for_groups_without_need() {
        let is_member = |group: &str| panic!("asked for {group}");
        let subject = Subject { groups: Membership(Some(&is_member)), ..ALICE };
        let rules = rules(&["allow any a/#", "allow subscribe a/${group}", "allow any b/${group}"]);
        assert_eq!(rules.decide(&subject, publish("a/42")), Some(Effect::Allow));
        assert_eq!(rules.decide(&subject, publish("c/42")), None);
    }

    /// A client cannot avoid a deny rule by a name that does not fit into a level.
    #[test]
    fn a_placeholder_that_cannot_be_filled_denies_every_level() {
        let rules = rules(&["deny publish admin/%u/#", "allow publish #"]);
        let of = |user| rules.decide(&Subject { user, ..NOBODY }, publish("admin/x/y"));
        assert_eq!(of(Some("bob")), Some(Effect::Allow));
        assert_eq!(of(Some("x")), Some(Effect::Deny));
        assert_eq!(of(Some("a/b")), Some(Effect::Deny));
        assert_eq!(of(None), Some(Effect::Deny));
    }
}
