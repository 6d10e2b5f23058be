//! A session belongs to its user.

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
