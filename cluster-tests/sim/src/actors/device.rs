//! Devices that start as many real ones do: with a clean session to discard old state, then with a persistent one.
//! Each start has a new client id, so that the cluster knows nothing about it.

use std::time::Duration;

use super::cast::DEVICE_PREFIX;
use super::{Phase, Stage};
use crate::client::{Client, Parting};
use cluster_tests::mqtt::Options;

/// Starts one device after another until the faults end, then resumes all their sessions.
pub async fn run(slot: usize, takeovers: bool, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let (mut number, mut sessions) = (0, Vec::new());
    while stage.phases.now() == Phase::Faults {
        let id: &'static str = format!("{DEVICE_PREFIX}{slot}-{number}").leak();
        number += 1;
        sessions.extend(start(id, takeovers, &mut stage).await.map(|()| id));
        stage.pause(20, 300).await;
    }
    // Let stalled proposals reach the log first.
    stage.pause(300, 600).await;
    for id in sessions {
        loop {
            let node = stage.any_node();
            if let Some(client) = connect(id, node, Options::v5(id).persistent(), &mut stage).await {
                client.end(Ok(Parting::Abrupt)).await;
                break;
            }
        }
    }
    stage.finish();
    Ok(())
}

/// Returns `Some` if the device has a persistent session now. It gives up at the first CONNECT without an answer: a
/// node may read that one later, and then rightly discards the session.
async fn start(id: &'static str, takeovers: bool, stage: &mut Stage) -> Option<()> {
    let home = stage.any_node();
    let first = connect(id, home, Options::v5(id), stage).await?;
    let parting = if stage.rng.chance(50) { Parting::Polite } else { Parting::Abrupt };
    first.idle_then_end(Duration::from_millis(stage.rng.between(50, 900)), parting).await;

    // A second clean connection stays open, so that the persistent one has to take it over.
    let older = match takeovers && stage.rng.chance(60) {
        true => Some(connect(id, home, Options::v5(id), stage).await?),
        false => None,
    };
    let node = if older.is_some() && stage.rng.chance(60) { home } else { stage.any_node() };
    let newest = connect(id, node, Options::v5(id).persistent(), stage).await;
    let has_session = newest.is_some();
    // Long enough for a ping, and sometimes for longer than another node may lag.
    let (from_ms, to_ms) = match older {
        None => (10, 300),
        Some(_) if node != home && stage.rng.chance(25) => (6_500, 7_000),
        Some(_) => (1_100, 1_800),
    };
    let stay = Duration::from_millis(stage.rng.between(from_ms, to_ms));
    let hold = async |client: Option<Client>| {
        if let Some(client) = client {
            client.idle_then_end(stay, Parting::Polite).await;
        }
    };
    tokio::join!(hold(older), hold(newest));
    has_session.then_some(())
}

async fn connect(id: &'static str, node: usize, options: Options, stage: &mut Stage) -> Option<Client> {
    // A later tick than the previous CONNACK, so that the history orders the two.
    stage.pause(4, 20).await;
    Client::connect(id, node, &options, None, stage).await
}
