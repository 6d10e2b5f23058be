//! The disk budget is divided among owners.

use accounting::Owner;
use proptest::prelude::*;

use super::store::{restored, session};
use super::*;

const BUDGET_BYTES: u64 = 100_000;
/// The cost of one message of [`Rig::store`], approximately 1 % of the budget.
const RECORD_BYTES: u64 = 1_000;

fn rig(when_full: WhenFull) -> Rig {
    let mut rig = Rig::default();
    let limits =
        NodeLimits { queue: QueueLimits { when_full, ..QueueLimits::UNLIMITED }, ..NodeLimits::default() };
    for node in 1..=2 {
        rig.up_with(node, limits);
    }
    rig.tick(1_000);
    rig
}

fn user(name: &str) -> Owner {
    Owner::User(name.into())
}

impl Rig {
    fn offline_as(&mut self, user: &str, client: &str, filters: &[impl AsRef<str>]) {
        let outcome = self.log_in(1, persistent(client), login(user, ""), ConflictPolicy::default());
        let Outcome::Claimed { incarnation, .. } = outcome else { panic!("{outcome:?}") };
        let subs: Vec<_> = filters.iter().map(|filter| sub(filter.as_ref(), 1)).collect();
        self.subscribe(1, client, incarnation, &subs);
        self.release(1, client, incarnation, WillFate::Discard);
    }

    /// Publishes messages that may be refused, and returns how many were accepted.
    fn store(&mut self, topic: &str, count: usize) -> usize {
        let payload = "x".repeat(RECORD_BYTES as usize - 48 - message(topic, "", 1).size_bytes());
        let message = Arc::new(message(topic, &payload, 1));
        let publish = Command::Publish(Publish { or_refuse: true, ..Publish::new(message) });
        (0..count).filter(|_| !self.run(1, publish.clone()).is_refused()).count()
    }

    /// As [`Self::store`], with a round of enforcement after each message.
    fn flood(&mut self, topic: &str, count: usize) -> usize {
        let stored = (0..count).map(|_| (self.store(topic, 1), self.enforce()).0);
        stored.sum()
    }

    /// Makes shared subscriptions overflow to the store after 16 KiB.
    fn limit_memory(&mut self) {
        self.run(1, Command::Pressure(Pressure { memory: true, ..Pressure::default() }));
    }

    fn held(&self, owner: &Owner) -> u64 {
        self.state.freeze_backlogs().held_bytes().get(owner).copied().unwrap_or(0)
    }

    fn stored_bytes(&self) -> u64 {
        let records = self.records.by_address.values();
        let bytes = records.map(|r| (r.offset, (r.message.size_bytes() + 28 + 20 * r.targets.len()) as u64));
        bytes.collect::<BTreeMap<_, _>>().values().sum()
    }

    fn plan(&self, garbage_bytes: u64) -> Enforcement {
        let cluster = self.state.cluster();
        let budget = DiskBudget {
            bytes: BUDGET_BYTES,
            used_bytes: self.stored_bytes() + garbage_bytes,
            live_bytes: None,
            when_full: cluster.when_full(),
            is_refusing: cluster.over_share_of(2).is_some(),
        };
        budget.enforce(&self.state.freeze_backlogs(), &self.records)
    }

    pub(super) fn carry_out(&mut self, enforcement: Enforcement) {
        for cut in enforcement.cuts {
            let mut backlog = self.state.backlog(&cut.consumer).expect("a backlog");
            if cut.apply(&mut Evictor::new(&self.records), &mut backlog) {
                self.advance(backlog.into_advance());
            }
        }
        self.collect();
    }

    /// One round of node 2.
    fn enforce(&mut self) {
        let enforcement = self.plan(0);
        self.run(2, Command::OverShare(Arc::new(enforcement.over_share.clone())));
        self.carry_out(enforcement);
    }

    fn has_lost(&self, consumer: &ConsumerId) -> bool {
        self.dropped.iter().any(|dropped| dropped.consumer == *consumer)
    }
}

