//! A member of the share group.

use super::Stage;
use super::attendance::Attendance;
use super::cast::{MEMBERS, SHARED_FILTER};
use crate::client::{Client, Parting};
use cluster_tests::mqtt::{Options, Prop, prop};

/// Runs until the scenario is over. The first of the members keeps its session.
pub async fn run(name: &'static str, is_busy: bool, mut stage: Stage) -> turmoil::Result {
    let keeps = name == MEMBERS[0];
    let options = if keeps { Options::v5(name).persistent() } else { Options::v5(name) };
    let options = if is_busy { options.prop(prop::RECEIVE_MAXIMUM, Prop::U16(1)) } else { options };
    let mut attendance = Attendance::new(SHARED_FILTER, 2);
    loop {
        let node = stage.any_node();
        if let Some(mut client) = Client::connect(name, node, &options, None, &stage).await {
            let stay_ms = stage.rng.between(100, 8_000);
            let parting = if stage.rng.chance(60) { Parting::Abrupt } else { Parting::Polite };
            let how = attendance.attend(&mut client, stay_ms, parting, &stage).await;
            client.end(how).await;
        }
        stage.pause(20, 1500).await;
    }
}
