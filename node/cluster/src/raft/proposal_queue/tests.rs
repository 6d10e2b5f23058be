use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::patience::{CONCURRENT_COMMANDS, MAX_PATIENCE, SLACK};
use super::*;
use state::Command;

fn tick(elapsed_ms: u64) -> Vec<u8> {
    Command::Tick { elapsed_ms }.encode()
}

fn ignore() -> Done {
    Box::new(|_| {})
}

fn opened(now: Instant) -> ProposalQueue {
    let mut queue = ProposalQueue::new(7);
    queue.begin_epoch(3, tick(0), ignore());
    assert_eq!(decode(&queue.next_packs(now).0).len(), 1);
    assert_eq!(queue.applied(3, 0, now).map(|w| w.len()), Some(1));
    queue
}

fn decode(packs: &[Bytes]) -> Vec<Pack> {
    packs.iter().map(|p| Pack::decode(p).expect("a pack")).collect()
}

fn push(queue: &mut ProposalQueue, n: u64) {
    assert!(queue.push(tick(n), None, ignore()).is_ok());
}

#[test]
fn an_epoch_begins_with_a_pack_of_its_own() {
    let now = Instant::now();
    let mut queue = ProposalQueue::new(u64::MAX);
    assert!(queue.push(tick(9), None, ignore()).is_err());
    queue.begin_epoch(3, tick(1), ignore());
    push(&mut queue, 2);
    let packs = decode(&queue.next_packs(now).0);
    assert_eq!(
        packs,
        [
            Pack { origin: u64::MAX, epoch: 3, seq: 0, commands: vec![Command::Tick { elapsed_ms: 1 }] },
            Pack { origin: u64::MAX, epoch: 3, seq: 1, commands: vec![Command::Tick { elapsed_ms: 2 }] },
        ]
    );
}

#[test]
fn the_packs_in_flight_are_bounded_and_so_is_each() {
    let now = Instant::now();
    let mut queue = opened(now);
    for n in 0..4000 {
        push(&mut queue, n);
    }
    let packs = decode(&queue.next_packs(now).0);
    assert_eq!(
        packs.iter().map(|p| (p.seq, p.commands.len())).collect::<Vec<_>>(),
        [(1, 512), (2, 512), (3, 512)]
    );
    assert!(queue.next_packs(now).0.is_empty());
    assert!(queue.is_saturated());
    assert_eq!(queue.applied(3, 1, now).map(|w| w.len()), Some(512));
    assert_eq!(decode(&queue.next_packs(now).0)[0].seq, 4);
}

/// Bulk commands are pushed as publishers push them: until the queue is saturated.
#[test]
fn a_small_command_does_not_wait_for_bulk_commands_on_a_long_link() {
    let (mut now, latency) = (Instant::now(), Duration::from_millis(40));
    let mut queue = ProposalQueue::new(7);
    queue.begin_epoch(3, tick(0), ignore());
    let (mut in_flight, mut applied) = (queue.next_packs(now).0.len(), 0);
    for _ in 0..20 {
        now += latency;
        for _ in 0..in_flight {
            queue.applied(3, applied, now).expect("the oldest");
            applied += 1;
        }
        while !queue.is_saturated() {
            assert!(queue.push(vec![0; MAX_PACK_BYTES - HEADER_BYTES], None, ignore()).is_ok());
        }
        in_flight = queue.next_packs(now).0.len();
    }
    assert!(in_flight * MAX_PACK_BYTES > 3 << 20, "{in_flight} packs per round trip");
    push(&mut queue, 1);
    queue.next_packs(now);
    queue.next_packs(now + LINGER);
    assert!(queue.is_empty());
}

#[test]
fn a_gap_causes_one_retransmission() {
    let now = Instant::now();
    let mut queue = opened(now);
    (0..2000).for_each(|n| push(&mut queue, n));
    assert_eq!(queue.next_packs(now).0.len(), 3);
    for _ in 0..2 {
        assert_eq!(queue.refused(3, 2), Resend::Now);
        assert_eq!(queue.next_packs(now).0.len(), 3);
        assert_eq!(queue.refused(3, 3), Resend::No);
        assert!(queue.next_packs(now).0.is_empty());
    }
}

