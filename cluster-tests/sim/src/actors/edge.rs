//! A client in the style of a Sparkplug edge node: each connection has a death message as its will, and publishes a
//! birth message on the same topic as soon as it has its CONNACK.
//!
//! Connection `k` publishes message `2k`, and its will is message `2k + 1`.

use std::time::Duration;

use super::cast::topic_of;
use super::publisher::publish;
use super::{Phase, Stage};
use crate::client::{Client, Parting, SHORT_KEEP_ALIVE_S};
use crate::history::{Event, MessageId};
use cluster_tests::mqtt::{self, Options, Version, Will};

/// Reconnects until the faults end. Births and wills have the same `qos`: MQTT orders messages only within one.
pub async fn run(name: &'static str, qos: u8, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut half_open: Option<Client> = None;
    let mut number = 0;
    while stage.phases.now() == Phase::Faults {
        let [birth, death] = [number, number + 1].map(|number| MessageId { publisher: name, number });
        number += 2;
        let will = Will::new(&topic_of(name), &death.to_string(), qos);
        let options = Options::v5(name).keep_alive_s(SHORT_KEEP_ALIVE_S).will(will);
        let options = if stage.rng.chance(30) { options.persistent() } else { options };
        let node = stage.any_node();
        let Some(mut client) = Client::connect(name, node, &options, None, &stage).await else {
            stage.pause(50, 500).await;
            continue;
        };
        client.note(Event::Sending { message: birth });
        let mut how = client.send(&mqtt::publish(Version::V5, &publish(birth, qos, 1, false))).await;
        if let Some(replaced) = half_open.take() {
            replaced.end(Ok(Parting::Abrupt)).await;
        }
        if how.is_ok() {
            how = client.idle(Duration::from_millis(stage.rng.between(50, 900))).await;
        }
        if how.is_ok() && stage.rng.chance(70) {
            half_open = Some(client);
        } else {
            client.end(how.map(|()| Parting::Abrupt)).await;
        }
    }
    if let Some(last) = half_open {
        last.end(Ok(Parting::Polite)).await;
    }
    stage.finish();
    Ok(())
}
