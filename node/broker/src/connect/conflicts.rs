//! Finds clients that disconnect each other because they use the same client id.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use session::Conn;
use tokio::sync::mpsc;
use util::env::{self, Instant};

/// Takeovers are counted for this long, then all counts start again.
const WINDOW: Duration = Duration::from_secs(300);
/// Takeovers of one client id within that time that make a conflict. With fewer, a client may have come back
/// before its old connection was known to be dead.
const TAKEOVERS_MIN: u32 = 3;
/// Client ids that are counted. Further ones are ignored.
const CLIENTS_MAX: usize = 10_000;
/// Conflicts that are reported within that time.
const REPORTS_MAX: u32 = 20;

/// A client id that connections take over from each other.
#[derive(Debug)]
pub struct ClientIdConflict {
    pub client: Arc<str>,
    /// The address of the connection that has just lost it.
    pub address: Option<SocketAddr>,
}

#[derive(Default)]
struct Window {
    began: Option<Instant>,
    takeovers: HashMap<Arc<str>, u32>,
    reported: u32,
}

impl Window {
    /// Counts a takeover. Returns whether to report it: once for each client id.
    fn count(&mut self, client: &Arc<str>, now: Instant) -> bool {
        if self.began.is_none_or(|began| now.duration_since(began) >= WINDOW) {
            *self = Self { began: Some(now), ..Self::default() };
        }
        if self.takeovers.len() >= CLIENTS_MAX && !self.takeovers.contains_key(client) {
            return false;
        }
        let takeovers = self.takeovers.entry(client.clone()).or_default();
        *takeovers += 1;
        let is_reported = *takeovers == TAKEOVERS_MIN && self.reported < REPORTS_MAX;
        self.reported += u32::from(is_reported);
        is_reported
    }
}

/// The conflicts that this node has seen.
pub struct ClientIdConflicts {
    window: Mutex<Window>,
    sender: mpsc::Sender<ClientIdConflict>,
    receiver: Mutex<Option<mpsc::Receiver<ClientIdConflict>>>,
}

impl Default for ClientIdConflicts {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(REPORTS_MAX as usize);
        Self { window: Mutex::default(), sender, receiver: Mutex::new(Some(receiver)) }
    }
}

impl ClientIdConflicts {
    /// Conflicts between connections of this node and others. Only the first call returns the receiver.
    pub fn take_receiver(&self) -> Option<mpsc::Receiver<ClientIdConflict>> {
        self.receiver.lock().take()
    }

    /// Called when another connection has taken over the client id.
    pub(super) fn lost(&self, conn: &Conn) {
        let Some((client, _)) = conn.claim() else { return };
        if self.window.lock().count(client, env::now()) {
            // Nobody may be listening.
            let _ =
                self.sender.try_send(ClientIdConflict { client: client.clone(), address: conn.address() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_id_is_reported_once_in_a_while() {
        let (mut window, began) = (Window::default(), env::now());
        let (a, b): (Arc<str>, Arc<str>) = ("a".into(), "b".into());
        let reported =
            |window: &mut Window, client, now| (0..10).filter(|_| window.count(client, now)).count();
        assert!(!window.count(&b, began) && !window.count(&b, began), "it may have come back");
        assert_eq!(reported(&mut window, &a, began), 1);
        assert_eq!(reported(&mut window, &a, began + WINDOW / 2), 0);
        assert_eq!(reported(&mut window, &a, began + WINDOW), 1);
        assert!(!window.count(&b, began + WINDOW), "old takeovers do not count");
    }

    #[test]
    fn counts_and_reports_are_bounded() {
        let (mut window, now) = (Window::default(), env::now());
        let mut reported = 0;
        for n in 0..2 * CLIENTS_MAX {
            let client: Arc<str> = n.to_string().into();
            reported += (0..TAKEOVERS_MIN).filter(|_| window.count(&client, now)).count();
        }
        assert_eq!((reported, window.takeovers.len()), (REPORTS_MAX as usize, CLIENTS_MAX));
    }
}