#[test]
fn patient_commands_wait_for_others_but_hold_up_none() {
    let now = Instant::now();
    let mut queue = opened(now);
    let push_patient = |queue: &mut ProposalQueue| {
        assert!(queue.push_while(tick(7), Box::new(|| true), ignore(), now).is_ok());
    };
    let soon = now + PATIENCE / 2;
    push_patient(&mut queue);
    assert_eq!(queue.next_packs(soon), (vec![], Some(now + PATIENCE)), "a pack was just sent");
    push_patient(&mut queue);
    assert_eq!(decode(&queue.next_packs(now + PATIENCE).0)[0].commands.len(), 2);
    queue.applied(3, 1, now);

    push_patient(&mut queue);
    assert!(queue.next_packs(now + PATIENCE).0.is_empty());
    assert_eq!(queue.push(tick(8), None, ignore()).ok(), Some(true), "the sender must be woken");
    assert_eq!(decode(&queue.next_packs(now + PATIENCE).0)[0].commands.len(), 2);
}

const STEP: Duration = Duration::from_micros(100);

/// Clients that connect, and a sender that runs only when it is woken or its timer fires. Commits take no time.
struct Connects {
    queue: ProposalQueue,
    now: Instant,
    timer: Option<Instant>,
    wake_ups: usize,
    packs: usize,
    /// When each unapplied command was queued.
    waiting: VecDeque<Instant>,
    longest_wait: Duration,
}

impl Connects {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            queue: opened(now),
            now,
            timer: None,
            wake_ups: 0,
            packs: 0,
            waiting: VecDeque::new(),
            longest_wait: Duration::ZERO,
        }
    }

    /// The state after a burst and a steady stream of connects, at the moment when their last pack has been applied.
    fn sustained() -> Self {
        let mut connects = Self::new();
        (1..CONCURRENT_COMMANDS).for_each(|_| connects.connect());
        // A partial last batch would shorten the wait.
        while connects.packs < 20 {
            connects.connect();
            connects.pass(PATIENCE / 2);
        }
        Self { wake_ups: 0, packs: 0, longest_wait: Duration::ZERO, ..connects }
    }

    fn connect(&mut self) {
        self.waiting.push_back(self.now);
        if self.queue.push_while(tick(7), Box::new(|| true), ignore(), self.now).ok().expect("an epoch") {
            self.send();
        }
    }

    fn publish(&mut self) {
        self.waiting.push_back(self.now);
        if self.queue.push(tick(8), None, ignore()).ok().expect("an epoch") {
            self.send();
        }
    }

    fn send(&mut self) {
        self.wake_ups += 1;
        let (packs, timer) = self.queue.next_packs(self.now);
        self.timer = timer;
        for pack in decode(&packs) {
            self.packs += 1;
            self.queue.applied(3, pack.seq, self.now).expect("the oldest");
            let oldest = self.waiting.drain(..pack.commands.len()).next().expect("a command");
            self.longest_wait = self.longest_wait.max(self.now - oldest);
        }
    }

    fn pass(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until {
            self.now += STEP;
            if self.timer.is_some_and(|at| at <= self.now) {
                self.send();
            }
        }
    }

    fn steadily(&mut self, clients: usize, interval: Duration) {
        for _ in 0..clients {
            self.pass(interval);
            self.connect();
        }
    }

    /// Returns how long it took to apply the waiting commands.
    fn finish(&mut self) -> Duration {
        let began = self.now;
        while !self.waiting.is_empty() {
            assert!(self.now - began <= MAX_PATIENCE, "the sender was not woken");
            self.pass(STEP);
        }
        self.now - began
    }
}

#[test]
fn independent_connects_share_an_entry_and_one_wake_up() {
    let mut connects = Connects::sustained();
    connects.steadily(999, Duration::from_millis(1));
    connects.finish();
    assert_eq!((connects.packs, connects.wake_ups), (100, 100));
    assert!(connects.longest_wait <= MAX_PATIENCE);
}

#[test]
fn a_storm_waits_only_until_its_entry_is_amortized() {
    let mut connects = Connects::sustained();
    connects.steadily(100 * AMORTIZED_COMMANDS, STEP);
    assert_eq!(connects.packs, 100);
    assert!(connects.longest_wait < STEP * AMORTIZED_COMMANDS as u32);
}

