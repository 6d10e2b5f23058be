//! The local side of the replicated log. `apply` changes the state. What that means for this node's clients
//! is carried out in log order, after the state's lock is released.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::raft::{Replica, SnapshotView, Stored};
use state::limits::ONLINE_MAX;
use state::{
    CLOCK_LEVEL, Command, DelayedChange, Effect, Epoch, LogIndex, NodeId, Outcome, Pack, PackError, State,
};
use util::env;

use super::Broker;
use super::local::Matches;
use super::presubscribe::SubscriptionAcl;
use super::subscribers::Recipients;

/// How long [`Broker::catch_up`] waits: without a quorum, reads must still be answered.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The broker as Raft drives it.
pub struct Applier(pub Arc<Broker>);

impl Replica for Applier {
    fn apply(&self, index: LogIndex, term: u64, pack: Pack) -> Result<Option<Vec<Outcome>>, PackError> {
        let mut effects = Vec::new();
        let mut matches: Vec<Matches> = Vec::new();
        let pack = self.0.state().reassemble(pack)?;
        let (outcomes, has_learned_the_time) = {
            let mut state = self.0.state.write();
            // A flow sees each message once: on the node that has proposed the cause.
            let is_ours = self.0.is_alive() && pack.origin == self.0.me();
            state.set_presence_tapped(is_ours && self.0.tap().is_some_and(|tap| tap.wants_presence()));
            let wills_before = state.seen().wills_published;
            let outcomes = state.apply(index, term, &pack, &mut effects)?;
            if state.seen().wills_published > wills_before {
                self.0.last_will_index.store(index, Ordering::Release);
            }
            self.0.check_outdated(&effects)?;
            self.0.clock.follow(&state);
            let has_learned_the_time =
                self.0.note_the_time(&state) && state.cluster().feature_level() >= CLOCK_LEVEL;
            if effects.iter().any(|effect| matches!(effect, Effect::Settings(_))) {
                self.0.policy.follow(&state);
            }
            if self.0.is_alive() {
                // Who gets a logged message is decided under the lock that sets its retained value: a
                // SUBSCRIBE sees the message either as a new or as a retained one.
                let local = self.0.local.read();
                matches.extend(effects.iter().filter_map(|effect| match effect {
                    Effect::Deliver { message, .. } => Some(local.matches(&message.topic)),
                    _ => None,
                }));
            }
            (outcomes, has_learned_the_time)
        };
        if has_learned_the_time {
            // The report at the start of this epoch was paired with a clock that had not caught up.
            self.0.report_wall_clock();
        }
        let _turn = session::WriteBatch::begin();
        self.0.hand_over(index, pack.origin, &effects);
        self.0.put_off_wakes(&mut effects);
        let mut matches = matches.into_iter();
        let is_ours = self.0.is_alive() && pack.origin == self.0.me();
        for effect in effects {
            if let Effect::Deliver { message, .. } = &effect
                && is_ours
            {
                self.0.tap_logged(message);
            }
            self.0.carry_out(effect, &mut matches);
        }
        if outcomes.is_some() {
            self.0.flushes.applied(&self.0, index, &pack);
        }
        if let Some(wiring) = self.0.wiring() {
            let awaited = outcomes.is_some() && pack.commands.iter().any(others_wait_for);
            wiring.lease.applied(index, awaited);
        }
        Ok(outcomes)
    }

    fn takes_long(&self, command: &Command) -> bool {
        let are_many = || self.0.clients.len() > ONLINE_MAX;
        match command {
            Command::Publish { message, .. } | Command::Retain { message, .. } => {
                are_many() && self.0.local.read().matches(&message.topic).iter().any(Recipients::are_many)
            }
            // Wills, messages that are due, and whatever closes connections.
            Command::Sweep { .. }
            | Command::Delayed(_)
            | Command::Settings(_)
            | Command::NodeUp { .. }
            | Command::NodeDown { .. } => are_many(),
            _ => false,
        }
    }

    fn advance(&self, index: LogIndex) {
        if let Some(wiring) = self.0.wiring() {
            wiring.lease.applied(index, false);
        }
    }

