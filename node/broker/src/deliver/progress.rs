//! Acknowledgements of queued deliveries, collected before they go to the log.

use std::collections::HashMap;
use std::sync::Arc;

use session::Conn;
use state::{DeliveryStep, Incarnation, QueueSeq};
use util::sharded::Striped;

/// With so many steps, those of a session are proposed at once.
pub const STEPS_MAX: usize = 64;

/// One session's steps, to be proposed together.
#[derive(Debug, PartialEq, Eq)]
pub struct SessionProgress {
    pub client: Arc<str>,
    pub incarnation: Incarnation,
    pub steps: Vec<(QueueSeq, DeliveryStep)>,
}

/// The steps that have not been proposed, by connection. `apply` ignores those of a connection that was taken over.
#[derive(Default)]
pub struct Progress(Striped<HashMap<u64, SessionProgress>>);

impl Progress {
    /// Adds a connection's steps. Returns all of them once there are enough.
    pub fn add(&self, conn: &Conn, steps: &[(QueueSeq, DeliveryStep)]) -> Option<SessionProgress> {
        let (client, incarnation) = conn.claim()?;
        let mut stripe = self.0.lock(conn.id());
        let new = || SessionProgress { client: client.clone(), incarnation, steps: Vec::new() };
        let pending = stripe.entry(conn.id()).or_insert_with(new);
        pending.steps.extend_from_slice(steps);
        if pending.steps.len() < STEPS_MAX { None } else { stripe.remove(&conn.id()) }
    }

    /// Takes the steps of one connection.
    pub fn take(&self, conn: &Conn) -> Option<SessionProgress> {
        self.0.lock(conn.id()).remove(&conn.id())
    }

    /// Whether a connection has enough steps to refill a full window of this size without waiting for more. Up to a
    /// window of 31, every step counts; with a large one, the client has enough work meanwhile.
    pub fn refills(&self, conn: &Conn, window: u16) -> bool {
        let stripe = self.0.lock(conn.id());
        stripe.get(&conn.id()).is_some_and(|pending| pending.steps.len() >= usize::from(window / 16))
    }

    /// Takes the steps of all connections, sorted by client id.
    pub fn take_all(&self) -> Vec<SessionProgress> {
        let stripes = self.0.lock_each().map(|mut stripe| std::mem::take(&mut *stripe));
        let mut all: Vec<_> = stripes.flat_map(HashMap::into_values).collect();
        all.sort_unstable_by(|a, b| (&a.client, a.incarnation).cmp(&(&b.client, b.incarnation)));
        all
    }
}

#[cfg(test)]
mod tests {
    use mqtt::Version;
    use session::Limits;
    use session::testing::Harness;

    use super::*;

    fn owner() -> Arc<Conn> {
        Harness::connected(Version::V5, Limits::default(), true).conn
    }

    #[test]
    fn many_steps_are_proposed_at_once() {
        let (progress, conn) = (Progress::default(), owner());
        for seq in 0..STEPS_MAX as u64 - 1 {
            assert_eq!(progress.add(&conn, &[(seq, DeliveryStep::Done)]), None);
        }
        let all = progress.add(&conn, &[(99, DeliveryStep::Done)]).expect("full");
        assert_eq!(all.steps.len(), STEPS_MAX);
        assert!(progress.take_all().is_empty());
    }

    #[test]
    fn steps_of_an_earlier_owner_are_kept_apart() {
        let (progress, old, new) = (Progress::default(), owner(), owner());
        progress.add(&old, &[(0, DeliveryStep::Done)]);
        progress.add(&new, &[(5, DeliveryStep::Done)]);
        assert_eq!(progress.take(&new).expect("the new owner's").steps, [(5, DeliveryStep::Done)]);
        assert_eq!(progress.take_all().len(), 1);
    }
}
