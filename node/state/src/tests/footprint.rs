//! [`State::memory`] against what the state really allocates.

#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use util::heap;

use super::*;

thread_local! {
    static ALLOCATED: Cell<usize> = const { Cell::new(0) };
}

/// Counts the live blocks of each thread, in the size classes of a node's allocator.
struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: `System` does the work, and the counter neither allocates nor has a destructor.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get().wrapping_add(heap::block(layout.size())));
        // SAFETY: the caller's guarantees are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        ALLOCATED.set(ALLOCATED.get().wrapping_sub(heap::block(layout.size())));
        // SAFETY: as in `alloc`.
        unsafe { System.dealloc(block, layout) }
    }
}

/// The bytes that `release` frees on this thread.
pub(super) fn freed_by(release: impl FnOnce()) -> usize {
    let before = ALLOCATED.get();
    release();
    before.wrapping_sub(ALLOCATED.get())
}

/// Just below a power of two: the unused capacity of a trie's nodes is allocated, but neither resident nor counted.
const COUNT: usize = 8_000;

fn rig() -> Rig {
    Rig::new(1)
}

fn total(state: &State) -> usize {
    state.memory().sessions + state.memory().retained
}

/// Returns a line about the case if its estimate is off by more than 20 %.
fn measure(case: &str, grow: impl FnOnce(&mut Rig)) -> Option<String> {
    let mut rig = rig();
    let before = ALLOCATED.get();
    grow(&mut rig);
    rig.effects = Vec::new();
    let (real, estimate) = (ALLOCATED.get().wrapping_sub(before), total(&rig.state));
    let loaded = State::read(&mut bytes(&rig.state).as_slice(), Arc::default()).expect("a snapshot");
    assert_eq!(loaded.memory(), rig.state.memory(), "{case}");
    assert_eq!(loaded.lasting_bytes(), rig.state.lasting_bytes(), "{case}");
    (estimate.abs_diff(real) > real / 5)
        .then(|| format!("{case}: {estimate} bytes counted, {real} allocated"))
}

type Filter = fn(usize) -> String;

/// Each with the number of filters.
const FILTERS: [(&str, usize, Filter); 6] = [
    ("short", COUNT, |n| format!("site/{n}")),
    ("wildcard", COUNT, |n| format!("users/{}/rooms/{n}/#", n / 1_000)),
    ("long", 200, |n| format!("{n}/{}", "x".repeat(9_000))),
    ("long wildcard", 200, |n| format!("{n}{}/#", "x".repeat(9_000))),
    ("many levels", COUNT / 16, |n| format!("{n}{}", "/a/+".repeat(15) + "/b")),
    ("shared", COUNT, |n| format!("$share/g/site/{n}")),
];

/// Twenty subscriptions per session.
fn subscribe(rig: &mut Rig, count: usize, filter: Filter, goes_offline: bool) {
    for first in (0..count).step_by(20) {
        let client = format!("client-{first}");
        let (incarnation, _) = rig.claim(1, persistent(&client));
        let subs: Vec<_> = (first..first + 20).map(|n| sub(&filter(n), 1)).collect();
        rig.subscribe(1, &client, incarnation, &subs);
        if goes_offline {
            rig.release(1, &client, incarnation, WillFate::Discard);
        }
    }
}

fn run_all(rig: &mut Rig, count: usize, command: impl Fn(usize) -> Command) {
    let pack = rig.pack(1, (0..count).map(command).collect());
    rig.apply(&pack);
}

