//! What subscribers learn of clients and users that come and go.

use super::*;

const REPLACE: ConflictPolicy = ConflictPolicy { refuse: false, one_per_device: false };
const ONE_PER_DEVICE: ConflictPolicy = ConflictPolicy { refuse: false, one_per_device: true };

/// Three nodes that know presence.
pub(super) fn rig() -> Rig {
    let mut rig = Rig::new(3);
    rig.tick(1_000);
    rig
}

fn log_in(rig: &mut Rig, node: NodeId, claim: Claim, login: Login, policy: ConflictPolicy) -> Incarnation {
    match rig.log_in(node, claim, login, policy) {
        Outcome::Claimed { incarnation, .. } => incarnation,
        other => panic!("{other:?}"),
    }
}

/// How an operator ends a session.
pub(super) fn for_nobody(client: &str) -> Claim {
    Claim { claimant: Claimant::Nobody, ..clean(client) }
}

pub(super) fn log_off(
    rig: &mut Rig,
    node: NodeId,
    client: &str,
    incarnation: Incarnation,
    why: Gone,
) -> Outcome {
    let (client, will) = (client.into(), WillFate::Fire);
    let release = Release::new(client, incarnation, will);
    rig.run(
        node,
        Command::Release(Release { departure: Some(Departure { why, at_ms: 2_000_000 }), ..release }),
    )
}

/// The messages that the last pack had delivered: topic and payload.
pub(super) fn told(rig: &Rig) -> Vec<String> {
    let message = |e: &Effect| match e {
        Effect::Deliver { message, .. } => Some(format!("{} {}", message.topic(), text(message))),
        _ => None,
    };
    rig.effects.iter().filter_map(message).collect()
}

/// A field of a message, without quotes.
pub(super) fn value(json: &str, name: &str) -> Option<String> {
    let rest = json.split_once(&format!("\"{name}\":"))?.1;
    let end = if rest.starts_with('[') { rest.find(']')? + 1 } else { rest.find([',', '}'])? };
    Some(rest[..end].replace('"', ""))
}

/// As [`told`], but only who, what and why.
fn briefly(rig: &Rig) -> Vec<String> {
    let brief = |told: String| {
        let (topic, json) = told.split_once(' ').expect("a payload");
        let name = topic.rsplit_once('/').expect("levels").1;
        match value(json, "event") {
            Some(event) => format!("{name} {event} {}", value(json, "reason").unwrap_or_default()),
            None if topic.starts_with("$presence") => {
                let [online, devices] =
                    ["online", "devices"].map(|field| value(json, field).unwrap_or_default());
                format!("{name} {online} {devices}")
            }
            None => told,
        }
    };
    told(rig).into_iter().map(brief).collect()
}

fn listen(rig: &mut Rig, filters: &[&str]) {
    for filter in filters {
        rig.run(3, Command::RouteAdd { filter: (*filter).into() });
    }
}

#[test]
fn the_bytes_of_a_message_are_always_the_same() {
    let mut rig = rig();
    listen(&mut rig, &["$presence/#"]);
    let phone = log_in(&mut rig, 1, persistent("a/\"b\"\n"), login("ann ä", "phone"), REPLACE);
    let topic = "$presence/clients/a%2F\"b\"%0A";
    assert_eq!(
        told(&rig),
        [
            format!(
                r#"{topic} {{"event":"connected","clientid":"a/\"b\"\u000a","username":"ann ä","device":"phone","ipaddress":"10.0.0.7","node":"n1","reason":null,"incarnation":{phone},"at_ms":1000000}}"#
            ),
            format!(
                r#"$presence/users/ann ä {{"username":"ann ä","online":true,"devices":["phone"],"incarnation":{phone},"at_ms":1000000}}"#
            ),
        ]
    );
    log_off(&mut rig, 1, "a/\"b\"\n", phone, Gone::Disconnect);
    assert_eq!(
        told(&rig),
        [
            format!(
                r#"{topic} {{"event":"disconnected","clientid":"a/\"b\"\u000a","username":"ann ä","device":"phone","ipaddress":"10.0.0.7","node":"n1","reason":"disconnect","incarnation":{phone},"at_ms":2000000}}"#
            ),
            format!(
                r#"$presence/users/ann ä {{"username":"ann ä","online":false,"devices":[],"incarnation":{},"at_ms":2000000}}"#,
                phone + 1
            ),
        ]
    );
    let anonymous = Login { user: "".into(), device: "".into(), address: None, ..login("", "") };
    let c = log_in(&mut rig, 2, clean("c"), anonymous, REPLACE);
    assert_eq!(
        told(&rig),
        [format!(
            r#"$presence/clients/c {{"event":"connected","clientid":"c","username":null,"device":null,"ipaddress":null,"node":"n2","reason":null,"incarnation":{c},"at_ms":1000000}}"#
        )]
    );
}

