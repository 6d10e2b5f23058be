//! Tells another thread when the event loops have read what their sockets had received.

use std::sync::Arc;

use parking_lot::Mutex;

/// Calls back when the last loop drops it.
pub(super) struct ReadBarrier(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl ReadBarrier {
    pub fn new(passed: Box<dyn FnOnce() + Send>) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(passed))))
    }
}

impl Drop for ReadBarrier {
    fn drop(&mut self) {
        if let Some(passed) = self.0.get_mut().take() {
            passed();
        }
    }
}

/// The barriers that one loop has not passed, each with the number of events that may still precede it.
#[derive(Default)]
pub(super) struct PendingBarriers(Vec<(Arc<ReadBarrier>, usize)>);

impl PendingBarriers {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// epoll reports ready descriptors round robin, so a loop that is never idle passes after one event for each.
    pub fn push(&mut self, barrier: Arc<ReadBarrier>, descriptors: usize) {
        self.0.push((barrier, descriptors));
    }

    /// Call this once the events of a poll are handled. It had room for `capacity`.
    pub fn advance(&mut self, events: usize, capacity: usize) {
        self.0.retain_mut(|(_, ahead)| {
            *ahead = ahead.saturating_sub(events);
            events == capacity && *ahead > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_barrier_passes_when_every_loop_has_drained_or_cycled_its_events() {
        let (sender, passed) = mpsc::channel();
        let barrier = ReadBarrier::new(Box::new(move || sender.send(()).expect("awaited")));
        let (mut quiet, mut saturated) = (PendingBarriers::default(), PendingBarriers::default());
        quiet.push(barrier.clone(), 25);
        saturated.push(barrier, 25);
        quiet.advance(9, 10);
        assert!(quiet.is_empty());
        for _ in 0..3 {
            assert!(passed.try_recv().is_err());
            saturated.advance(10, 10);
        }
        assert_eq!(passed.try_recv(), Ok(()));
    }
}
