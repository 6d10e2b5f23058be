//! Subscriptions that the server makes for clients.

use super::*;

fn subscribe(client: &str, subscriptions: &[Subscription], expiry_s: Option<u32>) -> Command {
    let signed = |s: &Subscription| Subscription {
        options: StoredOptions::new(s.options.into(), Maker::Operator),
        ..s.clone()
    };
    let subscriptions = subscriptions.iter().map(signed).collect();
    Command::SubscribeClient { client: client.into(), subscriptions, expiry_s }
}

fn unsubscribe(client: &str, filters: &[&str]) -> Command {
    let filters = filters.iter().map(|filter| (*filter).into()).collect();
    Command::UnsubscribeClient { client: client.into(), filters }
}

fn filters(rig: &Rig, client: &str) -> Vec<String> {
    rig.state.sessions().subscriptions(client).into_iter().map(|s| s.filter.into()).collect()
}

#[test]
fn a_session_gets_subscriptions_wherever_its_client_is() {
    let mut rig = Rig::new(2);
    rig.publish(2, retained("a/b", "kept", 1));
    let (inc, _) = rig.claim(1, persistent("c"));
    let new = |count| Outcome::Subscribed { added: vec![Added::New; count] };
    assert_eq!(rig.run(2, subscribe("c", &[sub("a/+", 1), sub("$share/g/x", 1)], None)), new(2));
    let wakes =
        |effect: &Effect| matches!(effect, Effect::Wake { node: 1, incarnation, .. } if *incarnation == inc);
    assert!(rig.effects.iter().any(wakes), "the owner sends the retained message");
    rig.release(1, "c", inc, WillFate::Discard);
    assert_eq!(rig.run(2, subscribe("c", &[sub("b", 1)], Some(5))), new(1));
    assert_eq!(rig.publish(1, message("b", "while away", 1)), 1);
    assert_eq!(
        rig.run(1, unsubscribe("c", &["a/+", "y"])),
        Outcome::Unsubscribed { existed: vec![true, false] }
    );
    assert_eq!(filters(&rig, "c"), ["$share/g/x", "b"]);
    // Its own expiry counts.
    rig.tick(99_000);
    rig.sweep("c");
    assert!(rig.state.sessions().client("c").is_some());
}

#[test]
fn the_owner_of_a_clean_session_is_told() {
    let mut rig = Rig::new(2);
    let (incarnation, _) = rig.claim(1, clean("c"));
    let add = vec![sub("a", 1)];
    assert_eq!(rig.run(2, subscribe("c", &add, None)), Outcome::Ok);
    let [Effect::Presubscribe { client, node: 1, epoch: 1, incarnation: told, add: added, remove }] =
        &rig.effects[..]
    else {
        panic!("{:?}", rig.effects)
    };
    assert_eq!((&**client, *told, added.len(), remove.len()), ("c", incarnation, 1, 0));
    assert_eq!(added[0].options.flags.maker(), Maker::Operator);
    assert_eq!(rig.run(2, unsubscribe("c", &["a"])), Outcome::Ok);
    assert!(
        matches!(&rig.effects[..], [Effect::Presubscribe { remove, .. }] if **remove == [Box::<str>::from("a")])
    );
    rig.down(2, 1);
    let gone = Outcome::Unchanged(Unchanged::NotFound);
    assert_eq!(rig.run(2, subscribe("c", &add, None)), gone, "its connection ended with its node");
    assert_eq!(rig.run(2, unsubscribe("c", &["a"])), gone);
}

#[test]
fn a_client_that_never_connected_finds_its_messages() {
    let mut rig = Rig::new(2);
    for none in [None, Some(0)] {
        let outcome = rig.run(1, subscribe("c", &[sub("a", 1)], none));
        assert_eq!(outcome, Outcome::Unchanged(Unchanged::NotFound));
    }
    rig.run(1, subscribe("c", &[sub("a", 1)], Some(10)));
    rig.run(1, subscribe("expires", &[sub("a", 1)], Some(10)));
    assert_eq!(rig.publish(1, message("a", "early", 1)), 2);
    rig.tick(9_000);
    rig.run(2, subscribe("c", &[sub("b", 1)], Some(10)));
    rig.tick(2_000);
    rig.sweep("c");
    rig.sweep("expires");
    assert!(rig.state.sessions().client("expires").is_none());
    let session_present = rig.resume(1, "c");
    assert!(!session_present, "it does not know of a session");
    assert_eq!(filters(&rig, "c"), ["a", "b"]);
    assert_eq!(rig.deliveries("c").len(), 1);
    let session_present = rig.resume(1, "c");
    assert!(session_present);
}

#[test]
fn a_reconnect_changes_only_what_the_server_made() {
    let mut rig = Rig::new(1);
    let (inc, _) = rig.claim(1, persistent("c"));
    let made = |maker: Maker, filter: &str, qos| {
        let s = sub(filter, qos);
        Subscription { options: StoredOptions::new(s.options.into(), maker), ..s }
    };
    let connect = |filter: &str, qos| made(Maker::Connect, filter, qos);
    let due = |rig: &Rig, wanted| rig.state.sessions().subscriptions_due("c", wanted, Maker::is_renewed);
    let wanted = vec![connect("own", 1), connect("a", 1), connect("b", 1)];
    assert_eq!(due(&rig, wanted.clone()), (wanted.clone(), vec![]));
    rig.subscribe(1, "c", inc, &wanted);
    assert_eq!(due(&rig, wanted.clone()), (vec![], vec![]));
    rig.subscribe(1, "c", inc, &[sub("own", 2), made(Maker::Operator, "op", 1), made(Maker::Group, "g", 1)]);
    let wanted = vec![connect("own", 1), connect("a", 2), connect("c", 1)];
    let (add, remove) = due(&rig, wanted);
    assert_eq!(add, [connect("a", 2), connect("c", 1)]);
    assert_eq!(remove, ["b", "g"].map(Box::<str>::from));
}

#[test]
fn the_limit_of_subscriptions_holds() {
    let mut rig = Rig::default();
    rig.up_with(1, NodeLimits { subscriptions_per_client: 1, ..NodeLimits::default() });
    let outcome = rig.run(1, subscribe("c", &[sub("a", 1), sub("b", 1)], Some(10)));
    assert_eq!(outcome, Outcome::Subscribed { added: vec![Added::New, Added::Refused] });
}
