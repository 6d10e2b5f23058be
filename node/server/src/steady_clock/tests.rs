//! The time that is counted when clocks are wrong, set, and right again.

use Elapsed::{Counted, Set, TooLong, Undated};
use cluster::store::MemoryDisk;
use util::fixture::first_format;

use super::mark::{Clocks, Elapsed, Mark};
use super::*;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
/// 2027-01-15, the true date of the beginning.
const TODAY_MS: i64 = 1_800_000_000_000;
/// Long before the release, as a clock without a battery shows it.
const LONG_AGO_MS: i64 = 3_600_000 - TODAY_MS;

/// What happens to the machine and the node. `ms` is the true time that passes; `off_ms` is the error of the wall
/// clock.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The node reads its clock or restarts while the machine runs.
    Goes { ms: i64, off_ms: i64 },
    /// The machine was off for this long.
    Boots { ms: i64, off_ms: i64 },
}
use Event::{Boots, Goes};

/// Runs the events after a first start with `off_ms`. Returns the time that each counted, and how.
fn walk(mut off_ms: i64, events: &[Event]) -> Vec<(i64, Elapsed)> {
    let (mut true_ms, mut booted_ms, mut boot) = (TODAY_MS, TODAY_MS, 1);
    let clocks = |true_ms: i64, booted_ms: i64, off_ms: i64, boot| Clocks {
        wall_ms: (true_ms + off_ms).max(0) as u64,
        boot_ms: (true_ms - booted_ms) as u64,
        boot: Some(boot),
    };
    let mut mark = Mark::first(clocks(true_ms, booted_ms, off_ms, boot));
    let mut counted = Vec::new();
    for event in events {
        match *event {
            Goes { ms, off_ms: now } => (true_ms, off_ms) = (true_ms + ms, now),
            Boots { ms, off_ms: now } => {
                (true_ms, off_ms, boot) = (true_ms + ms, now, boot + 1);
                booted_ms = true_ms;
            }
        }
        let written = Mark::from_bytes(&mark.to_bytes()).expect("what was written");
        let (next, elapsed) =
            written.within(clocks(true_ms, booted_ms, off_ms, boot), DowntimePolicy::default());
        counted.push((next.steady_ms as i64 - mark.steady_ms as i64, elapsed));
        mark = next;
    }
    counted
}

/// A name, the error of the date at the first start, the events, and the expected result.
type Case<'a> = (&'a str, i64, &'a [Event], &'a [(i64, Elapsed)]);