#[test]
fn clients_that_wait_for_each_connack_do_not_keep_the_long_wait() {
    let few = CONCURRENT_COMMANDS - 1;
    for (clients, wait) in [(1, PATIENCE), (few, PATIENCE), (few + 1, SLACK), (20, SLACK), (100, LINGER)] {
        let mut connects = Connects::sustained();
        let waits = [(); 4].map(|()| {
            (0..clients).for_each(|_| connects.connect());
            connects.finish()
        });
        assert!(waits[2..].iter().all(|took| *took <= wait), "{clients} clients: {waits:?}");
    }
}

#[test]
fn a_lone_connect_after_a_busy_period_is_sent_at_once() {
    let mut connects = Connects::sustained();
    connects.pass(MAX_PATIENCE);
    connects.connect();
    assert_eq!(connects.finish(), Duration::ZERO);
}

#[test]
fn an_urgent_command_ends_the_wait_and_only_a_pack_without_connects_resets_it() {
    let mut connects = Connects::sustained();
    connects.steadily(1, LONG_LINGER);
    connects.publish();
    assert_eq!(connects.finish(), Duration::ZERO);
    assert_eq!(connects.queue.patience.sustained(), Some(MAX_PATIENCE));
    connects.publish();
    connects.connect();
    assert_eq!(connects.finish(), PATIENCE);
}

#[test]
fn a_command_larger_than_a_pack_goes_alone() {
    let now = Instant::now();
    let mut queue = opened(now);
    let large = Command::RouteAdd { filter: "x".repeat(100_000).into() }.encode();
    push(&mut queue, 1);
    assert!(queue.push(large, None, ignore()).is_ok());
    push(&mut queue, 2);
    let first = decode(&queue.next_packs(now).0);
    assert_eq!(first.iter().map(|p| p.commands.len()).collect::<Vec<_>>(), [1, 1]);
    queue.applied(3, 1, now);
    assert_eq!(decode(&queue.next_packs(now).0)[0].commands, [Command::Tick { elapsed_ms: 2 }]);
}

#[test]
fn a_huge_command_is_sent_in_parts_and_in_order() {
    let now = Instant::now();
    let mut queue = opened(now);
    let huge = Command::RouteAdd { filter: "x".repeat(3 * MAX_PART_BYTES).into() };
    let done = Arc::new(AtomicUsize::new(0));
    let count = done.clone();
    let waiter: Done = Box::new(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
    });
    push(&mut queue, 1);
    assert!(queue.push(huge.encode(), None, waiter).is_ok());
    push(&mut queue, 2);
    let (mut whole, mut ticks, mut seq) = (Vec::new(), Vec::new(), 1);
    loop {
        let packs = queue.next_packs(now + LINGER).0;
        if packs.is_empty() {
            break;
        }
        assert!(packs.len() <= MIN_SLOTS && packs.iter().all(|p| p.len() < MAX_PART_BYTES + 100));
        for pack in decode(&packs) {
            assert_eq!(pack.seq, seq);
            match &pack.commands[..] {
                [Command::Part { bytes, last }] => {
                    assert_eq!((ticks.as_slice(), done.load(Ordering::Relaxed)), ([1].as_slice(), 0));
                    whole.extend_from_slice(bytes);
                    assert_eq!(*last, whole.len() > 3 * MAX_PART_BYTES);
                }
                [Command::Tick { elapsed_ms }] => ticks.push(*elapsed_ms),
                other => panic!("{other:?}"),
            }
            for waiter in queue.applied(3, seq, now).expect("the oldest") {
                waiter(Err(super::super::Abandoned));
            }
            seq += 1;
        }
    }
    assert_eq!(Command::decode(&whole), Ok(huge));
    assert_eq!((ticks.as_slice(), done.load(Ordering::Relaxed)), ([1, 2].as_slice(), 1));
    assert_eq!((queue.commands, queue.bytes), (0, 0));
}

#[test]
fn only_what_waits_behind_the_command_being_sent_is_congestion() {
    let now = Instant::now();
    let mut queue = opened(now);
    let huge = vec![0; MAX_WAITING_BYTES + 1];
    assert!(queue.push(huge.clone(), None, ignore()).is_ok());
    assert!(!queue.is_congested());
    queue.next_packs(now);
    assert!(!queue.is_congested());
    assert!(queue.push(huge, None, ignore()).is_ok());
    assert!(queue.is_congested());
}

