//! **A release uses no attempt, whatever the faults.**
//!
//! If a job moves on to its next attempt, the last delivery of the previous one has failed. A delivery whose release was
//! confirmed has not. So if that applies to all that workers received, another delivery must have been lost in between,
//! which takes a connection that ended. This is checked in the end, when no delivery is in transit any more.
//! Seen to fail when workers send `retry` in place of `release`: seeds 25, 28 and 38.

use std::collections::BTreeMap;

use super::Invariant;
use crate::actors::cast;
use crate::history::{Answer, Attempt, Entry, Event};
use crate::world::World;

/// A node closes a connection that was taken over within this time.
const TAKEOVER_MS: u64 = 100;

#[derive(Default)]
pub struct Released {
    attempts: BTreeMap<Attempt, Deliveries>,
    /// By worker: it has received all that was sent on its connection before this time.
    read_until_ms: BTreeMap<&'static str, u64>,
    gaps: Vec<Gap>,
}

struct Deliveries {
    first_ms: u64,
    /// Those without a confirmed release.
    unreleased: usize,
    /// When the first confirmed release was sent.
    released_ms: Option<u64>,
}

/// A period in which the deliveries to a worker may have been lost. It ends when the worker has reconnected.
struct Gap {
    worker: &'static str,
    start_ms: u64,
    end_ms: Option<u64>,
}

impl Released {
    fn note_read(&mut self, worker: &'static str, until_ms: u64) {
        let known_ms = self.read_until_ms.entry(worker).or_default();
        *known_ms = until_ms.max(*known_ms);
    }
}

impl Invariant for Released {
    fn see(&mut self, &Entry { at_ms, client: worker, ref event, .. }: &Entry) -> Option<String> {
        if !cast::is_worker(worker) {
            return None;
        }
        match *event {
            Event::Connected { asked_ms, .. } => {
                if let Some(gap) = self.gaps.iter_mut().rfind(|gap| gap.worker == worker) {
                    gap.end_ms.get_or_insert(at_ms + TAKEOVER_MS);
                }
                self.note_read(worker, asked_ms);
            }
            Event::Heard { pinged_ms } => self.note_read(worker, pinged_ms),
            Event::Closed { .. } => {
                self.gaps.push(Gap { worker, start_ms: self.read_until_ms[worker], end_ms: None });
            }
            Event::Job { attempt, .. } => {
                let first = Deliveries { first_ms: at_ms, unreleased: 0, released_ms: None };
                self.attempts.entry(attempt).or_insert(first).unreleased += 1;
            }
            Event::AnswerConfirmed { attempt, answer, sent_ms } => {
                self.note_read(worker, sent_ms);
                if matches!(answer, Answer::Release { .. } | Answer::Park) {
                    let deliveries = self.attempts.get_mut(&attempt)?;
                    deliveries.unreleased -= 1;
                    deliveries.released_ms.get_or_insert(sent_ms);
                }
            }
            _ => {}
        }
        None
    }

    fn owed(&self, _: &World) -> Vec<String> {
        let violation = |(attempt, deliveries): (&Attempt, &Deliveries)| {
            let released_ms = deliveries.released_ms.filter(|_| deliveries.unreleased == 0)?;
            let next_ms = self.attempts.get(&Attempt { number: attempt.number + 1, ..*attempt })?.first_ms;
            let overlaps =
                |gap: &Gap| gap.start_ms <= next_ms && gap.end_ms.is_none_or(|end| released_ms <= end);
            (!self.gaps.iter().any(overlaps))
                .then(|| format!("released: {attempt} was released at {released_ms} ms, but has counted"))
        };
        self.attempts.iter().filter_map(violation).collect()
    }
}
