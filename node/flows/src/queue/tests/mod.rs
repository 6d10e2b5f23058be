mod list;

use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicU64;

use futures::FutureExt as _;

use super::*;
use crate::Id;
use crate::testing::{LIMITS, keeper, queue, waiting};

fn index(waiting: &Waiting) -> u64 {
    let payload = std::str::from_utf8(waiting.arrival.message.payload()).expect("text");
    assert_eq!(payload, waiting.id.index.to_string());
    waiting.id.index
}

/// What the worker gets without waiting.
fn take(queue: &Arc<Queue>, max: usize) -> Vec<u64> {
    let taken = queue.take(max).now_or_never().unwrap_or_default();
    taken.iter().map(index).collect()
}

/// Takes from files too.
async fn take_all(queue: &Arc<Queue>, count: usize) -> Vec<Id> {
    let mut ids = Vec::new();
    while ids.len() < count {
        ids.extend(queue.take(count - ids.len()).await.iter().map(|waiting| waiting.id));
    }
    ids
}

fn push(queue: &Arc<Queue>, keeper: &Arc<Keeper>, indexes: std::ops::Range<u64>) -> Vec<Id> {
    let all: Vec<_> = indexes.map(|index| waiting(keeper.origin(), index, "c")).collect();
    let ids = all.iter().map(|waiting| waiting.id).collect();
    all.into_iter().for_each(|waiting| queue.push(waiting));
    ids
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut paths: Vec<_> = paths.filter(|path| path.extension().is_some()).collect();
    paths.sort();
    paths
}

#[test]
fn a_target_that_keeps_up_costs_no_file() {
    let dir = tempfile::tempdir().expect("a folder");
    let keeper = keeper(1, LIMITS);
    let (queue, _) = queue(&dir.path().join("f"), &keeper);
    for round in 0..50 {
        push(&queue, &keeper, round..round + 1);
        keeper.look_after_all(false);
        assert_eq!(take(&queue, 10), [round]);
        queue.finish(1);
    }
    assert!(!dir.path().join("f").exists());
    assert_eq!((queue.amount(), keeper.used_bytes()), (Amount::default(), (0, 0)));
}

#[tokio::test]
async fn what_waited_survives_the_process_and_keeps_its_ids() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = dir.path().join("f");
    let first = keeper(1, LIMITS);
    let (old, _) = queue(&folder, &first);
    let ids = push(&old, &first, 0..100);
    first.look_after_all(false);
    assert!(files(&folder).is_empty(), "they may be sent at once");
    first.look_after_all(false);
    // The target has taken 30 of the 50 in the worker's hands, and the position is noted.
    assert_eq!(take(&old, 50).len(), 50);
    old.finish(30);
    first.look_after_all(true);
    // That these are done is not noted when the process dies.
    old.finish(20);
    let lost = push(&old, &first, 100..101);
    drop(old);

    let second = keeper(2, LIMITS);
    let (new, _) = queue(&folder, &second);
    assert_eq!(new.amount().messages, 70);
    let newer = push(&new, &second, 0..5);
    let expected = [&ids[30..], &newer].concat();
    assert_eq!(take_all(&new, 75).await, expected);
    assert!(!expected.contains(&lost[0]));
    new.finish(75);
    second.look_after_all(true);
    assert!(files(&folder).is_empty());
    assert_eq!((new.amount(), second.used_bytes()), (Amount::default(), (0, 0)));
}

#[tokio::test]
async fn a_target_that_is_away_for_long_needs_little_memory() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = dir.path().join("f");
    let limits = Limits { memory_bytes: 1 << 20, disk_bytes: 4 << 20 };
    let keeper = keeper(1, limits);
    let (queue, counters) = queue(&folder, &keeper);
    let mut ids = Vec::new();
    for round in 0..100 {
        ids.extend(push(&queue, &keeper, round * 200..(round + 1) * 200));
        keeper.look_after_all(false);
        assert!(keeper.used_bytes().0 <= 256 << 10, "{:?}", keeper.used_bytes());
    }
    assert!(files(&folder).len() > 1);
    let amount = queue.amount();
    assert_eq!(amount.messages, 20_000);
    assert_eq!(amount.oldest_at_ms, Some(1_000));
    let mut taken = Vec::new();
    while taken.len() < ids.len() {
        let some: Vec<_> = queue.take(700).await.iter().map(|waiting| waiting.id).collect();
        assert!(keeper.used_bytes().0 <= 512 << 10);
        // New ones come meanwhile.
        if taken.len() < 10_000 {
            let next = ids.len() as u64;
            ids.extend(push(&queue, &keeper, next..next + 10));
            keeper.look_after_all(false);
        }
        queue.finish(some.len());
        taken.extend(some);
    }
    assert!(taken == ids, "all of them, in order");
    assert_eq!(counters.status().with(queue.amount()).dropped, 0);
}

