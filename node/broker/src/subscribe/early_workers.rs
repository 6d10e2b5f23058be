//! Workers that subscribed to `$queue/NAME` before that named a work queue, and so joined `$share/$queue/NAME`.
//!
//! Each node periodically compares its clients' subscriptions with the queues. Unlike a reaction to the declaration, that
//! also covers a SUBSCRIBE that races with it, a session that was offline, and a conversion that a failure interrupted.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mqtt::{QoS, ReasonCode};
use session::{Cause, Conn, Reason, SubscribeItem};
use state::{Added, QUEUE_PREFIX, StoredOptions, Subscription, flow_of_queue, local_to_sink};
use tokio::sync::oneshot;
use util::env;

use super::Subscriptions;
use crate::topics::shared_form;

const SCAN_INTERVAL: Duration = Duration::from_millis(250);
/// Members of one shared subscription that a scan converts or disconnects, of each kind of session.
const MEMBERS_PER_SCAN: usize = 256;

/// The background task that turns early workers into workers.
pub(crate) struct EarlyWorkers(pub Arc<Subscriptions>);

impl EarlyWorkers {
    /// Never returns.
    pub(crate) async fn run(self) {
        let (node, mut ticks) = (&self.0.node, env::ticks(SCAN_INTERVAL));
        loop {
            ticks.tick().await;
            if node.clients.is_empty() || !node.may_acknowledge() {
                continue;
            }
            for filter in self.worker_filters() {
                let shared = shared_form(&filter);
                self.disconnect_clean(&filter, &shared);
                let members = self.persistent_members(&shared);
                join_all(members.iter().map(|(conn, old)| self.convert(conn, &filter, old))).await;
            }
        }
    }

    /// Every `$queue/…` filter that names a queue.
    fn worker_filters(&self) -> Vec<String> {
        let (state, mut filters) = (self.0.node.state(), Vec::new());
        for (name, queue) in state.work_queues().iter().filter(|(name, _)| flow_of_queue(name).is_none()) {
            filters.push(format!("{QUEUE_PREFIX}{name}"));
            let local = queue.config.filters.iter().map(|own| local_to_sink(name, own));
            filters.extend(local.map(|own| format!("{QUEUE_PREFIX}{name}/{own}")));
        }
        filters
    }

    /// A clean session subscribes again when it reconnects.
    fn disconnect_clean(&self, filter: &str, shared: &str) {
        let conns: Vec<Arc<Conn>> = {
            let index = self.0.index.read();
            let Some(members) = index.members(shared) else { return };
            let early = members.subscribers.iter().filter(|member| member.options.flags.is_queue_alias());
            early.take(MEMBERS_PER_SCAN).map(|member| member.conn.clone()).collect()
        };
        conns.iter().for_each(|conn| disconnect(conn, filter, "subscribe again"));
    }

    /// The early workers with a persistent session on this node. They stay members until the backlog of the shared
    /// subscription has drained, because it is discarded when the last one leaves.
    fn persistent_members(&self, shared: &str) -> Vec<(Arc<Conn>, Subscription)> {
        let node = &self.0.node;
        let members = {
            let state = node.state();
            if state.shared().has_backlog(shared) {
                return Vec::new();
            }
            state.shared().aliased_members(shared, node.me, MEMBERS_PER_SCAN)
        };
        let connected =
            members.into_iter().filter_map(|(client, old)| Some((node.clients.get(&client)?, old)));
        connected.filter(|(conn, _)| conn.is_persistent() && !conn.is_closing()).collect()
    }

    /// Replaces the shared subscription `old` with `filter`: a client does not subscribe again while its session is
    /// present. The removal comes last, so a later scan finishes an interrupted conversion.
    async fn convert(&self, conn: &Arc<Conn>, filter: &str, old: &Subscription) -> Option<()> {
        let qos = old.options.qos.min(QoS::AtLeastOnce);
        let mut options = StoredOptions { qos, ..old.options };
        options.flags.set_queue_alias(false);
        let is_subscribed = self.0.node.state().sessions().is_subscribed(conn.client(), filter);
        let (added, why) = if is_subscribed {
            (Added::Replaced, String::new())
        } else if let Some(why) = self.refusal(conn, filter, options) {
            (Added::Refused, why)
        } else {
            let worker = Subscription { filter: filter.into(), options, id: old.id };
            (self.subscribe(conn, worker).await?, "too many subscriptions".to_owned())
        };
        let existed = self.unsubscribe(conn, &old.filter).await?;
        match added {
            Added::Refused => disconnect(conn, filter, &format!("the subscription was removed: {why}")),
            // The client unsubscribed meanwhile.
            Added::New if !existed && !options.flags.maker().is_renewed() => {
                self.unsubscribe(conn, filter).await?;
            }
            Added::New | Added::Replaced => {}
        }
        Some(())
    }

    /// Why a SUBSCRIBE to `filter` would be refused.
    fn refusal(&self, conn: &Conn, filter: &str, options: StoredOptions) -> Option<String> {
        let (codes, reason) =
            self.0.authorize(conn, &[SubscribeItem { filter, options, stream_offset: None }]);
        codes
            .into_iter()
            .find(|code| code.is_error())
            .map(|code| reason.unwrap_or_else(|| code.name().to_owned()))
    }

    /// `None`: the connection has lost its session.
    async fn subscribe(&self, conn: &Arc<Conn>, subscription: Subscription) -> Option<Added> {
        let (sender, added) = oneshot::channel();
        let done = move |_, added: Vec<Added>| _ = sender.send(added);
        self.0.subscribe_persistent(conn, vec![subscription], None, Box::new(done));
        added.await.ok()?.pop()
    }

    /// Returns whether the subscription existed. `None`: the connection has lost its session.
    async fn unsubscribe(&self, conn: &Arc<Conn>, filter: &str) -> Option<bool> {
        let (sender, existed) = oneshot::channel();
        let done = move |existed: Vec<bool>| _ = sender.send(existed);
        self.0.unsubscribe_persistent(conn, vec![filter.into()], Box::new(done));
        existed.await.ok()?.pop()
    }
}

fn disconnect(conn: &Arc<Conn>, filter: &str, consequence: &str) {
    let why = format!("{filter} now names a work queue; {consequence}");
    conn.close(Cause::Server, Reason::new(ReasonCode::AdministrativeAction, &why));
}