#[test]
fn subscriptions_are_counted_within_a_fifth() {
    let mut wrong = Vec::new();
    for (kind, count, filter) in FILTERS {
        wrong.extend(measure(&format!("{kind}, online"), |rig| subscribe(rig, count, filter, false)));
        wrong.extend(measure(&format!("{kind}, offline"), |rig| subscribe(rig, count, filter, true)));
        wrong.extend(measure(&format!("{kind}, clean"), |rig| {
            run_all(rig, count, |n| Command::RouteAdd { filter: filter(n).into() });
        }));
    }
    wrong.extend(measure("the same filters", |rig| {
        subscribe(rig, COUNT, |n| format!("all/{}", n % 20), true)
    }));
    wrong.extend(measure("pairs", |rig| {
        subscribe(rig, COUNT, |n| format!("pair/{}", n % (COUNT / 2)), false)
    }));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn clients_and_messages_are_counted_within_a_fifth() {
    let log_in =
        |claim: Claim, user: &str| connect_as(claim, login(user, "phone"), ConflictPolicy::default());
    let cases: [(&str, &dyn Fn(usize) -> Command); 4] = [
        ("users", &|n| log_in(clean(&format!("client-{n}")), &format!("user-{n}"))),
        ("wills", &|n| log_in(Claim { will: will("gone", 0), ..clean(&format!("client-{n}")) }, "")),
        ("sessions", &|n| log_in(persistent(&format!("client-{n}")), "fleet")),
        ("retained", &|n| {
            let message = Arc::new(retained(&format!("site/{n}/state"), "on", 1));
            Command::Publish(Publish::new(message))
        }),
    ];
    let measured = cases.map(|(case, command)| measure(case, |rig| run_all(rig, COUNT, command)));
    assert!(measured.iter().all(Option::is_none), "{measured:#?}");
}

#[test]
fn a_message_is_counted_exactly_at_any_size() {
    for bytes in (0..70_000).step_by(101) {
        let message = retained("site/1/state", &"x".repeat(bytes), 1);
        let before = ALLOCATED.get();
        let copy = message.borrow().to_message();
        assert_eq!(
            crate::memory::message_bytes(&copy.borrow()),
            ALLOCATED.get().wrapping_sub(before),
            "{bytes}"
        );
    }
}

#[test]
fn message_ids_are_counted_within_a_fifth() {
    let measured = [(20, COUNT), (2_000, 2_000)].map(|(users, ids)| {
        measure(&format!("{users} users"), |rig| {
            rig.run(1, dedup::declare_stream(Some(60_000)));
            run_all(rig, ids, |n| dedup::publish(&(n % users).to_string(), dedup::with_id("chat/a", n)));
            rig.records = Records::default();
        })
    });
    assert!(measured.iter().all(Option::is_none), "{measured:#?}");
}

#[test]
fn what_is_charged_covers_a_session_offline_and_is_released_with_it() {
    for (kind, _, filter) in FILTERS {
        let mut rig = rig();
        let log_in =
            |rig: &mut Rig, claim, user| match rig.log_in(1, claim, login(user, ""), Default::default()) {
                Outcome::Claimed { incarnation, .. } => incarnation,
                other => panic!("{other:?}"),
            };
        let charged = |rig: &Rig| {
            ["ann", "bob"].map(|user| rig.state.charged_bytes(&accounting::Owner::User(user.into())))
        };
        let incarnation = log_in(&mut rig, Claim { will: will("gone", 0), ..persistent("c") }, "ann");
        let subs: Vec<_> = (0..100).map(|n| sub(&filter(n), 1)).collect();
        rig.subscribe(1, "c", incarnation, &subs);
        let (online, [of_ann, _]) = (rig.state.memory(), charged(&rig));
        rig.release(1, "c", incarnation, WillFate::Discard);
        assert!(total(&rig.state) <= of_ann.min(online.sessions + online.on_disconnect), "{kind}");

        let [of_ann, _] = charged(&rig);
        rig.run(1, Command::TransferSession { client: "c".into(), user: "bob".into() });
        let incarnation = log_in(&mut rig, persistent("c"), "bob");
        assert_eq!(charged(&rig), [0, of_ann], "{kind}");
        let filters = subs[..50].iter().map(|sub| sub.filter.clone()).collect();
        rig.run(1, Command::Unsubscribe { client: "c".into(), incarnation, filters });
        let incarnation = log_in(&mut rig, clean("c"), "bob");
        rig.release(1, "c", incarnation, WillFate::Discard);
        assert_eq!((rig.state.memory(), charged(&rig)), (StateMemory::default(), [0, 0]), "{kind}");
        assert_eq!(rig.state.lasting_bytes(), 0, "{kind}");
    }
}

/// A device with up to three subscriptions. The first two filters are its own.
fn leave_device(rig: &mut Rig, n: usize, subscriptions: usize) {
    let id = format!("device-{n:013}");
    let filters = [
        format!("devices/{id}/cmd"),
        format!("devices/{id}/config/#"),
        format!("groups/{}/firmware", n % 20),
    ];
    let (incarnation, _) = rig.claim(1, persistent(&id));
    let subs: Vec<_> = filters[..subscriptions].iter().map(|filter| sub(filter, 1)).collect();
    rig.subscribe(1, &id, incarnation, &subs);
    rig.release(1, &id, incarnation, WillFate::Discard);
}

#[test]
fn an_offline_session_takes_less_than_700_bytes() {
    const DEVICES: usize = 9_000;
    let mut rig = rig();
    let before = ALLOCATED.get();
    (0..DEVICES).for_each(|n| leave_device(&mut rig, n, 1 + n % 3));
    rig.effects = Vec::new();
    let (real, counted) = (ALLOCATED.get().wrapping_sub(before) / DEVICES, total(&rig.state) / DEVICES);
    assert!(real < 700 && counted.abs_diff(real) < real / 10, "{real} bytes allocated, {counted} counted");

    // These are enough for a second thread.
    let written = bytes(&rig.state);
    rig.state = State::read(&mut written.as_slice(), Arc::default()).expect("a snapshot");
    assert!(bytes(&rig.state) == written);
    assert_eq!(total(&rig.state) / DEVICES, counted);
    for cut in [written.len() * 3 / 4, written.len() - 1] {
        assert!(State::read(&mut &written[..cut], Arc::default()).is_err());
    }

    // A queued message takes no memory, and copies no session that a snapshot holds.
    let (id, frozen) = (format!("device-{:013}", DEVICES - 2), rig.state.freeze());
    let session = |rig: &Rig| rig.state.sessions.session(&id).map(std::ptr::from_ref);
    let shared = session(&rig);
    let message = Arc::new(Message { retain: false, ..retained(&format!("devices/{id}/config/a"), "on", 1) });
    rig.run(1, Command::Publish(Publish::new(message)));
    assert_eq!(rig.state.sessions().client(&id).map(|client| client.queued), Some(1));
    assert_eq!((session(&rig), total(&rig.state) / DEVICES), (shared, counted));
    drop(frozen);
}

#[test]
fn sessions_share_the_text_of_a_filter_also_after_a_restart() {
    let filter = "x".repeat(20_000);
    for (qos, goes_offline) in [(0, false), (0, true), (1, false), (1, true)] {
        let (mut rig, before) = (rig(), ALLOCATED.get());
        for client in (0..50).map(|n| n.to_string()) {
            let (incarnation, _) = rig.claim(1, persistent(&client));
            rig.subscribe(1, &client, incarnation, &[sub(&filter, qos), sub(&format!("{filter}/#"), qos)]);
            if goes_offline {
                rig.release(1, &client, incarnation, WillFate::Discard);
            }
        }
        rig.effects = Vec::new();
        assert!(ALLOCATED.get().wrapping_sub(before) < 200_000, "{qos} {goes_offline}");
        let written = bytes(&rig.state);
        let loaded = State::read(&mut written.as_slice(), Arc::default()).expect("a snapshot");
        let text = |client: &str| {
            loaded.sessions.session(client).and_then(|s| s.subs().iter().last()).map(|(f, _)| f.as_ptr())
        };
        assert!(
            text("0").is_some() && (1..50).all(|n| text(&n.to_string()) == text("0")),
            "{qos} {goes_offline}"
        );
    }
}

#[test]
fn a_subscription_shares_the_text_of_a_feed_that_outlived_an_earlier_one() {
    let (mut rig, filter) = (rig(), "x".repeat(20_000));
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &[sub(&filter, 1)]);
    rig.release(1, "c", incarnation, WillFate::Discard);
    let message = Arc::new(message(&filter, "waits", 1));
    rig.run(1, Command::Publish(Publish::new(message)));
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.run(
        1,
        Command::Unsubscribe { client: "c".into(), incarnation, filters: vec![filter.as_str().into()] },
    );
    rig.subscribe(1, "c", incarnation, &[sub(&filter, 1)]);
    let of_session =
        rig.state.sessions.session("c").and_then(|s| s.subs().get_key_value(&filter)).expect("subscribed");
    let of_feed = rig.state.queues.feeds.all().get_key_value(&filter).expect("a backlog");
    assert_eq!(of_session.0.as_ptr(), of_feed.0.as_ptr());
}

