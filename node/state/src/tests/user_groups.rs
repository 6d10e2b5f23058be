//! Groups of users, and what their clients are subscribed to because of them.

use super::limits::{
    FOLLOWED_PER_STEP, FOLLOWED_SUBSCRIPTIONS_PER_STEP, GROUP_MEMBERS_MAX, GROUP_SUBSCRIPTIONS_MAX,
    GROUPS_PER_USER_MAX,
};
use super::*;

fn names(names: &[&str]) -> Vec<Arc<str>> {
    names.iter().map(|name| (*name).into()).collect()
}

fn set(name: &str, subscriptions: &[&str]) -> Command {
    let subscriptions = subscriptions.iter().map(|text| text.parse().expect("a subscription")).collect();
    Command::Settings(Change::SetGroup { name: name.into(), subscriptions })
}

fn members(group: &str, add: &[&str], remove: &[&str]) -> Command {
    Command::Settings(Change::SetMembers { group: group.into(), add: names(add), remove: names(remove) })
}

fn remove(name: &str) -> Command {
    Command::Settings(Change::RemoveGroup { name: name.into() })
}

fn connect(rig: &mut Rig, client: &str, user: &str) -> Incarnation {
    match rig.log_in(1, persistent(client), login(user, "phone"), ConflictPolicy::default()) {
        Outcome::Claimed { incarnation, .. } => incarnation,
        other => panic!("{other:?}"),
    }
}

fn filters(rig: &Rig, client: &str) -> Vec<String> {
    rig.state.sessions().subscriptions(client).into_iter().map(|s| s.filter.into()).collect()
}

#[test]
fn the_clients_of_a_user_follow_its_groups() {
    let mut rig = Rig::new(2);
    let away = connect(&mut rig, "away", "ann");
    rig.release(1, "away", away, WillFate::Discard);
    let here = connect(&mut rig, "here", "ann");
    connect(&mut rig, "other", "bob");
    rig.subscribe(1, "here", here, &[sub("im/g/42", 2)]);
    assert_eq!(rig.run(2, members("42", &["ann"], &[])), Outcome::Unchanged(Unchanged::NotFound));
    assert_eq!(rig.run(2, set("42", &["im/g/${group}", "to/%c qos=0"])), Outcome::Ok);
    assert_eq!(rig.run(2, members("42", &["ann", "ann", "nobody"], &["bob"])), Outcome::Ok);
    assert_eq!(filters(&rig, "away"), ["im/g/42", "to/away"]);
    assert_eq!(filters(&rig, "here"), ["im/g/42", "to/here"]);
    assert!(filters(&rig, "other").is_empty());
    assert_eq!(rig.publish(1, message("im/g/42", "hello", 1)), 2);
    // What a client subscribed to itself stays.
    rig.run(1, set("42", &["im/h/${group}"]));
    assert_eq!(filters(&rig, "away"), ["im/h/42"]);
    assert_eq!(filters(&rig, "here"), ["im/g/42", "im/h/42"]);
    rig.run(1, set("43", &["im/h/42"]));
    rig.run(1, members("43", &["ann"], &[]));
    rig.run(1, members("42", &[], &["ann"]));
    assert_eq!(filters(&rig, "away"), ["im/h/42"], "the other group has it too");
    assert_eq!(rig.state.cluster().groups_of("ann"), names(&["43"]));
    assert_eq!(rig.run(1, remove("43")), Outcome::Ok);
    assert!(filters(&rig, "away").is_empty() && !rig.state.cluster().has_groups("ann"));
    assert_eq!(rig.run(1, remove("43")), Outcome::Unchanged(Unchanged::NotFound));
}

#[test]
fn the_node_of_a_clean_session_is_told() {
    let mut rig = Rig::new(2);
    rig.log_in(1, clean("web"), login("ann", "web"), ConflictPolicy::default());
    rig.run(2, set("42", &["im"]));
    rig.run(2, members("42", &["ann"], &[]));
    let told = |effect: &Effect| matches!(effect, Effect::FollowGroups { client, node: 1, .. } if **client == *"web");
    assert!(rig.effects.iter().any(told), "{:?}", rig.effects);
    let wanted = rig.state.cluster().group_subscriptions("ann", "web", "web", |_, _| {});
    assert_eq!(wanted.iter().map(|s| &*s.filter).collect::<Vec<_>>(), ["im"]);
    assert_eq!(wanted[0].options.flags.maker(), Maker::Group);
}

