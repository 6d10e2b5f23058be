//! Who is behind the client ids: the clients of each user, and connections that compete.

use super::*;

const REPLACE: ConflictPolicy = ConflictPolicy { refuse: false, one_per_device: false };
const REFUSE: ConflictPolicy = ConflictPolicy { refuse: true, one_per_device: false };
const ONE_PER_DEVICE: ConflictPolicy = ConflictPolicy { refuse: false, one_per_device: true };
const ONE_OR_REFUSE: ConflictPolicy = ConflictPolicy { refuse: true, one_per_device: true };

/// Of a user: `client device`, with a `-` in front of those without a connection.
fn clients(state: &State, user: &str) -> Vec<String> {
    let name = |c: ClientOfUser<'_>| {
        format!("{}{} {}", if c.connected { "" } else { "-" }, c.client, c.device).trim_end().to_owned()
    };
    state.sessions().clients_of_user(user).map(name).collect()
}

fn online(state: &State, user: &str) -> Option<String> {
    state.sessions().online_devices(user).map(|devices| devices.join(" "))
}

fn accepted(outcome: Outcome) -> Incarnation {
    match outcome {
        Outcome::Claimed { incarnation, .. } => incarnation,
        other => panic!("{other:?}"),
    }
}

/// The connections that were told to close: node and client.
fn taken_over(rig: &Rig) -> Vec<(NodeId, String)> {
    let taken = |e: &Effect| match e {
        Effect::TakenOver { client, node, .. } => Some((*node, client.to_string())),
        _ => None,
    };
    rig.effects.iter().filter_map(taken).collect()
}

#[test]
fn the_clients_of_a_user_are_found_connected_or_not() {
    let mut rig = Rig::new(3);
    accepted(rig.log_in(1, clean("web-1"), login("ann", "web"), REPLACE));
    let phone = accepted(rig.log_in(2, persistent("phone-1"), login("ann", "phone"), REPLACE));
    accepted(rig.log_in(3, clean("x"), login("ann", ""), REPLACE));
    accepted(rig.log_in(3, clean("other"), login("anna", "web"), REPLACE));
    accepted(rig.log_in(3, clean("nobody"), login("", "web"), REPLACE));
    rig.claim_without_login(3, clean("old"));
    assert_eq!(clients(&rig.state, "ann"), ["x", "phone-1 phone", "web-1 web"]);
    assert_eq!(online(&rig.state, "ann").as_deref(), Some("phone web"));
    assert_eq!(clients(&rig.state, ""), [""; 0], "clients without a user are nobody's");
    assert_eq!((rig.state.sessions().login("nobody"), rig.state.sessions().login("old")), (None, None));

    rig.release(2, "phone-1", phone, WillFate::Discard);
    assert_eq!(clients(&rig.state, "ann"), ["x", "web-1 web", "-phone-1 phone"]);
    rig.down(1, 3);
    assert_eq!(clients(&rig.state, "ann").len(), 3, "the log does not say yet that its connection is over");
    rig.sweep("x");
    rig.sweep("other");
    assert_eq!(online(&rig.state, "ann").as_deref(), Some("web"));
    assert_eq!(online(&rig.state, "anna"), None);
    rig.tick(100_000);
    rig.sweep("phone-1");
    assert_eq!(clients(&rig.state, "ann"), ["web-1 web"], "its session has expired");
}

#[test]
fn in_the_log_of_0_4_a_client_id_belongs_to_who_logged_in_last() {
    let mut rig = Rig::at(crate::release::V0_4).with_nodes(2);
    accepted(rig.log_in(1, persistent("c"), login("ann", "web"), REPLACE));
    accepted(rig.log_in(2, persistent("c"), login("bob", "web"), REPLACE));
    assert_eq!((clients(&rig.state, "ann").len(), clients(&rig.state, "bob").len()), (0, 1));
    assert_eq!(rig.state.sessions().login("c"), Some(login("bob", "web")));
    rig.claim_without_login(1, persistent("c"));
    assert_eq!(
        (rig.state.sessions().login("c"), clients(&rig.state, "bob").len()),
        (None, 0),
        "a claim names nobody"
    );
}

#[test]
fn a_connection_replaces_its_policy_or_is_refused() {
    use Conflict::{ClientId, Device, OtherUser};
    // ann has `web` on node 1 and `phone` on node 2. Who else comes, and what happens.
    for (client, user, device, policy, refused, closed) in [
        ("web", "ann", "web", REPLACE, None, vec![(1, "web")]),
        ("web", "ann", "pc", REFUSE, Some(ClientId), vec![]),
        ("web", "bob", "pc", REPLACE, Some(OtherUser), vec![]),
        ("new", "ann", "web", REPLACE, None, vec![]),
        ("new", "ann", "web", REFUSE, None, vec![]),
        ("new", "ann", "web", ONE_PER_DEVICE, None, vec![(1, "web")]),
        ("new", "ann", "web", ONE_OR_REFUSE, Some(Device), vec![]),
        ("new", "ann", "we", ONE_PER_DEVICE, None, vec![]),
        ("new", "bob", "web", ONE_PER_DEVICE, None, vec![]),
        ("new", "", "web", ONE_PER_DEVICE, None, vec![]),
        ("new", "ann", "", ONE_PER_DEVICE, None, vec![]),
        ("phone", "ann", "web", ONE_PER_DEVICE, None, vec![(1, "web"), (2, "phone")]),
        ("phone", "ann", "phone", ONE_PER_DEVICE, None, vec![(2, "phone")]),
    ] {
        let mut rig = Rig::new(3);
        accepted(rig.log_in(1, clean("web"), login("ann", "web"), ONE_PER_DEVICE));
        accepted(rig.log_in(2, persistent("phone"), login("ann", "phone"), ONE_PER_DEVICE));
        let outcome = rig.log_in(3, persistent(client), login(user, device), policy);
        let case = format!("{client} {user} {device} {policy:?}");
        match refused {
            Some(by) => assert_eq!(outcome, Outcome::Occupied(by), "{case}"),
            None => _ = accepted(outcome),
        }
        let closed: Vec<_> = closed.into_iter().map(|(node, client)| (node, client.to_owned())).collect();
        assert_eq!(taken_over(&rig), closed, "{case}");
        let connected = |client: &str| rig.state.sessions().owner(client).map(|(node, ..)| node);
        assert_eq!(connected(client) == Some(3), refused.is_none(), "{case}");
        for (_, other) in closed.iter().filter(|(_, other)| other != client) {
            assert_eq!(connected(other), None, "{case}");
        }
    }
}

