//! A worker of the work queue. During faults it also rejects jobs, answers late or never, and disconnects.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::cast::{ACK_TIMEOUT_MS, PERSISTENT_WORKER, WORKER_FILTER, is_poison};
use super::receiver::number_property;
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::{Event, MessageId};
use cluster_tests::mqtt::{self, AckKind, Options, Packet, Props, Version};

const UNSPECIFIED_ERROR: u8 = 0x80;
const POLL: Duration = Duration::from_millis(50);

enum Answer {
    Acknowledge { job: u64 },
    Reject,
}

/// Runs until the scenario is over.
pub async fn run(name: &'static str, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let options = if name == PERSISTENT_WORKER { Options::v5(name).persistent() } else { Options::v5(name) };
    let mut is_subscribed = false;
    loop {
        let node = stage.any_node();
        if let Some(mut client) = Client::connect(name, node, &options, None, &stage).await {
            is_subscribed &= client.session_present;
            let how = work(&mut client, &mut is_subscribed, &mut stage).await;
            client.end(how).await;
        }
        stage.pause(20, 1_000).await;
    }
}

async fn work(client: &mut Client, is_subscribed: &mut bool, stage: &mut Stage) -> io::Result<Parting> {
    if !*is_subscribed {
        client.send(&mqtt::subscribe(Version::V5, 1, &[(WORKER_FILTER, 1)], &Props::default())).await?;
    }
    let leave_at = Instant::now() + Duration::from_millis(stage.rng.between(100, 10_000));
    let parting = if stage.rng.chance(60) { Parting::Abrupt } else { Parting::Polite };
    // By when they are due, and their packet ids.
    let mut answers: BTreeMap<(Instant, u16), Answer> = BTreeMap::new();
    while stage.phases.now() != Phase::Faults || Instant::now() < leave_at {
        let next_due = answers.keys().next().map(|(due, _)| due.saturating_duration_since(Instant::now()));
        match client.packet(next_due.unwrap_or(POLL).min(POLL)).await? {
            None => {}
            Some(Packet::SubAck { codes, .. }) if codes == [1] => {
                *is_subscribed = true;
                client.note(Event::Subscribed { filter: WORKER_FILTER });
            }
            Some(Packet::Publish(publish)) => {
                let message = MessageId::parse(&publish.payload).map_err(io::Error::other)?;
                let (job, attempt) =
                    (number_property(&publish, "job-id")?, number_property(&publish, "attempt")?);
                client.note(Event::Job { message, job, attempt });
                let percentile =
                    if stage.phases.now() == Phase::Faults { stage.rng.between(0, 100) } else { 0 };
                let (longest_ms, answer) = match percentile {
                    _ if is_poison(message) => (30, Answer::Reject),
                    0..80 => (30, Answer::Acknowledge { job }),
                    80..88 => (30, Answer::Reject),
                    88..92 => (4 * ACK_TIMEOUT_MS, Answer::Acknowledge { job }),
                    92..94 => (4 * ACK_TIMEOUT_MS, Answer::Reject),
                    // It hangs.
                    94..98 => continue,
                    _ => return Ok(parting),
                };
                let due = Instant::now() + Duration::from_millis(stage.rng.between(0, longest_ms));
                answers.insert((due, publish.id), answer);
            }
            Some(other) => return Err(client.unexpected(&other)),
        }
        while let Some(entry) = answers.first_entry().filter(|entry| entry.key().0 <= Instant::now()) {
            let ((_, id), answer) = entry.remove_entry();
            match answer {
                Answer::Acknowledge { job } => {
                    client.note(Event::JobDone { job });
                    client.send(&mqtt::ack(AckKind::PubAck, id)).await?;
                }
                Answer::Reject => {
                    let [high, low] = id.to_be_bytes();
                    client.send(&[0x40, 3, high, low, UNSPECIFIED_ERROR]).await?;
                }
            }
        }
    }
    Ok(parting)
}
