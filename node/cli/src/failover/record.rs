//! The shared record of a run's clients.

use std::time::Duration;

use super::availability::Gap;
use super::connection::Clock;
use super::history::{History, StreamId};

pub struct Record {
    pub history: History,
    clock: Clock,
    /// Acknowledgements from any node.
    pub any: Gap,
    /// Acknowledgements to the clients that stay with one node, by node.
    pub nodes: Vec<NodeRecord>,
    /// How long clients took to reconnect to any node.
    pub reconnects: Vec<Duration>,
    /// Acknowledgements to each publisher that may change nodes.
    pub roaming: Vec<Gap>,
}

#[derive(Clone, Copy, Default)]
pub struct NodeRecord {
    pub acked: u64,
    pub gap: Gap,
    /// Connections to it that broke.
    pub broken: u64,
}

impl Record {
    pub fn new(nodes: usize) -> Self {
        Record {
            history: History::default(),
            clock: Clock::start(),
            any: Gap::default(),
            nodes: vec![NodeRecord::default(); nodes],
            reconnects: Vec::new(),
            roaming: Vec::new(),
        }
    }

    /// The time since the start.
    pub fn now(&self) -> Duration {
        self.clock.now()
    }

    /// Connections that broke.
    pub fn broken(&self) -> u64 {
        self.nodes.iter().map(|node| node.broken).sum()
    }

    /// A client that lost its connection at `lost_at` has reconnected.
    pub fn reconnected(&mut self, lost_at: Duration) {
        let took = self.now().saturating_sub(lost_at);
        self.reconnects.push(took);
    }

    /// Records an acknowledgement to a publisher.
    pub fn acked(&mut self, stream: StreamId, number: u32, home: Home) {
        let now = self.now();
        self.history.acked(stream, number);
        self.any.event(now);
        match home {
            Home::Node(node) => {
                self.nodes[node].acked += 1;
                self.nodes[node].gap.event(now);
            }
            Home::Roaming(client) => self.roaming[client].event(now),
        }
    }
}

/// What a publisher's acknowledgements measure: the availability of its node, or of the cluster to a roaming client.
#[derive(Clone, Copy)]
pub enum Home {
    Node(usize),
    /// An index of [`Record::roaming`].
    Roaming(usize),
}
