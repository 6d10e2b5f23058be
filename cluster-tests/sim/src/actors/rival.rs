//! One of two clients with the same id and clean sessions. Most connections are short.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::publisher::publish;
use super::{Stage, cast};
use crate::client::{Client, Parting};
use crate::history::{Event, MessageId};
use crate::now_ms;
use cluster_tests::mqtt::{self, Ack, AckKind, Options, Packet, Version};

const PUBLISH_EVERY: Duration = Duration::from_millis(100);

/// Runs until the scenario is over.
pub async fn run(host: &'static str, mut stage: Stage) -> turmoil::Result {
    let mut number = 0;
    stage.begin().await;
    loop {
        let node = stage.any_node();
        let options = Options::v5(cast::RIVAL);
        if let Some(mut client) = Client::connect(cast::RIVAL, node, &options, None, &stage).await {
            // Sometimes for longer than leases allow to two owners.
            let longest_ms = if stage.rng.chance(20) { 9_000 } else { 1_000 };
            let leave_at = Instant::now() + Duration::from_millis(stage.rng.between(1, longest_ms));
            let parting = if stage.rng.chance(50) { Parting::Abrupt } else { Parting::Polite };
            let how = stay(host, &mut client, &stage, leave_at, &mut number).await;
            client.end(how.map(|()| parting)).await;
        }
        stage.pause(1, 700).await;
    }
}

/// Publishes, one message at a time, until it is time to leave.
async fn stay(
    host: &'static str,
    client: &mut Client,
    stage: &Stage,
    leave_at: Instant,
    number: &mut u64,
) -> io::Result<()> {
    while Instant::now() < leave_at {
        let (message, sent_ms) = (MessageId { publisher: host, number: *number }, now_ms());
        let id = 1 + (*number % 60_000) as u16;
        *number += 1;
        client.send(&mqtt::publish(Version::V5, &publish(message, 1, id, false))).await?;
        let next_at = Instant::now() + PUBLISH_EVERY;
        while let Some(packet) = client.packet(next_at.saturating_duration_since(Instant::now())).await? {
            if let Packet::Ack(Ack { kind: AckKind::PubAck, id: of, code, .. }) = packet
                && of == id
                && code < 0x80
            {
                let latest_ms = stage.world.latest_ms();
                client.note(Event::Acknowledged { message, qos: 1, sent_ms, again: false, latest_ms });
            }
        }
    }
    Ok(())
}
