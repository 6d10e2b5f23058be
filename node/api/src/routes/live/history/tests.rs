use std::fs;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use util::durations::Durations;

use super::ring::{FILE_BYTES, LATENCY_BUCKETS, SLOT_MS, Sample};
use super::*;
use crate::history::HistoryPoint;
use crate::routes::live::vitals::{buckets, publish_times};
use crate::testing::{Here, call};

fn sample(members: u32, clients: u32) -> Sample {
    let latencies = [1; LATENCY_BUCKETS];
    Sample {
        members,
        clients,
        waiting: 4,
        received_per_s: 1.5,
        sent_per_s: 2.5,
        dropped_per_s: 0.5,
        latencies,
    }
}

fn new_ring() -> (TempDir, Ring) {
    let dir = tempfile::tempdir().unwrap();
    let ring = Ring::new(dir.path().join("history"), b"cluster");
    (dir, ring)
}

#[test]
fn the_ring_keeps_one_day_in_a_fixed_size() {
    let (_dir, ring) = new_ring();
    for slot in 0..SLOTS + 5 {
        ring.write(slot, &sample(1, slot as u32)).unwrap();
    }
    assert_eq!(fs::metadata(&ring.path).unwrap().len(), FILE_BYTES);
    for (slot, read) in (0..).zip(ring.read(0..SLOTS + 10).unwrap()) {
        assert_eq!(read, (5..SLOTS + 5).contains(&slot).then(|| sample(1, slot as u32)), "{slot}");
    }
}

#[test]
fn samples_of_another_day_or_cluster_are_missing() {
    let (_dir, ring) = new_ring();
    // The clock jumps a year ahead, and back.
    for slot in [0, 365 * SLOTS + 1, 2] {
        ring.write(slot, &sample(1, 7)).unwrap();
    }
    assert_eq!(ring.read(0..3).unwrap(), [Some(sample(1, 7)), None, Some(sample(1, 7))]);
    assert_eq!(Ring::new(ring.path, b"other").read(0..3).unwrap(), [None; 3]);
}

#[test]
fn corruption_loses_only_the_affected_samples() {
    let (_dir, ring) = new_ring();
    assert_eq!(ring.read(0..2).unwrap(), [None; 2]);
    let (good, record) = (sample(1, 7), (FILE_BYTES / SLOTS) as usize);
    (0..2).for_each(|slot| ring.write(slot, &good).unwrap());
    let intact = fs::read(&ring.path).unwrap();
    for at in record..2 * record {
        let mut flipped = intact[..2 * record].to_vec();
        flipped[at] ^= 1;
        for damaged in [&flipped[..], &intact[..at]] {
            fs::write(&ring.path, damaged).unwrap();
            assert_eq!(ring.read(0..2).unwrap(), [Some(good), None], "{at}");
            ring.write(1, &good).unwrap();
            assert_eq!(ring.read(0..2).unwrap(), [Some(good); 2], "{at}");
        }
    }
}

/// The first point of a window with two slots per step.
fn merged(nodes: &[[Option<Sample>; 2]], scope: Scope) -> HistoryPoint {
    let window = Window::last(7_200, SLOTS * SLOT_MS);
    let steps: Vec<_> = nodes.iter().map(|samples| series::downsample(window, samples)).collect();
    series::merge(window, &steps, scope).remove(0)
}

#[test]
fn a_total_is_complete_only_with_all_members_of_its_time() {
    let of = |members, clients| Some(sample(members, clients));
    for (case, nodes, clients, complete) in [
        ("healthy", vec![[of(2, 10), of(2, 20)], [of(2, 1); 2]], Some(16.0), true),
        ("down, older or removed", vec![[of(2, 10); 2]], Some(10.0), false),
        ("failover", vec![[of(2, 10), None], [of(2, 0), of(2, 10)]], Some(10.0), false),
        ("joined later", vec![[of(1, 10); 2], [None; 2]], Some(10.0), true),
        ("joined midway", vec![[of(1, 10), of(2, 5)], [None, of(2, 5)]], Some(10.0), true),
        ("restart", vec![[None, of(1, 10)]], Some(5.0), false),
        ("outage", vec![[None; 2]; 2], None, false),
    ] {
        let point = merged(&nodes, Scope::Cluster);
        assert_eq!((point.clients, point.complete), (clients, complete), "{case}");
    }
    assert!(merged(&[[of(3, 10); 2]], Scope::Node).complete);
}

#[test]
fn quantiles_come_from_the_summed_histograms_of_the_slowest_node() {
    assert_eq!(buckets(&Durations::default()).len(), LATENCY_BUCKETS, "the file format must change too");
    let fast = Sample { latencies: [90; LATENCY_BUCKETS], ..sample(2, 0) };
    let mut slow = Sample { latencies: [10; LATENCY_BUCKETS], ..fast };
    slow.latencies[..3].fill(0);
    let point = merged(&[[Some(fast), Some(slow)], [Some(fast); 2]], Scope::Cluster);
    assert_eq!((point.publish_p50_us, point.publish_p99_us), (Some(55), Some(950)));
}

#[test]
fn every_range_has_a_bounded_number_of_points_and_ends_at_the_last_slot() {
    for range_s in [10, 11, 3_600, 3_601, 86_399, 86_400] {
        for end in 2 * SLOTS..2 * SLOTS + 25 {
            let points = series::merge(Window::last(range_s, end * SLOT_MS + 5_000), &[], Scope::Cluster);
            assert!(points.len() <= 360);
            assert_eq!(points.last().unwrap().at_ms, end * SLOT_MS);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_route_serves_a_whole_day_and_reports_an_unreadable_file() {
    let here = Here::serving().await;
    let (ring, now) = (ring_of(&here.node), env::wall_ms() / SLOT_MS);
    (now - SLOTS..now).for_each(|slot| ring.write(slot, &sample(1, 7)).unwrap());
    let get = async || {
        let (_, body) = call("GET", "/api/v1/history?range_s=86400").send(&here).await;
        serde_json::from_value::<History>(body).unwrap()
    };
    let day = get().await;
    assert_eq!((day.step_s, day.unanswered.len()), (240, 0));
    for point in &day.points[..358] {
        let values =
            [point.clients, point.waiting, point.received_per_s, point.sent_per_s, point.dropped_per_s];
        assert_eq!((point.complete, values), (true, [7.0, 4.0, 1.5, 2.5, 0.5].map(Some)));
    }
    assert_eq!(call("GET", "/api/v1/history?node=unknown").status(&here).await, 404);

    fs::remove_file(&ring.path).unwrap();
    fs::create_dir(&ring.path).unwrap();
    assert_eq!(get().await.unanswered, [here.node.info().name.as_str()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_publish_between_two_readings_yields_a_latency() {
    let here = Here::serving().await;
    let (mut client, member) = (here.connect("slow", "other").await, here.node.member().unwrap());
    for published in 0..40 {
        assert_eq!(publish_times(&member).last().unwrap().1, published);
        client.write_all(&[0x32, 5, 0, 1, b'a', 0, 1]).await.unwrap();
        client.read_exact(&mut [0; 4]).await.unwrap();
    }
}