#[test]
fn every_way_to_come_and_go_is_told_in_the_order_of_the_log() {
    let mut rig = rig();
    listen(&mut rig, &["$presence/clients/+", "$presence/users/+"]);
    log_in(&mut rig, 1, clean("web"), login("ann", "web"), REPLACE);
    assert_eq!(briefly(&rig), ["web connected null", "ann true [web]"]);
    let again = log_in(&mut rig, 2, clean("web"), login("ann", "web"), REPLACE);
    assert_eq!(
        briefly(&rig),
        ["web disconnected taken_over", "web connected null"],
        "she was online all the time"
    );
    assert_eq!(log_off(&mut rig, 1, "web", again - 1, Gone::Lost), Outcome::Stale);
    assert_eq!(briefly(&rig), [""; 0], "a stale end says nothing");

    log_in(&mut rig, 3, persistent("phone"), login("ann", "phone"), REPLACE);
    assert_eq!(briefly(&rig), ["phone connected null", "ann true [phone,web]"]);
    log_in(&mut rig, 1, clean("web-2"), login("ann", "web"), REPLACE);
    assert_eq!(briefly(&rig), ["web-2 connected null"], "of a kind that she had");
    log_in(&mut rig, 1, clean("web-3"), login("ann", "web"), ONE_PER_DEVICE);
    assert_eq!(
        briefly(&rig),
        ["web disconnected taken_over", "web-2 disconnected taken_over", "web-3 connected null"]
    );

    rig.down(1, 3);
    assert_eq!(briefly(&rig), [""; 0]);
    rig.sweep("phone");
    assert_eq!(briefly(&rig), ["phone disconnected node_down", "ann true [web]"]);
    let transfer = |user: &str| Command::TransferSession { client: "phone".into(), user: user.into() };
    rig.run(2, transfer("bob"));
    log_in(&mut rig, 2, persistent("phone"), login("bob", "phone"), REPLACE);
    assert_eq!(briefly(&rig), ["phone connected null", "bob true [phone]"]);
    rig.run(2, transfer("ann"));
    assert_eq!(briefly(&rig), ["phone disconnected server", "bob false []"]);
    log_in(&mut rig, 2, persistent("phone"), login("ann", "phone"), REPLACE);
    assert_eq!(briefly(&rig), ["phone connected null", "ann true [phone,web]"]);

    // An operator ends the session.
    let (ended, _) = rig.claim_without_login(1, for_nobody("phone"));
    assert_eq!(briefly(&rig), ["phone disconnected server", "ann true [web]"]);
    assert!(rig.state.sessions().client("phone").is_none());
    log_in(&mut rig, 2, clean("phone"), login("cy", "phone"), REPLACE);
    assert_eq!(
        briefly(&rig),
        ["phone connected null", "cy true [phone]"],
        "it was told once that it had left"
    );
    rig.release(1, "phone", ended, WillFate::Discard);
    assert_eq!(briefly(&rig), [""; 0]);
    assert!(rig.state.sessions().owner("phone").is_some());

    // The node returns before its claims were swept.
    rig.down(2, 1);
    rig.up(1);
    log_in(&mut rig, 1, clean("web-3"), login("ann", "web"), REPLACE);
    assert_eq!(briefly(&rig), ["web-3 disconnected node_down", "web-3 connected null"]);
}

/// Not only a sweep finds out that the node of a client has died.
#[test]
fn whichever_command_ends_a_dead_connection_takes_the_user_offline() {
    let mut rig = rig();
    listen(&mut rig, &["$presence/users/+"]);
    log_in(&mut rig, 1, clean("web"), login("ann", "web"), REPLACE);
    rig.down(2, 1);
    rig.run(2, Command::UnsubscribeClient { client: "web".into(), filters: vec![] });
    assert_eq!(briefly(&rig), ["ann false []"]);
}

#[test]
fn nothing_is_told_without_listeners_of_flows_or_before_all_nodes_know_it() {
    let mut rig = rig();
    log_in(&mut rig, 1, clean("a"), login("ann", "web"), REPLACE);
    assert_eq!(rig.effects, []);
    rig.state.set_presence_tapped(true);
    log_in(&mut rig, 1, clean("b"), login("ann", "phone"), REPLACE);
    assert_eq!(briefly(&rig), ["b connected null", "ann true [phone,web]"]);
    let (flow, _) = rig.claim_without_login(1, persistent("$flow/hot"));
    rig.claim_without_login(2, persistent("$flow/hot"));
    rig.release(2, "$flow/hot", flow, WillFate::Discard);
    assert_eq!(rig.delivered(), [""; 0]);
    rig.state.set_presence_tapped(false);

    let mut old = Rig::at(V0_1_FIRST).with_nodes(2);
    listen_on(&mut old, 2);
    old.log_in(1, clean("a"), login("ann", "web"), REPLACE);
    old.claim(2, clean("a"));
    assert_eq!(old.delivered(), [""; 0]);
}

fn listen_on(rig: &mut Rig, node: NodeId) {
    rig.run(node, Command::RouteAdd { filter: "$presence/#".into() });
}

