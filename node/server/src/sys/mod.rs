//! `$SYS`: values about the nodes, for subscribers. Each node publishes to its own subscribers. It asks the other nodes
//! only if a subscriber wants their values. Without subscribers, it only samples a few counters for the averages, once
//! an interval.

mod loads;
mod service;
mod values;

use std::sync::Arc;
use std::time::Duration;

use broker::{SysInterest, SysValues};
use parking_lot::Mutex;
use tokio::sync::watch;
use util::env::{self, Instant};

use self::values::{Samples, Totals};
use super::member::Member;
use super::node::Node;

pub(super) use service::server;

/// New subscribers within this time are served together.
const GATHER: Duration = Duration::from_millis(20);

/// The samples for `$SYS`.
#[derive(Debug, Default)]
pub struct Sys {
    samples: Mutex<Samples>,
}

impl Sys {
    fn sample(&self, node: &Node, after: Duration) {
        let Some(counters) = node.mqtt().counters() else { return };
        let mut samples = self.samples.lock();
        for (load, total) in samples.loads.iter_mut().zip(Totals::of(counters).loaded()) {
            load.sample(total, after);
        }
        samples.clients_max = samples.clients_max.max(counters.get(session::Metric::Connections));
        samples.memory_max_bytes = samples.memory_max_bytes.max(node.overload().memory_bytes().0);
    }

    /// This node's values, by topic below `$SYS/broker/`.
    fn values(&self, node: &Node) -> Vec<(String, String)> {
        let (Some(member), Some(counters)) = (node.member(), node.mqtt().counters()) else {
            return Vec::new();
        };
        let samples = *self.samples.lock();
        values::values(node, &member, counters, &samples)
    }
}

/// Sends values to subscribers every `interval`, and to new ones at once, until `stop`.
pub(super) async fn tell(
    node: Arc<Node>,
    member: Arc<Member>,
    interval: Duration,
    mut stop: watch::Receiver<bool>,
) {
    let subscribers = &member.broker.subscriptions.sys;
    subscribers.open();
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut sampled: Instant = env::now();
    loop {
        let is_early = tokio::select! {
            _ = ticks.tick() => {
                let now = env::now();
                node.sys().sample(&node, now.saturating_duration_since(sampled));
                sampled = now;
                false
            }
            () = subscribers.joined() => true,
            _ = stop.wait_for(|stop| *stop) => return,
        };
        if is_early {
            tokio::time::sleep(GATHER).await;
        }
        let interest = subscribers.interest();
        if interest == SysInterest::Nobody {
            continue;
        }
        let own = node.sys().values(&node);
        let mut values = SysValues::new();
        if interest == SysInterest::AllNodes {
            let mut all = service::ask_others(&member).await;
            all.insert(node.info().name.clone(), own.clone());
            values.insert("$SYS/brokers".to_owned(), all.keys().cloned().collect::<Vec<_>>().join(","));
            for (name, said) in all {
                let name = broker::as_level(&name);
                values
                    .extend(said.into_iter().map(|(of, value)| (format!("$SYS/brokers/{name}/{of}"), value)));
            }
        }
        values.extend(own.into_iter().map(|(of, value)| (format!("$SYS/broker/{of}"), value)));
        subscribers.publish(values, member.broker.clock().now_ms());
    }
}