/// A session with 4 MB of filters.
fn large_session(rig: &mut Rig, filters: usize) -> Incarnation {
    let (incarnation, _) = rig.claim(1, persistent("c"));
    let subs: Vec<_> =
        (0..filters).map(|n| sub(&format!("{n}/{}", "x".repeat(4_000_000 / filters)), 1)).collect();
    rig.subscribe(1, "c", incarnation, &subs);
    incarnation
}

#[test]
fn a_reconnect_copies_no_subscriptions_while_a_snapshot_holds_the_session() {
    let mut rig = rig();
    large_session(&mut rig, 1_000);
    let subscriptions = rig.state.sessions().subscriptions("c");
    let frozen = rig.state.freeze();
    let before = ALLOCATED.get();
    let (incarnation, _) = rig.claim(1, persistent("c"));
    rig.subscribe(1, "c", incarnation, &subscriptions);
    rig.effects = Vec::new();
    let copied = ALLOCATED.get().saturating_sub(before);
    assert!(copied < 4_000, "{copied} bytes");

    rig.subscribe(1, "c", incarnation, &[sub("one more", 1)]);
    let mut written = Vec::new();
    frozen.write(&mut written).expect("written");
    let loaded = State::read(&mut written.as_slice(), Arc::default()).expect("a snapshot");
    assert!(loaded.sessions().subscriptions("c") == subscriptions, "a later change reached the snapshot");
}

#[test]
fn a_large_session_is_written_without_a_buffer_of_its_size() {
    struct Peak(usize);
    impl std::io::Write for Peak {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 = self.0.max(ALLOCATED.get());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    let mut rig = rig();
    large_session(&mut rig, 100);
    let frozen = rig.state.freeze();
    let before = ALLOCATED.get();
    let mut peak = Peak(before);
    frozen.write(&mut peak).expect("written");
    assert!(peak.0 - before < 3 << 20, "{} bytes", peak.0 - before);
    let written = bytes(&rig.state);
    assert!(bytes(&State::read(&mut written.as_slice(), Arc::default()).expect("a snapshot")) == written);
}
