//! Sets aside the topics of a site bridge that the receiving cluster has no room for, so that the others go on. No I/O, and no clock.
//!
//! Topics that share a [scope](Scope) form a group, whose rows are retried in their original order. Retries begin with one row
//! of one group and grow with each success, so a lasting refusal costs one row per backoff, however many wait.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connectors::{Item, Outcome, Release, Scope};
use util::env::Instant;

use super::scheduler::Row;
use crate::backoff::{self, Backoff};

/// The longest pause of all groups after a retry without progress.
const SHARED_BACKOFF_MAX: Duration = Duration::from_secs(2);

type GroupId = u64;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Member {
    Topic(Arc<str>),
    Scope(Scope),
}

struct Group {
    members: Vec<Member>,
    /// In the order of the window, without those in flight.
    rows: VecDeque<Row>,
    /// The number of rows in its next retry.
    window: usize,
    failures: u32,
    /// See [`Outcome::Held`].
    cause: u32,
    due: Instant,
}

fn order((_, ticket): &Row) -> (u64, u32) {
    (ticket.message, ticket.index)
}

impl Group {
    fn insert(&mut self, row: Row) {
        self.rows.insert(self.rows.partition_point(|other| order(other) < order(&row)), row);
    }
}

#[derive(Default)]
pub(super) struct Holds {
    groups: BTreeMap<GroupId, Group>,
    index: BTreeMap<Member, GroupId>,
    last_id: GroupId,
    /// The number of groups that made progress in the last retry.
    progressed: usize,
    backoff: Backoff,
    /// When a retry last failed for each cause.
    failed_at: BTreeMap<u32, Instant>,
    paused_until: Option<Instant>,
    due: Option<Instant>,
    released: Vec<Scope>,
}

impl Holds {
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn scopes(&self) -> BTreeSet<Scope> {
        let scopes = self.index.keys().filter_map(|member| match member {
            Member::Scope(scope) => Some(*scope),
            Member::Topic(_) => None,
        });
        scopes.collect()
    }

    /// When the next retry is due.
    pub fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Takes a row if its topic is held, and otherwise returns it.
    pub fn intercept(&mut self, row: Row) -> Option<Row> {
        if self.is_empty() {
            return Some(row);
        }
        let id = self.index.get(&Member::Topic(row.0.topic.clone()));
        let Some(group) = id.and_then(|id| self.groups.get_mut(id)) else { return Some(row) };
        group.insert(row);
        None
    }

    /// Takes a refused row, and merges the groups that its topic and its scopes belong to.
    pub fn hold(&mut self, row: Row, scopes: &[Scope], cause: u32, now: Instant) {
        let mut members: Vec<_> = scopes.iter().copied().map(Member::Scope).collect();
        members.push(Member::Topic(row.0.topic.clone()));
        let mut ids: BTreeSet<_> =
            members.iter().filter_map(|member| self.index.get(member).copied()).collect();
        self.last_id += 1;
        let id = ids.pop_first().unwrap_or(self.last_id);
        let mut rows = vec![row];
        for other in ids.iter().filter_map(|other| self.groups.remove(other)) {
            members.extend(other.members);
            rows.extend(other.rows);
        }
        let group = self.groups.entry(id).or_insert_with(|| Group {
            members: Vec::new(),
            rows: VecDeque::new(),
            window: 1,
            failures: 0,
            cause,
            due: now + backoff::pause(0, None),
        });
        if cause != 0 {
            group.cause = cause;
        }
        rows.into_iter().for_each(|row| group.insert(row));
        for member in members {
            if self.index.insert(member.clone(), id) != Some(id) {
                group.members.push(member);
            }
        }
    }

    /// The rows of the next retry. Causes take turns, so that the thousand topics of one full queue delay no other.
    ///
    /// No row overtakes `unsent`, the oldest row that is not held: only the receiver knows whether they share a scope.
    pub fn take_due(&mut self, max_rows: usize, unsent: Option<&Row>, now: Instant) -> Vec<Row> {
        if self.due.is_none_or(|due| due > now) {
            return Vec::new();
        }
        let may_go = |row: &Row| unsent.is_none_or(|unsent| order(row) < order(unsent));
        let is_due = |group: &&mut Group| group.due <= now && group.rows.front().is_some_and(may_go);
        let mut due: Vec<_> = self.groups.values_mut().filter(is_due).collect();
        due.sort_by_key(|group| {
            (self.failed_at.get(&group.cause).copied(), group.failures, Reverse(group.due))
        });
        let mut rows = Vec::new();
        for group in due.into_iter().take(2 * self.progressed + 1) {
            let count = group.window.min(group.rows.partition_point(may_go)).min(max_rows - rows.len());
            rows.extend(group.rows.drain(..count));
        }
        rows
    }

    /// Sizes and schedules the next retries by the outcomes of this one.
    pub fn retried(&mut self, items: &[Item], outcomes: &[Outcome], now: Instant) {
        // The settled and the refused rows of each group.
        let mut counts = BTreeMap::<GroupId, [usize; 2]>::new();
        for (item, outcome) in items.iter().zip(outcomes) {
            let Some(id) = self.index.get(&Member::Topic(item.topic.clone())) else { continue };
            let [settled, refused] = counts.entry(*id).or_default();
            match outcome {
                Outcome::Delivered | Outcome::Skipped | Outcome::Expired | Outcome::Rejected(_) => {
                    *settled += 1
                }
                Outcome::Held { .. } | Outcome::Failed(_) | Outcome::FailedWithOthers(_) => *refused += 1,
                Outcome::Pending => {}
            }
        }
        self.progressed = counts.values().filter(|[settled, _]| *settled > 0).count();
        if self.progressed > 0 {
            self.backoff = Backoff::default();
        } else {
            self.paused_until = Some(now + self.backoff.next(None).min(SHARED_BACKOFF_MAX));
        }
        for (id, [settled, refused]) in counts {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            if settled + refused == 0 {
                // Its rows were not tried.
                continue;
            }
            if settled == 0 {
                self.failed_at.insert(group.cause, now);
            } else {
                self.failed_at.remove(&group.cause);
            }
            group.failures = if settled > 0 { 0 } else { group.failures.saturating_add(1) };
            group.window = if refused == 0 { 2 * settled } else { settled }.max(1);
            group.due = if refused == 0 { now } else { now + backoff::pause(group.failures, None) };
        }
    }

