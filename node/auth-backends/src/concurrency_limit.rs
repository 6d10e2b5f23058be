//! Bounds how many tasks run at the same time, and how many wait.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// A semaphore with a bounded queue.
#[derive(Clone, Debug)]
pub struct ConcurrencyLimit {
    /// A permit for each task that runs or waits.
    places: Arc<Semaphore>,
    inside: Arc<Semaphore>,
}

/// A place in the queue.
#[derive(Debug)]
pub struct QueuePlace {
    place: OwnedSemaphorePermit,
    inside: Arc<Semaphore>,
}

/// The right to run, until it is dropped.
#[derive(Debug)]
pub struct RunPermit {
    _place: OwnedSemaphorePermit,
    _inside: OwnedSemaphorePermit,
}

impl ConcurrencyLimit {
    pub fn new(at_a_time: usize, waiting_max: usize) -> Self {
        Self {
            places: Arc::new(Semaphore::new(at_a_time + waiting_max)),
            inside: Arc::new(Semaphore::new(at_a_time)),
        }
    }

    /// Takes a place in the queue at once; `None`: the queue is full.
    pub fn try_enqueue(&self) -> Option<QueuePlace> {
        let place = self.places.clone().try_acquire_owned().ok()?;
        Some(QueuePlace { place, inside: self.inside.clone() })
    }
}

impl QueuePlace {
    /// Waits its turn, first come, first served; `None`: it took longer than `patience`.
    pub async fn acquire(self, patience: Duration) -> Option<RunPermit> {
        let inside = timeout(patience, self.inside.acquire_owned()).await.ok()?.ok()?;
        Some(RunPermit { _place: self.place, _inside: inside })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn running_and_waiting_tasks_are_bounded() {
        let gate = ConcurrencyLimit::new(1, 1);
        let first = gate.try_enqueue().expect("room").acquire(PATIENCE).await.expect("in");
        let second = gate.try_enqueue().expect("room to wait");
        assert!(gate.try_enqueue().is_none());
        assert!(second.acquire(PATIENCE).await.is_none(), "it timed out");
        let third = gate.try_enqueue().expect("the second has left");
        drop(first);
        let third = third.acquire(PATIENCE).await.expect("in");
        let fourth = gate.try_enqueue().expect("room to wait");
        assert!(gate.try_enqueue().is_none());
        drop((third, fourth));
        gate.try_enqueue().expect("room").acquire(PATIENCE).await.expect("in");
    }
}
