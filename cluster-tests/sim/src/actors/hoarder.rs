//! A client with a persistent session that is offline most of the time, so that its queue overflows.

use std::io;
use std::time::Duration;

use axum::http::Method;
use tokio::time::Instant;

use super::cast::{FLOOD_FILTER, PURGED};
use super::receiver::Receiver;
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use crate::history::Event;
use crate::http::Call;
use cluster_tests::mqtt::{self, Options, Packet, Props, Version};

/// Runs until the scenario is over.
pub async fn run(name: &'static str, mut stage: Stage) -> turmoil::Result {
    let options = Options::v5(name).persistent();
    let mut subscribed = false;
    loop {
        let node = stage.any_node();
        if let Some(mut client) = Client::connect(name, node, &options, None, &stage).await {
            let how = attend(name, &mut client, &mut subscribed, &mut stage).await;
            client.end(how).await;
        }
        let until = Instant::now() + Duration::from_millis(stage.rng.between(1_000, 8_000));
        while stage.phases.now() == Phase::Faults && Instant::now() < until {
            stage.pause(50, 100).await;
        }
        stage.pause(50, 100).await;
    }
}

/// An operator who purges the queue of [`PURGED`], whether it is connected or not.
pub async fn purge(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    while stage.phases.now() == Phase::Faults {
        stage.administer(Call::new(Method::DELETE, &format!("clients/{PURGED}/queue"))).await;
        stage.pause_during_faults(200, 3_000).await;
    }
    Ok(())
}

async fn attend(
    name: &str,
    client: &mut Client,
    subscribed: &mut bool,
    stage: &mut Stage,
) -> io::Result<Parting> {
    let mut receiver = Receiver::default();
    if !*subscribed {
        client.send(&mqtt::subscribe(Version::V5, 1, &[(FLOOD_FILTER, 1)], &Props::default())).await?;
    }
    let leave_at = Instant::now() + Duration::from_millis(stage.rng.between(50, 1_000));
    let parting = if stage.rng.chance(50) { Parting::Abrupt } else { Parting::Polite };
    loop {
        if *subscribed && stage.phases.now() == Phase::Faults && Instant::now() >= leave_at {
            return Ok(parting);
        }
        match client.packet(Duration::from_millis(50)).await? {
            None => {}
            Some(Packet::SubAck { codes, .. }) if codes == [1] => {
                *subscribed = true;
                if name != PURGED {
                    client.note(Event::Subscribed { filter: FLOOD_FILTER });
                }
            }
            Some(Packet::Publish(message)) => receiver.take(client, message).await?,
            Some(other) => return Err(io::Error::other(format!("unexpected packet: {other:?}"))),
        }
    }
}