    /// Takes the rows of held topics out of `ready`, and ends the groups that have drained. No row may be in flight.
    pub fn settle(&mut self, ready: &mut VecDeque<Row>) {
        *ready = std::mem::take(ready).into_iter().filter_map(|row| self.intercept(row)).collect();
        for (_, group) in self.groups.extract_if(.., |_, group| group.rows.is_empty()) {
            for member in group.members {
                self.index.remove(&member);
                if let Member::Scope(scope) = member {
                    self.released.push(scope);
                }
            }
        }
        if self.is_empty() {
            self.failed_at.clear();
        }
        let earliest = self.groups.values().map(|group| group.due).min();
        self.due = earliest.map(|due| self.paused_until.map_or(due, |until| due.max(until)));
    }

    /// The scopes of the groups that have drained since the last call.
    pub fn take_release(&mut self) -> Option<Release> {
        let scopes = std::mem::take(&mut self.released);
        (!scopes.is_empty()).then(|| if self.is_empty() { Release::All } else { Release::Scopes(scopes) })
    }
}

#[cfg(test)]
mod tests {
    use connectors::{Batching, Report};
    use proptest::prelude::*;
    use util::env;

    use super::super::scheduler::{Next, Scheduler, Ticket};
    use super::*;

    fn push(scheduler: &mut Scheduler, number: u64, topic: u32, now: Instant) {
        let item = Item { topic: topic.to_string().into(), ..Item::default() };
        scheduler.push(item, Ticket::new(number, 0, 1), now);
    }

    fn held(cause: u32, scopes: &[Scope]) -> Outcome {
        Outcome::Held { why: String::new(), cause, scopes: scopes.into() }
    }

    #[test]
    fn a_thousand_refused_topics_cost_less_than_a_row_a_second_and_delay_no_other_queue() {
        let mut scheduler = Scheduler::new(Batching::new(500, 1));
        let mut now = env::now();
        let end = now + Duration::from_secs(100);
        (0..1_000).for_each(|topic| push(&mut scheduler, topic.into(), topic, now));
        let mut sent = 0;
        let mut retries_of_other = 0;
        while now < end {
            match scheduler.next(0, now) {
                Next::Wait(until) => now = until.expect("a retry"),
                Next::Send(batch) => {
                    sent += batch.items.len();
                    let is_other = |item: &Item| &*item.topic == "500";
                    retries_of_other += batch.items.iter().filter(|item| is_other(item)).count();
                    let outcomes =
                        batch.items.iter().map(|item| held(1 + u32::from(is_other(item)), &[])).collect();
                    scheduler.report(batch, Report { outcomes, ..Report::default() }, now);
                }
            }
        }
        assert!((1_010..1_100).contains(&sent), "{sent}");
        assert!(retries_of_other >= 8, "{retries_of_other}");
    }

    proptest! {
        /// Each topic has a key in each of two ordered queues. The center follows the rule of the replicated holds.
        #[test]
        fn every_row_arrives_in_the_order_of_each_of_its_scopes(
            topics in prop::collection::vec(0..12u32, 1..60),
            mut refusals in prop::collection::vec(any::<bool>(), 0..60),
            rows_per_round in 1..20usize,
            jitter in any::<u64>(),
        ) {
            env::seed(jitter);
            let mut scheduler = Scheduler::new(Batching::new(5, 1));
            let mut now = env::now();
            let mut new = (0..).zip(&topics);
            let mut holds = BTreeMap::<Scope, u32>::new();
            let mut newest = BTreeMap::<Scope, u64>::new();
            let mut left = topics.len();
            for round in 1..2_000 {
                new.by_ref().take(rows_per_round).for_each(|(number, topic)| push(&mut scheduler, number, *topic, now));
                now += Duration::from_secs(1);
                let Next::Send(batch) = scheduler.next(0, now) else { continue };
                match scheduler.take_release() {
                    Some(Release::All) => holds.clear(),
                    Some(Release::Scopes(scopes)) => holds.retain(|scope, _| !scopes.contains(scope)),
                    None => {}
                }
                let mut report = Report::delivered(batch.items.len());
                let attempt = if batch.items[0].is_held { round } else { 0 };
                for (ticket, outcome) in batch.tickets.iter().zip(&mut report.outcomes) {
                    let topic = topics[ticket.message as usize];
                    let scopes = [topic / 2, 100 + topic / 3];
                    if scopes.iter().any(|scope| holds.get(scope) >= Some(&attempt)) || refusals.pop() == Some(true) {
                        holds.extend(scopes.map(|scope| (scope, attempt)));
                        *outcome = held(0, &scopes);
                    } else {
                        prop_assert!(scopes.iter().all(|scope| newest.insert(*scope, ticket.message) < Some(ticket.message)));
                    }
                }
                left -= scheduler.report(batch, report, now).len();
            }
            prop_assert_eq!(left, 0);
            prop_assert!(!scheduler.has_holds());
        }
    }
}
