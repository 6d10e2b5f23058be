//! What has happened to a client lately, on all nodes.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use broker::DropStage;
use broker::events::{ClientEvent, Event, EventKind, THROTTLED};
use server::{Member, Node};

use crate::clients::{ClientEventInfo, DropInfo};
use crate::inquiry::{Question, ask};
use crate::members::{Names, member_of};
use crate::request::Reply;
use crate::tenancy::{Name, View};

/// Most events in an answer, not counting aggregated ones: a client that reconnects in a loop must not hide them.
const EVENTS_MAX: usize = 100;

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Name(client): Name,
) -> Reply<Vec<ClientEventInfo>> {
    let member = member_of(&node)?;
    let live = Names::new(&member).0.into_keys();
    let (answers, _) =
        ask::<Vec<ClientEventInfo>>(&node, &member, live, &Question::ClientEvents { client }).await;
    Ok(view.json(merge(answers.into_iter().map(|(_, events)| events))))
}

/// Merges the answers of the nodes, the newest event first.
fn merge(answers: impl Iterator<Item = Vec<ClientEventInfo>>) -> Vec<ClientEventInfo> {
    let (mut drops, mut events): (Vec<_>, Vec<_>) =
        answers.flatten().partition(|event| event.dropped.is_some() || event.count.is_some());
    events.sort_by_key(|event| Reverse(event.at_ms));
    events.truncate(EVENTS_MAX);
    // Every node reports the drops from replicated queues. One that has restarted has seen fewer.
    drops.sort_by_key(|event| Reverse(event.dropped.as_ref().map(|dropped| dropped.count)));
    let mut reasons = BTreeSet::new();
    drops.retain(|event| {
        event
            .dropped
            .as_ref()
            .is_none_or(|dropped| !dropped.replicated || reasons.insert(dropped.reason.clone()))
    });
    events.extend(drops);
    events.sort_by_key(|event| Reverse(event.at_ms));
    events
}

/// The events on this node.
pub fn here(member: &Member, client: &str) -> Vec<ClientEventInfo> {
    let node = &member.info().name;
    let events = member.broker.observers.events.connections.of(client, EVENTS_MAX).into_iter();
    let events = events.map(|ClientEvent { at_ms, what }| ClientEventInfo {
        at_ms,
        node: node.clone(),
        event: what.name().to_owned(),
        text: what.text(),
        dropped: None,
        count: None,
    });
    let drops = member.broker.node.drops.of_client(client).into_iter().map(|summary| ClientEventInfo {
        at_ms: summary.last_ms,
        node: node.clone(),
        event: "dropped".to_owned(),
        text: summary.text(),
        count: None,
        dropped: Some(DropInfo {
            reason: summary.reason.name().to_owned(),
            count: summary.count,
            replicated: summary.stage == DropStage::Queue,
        }),
    });
    let mut rejections = member.broker.observers.events.rejections();
    // A denied publish is among the drops.
    rejections.retain(|event| {
        event.is_about(client)
            && event.kind != EventKind::Admin
            // Its subject is a flow, a key or the like, which may have the name of a client.
            && !event.action.ends_with("_throttled")
            && (event.kind, &*event.action) != (EventKind::Denial, "publish")
    });
    rejections.sort_by_key(|event| Reverse(event.last_ms));
    events
        .chain(drops)
        .chain(rejections.iter().take(EVENTS_MAX).map(|event| rejection(node, event)))
        .collect()
}

fn rejection(
    node: &str,
    Event { kind, action, address, topics, text, count, last_ms, .. }: &Event,
) -> ClientEventInfo {
    let topics = if topics.is_empty() { String::new() } else { format!(" {}", topics.join(", ")) };
    let (event, text) = match (kind, action.as_str()) {
        (_, "login" | "connect" | "tls") => ("refused", format!("{action} from {address}: {text}")),
        (_, THROTTLED) => (THROTTLED, text.clone()),
        (EventKind::Denial, _) => ("denied", format!("{action}{topics}: {text}")),
        _ => ("rejected", format!("{action}{topics}: {text}")),
    };
    ClientEventInfo {
        at_ms: *last_ms,
        node: node.to_owned(),
        event: event.to_owned(),
        text,
        dropped: None,
        count: Some(*count),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use accounting::{Owner, Requester, Resource};

    use super::*;
    use crate::testing::{Here, call};

    #[tokio::test]
    async fn a_waiting_client_is_shown_as_throttled_but_not_for_a_flow_of_the_same_name() {
        let here = Here::serving().await;
        let _connection = here.connect("camera", "t").await;
        let waits = here.node.member().unwrap().broker.node.waits.clone();
        let camera = Requester::client(Owner::Client("camera".into()), "camera".into());
        let _flow = waits.begin(Resource::FlowEvaluation, &Owner::Flow("camera".into()).into());
        let wait = waits.begin(Resource::StoreRead, &camera);
        while !here.node.events().rejections().iter().any(|event| event.action == THROTTLED) {
            tokio::time::sleep(Duration::from_millis(20)).await;
            here.node.events().sample_waits(&waits);
        }
        let get = async |path: &str| call("GET", format!("/api/v1/clients/{path}")).send(&here).await.1;
        assert_eq!(get("camera").await["throttled"]["resource"], "store_read");
        drop(wait);
        assert!(get("camera").await.get("throttled").is_none());
        let events = get("camera/events").await;
        let names: Vec<_> = events.as_array().unwrap().iter().map(|event| &event["event"]).collect();
        assert_eq!(names, ["throttled", "connected"]);
    }

    fn dropped(at_ms: u64, reason: &str, count: u64, replicated: bool) -> ClientEventInfo {
        let dropped = Some(DropInfo { reason: reason.to_owned(), count, replicated });
        ClientEventInfo { at_ms, dropped, ..ClientEventInfo::default() }
    }

    #[test]
    fn replicated_drops_appear_once_and_reconnects_do_not_displace_them() {
        let restarted = vec![dropped(5, "queue_full", 2, true), dropped(3, "denied", 1, false)];
        let complete = vec![dropped(4, "queue_full", 7, true), dropped(2, "denied", 1, false)];
        let reconnects = vec![ClientEventInfo { at_ms: 9, ..ClientEventInfo::default() }; 2 * EVENTS_MAX];
        let merged = merge([restarted, complete, reconnects].into_iter());
        assert_eq!(
            merged[EVENTS_MAX..],
            [
                dropped(4, "queue_full", 7, true),
                dropped(3, "denied", 1, false),
                dropped(2, "denied", 1, false)
            ]
        );
    }
}
