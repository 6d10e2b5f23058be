//! A clean subscriber. It must get everything that is published while it is connected.

use super::Stage;
use super::attendance::Attendance;
use super::cast::Source;
use crate::client::{Client, Parting};
use cluster_tests::mqtt::Options;

/// Runs until the scenario is over.
pub async fn run(
    name: &'static str,
    filter: &'static str,
    source: Source,
    mut stage: Stage,
) -> turmoil::Result {
    let mut attendance = Attendance::new(filter, 1);
    let options = source.log_in(Options::v5(name), filter, 1);
    loop {
        let node = stage.any_node();
        if let Some(mut client) = Client::connect(name, node, &options, None, &stage).await {
            if source != Source::Client {
                attendance.presubscribed(&client);
            }
            // Usually long enough for the invariant `subacked` to check the connection.
            let stay_ms = if stage.rng.chance(30) { (100, 2_000) } else { (4_000, 15_000) };
            let stay_ms = stage.rng.between(stay_ms.0, stay_ms.1);
            let parting = if stage.rng.chance(50) { Parting::Abrupt } else { Parting::Polite };
            let how = attendance.attend(&mut client, stay_ms, parting, &stage).await;
            client.end(how).await;
        }
        stage.pause(20, 500).await;
    }
}
