//! The current presence that a clean session gets when it subscribes.
//!
//! It cannot be read when SUBSCRIBE arrives. This node may lag behind a claim whose client has its CONNACK already. And
//! the state publishes changes only once it has the route, so a change before that would never correct the answer.

use std::sync::Arc;

use session::Conn;
use state::{Command, Replay};

use super::Broker;
use super::local::RouteWait;

/// The filters of one request that still have to get their first message.
#[derive(Default)]
pub(super) struct InitialPresence(Vec<(Box<str>, Replay)>);

impl InitialPresence {
    pub(super) fn push(&mut self, filter: &str, replay: Replay) {
        self.0.push((filter.into(), replay));
    }

    /// Sends the messages once this node has applied everything that is committed now, and the routes that it has
    /// proposed. `wait` is held until then.
    pub(super) fn send(self, broker: &Arc<Broker>, conn: &Arc<Conn>, wait: &Arc<RouteWait>) {
        if self.0.is_empty() {
            return;
        }
        wait.hold();
        let (applier, conn, wait) = (broker.clone(), conn.clone(), wait.clone());
        let no_op = Command::Sweep { clients: Vec::new(), routes: Vec::new() };
        broker.propose(
            no_op,
            Box::new(move |result| {
                // Otherwise the epoch has ended, and the connection with it.
                if result.is_ok() {
                    self.start_replays(&applier, &conn);
                    applier.continue_retained(&conn);
                    wait.release();
                }
            }),
        );
    }

    fn start_replays(self, broker: &Broker, conn: &Arc<Conn>) {
        let local = broker.local.read();
        for (filter, replay) in self.0 {
            // The client may have unsubscribed without waiting for SUBACK.
            if local.filters(conn.id()).is_some_and(|filters| filters.contains(&filter)) {
                conn.retained().set_replay(&filter, Some(replay));
            }
        }
    }
}