#[tokio::test]
async fn the_flow_that_has_most_loses_its_oldest_file() {
    let dir = tempfile::tempdir().expect("a folder");
    let limits = Limits { memory_bytes: 64 << 20, disk_bytes: 1 << 20 };
    let keeper = keeper(1, limits);
    let (small, small_counters) = queue(&dir.path().join("small"), &keeper);
    let (large, large_counters) = queue(&dir.path().join("large"), &keeper);
    let few = push(&small, &keeper, 0..100);
    let many: Vec<_> = (0..400)
        .flat_map(|round| {
            let ids = push(&large, &keeper, round * 100..(round + 1) * 100);
            keeper.look_after_all(true);
            assert!(keeper.used_bytes().1 <= limits.disk_bytes);
            ids
        })
        .collect();
    assert_eq!(take_all(&small, 100).await, few);
    assert_eq!(small_counters.status().with(small.amount()).dropped, 0);
    let status = large_counters.status().with(large.amount());
    assert!(status.dropped > 0 && status.dropped + status.waiting == 40_000, "{status:?}");
    assert!(status.last_error.is_some_and(|error| error.contains("disk")));
    let kept = status.waiting as usize;
    assert_eq!(take_all(&large, kept).await, many[many.len() - kept..]);
    assert_eq!(large_counters.take_untold().map(|(count, _)| count), Some(status.dropped));
}

