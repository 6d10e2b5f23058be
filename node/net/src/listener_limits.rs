//! The connection limit and the accept rate of one listener.

use std::sync::atomic::{AtomicU32, Ordering};

use session::overload::{LiveRate, Rate, SharedBucket};

/// The limits and the number of clients of one listener, shared by its sockets in all loops.
#[derive(Debug, Default)]
pub struct ListenerLimits {
    /// 0: no limit besides the node's own.
    connections_max: AtomicU32,
    accept_rate: LiveRate,
    bucket: SharedBucket,
    clients: AtomicU32,
}

impl ListenerLimits {
    /// `None`: no limit besides the node's own.
    pub fn new(connections_max: Option<u32>, accept_rate: Option<Rate>) -> Self {
        let share = Self::default();
        share.set(connections_max, accept_rate);
        share
    }

    /// As [`ListenerLimits::new`]. Connected clients stay.
    pub fn set(&self, connections_max: Option<u32>, accept_rate: Option<Rate>) {
        self.connections_max.store(connections_max.unwrap_or(0), Ordering::Relaxed);
        self.accept_rate.set(accept_rate);
    }

    /// Clients that are connected through this listener.
    pub fn clients(&self) -> u32 {
        self.clients.load(Ordering::Relaxed)
    }

    pub fn connections_max(&self) -> Option<u32> {
        Some(self.connections_max.load(Ordering::Relaxed)).filter(|max| *max > 0)
    }

    pub fn accept_rate(&self) -> Option<Rate> {
        self.accept_rate.get()
    }

    /// Whether the connection limit is reached.
    pub(super) fn is_full(&self) -> bool {
        self.connections_max().is_some_and(|max| self.clients() >= max)
    }

    pub(super) fn client_came(&self) {
        self.clients.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn client_left(&self) {
        self.clients.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn take(&self, now_ns: u64) -> Result<(), u64> {
        self.accept_rate().map_or(Ok(()), |rate| self.bucket.take(rate, now_ns))
    }

    fn give_back(&self) {
        if let Some(rate) = self.accept_rate() {
            self.bucket.give_back(rate);
        }
    }
}

/// The accept rate of a node, over all its listeners.
#[derive(Debug)]
pub(super) struct AcceptLimiter {
    bucket: SharedBucket,
    began: util::env::Instant,
}

impl AcceptLimiter {
    pub fn new() -> Self {
        Self { bucket: SharedBucket::default(), began: util::env::now() }
    }

    /// Admits one connection, at this rate of the node and at that of the listener.
    ///
    /// # Errors
    /// Not now. The next attempt may succeed after this many milliseconds, at least 1.
    pub fn admit(&self, rate: Option<Rate>, share: &ListenerLimits) -> Result<(), u64> {
        if rate.is_none() && share.accept_rate().is_none() {
            return Ok(());
        }
        let now_ns = u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let admitted = share.take(now_ns).and_then(|()| {
            let taken = rate.map_or(Ok(()), |rate| self.bucket.take(rate, now_ns));
            taken.inspect_err(|_| share.give_back())
        });
        admitted.map_err(|wait_ns| wait_ns.div_ceil(1_000_000).max(1))
    }

    /// Gives back an admission that was not used.
    pub fn give_back(&self, rate: Option<Rate>, share: &ListenerLimits) {
        share.give_back();
        if let Some(rate) = rate {
            self.bucket.give_back(rate);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_lower_of_two_rates_applies_and_does_not_use_up_the_other() {
        let (door, rate) = (AcceptLimiter::new(), Rate::new(1, 5_000));
        let (slow, free) = (ListenerLimits::new(None, Rate::new(1, 2_000)), ListenerLimits::default());
        let admitted = |share: &ListenerLimits| (0..10).filter(|_| door.admit(rate, share).is_ok()).count();
        assert_eq!((admitted(&slow), admitted(&free)), (2, 3));
        assert_eq!(door.admit(rate, &free), Err(1_000));
        door.give_back(rate, &free);
        assert_eq!(admitted(&slow), 0, "its own rate is used up");
        assert_eq!(admitted(&free), 1);
    }
}
