//! The last connects and disconnects on this node. They are routine and frequent, so they are formatted only on demand.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use mqtt::{ReasonCode, Version};
use parking_lot::Mutex;
use session::{Cause, Conn, Ended};
use util::env;

use crate::tenants::Departed;

/// How many events a node remembers.
const EVENTS_MAX: usize = 2_000;
/// How long the client ids of remembered events may be in all, bytes.
const IDS_MAX_BYTES: usize = 2 << 20;

/// An event of a client.
#[derive(Clone, Debug)]
pub struct ClientEvent {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    pub what: Happened,
}

#[derive(Clone, Debug)]
pub enum Happened {
    Connected {
        address: Option<SocketAddr>,
        listener: &'static str,
        version: Version,
        resumed: bool,
    },
    /// The connection has ended. `closed_for`: the reason for which this node closed it, if it did.
    Ended {
        why: Ended,
        closed_for: Option<ReasonCode>,
    },
}

impl Happened {
    /// A word for programs.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Connected { .. } => "connected",
            Self::Ended { why: Ended::Closed(Cause::TakenOver), .. } => "taken_over",
            Self::Ended { .. } => "disconnected",
        }
    }

    /// For people.
    pub fn text(&self) -> String {
        let from = |address: &Option<SocketAddr>| address.map(|at| format!(" from {at}")).unwrap_or_default();
        match self {
            Self::Connected { address, listener, version, resumed } => {
                let version = match version {
                    Version::V31 => "3.1",
                    Version::V311 => "3.1.1",
                    Version::V5 => "5.0",
                };
                let session = if *resumed { "session resumed" } else { "new session" };
                format!("MQTT {version}{} over {listener}; {session}", from(address))
            }
            Self::Ended { why, closed_for } => {
                let what = match why {
                    Ended::Disconnect { .. } => return "the client sent DISCONNECT".to_owned(),
                    Ended::Closed(Cause::TakenOver) => {
                        return "session taken over by another connection".to_owned();
                    }
                    Ended::Closed(Cause::Server) => "this node closed the connection",
                    Ended::Closed(Cause::Lost) if closed_for.is_some() => {
                        "this node closed the connection after a client error"
                    }
                    Ended::Closed(Cause::Lost) => "the connection was lost",
                };
                closed_for.map_or_else(|| what.to_owned(), |reason| format!("{what}: {}", reason.name()))
            }
        }
    }
}

/// The newest events.
#[derive(Default)]
struct Events {
    events: VecDeque<(Arc<str>, ClientEvent)>,
    ids_bytes: usize,
}

impl Events {
    fn add(&mut self, client: Arc<str>, event: ClientEvent) {
        self.ids_bytes += client.len();
        self.events.push_back((client, event));
        while self.events.len() > EVENTS_MAX || self.ids_bytes > IDS_MAX_BYTES {
            let Some((oldest, _)) = self.events.pop_front() else { return };
            self.ids_bytes -= oldest.len();
        }
    }

    fn of(&self, client: &str) -> impl Iterator<Item = ClientEvent> {
        self.events.iter().rev().filter(move |(id, _)| **id == *client).map(|(_, event)| event.clone())
    }
}

/// The events of this node's clients.
#[derive(Default)]
pub struct ConnectionHistory {
    events: Mutex<Events>,
}

impl ConnectionHistory {
    pub(crate) fn connected(&self, conn: &Conn) {
        self.add(
            conn,
            Happened::Connected {
                address: conn.address(),
                listener: conn.listener(),
                version: conn.version(),
                resumed: conn.is_resumed(),
            },
        );
    }

    pub(crate) fn ended(&self, conn: &Conn, why: Ended) {
        self.add(conn, Happened::Ended { why, closed_for: conn.closed_for() });
    }

    fn add(&self, conn: &Conn, what: Happened) {
        if let Some((client, _)) = conn.claim() {
            self.events.lock().add(client.clone(), ClientEvent { at_ms: env::wall_ms(), what });
        }
    }

    pub(super) fn forget(&self, departed: &Departed) {
        let Events { events, ids_bytes } = &mut *self.events.lock();
        events.retain(|(client, _)| !departed.owns(client));
        *ids_bytes = events.iter().map(|(client, _)| client.len()).sum();
    }

    /// The last events of a client, the newest first.
    pub fn of(&self, client: &str, max: usize) -> Vec<ClientEvent> {
        self.events.lock().of(client).take(max).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_events_are_kept_in_bounded_memory() {
        let (mut events, what) =
            (Events::default(), Happened::Ended { why: Ended::Closed(Cause::Lost), closed_for: None });
        for (client, kept) in [("a".to_owned(), EVENTS_MAX), ("b".repeat(IDS_MAX_BYTES / 4), 4)] {
            let client: Arc<str> = client.into();
            for at_ms in 0..=EVENTS_MAX as u64 {
                events.add(client.clone(), ClientEvent { at_ms, what: what.clone() });
            }
            assert_eq!(events.events.len(), kept);
            assert_eq!(events.of(&client).next().map(|event| event.at_ms), Some(EVENTS_MAX as u64));
        }
    }
}
