//! A session belongs to its user, and ends with it.

use super::*;

const OTHER_USER: Outcome = Outcome::Occupied(Conflict::OtherUser);

fn log_in(rig: &mut Rig, claim: Claim, user: &str) -> Outcome {
    rig.log_in(1, claim, login(user, ""), ConflictPolicy::default())
}

/// Gives ann a connected session `c` with one queued message.
fn session_of_ann(rig: &mut Rig) -> Incarnation {
    let (incarnation, _) = claimed(log_in(rig, persistent("c"), "ann"));
    rig.subscribe(1, "c", incarnation, &[sub("a", 1)]);
    rig.publish(1, message("a", "private", 1));
    incarnation
}

#[test]
fn no_other_user_resumes_wipes_or_disconnects_a_session() {
    for is_connected in [true, false] {
        let mut rig = Rig::new(1);
        let incarnation = session_of_ann(&mut rig);
        if !is_connected {
            rig.release(1, "c", incarnation, WillFate::Discard);
        }
        for user in ["bob", "Ann", ""] {
            for claim in [persistent("c"), clean("c")] {
                assert_eq!(log_in(&mut rig, claim, user), OTHER_USER, "{user:?}");
                assert_eq!(rig.effects, []);
            }
        }
        assert!(claimed(log_in(&mut rig, persistent("c"), "ann")).1);
        assert_eq!(rig.payloads("c"), ["private"]);
    }
}

#[test]
fn the_client_id_of_a_clean_session_is_free_once_its_connection_has_ended() {
    let mut rig = Rig::new(2);
    let (incarnation, _) = claimed(log_in(&mut rig, clean("c"), "ann"));
    assert_eq!(log_in(&mut rig, clean("c"), "bob"), OTHER_USER);
    rig.release(1, "c", incarnation, WillFate::Discard);
    claimed(rig.log_in(2, clean("c"), login("bob", ""), ConflictPolicy::default()));
    rig.down(1, 2);
    claimed(log_in(&mut rig, clean("c"), "ann"));
}

#[test]
fn the_first_user_adopts_an_anonymous_session() {
    let mut rig = Rig::new(1);
    rig.claim(1, persistent("c"));
    assert!(claimed(log_in(&mut rig, persistent("c"), "ann")).1);
    assert_eq!(log_in(&mut rig, persistent("c"), ""), OTHER_USER);
}

#[test]
fn a_transfer_keeps_the_queue_and_locks_out_the_previous_user() {
    let mut rig = Rig::new(1);
    session_of_ann(&mut rig);
    let transfer = |client: &str| Command::TransferSession { client: client.into(), user: "bob".into() };
    assert_eq!(rig.run(1, transfer("absent")), Outcome::Unchanged(Unchanged::NotFound));
    assert_eq!(rig.run(1, transfer("c")), Outcome::Ok);
    assert_eq!(rig.state.sessions().owner("c"), None);
    assert_eq!(log_in(&mut rig, persistent("c"), "ann"), OTHER_USER);
    assert!(claimed(log_in(&mut rig, persistent("c"), "bob")).1);
    assert_eq!(rig.payloads("c"), ["private"]);
}

#[test]
fn the_log_of_release_0_4_replays_with_its_takeovers() {
    let mut rig = Rig::at(release::V0_4).with_nodes(1);
    session_of_ann(&mut rig);
    assert!(claimed(log_in(&mut rig, persistent("c"), "bob")).1);
    rig.raise(release::V0_5);
    assert_eq!(log_in(&mut rig, persistent("c"), "ann"), OTHER_USER);
}

fn add_ann(rig: &mut Rig) {
    let password = auth::GeneratedPassword::random().expect("randomness");
    let user = auth::User { password: Some(password.hash()), scram: None };
    assert_eq!(rig.run(1, Command::Settings(Change::SetUser { name: "ann".into(), user })), Outcome::Ok);
}

fn remove_ann(rig: &mut Rig, keeps_sessions: bool) {
    let change = Change::RemoveUser { name: "ann".into(), keeps_sessions };
    assert_eq!(rig.run(1, Command::Settings(change)), Outcome::Ok);
}

#[test]
fn a_reused_username_inherits_nothing_unless_the_operator_keeps_it() {
    for keeps_sessions in [false, true] {
        let mut rig = Rig::new(1);
        add_ann(&mut rig);
        session_of_ann(&mut rig);
        let add = vec!["ann".into(), "bob".into()];
        for change in [
            Change::SetGroup { name: "board".into(), subscriptions: Arc::default() },
            Change::SetMembers { group: "board".into(), add, remove: Vec::new() },
            Change::SetUserQuotas {
                user: "ann".into(),
                quotas: Quotas { sessions: Some(5), ..Quotas::default() },
            },
        ] {
            assert_eq!(rig.run(1, Command::Settings(change)), Outcome::Ok);
        }
        for user in ["ann", "bob"] {
            let sender = Some(Sender { user: Some(user.into()), ..Sender::default() });
            let delayed =
                Arc::new(Delayed { message: Arc::new(message("b", user, 1)), due_ms: 9_000, sender });
            let limits = limits::DelayedLimits { messages: 10, bytes: 1 << 20 };
            let add =
                DelayedChange::Add { delayed, exactly_once: None, or_refuse: true, limits, quota: None };
            rig.run(1, Command::Delayed(add));
        }

        remove_ann(&mut rig, keeps_sessions);
        add_ann(&mut rig);
        let (_, is_resumed) = claimed(log_in(&mut rig, persistent("c"), "ann"));
        let inherited = [
            is_resumed,
            rig.state.cluster().is_member("ann", "board"),
            rig.state.settings().user_quotas("ann").is_some(),
            rig.state.counts().delayed_messages == 2,
            rig.state.routing.usage.delayed_bytes(crate::QuotaKey::user("ann")) > 0,
        ];
        assert_eq!(inherited, [keeps_sessions; 5]);
        assert_eq!(rig.dropped_for(DropReason::Purged), u64::from(!keeps_sessions));
        assert!(rig.state.cluster().is_member("bob", "board") && rig.state.counts().delayed_messages > 0);
    }
}

#[test]
fn a_name_is_unusable_until_all_sessions_of_its_removed_user_have_ended() {
    let mut rig = Rig::new(1);
    add_ann(&mut rig);
    for n in 0..3 * limits::ENDED_WITH_USER_MAX {
        claimed(log_in(&mut rig, persistent(&format!("c{n}")), "ann"));
    }
    remove_ann(&mut rig, false);
    add_ann(&mut rig);
    rig.state = store::restored(&rig.state);

    while let Due { clients, routes, .. } = rig.state.due(0, &mut SweepCursor::default(), 5)
        && !clients.is_empty()
    {
        let last = Arc::clone(&clients[0]);
        assert_eq!(log_in(&mut rig, persistent(&last), "ann"), Outcome::Occupied(Conflict::RemovedUser));
        rig.run(1, Command::Sweep { clients, routes });
    }
    assert_eq!(rig.state.counts().claims, 0);
    claimed(log_in(&mut rig, persistent("c0"), "ann"));
    rig.sweep("c0");
    assert!(rig.state.sessions().has_session("c0"), "the successor's session stays");
}
