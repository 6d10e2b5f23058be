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
        let (next, elapsed) = written.at(clocks(true_ms, booted_ms, off_ms, boot));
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
            "the date jumps forwards while the machine is off, too far for a stop",
            0,
            &[Boots { ms: HOUR_MS, off_ms: 400 * DAY_MS }, Goes { ms: MINUTE_MS, off_ms: 0 }],
            &[
                (0, TooLong { ms: (400 * DAY_MS + HOUR_MS) as u64 }),
                (MINUTE_MS, Set { by_ms: -400 * DAY_MS }),
            ],
        ),
        (
            "a wrong date that looks like a stop of three days",
            0,
            &[Boots { ms: HOUR_MS, off_ms: 3 * DAY_MS - HOUR_MS }],
            &[(3 * DAY_MS, Counted)],
        ),
        (
            "the longest stop that is believed",
            0,
            &[Boots { ms: 30 * DAY_MS, off_ms: 0 }],
            &[(30 * DAY_MS, Counted)],
        ),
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

/// Fails if a node starts with the date again.
#[tokio::test]
async fn a_node_continues_from_its_stored_clock() {
    let disk = MemoryDisk::default();
    let open = || Arc::new(Identity::in_memory(&disk));
    let first = SteadyClock::resume(open()).await;
    let began_ms = first.now_ms();
    assert!(began_ms.abs_diff(env::wall_ms()) < 60_000);
    // As if the wall clock had been a year behind when the node first started.
    const YEAR_MS: u64 = 365 * DAY_MS as u64;
    first.last.lock().mark.steady_ms -= YEAR_MS;
    first.store().await;
    let again = SteadyClock::resume(open()).await.now_ms();
    assert!((began_ms - YEAR_MS..began_ms - YEAR_MS + 60_000).contains(&again));
    // An unreadable mark may have been any time, so no time is counted.
    open().set_clock(vec![7]).expect("memory takes it");
    assert!(SteadyClock::resume(open()).await.now_ms() < 60_000);
}
