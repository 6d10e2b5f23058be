//! Retained and delayed messages are charged to their publisher's owner.

use accounting::Owner;

use super::store::restored;
use super::*;

fn rig(level: u32, limits: NodeLimits) -> Rig {
    let mut rig = Rig::at(level);
    rig.up_with(1, limits);
    rig
}

/// Publishes under a client ID that has no login. An empty `user` is anonymous. Returns whether it was accepted.
fn retain(rig: &mut Rig, user: &str, topic: &str, payload: &str) -> bool {
    let user = (!user.is_empty()).then(|| Arc::from(user));
    let message = Arc::new(retained(topic, payload, 1));
    let publish = Command::Publish(Publish { or_refuse: true, user, ..Publish::new(message) });
    !rig.run(1, publish).is_refused()
}

fn charged(rig: &Rig, user: &str) -> usize {
    rig.state.charged_bytes(&Owner::User(user.into()))
}

#[test]
fn an_owner_may_fill_either_limit_and_others_still_find_room() {
    let by_count = NodeLimits { retained_messages: 80, ..NodeLimits::default() };
    let by_bytes = NodeLimits { retained_bytes: 80 * 15, ..NodeLimits::default() };
    for (limits, greedy) in [(by_count, "ann"), (by_bytes, "ann"), (by_count, "")] {
        let mut rig = rig(FEATURE_LEVEL, limits);
        let accepted = (100..200).filter(|n| retain(&mut rig, greedy, &n.to_string(), "abc")).count();
        assert_eq!(accepted, 80);
        let contents = Contents::read(&mut bytes(&rig.state).as_slice()).expect("a snapshot");
        assert_eq!(contents.retained_messages, 80);

        rig.twin = Some(restored(&rig.state));
        assert!(!retain(&mut rig, greedy, "new", "abc"));
        assert!(retain(&mut rig, greedy, "100", "xyz"), "a replacement adds nothing");
        assert_eq!((200..220).filter(|n| retain(&mut rig, "bob", &n.to_string(), "abc")).count(), 8);
    }
}

#[test]
fn the_charge_moves_to_the_last_publisher_and_older_messages_have_no_owner() {
    let mut rig = rig(V0_1_THIRD, NodeLimits::default());
    retain(&mut rig, "", "old", "x");
    rig.raise(FEATURE_LEVEL);
    rig.state = restored(&rig.state);
    assert_eq!(rig.state.charged_bytes(&Owner::Client("publisher".into())), 0);

    retain(&mut rig, "ann", "old", "x");
    let cost = charged(&rig, "ann");
    assert!(cost > 0);
    retain(&mut rig, "bob", "old", "x");
    assert_eq!((charged(&rig, "ann"), charged(&rig, "bob")), (0, cost));
    retain(&mut rig, "ann", "old", "");
    assert_eq!((charged(&rig, "bob"), rig.state.memory().retained), (0, 0));
}

#[test]
fn a_retained_will_is_charged_to_the_user_that_left_it() {
    let message = Arc::new(retained("gone", "will", 1));
    let cost = stored_message_cost(&message.borrow());
    let will = Some(Will { message, expiry_s: None, delay_s: 0 });
    for (claim, is_takeover) in
        [(clean("c"), false), (clean("c"), true), (persistent("c"), false), (persistent("c"), true)]
    {
        // At this level, another user can take over a client ID.
        let mut rig = rig(crate::release::V0_4, NodeLimits::default());
        let with_will = Claim { will: will.clone(), ..claim.clone() };
        let outcome = rig.log_in(1, with_will, login("ann", ""), ConflictPolicy::default());
        let Outcome::Claimed { incarnation, .. } = outcome else { panic!("{outcome:?}") };
        if !is_takeover {
            rig.release(1, "c", incarnation, WillFate::Fire);
        }
        rig.log_in(1, claim, login("bob", ""), ConflictPolicy::default());
        assert_eq!(charged(&rig, "ann"), cost);
    }
}

#[test]
fn a_delayed_message_is_charged_while_it_waits_and_once_it_is_retained() {
    let mut rig = rig(FEATURE_LEVEL, NodeLimits::default());
    let message = Arc::new(retained("later", "x", 1));
    let cost = stored_message_cost(&message.borrow());
    let sender = Some(Sender { user: Some("ann".into()), ..Sender::default() });
    let delayed = Arc::new(Delayed { message, due_ms: 0, sender });
    let add = DelayedChange::Add {
        delayed,
        exactly_once: None,
        or_refuse: true,
        limits: Default::default(),
        quota: None,
    };
    let Outcome::Delayed { id: Some(id) } = rig.run(1, Command::Delayed(add)) else { panic!("refused") };
    assert!(charged(&rig, "ann") > 0);
    rig.run(1, Command::Delayed(DelayedChange::Deliver { rules: 0, due: vec![id], forbidden: vec![] }));
    assert_eq!(charged(&rig, "ann"), cost);
}
