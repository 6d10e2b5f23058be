//! The local side of the replicated log. `apply` changes the state. What that means for this node's clients
//! is carried out in log order, after the state's lock is released.

mod entry;

use std::io;
use std::sync::Arc;

use cluster::raft::{Completeness, ErasureMark, Persisted, Replica, SnapshotView};
use futures::future::{BoxFuture, FutureExt as _};
use state::limits::ONLINE_MAX;
use state::{Command, Contents, Effect, Epoch, LogIndex, NodeId, Outcome, Pack, PackError, State};
use util::env;

use crate::Broker;
use crate::deliver::retained;
use crate::index::Matches;
use crate::index::subscribers::Recipients;
use crate::log::{Proposal, Sponsor, Traits};

/// The broker as Raft drives it.
pub struct Applier(pub Arc<Broker>);

impl Replica for Applier {
    fn apply(&self, index: LogIndex, term: u64, pack: Pack) -> Result<Option<Vec<Outcome>>, PackError> {
        let pack = self.0.state().reassemble(pack)?;
        session::delegate_writes(|| {
            let outcomes = entry::apply(self, index, term, &pack)?;
            let is_live = outcomes.is_some() && !self.0.is_recovering();
            if is_live {
                self.0.flushes.applied(index, &pack);
            }
            let is_awaited = is_live && pack.commands.iter().any(|command| Traits::of(command).is_awaited);
            self.0.node.lease.applied(index, is_awaited);
            Ok(outcomes)
        })
    }

    fn backpressure(&self) -> Option<BoxFuture<'static, ()>> {
        let (backlogs, is_replaying) = (&self.0.backlogs, self.0.is_recovering());
        if backlogs.must_wait(is_replaying) {
            return Some(backlogs.clone().wait_for_room(is_replaying).boxed());
        }
        let node = &self.0.node;
        node.are_views_bloated().then(|| node.clone().yield_to_views().boxed())
    }

    fn takes_long(&self, command: &Command) -> bool {
        let are_many = || self.0.node.clients.len() > ONLINE_MAX;
        if let Some(message) = command.published() {
            return are_many()
                && self.0.index.read().matches(message.topic()).iter().any(Recipients::are_many);
        }
        Traits::of(command).is_sweeping && are_many()
    }

    fn advance(&self, index: LogIndex) {
        self.0.node.lease.applied(index, false);
    }

    fn epoch_of(&self, node: NodeId) -> Epoch {
        self.0.state().cluster().node(node).map_or(0, |known| known.epoch)
    }

    fn flush(&self) {
        session::flush_writes();
    }

    fn snapshot(&self) -> Box<dyn SnapshotView> {
        self.0.backlogs.snapshot()
    }

    fn is_large(&self) -> bool {
        self.0.node.is_state_large()
    }

    fn fetch_messages(&self) -> BoxFuture<'static, ()> {
        let backlogs = self.0.backlogs.clone();
        Box::pin(async move { backlogs.repair.catch_up().await })
    }

    fn sync_messages(&self) {
        self.0.backlogs.repair.sync();
    }

    fn erasure_mark(&self) -> Option<ErasureMark> {
        self.0.backlogs.erasure_mark()
    }

    fn erase_messages(&self) -> BoxFuture<'static, ()> {
        self.0.backlogs.clone().erase_garbage().boxed()
    }

    fn completeness(&self) -> Completeness {
        self.0.backlogs.repair.completeness()
    }

    fn recheck(&self) -> BoxFuture<'static, Completeness> {
        let backlogs = self.0.backlogs.clone();
        Box::pin(async move { backlogs.repair.recheck().await })
    }

    fn has_messages(&self) -> bool {
        self.0.backlogs.store().bytes() > 0 || self.completeness() != Completeness::Complete
    }

    fn check(&self, from: &mut dyn io::Read) -> io::Result<()> {
        Contents::read(from).map(drop)
    }

    fn unload(&self) -> BoxFuture<'static, ()> {
        let broker = self.0.clone();
        Box::pin(async move {
            let node = &broker.node;
            // No client may be served from the placeholder. `install` starts the next epoch: other nodes would wait for
            // this one from its NodeUp on.
            if node.is_alive() {
                session::batch_writes(|| {
                    broker.close_all();
                    node.lease.end_epoch(node.epoch());
                    node.forwarder.stop_receiving(node.epoch());
                });
            }
            node.unload_state().await;
        })
    }

    fn install(&self, index: LogIndex, from: &mut dyn io::Read) -> io::Result<()> {
        let Broker { node, acl, publisher, drain, .. } = &*self.0;
        let is_recovering = self.0.is_recovering();
        let state = State::read(from, node.queue_memory.clone())?;
        if !is_recovering {
            node.update_clock_known(&state);
        }
        acl.follow(&state);
        publisher.note_wills(index);
        // It may refer to records that this node lacks.
        self.0.backlogs.store().suspect();
        self.0.admission.account(&state);
        node.log.follow_feature_level(state.cluster());
        let old = node.replace_state(state);
        if is_recovering {
            node.lease.applied(index, false);
            return Ok(());
        }
        // The skipped entries may have held deliveries and takeovers for the connections of this epoch. They
        // may also have held its NodeUp, and even its NodeDown: then nothing would ever begin it.
        let epoch = node.epoch();
        let known = node.state().cluster().node(node.me);
        let is_over = node.is_alive() || (epoch > 0 && known.is_some_and(|known| known.epoch >= epoch));
        // Even a placeholder may have a million users to free, which must not hold up what follows.
        env::spawn_on(&node.runtime, env::blocking(move || drop(old)));
        for (peer, epoch) in node.live_peers() {
            node.forwarder.peer_up(peer, epoch);
        }
        drain.follow_snapshot();
        self.0.follow_all_tenants();
        if is_over {
            self.0.end_epoch();
            // Before the entries count as applied: another node that waits for that would take the deliveries as made.
            node.forwarder.stop_receiving(epoch);
        }
        node.lease.applied(index, true);
        Ok(())
    }
}