    fn epoch_of(&self, node: NodeId) -> Epoch {
        self.0.state().cluster().node(node).map_or(0, |known| known.epoch)
    }

    fn flush(&self) {
        session::flush_writes();
    }

    fn snapshot(&self) -> Box<dyn SnapshotView> {
        Box::new(self.0.state().freeze())
    }

    fn install(&self, index: LogIndex, from: &mut dyn io::Read) -> io::Result<()> {
        let state = State::read(from, self.0.queue_memory.clone())?;
        self.0.note_the_time(&state);
        self.0.policy.follow(&state);
        self.0.last_will_index.store(index, Ordering::Release);
        let old = std::mem::replace(&mut *self.0.state.write(), state);
        // The skipped entries may have held deliveries and takeovers for the connections of this epoch. They
        // may also have held its NodeUp, and even its NodeDown: then nothing would ever begin it.
        let epoch = self.0.epoch();
        let known = self.0.wiring().and_then(|w| self.0.state().cluster().node(w.me));
        let was_begun = epoch > 0 && known.is_some_and(|known| known.epoch >= epoch);
        let is_over = self.0.is_alive() || was_begun;
        if let Some(wiring) = self.0.wiring() {
            // It takes a second to free a million sessions, which must not hold up what follows.
            wiring.runtime.spawn(env::blocking(move || drop(old)));
            for (node, epoch) in self.0.live_peers() {
                wiring.forwarder.peer_up(node, epoch);
            }
            self.0.drain_as_noted(&self.0.state(), wiring.me);
            if is_over {
                self.0.end_epoch();
                // Before the entries count as applied: another node that waits for that would take the
                // deliveries as made.
                wiring.forwarder.stop_receiving(epoch);
            }
            wiring.lease.applied(index, true);
        }
        Ok(())
    }
}

/// Whether another node may be waiting for this command to be applied everywhere.
fn others_wait_for(command: &Command) -> bool {
    match command {
        Command::RouteAdd { .. }
        | Command::Subscribe { .. }
        | Command::SubscribeClient { .. }
        | Command::UnsubscribeClient { .. }
        | Command::NodeUp { .. }
        // Nobody waits for that node any more.
        | Command::NodeDown { .. }
        | Command::Settings(_)
        | Command::Drain { .. } => true,
        Command::Delayed(change) => matches!(change, DelayedChange::Cancel { .. }),
        Command::Publish { message, .. } | Command::Retain { message, .. } => message.retain,
        // It may be part of any of them.
        Command::Part { last, .. } => *last,
        _ => false,
    }
}

/// Tells publishers that their messages are on disk. A client gets all its acknowledgements in one write.
pub fn run_stored(stored: Vec<Stored>) {
    session::batch_writes(|| stored.into_iter().for_each(|stored| stored()));
}

impl Broker {
    /// # Errors
    /// This node is too old to take part, and has to stop.
    fn check_outdated(&self, effects: &[Effect]) -> Result<(), PackError> {
        let me = self.wiring().map_or(0, |w| w.me);
        let outdated = effects.iter().find_map(|effect| match effect {
            Effect::Outdated { node, understood, used } if *node == me => Some((*understood, *used)),
            _ => None,
        });
        outdated.map_or(Ok(()), |(understood, used)| Err(PackError::Outdated { understood, used }))
    }