#[test]
fn a_user_with_very_many_clients_is_done_in_steps_that_a_snapshot_keeps() {
    let mut rig = Rig::new(1);
    let count = 2 * FOLLOWED_PER_STEP + 10;
    for n in 0..count {
        connect(&mut rig, &format!("{n:04}"), "device");
    }
    rig.run(1, set("g", &["all"]));
    rig.run(1, members("g", &["device"], &[]));
    let subscribed = |rig: &Rig| rig.state.routing().persistent_subscribers("all").0;
    assert_eq!(subscribed(&rig), FOLLOWED_PER_STEP);
    rig.state = State::read(&mut bytes(&rig.state).as_slice(), Arc::default()).expect("a snapshot");
    rig.tick(250);
    assert_eq!(subscribed(&rig), 2 * FOLLOWED_PER_STEP);
    rig.tick(250);
    rig.tick(250);
    assert_eq!(subscribed(&rig), count);
}

#[test]
fn a_step_has_a_bounded_number_of_subscriptions_too() {
    const GROUPS: usize = 50;
    const CLIENTS: usize = 20;
    const EACH: usize = GROUPS * GROUP_SUBSCRIPTIONS_MAX;
    let mut rig = Rig::new(1);
    let all: Vec<String> = (0..GROUP_SUBSCRIPTIONS_MAX).map(|n| format!("${{group}}/{n}")).collect();
    let all: Vec<&str> = all.iter().map(String::as_str).collect();
    for group in 0..GROUPS {
        rig.run(1, set(&group.to_string(), &all));
        rig.run(1, members(&group.to_string(), &["device"], &[]));
    }
    // Their node has not subscribed them yet.
    for n in 0..CLIENTS {
        connect(&mut rig, &format!("{n:04}"), "device");
    }
    rig.run(1, set("0", &[]));
    let (mut before, all) = (0, CLIENTS * (EACH - GROUP_SUBSCRIPTIONS_MAX));
    while before < all {
        let now = rig.state.counts().subscriptions;
        assert!(
            now > before && now - before < FOLLOWED_SUBSCRIPTIONS_PER_STEP + EACH,
            "{before}, then {now}"
        );
        before = now;
        rig.tick(250);
    }
}

#[test]
fn groups_have_bounds() {
    let mut rig = Rig::new(1);
    let full = Outcome::Unchanged(Unchanged::Full);
    assert_eq!(rig.run(1, set("g", &["a"; 17])), full);
    rig.run(1, set("g", &["a"]));
    let users: Vec<String> = (0..GROUP_MEMBERS_MAX).map(|n| n.to_string()).collect();
    let users: Vec<&str> = users.iter().map(String::as_str).collect();
    assert_eq!(rig.run(1, members("g", &users, &[])), Outcome::Ok);
    assert_eq!(rig.run(1, members("g", &["one more"], &[])), full);
    assert_eq!(rig.run(1, members("g", &["7"], &["8"])), Outcome::Ok);
    assert_eq!(rig.run(1, members("g", &["one more"], &[])), Outcome::Ok);
    for n in 1..GROUPS_PER_USER_MAX {
        rig.run(1, set(&n.to_string(), &[]));
        assert_eq!(rig.run(1, members(&n.to_string(), &["7"], &[])), Outcome::Ok);
    }
    rig.run(1, set("last", &[]));
    assert_eq!(rig.run(1, members("last", &["6", "7"], &[])), full);
    assert_eq!(rig.state.cluster().groups_of("6").len(), 1, "all or none");
}

/// Earlier releases stored members as they were written, and compared them bytewise.
#[test]
fn a_member_in_another_unicode_form_counts_from_its_feature_level_on() {
    let (composed, decomposed) = ("Zo\u{eb}", "Zoe\u{308}");
    let mut rig = Rig::at(V0_1_SECOND).with_nodes(1);
    connect(&mut rig, "password", composed);
    connect(&mut rig, "token", decomposed);
    rig.run(1, set("42", &["im/${group}"]));
    rig.run(1, members("42", &[decomposed], &[]));
    let subscribed = |rig: &Rig| ["password", "token"].map(|client| !filters(rig, client).is_empty());
    assert_eq!(subscribed(&rig), [false, true], "nodes of the earlier release must agree");

    rig.raise(FEATURE_LEVEL);
    rig.tick(1);
    assert_eq!(subscribed(&rig), [true, true]);
    assert!(rig.state.cluster().is_member(composed, "42"));

    rig.run(1, members("42", &[], &[decomposed]));
    assert_eq!(subscribed(&rig), [false, false]);
    rig.run(1, members("42", &[composed], &[]));
    assert_eq!(subscribed(&rig), [true, false], "another authenticator may tell the two apart");
}
