//! The replicated state machine: accepts packs, and dispatches commands to the modules.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mqtt::topic::{has_wildcard, parse_share};
use smallvec::SmallVec;

use super::delayed::DelayedMessages;
use super::index::TopicIndex;
use super::limits::NodeLimits;
use super::nodes::{Accepted, EpochId, Nodes};
use super::queue_memory::QueueMemory;
use super::retained::Retained;
use super::routes::Routes;
use super::sessions::Sessions;
use super::settings::Settings;
use super::shared::Shared;
use super::wall_clocks::WallClocks;
use super::{Command, Drain, Effect, Epoch, Incarnation, LogIn, LogIndex, NodeId, Outcome, Pack, PackError};
use crate::sharing::{SeededRandom, Sharing};

/// Bits of an incarnation that count the commands of one log entry.
const POSITION_BITS: u32 = 16;

/// Everything the cluster agrees on.
///
/// Only [`State::apply`] changes it, identically on every node. Queries need a read lock.
#[derive(Debug, Default)]
pub struct State {
    pub(super) clock_ms: u64,
    /// The part of `clock_ms` that passed while nothing could be committed.
    pub(super) outage_ms: u64,
    /// How far the wall clocks are ahead of `clock_ms`, as the last client's node saw it.
    pub(super) date_ahead_ms: u64,
    pub(super) is_presence_tapped: bool,
    pub(super) wall_clocks: WallClocks,
    pub(super) last_incarnation: Incarnation,
    pub(super) feature_level: u32,
    pub(super) nodes: Nodes,
    pub(super) index: TopicIndex,
    pub(super) routes: Routes,
    pub(super) shared: Shared,
    pub(super) sessions: Sessions,
    pub(super) retained: Retained,
    pub(super) delayed: DelayedMessages,
    pub(super) settings: Settings,
    /// Chunks of commands whose last chunk is still missing, by the epoch that sent them. Only of epochs that
    /// are up.
    pub(super) parts: BTreeMap<EpochId, Vec<Bytes>>,
    /// The epochs that are up and draining.
    pub(super) drains: BTreeMap<EpochId, Drain>,
    /// The limits of the origin of the pack being applied.
    pub(super) origin_limits: NodeLimits,
    /// The origin's strategies for shared subscriptions.
    pub(super) sharing: Sharing,
    pub(super) origin: NodeId,
    /// The randomness of the command being applied.
    pub(super) random: SeededRandom,
    /// This node's queued messages.
    pub(super) queue_memory: Arc<QueueMemory>,
    pub(super) seen: Seen,
}

/// What this node has counted since it got this state; not replicated.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// Sessions that ended because their client stayed away.
    pub sessions_expired: u64,
    pub wills_published: u64,
    pub delayed_published: u64,
    /// Delayed messages that the limits kept out.
    pub delayed_refused: u64,
    /// Delayed messages that their publisher's quota kept out.
    pub delayed_over_quota: u64,
    /// Delayed messages that were dropped because their publisher might not publish them any more.
    pub delayed_forbidden: u64,
}

/// Where the command being applied comes from.
#[derive(Clone, Copy)]
pub(super) struct Cause {
    pub index: LogIndex,
    /// The term of its entry.
    pub term: u64,
    /// Position in its pack.
    pub position: usize,
    /// The epoch that proposed it.
    pub epoch_id: EpochId,
}

impl State {
    /// `queue_memory`: where this node keeps queued messages.
    pub fn new(queue_memory: Arc<QueueMemory>) -> Self {
        Self { queue_memory, ..Self::default() }
    }