#[tokio::test(start_paused = true)]
async fn a_fuller_disk_means_less_for_flows() {
    let dir = tempfile::tempdir().expect("a folder");
    let free = Arc::new(AtomicU64::new(0));
    let measured = free.clone();
    let origin = Origin { node: 1, epoch: 1 };
    let keeper = Keeper::new(origin, LIMITS, Box::new(move || measured.load(Ordering::Relaxed)));
    let (queue, _) = queue(&dir.path().join("f"), &keeper);
    push(&queue, &keeper, 0..2_000);
    let running = tokio::spawn(keeper.clone().run());
    // Nobody has measured the disk at first. Later, others fill it while nothing happens here.
    for (free_bytes, waiting) in [(0, 2_000), (1 << 20, 2_000), (4 << 10, 0)] {
        free.store(free_bytes, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(queue.amount().messages, waiting, "{free_bytes} bytes free");
    }
    assert_eq!(keeper.used_bytes(), (0, 0));
    running.abort();
}

#[test]
fn many_targets_that_are_away_share_the_memory() {
    let dir = tempfile::tempdir().expect("a folder");
    let keeper = keeper(1, Limits { memory_bytes: 1 << 20, disk_bytes: 1 << 30 });
    let queues: Vec<_> = (0..100).map(|n| queue(&dir.path().join(n.to_string()), &keeper)).collect();
    for round in 0..10 {
        for (queue, _) in &queues {
            push(queue, &keeper, round * 20..(round + 1) * 20);
        }
        keeper.look_after_all(false);
    }
    let statuses = queues.iter().map(|(queue, counters)| counters.status().with(queue.amount()));
    assert!(statuses.into_iter().all(|status| (status.waiting, status.dropped) == (200, 0)));
}

#[test]
fn the_flows_of_one_tenant_leave_memory_for_another() {
    let dir = tempfile::tempdir().expect("a folder");
    let keeper = keeper(1, Limits { memory_bytes: 1 << 20, disk_bytes: 1 << 30 });
    let flow_of = |tenant: &str, n: usize| {
        let counters = Counters::new(&Arc::default());
        let folder = dir.path().join(format!("{tenant}-{n}"));
        (Queue::new(folder, false, Some(tenant), keeper.clone(), counters.clone()), counters)
    };
    let greedy: Vec<_> = (0..20).map(|n| flow_of("greedy", n)).collect();
    for (queue, _) in &greedy {
        push(queue, &keeper, 0..2_000);
    }
    assert!(greedy[19].1.status().dropped > 0);
    let (calm, counters) = flow_of("calm", 0);
    push(&calm, &keeper, 0..50);
    assert_eq!(counters.status().dropped, 0);

    greedy.iter().for_each(|(queue, _)| queue.remove());
    assert_eq!(keeper.tenant_memory("greedy").load(Ordering::Relaxed), 0);
}

#[test]
fn without_room_in_memory_new_messages_are_dropped() {
    let dir = tempfile::tempdir().expect("a folder");
    // A file where the folder should be.
    fs::write(dir.path().join("f"), "").expect("written");
    let keeper = keeper(1, Limits { memory_bytes: 64 << 10, disk_bytes: 1 << 20 });
    let counters = Counters::new(&Arc::default());
    let queue = Queue::new(dir.path().join("f/g"), false, None, keeper.clone(), counters.clone());
    for round in 0..100 {
        push(&queue, &keeper, round * 10..(round + 1) * 10);
        keeper.look_after_all(false);
    }
    let status = counters.status().with(queue.amount());
    assert!(status.dropped > 0 && status.waiting > 0 && status.dropped + status.waiting == 1_000);
    assert!(keeper.used_bytes().0 < 17 << 10);
    let rounds = std::iter::repeat_with(|| take(&queue, 1_000)).take_while(|round| !round.is_empty());
    assert!(rounds.flatten().eq(0..status.waiting));
}

#[tokio::test]
async fn a_damaged_byte_costs_at_most_one_message_which_is_counted() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = dir.path().join("f");
    let first = keeper(1, Limits { disk_bytes: 128 << 10, ..LIMITS });
    let (old, _) = queue(&folder, &first);
    for round in 0..10 {
        push(&old, &first, round * 100..(round + 1) * 100);
        first.look_after_all(true);
    }
    let whole = files(&folder);
    assert!(whole.len() >= 3, "{whole:?}");
    let bytes = fs::read(&whole[1]).expect("readable");
    let last = fs::read(whole.last().expect("some")).expect("readable");
    let count = |folder: &Path| {
        let (queue, _) = queue(folder, &keeper(2, LIMITS));
        queue.amount().messages
    };
    assert_eq!(count(&folder), 1_000);
    for at in (record::HEADER_LEN..bytes.len()).step_by(97) {
        let mut bad = bytes.clone();
        bad[at] ^= 0x10;
        fs::write(&whole[1], &bad).expect("writable");
        let (queue, counters) = queue(&folder, &keeper(2, LIMITS));
        let mut received = 0;
        while received + counters.status().dropped < 1_000 {
            received += queue.take(1_000).await.len() as u64;
        }
        assert!(received >= 999 && received + counters.status().dropped == 1_000, "byte {at}: {received}");
    }
    fs::write(&whole[1], &bytes).expect("writable");
    // A last record that was not written completely, or is zeros after a loss of power.
    for at in (record::HEADER_LEN..last.len()).step_by(97) {
        let path = whole.last().expect("some");
        fs::write(path, &last[..at]).expect("writable");
        let torn = count(&folder);
        let mut zeros = last[..at].to_vec();
        zeros.resize(last.len(), 0);
        fs::write(path, zeros).expect("writable");
        // A record whose last bytes are zeros is whole again.
        assert!(torn < 1_000 && (torn..=torn + 1).contains(&count(&folder)), "byte {at}");
    }
    // What is there after all that can still be read, in order.
    let (new, _) = queue(&folder, &keeper(2, LIMITS));
    let left = new.amount().messages as usize;
    let ids = take_all(&new, left).await;
    assert!(ids.iter().map(|id| id.index).eq(0..left as u64));
}

