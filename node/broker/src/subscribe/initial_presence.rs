//! The current presence that a clean session gets when it subscribes.
//!
//! It cannot be read when SUBSCRIBE arrives. This node may lag behind a claim whose client has its CONNACK already. And
//! the state publishes changes only once it has the route, so a change before that would never correct the answer.

use crate::deliver::retained;
use std::sync::Arc;

use session::Conn;
use state::Replay;

use super::Subscriptions;
use crate::index::{IndexLock, RouteWait};
use crate::log::{Log, Proposal};

/// The filters of one request that still have to get their first message.
#[derive(Default)]
pub(crate) struct InitialPresence(Vec<(Box<str>, Replay)>);

impl InitialPresence {
    pub(crate) fn push(&mut self, filter: &str, replay: Replay) {
        self.0.push((filter.into(), replay));
    }

    /// Sends the messages once this node has applied everything that is committed now, and the routes that it has
    /// proposed. `wait` is held until then.
    pub(crate) fn send(self, subscriptions: &Arc<Subscriptions>, conn: &Arc<Conn>, wait: &Arc<RouteWait>) {
        if self.0.is_empty() {
            return;
        }
        wait.hold();
        let (owner, conn, wait) = (subscriptions.clone(), conn.clone(), wait.clone());
        subscriptions.node.log.submit(Proposal::of_node(Log::no_op()), move |result| {
            // Otherwise the epoch has ended, and the connection with it.
            if result.is_ok() {
                self.start_replays(&owner.index, &conn);
                retained::resume(&owner.node, &conn);
                wait.release();
            }
        });
    }

    fn start_replays(self, index: &IndexLock, conn: &Arc<Conn>) {
        let index = index.read();
        for (filter, replay) in self.0 {
            // The client may have unsubscribed without waiting for SUBACK.
            if index.filters(conn.id()).is_some_and(|filters| filters.contains(&filter)) {
                conn.retained().set_replay(&filter, Some(replay));
            }
        }
    }
}