#[test]
fn time_is_counted_despite_wrong_dates() {
    let cases: &[Case<'_>] = &[
        (
            "a right clock",
            0,
            &[Goes { ms: 7, off_ms: 0 }, Boots { ms: DAY_MS, off_ms: 0 }],
            &[(7, Counted), (DAY_MS, Counted)],
        ),
        (
            "the date is corrected while the node runs, then the node restarts",
            -400 * DAY_MS,
            &[Goes { ms: MINUTE_MS, off_ms: 0 }, Goes { ms: MINUTE_MS, off_ms: 0 }],
            &[(MINUTE_MS, Set { by_ms: 400 * DAY_MS }), (MINUTE_MS, Counted)],
        ),
        (
            "the date is corrected while the node runs, then the machine restarts",
            -400 * DAY_MS,
            &[Goes { ms: MINUTE_MS, off_ms: 0 }, Boots { ms: HOUR_MS, off_ms: 0 }],
            &[(MINUTE_MS, Set { by_ms: 400 * DAY_MS }), (HOUR_MS, Counted)],
        ),
        (
            "the date is set while the node is down and the machine runs",
            -20 * DAY_MS,
            &[Goes { ms: HOUR_MS, off_ms: 0 }],
            &[(HOUR_MS, Set { by_ms: 20 * DAY_MS })],
        ),
        (
            "the date is set back and forth",
            0,
            &[
                Goes { ms: 500, off_ms: -HOUR_MS },
                Goes { ms: 500, off_ms: 0 },
                Goes { ms: 500, off_ms: 50 * 365 * DAY_MS },
                Goes { ms: 500, off_ms: 0 },
            ],
            &[
                (500, Set { by_ms: -HOUR_MS }),
                (500, Set { by_ms: HOUR_MS }),
                (500, Set { by_ms: 50 * 365 * DAY_MS }),
                (500, Set { by_ms: -50 * 365 * DAY_MS }),
            ],
        ),
        (
            "NTP corrects a little",
            0,
            &[Goes { ms: 500, off_ms: 900 }, Goes { ms: 500, off_ms: 0 }],
            &[(500, Counted), (500, Counted)],
        ),
        (
            "a board without a battery starts with an old date, loses power before NTP, starts with the right date",
            0,
            &[
                Boots { ms: HOUR_MS, off_ms: LONG_AGO_MS },
                Goes { ms: MINUTE_MS, off_ms: LONG_AGO_MS },
                Boots { ms: HOUR_MS, off_ms: 0 },
                Boots { ms: HOUR_MS, off_ms: 0 },
            ],
            &[(0, Undated), (MINUTE_MS, Counted), (0, Undated), (HOUR_MS, Counted)],
        ),
        (
            "the same board gets the date from NTP in time",
            0,
            &[
                Boots { ms: HOUR_MS, off_ms: LONG_AGO_MS },
                Goes { ms: MINUTE_MS, off_ms: 0 },
                Boots { ms: HOUR_MS, off_ms: 0 },
            ],
            &[(0, Undated), (MINUTE_MS, Set { by_ms: -LONG_AGO_MS }), (HOUR_MS, Counted)],
        ),
        (
            "a date that is possible, but before the last one",
            0,
            &[Goes { ms: 50 * DAY_MS, off_ms: 0 }, Boots { ms: HOUR_MS, off_ms: -DAY_MS }],
            &[(50 * DAY_MS, Counted), (0, Undated)],
        ),
        (
            "the date was too late before the machine was off: one stop is not counted, the next one is",
            300 * DAY_MS,
            &[
                Boots { ms: HOUR_MS, off_ms: 0 },
                Boots { ms: HOUR_MS, off_ms: 0 },
                Boots { ms: HOUR_MS, off_ms: 0 },
            ],
            &[(0, Undated), (0, Undated), (HOUR_MS, Counted)],
        ),
        (
            "a wrong date that looks like a stop of three days",
            0,
            &[Boots { ms: HOUR_MS, off_ms: 3 * DAY_MS - HOUR_MS }],
            &[(3 * DAY_MS, Counted)],
        ),
        (
            "a date that is years ahead",
            0,
            &[Boots { ms: 0, off_ms: 3_000 * DAY_MS }, Goes { ms: 400 * DAY_MS, off_ms: 3_000 * DAY_MS }],
            &[(0, TooLong { days: 3_000 }), (400 * DAY_MS, Counted)],
        ),
        ("a season", 0, &[Boots { ms: 200 * DAY_MS, off_ms: 0 }], &[(200 * DAY_MS, Counted)]),
    ];
    for (name, off_ms, events, expected) in cases {
        assert_eq!(walk(*off_ms, events), *expected, "{name}");
    }
}

/// A time that a stopped node has reported is converted back to its date.
#[test]
fn a_reported_time_has_its_date() {
    let clocks = |wall_ms: i64, boot_ms| Clocks { wall_ms: wall_ms as u64, boot_ms, boot: Some(1) };
    let started = Mark::first(clocks(TODAY_MS - 400 * DAY_MS, 0));
    let (set_right, _) = started.at(clocks(TODAY_MS, 5_000));
    assert_eq!(set_right.date_of(set_right.steady_ms), TODAY_MS as u64);
    assert_eq!(set_right.date_of(set_right.steady_ms - 1_000), TODAY_MS as u64 - 1_000);
}

#[test]
fn without_a_boot_id_the_date_is_used() {
    let clocks = |wall_ms, boot_ms| Clocks { wall_ms, boot_ms, boot: None };
    let today = TODAY_MS as u64;
    let mark = Mark::first(clocks(today, 5_000));
    assert_eq!(mark.at(clocks(today + 9, 5_001)).0.steady_ms, today + 9);
    assert_eq!(mark.at(clocks(today - 9, 5_001)).1, Undated);
}

