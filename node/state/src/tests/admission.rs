//! A publish is matched once, and the first check that fails names the cause and the owner.

use std::sync::atomic::Ordering::Relaxed;

use accounting::Owner;

use super::dedup::{publish, with_id};
use super::*;
use crate::limits::{DelayedLimits, UNDER_PRESSURE};

const TOPIC: &str = "$tenant/acme/t";
const STREAM: &str = "$tenant/acme/log";
const QUEUE: &str = "$tenant/acme/jobs";
const ONLINE: &str = "$tenant/acme/online";
const USER: &str = "$tenant/acme/ann";
const ROOMY: u64 = 1 << 30;

/// One destination of each kind on [`TOPIC`], with deduplication, quotas and queue limits in force.
fn rig(max_jobs: u64) -> Rig {
    let mut rig = Rig::default();
    let queue = QueueLimits { messages: 1_000_000, bytes: ROOMY, when_full: WhenFull::Refuse };
    rig.up_with(1, NodeLimits { queue, ..NodeLimits::default() });
    set_quotas(&mut rig, ROOMY, ROOMY);

    let dedup_window_ms = Some(60_000);
    let config = Arc::new(StreamConfig::new(vec![TOPIC.into()]));
    let options = StreamOptions { dedup_window_ms, ..StreamOptions::default() };
    let stream = StreamCommand::Declare { name: STREAM.into(), config, options, replace: false };
    assert_eq!(rig.run(1, Command::Stream(stream)), Outcome::Ok);
    let config = Arc::new(WorkQueueConfig {
        max_messages: Some(max_jobs),
        ..WorkQueueConfig::new(vec![TOPIC.into()])
    });
    let options = QueueOptions { dedup_window_ms, ..QueueOptions::default() };
    let queue = WorkCommand::Declare { name: QUEUE.into(), config, options, replace: false };
    assert_eq!(rig.run(1, Command::WorkQueue(queue)), Outcome::Counted(0));

    subscriber(&mut rig, ONLINE, TOPIC);
    subscriber(&mut rig, "$tenant/acme/member", &format!("$share/g/{TOPIC}"));
    let offline = subscriber(&mut rig, "$tenant/acme/offline", "$tenant/acme/+");
    rig.release(1, "$tenant/acme/offline", offline, WillFate::Discard);
    rig
}

fn set_quotas(rig: &mut Rig, retained_bytes: u64, backlog_bytes: u64) {
    let quotas = Quotas {
        retained_bytes: Some(retained_bytes),
        backlog_bytes: Some(backlog_bytes),
        ..Quotas::default()
    };
    let config = TenantConfig { quotas, ..TenantConfig::default() };
    let change = Change::SetTenant { tenant: "acme".parse().expect("a name"), config };
    assert_eq!(rig.run(1, Command::Settings(change)), Outcome::Ok);
}

fn subscriber(rig: &mut Rig, client: &str, filter: &str) -> Incarnation {
    let (incarnation, _) = rig.claim(1, persistent(client));
    rig.subscribe(1, client, incarnation, &[sub(filter, 1)]);
    incarnation
}

/// The searches of the topic index since the last call.
fn searches(rig: &Rig) -> usize {
    rig.state.routing.index.searches.swap(0, Relaxed)
}

#[test]
fn a_publish_searches_the_index_once_whether_it_is_taken_deduplicated_or_refused() {
    let mut rig = rig(2);
    let everyone = Outcome::Published { matched: 5, duplicate: false };
    let full = Outcome::Refused(RefusalCause::SinkFull.with_owner(Owner::Queue(QUEUE.into())));
    searches(&rig);
    for (case, message, outcome) in [
        ("new", with_id(TOPIC, 1), &everyone),
        ("duplicate", with_id(TOPIC, 1), &everyone),
        ("retained", Message { retain: true, ..with_id(TOPIC, 2) }, &everyone),
        ("refused", with_id(TOPIC, 3), &full),
    ] {
        let prechecked = rig.state.precheck_publish(&message.borrow(), Some(&USER.into()), &[], 1);
        assert_eq!(prechecked.is_err(), outcome.is_refused(), "{case}");
        assert_eq!(searches(&rig), 1, "{case}");
        assert_eq!(&rig.run(1, publish(USER, message)), outcome, "{case}");
        assert_eq!(searches(&rig), 1, "{case}");
    }
    let stream = rig.state.streams().get(STREAM).expect("the stream");
    assert_eq!(rig.state.dedup_totals(stream.feed).duplicates, 1);
}

