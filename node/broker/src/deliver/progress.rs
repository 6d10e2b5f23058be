//! Acknowledgements of queued deliveries, collected before they go to the log.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use state::{DeliveryStep, Incarnation, QueueSeq};

/// With so many steps, those of a session are proposed at once.
pub const STEPS_MAX: usize = 64;

struct PendingSteps {
    incarnation: Incarnation,
    steps: Vec<(QueueSeq, DeliveryStep)>,
}

/// One session's steps, to be proposed together.
#[derive(Debug, PartialEq, Eq)]
pub struct SessionProgress {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    pub steps: Vec<(QueueSeq, DeliveryStep)>,
}

/// The steps of all sessions owned here that have not been proposed.
#[derive(Default)]
pub struct Progress(Mutex<HashMap<Arc<str>, PendingSteps>>);

impl Progress {
    /// Adds a session's steps. Returns all of them once there are enough.
    pub fn add(
        &self,
        client: &Arc<str>,
        incarnation: Incarnation,
        steps: &[(QueueSeq, DeliveryStep)],
    ) -> Option<SessionProgress> {
        let mut all = self.0.lock();
        let pending = all
            .entry(client.clone())
            .or_insert_with(|| PendingSteps { incarnation, steps: Vec::with_capacity(steps.len()) });
        if pending.incarnation != incarnation {
            // Steps of an earlier owner that were not proposed are dropped: the client gets those messages
            // again.
            *pending = PendingSteps { incarnation, steps: Vec::new() };
        }
        pending.steps.extend_from_slice(steps);
        if pending.steps.len() < STEPS_MAX {
            return None;
        }
        all.remove(client).map(|w| of(client.clone(), w))
    }

    /// Takes the steps of one session.
    pub fn take(&self, client: &Arc<str>, incarnation: Incarnation) -> Option<SessionProgress> {
        let mut all = self.0.lock();
        if all.get(client)?.incarnation != incarnation {
            return None;
        }
        all.remove(client).map(|w| of(client.clone(), w))
    }

    /// Whether a session has enough steps to refill a full window of this size without waiting for more. Up to a
    /// window of 31, every step counts; with a large one, the client has enough work meanwhile.
    pub fn refills(&self, client: &str, window: u16) -> bool {
        self.0.lock().get(client).is_some_and(|pending| pending.steps.len() >= usize::from(window / 16))
    }

    /// Takes the steps of all sessions, sorted by client id.
    pub fn take_all(&self) -> Vec<SessionProgress> {
        let mut all: Vec<_> = std::mem::take(&mut *self.0.lock()).into_iter().collect();
        all.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        all.into_iter().map(|(client, pending)| of(client, pending)).collect()
    }
}

fn of(client: Arc<str>, pending: PendingSteps) -> SessionProgress {
    SessionProgress { client, incarnation: pending.incarnation, steps: pending.steps }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_steps_are_proposed_at_once() {
        let progress = Progress::default();
        let client: Arc<str> = "c".into();
        for seq in 0..STEPS_MAX as u64 - 1 {
            assert_eq!(progress.add(&client, 1, &[(seq, DeliveryStep::Done)]), None);
        }
        let all = progress.add(&client, 1, &[(99, DeliveryStep::Done)]).expect("full");
        assert_eq!(all.steps.len(), STEPS_MAX);
        assert!(progress.take_all().is_empty());
    }

    #[test]
    fn steps_of_an_earlier_owner_are_dropped() {
        let progress = Progress::default();
        let client: Arc<str> = "c".into();
        progress.add(&client, 1, &[(0, DeliveryStep::Done)]);
        progress.add(&client, 2, &[(5, DeliveryStep::Done)]);
        assert_eq!(progress.take(&client, 1), None);
        assert_eq!(progress.take(&client, 2).expect("the new owner's").steps.len(), 1);
    }
}
