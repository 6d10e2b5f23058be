//! The index against the scan, and its work against the number of rules.

use std::cell::Cell;

use mqtt::{QoS, Tenant};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;
use crate::{KnownNames, Membership};

thread_local! {
    static STEPS: Cell<usize> = const { Cell::new(0) };
}

/// Counts a visit of a node or a candidate.
pub(super) fn count_step() {
    STEPS.set(STEPS.get() + 1);
}

fn steps<T>(work: impl FnOnce() -> T) -> usize {
    STEPS.set(0);
    work();
    STEPS.get()
}

const NAMES: &[&str] = &["a", "b", "ab", "ba", "a/b", "\u{e9}", "e\u{301}", "e\u{301}a"];
const GLOBS: &[&str] = &["*", "a", "b", "ab", "a*", "*a", "a*b", "*a*", "\u{e9}", "e\u{301}", "e\u{301}*"];
const NETWORKS: &[&str] = &["10.0.0.0/8", "10.0.0.1", "0.0.0.0/0", "fd00::/8"];
const ACTIONS: &[&str] = &["publish", "subscribe", "publish,retain", "consume", "any", "any", "connect"];

fn filter(levels: &'static [&'static str]) -> impl Strategy<Value = String> {
    let deep = vec!["a"; 33].join("/");
    let prefix = select(&["", "", "", "", "", "", "$SYS/", "$queue/", "$delayed/1/", "deep/"][..]);
    (prefix, prop::collection::vec(select(levels), 0..3), any::<bool>()).prop_map(
        move |(prefix, mut levels, rest)| {
            if rest || levels.is_empty() {
                levels.push("#");
            }
            prefix.replace("deep", &deep) + levels.join("/").as_str()
        },
    )
}

fn condition(word: &'static str, values: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::option::weighted(0.3, select(values))
        .prop_map(move |value| value.map(|value| format!("{word} {value} ")).unwrap_or_default())
}

fn rule() -> impl Strategy<Value = Rule> {
    let who = (
        condition("tenant", &["t", "u"]),
        condition("user", GLOBS),
        condition("client", GLOBS),
        condition("address", NETWORKS),
        select(&["", "", "", "", "", "anonymous", "exact", "exact", "share a", "share *b"][..]),
    );
    let topic = prop_oneof![
        9 => filter(&["a", "a", "b", "c", "d", "+", "%u", "a%c", "${group}"]),
        1 => select(&["$#", "$+/a"][..]).prop_map(String::from),
    ];
    let what = (select(ACTIONS), select(&["", "", "qos=1"][..]), prop::collection::vec(topic, 1..3));
    (select(&["allow", "deny"][..]), who, what).prop_filter_map("a valid rule", |(effect, who, what)| {
        let ((tenant, user, client, address, more), (action, qos, topics)) = (who, what);
        let rest = if action == "connect" { String::new() } else { format!("{qos} {}", topics.join(" ")) };
        format!("{effect} {tenant}{user}{client}{address}{more} {action} {rest}").parse().ok()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), max_local_rejects: u32::MAX, ..ProptestConfig::default() })]

    #[test]
    fn the_index_finds_the_rule_that_the_scan_finds(
        rules in prop::collection::vec(rule(), 0..40),
        clients in prop::collection::vec(
            (
                any::<bool>(),
                prop::option::of(select(NAMES)),
                select(NAMES),
                select(&["", "10.0.0.1", "::ffff:10.0.0.2", "192.0.2.1", "fd00::1"][..]),
            ),
            4,
        ),
        filters in prop::collection::vec(filter(&["a", "a", "b", "aa", "+"]), 8),
    ) {
        let index = RuleIndex::new(&Rules(rules.into()));
        let (scan, tenant) = (index.rules(), "t".parse::<Tenant>().expect("a name"));
        for (is_in_tenant, user, client, address) in clients {
            let tenant = is_in_tenant.then_some(&tenant);
            let global = |name: &str| tenant.map_or(name.to_owned(), |tenant| tenant.qualify(name));
            let (user, client, queue) = (user.map(global), global(client), global("a"));
            let is_member = |group: &str| group.ends_with('b');
            let subject = Subject {
                client_id: &client,
                user: user.as_deref(),
                address: address.parse().ok(),
                groups: Membership(Some(&is_member)),
                tenant,
                common_name: None,
            };
            prop_assert_eq!(index.admits(&subject), scan.admits(&subject), "{:?}", subject);
            for (filter, qos) in filters.iter().zip([QoS::AtMostOnce, QoS::AtLeastOnce].into_iter().cycle()) {
                let mount = |filter: &str| tenant.map_or(filter.to_owned(), |tenant| tenant.mount(filter));
                let (topic, shared) = (mount(&filter.replace(['+', '#'], "b")), mount(&format!("$share/a/{filter}")));
                let (topic, filter) = (topic.as_str(), &*mount(filter));
                for ask in [
                    Ask::Publish { topic, qos, retain: false },
                    Ask::Publish { topic, qos, retain: true },
                    Ask::Delay { topic, qos, retain: false },
                    Ask::Subscribe { filter, qos },
                    Ask::Subscribe { filter: &shared, qos },
                    Ask::SubscribePart { filter, qos },
                    Ask::Consume { queue: &queue, filter, qos, is_named: false },
                ] {
                    let found = [index.deciding(&subject, ask), scan.deciding(&subject, ask)];
                    let [indexed, scanned] = found.map(|rule| rule.map(std::ptr::from_ref));
                    prop_assert_eq!(indexed, scanned, "{:?} {:?}: {:?}", subject, ask, found);
                }
            }
        }
    }
}

