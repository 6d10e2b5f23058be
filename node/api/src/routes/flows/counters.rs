//! The counters of flows, asked from all nodes.

use std::fmt;
use std::sync::Arc;

use flows::FlowStatus;
use futures::future::join_all;
use server::{Member, Node};
use state::NodeId;

use crate::flows::FlowOnNode;
use crate::inquiry::{Question, ask};
use crate::members::Names;

const FLOWS_PER_QUESTION: usize = 1_000;

/// The counters of some flows.
pub struct Counters {
    /// By the node's name: for each flow in the order in which they were asked for. `None`: it does not run there.
    pub nodes: Vec<(String, Vec<Option<FlowStatus>>)>,
    /// Names of the nodes that did not answer.
    pub unanswered: Vec<String>,
}

impl Counters {
    pub async fn of(node: &Arc<Node>, member: &Member, flows: Vec<String>) -> Self {
        if flows.is_empty() {
            return Self { nodes: Vec::new(), unanswered: Vec::new() };
        }
        let names = Names::new(member);
        let live = names.0.keys().copied();
        let (answers, unanswered) = ask(node, member, live, &Question::Flows { flows }).await;
        let mut nodes: Vec<_> = answers.into_iter().map(|(node, flows)| (names.of(node), flows)).collect();
        nodes.sort_by(|(one, _), (other, _)| one.cmp(other));
        Self { nodes, unanswered: names.of_all(unanswered) }
    }
}

/// The counters of flows on this node.
pub fn here(node: &Node, flows: &[String]) -> Vec<Option<FlowStatus>> {
    flows.iter().map(|flow| node.flows().local_status(flow)).collect()
}

/// How many messages wait on a node's own disk, for all flows; `None`: it does not answer.
pub async fn waiting_on(node: &Arc<Node>, member: &Member, other: NodeId) -> Option<u64> {
    let all = member.broker.state().settings().flows(None, usize::MAX);
    let flows: Vec<String> = all.iter().map(|(name, _)| name.to_string()).collect();
    let mut waiting = 0;
    for flows in flows.chunks(FLOWS_PER_QUESTION) {
        let question = Question::Flows { flows: flows.to_vec() };
        let (mut answers, _) = ask::<Vec<Option<FlowStatus>>>(node, member, [other], &question).await;
        waiting += answers.pop()?.1.iter().flatten().map(|status| status.waiting).sum::<u64>();
    }
    Some(waiting)
}

/// The messages in the node-local buffers of all flows, which are neither replicated nor archived.
pub struct Buffered {
    /// The name of each node that has any, and their number.
    pub nodes: Vec<(String, u64)>,
    /// The nodes that do not answer, or do not run all flows.
    pub unknown: Vec<String>,
}

impl Buffered {
    /// Also asks nodes that the cluster has declared down, as all are once it has retired.
    pub async fn count(node: &Node, member: &Member, nodes: &Names) -> Self {
        let all = member.broker.state().settings().flows(None, usize::MAX);
        let flows: Vec<String> = all.iter().map(|(name, _)| name.to_string()).collect();
        let ids = nodes.ids();
        let counts = join_all(ids.iter().map(|id| Self::count_on(node, member, *id, &flows))).await;
        let mut buffered = Self { nodes: Vec::new(), unknown: Vec::new() };
        for (id, count) in ids.iter().zip(counts) {
            match count {
                None => buffered.unknown.push(nodes.of(*id)),
                Some(0) => {}
                Some(count) => buffered.nodes.push((nodes.of(*id), count)),
            }
        }
        buffered
    }

    async fn count_on(node: &Node, member: &Member, id: NodeId, flows: &[String]) -> Option<u64> {
        let mut count = 0;
        for flows in flows.chunks(FLOWS_PER_QUESTION) {
            let statuses: Vec<Option<FlowStatus>> = if id == node.id() {
                here(node, flows)
            } else {
                let question = Question::Flows { flows: flows.to_vec() };
                serde_json::from_slice(&member.channels.inquire(id, &question).await.ok()?).ok()?
            };
            for status in statuses {
                count += status?.waiting;
            }
        }
        Some(count)
    }

    pub fn total(&self) -> u64 {
        self.nodes.iter().map(|(_, count)| count).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.unknown.is_empty()
    }
}

impl fmt::Display for Buffered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counted = self.nodes.iter().map(|(name, count)| format!("{count} on {name}"));
        let unknown = self.unknown.iter().map(|name| format!("an unknown number on {name}"));
        write!(f, "flows still buffer messages ({})", counted.chain(unknown).collect::<Vec<_>>().join(", "))
    }
}

/// The counters of the first flow that was asked for, on the nodes that run it.
pub fn of_each_node(nodes: Vec<(String, Vec<Option<FlowStatus>>)>) -> Vec<FlowOnNode> {
    let first = |(node, flows): (String, Vec<Option<FlowStatus>>)| {
        Some(FlowOnNode { node, status: flows.into_iter().next()?? })
    };
    nodes.into_iter().filter_map(first).collect()
}

/// The counters of one flow on several nodes together; `None`: there are none. The latest error stands for all.
pub fn sum<'a>(nodes: impl Iterator<Item = &'a FlowStatus>) -> Option<FlowStatus> {
    nodes.cloned().reduce(|sum, node| {
        let last = if node.last_error_at_ms > sum.last_error_at_ms { &node } else { &sum };
        FlowStatus {
            received: sum.received + node.received,
            matched: sum.matched + node.matched,
            sent: sum.sent + node.sent,
            failed: sum.failed + node.failed,
            dropped: sum.dropped + node.dropped,
            waiting: sum.waiting + node.waiting,
            waiting_bytes: sum.waiting_bytes + node.waiting_bytes,
            oldest_ms: sum.oldest_ms.max(node.oldest_ms),
            dead_letters: sum.dead_letters + node.dead_letters,
            last_error: last.last_error.clone(),
            last_error_at_ms: last.last_error_at_ms,
        }
    })
}

#[test]
fn counters_are_added_and_the_latest_error_stays() {
    let status = |sent, oldest_ms, last_error_at_ms| FlowStatus {
        sent,
        oldest_ms,
        last_error: Some(format!("at {last_error_at_ms}")),
        last_error_at_ms,
        ..FlowStatus::default()
    };
    assert_eq!(sum([].iter()), None);
    let all = [status(1, 50, 7), status(2, 90, 9), status(4, 10, 8)];
    assert_eq!(sum(all.iter()), Some(status(7, 90, 9)));
}
