//! One user whose clients take all the memory and disk that they can get. The other actors are the bystanders: their
//! invariants hold regardless.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt, LocalBoxFuture};
use state::Change;
use state::limits::GROUP_SUBSCRIPTIONS_MAX;

use super::{Phase, Stage, group_operator};
use crate::client::{ANSWER_TIMEOUT, Client, Parting};
use crate::trace;
use cluster_tests::mqtt::{self, Options, Packet, Prop, Props, Publish, Version, prop};

const USER: &str = "greedy";
/// The backlog is split over this many shared subscriptions and one ordinary one.
const SHARED_TOPICS: u64 = 8;
const PAYLOAD_BYTES: usize = 12 << 10;
const PUBLISH_WINDOW: usize = 8;
/// Each level that two filters share is a node in the topic index, so a pair costs far more than it adds to the log.
const FILTER_LEVELS: usize = 150;
/// Their subscriptions exceed the state budget, but their definitions leave room for those of other actors.
const GROUPS: usize = 16;

#[derive(Clone, Copy)]
enum Role {
    /// Subscribes, and stays offline while its backlog grows.
    Absent,
    /// Adds subscriptions to its session, refused or not.
    Subscribing,
    /// Receives in a clean session, and acknowledges nothing.
    Stalled,
    Publishing,
}

const CLIENTS: [(&str, Role); 4] = [
    ("greedy-absent", Role::Absent),
    ("greedy-subscribing", Role::Subscribing),
    ("greedy-stalled", Role::Stalled),
    ("greedy-publishing", Role::Publishing),
];

pub fn clients(mut stage: impl FnMut() -> Stage) -> Vec<LocalBoxFuture<'static, turmoil::Result>> {
    let mut actors: Vec<_> =
        CLIENTS.into_iter().map(|(name, role)| run(name, role, stage()).boxed_local()).collect();
    actors.push(join_groups(stage()).boxed_local());
    actors
}

/// Grows the user's sessions through group changes, for which no node reserves memory.
async fn join_groups(mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let mut groups = Vec::new();
    while stage.phases.now() == Phase::Faults && groups.len() < GROUPS {
        let name: Arc<str> = format!("greedy-{}", groups.len()).into();
        let filters = (0..GROUP_SUBSCRIPTIONS_MAX / 2).flat_map(|_| deep_filters(&mut stage));
        let subscriptions = filters.map(|filter| filter.parse()).collect::<Result<_, _>>()?;
        let join = Change::SetMembers { group: name.clone(), add: vec![USER.into()], remove: Vec::new() };
        for change in [Change::SetGroup { name: name.clone(), subscriptions }, join] {
            let node = stage.any_node();
            let machine = stage.world.machine(node);
            if let Some(call) =
                machine.call(|broker| async move { broker.node.change_settings(change).await })
            {
                trace(&format!("{USER} changed {name}: {:?}", call.await.ok()));
            }
        }
        groups.push(name);
        stage.pause_during_faults(50, 300).await;
    }
    while stage.phases.now() == Phase::Faults {
        stage.pause(50, 100).await;
    }
    // The state is still full, which must not prevent a removal.
    for name in groups {
        group_operator::apply(Change::RemoveGroup { name }, &mut stage).await;
    }
    stage.finish();
    Ok(())
}

fn deep_filters(stage: &mut Stage) -> [String; 2] {
    let (id, shared) = (stage.rng.between(0, u64::MAX), "/a".repeat(FILTER_LEVELS - 1));
    ["b", "c"].map(|last| format!("y/{id}{shared}/{last}/#"))
}

async fn run(name: &'static str, role: Role, mut stage: Stage) -> turmoil::Result {
    stage.begin().await;
    let clean = Options::v5(name).user(USER, "any");
    let options = match role {
        Role::Absent | Role::Subscribing => clean.clone().persistent(),
        Role::Stalled => clean.clone().prop(prop::RECEIVE_MAXIMUM, Prop::U16(1)),
        Role::Publishing => clean.clone(),
    };
    while stage.phases.now() == Phase::Faults {
        if let Some(mut client) = Client::connect(name, stage.any_node(), &options, None, &stage).await {
            let how = act(role, &mut client, &mut stage).await;
            let is_done = how.is_ok();
            client.end(how.map(|()| Parting::Polite)).await;
            if is_done {
                break;
            }
        }
        stage.pause(50, 300).await;
    }
    // The session stays until the stores have been compared. A clean start must then release all that it took.
    while !stage.phases.is_absentee_recalled() {
        stage.pause(50, 100).await;
    }
    loop {
        if let Some(client) = Client::connect(name, stage.any_node(), &clean, None, &stage).await {
            client.end(Ok(Parting::Polite)).await;
            stage.finish();
            return Ok(());
        }
        stage.pause(50, 300).await;
    }
}

async fn act(role: Role, client: &mut Client, stage: &mut Stage) -> io::Result<()> {
    match role {
        Role::Absent => {
            let shared = (0..SHARED_TOPICS).map(|topic| format!("$share/own/x/{topic}"));
            subscribe(client, shared.chain([format!("x/{SHARED_TOPICS}")])).await?;
        }
        Role::Subscribing => {
            while stage.phases.now() == Phase::Faults {
                subscribe(client, (0..4).flat_map(|_| deep_filters(stage))).await?;
                client.idle(Duration::from_millis(100)).await?;
            }
        }
        Role::Stalled => {
            subscribe(client, ["x/#".to_owned()].into_iter()).await?;
            while stage.phases.now() == Phase::Faults {
                client.idle(Duration::from_millis(100)).await?;
            }
        }
        Role::Publishing => flood(client, stage).await?,
    }
    Ok(())
}

async fn subscribe(client: &mut Client, filters: impl Iterator<Item = String>) -> io::Result<()> {
    let filters: Vec<String> = filters.collect();
    let filters: Vec<_> = filters.iter().map(|filter| (filter.as_str(), 1)).collect();
    client.send(&mqtt::subscribe(Version::V5, 1, &filters, &Props::default())).await?;
    loop {
        match client.packet(ANSWER_TIMEOUT).await? {
            Some(Packet::SubAck { codes, .. }) => {
                trace(&format!("{USER} got SUBACK {codes:x?}"));
                return Ok(());
            }
            Some(_) => {}
            None => return Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

async fn flood(client: &mut Client, stage: &mut Stage) -> io::Result<()> {
    let (mut in_flight, mut id) = (0, 0);
    while stage.phases.now() == Phase::Faults {
        if in_flight < PUBLISH_WINDOW {
            (in_flight, id) = (in_flight + 1, id + 1);
            let message = Publish {
                topic: format!("x/{}", stage.rng.between(0, SHARED_TOPICS + 1)),
                payload: vec![0; PAYLOAD_BYTES],
                qos: 1,
                retain: false,
                dup: false,
                id,
                props: Props::default(),
            };
            client.send(&mqtt::publish(Version::V5, &message)).await?;
        }
        while client.packet(Duration::from_millis(30)).await?.is_some() {
            in_flight -= 1;
        }
    }
    Ok(())
}