    fn carry_out(self: &Arc<Self>, effect: Effect, matches: &mut impl Iterator<Item = Matches>) {
        let Some(wiring) = self.wiring() else { return };
        if matches!(
            effect,
            Effect::NodeUp { .. } | Effect::NodeDown { .. } | Effect::Drain { .. } | Effect::Settings(_)
        ) {
            self.changes.send_modify(|changes| *changes += 1);
        }
        let here = |node, epoch| node == wiring.me && epoch == self.epoch() && self.is_alive();
        match effect {
            Effect::NodeUp { node, epoch, .. } if node == wiring.me => {
                if epoch == self.epoch() {
                    self.begin_epoch();
                }
            }
            // `check_outdated` handles it.
            Effect::Outdated { .. } => {}
            Effect::NodeUp { node, epoch, .. } => {
                wiring.forwarder.peer_up(node, epoch);
                // It tells the restarted node how much time it has missed.
                self.report_wall_clock();
            }
            Effect::ClockAdvanced { by_ms } => {
                tracing::info!(by_ms, "all nodes were down; the cluster's clock is advanced by that time");
            }
            Effect::NodeDown { node, epoch } if node == wiring.me => {
                wiring.forwarder.peer_down(node, epoch);
                if epoch == self.epoch() && self.is_alive() {
                    self.end_epoch();
                }
            }
            Effect::NodeDown { node, epoch } => wiring.forwarder.peer_down(node, epoch),
            Effect::TakenOver { client, node, epoch, incarnation, by } => {
                if here(node, epoch)
                    && let Some(conn) = self.clients.owner(&client, incarnation)
                {
                    self.close_replaced(&conn, by);
                    self.clients.leave(&conn);
                } else if here(node, epoch) {
                    self.consumers.end(&client, incarnation);
                }
            }
            Effect::Wake { client, node, epoch, incarnation } => {
                if here(node, epoch)
                    && let Some(conn) = self.clients.owner(&client, incarnation)
                {
                    self.pump(&conn);
                } else if here(node, epoch) {
                    self.consumers.wake(&client, incarnation);
                }
            }
            Effect::Replay { client, node, epoch, incarnation, filter, replay } => {
                if here(node, epoch)
                    && let Some(conn) = self.clients.owner(&client, incarnation)
                {
                    let replay = replay.filter(|_| SubscriptionAcl::new(self, &conn).permits_filter(&filter));
                    conn.retained().set_replay(&filter, replay);
                    self.continue_retained(&conn);
                }
            }
            Effect::Presubscribe { client, node, epoch, incarnation, add, remove } => {
                if here(node, epoch)
                    && let Some(conn) = self.clients.owner(&client, incarnation)
                {
                    self.presubscribe_clean(conn, add, remove);
                }
            }
            Effect::FollowGroups { client, node, epoch, incarnation } => {
                if here(node, epoch)
                    && let Some(conn) = self.clients.owner(&client, incarnation)
                {
                    self.follow_groups(conn);
                }
            }
            Effect::ReplayNext { client, node, epoch, incarnation } => {
                if here(node, epoch) {
                    self.propose_quietly(Command::Replay { client, incarnation });
                }
            }
            Effect::Settings(change) => self.enforce(&change),
            Effect::Drain { node, epoch, drain } => {
                if here(node, epoch) {
                    self.drain_as_told(drain);
                }
            }
            Effect::Deliver { message, online } => {
                if let Some(found) = matches.next() {
                    self.deliver_logged(&message, &found, &online);
                }
            }
            Effect::DeliverShared { node, filter, queued_message, moves } => {
                if node == wiring.me && self.is_alive() {
                    self.deliver_given(filter, queued_message, moves);
                }
            }
        }
    }

    /// The other nodes that are up, with their epochs.
    pub fn live_peers(&self) -> Vec<(state::NodeId, state::Epoch)> {
        let me = self.wiring().map_or(0, |w| w.me);
        let mut peers = Vec::new();
        peers.extend(
            self.state()
                .cluster()
                .live_nodes()
                .map(|(node, epoch, _)| (node, epoch))
                .filter(|(node, _)| *node != me),
        );
        peers
    }

    /// Completes when this node has applied what the leader had committed before the call, or after a timeout.
    pub async fn catch_up(&self) {
        if let Some(wiring) = self.wiring() {
            let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, wiring.lease.catch_up()).await;
        }
    }

    /// Calls `done(true)` once everything up to `index` is applied on every live node, or `done(false)` if
    /// this node's epoch ends first.
    pub(super) fn when_applied_everywhere(&self, index: LogIndex, done: impl FnOnce(bool) + Send + 'static) {
        match self.wiring() {
            Some(wiring) => wiring.lease.when_applied_everywhere(index, Box::new(done)),
            None => done(false),
        }
    }
}