#[test]
fn a_persistent_session_that_is_away_gets_all_of_it_later() {
    let mut rig = rig();
    let (listener, _) = rig.claim(3, persistent("listener"));
    rig.subscribe(3, "listener", listener, &[sub("$presence/clients/+", 1), sub("$presence/users/+", 1)]);
    rig.release(3, "listener", listener, WillFate::Discard);
    log_in(&mut rig, 1, clean("web"), login("ann", "web"), REPLACE);
    rig.down(2, 1);
    rig.run(2, Command::Sweep { clients: vec!["web".into()], routes: vec![] });
    rig.claim(3, persistent("listener"));
    let said = |json: &String| value(json, "event").or_else(|| value(json, "online"));
    let events: Vec<String> = rig.drain("listener").iter().filter_map(said).collect();
    // The first and the last are about the listener itself.
    assert_eq!(events, ["disconnected", "connected", "true", "disconnected", "false", "connected"]);
}

/// The first message of a clean session's subscription.
fn first(rig: &Rig, filter: &str) -> Option<String> {
    let mut replays = Replays::default();
    replays.set(filter, rig.state.retained().replay(filter, SubOptions::default(), 0, true));
    resumed(&rig.state, &mut replays, "").into_iter().map(|(_, payload, _)| payload).next()
}

#[test]
fn a_subscription_without_wildcards_begins_with_what_is_true_now() {
    let mut rig = rig();
    let web = log_in(&mut rig, 1, clean("web"), login("ann", "web"), REPLACE);
    let phone = log_in(&mut rig, 2, persistent("a/b"), login("ann", "phone"), REPLACE);
    log_off(&mut rig, 2, "a/b", phone, Gone::Lost);
    let now = phone + 1;
    for (filter, expected) in [
        (
            "$presence/clients/web",
            format!(
                r#"{{"event":"connected","clientid":"web","username":"ann","device":"web","ipaddress":"10.0.0.7","node":"n1","reason":null,"incarnation":{web},"at_ms":1000000}}"#
            ),
        ),
        (
            "$presence/clients/a%2Fb",
            format!(
                r#"{{"event":"disconnected","clientid":"a/b","username":"ann","device":"phone","ipaddress":"10.0.0.7","node":null,"reason":null,"incarnation":{phone},"at_ms":null}}"#
            ),
        ),
        (
            "$presence/clients/nobody",
            format!(
                r#"{{"event":"disconnected","clientid":"nobody","username":null,"device":null,"ipaddress":null,"node":null,"reason":null,"incarnation":{now},"at_ms":null}}"#
            ),
        ),
        (
            "$presence/users/ann",
            format!(
                r#"{{"username":"ann","online":true,"devices":["web"],"incarnation":{now},"at_ms":null}}"#
            ),
        ),
        (
            "$presence/users/bob",
            format!(r#"{{"username":"bob","online":false,"devices":[],"incarnation":{now},"at_ms":null}}"#),
        ),
    ] {
        assert_eq!(first(&rig, filter), Some(expected), "{filter}");
    }
    for none in ["$presence/clients/+", "$presence/users/a/b", "$presence/other", "$presence/clients/%zz"] {
        assert_eq!(first(&rig, none), None, "{none}");
    }
}

#[test]
fn a_persistent_session_gets_it_at_the_qos_of_its_subscription() {
    let mut rig = rig();
    log_in(&mut rig, 1, clean("web"), login("ann", "web"), REPLACE);
    let (listener, _) = rig.claim(3, persistent("listener"));
    let filter = "$presence/users/ann";
    rig.subscribe(3, "listener", listener, &[sub(filter, 1)]);
    let stored = rig.deliveries("listener");
    assert_eq!(stored.iter().map(|s| (s.qos, s.retain)).collect::<Vec<_>>(), [(QoS::AtLeastOnce, true)]);
    rig.subscribe(3, "listener", listener, &[sub(filter, 0)]);
    assert_eq!((rig.deliveries("listener").len(), rig.handed_over().len()), (1, 1));
    let later = Subscription {
        options: SubOptions { qos: QoS::AtLeastOnce, retain_handling: 2, ..SubOptions::default() }.into(),
        ..sub(filter, 1)
    };
    rig.subscribe(3, "listener", listener, &[later]);
    assert_eq!((rig.deliveries("listener").len(), rig.handed_over().len()), (1, 0), "it asks for none");
}

#[test]
fn a_newer_message_does_not_overtake_the_first_one() {
    let mut rig = rig();
    log_in(&mut rig, 1, clean("web"), login("ann", "web"), REPLACE);
    let topic = "$presence/clients/web";
    let mut replays = Replays::default();
    replays.set(topic, rig.state.retained().replay(topic, SubOptions::default(), 0, true));
    assert!(replays.is_ahead(topic));
    let mut early = 0;
    rig.state.retained().catch_up(&mut replays, "", topic, &mut |replayed| {
        early += usize::from(*replayed.message.topic() == *topic);
        true
    });
    assert_eq!((early, replays.is_empty()), (1, true));
}