#[test]
fn a_backlog_split_over_sessions_and_shared_subscriptions_has_one_owner() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.limit_memory();
    rig.offline("modest", &[sub("m", 1)]);
    rig.store("m", 30);
    for n in 0..10 {
        rig.offline_as("greedy", &format!("g{n}"), &[format!("s/{n}"), format!("$share/own/g/{n}")]);
        rig.store(&format!("s/{n}"), 10);
        rig.store(&format!("g/{n}"), 26);
    }
    assert_eq!(rig.state.freeze_backlogs().held_bytes().len(), 2);
    assert_eq!(rig.plan(0).evicted.map(|(owner, _)| owner), Some(user("greedy")));
    rig.enforce();
    assert!(!rig.has_lost(&session("modest")));
    assert!((70_000..=90_000).contains(&rig.stored_bytes()), "{}", rig.stored_bytes());
}

#[test]
fn an_owner_loses_from_its_largest_backlogs() {
    let mut rig = rig(WhenFull::DropOldest);
    for (client, topic) in [("large", "a"), ("its twin", "a"), ("small", "b")] {
        rig.offline_as("ann", client, &[topic]);
    }
    rig.store("b", 20);
    rig.store("a", 200);
    rig.enforce();
    assert!(!rig.has_lost(&session("small")));
    assert!((89_000..=90_000).contains(&rig.stored_bytes()), "{}", rig.stored_bytes());
}

#[test]
fn a_record_is_charged_once_however_many_sessions_and_filters_of_the_owner_match() {
    let mut rig = rig(WhenFull::DropOldest);
    for n in 0..40 {
        rig.offline_as("fleet", &format!("d{n}"), &[["a/b", "a/+", "+/b", "a/#"][n % 4]]);
    }
    rig.offline("flood", &[sub("f", 1)]);
    rig.store("a/b", 40);
    rig.store("f", 100);
    rig.enforce();
    assert!(rig.dropped.iter().all(|dropped| dropped.consumer == session("flood")));
    assert!((88_000..=91_000).contains(&rig.stored_bytes()), "{}", rig.stored_bytes());
}

#[test]
fn small_messages_are_charged_for_their_overhead() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.offline("tiny", &[sub("t", 1)]);
    rig.offline("large", &[sub("l", 1)]);
    rig.publish_all("t", 0..1_500);
    rig.store("l", 40);
    rig.enforce();
    assert!(rig.has_lost(&session("tiny")) && !rig.has_lost(&session("large")));
}

#[test]
fn joining_a_shared_subscription_adds_nothing_to_the_other_members() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.limit_memory();
    rig.offline_as("ann", "a", &["$share/g/t", "own"]);
    rig.offline_as("bob", "b", &["$share/g/t"]);
    rig.store("own", 5);
    rig.store("t", 200);
    let owners: Vec<_> = rig.state.freeze_backlogs().held_bytes().into_keys().collect();
    assert_eq!(owners, [user("ann"), Owner::Joint([user("ann"), user("bob")].into())]);
    assert_eq!(rig.held(&user("ann")), 5 * RECORD_BYTES);
}

#[test]
fn garbage_evicts_nothing_and_throttles_only_the_largest_owner() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.offline("large", &[sub("l", 1)]);
    rig.offline("small", &[sub("s", 1)]);
    rig.store("l", 85);
    rig.store("s", 5);
    assert!(rig.plan(1 << 20).refused.is_none());
    let enforcement = rig.plan(1 << 30);
    assert!(enforcement.cuts.is_empty());
    rig.run(2, Command::OverShare(Arc::new(enforcement.over_share)));
    assert_eq!((rig.store("l", 1), rig.store("s", 1)), (0, 1));
}

#[test]
fn garbage_refuses_the_largest_owner_before_the_hard_limit_although_the_live_data_fits() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.offline("large", &[sub("l", 1)]);
    rig.offline("small", &[sub("s", 1)]);
    rig.store("l", 60);
    rig.store("s", 10);
    let enforcement = rig.plan(DiskBudget::hard_limit(BUDGET_BYTES) / 4 * 3);
    rig.run(2, Command::OverShare(Arc::new(enforcement.over_share)));
    assert_eq!((rig.store("l", 1), rig.store("s", 1)), (0, 1));
}

#[test]
fn backlogs_that_grow_alongside_a_work_queue_are_evicted_and_not_refused() {
    for sessions in [1, 2, 4] {
        let mut rig = rig(WhenFull::DropOldest);
        rig.run(1, work_queues::declare(work_queues::config()));
        let topics: Vec<_> = (0..sessions).map(|n| format!("t{n}")).collect();
        topics.iter().for_each(|topic| rig.offline(topic, &[sub(topic, 1)]));
        for _ in 0..160 / sessions {
            rig.flood("jobs/a", 1);
            assert!(topics.iter().all(|topic| rig.flood(topic, 1) == 1), "{sessions} sessions");
            assert!(rig.stored_bytes() <= BUDGET_BYTES + RECORD_BYTES, "{sessions} sessions");
        }
        assert!(rig.has_lost(&session("t0")));
    }
}

