//! The site's persistent subscription, and a client of the center that changes a retained message at QoS 0.

use std::io;
use std::time::Duration;

use site_link::{Notice, Release, Role};

use super::{connect, notice, request_sync};
use crate::actors::cast::{self, SETPOINT_PUBLISHER, SITE_DOWNLINK, SITE_FILTER};
use crate::actors::receiver::Receiver;
use crate::actors::{Phase, Stage};
use crate::client::{ANSWER_TIMEOUT, Client, Parting};
use crate::history::{Event, MessageId};
use cluster_tests::mqtt::{self, Options, Packet, Props, Publish, Version};

const RETAIN_AS_PUBLISHED: u8 = 0x08;

/// Runs until the scenario is over.
pub async fn run(mut stage: Stage) -> turmoil::Result {
    loop {
        let mut client = connect(SITE_DOWNLINK, Role::Down, &mut stage).await;
        let how = attend(&mut client, &mut stage).await;
        client.end(how).await;
        stage.pause_during_faults(0, 1_500).await;
    }
}

async fn attend(client: &mut Client, stage: &mut Stage) -> io::Result<Parting> {
    request_sync(client, Release::NOTHING).await?;
    let mut announced = None;
    loop {
        let Some(packet) = client.packet(ANSWER_TIMEOUT).await? else { continue };
        match (notice(&packet), &packet) {
            // A later SUBSCRIBE would replay the retained message, and mask a lost change.
            (Some(Notice::Synced { .. }), _) if stage.phases.now() == Phase::Forming => {
                let filters = [(SITE_FILTER, 1 | RETAIN_AS_PUBLISHED)];
                client.send(&mqtt::subscribe(Version::V5, 1, &filters, &Props::default())).await?;
            }
            (Some(Notice::Delivery(annotation)), _) => announced = Some(annotation),
            (Some(Notice::Synced { .. } | Notice::Subscriptions(_)), _) => {}
            (None, Packet::SubAck { codes, .. }) if *codes == [1] => {
                client.note(Event::Subscribed { filter: SITE_FILTER });
            }
            (None, Packet::Publish(delivery)) => {
                let annotation = announced.take().unwrap_or_default();
                if annotation.packet_id != delivery.id || annotation.queued.is_some() != (delivery.qos > 0) {
                    return Err(client.unexpected(&packet));
                }
                let message = match delivery.payload.as_slice() {
                    [] => None,
                    payload => Some(MessageId::parse(payload).map_err(|_| client.unexpected(&packet))?),
                };
                client.note(Event::Downlinked { message, annotation });
                if stage.phases.now() == Phase::Faults && stage.rng.chance(4) {
                    return Ok(stage.rng.pick(&[Parting::Abrupt, Parting::Polite]));
                }
                Receiver::acknowledge(client, delivery).await?;
            }
            _ => return Err(client.unexpected(&packet)),
        }
    }
}

/// Sets and deletes the setpoint until the faults end.
pub async fn change_retained(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let options = Options::v5(SETPOINT_PUBLISHER);
    let mut message = MessageId { publisher: SETPOINT_PUBLISHER, number: 0 };
    while stage.phases.now() == Phase::Faults {
        let node = stage.any_node();
        if let Some(mut client) = Client::connect(SETPOINT_PUBLISHER, node, &options, None, &stage).await {
            let how = publish_changes(&mut client, &mut message, &mut stage).await;
            client.end(how).await;
        }
        stage.pause(50, 300).await;
    }
    stage.finish();
    Ok(())
}

async fn publish_changes(
    client: &mut Client,
    message: &mut MessageId,
    stage: &mut Stage,
) -> io::Result<Parting> {
    while stage.phases.now() == Phase::Faults {
        message.number += 1;
        let payload = if stage.rng.chance(20) { Vec::new() } else { message.payload() };
        let change = Publish { topic: cast::topic(*message), payload, retain: true, ..Publish::default() };
        client.send(&mqtt::publish(Version::V5, &change)).await?;
        client.idle(Duration::from_millis(stage.rng.between(100, 900))).await?;
    }
    Ok(Parting::Polite)
}
