//! Subscribes to the archive from a point in time, on any node, and records where the replay begins.

use std::io;
use std::time::Duration;

use util::env::simulated::true_wall_ms;

use super::cast::{ARCHIVE, REPLAYER};
use super::receiver::number_property;
use super::{Phase, Stage};
use crate::client::{ANSWER_TIMEOUT, Client, Parting};
use crate::history::Event;
use crate::now_ms;
use cluster_tests::mqtt::{self, Options, Packet, Prop, Props, Version, prop};

const AGO_MS: (u64, u64) = (1_500, 12_000);
const PATIENCE: Duration = ANSWER_TIMEOUT;

pub async fn run(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    // Only the first message matters.
    let options = Options::v5(REPLAYER).prop(prop::RECEIVE_MAXIMUM, Prop::U16(1));
    while stage.phases.now() == Phase::Faults {
        let node = stage.any_node();
        if let Some(mut client) = Client::connect(REPLAYER, node, &options, None, &stage).await {
            let how = replay(&mut client, node, &mut stage).await;
            client.end(how).await;
        }
        stage.pause(200, 1_000).await;
    }
    Ok(())
}

async fn replay(client: &mut Client, node: usize, stage: &mut Stage) -> io::Result<Parting> {
    let ago_ms = stage.rng.between(AGO_MS.0, AGO_MS.1);
    let is_relative = stage.rng.chance(70);
    let sent_ms = now_ms();
    let start = if is_relative { format!("ago:{ago_ms}ms") } else { (true_wall_ms() - ago_ms).to_string() };
    let filter = format!("$reader/{}@{start}/#", ARCHIVE.name);
    client.send(&mqtt::subscribe(Version::V5, 1, &[(&filter, 1)], &Props::default())).await?;
    let first = loop {
        match client.packet(PATIENCE).await? {
            Some(Packet::SubAck { codes, .. }) if codes == [1] => {}
            Some(Packet::Publish(first)) => break first,
            // A refusal, as of a time that is in the node's future, misses nothing silently.
            other => return Err(io::Error::other(format!("{other:?} instead of a replay"))),
        }
    };
    let offset = number_property(&first, "offset").or_else(|error| {
        let notice: serde_json::Value = serde_json::from_slice(&first.payload)?;
        notice["next_offset"].as_u64().ok_or(error)
    })?;
    // The node may have resolved `ago` as late as this.
    let since_ms = if is_relative { now_ms() } else { sent_ms }.saturating_sub(ago_ms);
    client.note(Event::Replayed { filter, since_ms, offset, node });
    Ok(Parting::Polite)
}
