//! The ledger of wills: how each connection ended, and when its will arrived.

use std::collections::HashMap;
use std::ops::RangeFrom;
use std::time::Duration;

use cluster_tests::mqtt::Will;

/// The Will Delay Interval of the devices that have one.
const DELAY: Duration = Duration::from_secs(30);
/// How much later than the cluster a client may learn that its connection has ended. A killed process closes its
/// sockets only after it has freed its memory.
const SKEW: Duration = Duration::from_secs(2);

/// A device, and the number of its attempt to connect. The payload of a will names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Attempt {
    pub device: u32,
    pub number: u32,
}

impl Attempt {
    /// Every tenth device has a will delay, in runs of ten so that all nodes get some.
    fn is_delayed(self) -> bool {
        self.device % 100 < 10
    }

    pub fn will(self, topic: String) -> Will {
        let payload = [self.device.to_le_bytes(), self.number.to_le_bytes()].concat();
        let delay_s = if self.is_delayed() { DELAY.as_secs() as u32 } else { 0 };
        Will { topic, payload, delay_s, ..Will::new("", "", 1) }
    }
}

/// Milliseconds since the fleet started.
pub type Millis = u32;

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    is_refused: bool,
    /// When the client lost the connection, after a successful CONNACK.
    ended_at: Option<Millis>,
    /// When the client got its next successful CONNACK.
    resumed_at: Option<Millis>,
    published_at: Option<Millis>,
    is_repeated: bool,
}

impl Record {
    /// Whether MQTT forbids the will that arrived at `at`. The client may never have learned the outcome of its
    /// CONNECT, which allows one.
    fn is_false(&self, at: Millis, is_delayed: bool, is_connected: bool) -> bool {
        let Some(ended_at) = self.ended_at else { return self.is_refused || is_connected };
        let delay_ms = if is_delayed { DELAY.as_millis() as Millis } else { 0 };
        let due_at = (ended_at + delay_ms).saturating_sub(SKEW.as_millis() as Millis);
        at < due_at || self.resumed_at.is_some_and(|resumed_at| resumed_at < due_at)
    }
}

/// Counts of wills.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub immediate: usize,
    pub delayed: usize,
    /// Delayed wills that have not arrived, as when the client resumed its session in time.
    pub withheld: usize,
    /// Wills without a delay that have not arrived.
    pub missing: usize,
    pub repeated: usize,
    pub false_wills: usize,
}

#[derive(Default)]
pub struct Wills {
    records: HashMap<Attempt, Record>,
    /// Ended connections whose will has no delay and has not arrived.
    pub awaited: usize,
}

impl Wills {
    pub fn refused(&mut self, attempt: Attempt) {
        self.records.entry(attempt).or_default().is_refused = true;
    }

    pub fn ended(&mut self, attempt: Attempt, now: Millis) {
        let record = self.records.entry(attempt).or_default();
        record.ended_at = Some(now);
        self.awaited += usize::from(!attempt.is_delayed() && record.published_at.is_none());
    }

    /// Notes that the device of an ended connection is connected again.
    pub fn resumed(&mut self, ended: Attempt, now: Millis) {
        self.records.entry(ended).or_default().resumed_at = Some(now);
    }

    /// Notes a will. A redelivery to the subscriber has the DUP flag; a second publication does not.
    pub fn arrived(&mut self, attempt: Attempt, is_redelivery: bool, now: Millis) {
        let record = self.records.entry(attempt).or_default();
        if record.published_at.is_some() {
            record.is_repeated |= !is_redelivery;
            return;
        }
        record.published_at = Some(now);
        self.awaited -= usize::from(!attempt.is_delayed() && record.ended_at.is_some());
    }

    /// When the wills without a delay arrived, for the connections that ended in this period.
    pub fn arrivals(&self, ended: RangeFrom<Millis>) -> Vec<Millis> {
        let immediate = self.records.iter().filter(|(attempt, _)| !attempt.is_delayed());
        let recent = immediate.filter(|(_, record)| record.ended_at.is_some_and(|at| ended.contains(&at)));
        recent.filter_map(|(_, record)| record.published_at).collect()
    }

    pub fn verdict(&self, is_connected: impl Fn(Attempt) -> bool) -> Verdict {
        let mut verdict = Verdict { missing: self.awaited, ..Verdict::default() };
        for (attempt, record) in &self.records {
            let is_delayed = attempt.is_delayed();
            let Some(at) = record.published_at else {
                verdict.withheld += usize::from(is_delayed && record.ended_at.is_some());
                continue;
            };
            *if is_delayed { &mut verdict.delayed } else { &mut verdict.immediate } += 1;
            verdict.repeated += usize::from(record.is_repeated);
            verdict.false_wills += usize::from(record.is_false(at, is_delayed, is_connected(*attempt)));
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAYED: Attempt = Attempt { device: 0, number: 1 };
    const IMMEDIATE: Attempt = Attempt { device: 10, number: 1 };

    #[test]
    fn a_will_is_false_if_it_is_early_or_its_client_resumed_within_the_delay() {
        // The connection ends at 10 s.
        for (attempt, resumed_at, arrived_at, false_wills) in [
            (IMMEDIATE, 11_000, 12_000, 0),
            (IMMEDIATE, 11_000, 9_500, 0),
            (IMMEDIATE, 11_000, 5_000, 1),
            (DELAYED, 50_000, 41_000, 0),
            (DELAYED, 50_000, 12_000, 1),
            (DELAYED, 20_000, 41_000, 1),
        ] {
            let mut wills = Wills::default();
            wills.ended(attempt, 10_000);
            wills.resumed(attempt, resumed_at);
            wills.arrived(attempt, false, arrived_at);
            let verdict = wills.verdict(|_| false);
            assert_eq!(verdict.false_wills, false_wills, "{attempt:?}, {resumed_at}, {arrived_at}");
        }
    }

    #[test]
    fn a_will_is_false_if_its_client_is_connected_or_was_refused() {
        let mut wills = Wills::default();
        wills.arrived(IMMEDIATE, false, 0);
        assert_eq!(wills.verdict(|_| false).false_wills, 0, "no CONNACK");
        assert_eq!(wills.verdict(|_| true).false_wills, 1);
        wills.refused(IMMEDIATE);
        assert_eq!(wills.verdict(|_| false).false_wills, 1);
    }

    #[test]
    fn missing_and_repeated_wills_are_counted_but_redeliveries_are_not() {
        let mut wills = Wills::default();
        wills.ended(IMMEDIATE, 0);
        wills.ended(DELAYED, 0);
        assert_eq!(wills.verdict(|_| false), Verdict { missing: 1, withheld: 1, ..Verdict::default() });
        wills.arrived(IMMEDIATE, false, 1);
        wills.arrived(IMMEDIATE, true, 2);
        assert_eq!(wills.verdict(|_| false), Verdict { immediate: 1, withheld: 1, ..Verdict::default() });
        wills.arrived(IMMEDIATE, false, 3);
        assert_eq!(wills.verdict(|_| false).repeated, 1);
    }
}
