//! The measurements, and the files that keep them between runs of the report.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::report::quantile;

/// Which node is killed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Role {
    #[default]
    Leader,
    Follower,
    /// The node with the clients: each node in turn, leader or not.
    Owner,
}

impl Role {
    pub const ALL: [Role; 3] = [Role::Leader, Role::Follower, Role::Owner];
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Owner => "owner",
        })
    }
}

/// A time that is measured at each kill, milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Figure {
    /// The longest wait for a PUBACK on a live node, the message for a persistent session whose owner is alive.
    Durable,
    /// The same, for a clean session on a live node.
    Direct,
    /// The same, for a persistent session whose owner has died.
    DurableDead,
    /// The same, for a clean session of the dead node.
    DirectDead,
    /// The longest wait for a SUBACK on a live node.
    SubAck,
    /// The longest wait for the PUBACK of a retained message.
    Retained,
    /// From the kill until a client of the dead node gets a CONNACK from another node.
    Back,
    /// From the kill until that client has received all unacknowledged messages again.
    Queue,
    /// From the kill until the will of a client of the dead node arrives.
    Will,
    /// From CONNECT to CONNACK when the session is connected to another live node.
    Takeover,
    /// `Durable`, `Direct`, `SubAck` and `Retained` before the kill.
    DurableBefore,
    DirectBefore,
    SubAckBefore,
    RetainedBefore,
}

impl Figure {
    pub const ALL: [Figure; 14] = [
        Figure::Durable,
        Figure::Direct,
        Figure::DurableDead,
        Figure::DirectDead,
        Figure::SubAck,
        Figure::Retained,
        Figure::Back,
        Figure::Queue,
        Figure::Will,
        Figure::Takeover,
        Figure::DurableBefore,
        Figure::DirectBefore,
        Figure::SubAckBefore,
        Figure::RetainedBefore,
    ];
}

/// All measurements for one role.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    pub role: Role,
    pub kills: usize,
    /// How many of the killed nodes were leaders.
    pub leaders: usize,
    pub(super) samples: BTreeMap<Figure, Vec<Duration>>,
    /// Wills that were not sent.
    pub wills_missing: u64,
    /// Wills that arrived more than once.
    pub wills_twice: u64,
    /// Queues that were delivered again with other messages, other packet ids or in another order.
    pub queues_wrong: u64,
    /// Errors and lost connections of clients on live nodes.
    pub errors: u64,
    /// Counters of the checked load.
    pub load: BTreeMap<String, u64>,
}

/// The counters that are taken from the report of the checked load.
const LOAD: [&str; 13] = [
    "/published",
    "/acknowledged",
    "/delivered",
    "/repeated_qos1",
    "/violations/lost",
    "/violations/duplicated",
    "/violations/reordered",
    "/violations/stale_dup",
    "/violations/unknown",
    "/violations/stale_retained",
    "/violations/session_lost",
    "/undecided",
    "/reconnect/p99_ms",
];

impl Figures {
    pub fn add(&mut self, figure: Figure, took: Duration) {
        self.samples.entry(figure).or_default().push(took);
    }

    pub fn count(&self, figure: Figure) -> usize {
        self.samples.get(&figure).map_or(0, Vec::len)
    }

    /// In milliseconds; 0 without samples.
    pub fn quantile(&self, figure: Figure, share: f64) -> f64 {
        self.samples.get(&figure).map_or(0.0, |samples| quantile(samples, share).as_secs_f64() * 1000.0)
    }

    /// Takes the counters from the report of the checked load.
    pub fn checked(&mut self, report: &Value) {
        for pointer in LOAD {
            let count = report.pointer(pointer).and_then(Value::as_u64).unwrap_or(0);
            self.load.insert(pointer.trim_start_matches('/').to_owned(), count);
        }
    }

    /// A counter of the checked load.
    pub fn of_load(&self, name: &str) -> u64 {
        self.load.get(name).copied().unwrap_or(0)
    }

    /// The number of violations.
    pub fn wrong(&self) -> u64 {
        let violations = self.load.iter().filter(|(name, _)| name.starts_with("violations/"));
        violations.map(|(_, count)| count).sum::<u64>()
            + self.of_load("undecided")
            + self.wills_missing
            + self.wills_twice
            + self.queues_wrong
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn figures_round_trip_through_json() {
        let mut figures = Figures { role: Role::Owner, ..Figures::default() };
        (1..=100).for_each(|ms| figures.add(Figure::Will, Duration::from_millis(ms)));
        figures.checked(&json!({"acknowledged": 5, "violations": {"lost": 2}}));
        figures.wills_twice = 1;
        assert_eq!((figures.quantile(Figure::Will, 0.99), figures.quantile(Figure::Will, 0.5)), (99.0, 50.0));
        assert_eq!((figures.wrong(), figures.of_load("acknowledged")), (3, 5));
        assert_eq!(serde_json::from_str(&json!(figures).to_string()).ok(), Some(figures));
    }
}