#[tokio::test]
async fn a_file_that_breaks_while_it_is_read_is_skipped() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = dir.path().join("f");
    let first = keeper(1, LIMITS);
    let (old, _) = queue(&folder, &first);
    push(&old, &first, 0..100);
    first.look_after_all(true);
    drop(old);
    let second = keeper(2, LIMITS);
    let (new, counters) = queue(&folder, &second);
    push(&new, &second, 0..10);
    second.look_after_all(true);
    let path = &files(&folder)[0];
    let bytes = fs::read(path).expect("readable");
    fs::write(path, &bytes[..bytes.len() / 2]).expect("writable");
    let ids = take_all(&new, 55).await;
    let (old, newer): (Vec<Id>, Vec<Id>) = ids.iter().copied().partition(|id| id.epoch == 1);
    assert!(old.len() < 55 && newer[0].index == 0, "{ids:?}");
    let status = counters.status().with(new.amount());
    assert_eq!(status.dropped as usize + old.len(), 100);
}

#[test]
fn files_of_a_newer_release_are_left_alone() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = dir.path().join("f");
    let first = keeper(1, LIMITS);
    let (old, _) = queue(&folder, &first);
    push(&old, &first, 0..10);
    first.look_after_all(true);
    let path = files(&folder).remove(0);
    let mut bytes = fs::read(&path).expect("readable");
    bytes[8] = 99;
    let sum = crc32c::crc32c(&bytes[..28]);
    bytes[28..32].copy_from_slice(&sum.to_le_bytes());
    fs::write(&path, &bytes).expect("writable");
    let second = keeper(2, LIMITS);
    let (new, _) = queue(&folder, &second);
    push(&new, &second, 0..1);
    second.look_after_all(true);
    assert_eq!(take(&new, 100), [0]);
    new.finish(1);
    second.look_after_all(true);
    assert_eq!(files(&folder), std::slice::from_ref(&path));
    assert_eq!(fs::read(&path).expect("readable"), bytes);
}

#[tokio::test]
async fn the_folder_of_a_removed_flow_goes() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = dir.path().join("f");
    let keeper = keeper(1, LIMITS);
    let (queue, counters) = queue(&folder, &keeper);
    push(&queue, &keeper, 0..10);
    keeper.look_after_all(true);
    assert!(folder.exists());
    queue.remove();
    keeper.look_after_all(false);
    queue.gone().await;
    assert!(!folder.exists());
    push(&queue, &keeper, 10..11);
    assert_eq!((queue.amount().messages, keeper.used_bytes()), (0, (0, 0)));
    assert_eq!(counters.status().with(queue.amount()).dropped, 0);
}

#[tokio::test]
async fn a_flood_of_some_tenants_evicts_only_their_own_messages() {
    const END: u64 = 40_000;
    const LIMITS: Limits = Limits { memory_bytes: 4 << 20, disk_bytes: 512 << 10 };
    let fill = |queue: &Arc<Queue>, indexes: std::ops::Range<u64>, tenants: &[&str]| {
        for (index, tenant) in indexes.zip(tenants.iter().cycle()) {
            queue.push(waiting(queue.keeper.origin(), index, &format!("$tenant/{tenant}/c")));
            if index % 100 == 99 {
                queue.keeper.look_after_all(true);
            }
        }
    };
    for (calm, flooders, restarts) in [
        (100, &["a"][..], false),
        (2_500, &["a"], false),
        (100, &["a", "b"], false),
        (100, &["a"], true),
        (0, &["a"], false),
    ] {
        let dir = tempfile::tempdir().expect("a folder");
        let open = |epoch| queue(&dir.path().join("f"), &keeper(epoch, LIMITS)).0;
        let mut queue = open(1);
        fill(&queue, 0..calm, &["c"]);
        if restarts {
            queue = open(2);
        }
        fill(&queue, calm..END, flooders);
        queue.retire_tenants(|tenant| if tenant == "a" { u64::MAX } else { 0 });
        fill(&queue, END..END + 1, &["a"]);

        let kept: Vec<_> =
            take_all(&queue, queue.amount().messages as usize).await.iter().map(|id| id.index).collect();
        assert!(kept.len() < END as usize / 2, "{}", kept.len());
        assert!(kept.starts_with(&Vec::from_iter(0..calm)), "{calm}, {flooders:?}, {restarts}");
        assert_eq!(kept.contains(&(END - 1)), calm == 0, "a tenant alone keeps its newest");
        assert_eq!(kept.last(), Some(&END), "a namesake starts afresh");
    }
}
