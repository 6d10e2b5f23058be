//! Suspends the persistent members of shared subscriptions that the ACL denies, and reinstates them.
//!
//! The state assigns messages without knowing the ACL. A denied member always has room, so it would drain its group's
//! backlog and refuse each message until that is dropped. Unsubscribing it would be permanent, and would discard the
//! backlog if it is the last member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use session::Conn;
use state::{Command, Subscription};
use tokio::sync::Notify;
use util::env;

use crate::access::Acl;
use crate::log::{Proposal, Sponsor};
use crate::node::LocalNode;

/// Clients that are reviewed before the task waits for its proposals.
const REVIEWED_AT_ONCE: usize = 64;
/// How often all are reviewed although nothing has changed, which forgets those that have disconnected.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Suspensions {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    /// Clients with a suspended subscription that the task has not seen yet.
    added: Mutex<BTreeSet<Arc<str>>>,
    has_added: Notify,
}

impl Suspensions {
    pub(super) fn new(node: &Arc<LocalNode>, acl: &Arc<Acl>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            acl: acl.clone(),
            added: Mutex::default(),
            has_added: Notify::new(),
        })
    }

    /// A message of the shared subscription was denied. Call this before it is refused: the state returns it to the
    /// group's queue only if the member is suspended by then. Returns whether it will be.
    pub(super) fn denied(self: &Arc<Self>, conn: &Conn, filter: &str) -> bool {
        let Some((client, incarnation)) = conn.claim() else { return false };
        let subscription = self.node.state().sessions().subscription(client, filter);
        let Some(member) = subscription else { return false };
        if member.options.flags.is_suspended() {
            return true;
        }
        let is_denied = self.is_denied(conn, &member);
        if is_denied {
            let (this, client, filter) = (self.clone(), client.clone(), member.filter);
            let command =
                Command::SuspendMember { client: client.clone(), incarnation, filter, suspend: true };
            self.node.log.submit(Proposal::of_node(command), move |_| this.watch(client));
        }
        is_denied
    }

    /// A session has a new connection, whose credentials or ACL may differ.
    pub(crate) fn resume(&self, conn: &Conn) {
        if let Some((client, _)) = conn.claim().filter(|_| conn.is_persistent())
            && !self.suspended(client).is_empty()
        {
            self.watch(client.clone());
        }
    }

    fn watch(&self, client: Arc<str>) {
        self.added.lock().insert(client);
        self.has_added.notify_one();
    }

    /// Reinstates members once the ACL allows them. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut changes, mut ticks) = (self.node.changes(), env::ticks(PRUNE_INTERVAL));
        let mut watched: BTreeSet<Arc<str>> = BTreeSet::new();
        loop {
            let reviews_all = tokio::select! {
                biased;
                Ok(()) = changes.changed(), if !watched.is_empty() => true,
                _ = ticks.tick(), if !watched.is_empty() => true,
                () = self.has_added.notified() => false,
            };
            let mut due = std::mem::take(&mut *self.added.lock());
            if reviews_all {
                due.append(&mut watched);
            }
            for clients in Vec::from_iter(due).chunks(REVIEWED_AT_ONCE) {
                let mut commands = Vec::new();
                watched.extend(clients.iter().filter(|client| self.review(client, &mut commands)).cloned());
                // A command that fails has lost its connection, and the next one is watched again.
                join_all(
                    commands.into_iter().map(|command| self.node.log.submit_and_wait(Sponsor::Node, command)),
                )
                .await;
                tokio::task::yield_now().await;
            }
        }
    }

    /// Adds the commands that reinstate the client's allowed subscriptions. Returns whether others stay suspended.
    fn review(&self, client: &Arc<str>, commands: &mut Vec<Command>) -> bool {
        let Some(conn) = self.node.clients.get(client) else { return false };
        let Some(incarnation) = conn.incarnation() else { return false };
        let (denied, allowed): (Vec<_>, Vec<_>) =
            self.suspended(client).into_iter().partition(|member| self.is_denied(&conn, member));
        commands.extend(allowed.into_iter().map(|Subscription { filter, .. }| Command::SuspendMember {
            client: client.clone(),
            incarnation,
            filter,
            suspend: false,
        }));
        !denied.is_empty()
    }

    fn suspended(&self, client: &str) -> Vec<Subscription> {
        self.node.state().sessions().suspended_subscriptions(client)
    }

    fn is_denied(&self, conn: &Conn, Subscription { filter, options, .. }: &Subscription) -> bool {
        self.acl.read_access(conn).suspends(filter, options.qos)
    }
}