#[test]
fn only_a_busy_proposer_lingers() {
    let now = Instant::now();
    let mut queue = opened(now);
    push(&mut queue, 1);
    assert_eq!(queue.next_packs(now).0.len(), 1, "the previous pack was not busy");
    queue.applied(3, 1, now);
    for n in 0..4 {
        push(&mut queue, n);
    }
    assert_eq!(queue.next_packs(now).0.len(), 1, "nor was that one");
    push(&mut queue, 9);
    let (packs, until) = queue.next_packs(now);
    assert!(packs.is_empty());
    assert_eq!(until, Some(now + LONG_LINGER));
    queue.applied(3, 2, now);
    assert_eq!(queue.next_packs(now + LONG_LINGER).0.len(), 1);
}

#[test]
fn only_a_trickle_lingers_long_after_its_pack_is_applied() {
    for (commands, linger) in [(4, LONG_LINGER), (15, LONG_LINGER), (16, LINGER)] {
        let now = Instant::now();
        let mut queue = opened(now);
        (0..commands).for_each(|n| push(&mut queue, n));
        assert_eq!(queue.next_packs(now).0.len(), 1);
        queue.applied(3, 1, now);
        push(&mut queue, 99);
        assert_eq!(queue.next_packs(now), (vec![], Some(now + linger)), "after {commands}");
    }
}

#[test]
fn a_pack_does_not_linger_once_the_publishers_of_the_last_one_are_back() {
    let now = Instant::now();
    let mut queue = opened(now);
    (0..8).for_each(|n| push(&mut queue, n));
    for seq in 1..4 {
        assert_eq!(decode(&queue.next_packs(now).0)[0].commands.len(), 8);
        queue.applied(3, seq, now);
        (0..7).for_each(|n| push(&mut queue, n));
        assert!(queue.next_packs(now).0.is_empty());
        assert_eq!(queue.push(tick(7), None, ignore()).ok(), Some(true), "the sender must be woken");
    }
}

#[test]
fn what_nobody_waits_for_goes_with_the_next_command() {
    let now = Instant::now();
    let mut queue = opened(now);
    let leave = |queue: &mut ProposalQueue| queue.push_deferred(tick(1), ignore()).is_ok_and(|wakes| wakes);
    assert!(!leave(&mut queue) && !queue.has_more());
    assert_eq!(queue.next_packs(now), (Vec::new(), Some(now + DEFERRED_DELAY)));
    let wakes = queue.push(tick(2), None, ignore());
    assert!(wakes.is_ok_and(|wakes| wakes) && !leave(&mut queue) && queue.has_more());
    assert_eq!(decode(&queue.next_packs(now).0)[0].commands.len(), 3);
    queue.applied(3, 1, now);
    leave(&mut queue);
    assert_eq!(decode(&queue.next_packs(now + DEFERRED_DELAY).0)[0].commands.len(), 1, "none came");
}

#[test]
fn everything_unapplied_is_sent_again_in_order() {
    let now = Instant::now();
    let mut queue = opened(now);
    push(&mut queue, 1);
    let first = queue.next_packs(now).0;
    push(&mut queue, 2);
    let second = queue.next_packs(now).0;
    queue.send_all_again(now);
    assert_eq!(queue.next_packs(now).0, [first, second].concat());
    assert!(!queue.stalled(now));
    assert!(queue.stalled(now + STALL));
    assert_eq!(queue.refused(3, 0), Resend::No, "a repetition");
    assert_eq!(queue.refused(3, 1), Resend::No, "the epoch has ended");
    assert_eq!(queue.refused(2, 9), Resend::No, "another epoch");
    assert_eq!(queue.refused(3, 2), Resend::Now, "a gap");
    assert_eq!(queue.next_packs(now).0.len(), 2);
}

