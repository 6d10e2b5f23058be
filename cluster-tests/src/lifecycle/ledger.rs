//! Compares what was acknowledged with what a destination has. All times are true Unix time in milliseconds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Far below a clock step, and above any delay between a node's clock reading and the publisher's.
const DATE_TOLERANCE_MS: u64 = 30_000;

/// Where a message was published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// An order, published at the primary.
    Site,
    /// A command, published at the center.
    Center,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub origin: Origin,
    pub sent_ms: u64,
    pub acked_ms: u64,
}

impl Message {
    /// Whether a broker may have accepted the message within this period.
    fn overlaps(&self, period: &RangeInclusive<u64>) -> bool {
        self.acked_ms >= *period.start() && self.sent_ms <= *period.end()
    }
}

/// The acknowledged messages, by number.
pub(super) type Ledger = BTreeMap<u64, Message>;

/// A message as a destination has it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Arrival {
    /// `None`: it was published at a clone or a drill.
    pub number: Option<u64>,
    /// The receive time that a flow has reported.
    pub date_ms: Option<u64>,
}

/// What one destination owes, and what it has.
#[derive(Clone, Debug)]
pub(super) struct Account {
    origin: Origin,
    /// From the removal of its namesake to the end of its creation.
    created: RangeInclusive<u64>,
    /// The periods whose messages were announced as possibly lost.
    waivers: Vec<RangeInclusive<u64>>,
    /// The reported date of each message that has arrived.
    arrived: BTreeMap<u64, Option<u64>>,
    foreign: usize,
    tolerates_foreign: bool,
    /// Messages that were part of a violation, which later steps do not repeat.
    reported: BTreeSet<u64>,
}

impl Account {
    pub fn new(origin: Origin, created: RangeInclusive<u64>) -> Self {
        Account {
            origin,
            created,
            waivers: Vec::new(),
            arrived: BTreeMap::new(),
            foreign: 0,
            tolerates_foreign: false,
            reported: BTreeSet::new(),
        }
    }

    pub fn waive(&mut self, period: RangeInclusive<u64>) {
        self.waivers.push(period);
    }

    pub fn tolerate_foreign(&mut self) {
        self.tolerates_foreign = true;
    }

    pub fn record(&mut self, arrival: Arrival) {
        match arrival.number {
            Some(number) => _ = self.arrived.insert(number, arrival.date_ms),
            None => self.foreign += 1,
        }
    }

    /// Forgets the arrivals, for a destination that a restore can roll back and that is read in full.
    pub fn clear(&mut self) {
        self.arrived.clear();
        self.foreign = 0;
    }

    /// The messages that were acknowledged before `cutoff_ms`, and are still owed.
    pub fn missing(&self, ledger: &Ledger, cutoff_ms: u64) -> Vec<u64> {
        self.select(ledger, |number, message| {
            message.sent_ms > *self.created.end()
                && message.acked_ms < cutoff_ms
                && !self.arrived.contains_key(&number)
                && !self.waivers.iter().any(|period| message.overlaps(period))
        })
    }

    /// The number of messages that have not arrived, whether they are owed or not.
    pub fn count_absent(&self, ledger: &Ledger) -> usize {
        ledger.keys().filter(|number| !self.arrived.contains_key(number)).count()
    }

    /// Describes each new violation. Dates are not checked in the periods of `wrong_clock`.
    pub fn settle(
        &mut self,
        ledger: &Ledger,
        cutoff_ms: u64,
        wrong_clock: &[RangeInclusive<u64>],
    ) -> Vec<String> {
        let missing = self.missing(ledger, cutoff_ms);
        let inherited = self.select(ledger, |number, message| {
            message.acked_ms < *self.created.start() && self.arrived.contains_key(&number)
        });
        let misdated = self.select(ledger, |number, message| {
            let Some(Some(date_ms)) = self.arrived.get(&number) else { return false };
            let earliest_ms = message.sent_ms.saturating_sub(DATE_TOLERANCE_MS);
            !(earliest_ms..=message.acked_ms + DATE_TOLERANCE_MS).contains(date_ms)
                && !wrong_clock.iter().any(|period| message.overlaps(period))
        });
        let mut violations = Vec::new();
        for (numbers, what) in
            [(missing, "are missing"), (inherited, "belong to its namesake"), (misdated, "have a wrong date")]
        {
            let (Some(first), Some(last)) = (numbers.first(), numbers.last()) else { continue };
            let [first_age_ms, last_age_ms] =
                [first, last].map(|n| cutoff_ms.saturating_sub(ledger[n].acked_ms));
            violations.push(format!(
                "{} messages {what}, from #{first} (acknowledged {first_age_ms} ms ago) to #{last} ({last_age_ms} ms ago)",
                numbers.len()
            ));
            self.reported.extend(numbers);
        }
        if self.foreign > 0 && !self.tolerates_foreign {
            violations.push(format!("{} messages are from a clone or a drill", self.foreign));
            self.tolerate_foreign();
        }
        violations
    }

    fn select(&self, ledger: &Ledger, holds: impl Fn(u64, &Message) -> bool) -> Vec<u64> {
        let selected = ledger.iter().filter(|&(number, message)| {
            message.origin == self.origin && !self.reported.contains(number) && holds(*number, message)
        });
        selected.map(|(number, _)| *number).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Message `n` is sent at `100 * n`, and acknowledged 10 ms later.
    fn ledger() -> Ledger {
        let message = |n: u64| Message { origin: Origin::Site, sent_ms: 100 * n, acked_ms: 100 * n + 10 };
        (1..=9).map(|n| (n, message(n))).collect()
    }

    fn arrival(number: u64) -> Arrival {
        Arrival { number: Some(number), date_ms: Some(100 * number) }
    }

    #[test]
    fn a_message_is_owed_after_the_creation_and_outside_waivers() {
        let mut account = Account::new(Origin::Site, 150..=205);
        account.record(arrival(3));
        account.waive(505..=605);
        assert_eq!(account.missing(&ledger(), 905), [4, 7, 8]);
        assert!(Account::new(Origin::Center, 0..=0).missing(&ledger(), 905).is_empty());
    }

    #[test]
    fn each_kind_of_violation_is_reported_once() {
        let misdated = Arrival { number: Some(9), date_ms: Some(7_200_000) };
        let foreign = Arrival { number: None, date_ms: None };
        let cases = [
            (vec![arrival(8), arrival(9)], 0),
            (vec![arrival(9)], 1),
            (vec![arrival(1), arrival(8), arrival(9)], 1),
            (vec![arrival(8), misdated], 1),
            (vec![arrival(8), arrival(9), foreign], 1),
        ];
        for (arrivals, violations) in cases {
            let mut account = Account::new(Origin::Site, 650..=750);
            arrivals.iter().for_each(|arrival| account.record(*arrival));
            assert_eq!(account.settle(&ledger(), 1_000, &[]).len(), violations, "{arrivals:?}");
            assert!(account.settle(&ledger(), 1_000, &[]).is_empty(), "{arrivals:?}");
        }
    }

    #[test]
    fn a_date_may_be_wrong_while_the_clock_is() {
        let mut account = Account::new(Origin::Site, 850..=850);
        account.record(Arrival { number: Some(9), date_ms: Some(7_200_000) });
        assert!(account.settle(&ledger(), 1_000, &[0..=10, 890..=920]).is_empty());
    }
}
