//! Applies a pack in slices, so that its caller can release the state's lock in between.

use super::State;
use crate::apply::nodes::NodeHandler;
use crate::context::Context;
use crate::release::check_released;
use crate::sharing::SeededRandom;
use crate::{Command, Effect, LogIndex, Outcome, Pack, PackError};

/// A pack that is partly applied. The result does not depend on where slices end, so each node chooses its own.
///
/// Between slices the state can be read: it reflects a prefix of the committed commands. It must not become a Raft
/// snapshot, which stands for whole entries. All calls take the same state and the same effects.
pub struct Applying<'a> {
    pack: &'a Pack,
    cx: Context,
    outcomes: Vec<Outcome>,
    first_effect: usize,
}

impl<'a> Applying<'a> {
    /// `None`: as for [`State::apply`].
    pub fn begin(
        state: &mut State,
        index: LogIndex,
        term: u64,
        pack: &'a Pack,
        effects: &mut Vec<Effect>,
    ) -> Option<Self> {
        let cluster = &mut state.cluster;
        let epoch_id = NodeHandler { cluster, effects }.accept(pack)?;
        // A publish has two: its delivery, and a wake-up or a record.
        effects.reserve(2 * pack.commands.len());
        let cx = Context {
            index,
            term,
            origin: pack.origin,
            epoch_id,
            limits: cluster.nodes.limits(pack.origin),
            when_full: cluster.when_full(),
            sharing: cluster.nodes.sharing(pack.origin),
            effects: Vec::new(),
            position: 0,
            replay_visits: 0,
            random: SeededRandom::default(),
        };
        Some(Self {
            pack,
            cx,
            outcomes: Vec::with_capacity(pack.commands.len()),
            first_effect: effects.len(),
        })
    }

    pub fn remaining(&self) -> &'a [Command] {
        &self.pack.commands[self.outcomes.len()..]
    }

    /// Applies commands until none remains, or `is_slice_over` returns true after one.
    ///
    /// # Errors
    /// As [`State::apply`].
    pub fn advance(
        &mut self,
        state: &mut State,
        effects: &mut Vec<Effect>,
        mut is_slice_over: impl FnMut() -> bool,
    ) -> Result<(), PackError> {
        self.cx.effects = std::mem::take(effects);
        for command in self.remaining() {
            self.apply_next(state, command)?;
            if is_slice_over() {
                break;
            }
        }
        *effects = std::mem::take(&mut self.cx.effects);
        Ok(())
    }

    fn apply_next(&mut self, state: &mut State, command: &Command) -> Result<(), PackError> {
        let Self { pack, cx, outcomes, .. } = self;
        cx.position = outcomes.len();
        cx.random = SeededRandom::of_command(cx.index, cx.position);
        // A pack may end its own origin's epoch; later commands in it are then void.
        let is_up = state.cluster.nodes.up(cx.epoch_id) == Some((pack.origin, pack.epoch));
        outcomes.push(if is_up { state.command_or_chunk(command, cx)? } else { Outcome::Stale });
        Ok(())
    }

    /// Completes the effects, which must not be carried out before, and returns an outcome per command.
    ///
    /// # Errors
    /// As [`State::apply`].
    pub fn finish(self, state: &mut State, effects: &mut Vec<Effect>) -> Result<Vec<Outcome>, PackError> {
        debug_assert!(self.remaining().is_empty());
        check_released(state.cluster.feature_level)?;
        if let Some(by_ms) = state.cluster.settle_clock() {
            state.queues.set_clock(&state.cluster);
            effects.push(Effect::ClockAdvanced { by_ms });
        }
        if !state.routing.work_queues.is_empty() && state.cluster.issues_fencing_tokens() {
            state.issue_fencing_tokens(&mut effects[self.first_effect..]);
        }
        if state.cluster.archive.is_retired {
            NodeHandler { cluster: &mut state.cluster, effects }.end_all_epochs();
        }
        if cfg!(debug_assertions) {
            state.check_invariants();
        }
        Ok(self.outcomes)
    }
}