    /// Applies the pack committed at `index`, which must grow from call to call, in an entry of the leader of
    /// `term`. Appends work outside the state to `effects`, and returns an outcome per command.
    ///
    /// `None`: the pack was a duplicate, out of sequence or of an epoch that is not up, and
    /// changed nothing.
    ///
    /// # Errors
    /// A command that came in chunks cannot be decoded by this build; the state must not be used any more.
    pub fn apply(
        &mut self,
        index: LogIndex,
        term: u64,
        pack: &Pack,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Vec<Outcome>>, PackError> {
        let epoch_id = match self.nodes.accept(pack) {
            None => return Ok(None),
            Some(Accepted::Opens) => self.node_up(pack, effects),
            Some(Accepted::Continues(epoch_id)) => {
                self.pack_accepted(epoch_id);
                Some(epoch_id)
            }
        };
        let Some(epoch_id) = epoch_id else { return Ok(None) };
        self.nodes.advance(pack.origin);
        self.origin_limits = self.nodes.limits(pack.origin);
        self.sharing = self.nodes.sharing(pack.origin);
        self.origin = pack.origin;
        let outcomes = pack.commands.iter().enumerate().map(|(position, command)| {
            let cause = Cause { index, term, position, epoch_id };
            // A pack may end its own origin's epoch; later commands in it are then void.
            match self.nodes.up(epoch_id) {
                Some(up) if up == (pack.origin, pack.epoch) => self.command_or_chunk(cause, command, effects),
                _ => Ok(Outcome::Stale),
            }
        });
        let outcomes = outcomes.collect::<Result<_, _>>()?;
        self.settle_clock(effects);
        Ok(Some(outcomes))
    }

    fn command_or_chunk(
        &mut self,
        cause: Cause,
        command: &Command,
        effects: &mut Vec<Effect>,
    ) -> Result<Outcome, PackError> {
        let whole;
        let command = match command {
            Command::Part { bytes, last: false } => {
                self.parts.entry(cause.epoch_id).or_default().push(bytes.clone());
                return Ok(Outcome::Ok);
            }
            Command::Part { bytes, last: true } => {
                whole = self.whole(cause.epoch_id, bytes)?;
                &whole
            }
            command => command,
        };
        // Nothing comes between the chunks of a command. So these belong to it, even if it was reassembled
        // before this call.
        self.parts.remove(&cause.epoch_id);
        Ok(self.command(cause, command, effects))
    }

    /// Reassembles a command whose last chunk is in this pack, so that [`Self::apply`] need not. This takes
    /// time in proportion to the command's size, and others can read the state meanwhile.
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub fn reassemble(&self, mut pack: Pack) -> Result<Pack, PackError> {
        if let Some(Accepted::Continues(epoch_id)) = self.nodes.accept(&pack)
            && let Some(first) = pack.commands.first_mut()
            && let Command::Part { bytes, last: true } = first
        {
            *first = self.whole(epoch_id, bytes)?;
        }
        Ok(pack)
    }

    /// Reassembles the command that ends with the chunk `last`.
    fn whole(&self, epoch_id: EpochId, last: &Bytes) -> Result<Command, PackError> {
        let parts = self.parts.get(&epoch_id).into_iter().flatten().chain([last]);
        let mut whole = Vec::with_capacity(parts.clone().map(Bytes::len).sum());
        parts.for_each(|part| whole.extend_from_slice(part));
        Command::decode(&whole)
    }

    /// Ends the node's current epoch if it is `epoch` (any, if `None`).
    pub(super) fn node_down(&mut self, node: NodeId, epoch: Option<Epoch>, effects: &mut Vec<Effect>) {
        if let Some(epoch) = self.nodes.down(node, epoch, self.session_clock_ms()) {
            self.parts.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
            self.drains.retain(|epoch_id, _| self.nodes.is_up(*epoch_id));
            effects.push(Effect::NodeDown { node, epoch });
        }
    }

    fn node_up(&mut self, pack: &Pack, effects: &mut Vec<Effect>) -> Option<EpochId> {
        let Some(Command::NodeUp { info }) = pack.commands.first() else { return None };
        let node = pack.origin;
        if !self.understands(node, info, effects) {
            return None;
        }
        let returns = self.nodes.knows(node);
        self.node_down(node, None, effects);
        let epoch_id = self.nodes.open(node, pack.epoch, info.clone());
        self.wall_clocks.epoch_began(epoch_id, returns, self.clock_ms);
        effects.push(Effect::NodeUp { node, epoch: pack.epoch, info: info.clone() });
        Some(epoch_id)
    }

    fn command(&mut self, cause: Cause, command: &Command, effects: &mut Vec<Effect>) -> Outcome {
        self.random = SeededRandom::of_command(cause.index, cause.position);
        match command {
            // `apply` has handled them; anywhere else in a pack they mean nothing.
            Command::NodeUp { .. } | Command::Part { .. } => Outcome::Ok,
            // Only their position in the log matters.
            Command::Flush { .. } | Command::Flushed { .. } => Outcome::Ok,
            Command::NodeDown { term, .. } if *term != cause.term => Outcome::Stale,
            Command::NodeDown { node, epoch, .. } => {
                self.node_down(*node, Some(*epoch), effects);
                Outcome::Ok
            }
            Command::Farewell => {
                if let Some((node, epoch)) = self.nodes.up(cause.epoch_id) {
                    self.node_down(node, Some(epoch), effects);
                }
                Outcome::Ok
            }
            Command::Tick { elapsed_ms } => {
                self.tick(*elapsed_ms, effects);
                Outcome::Ok
            }
            Command::Clock { now_ms } => {
                self.advance_clock(cause.epoch_id, *now_ms, effects);
                Outcome::Ok
            }
            Command::WallClock { wall_ms } => {
                self.wall_clock_reported(cause.epoch_id, *wall_ms);
                Outcome::Ok
            }
            Command::ClockReport(report) => {
                self.clock_reported(cause.epoch_id, *report, effects);
                Outcome::Ok
            }
            Command::Claim(claim) => {
                let user = self.user_presence_of(&claim.client);
                let outcome = self.claim(cause, claim, None, effects);
                self.sessions.forget_login(&claim.client);
                self.tell_users(user, effects);
                outcome
            }
            Command::Release { client, incarnation, will, expiry_s, sent } => {
                self.release(client, *incarnation, *will, *expiry_s, *sent, effects)
            }
            Command::FencedLogIn { log_in, seen } if self.displaces_newer(cause, log_in, *seen) => {
                Outcome::Stale
            }
            Command::LogIn(log_in) | Command::FencedLogIn { log_in, .. } => {
                let LogIn { claim, login, .. } = log_in;
                let before = self.user_presence_of(&claim.client).filter(|before| !before.is_of(&login.user));
                let users = before.into_iter().chain(self.user_presence(&login.user));
                let users: SmallVec<[_; 2]> = users.collect();
                let outcome = self.log_in(cause, log_in, effects);
                self.tell_users(users, effects);
                outcome
            }
            Command::LogOff(log_off) => {
                let user = self.user_presence_of(&log_off.release.client);
                let outcome = self.log_off(log_off, effects);
                self.tell_users(user, effects);
                outcome
            }
            Command::RouteAdd { filter } => {
                self.route_add(cause.epoch_id, filter);
                Outcome::Ok
            }
            Command::RouteRemove { filter } => {
                self.route_remove(cause.epoch_id, filter);
                Outcome::Ok
            }
            Command::Subscribe { client, incarnation, subscriptions } => {
                self.subscribe(client, *incarnation, subscriptions, effects)
            }
            Command::Unsubscribe { client, incarnation, filters } => {
                self.unsubscribe(client, *incarnation, filters, effects)
            }
            Command::Publish { message, exactly_once, or_refuse } => {
                self.logged_publish(message, *exactly_once, *or_refuse, effects)
            }
            Command::Retain { message, incarnation, or_refuse } => {
                self.retain(message, *incarnation, *or_refuse, effects)
            }
            Command::Forget { client, incarnation, packet_id } => {
                match self.sessions.current_mut(client, *incarnation) {
                    Some(session) => Outcome::Forgotten { known: session.received.remove(packet_id) },
                    None => Outcome::Stale,
                }
            }
            Command::Progress { client, incarnation, steps } => {
                self.progress(client, *incarnation, steps, effects)
            }
            Command::Replay { client, incarnation } => self.replay_next(client, *incarnation, effects),
            Command::Raise { level } => {
                self.raise(*level);
                Outcome::Ok
            }
            Command::Sweep { clients, routes } => {
                for client in clients {
                    self.sweep(client, effects);
                }
                for filter in routes {
                    self.sweep_routes(filter);
                }
                Outcome::Ok
            }
            Command::SharedMembers { filter, members } => {
                self.shared.count_members(&mut self.index, filter, cause.epoch_id, *members);
                Outcome::Ok
            }
            Command::Redeliver { filter, message, moves } => {
                self.redeliver(filter, message, *moves, effects);
                Outcome::Ok
            }
            Command::Draw { filter, max } => {
                self.draw_waiting(filter, *max, effects);
                Outcome::Ok
            }
            Command::Settings(change) => match self.settings.change(change, self.clock_ms) {
                Ok(changed) => {
                    effects.extend(changed.then(|| Effect::Settings(change.clone())));
                    self.follow_groups(effects);
                    Outcome::Ok
                }
                Err(why) => Outcome::Unchanged(why),
            },
            Command::Drain { node, drain } => self.drain(*node, *drain, effects),
            Command::Room { connections_max } => {
                self.nodes.set_room(cause.epoch_id, *connections_max);
                Outcome::Ok
            }
            Command::Removed { node } => {
                self.wall_clocks.removed(*node);
                Outcome::Ok
            }
            Command::SubscribeClient { client, subscriptions, expiry_s } => {
                self.subscribe_client(client, subscriptions, *expiry_s, effects)
            }
            Command::UnsubscribeClient { client, filters } => {
                self.unsubscribe_client(client, filters, effects)
            }
            Command::Delayed(change) => self.change_delayed(cause, change, effects),
        }
    }

    /// A node's wall clock shows `at_ms` now.
    pub(super) fn date_is(&mut self, at_ms: u64) {
        self.date_ahead_ms = at_ms.saturating_sub(self.clock_ms);
    }

    /// Grows with every claim and every delayed message, even if a rebuilt log starts again from a lower index.
    pub(super) fn next_incarnation(&mut self, cause: Cause) -> Incarnation {
        let from_log = (cause.index << POSITION_BITS) | cause.position as u64;
        self.last_incarnation = from_log.max(self.last_incarnation + 1);
        self.last_incarnation
    }

    pub(super) fn route_add(&mut self, epoch_id: EpochId, filter: &str) {
        if self.routes.add(filter, epoch_id) {
            self.nodes.route_added(epoch_id);
            if parse_share(filter).is_some() {
                let node = self.nodes.record(epoch_id).map_or(0, |l| l.node);
                self.index.change_group(filter, |group| group.add_node(epoch_id, node));
            } else if has_wildcard(filter) {
                self.index.add_node(filter, epoch_id);
            }
        }
    }

    fn route_remove(&mut self, epoch_id: EpochId, filter: &str) {
        if self.routes.remove(filter, epoch_id) {
            if parse_share(filter).is_some() {
                self.shared.remove_node(&mut self.index, filter, epoch_id);
            } else if has_wildcard(filter) {
                self.index.remove_node(filter, epoch_id);
            }
            self.nodes.route_removed(epoch_id);
        }
    }

    /// Removes the routes that ended epochs left at this filter.
    pub(super) fn sweep_routes(&mut self, filter: &str) {
        let Some(epochs) = self.routes.get(filter) else { return };
        let ended: Vec<EpochId> = epochs.iter().copied().filter(|l| !self.nodes.is_up(*l)).collect();
        for epoch_id in ended {
            self.route_remove(epoch_id, filter);
        }
    }
}