#[test]
fn a_mark_is_read_as_it_was_first_written() {
    let boot = Some(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
    let mark = Mark::first(Clocks { wall_ms: TODAY_MS as u64, boot_ms: 5_000, boot });
    for (_, kept) in first_format("clock.hex", &[("clock".to_owned(), mark.to_bytes())]) {
        assert_eq!(Mark::from_bytes(&kept), Some(mark));
        for at in 0..kept.len() {
            let mut damaged = kept.clone();
            damaged[at] ^= 1;
            assert_eq!(Mark::from_bytes(&damaged), None);
            assert_eq!(Mark::from_bytes(&kept[..at]), None);
        }
    }
}

#[test]
fn a_date_is_doubted_until_it_could_have_been_synchronized() {
    let wait_ms = DowntimePolicy::default().time_sync_wait_ms;
    let clocks =
        |later_ms: i64, boot_ms, boot| Clocks { wall_ms: (TODAY_MS + later_ms) as u64, boot_ms, boot };
    let mark = Mark::first(clocks(0, 0, Some(1)));
    let too_long = |days| Some(Doubt::TooLong { days });
    for (later_ms, at_boot) in [
        (LONG_AGO_MS, Some(Doubt::Behind)),
        (-1, Some(Doubt::Behind)),
        (0, None),
        (30 * DAY_MS, None),
        (61 * DAY_MS, Some(Doubt::Long { days: 61 })),
        (300 * DAY_MS, Some(Doubt::Long { days: 300 })),
        (300 * DAY_MS + 1, too_long(301)),
        (365 * DAY_MS, too_long(365)),
    ] {
        let doubt = |mark: Mark, boot_ms, boot| {
            mark.doubt(clocks(later_ms, boot_ms, boot), DowntimePolicy::default())
        };
        assert_eq!(doubt(mark, wait_ms - 1, Some(2)), at_boot, "{later_ms}");
        assert_eq!(doubt(mark, wait_ms, Some(2)), None, "{later_ms}");
        assert_eq!(doubt(mark, 0, Some(1)), None, "the machine has kept running");
        let undated = Mark::first(clocks(LONG_AGO_MS, 0, Some(1)));
        assert_eq!(doubt(undated, 0, Some(2)), None, "a board that never has a date does not wait for one");
    }
}

#[tokio::test]
async fn a_doubt_survives_restarts_until_the_operator_or_the_cluster_resolves_it() {
    const DOWNTIME_MS: u64 = 61 * DAY_MS as u64;
    let strict = DowntimePolicy { max_downtime_ms: DOWNTIME_MS / 2, time_sync_wait_ms: u64::MAX };
    let confirmed = DowntimePolicy { max_downtime_ms: 2 * DOWNTIME_MS, time_sync_wait_ms: 0 };
    let before = Mark::first(Clocks { wall_ms: env::wall_ms() - DOWNTIME_MS, boot_ms: 0, boot: Some(0) });
    for is_settled_by_peers in [false, true] {
        let identity = Arc::new(Identity::in_memory(&MemoryDisk::default()));
        identity.set_clock(before.to_bytes()).expect("memory takes it");
        let clock = SteadyClock::resume(identity.clone(), strict).await;
        assert_eq!(clock.now_ms(), None);
        assert!(StoppedClock::of(&identity).since_ms(before.steady_ms, strict).is_err());
        if is_settled_by_peers {
            assert_eq!(clock.settle(), before.steady_ms);
            assert_eq!(clock.doubt(), None);
        }
        clock.store().await;
        let now_ms = SteadyClock::resume(identity, confirmed).await.now_ms().expect("no doubt");
        assert_eq!(now_ms - before.steady_ms >= DOWNTIME_MS, !is_settled_by_peers);
    }
}

/// Fails if a node starts with the date again.
#[tokio::test]
async fn a_node_continues_from_its_stored_clock() {
    let disk = MemoryDisk::default();
    let open = || Arc::new(Identity::in_memory(&disk));
    let resume = || SteadyClock::resume(open(), DowntimePolicy::default());
    let first = resume().await;
    let began_ms = first.settle();
    assert!(began_ms.abs_diff(env::wall_ms()) < 60_000);
    // As if the wall clock had been a year behind when the node first started.
    const YEAR_MS: u64 = 365 * DAY_MS as u64;
    first.last.lock().mark.steady_ms -= YEAR_MS;
    first.store().await;
    let again = resume().await.settle();
    assert!((began_ms - YEAR_MS..began_ms - YEAR_MS + 60_000).contains(&again));
    // An unreadable mark may have been any time, so no time is counted.
    open().set_clock(vec![7]).expect("memory takes it");
    assert!(resume().await.settle() < 60_000);
}