/// Fleets with a rule per device. `{n}` is its number, and `{ip}` its address.
const FLEETS: [&str; 10] = [
    "allow user dev-{n} any devices/{n}/#",
    "allow user dev-{n} any devices/#",
    "allow client dev-{n} any devices/#",
    "allow user dev-* client *-{n} any devices/#",
    "allow address {ip} any devices/#",
    "allow tenant t{n} any devices/#",
    "allow share {n} subscribe devices/#",
    "allow user * any devices/{n}/#",
    "deny any devices/{n}/t",
    "deny user dev-{n} connect",
];

fn fleet(template: &str, count: usize) -> Rules {
    let rule = |n: usize| {
        let line = template.replace("{n}", &format!("{n:05}"));
        line.replace("{ip}", &format!("10.0.{}.{}", n / 256, n % 256)).parse().expect("a rule")
    };
    // Device 0 is last.
    Rules((0..count).rev().map(rule).collect())
}

#[test]
fn a_decision_takes_as_many_steps_with_10_000_rules_as_with_10() {
    let (tenant, qos): (Tenant, _) = ("t00000".parse().expect("a name"), QoS::AtMostOnce);
    for template in FLEETS {
        let subject = Subject {
            client_id: "dev-00000",
            user: Some("dev-00000"),
            address: "10.0.0.0".parse().ok(),
            tenant: template.contains("tenant").then_some(&tenant),
            ..Subject::default()
        };
        let [few, many] = [10, 10_000].map(|count| {
            let index = RuleIndex::new(&fleet(template, count));
            let asks = [
                Ask::Publish { topic: "devices/00000/t", qos, retain: true },
                Ask::Publish { topic: "other", qos, retain: false },
                Ask::Subscribe { filter: "$share/00000/devices/00000/#", qos },
                Ask::Subscribe { filter: "devices/+/t", qos },
                Ask::Subscribe { filter: "#", qos },
                Ask::Subscribe { filter: "devices/+/other", qos },
                Ask::SubscribePart { filter: "#", qos },
            ];
            steps(|| (asks.map(|ask| index.deciding(&subject, ask)), index.admits(&subject)))
        });
        assert!(few > 0 && many == few, "{template}: {few} and {many}");
    }
}

#[test]
fn linting_is_linear() {
    for template in FLEETS {
        let [few, many] = [10, 1_000].map(|count| {
            let denials = fleet(&template.replace("allow", "deny").replace("/#", "/x"), count);
            let rules = Rules(denials.0.iter().chain(&*fleet(template, count).0).cloned().collect());
            steps(|| rules.lint(KnownNames::ANYTHING, Rule::to_string))
        });
        assert!(many <= 100 * few, "{template}: {few} and {many}");
    }
}
