//! Applies one log entry in short steps: slices of its commands under the state's write lock, and then their effects.

use std::ops::ControlFlow;
use std::time::Duration;

use mqtt::sparkplug::Topic;
use session::tap::event;
use state::{
    Applying, BirthPosition, DropReason, Effect, LogIndex, NodeId, Outcome, Pack, PackError, Seen, State,
};
use util::env::{self, Instant};
use util::steps::run_steps;

use super::Applier;
use crate::Broker;
use crate::index::Matches;

/// A slice ends after this many commands or this time. Every publish on every event loop waits for it.
const SLICE_COMMANDS: usize = 64;
const SLICE_TIME: Duration = Duration::from_millis(1);
/// Effects between two readings of the clock.
const STEP_EFFECTS: usize = 8;

/// See [`Replica::apply`](cluster::raft::Replica::apply).
pub(super) fn apply(
    applier: &Applier,
    index: LogIndex,
    term: u64,
    pack: &Pack,
) -> Result<Option<Vec<Outcome>>, PackError> {
    let (broker, began) = (&*applier.0, env::now());
    let mut entry = Entry {
        broker,
        index,
        term,
        pack,
        is_recovering: broker.is_recovering(),
        applying: None,
        outcomes: None,
        effects: Vec::new(),
        matches: Vec::with_capacity(pack.commands.len()),
        birth_revision: None,
        must_report_clocks: false,
    };
    run_steps(began, || match entry.apply_slice() {
        Ok(()) if entry.applying.is_some() => ControlFlow::Continue(()),
        result => ControlFlow::Break(result),
    })?;
    let outcomes = entry.outcomes.take();
    if !entry.is_recovering {
        check_outdated(broker.node.me, &entry.effects)?;
        entry.carry_out(applier, began);
    }
    Ok(outcomes)
}

struct Entry<'a> {
    broker: &'a Broker,
    index: LogIndex,
    term: u64,
    pack: &'a Pack,
    is_recovering: bool,
    /// Set between slices.
    applying: Option<Applying<'a>>,
    outcomes: Option<Vec<Outcome>>,
    effects: Vec<Effect>,
    /// The clean subscribers of each [`Effect::Deliver`].
    matches: Vec<Matches>,
    birth_revision: Option<u64>,
    must_report_clocks: bool,
}

impl Entry<'_> {
    /// A flow sees each message once: on the node that has proposed the cause.
    fn is_ours(&self) -> bool {
        self.broker.node.is_alive() && self.pack.origin == self.broker.node.me
    }

    fn apply_slice(&mut self) -> Result<(), PackError> {
        let Broker { node, observers, admission, .. } = self.broker;
        // Under the read lock, which gives the event loops their turn.
        let remaining = self.applying.as_ref().map_or(&self.pack.commands[..], Applying::remaining);
        node.state().prefetch(&remaining[..remaining.len().min(SLICE_COMMANDS)]);
        let mut state = node.state_mut();
        let (before, first_effect) = (state.seen(), self.effects.len());
        if self.applying.is_none() {
            state.set_presence_tapped(self.is_ours() && observers.taps_presence());
            self.birth_revision = state.tracks_births().then(|| state.births().revision());
            self.applying = Applying::begin(&mut state, self.index, self.term, self.pack, &mut self.effects);
        }
        if let Some(applying) = &mut self.applying {
            let (mut commands, end) = (0, env::now() + SLICE_TIME);
            applying.advance(&mut state, &mut self.effects, || {
                commands += 1;
                commands == SLICE_COMMANDS || env::now() >= end
            })?;
        }
        if let Some(applying) = self.applying.take_if(|applying| applying.remaining().is_empty()) {
            self.outcomes = Some(applying.finish(&mut state, &mut self.effects)?);
        }
        self.follow_slice(&state, before, first_effect);
        if self.applying.is_none() {
            admission.account(&state);
            let has_reached_serving_level = node.update_serving_level(&state);
            let has_learned_the_time = !self.is_recovering && node.update_clock_known(&state);
            self.must_report_clocks =
                has_reached_serving_level || (has_learned_the_time && node.has_serving_level());
        }
        Ok(())
    }

    /// Updates what must agree with the state before anyone can read it.
    fn follow_slice(&mut self, state: &State, before: Seen, first_effect: usize) {
        let Broker { node, acl, publisher, backlogs, index, .. } = self.broker;
        let (effects, seen) = (&self.effects[first_effect..], state.seen());
        node.log.follow_feature_level(state.cluster());
        backlogs.append(effects);
        backlogs.note_erasures(state);
        if seen.wills_published > before.wills_published {
            publisher.note_wills(self.index);
        }
        let denied = seen.delayed_forbidden - before.delayed_forbidden;
        if denied > 0 && !self.is_recovering && self.pack.origin == node.me {
            node.drops.local("", DropReason::Denied, denied as usize, None);
        }
        node.clock.follow(state);
        if effects.iter().any(|effect| matches!(effect, Effect::Settings(_))) {
            acl.follow_change(state);
        }
        acl.follow_level(state);
        if node.is_alive() {
            // Who gets a logged message is decided under the lock that sets its retained value: a
            // SUBSCRIBE sees the message either as a new or as a retained one.
            let subscribers = index.read();
            self.matches.extend(effects.iter().filter_map(|effect| match effect {
                Effect::Deliver { message, .. } => Some(subscribers.matches(message.topic())),
                _ => None,
            }));
        }
    }

    fn carry_out(mut self, applier: &Applier, began: Instant) {
        let Broker { node, observers, shared, dispatcher, .. } = self.broker;
        if self.must_report_clocks {
            // The last report was paired with a clock that had not caught up.
            node.report_wall_clock();
        }
        let (origin, is_ours, mut birth_revision) = (self.pack.origin, self.is_ours(), self.birth_revision);
        shared.request_confirmations(self.index, origin, &self.effects);
        dispatcher.offload_wakes(&mut self.effects);
        let (mut effects, mut matches, mut routed) =
            (self.effects.into_iter(), self.matches.into_iter(), Vec::new());
        let queued_events = is_ours.then(|| observers.delivery_reporter(event::MESSAGE_QUEUED)).flatten();
        let mut carry_out = |mut effect: Effect| {
            match &mut effect {
                Effect::Routed { queues } => routed = std::mem::take(queues),
                Effect::Births { revision } => birth_revision = Some(*revision),
                Effect::Deliver { message, .. } => {
                    if is_ours && let Some(tap) = observers.tap_for(message.topic()) {
                        tap.published(
                            &message.borrow(),
                            node.clients.get(message.publisher()).as_deref(),
                            &routed,
                            birth_revision
                                .filter(|_| Topic::parse(message.topic()).is_some())
                                .map(BirthPosition::Revision),
                        );
                    }
                    routed.clear();
                    if let Some(reporter) = &queued_events {
                        reporter.queued(node.state(), message);
                    }
                }
                _ => {}
            }
            applier.carry_out(effect, origin, &mut matches);
        };
        run_steps(began, || {
            effects.by_ref().take(STEP_EFFECTS).for_each(&mut carry_out);
            if effects.len() == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        debug_assert!(matches.next().is_none(), "every match belongs to a delivery");
    }
}

/// # Errors
/// This node is too old to take part, and has to stop.
fn check_outdated(me: NodeId, effects: &[Effect]) -> Result<(), PackError> {
    let outdated = effects.iter().find_map(|effect| match effect {
        Effect::Outdated { node, understood, used } if *node == me => Some((*understood, *used)),
        _ => None,
    });
    outdated.map_or(Ok(()), |(understood, used)| Err(PackError::Outdated { understood, used }))
}
