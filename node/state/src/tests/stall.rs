//! A snapshot does not delay `apply`, however large the state is.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use super::footprint::freed_by;
use super::*;

const FEW: usize = 16_000;
const MANY: usize = 16 * FEW;
/// Commands per pack, each of another session.
const PACK: usize = 512;
const FREEZES: usize = 7;
/// Sessions with long queues, and the messages in each.
const QUEUES: usize = 100;
const QUEUED: usize = 20_000;
/// The longest that a snapshot may delay `apply`.
const BOUND: Duration = Duration::from_millis(50);

/// CPU time of this thread, which does not depend on other load.
pub(super) fn cpu_time() -> Duration {
    let at = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(at.tv_sec.unsigned_abs(), at.tv_nsec as u32)
}

fn claims(numbers: impl Iterator<Item = usize>) -> Vec<Command> {
    numbers.map(|i| connect(persistent(&format!("device-{i}")))).collect()
}

/// The time that `change` takes, and how much longer it takes after a freeze. Each is the shortest of several
/// runs, as other load only adds to it.
fn costs(rig: &mut Rig, mut change: impl FnMut(&mut Rig)) -> (Duration, Duration) {
    let mut timed = |rig: &mut Rig| {
        let begun = cpu_time();
        change(rig);
        cpu_time() - begun
    };
    let (mut quiet, mut frozen) = (Duration::MAX, Duration::MAX);
    for _ in 0..FREEZES {
        quiet = quiet.min(timed(rig));
        let view = rig.state.freeze();
        frozen = frozen.min(timed(rig));
        drop(view);
    }
    (quiet, frozen.saturating_sub(quiet))
}

/// How much longer a pack of takeovers, spread over this many sessions, takes after a freeze, and the bytes it copies.
fn of_takeovers(sessions: usize) -> (Duration, usize) {
    let mut rig = Rig::new(1);
    for first in (0..sessions).step_by(PACK) {
        let pack = rig.pack(1, claims(first..(first + PACK).min(sessions)));
        rig.apply(&pack);
    }
    let mut turn = 0;
    let mut take_over = |rig: &mut Rig| {
        let pack = rig.pack(1, claims((0..PACK).map(|i| (turn * PACK + i) * 7_919 % sessions)));
        turn += 1;
        rig.apply(&pack);
    };
    let (_, more) = costs(&mut rig, &mut take_over);
    let view = rig.state.freeze();
    take_over(&mut rig);
    // The view is now the only owner of whatever the state has copied.
    (more, freed_by(|| drop(view)))
}

#[test]
fn a_snapshot_does_not_delay_apply() {
    let (_, copied_of_few) = of_takeovers(FEW);
    let (more, copied_of_many) = of_takeovers(MANY);
    println!("{FEW} sessions: {copied_of_few} bytes copied after a freeze");
    println!("{MANY} sessions: {copied_of_many} bytes copied after a freeze, in {more:?}");
    assert!(more < BOUND, "{more:?} more after a freeze");
    // Bytes, because a ratio of times depends on the host's caches.
    assert!(
        copied_of_many < copied_of_few * 3,
        "{copied_of_many} of {MANY} sessions, {copied_of_few} of {FEW}"
    );
}

#[test]
fn a_snapshot_of_long_queues_does_not_delay_apply() {
    let mut rig = Rig::new(1);
    for i in 0..QUEUES {
        let client = format!("device-{i}");
        let (incarnation, _) = rig.claim(1, persistent(&client));
        rig.subscribe(1, &client, incarnation, &[sub("all", 1)]);
        rig.release(1, &client, incarnation, WillFate::Discard);
    }
    for _ in 0..QUEUED {
        rig.publish(1, message("all", "x", 1));
    }
    let (publish, more) = costs(&mut rig, |rig| {
        rig.publish(1, message("all", "y", 1));
    });
    println!("a publish to {QUEUES} queues of {QUEUED}: {publish:?}, after a freeze {more:?} more");
    assert!(more < BOUND, "{more:?} more after a freeze");
}