#[test]
fn a_publish_that_overflows_a_session_searches_the_index_once() {
    let mut rig = rig(1_000_000);
    rig.run(1, Command::Pressure(Pressure { memory: true, ..Pressure::default() }));
    let payload = "x".repeat(UNDER_PRESSURE.bytes as usize / 4);
    let is_following =
        |rig: &Rig| rig.state.sessions.session(ONLINE).expect("a session").queue.is_following();
    assert!(!is_following(&rig));
    searches(&rig);
    for _ in 0..6 {
        let outcome = rig.run(1, publish(USER, message(TOPIC, &payload, 1)));
        assert_eq!(outcome, Outcome::Published { matched: 5, duplicate: false });
        assert_eq!(searches(&rig), 1);
    }
    assert!(is_following(&rig));
}

#[test]
fn a_will_and_a_delayed_message_search_the_index_once() {
    let mut rig = rig(10);
    let (incarnation, _) = rig.claim(1, Claim { will: will(TOPIC, 1), ..persistent("c") });
    rig.release(1, "c", incarnation, WillFate::Fire);
    rig.tick(2_000);
    searches(&rig);
    rig.sweep("c");
    assert_eq!(rig.delivered(), [TOPIC]);
    assert_eq!(searches(&rig), 1);

    let delayed = Arc::new(Delayed { message: Arc::new(with_id(TOPIC, 1)), due_ms: 0, sender: None });
    let limits = DelayedLimits::default();
    let add = DelayedChange::Add { delayed, exactly_once: None, or_refuse: true, limits, quota: None };
    let Outcome::Delayed { id: Some(id) } = rig.run(1, Command::Delayed(add)) else { panic!("refused") };
    assert_eq!(searches(&rig), 1, "to admit it");
    let rules = rig.state.settings().rules().1;
    rig.run(1, Command::Delayed(DelayedChange::Deliver { rules, due: vec![id], forbidden: Vec::new() }));
    assert_eq!(rig.delivered(), [TOPIC]);
    assert_eq!(searches(&rig), 1, "to publish it");
}

#[test]
fn the_first_failing_check_names_the_cause_and_the_owner() {
    let mut rig = rig(1);
    let offer = |rig: &mut Rig| rig.run(1, publish(USER, retained(TOPIC, "more", 1)));
    let over_quota = |resource| {
        let cause = RefusalCause::Quota(QuotaExceeded { scope: QuotaScope::Tenant, resource });
        Outcome::Refused(cause.with_owner(Owner::Tenant("acme".into())))
    };
    let full = RefusalCause::SinkFull.with_owner(Owner::Queue(QUEUE.into()));
    assert!(!rig.run(1, publish(USER, message(TOPIC, "x", 1))).is_refused());

    set_quotas(&mut rig, 1, 1);
    assert_eq!(offer(&mut rig), over_quota(Resource::RetainedBytes));
    let prechecked = rig.state.precheck_publish(&retained(TOPIC, "more", 1).borrow(), None, &[], 1);
    assert_eq!(prechecked, Err(full.clone()), "before the log, a full destination comes first");
    set_quotas(&mut rig, ROOMY, 1);
    assert_eq!(offer(&mut rig), over_quota(Resource::BacklogBytes));
    set_quotas(&mut rig, ROOMY, ROOMY);
    assert_eq!(offer(&mut rig), Outcome::Refused(full));
    assert_eq!(rig.effects, []);
}

#[test]
fn a_full_session_is_named_as_the_owner() {
    let mut rig = Rig::default();
    let queue = QueueLimits { messages: 1, bytes: ROOMY, when_full: WhenFull::Refuse };
    rig.up_with(1, NodeLimits { queue, ..NodeLimits::default() });
    let incarnation = subscriber(&mut rig, "slow", "t");
    rig.release(1, "slow", incarnation, WillFate::Discard);
    assert!(!rig.run(1, publish("", message("t", "1", 1))).is_refused());
    let full = RefusalCause::QueueFull.with_owner(Owner::Client("slow".into()));
    assert_eq!(rig.run(1, publish("", message("t", "2", 1))), Outcome::Refused(full));
}
