//! A client whose presence is observed, and a clean subscriber that observes it.

use std::time::Duration;

use super::attendance::Attendance;
use super::cast::{PRESENCE_FILTERS, PRESENCE_WATCHER, ROAMER};
use super::{Phase, Stage};
use crate::client::{Client, Parting, SHORT_KEEP_ALIVE_S};
use crate::credentials;
use crate::history::Event;
use cluster_tests::mqtt::Options;

/// Connects and disconnects. Each attempt gives its number as its device kind, so presence messages name the connection
/// that they are about. After the faults, it stays either online or offline.
pub async fn roam(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let ends_online = stage.rng.chance(50);
    let mut number = 0;
    while stage.phases.now() == Phase::Faults || ends_online {
        number += 1;
        let options = Options::v5(ROAMER).keep_alive_s(SHORT_KEEP_ALIVE_S);
        let options = if stage.rng.chance(40) { options.persistent() } else { options };
        let options = credentials::with_device(options, ROAMER, &number.to_string());
        let node = stage.any_node();
        if let Some(client) = Client::connect(ROAMER, node, &options, None, &stage).await {
            client.note(Event::LoggedIn { device: number });
            let is_last = ends_online && stage.phases.now() == Phase::Calm;
            let stay_ms = if is_last { 3_600_000 } else { stage.rng.between(10, 1_500) };
            let parting = if stage.rng.chance(50) { Parting::Polite } else { Parting::Abrupt };
            client.idle_then_end(Duration::from_millis(stay_ms), parting).await;
        }
        stage.pause(1, 500).await;
    }
    Ok(())
}

/// Subscribes to the client's presence or to its user's, on any node, until the scenario is over.
pub async fn watch(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let options = Options::v5(PRESENCE_WATCHER);
    loop {
        let node = stage.any_node();
        if let Some(mut client) = Client::connect(PRESENCE_WATCHER, node, &options, None, &stage).await {
            let filter = PRESENCE_FILTERS[usize::from(stage.rng.chance(50))];
            let stay_ms = stage.rng.between(100, 4_000);
            let how = Attendance::new(filter, 1).attend(&mut client, stay_ms, Parting::Polite, &stage).await;
            client.end(how).await;
        }
        stage.pause(20, 500).await;
    }
}
