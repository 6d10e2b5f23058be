//! Reports a bridge's backlog to the remote broker. A report bypasses the queue, behind which it would be stale.

use std::ops::Add;
use std::sync::Arc;
use std::time::Duration;

use connectors::{Connector, Item, Target};
use futures::future::pending;
use sql::{Row, Value};
use tokio::sync::watch;
use util::env;

use crate::flow::Flow;
use crate::plan::Plan;
use crate::{Amount, BadFlow, Cluster, Definition};

const INTERVAL: Duration = Duration::from_secs(5);
/// An unchanged report is repeated, so that its age reveals an outage. The next tick after this is at 55 s, just before the
/// connection would need a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(51);

/// A flow's queue in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub waiting: Amount,
    pub dead_letters: u64,
    /// For lack of room, since the flow was added.
    pub dropped: u64,
}

impl Add for Backlog {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let waiting = Amount {
            messages: self.waiting.messages + other.waiting.messages,
            bytes: self.waiting.bytes + other.waiting.bytes,
            oldest_at_ms: self.waiting.oldest_at_ms.into_iter().chain(other.waiting.oldest_at_ms).min(),
        };
        Self {
            waiting,
            dead_letters: self.dead_letters + other.dead_letters,
            dropped: self.dropped + other.dropped,
        }
    }
}

/// The flow's target, with the options for reports. It has the same client ID, and so shares the connection.
pub(crate) fn target(definition: &Definition, flow: &str) -> Result<Option<Box<dyn Connector>>, BadFlow> {
    let Some(topic) = &definition.status_topic else { return Ok(None) };
    let mut target = Target { url: definition.to.clone(), options: definition.with.clone() };
    if !matches!(target.scheme(), "mqtt" | "mqtts" | "ws" | "wss") {
        return Err(BadFlow::new("status_topic", "requires an MQTT broker as the target"));
    }
    target.options.retain(|name, _| !matches!(&**name, "prefix" | "payload" | "qos" | "origin"));
    target.options.extend([("topic".to_owned(), topic.clone()), ("retain".to_owned(), "true".to_owned())]);
    connectors::connector(&target, flow, Some(&[]))
        .map(Some)
        .map_err(|error| BadFlow::new("status_topic", error.what))
}

/// Runs until the flow ends.
pub(crate) async fn run(flow: Arc<Flow>, mut plans: watch::Receiver<Arc<Plan>>, cluster: Arc<dyn Cluster>) {
    loop {
        let plan = plans.borrow_and_update().clone();
        tokio::select! {
            biased;
            changed = plans.changed() => if changed.is_err() { return },
            () = report(&flow, &plan, &*cluster) => {}
        }
    }
}

async fn report(flow: &Flow, plan: &Plan, cluster: &dyn Cluster) {
    let Some(target) = plan.checked().and_then(|checked| checked.status_target.as_ref()) else {
        return pending().await;
    };
    let (mut ticks, mut action, mut last) = (env::ticks(INTERVAL), None, None);
    loop {
        ticks.tick().await;
        // The report would replace that of the real site.
        if plan.sending().is_none() && cluster.is_drill() {
            continue;
        }
        let Some(backlog) = cluster.backlog_if_reader(&flow.name) else {
            // The reader may need this client ID.
            (action, last) = (None, None);
            continue;
        };
        if last.is_some_and(|(reported, at)| reported == backlog && env::now() < at + HEARTBEAT) {
            continue;
        }
        let began = env::now();
        let items = [item(backlog, plan.sending().is_none())];
        let report = action.get_or_insert_with(|| target.open(&plan.context)).deliver(&items).await;
        match report.error().or_else(|| Some(report.rejected().next()?.1)) {
            Some(why) => flow.counters.trouble(why),
            None => last = Some((backlog, began)),
        }
    }
}

fn item(Backlog { waiting, dead_letters, dropped }: Backlog, is_paused: bool) -> Item {
    let now_ms = env::wall_ms();
    let numbers = [
        ("time", now_ms),
        ("waiting", waiting.messages),
        ("waiting_bytes", waiting.bytes),
        ("oldest_ms", waiting.oldest_at_ms.map_or(0, |at_ms| now_ms.saturating_sub(at_ms))),
        ("dropped", dropped),
        ("dead_letters", dead_letters),
    ];
    let columns = numbers.into_iter().map(|(name, number)| (name.into(), Value::Int(number.into())));
    let row = Row(columns.chain([("paused".into(), Value::Bool(is_paused))]).collect());
    Item { id: format!("status-{now_ms}").into(), at_ms: now_ms, row, ..Item::default() }
}
