//! Congestion control for proposals: how much a node keeps in flight to the log.
//!
//! The window follows the commit latency, as in FAST TCP. It grows while commits take little longer than on an idle
//! link, and shrinks when they queue. So a long link is filled, and a slow one keeps room for heartbeats and leases.

use std::time::Duration;

use super::proposal_queue::MAX_PACK_BYTES;

/// The smallest window, in slots. That many packs may be in flight whatever their size.
pub const MIN_SLOTS: usize = 2;
/// The largest window: 4 MiB, the HTTP/2 flow control window of a stream.
const MAX_SLOTS: usize = 64;
/// No more packs are ever in flight.
pub const MAX_PACKS: usize = with_headroom(MAX_SLOTS);
/// The commit latency to aim for, relative to that of an idle link.
const TARGET_LATENCY: f64 = 1.25;
const GROWTH_GAIN: f64 = 2.0;
/// Slots that an underused window loses per applied pack, so that it does not license a burst much later.
const IDLE_DECAY: f64 = 0.25;
/// The base latency is the minimum of this many samples.
const BASE_SAMPLES: u32 = 16;

/// Bulk publishers are paused at the window. Packs may exceed it, so that other commands do not wait for a slot.
const fn with_headroom(slots: usize) -> usize {
    slots + slots / 2
}

/// A pack takes one slot, and a command that is larger than a pack takes several.
pub fn slots_of(bytes: usize) -> usize {
    bytes.div_ceil(MAX_PACK_BYTES).max(1)
}

/// What the window must be told when a pack has been applied.
#[derive(Clone, Copy, Debug)]
pub struct Flight {
    slots: usize,
    /// Slots in flight when it was sent, its own included.
    load: usize,
    /// The window could not have made it any faster.
    measures_base: bool,
}

#[derive(Debug)]
pub struct Window {
    size: f64,
    in_flight: usize,
    /// The commit latency without queueing.
    base: Duration,
    /// The minimum and the count of the samples that will replace `base`. Only these can raise it: a minimum over all
    /// recent samples would include this node's own queue, and inflate the window without bound.
    next_base: (Duration, u32),
}

impl Default for Window {
    fn default() -> Self {
        Self { size: MIN_SLOTS as f64, in_flight: 0, base: Duration::MAX, next_base: (Duration::MAX, 0) }
    }
}

impl Window {
    /// The size in slots.
    pub fn size(&self) -> usize {
        self.size as usize
    }

    /// Whether another pack may be sent.
    pub fn has_room(&self) -> bool {
        self.in_flight < with_headroom(self.size())
    }

    /// Forgets what was measured, after the route was lost or changed.
    pub fn restart(&mut self) {
        *self = Self { in_flight: self.in_flight, ..Self::default() };
    }

    pub fn sent(&mut self, bytes: usize) -> Flight {
        let slots = slots_of(bytes);
        self.in_flight += slots;
        let load = self.in_flight;
        Flight { slots, load, measures_base: load <= MIN_SLOTS || self.size() <= MIN_SLOTS }
    }

    pub fn applied(&mut self, flight: Flight, latency: Duration) {
        // Packs travel in bursts. The first of a burst saw an empty window when it was sent, and the last sees one now.
        let load = flight.load.max(self.in_flight);
        self.in_flight -= flight.slots;
        let latency = latency.max(Duration::from_micros(1));
        self.update_base(flight, latency);
        let slack = TARGET_LATENCY * self.base.div_duration_f64(latency) - 1.0;
        let change = if slack < 0.0 {
            slack * flight.slots as f64
        } else if 2 * load < self.size() {
            -IDLE_DECAY
        } else {
            slack * flight.slots as f64 * GROWTH_GAIN
        };
        self.size = (self.size + change).clamp(MIN_SLOTS as f64, MAX_SLOTS as f64);
    }

    fn update_base(&mut self, flight: Flight, latency: Duration) {
        self.base = self.base.min(latency);
        if flight.measures_base {
            let (least, samples) = (self.next_base.0.min(latency), self.next_base.1 + 1);
            self.next_base = (least, samples);
            if samples == BASE_SAMPLES {
                (self.base, self.next_base) = (least, (Duration::MAX, 0));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// A bottleneck followed by a fixed delay, and a sender that keeps its window full.
    #[derive(Default)]
    struct Path {
        window: Window,
        now: Duration,
        busy_until: Duration,
        /// With the times at which they were sent and will be applied.
        flights: VecDeque<(Flight, Duration, Duration)>,
    }

    impl Path {
        /// Runs for a minute. Returns the megabytes per second and the highest latency of its second half.
        fn run(&mut self, delay_ms: u64, mb_per_s: f64) -> (f64, Duration) {
            let half = Duration::from_secs(30);
            let measured = self.now + half;
            let (mut packs, mut highest) = (0, Duration::ZERO);
            while self.now < measured + half {
                while self.window.in_flight < self.window.size() {
                    let transfer = Duration::from_secs_f64(MAX_PACK_BYTES as f64 / (mb_per_s * 1e6));
                    self.busy_until = self.busy_until.max(self.now) + transfer;
                    let applied = self.busy_until + Duration::from_millis(delay_ms);
                    self.flights.push_back((self.window.sent(MAX_PACK_BYTES), self.now, applied));
                }
                let (flight, sent, applied) = self.flights.pop_front().expect("a pack in flight");
                self.now = self.now.max(applied);
                self.window.applied(flight, self.now - sent);
                if self.now >= measured {
                    (packs, highest) = (packs + 1, highest.max(self.now - sent));
                }
            }
            ((packs * MAX_PACK_BYTES) as f64 / 1e6 / half.as_secs_f64(), highest)
        }
    }

    /// The links follow each other, so the window also has to find each one from the size for the last.
    #[test]
    fn the_window_fills_a_link_without_building_a_queue() {
        let mut path = Path::default();
        for (delay_ms, mb_per_s) in [(40, 50.0), (1, 100.0), (40, 1.0), (100, 20.0), (40, 80.0), (200, 10.0)]
        {
            let (throughput, latency) = path.run(delay_ms, mb_per_s);
            assert!(throughput > 0.9 * mb_per_s, "{throughput} of {mb_per_s} MB/s at {delay_ms} ms");
            let smallest_window_s = (MIN_SLOTS * MAX_PACK_BYTES) as f64 / (mb_per_s * 1e6);
            let bound = 1.6 * (delay_ms as f64 / 1e3 + smallest_window_s);
            assert!(latency.as_secs_f64() < bound, "{latency:?} at {delay_ms} ms and {mb_per_s} MB/s");
        }
    }

    #[test]
    fn the_window_is_bounded_and_decays_when_it_is_not_used() {
        let mut path = Path::default();
        path.run(100, 1_000.0);
        assert_eq!(path.window.size(), MAX_SLOTS);
        let latency = Duration::from_millis(100);
        path.flights.drain(..).for_each(|(flight, ..)| path.window.applied(flight, latency));
        for _ in 0..300 {
            let flight = path.window.sent(100);
            path.window.applied(flight, latency);
        }
        assert!(path.window.size() <= MIN_SLOTS + 1, "{:?}", path.window);
    }
}