#[test]
fn a_delayed_message_is_refused_when_it_is_published_and_never_when_it_is_due() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.run(1, work_queues::declare(work_queues::config()));
    let delay = |rig: &mut Rig, topic: &str| {
        let delayed =
            Arc::new(Delayed { message: Arc::new(message(topic, "x", 1)), due_ms: 0, sender: None });
        let limits = limits::DelayedLimits::default();
        rig.run(
            1,
            Command::Delayed(DelayedChange::Add {
                delayed,
                exactly_once: None,
                or_refuse: true,
                limits,
                quota: None,
            }),
        )
    };
    let Outcome::Delayed { id: Some(id) } = delay(&mut rig, "jobs/a") else { panic!("refused") };
    rig.store("jobs/a", 95);
    rig.enforce();
    assert_eq!(delay(&mut rig, "jobs/a").cause(), Some(RefusalCause::SinkFull));
    assert!(matches!(delay(&mut rig, "other"), Outcome::Delayed { id: Some(_) }));
    let rules = rig.state.settings().rules().1;
    rig.run(1, Command::Delayed(DelayedChange::Deliver { rules, due: vec![id], forbidden: Vec::new() }));
    assert_eq!(rig.state.work_queues().get("jobs").expect("the queue").size().messages, 96);
}

#[test]
fn wills_cannot_take_a_refused_work_queue_beyond_the_budget() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.run(1, work_queues::declare(work_queues::config()));
    let jobs = rig.flood("jobs/a", 100) as u64;
    let message = Arc::new(message("jobs/a", &"x".repeat(1_000), 1));
    for _ in 0..30 {
        let will = Some(Will { message: message.clone(), expiry_s: None, delay_s: 0 });
        let (incarnation, _) = rig.claim(1, Claim { will, ..clean("device") });
        rig.release(1, "device", incarnation, WillFate::Fire);
        rig.enforce();
    }
    let kept = rig.state.work_queues().get("jobs").expect("the queue").size().messages - jobs;
    assert_eq!((kept, rig.dropped_for(DropReason::QueueFull)), (5, 25));
}

#[test]
fn a_cut_that_another_node_has_made_drops_nothing_more() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.offline("c", &[sub("a", 1)]);
    rig.store("a", 120);
    let late = rig.plan(0);
    rig.enforce();
    let dropped = rig.dropped_for(DropReason::QueueFull);
    rig.store("a", 5);
    rig.carry_out(late);
    assert_eq!((dropped, rig.dropped_for(DropReason::QueueFull)), (30, 30));
}

#[test]
fn a_work_queue_is_refused_early_and_evicts_nobody() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.run(1, work_queues::declare(work_queues::config()));
    assert_eq!(rig.flood("jobs/a", 100), 84);
    rig.offline("late", &[sub("l", 1)]);
    rig.offline("later", &[sub("m", 1)]);
    assert_eq!((rig.flood("l", 50), rig.flood("m", 3)), (31, 3));
    assert!(rig.dropped.is_empty() && rig.stored_bytes() <= BUDGET_BYTES / 5 * 6);
    rig.run(1, Command::WorkQueue(WorkCommand::Purge { name: "jobs".into() }));
    rig.enforce();
    assert!(rig.state.cluster().over_share_of(2).is_none());
}

#[test]
fn refuse_blocks_only_owners_over_their_share_and_the_smallest_last() {
    let mut rig = rig(WhenFull::Refuse);
    for client in ["first", "second", "modest"] {
        rig.offline(client, &[sub(client, 1)]);
    }
    assert_eq!([rig.flood("first", 100), rig.flood("second", 100), rig.flood("modest", 3)], [84, 31, 3]);
    assert!(rig.dropped.is_empty() && rig.stored_bytes() <= BUDGET_BYTES / 5 * 6);

    Contents::read(&mut bytes(&rig.state).as_slice()).expect("a backup can be checked");
    let over_share = rig.state.cluster().over_share_of(2).cloned();
    rig.state = restored(&rig.state);
    assert!(over_share.is_some() && rig.state.cluster().over_share_of(2) == over_share.as_ref());
    assert_eq!(rig.store("first", 1), 0);
    rig.down(1, 2);
    assert_eq!(rig.store("first", 1), 1, "the report ends with its epoch");
}

