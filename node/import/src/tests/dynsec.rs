//! The dynamic security plugin. The cluster tests compare one configuration with the real plugin; this compares
//! many with a model of it.

use mqtt::topic::matches;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const KINDS: [&str; 4] =
    ["publishClientSend", "publishClientReceive", "subscribeLiteral", "subscribePattern"];
const FILTERS: [&str; 14] = [
    "#",
    "+",
    "+/#",
    "+/b",
    "+/+",
    "a",
    "a/#",
    "a/+",
    "a/b",
    "b/#",
    "$x/#",
    "$x/b",
    "$share/g/a/#",
    "$share/+/#",
];
const TOPICS: [&str; 10] = ["a", "b", "c", "a/b", "a/c", "b/b", "c/b", "a/b/c", "$x", "$x/b"];

/// An ACL's type, topic, and whether it allows.
type ModelAcl = (&'static str, &'static str, bool);

fn import(config: &Value) -> Plan {
    plan_of(1, &[("dynsec.json", serde_json::to_string_pretty(config).unwrap())], &Options::default())
}

fn with_role(role: Value, defaults: [bool; 3]) -> Value {
    json!({
        "defaultACLAccess":
            {"publishClientSend": defaults[0], "publishClientReceive": defaults[1], "subscribe": defaults[2]},
        "clients": [{"username": "ann", "roles": [{"rolename": "r"}]}],
        "roles": Value::Array(vec![role]),
    })
}

fn acls(acls: &[ModelAcl]) -> Value {
    acls.iter().map(|(kind, topic, allow)| json!({"acltype": kind, "topic": topic, "allow": allow})).collect()
}

/// Whether a `subscribePattern` applies to a filter.
fn covers(pattern: &str, filter: &str) -> bool {
    let mut levels = filter.split('/');
    for level in pattern.split('/') {
        match (level, levels.next()) {
            ("#", _) => return true,
            (level, Some(other)) if other != "#" && (level == "+" || level == other) => {}
            _ => return false,
        }
    }
    levels.next().is_none()
}

proptest! {
    #[test]
    fn rules_never_allow_more_than_the_plugin(
        list in prop::collection::vec(
            (prop::sample::select(&KINDS[..]), prop::sample::select(&FILTERS[..]), any::<bool>()), 0..8),
        defaults in any::<[bool; 3]>(),
    ) {
        let rules = rules(&import(&with_role(json!({"rolename": "r", "acls": acls(&list)}), defaults)));
        let first = |kind: &str, applies: &dyn Fn(&str) -> bool| {
            list.iter().find(|acl| acl.0 == kind && applies(acl.1)).map(|acl| acl.2)
        };
        let on_topic = |index: usize, topic| first(KINDS[index], &|f| matches(f, topic)).unwrap_or(defaults[index]);
        for topic in TOPICS {
            prop_assert_eq!(allows(&rules, &format!("ann c publish {topic}")), on_topic(0, topic), "{}", topic);
        }
        for filter in FILTERS[..13].iter().chain(&TOPICS).chain(&["$share/g/a/b", "$share/h/#"]) {
            let granted = first(KINDS[2], &|f| f == *filter).or(first(KINDS[3], &|f| covers(f, filter)));
            let inner = mqtt::topic::parse_share(filter).map_or(*filter, |(_, inner)| inner);
            let delivered = TOPICS.into_iter().all(|topic| !matches(inner, topic) || on_topic(1, topic));
            let (theirs, ours) =
                (granted.unwrap_or(defaults[2]) && delivered, allows(&rules, &format!("ann c subscribe {filter}")));
            prop_assert!(theirs || !ours, "{} is allowed by {:?}", filter, rules);
            // Without wildcards there are no partial overlaps, so only contradictory literals may differ.
            let is_contradicted = list.contains(&(KINDS[2], *filter, false));
            prop_assert!(!TOPICS.contains(filter) || is_contradicted || ours == theirs, "{} is denied", filter);
        }
    }
}

#[test]
fn only_files_of_2_1_have_placeholders() {
    let list = acls(&[(KINDS[0], "x/%c/no", false), (KINDS[0], "x/#", true), (KINDS[0], "u/%u", true)]);
    let old = import(&with_role(json!({"rolename": "r", "acls": list}), [false; 3]));
    assert_decisions(&old, &["ann c publish x/c"], &["ann c publish u/ann", "ann c publish x/%c/no"]);
    let new =
        import(&with_role(json!({"rolename": "r", "allowwildcardsubs": true, "acls": list}), [false; 3]));
    assert_decisions(&new, &["ann c publish u/ann", "ann c publish x/d/no"], &["ann c publish x/c/no"]);
}

#[test]
fn a_role_that_forbids_wildcards_grants_none() {
    let list = acls(&[(KINDS[3], "a/#", true), (KINDS[2], "b", true)]);
    let plan =
        import(&with_role(json!({"rolename": "r", "allowwildcardsubs": false, "acls": list}), [true; 3]));
    assert_decisions(&plan, &["ann c subscribe b"], &["ann c subscribe a/#", "ann c subscribe c/+"]);
    assert!(notes(&plan, NoteKind::Stricter).iter().any(|note| note.contains("\"a/#\"")));
}

#[test]
fn too_many_rules_stop_the_import() {
    let clients: Vec<Value> =
        (0..6_000).map(|n| json!({"username": format!("u{n}"), "clientid": "c"})).collect();
    assert_note(
        &import(&json!({"clients": clients})),
        NoteKind::Error,
        "dynsec.json",
        "the maximum is 10000",
    );
}
