//! The recent history of work queues, streams and flows.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use server::{Member, Node, TrendSample};

use crate::history::{Trend, TrendPoint};
use crate::inquiry::{Question, ask};
use crate::members::{Names, member_of};
use crate::request::Reply;
use crate::routes::{queues, streams};
use crate::tenancy::Name;

/// Blocks.
pub fn record(node: &Node, at_ms: u64) {
    let Some(member) = node.member() else { return };
    let mut samples = Vec::new();
    for queue in queues::all(&member) {
        samples.push((
            format!("queue {}", queue.name),
            [queue.enqueued, queue.acknowledged, queue.jobs, queue.dead_letters],
        ));
    }
    let all = member.broker.state().streams().clone();
    for stream in all.iter().map(|(name, stream)| streams::info(&member, name, stream)) {
        samples.push((format!("stream {}", stream.name), [stream.next_offset, stream.messages, 0, 0]));
    }
    for (name, flow) in node.flows().statuses() {
        samples.push((format!("flow {name}"), [flow.received, flow.sent, flow.waiting, 0]));
    }
    let keyed = samples.into_iter().filter_map(|(series, values)| Some((key_of(&member, &series)?, values)));
    node.trends().record(at_ms, keyed.collect());
}

/// This node's samples of a series.
pub fn here(node: &Node, member: &Member, series: &str) -> Vec<TrendSample> {
    key_of(member, series).map(|key| node.trends().of(&key)).unwrap_or_default()
}

/// Adds the ID of the series' queue, stream or flow, which a namesake can replace between two samples. `None`: it is gone.
fn key_of(member: &Member, series: &str) -> Option<String> {
    let state = member.broker.state();
    let id = match series.split_once(' ')? {
        ("queue", name) => state.work_queues().get(name)?.feed,
        ("stream", name) => state.streams().get(name)?.feed,
        ("flow", name) => state.settings().flow(name)?.id,
        _ => return None,
    };
    Some(format!("{series} {id}"))
}

pub async fn of_queue(State(node): State<Arc<Node>>, Name(name): Name) -> Reply<Trend> {
    merge(&node, format!("queue {name}"), &["enqueued", "acknowledged", "jobs", "dead_letters"], true).await
}

pub async fn of_stream(State(node): State<Arc<Node>>, Name(name): Name) -> Reply<Trend> {
    merge(&node, format!("stream {name}"), &["next_offset", "messages"], true).await
}

pub async fn of_flow(State(node): State<Arc<Node>>, Name(name): Name) -> Reply<Trend> {
    merge(&node, format!("flow {name}"), &["received", "sent", "waiting"], false).await
}

async fn merge(node: &Arc<Node>, series: String, fields: &[&str], is_replicated: bool) -> Reply<Trend> {
    let member = member_of(node)?;
    let names = Names::new(&member);
    let (mut answers, failed) =
        ask::<Vec<TrendSample>>(node, &member, names.ids(), &Question::Trend { series }).await;
    answers.sort_by_key(|(id, _)| names.of(*id));
    let mut merged = BTreeMap::<u64, ([u64; 4], Vec<String>)>::new();
    for (id, samples) in answers {
        for (at_ms, values) in samples {
            let (total, nodes) = merged.entry(at_ms).or_default();
            if is_replicated {
                // The counters come first, so this is the sample of the node that was furthest ahead.
                *total = values.max(*total);
            } else {
                *total = std::array::from_fn(|index| total[index] + values[index]);
                nodes.push(names.of(id));
            }
        }
    }
    let samples = merged.into_iter().map(|(at_ms, (values, nodes))| TrendPoint {
        at_ms,
        values: fields.iter().map(ToString::to_string).zip(values).collect(),
        nodes,
    });
    Ok(Json(Trend { samples: samples.collect(), unanswered: names.of_all(failed) }))
}
