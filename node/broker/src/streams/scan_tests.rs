//! Searches with summaries find exactly what a plain scan would, for much less work.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use accounting::{Category, Lane, MemoryAccount};
use backlog::MessageStore;
use mqtt::topic::matches;
use mqtt::{Message, QoS};
use state::{BY_TOPIC, FeedId, Gap, Holes, Record, Seek, Size, Target};

use super::scan::{Scanner, Search};
use super::summary_cache::{Coverage, SummaryCache};

const FEED: FeedId = BY_TOPIC | 1;
/// Three calls scan them.
const COUNT: u64 = 3_000;
const PAYLOAD_BYTES: usize = 3_000;
const PAGE: Size = Size { messages: 100, bytes: 1 << 20 };

fn topic_at(offset: u64) -> String {
    match offset % 499 {
        7 => format!("chat/quiet/{}", offset % 2),
        _ => format!("chat/{}/text", offset % 20),
    }
}

fn store_of(offsets: impl Iterator<Item = u64>) -> Arc<MessageStore> {
    let store = MessageStore::default();
    for offset in offsets {
        let message = Arc::new(Message {
            content: mqtt::Content::new(&topic_at(offset), &vec![0; PAYLOAD_BYTES], &[], ""),
            qos: QoS::AtLeastOnce,
            retain: false,
            expires_at_ms: 0,
        });
        let targets = [Target { feed: FEED, at: Size { messages: offset, bytes: 0 } }].into();
        store.append(Arc::new(Record { offset, received_ms: 0, targets, message, annotation: None }));
    }
    Arc::new(store)
}

fn scanner(account: &Arc<MemoryAccount>) -> Scanner {
    Scanner {
        store: store_of(0..COUNT),
        summaries: SummaryCache::new(account),
        feed: FEED,
        holes: Holes::default(),
        mean_bytes: PAYLOAD_BYTES as u64,
        filter: None,
        permits: None,
        accepts: None,
        lane: Lane::Scan,
        memory_bytes: 1 << 20,
    }
}

fn filtered(scanner: &Scanner, filter: &str) -> Scanner {
    Scanner { filter: Some(filter.into()), ..scanner.clone() }
}

fn read_from(scanner: &Scanner, mut next: u64) -> (Vec<u64>, io::Result<()>) {
    let mut offsets = Vec::new();
    while next < COUNT {
        match scanner.page(next..COUNT, PAGE) {
            Ok(page) => {
                offsets.extend(page.records.iter().map(|(offset, _)| *offset));
                next = page.next;
            }
            Err(error) => return (offsets, Err(error)),
        }
    }
    (offsets, Ok(()))
}

fn start_of_last(scanner: &Scanner, count: u64, head: u64) -> io::Result<u64> {
    let mut search = Search { seek: Seek::Last(count), end: COUNT, found: COUNT };
    while search.end > head {
        search = scanner.search(search, head)?;
    }
    Ok(search.found)
}

#[test]
fn results_are_exact_whatever_earlier_readers_have_summarized() {
    // The smaller cache evicts all the time.
    for limit in [0, 16 * 8_000] {
        let account = MemoryAccount::new(limit);
        let base = scanner(&account);
        let filters =
            ["chat/3/#", "+/quiet/1", "chat/+/text", "chat/none/#", "chat/quiet/0", "+/+/+", "chat/+"];
        for (round, filter) in (0..).zip(filters.iter().cycle().take(4 * filters.len())) {
            let (head, has_acl, is_no_local) = (2_000 - round * 74, round % 2 == 1, round % 3 == 1);
            let mut scanner = filtered(&base, filter);
            if has_acl {
                scanner.permits = Some(Arc::new(|topic: &str| !topic.contains("/1")));
            }
            if is_no_local {
                scanner.accepts = Some(Arc::new(|record: &Record| !record.offset.is_multiple_of(3)));
            }
            let expected: Vec<u64> = (head..COUNT)
                .filter(|offset| matches(filter, &topic_at(*offset)))
                .filter(|offset| !(has_acl && topic_at(*offset).contains("/1")))
                .filter(|offset| !(is_no_local && offset.is_multiple_of(3)))
                .collect();
            for count in [2, 50] {
                let start = expected.iter().rev().take(count as usize).next_back().unwrap_or(&COUNT);
                assert_eq!(start_of_last(&scanner, count, head).unwrap(), *start, "{filter}, round {round}");
            }
            assert_eq!(read_from(&scanner, head).0, expected, "{filter}, round {round}");
            assert!(limit == 0 || account.usage().of(Category::Store) <= limit / 16);
        }
        assert!(account.usage().of(Category::Store) > 0);
    }
}