#[test]
fn a_connection_of_a_dead_node_is_in_nobodys_way() {
    let mut rig = Rig::new(2);
    accepted(rig.log_in(2, persistent("web"), login("ann", "web"), ONE_OR_REFUSE));
    rig.down(1, 2);
    accepted(rig.log_in(1, clean("new"), login("ann", "web"), ONE_OR_REFUSE));
    accepted(rig.log_in(1, persistent("web"), login("ann", "pc"), ONE_OR_REFUSE));
    assert_eq!(online(&rig.state, "ann").as_deref(), Some("pc web"));
}

#[test]
fn the_session_of_a_replaced_connection_stays_and_its_will_is_published() {
    let mut rig = Rig::new(2);
    let claim = Claim { will: will("gone", 0), ..persistent("old") };
    accepted(rig.log_in(1, claim, login("ann", "web"), ONE_PER_DEVICE));
    accepted(rig.log_in(2, persistent("new"), login("ann", "web"), ONE_PER_DEVICE));
    assert_eq!(rig.delivered(), ["gone"]);
    assert_eq!(clients(&rig.state, "ann"), ["new web", "-old web"]);
}

#[test]
fn a_user_with_many_clients_and_kinds_is_no_burden() {
    let mut rig = Rig::new(1);
    for n in 0..2_000 {
        let device = format!("kind-{}", n % 100);
        accepted(rig.log_in(1, clean(&format!("c{n}")), login("all", &device), REPLACE));
    }
    assert_eq!(
        rig.state.sessions().online_devices("all").map(|devices| devices.len()),
        Some(limits::DEVICES_MAX)
    );
    accepted(rig.log_in(1, clean("new"), login("all", "kind-7"), ONE_PER_DEVICE));
    assert_eq!(taken_over(&rig).len(), 20);
}

#[test]
fn names_that_no_client_can_have_are_no_user() {
    let mut rig = Rig::new(1);
    for (n, (user, device)) in [("a\0b", "web"), ("a", "w\0b")].into_iter().enumerate() {
        accepted(rig.log_in(1, clean(&n.to_string()), login(user, device), ONE_PER_DEVICE));
        assert_eq!(clients(&rig.state, user), [""; 0]);
    }
}

#[test]
fn log_ins_survive_in_snapshots() {
    let mut rig = Rig::new(2);
    accepted(rig.log_in(1, clean("web"), login("ann", "web"), REPLACE));
    let phone = accepted(rig.log_in(2, persistent("phone"), login("ann", "phone"), REPLACE));
    rig.release(2, "phone", phone, WillFate::Discard);
    let restored = State::read(&mut bytes(&rig.state).as_slice(), Arc::default()).expect("a snapshot");
    assert!(bytes(&restored) == bytes(&rig.state));
    assert_eq!(clients(&restored, "ann"), ["web web", "-phone phone"]);
    assert_eq!(restored.sessions().login("phone"), Some(login("ann", "phone")));
}

#[test]
fn a_fenced_log_in_displaces_nothing_newer_of_another_node() {
    for (client, policy) in [("phone-1", REPLACE), ("phone-2", ONE_PER_DEVICE)] {
        let mut rig = Rig::new(2);
        let log_in = Claim { login: Some(login("ann", "phone")), policy, ..clean(client) };
        let fenced = |seen| Command::Claim(Claim { seen: Some(seen), ..log_in.clone() });
        let before = rig.state.sessions().last_incarnation();
        let newer = Claim { will: will("gone", 0), ..persistent("phone-1") };
        let newer = accepted(rig.log_in(2, newer, login("ann", "phone"), policy));
        assert_eq!(rig.state.sessions().node_to_flush(&log_in), Some(2), "{client}");

        assert_eq!(rig.run(1, fenced(before)), Outcome::Stale, "{client}");
        assert_eq!(
            (rig.effects.len(), rig.state.sessions().owner("phone-1")),
            (0, Some((2, 1, newer))),
            "{client}"
        );
        accepted(rig.run(1, fenced(newer)));
        assert_eq!(taken_over(&rig), [(2, "phone-1".to_owned())]);
        // The claims of one node are in order.
        accepted(rig.run(1, fenced(before)));
    }
}