#[test]
fn revoked_commands_are_not_sent_again() {
    let now = Instant::now();
    let mut queue = opened(now);
    let wanted = ["a", "b"].map(|filter| (filter, Arc::new(AtomicBool::new(true))));
    push(&mut queue, 1);
    for (filter, wanted) in &wanted {
        let command = Command::RouteAdd { filter: (*filter).into() };
        let (encoded, wanted) = (command.encode(), wanted.clone());
        let asked: StillNeeded = Box::new(move || wanted.load(Ordering::Relaxed));
        assert!(queue.push_while(encoded, asked, ignore(), now).is_ok());
        push(&mut queue, 2);
    }
    let sent = |queue: &mut ProposalQueue| {
        queue.send_all_again(now);
        let [pack] = &decode(&queue.next_packs(now).0)[..] else { panic!("one pack") };
        let filters = pack.commands.iter().map(|command| match command {
            Command::RouteAdd { filter } => filter.to_string(),
            Command::Sweep { clients, routes } if clients.is_empty() && routes.is_empty() => "-".into(),
            Command::Tick { elapsed_ms } => elapsed_ms.to_string(),
            other => panic!("{other:?}"),
        });
        (pack.seq, filters.collect::<Vec<_>>().join(" "))
    };
    assert_eq!(sent(&mut queue), (1, "1 a 2 b 2".to_owned()));
    wanted[0].1.store(false, Ordering::Relaxed);
    assert_eq!(sent(&mut queue), (1, "1 - 2 b 2".to_owned()));
    wanted[1].1.store(false, Ordering::Relaxed);
    assert_eq!(sent(&mut queue), (1, "1 - 2 - 2".to_owned()));
    assert_eq!(queue.applied(3, 1, now).map(|waiters| waiters.len()), Some(5));
    assert_eq!((queue.commands, queue.bytes), (0, 0));
}

#[test]
fn a_new_epoch_abandons_everything() {
    let now = Instant::now();
    let mut queue = opened(now);
    let abandoned = Arc::new(AtomicUsize::new(0));
    for n in 0..600 {
        let abandoned = abandoned.clone();
        let done: Done = Box::new(move |r| {
            assert!(r.is_err());
            abandoned.fetch_add(1, Ordering::Relaxed);
        });
        assert!(queue.push(tick(n), None, done).is_ok());
    }
    queue.next_packs(now);
    for done in queue.begin_epoch(4, tick(0), ignore()) {
        done(Err(super::super::Abandoned));
    }
    assert_eq!(abandoned.load(Ordering::Relaxed), 600);
    assert_eq!(queue.commands(), 1);
    assert!(queue.applied(3, 1, now).is_none());
    assert_eq!(decode(&queue.next_packs(now).0)[0].epoch, 4);
}

#[test]
fn congestion_is_reported_and_ends() {
    let now = Instant::now();
    let mut queue = opened(now);
    for n in 0..=MAX_WAITING_COMMANDS as u64 {
        assert!(!queue.is_congested());
        push(&mut queue, n);
    }
    assert!(queue.is_congested());
    for seq in 1u32.. {
        queue.next_packs(now + LINGER * seq);
        if queue.applied(3, seq.into(), now).is_none() {
            break;
        }
        assert!(!queue.is_congested());
    }
    assert_eq!((queue.commands, queue.bytes), (0, 0));
}

#[test]
fn persisted_callbacks_run_once_and_never_after_the_pack_is_applied() {
    let now = Instant::now();
    let mut queue = opened(now);
    let told = Arc::new(AtomicUsize::new(0));
    let tell = || -> Persisted {
        let told = told.clone();
        Box::new(move || _ = told.fetch_add(1, Ordering::Relaxed))
    };
    let push = |queue: &mut ProposalQueue| {
        assert!(queue.push(tick(1), Some(tell()), ignore()).is_ok());
        queue.next_packs(now);
    };
    push(&mut queue);
    push(&mut queue);
    assert!(queue.persisted(2, 9).is_empty(), "of another epoch");
    assert_eq!(queue.persisted(3, 1).len(), 1);
    assert!(queue.persisted(3, 1).is_empty());
    assert_eq!(queue.applied(3, 1, now).map(|w| w.len()), Some(1));
    push(&mut queue);
    // A later pack on disk covers the earlier ones.
    queue.persisted(3, 3).into_iter().for_each(|persisted| persisted());
    assert_eq!(told.load(Ordering::Relaxed), 2);
    queue.applied(3, 2, now);
    queue.applied(3, 3, now);
    assert!(queue.persisted(3, 3).is_empty());
}

#[test]
fn a_backlog_is_reported_long_before_the_queue_fills() {
    let now = Instant::now();
    let mut queue = opened(now);
    let mut push_packs = |count| {
        (0..count).for_each(|_| assert!(queue.push(vec![0; 60_000], None, ignore()).is_ok()));
        queue.next_packs(now);
        queue.is_backlogged()
    };
    assert_eq!([push_packs(5), push_packs(5)], [false, true]);
    assert!(queue.congestion() < 0.01);
}