impl Applier {
    fn follow_quotas(&self, change: &state::Change) {
        match change {
            state::Change::SetTenant { tenant, .. } | state::Change::RemoveTenant { tenant, .. } => {
                self.0.follow_tenants([tenant.name().into()].into());
            }
            state::Change::SetUserQuotas { user, .. } => self.0.subscriptions.recount_user(user.clone()),
            _ => return,
        }
        self.0.quotas.follow_settings();
    }

    /// Dispatches an effect to the component that it concerns.
    fn carry_out(&self, effect: Effect, origin: NodeId, matches: &mut impl Iterator<Item = Matches>) {
        let (broker, local) = (&*self.0, &*self.0.node);
        if matches!(
            effect,
            Effect::NodeUp { .. }
                | Effect::NodeDown { .. }
                | Effect::Drain { .. }
                | Effect::Settings(_)
                | Effect::Declared
        ) {
            local.notify_changed();
        }
        if let Effect::Settings(change) = &effect {
            self.follow_quotas(change);
        }
        let owner = |client: &str, node, epoch, incarnation| {
            local.is_current(node, epoch).then(|| local.clients.owner(client, incarnation))?
        };
        match effect {
            Effect::NodeUp { node, epoch } if node == local.me => {
                if epoch == local.epoch() {
                    broker.begin_epoch();
                }
            }
            // `entry` handles them.
            Effect::Outdated { .. } | Effect::Routed { .. } | Effect::Births { .. } => {}
            Effect::Dropped(dropped) => local.drops.replicated(&dropped, origin == local.me),
            Effect::OverQuota { refusal, count } => {
                if origin == local.me {
                    broker.quotas.note_refused(&refusal, count);
                }
            }
            Effect::OutOfMemory { owner, what, count } => {
                if origin == local.me {
                    broker.admission.note_refused(count, &owner, what);
                }
            }
            // `Backlogs::append` has stored it.
            Effect::Store(record) => {
                broker.streams.appended(&record);
                broker.flow_queues.appended(&record);
            }
            Effect::Declared => broker.work_queues.declared(),
            Effect::Undeclared { feed } => {
                broker.streams.removed(feed);
                broker.flow_queues.removed(feed);
                broker.work_queues.declared();
            }
            Effect::Source { client, node, epoch, incarnation, filter } => {
                if let Some(conn) = owner(&client, node, epoch, incarnation) {
                    broker.subscriptions.sources.follow(&conn, &filter);
                }
            }
            Effect::Jobs(assignment) => {
                if local.is_current(assignment.node, assignment.epoch) {
                    broker.work_queues.assigned(*assignment);
                }
            }
            Effect::NodeUp { node, epoch } => {
                local.forwarder.peer_up(node, epoch);
                broker.index.write().crowds.forget(node);
                // It tells the restarted node how much time it has missed.
                local.report_wall_clock();
            }
            Effect::ClockAdvanced { by_ms } => {
                tracing::info!(by_ms, "all nodes were down; advancing the cluster clock by the downtime");
            }
            Effect::NodeDown { node, epoch } => {
                local.forwarder.peer_down(node, epoch);
                broker.index.write().crowds.forget(node);
                if local.is_current(node, epoch) {
                    broker.end_epoch();
                }
            }
            Effect::TakenOver { client, node, epoch, incarnation, by } => {
                if let Some(conn) = owner(&client, node, epoch, incarnation) {
                    broker.disconnect.close_replaced(&conn, by);
                    local.clients.leave(&conn);
                } else if local.is_current(node, epoch) {
                    broker.consumers.end(&client, incarnation);
                }
            }
            Effect::Wake { client, node, epoch, incarnation } => {
                if let Some(conn) = owner(&client, node, epoch, incarnation) {
                    broker.queues.deliver_queued(&conn);
                } else if local.is_current(node, epoch) {
                    broker.consumers.wake(&client, incarnation);
                }
            }
            Effect::Replay { client, node, epoch, incarnation, filter, replay } => {
                if let Some(conn) = owner(&client, node, epoch, incarnation) {
                    let replay = replay.filter(|_| broker.acl.read_access(&conn).permits_filter(&filter));
                    conn.retained().set_replay(&filter, replay.map(|replay| *replay));
                    retained::resume(local, &conn);
                }
            }
            Effect::Presubscribe { client, node, epoch, incarnation, add, remove } => {
                if let Some(conn) = owner(&client, node, epoch, incarnation) {
                    broker.presubscriptions.presubscribe_clean(conn, add, remove);
                }
            }
            Effect::FollowGroups { client, node, epoch, incarnation } => {
                if let Some(conn) = owner(&client, node, epoch, incarnation) {
                    broker.presubscriptions.follow_groups(conn);
                }
            }
            Effect::ReplayNext { client, node, epoch, incarnation } => {
                if local.is_current(node, epoch) {
                    let sponsor = Sponsor::Requester(local.requester_of(&client));
                    local.log.submit(Proposal::new(sponsor, Command::Replay { client, incarnation }), drop);
                }
            }
            Effect::Settings(change) => {
                broker.acl.enforce(&change);
                broker.queues.withholding.review_soon(&broker.acl.follow_memberships(&change));
            }
            Effect::Drain { node, epoch, drain } => {
                if local.is_current(node, epoch) {
                    broker.drain.follow(drain);
                }
            }
            Effect::Deliver { message, online } => {
                if let Some(found) = matches.next() {
                    broker.dispatcher.deliver_logged(&message, &found, &online);
                }
            }
            Effect::DeliverShared { node, filter, message, moves } => {
                if node == local.me && local.is_alive() {
                    broker.shared.deliver_assigned(&filter, &message, moves);
                }
            }
        }
    }
}

/// Tells publishers that their messages are on disk. A client gets all its acknowledgements in one write.
pub fn run_persisted(persisted: Vec<Persisted>) {
    session::batch_writes(|| persisted.into_iter().for_each(|persisted| persisted()));
}