#[test]
fn after_one_scan_other_filters_and_acls_read_only_their_own_records() {
    let base = scanner(&MemoryAccount::new(0));
    assert_eq!(start_of_last(&filtered(&base, "chat/none/#"), 50, 0).unwrap(), COUNT);
    // Reading any other record now fails.
    let quiet: Vec<u64> = (7..COUNT).step_by(499).collect();
    let base = Scanner { store: store_of(quiet.iter().copied()), ..base };
    let checks = Arc::new(AtomicU64::new(0));
    let counted = checks.clone();
    let permits = move |topic: &str| {
        counted.fetch_add(1, Relaxed);
        topic.starts_with("chat/quiet/")
    };
    for scanner in
        [filtered(&base, "+/quiet/#"), Scanner { permits: Some(Arc::new(permits)), ..base.clone() }]
    {
        assert_eq!(start_of_last(&scanner, 50, 0).unwrap(), 7);
        assert_eq!(read_from(&scanner, 0).0, quiet);
    }
    assert!(checks.load(Relaxed) < COUNT / 10, "the ACL is checked per topic, not per record");
}

#[test]
fn a_crowd_needs_a_turn_per_summary_only_if_the_cache_is_small() {
    const READERS: usize = 10;
    for (limit, expected_turns) in [(0, READERS + 2), (16 * 8_000, 3 * READERS)] {
        let scanner = filtered(&scanner(&MemoryAccount::new(limit)), "chat/none/#");
        let mut queue = VecDeque::from([Search { seek: Seek::Last(50), end: COUNT, found: COUNT }; READERS]);
        let mut turns = 0;
        while let Some(search) = queue.pop_front() {
            queue.extend(Some(scanner.search(search, 0).unwrap()).filter(|search| search.end > 0));
            turns += 1;
        }
        assert_eq!(turns, expected_turns, "limit {limit}");
    }
}

#[test]
fn a_missing_record_blocks_readers_that_it_may_be_meant_for() {
    let (complete, missing) = (scanner(&MemoryAccount::new(0)), 7 + 3 * 499);
    let damaged =
        Scanner { store: store_of((0..COUNT).filter(|offset| *offset != missing)), ..complete.clone() };
    let (quiet, none) = (filtered(&damaged, "chat/quiet/#"), filtered(&damaged, "chat/none/#"));
    let assert_blocked = |scanner: &Scanner, received: &[u64]| {
        let (offsets, result) = read_from(scanner, 0);
        assert_eq!((&*offsets, result.unwrap_err().kind()), (received, io::ErrorKind::NotFound));
    };
    for _ in 0..2 {
        assert_blocked(&quiet, &[7, 506, 1_005]);
        assert_blocked(&none, &[]);
        assert!(start_of_last(&none, 1, 0).is_err());
    }
    read_from(&filtered(&complete, "chat/none/#"), 0).1.unwrap();
    // Its topic is known now.
    assert_blocked(&quiet, &[7, 506, 1_005]);
    read_from(&none, 0).1.unwrap();
}

#[test]
fn the_indexed_lane_never_scans() {
    let base = Scanner { lane: Lane::Indexed, ..scanner(&MemoryAccount::new(0)) };
    // The store has not been verified, so the topic index declines.
    let exact = filtered(&base, "chat/quiet/0");
    assert_eq!((exact.page_lane(false), exact.page(0..COUNT, PAGE).unwrap().next), (Lane::Scan, 0));
    let denied = Scanner { permits: Some(Arc::new(|_: &str| false)), ..base };
    let page = denied.page(0..COUNT, PAGE).unwrap();
    assert!(page.next <= PAGE.messages);
    assert_eq!(denied.page_lane(page.is_sparse(0)), Lane::Scan);
    let search = denied.search(Search { seek: Seek::Last(50), end: COUNT, found: COUNT }, 0).unwrap();
    assert!(search.end >= COUNT - 128);
}

#[test]
fn a_fragmented_stream_is_read_exactly() {
    let is_kept = |offset: &u64| offset.is_multiple_of(3) || (1_000..1_100).contains(offset);
    let hole = |at: u64| Gap { feed: FEED, positions: at..at + 1, start_bytes: None, end_bytes: None };
    let holes = Holes::from(Some((0..COUNT).filter(|at| !is_kept(at)).map(hole).collect::<Vec<_>>()));
    let base =
        Scanner { store: store_of((0..COUNT).filter(is_kept)), holes, ..scanner(&MemoryAccount::new(0)) };
    for scanner in [Scanner { lane: Lane::Indexed, ..base.clone() }, filtered(&base, "chat/3/#"), base] {
        let filter = scanner.filter.as_deref().unwrap_or("#");
        let expected: Vec<u64> =
            (0..COUNT).filter(|at| is_kept(at) && matches(filter, &topic_at(*at))).collect();
        assert_eq!(read_from(&scanner, 0).0, expected, "{filter}");
    }
}

#[test]
fn a_page_ends_at_its_reservation() {
    let scanner = Scanner { memory_bytes: 16 << 10, ..scanner(&MemoryAccount::new(0)) };
    assert_eq!(scanner.page(0..COUNT, PAGE).unwrap().records.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn unused_summaries_expire() {
    let account = MemoryAccount::new(0);
    let scanner = filtered(&scanner(&account), "chat/none/#");
    read_from(&scanner, 0).1.unwrap();
    assert!(matches!(scanner.summaries.lookup(FEED, 0), Coverage::Summary(_)));
    tokio::time::timeout(std::time::Duration::from_secs(601), scanner.summaries.expire()).await.unwrap_err();
    assert_eq!(account.usage().of(Category::Store), 0);
}
