//! **A delayed message is never early, and is on time while the cluster can commit.**
//!
//! Its delay counts in true time, including time without a leader. [`delivered`](super::delivered) checks that an
//! acknowledged one is not lost, and [`once`](super::once) that it is published once.
//! Only wall clocks can tell for how long all nodes were down. So the check ends when a crash meets a wrong clock.
//! A restarted leader learns the time from another node's report, and the clock loses the time that report is in flight.
//! Seen to fail when the cluster's clock lost the time without a leader: seed 26.

use std::collections::BTreeMap;

use super::Invariant;
use crate::actors::cast::{DELAYING_PUBLISHER, delay_s};
use crate::history::{Entry, Event, MessageId};
use crate::now_ms;
use crate::world::World;

/// The documented second, and time for the commit.
const LATE_MAX_MS: u64 = 1_000 + 500;
/// A leader proposes a tick every 250 ms. A longer gap means that it cannot commit promptly.
const TICK_GAP_MAX_MS: u64 = 400;
/// By then, a lease grant has brought every node the leader's clock.
const SYNCHRONIZED_MS: u64 = 1_000;

#[derive(Default)]
pub struct Punctual {
    /// When each message was first sent, and when it was first acknowledged. Its delay begins between the two. The
    /// latter is less the `absorbed_ms` at that time.
    sent_ms: BTreeMap<MessageId, u64>,
    acknowledged_ms: BTreeMap<MessageId, u64>,
    progress: Option<Progress>,
    looked_ms: u64,
    /// The total time for which leaders have waited to learn the clock.
    unsettled_ms: u64,
    /// The part of it that the other nodes have taken out of their estimates too.
    absorbed_ms: u64,
    has_wrong_clock: bool,
    has_crashed: bool,
}

/// A period in which one leader has committed its ticks without a gap.
#[derive(Clone, Copy)]
struct Progress {
    leader: usize,
    since_ms: u64,
    clock_ms: u64,
    ticked_ms: u64,
}

fn delay_ms(message: MessageId) -> u64 {
    delay_s(message.number) * 1000
}

impl Punctual {
    fn is_time_known(&self) -> bool {
        !(self.has_wrong_clock && self.has_crashed)
    }

    /// Since when this leader has committed promptly.
    fn committing_since_ms(&mut self, leader: usize, clock_ms: u64) -> u64 {
        let now_ms = now_ms();
        let unbroken =
            |known: &Progress| known.leader == leader && now_ms <= known.ticked_ms + TICK_GAP_MAX_MS;
        let begun = Progress { leader, since_ms: now_ms, clock_ms, ticked_ms: now_ms };
        let mut progress = self.progress.filter(unbroken).unwrap_or(begun);
        if progress.clock_ms != clock_ms {
            (progress.clock_ms, progress.ticked_ms) = (clock_ms, now_ms);
        }
        self.progress.insert(progress).since_ms
    }
}

impl Invariant for Punctual {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Sending { message } if message.publisher == DELAYING_PUBLISHER => {
                self.sent_ms.entry(message).or_insert(entry.at_ms);
            }
            Event::Acknowledged { message, .. } if message.publisher == DELAYING_PUBLISHER => {
                self.acknowledged_ms.entry(message).or_insert(entry.at_ms - self.absorbed_ms);
            }
            Event::ClockFault => self.has_wrong_clock = true,
            Event::Crashed { .. } => self.has_crashed = true,
            Event::Delivered { message, .. } if self.is_time_known() => {
                let due_ms = self.sent_ms.get(&message)? + delay_ms(message);
                return (entry.at_ms < due_ms)
                    .then(|| format!("punctual: {message} arrived {} ms early", due_ms - entry.at_ms));
            }
            _ => {}
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        let elapsed_ms = now_ms() - std::mem::replace(&mut self.looked_ms, now_ms());
        if self.acknowledged_ms.is_empty() || !self.is_time_known() {
            return None;
        }
        let running = world.members().filter_map(|machine| Some((machine.number, machine.member()?)));
        let leaders = running.filter(|(_, member)| member.raft.is_leader());
        let (leader, member) = leaders.min_by_key(|(_, member)| !member.broker.node.is_clock_known())?;
        if !member.broker.node.is_clock_known() {
            self.unsettled_ms += elapsed_ms;
            return None;
        }
        let state = member.broker.state();
        let since_ms = self.committing_since_ms(leader, state.cluster().clock_ms());
        if now_ms() > since_ms + SYNCHRONIZED_MS {
            self.absorbed_ms = self.unsettled_ms;
        }
        state.delayed().due(u64::MAX, usize::MAX).into_iter().find_map(|(_, waiting)| {
            let message = MessageId::parse(waiting.message.payload()).ok()?;
            let due_ms = self.acknowledged_ms.get(&message)? + self.unsettled_ms + delay_ms(message);
            (now_ms() > due_ms.max(since_ms) + LATE_MAX_MS).then(|| {
                format!(
                    "punctual: {message} was due by {due_ms} ms and still waits, although n{leader} has been \
                     committing since {since_ms} ms"
                )
            })
        })
    }
}
