//! When messages are due. Pure: times count from the start of the run.

use std::time::Duration;

/// How late a timer may fire by itself; this does not count as late.
const TIMER: Duration = Duration::from_millis(2);

/// The schedule of one publisher. Delayed messages are measured from when they were due: otherwise those that a
/// stall held back would be missing among the slow ones (coordinated omission).
#[derive(Clone, Debug)]
pub struct Pace {
    first: Duration,
    /// Time between two messages; zero if there is no schedule.
    every: Duration,
    sent: u32,
}

impl Pace {
    /// For publisher `index` of `publishers`, which take turns to send `rate_per_s` messages per second together.
    pub fn new(start: Duration, rate_per_s: u32, index: u32, publishers: u32) -> Self {
        if rate_per_s == 0 {
            return Self { first: start, every: Duration::ZERO, sent: 0 };
        }
        let turn = Duration::from_secs(1).div_f64(f64::from(rate_per_s));
        Self { first: start + turn * index, every: turn * publishers, sent: 0 }
    }

    /// When the next message is due.
    pub fn next(&self) -> Duration {
        self.first + self.every * self.sent
    }

    /// Counts the next message as sent `now`, and returns the time from which it is measured.
    pub fn send(&mut self, now: Duration) -> Duration {
        let due = self.next();
        self.sent += 1;
        if self.every.is_zero() || now.saturating_sub(due) <= TIMER { now } else { due }
    }

    /// How many messages are due but have not been sent.
    pub fn behind(&self, now: Duration) -> u64 {
        let late = now.saturating_sub(self.next() + TIMER);
        if self.every.is_zero() || late.is_zero() {
            0
        } else {
            (late.as_nanos() / self.every.as_nanos()) as u64 + 1
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn delayed_messages_are_measured_from_when_they_were_due() {
        // Two publishers, 100 messages a second together.
        let mut pace = Pace::new(ms(1_000), 100, 1, 2);
        assert_eq!(pace.next(), ms(1_010));
        assert_eq!(pace.send(ms(1_011)), ms(1_011), "the timer's own lateness");
        assert_eq!(pace.next(), ms(1_030));
        assert_eq!(pace.behind(ms(1_091)), 3);
        assert_eq!([ms(1_090); 3].map(|now| pace.send(now)), [ms(1_030), ms(1_050), ms(1_070)]);
        assert_eq!(pace.behind(ms(1_091)), 0);
    }

    #[test]
    fn without_a_rate_no_message_is_late() {
        let mut pace = Pace::new(ms(5), 0, 1, 2);
        assert_eq!((pace.next(), pace.send(ms(90)), pace.behind(ms(99))), (ms(5), ms(90), 0));
    }
}
