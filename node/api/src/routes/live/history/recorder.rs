//! Samples this node at the end of every slot.

use std::sync::Weak;
use std::time::Duration;

use server::Node;
use util::env;

use super::ring::{LATENCY_BUCKETS, SLOT_MS, Sample};
use super::ring_of;
use crate::routes::live::vitals::{self, Buckets, Totals};

/// Runs until the node stops. A failed write only leaves a gap.
pub async fn run(node: Weak<Node>) {
    let mut previous: Option<Reading> = None;
    let mut is_failing = false;
    loop {
        tokio::time::sleep(until_next_reading(env::wall_ms())).await;
        let Some(node) = node.upgrade().filter(|node| !node.lifecycle().is_stopping()) else { return };
        let slot = nearest_boundary(env::wall_ms()).saturating_sub(1);
        let sampled = node.clone();
        env::blocking(move || super::trends::record(&sampled, (slot + 1) * SLOT_MS)).await;
        let reading = Reading::take(&node, previous.as_ref()).await;
        let sample = reading.as_ref().zip(previous.as_ref()).map(|(now, before)| now.since(before));
        previous = reading;
        let Some(sample) = sample else { continue };
        let ring = ring_of(&node);
        drop(node);
        is_failing = env::blocking(move || {
            let written = ring.write(slot, &sample);
            if !is_failing && let Err(error) = &written {
                tracing::warn!(%error, path = %ring.path.display(), "cannot write the dashboard history; check the disk");
            }
            written.is_err()
        })
        .await;
    }
}

/// Rounds, because the timer may fire slightly before the wall clock reaches the boundary.
fn nearest_boundary(wall_ms: u64) -> u64 {
    (wall_ms + SLOT_MS / 2) / SLOT_MS
}

fn until_next_reading(wall_ms: u64) -> Duration {
    Duration::from_millis((nearest_boundary(wall_ms) + 1) * SLOT_MS - wall_ms)
}

#[derive(Default)]
struct Reading {
    /// Monotonic, so that a step of the wall clock distorts no rate.
    at_ms: u64,
    members: u32,
    clients: u64,
    waiting: u64,
    /// Nothing is unacknowledged, so the scan of all clients can be skipped until the node sends again.
    is_idle: bool,
    totals: Totals,
    latencies: Buckets,
}

impl Reading {
    /// `None`: the node is not in a cluster.
    async fn take(node: &Node, previous: Option<&Self>) -> Option<Self> {
        let member = node.member()?;
        let mut reading = Self {
            at_ms: env::boot_ms(),
            members: member.raft.status().members().count() as u32,
            clients: vitals::clients(node),
            waiting: 0,
            is_idle: false,
            totals: Totals::of(node, &member),
            latencies: vitals::publish_times(&member),
        };
        let unchanged = previous.filter(|before| before.totals.sent == reading.totals.sent);
        reading.is_idle = reading.clients == 0 || unchanged.is_some_and(|before| before.is_idle);
        if !reading.is_idle {
            let is_cached = node.surveys().fresh().is_some();
            reading.waiting = node.surveys().recent(&member).await.waiting;
            // A cached survey may predate the last delivery, so it proves nothing.
            reading.is_idle = reading.waiting == 0 && unchanged.is_some() && !is_cached;
        }
        Some(reading)
    }

    fn since(&self, before: &Self) -> Sample {
        let seconds = self.at_ms.saturating_sub(before.at_ms).max(1) as f32 / 1e3;
        let rate = |total: fn(&Totals) -> u64| {
            total(&self.totals).saturating_sub(total(&before.totals)) as f32 / seconds
        };
        let narrow = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
        let mut latencies = [0; LATENCY_BUCKETS];
        for (count, (now, before)) in latencies.iter_mut().zip(self.latencies.iter().zip(&before.latencies)) {
            *count = narrow(now.1.saturating_sub(before.1));
        }
        Sample {
            members: self.members,
            clients: narrow(self.clients),
            waiting: narrow(self.waiting),
            received_per_s: rate(|totals| totals.received),
            sent_per_s: rate(|totals| totals.sent),
            dropped_per_s: rate(|totals| totals.dropped),
            latencies,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::testing::{Here, call};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cached_survey_does_not_hide_a_later_delivery() {
        let here = Here::serving().await;
        let mut client = here.connect("silent", "t").await;
        let mut reading = Reading::take(&here.node, None).await.unwrap();
        let message = json!({ "topic": "t", "payload": "x", "qos": 1 });
        assert_eq!(call("POST", "/api/v1/publish").json(&message).status(&here).await, 200);
        client.read_u8().await.unwrap();
        while reading.waiting == 0 {
            reading = Reading::take(&here.node, Some(&reading)).await.unwrap();
            assert!(!reading.is_idle);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[test]
    fn an_early_or_late_timer_neither_repeats_nor_skips_a_slot() {
        for wall_ms in [99_990, 100_000, 103_000] {
            assert_eq!(nearest_boundary(wall_ms), 10);
            assert_eq!(until_next_reading(wall_ms), Duration::from_millis(110_000 - wall_ms));
        }
    }

    #[test]
    fn a_stall_causes_no_spike() {
        let totals = Totals { received: 600, ..Totals::default() };
        let late = Reading { at_ms: 60_000, totals, ..Reading::default() };
        assert_eq!(late.since(&Reading::default()).received_per_s, 10.0);
    }
}
