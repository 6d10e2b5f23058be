//! Compares what was acknowledged with what a destination has. All times are true Unix time in milliseconds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Far below a clock step, and above any delay between a node's clock reading and the publisher's.
const DATE_TOLERANCE_MS: u64 = 30_000;

/// Where a message was published, and for which destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// An order, published at the primary.
    Site,
    /// A command, published at the center.
    Center,
    /// A job for the center's ordered queue, published at the primary.
    Task,
    /// A message that the center's ACL denies, published at the primary.
    Denied,
    /// A message for the center, published at a clone.
    Clone,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Message {
    pub origin: Origin,
    pub sent_ms: u64,
    pub acked_ms: u64,
    /// The topic or ordered key within which a bridge keeps the order.
    pub key: &'static str,
    /// Whether its publisher sent it more than once, at QoS 2.
    pub is_resent: bool,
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
    /// The numbers in order of arrival, if the destination must have each once and in order.
    sequence: Option<Vec<u64>>,
    /// The periods whose messages may arrive more than once.
    repeatable: Vec<RangeInclusive<u64>>,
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
            sequence: None,
            repeatable: Vec::new(),
            foreign: 0,
            tolerates_foreign: false,
            reported: BTreeSet::new(),
        }
    }

    pub fn waive(&mut self, period: RangeInclusive<u64>) {
        self.waivers.push(period);
    }

    /// Makes duplicates and reordering violations.
    pub fn require_sequence(&mut self) {
        self.sequence = Some(Vec::new());
    }

    pub fn tolerate_repeats(&mut self, period: RangeInclusive<u64>) {
        self.repeatable.push(period);
    }

    pub fn tolerate_foreign(&mut self) {
        self.tolerates_foreign = true;
    }

    pub fn record(&mut self, arrival: Arrival) {
        if let Some(sequence) = &mut self.sequence {
            sequence.extend(arrival.number);
        }
        match arrival.number {
            Some(number) => _ = self.arrived.insert(number, arrival.date_ms),
            None => self.foreign += 1,
        }
    }

    /// Forgets the arrivals, for a destination that a restore can roll back and that is read in full.
    pub fn clear(&mut self) {
        self.arrived.clear();
        if let Some(sequence) = &mut self.sequence {
            sequence.clear();
        }
        self.foreign = 0;
    }

    /// The messages that were acknowledged before `cutoff_ms`, and are still owed.
    pub fn missing(&self, ledger: &Ledger, cutoff_ms: u64) -> Vec<u64> {
        self.select(ledger, |number, message| {
            message.sent_ms > *self.created.end()
                && message.acked_ms < cutoff_ms
                && !self.arrived.contains_key(&number)
                && !self.is_waived(message)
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
        for (numbers, what) in [
            (missing, "are missing"),
            (inherited, "belong to its namesake"),
            (misdated, "have a wrong date"),
            (self.duplicated(ledger), "are duplicated"),
            (self.overtaken(ledger), "were overtaken"),
        ] {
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

    fn is_waived(&self, message: &Message) -> bool {
        self.waivers.iter().any(|period| message.overlaps(period))
    }

    fn duplicated(&self, ledger: &Ledger) -> Vec<u64> {
        let mut copies = BTreeMap::<u64, usize>::new();
        for number in self.sequence.iter().flatten() {
            *copies.entry(*number).or_default() += 1;
        }
        self.select(ledger, |number, message| {
            // A cluster that has lost the first attempt takes the publisher's retry for a new message.
            let is_republished = message.is_resent && self.is_waived(message);
            copies.get(&number).is_some_and(|count| *count > 1)
                && !is_republished
                && !self.repeatable.iter().any(|period| message.overlaps(period))
        })
    }

    /// The messages that first arrived after a later one of their key. One that may be lost may also be late.
    fn overtaken(&self, ledger: &Ledger) -> Vec<u64> {
        let mut newest_by_key = BTreeMap::new();
        let mut is_late = BTreeMap::new();
        for number in self.sequence.iter().flatten() {
            let Some(message) = ledger.get(number) else { continue };
            let newest = newest_by_key.entry(message.key).or_insert(number);
            is_late.entry(*number).or_insert(number < *newest);
            *newest = number.max(*newest);
        }
        self.select(ledger, |number, message| is_late.get(&number) == Some(&true) && !self.is_waived(message))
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
        let message = |n: u64| Message {
            origin: Origin::Site,
            sent_ms: 100 * n,
            acked_ms: 100 * n + 10,
            key: ["even", "odd"][n as usize % 2],
            is_resent: n == 1,
        };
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

    fn sequenced(numbers: &[u64]) -> Account {
        let mut account = Account::new(Origin::Site, 0..=0);
        account.require_sequence();
        numbers.iter().for_each(|number| account.record(arrival(*number)));
        account
    }

    #[test]
    fn an_announced_loss_excuses_only_a_duplicate_that_the_publisher_has_resent() {
        let mut account = sequenced(&[1, 2, 3, 1, 2, 3, 4]);
        assert_eq!(account.duplicated(&ledger()), [1, 2, 3]);
        account.waive(0..=900);
        assert_eq!(account.duplicated(&ledger()), [2, 3]);
        account.tolerate_repeats(300..=300);
        assert_eq!(account.duplicated(&ledger()), [2]);
    }

    #[test]
    fn order_applies_to_the_first_arrivals_of_one_key() {
        assert!(sequenced(&[2, 4, 1, 3, 2]).overtaken(&ledger()).is_empty());
        assert_eq!(sequenced(&[5, 2, 1, 3, 4]).overtaken(&ledger()), [1, 3]);
    }

    #[test]
    fn a_date_may_be_wrong_while_the_clock_is() {
        let mut account = Account::new(Origin::Site, 850..=850);
        account.record(Arrival { number: Some(9), date_ms: Some(7_200_000) });
        assert!(account.settle(&ledger(), 1_000, &[0..=10, 890..=920]).is_empty());
    }
}