#[test]
fn an_owner_over_its_share_is_refused_on_new_filters_and_among_many_subscribers() {
    let mut rig = rig(WhenFull::Refuse);
    rig.offline_as("greedy", "z", &["broadcast"]);
    rig.store("broadcast", 90);
    (0..2 * limits::OWNERS_CHECKED_MAX).for_each(|n| rig.offline(&format!("c{n}"), &[sub("broadcast", 1)]));
    rig.enforce();
    rig.offline_as("greedy", "new", &["fresh"]);
    rig.offline_as("modest", "other", &["other"]);
    assert_eq!(["broadcast", "fresh", "other"].map(|topic| rig.store(topic, 1)), [0, 0, 1]);
}

#[test]
fn the_hard_limit_refuses_under_drop_oldest_too() {
    let mut rig = rig(WhenFull::DropOldest);
    rig.offline("c", &[sub("a", 1)]);
    rig.run(2, Command::Pressure(Pressure { disk: true, ..Pressure::default() }));
    assert_eq!((rig.store("a", 1), rig.store("unsubscribed", 1)), (0, 1));
}

#[test]
fn shares_are_ignored_below_their_feature_level() {
    let queue = QueueLimits { when_full: WhenFull::Refuse, ..QueueLimits::UNLIMITED };
    let mut rig = Rig::at(V0_1_THIRD).with_queue_limits(queue);
    rig.offline("c", &[sub("a", 1)]);
    assert_eq!(rig.flood("a", 90), 90);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]
    #[test]
    fn an_owner_within_an_equal_share_loses_nothing_and_the_store_stays_bounded(
        bursts in prop::collection::vec((0..6usize, 1..25usize, any::<bool>()), 1..25),
    ) {
        let mut rig = rig(WhenFull::DropOldest);
        rig.run(1, work_queues::declare(work_queues::config()));
        rig.run(1, streams::declare("log", &["log"], false));
        for (user, client) in [("ann", "a1"), ("ann", "a2"), ("bob", "b"), ("", "c")] {
            rig.offline_as(user, client, &[client]);
        }
        let owner_of = |consumer: &ConsumerId| match consumer {
            ConsumerId::Stream(name) => Owner::Stream(name.clone()),
            ConsumerId::Session(client) if &**client == "c" => Owner::Client(client.clone()),
            other => user(if *other == session("b") { "bob" } else { "ann" }),
        };
        for (topic, count, has_garbage) in bursts {
            rig.store(["jobs/a", "log", "a1", "a2", "b", "c"][topic], count);
            let held = rig.state.freeze_backlogs().held_bytes();
            let enforcement = rig.plan(u64::from(has_garbage) * BUDGET_BYTES);
            rig.run(2, Command::OverShare(Arc::new(enforcement.over_share.clone())));
            rig.carry_out(enforcement);
            for dropped in std::mem::take(&mut rig.dropped) {
                let bytes = held[&owner_of(&dropped.consumer)];
                prop_assert!(held.len() == 1 || bytes > BUDGET_BYTES / held.len() as u64, "{dropped:?} {held:?}");
            }
            let has_jobs = held.contains_key(&Owner::Queue("jobs".into()));
            prop_assert!(rig.stored_bytes() <= (1 + u64::from(has_jobs)) * BUDGET_BYTES);
        }
    }
}

#[test]
fn a_tenant_has_one_share_however_many_users_it_has() {
    for when_full in [WhenFull::DropOldest, WhenFull::Refuse] {
        let mut rig = rig(when_full);
        rig.offline_as("$tenant/calm/ann", "$tenant/calm/c", &["m"]);
        rig.store("m", 30);
        for n in 0..20 {
            let name = format!("$tenant/greedy/{n}");
            rig.offline_as(&name, &name, &[format!("s/{n}")]);
        }
        (0..200).for_each(|n| _ = rig.flood(&format!("s/{}", n % 20), 1));
        assert_eq!(rig.flood("m", 3), 3, "{when_full:?}");
        assert!(!rig.has_lost(&session("$tenant/calm/c")), "{when_full:?}");
        assert!(rig.stored_bytes() <= BUDGET_BYTES + 10 * RECORD_BYTES, "{when_full:?}");
    }
}
