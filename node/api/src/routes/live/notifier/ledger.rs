//! Decides which notifications are due, without I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::live::{Alarm, Live};
use crate::routes::live::{alarm_catalog, alarm_grouping};

/// How long an alarm must be active before it is raised. A quick restart of a node stays below this.
const RAISE_AFTER_MS: u64 = 10_000;
/// How long an alarm must be inactive before it is cleared. A new sender needs 10 s of samples to compute rates.
const CLEAR_AFTER_MS: u64 = 15_000;
/// How long a cleared alarm is remembered, so that it overrides the stale entries of other nodes.
const TOMBSTONE_MS: u64 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Raised,
    Cleared,
}

/// The body of a webhook request, without the cluster ID.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Notification {
    id: String,
    status: Status,
    /// Unix time in milliseconds. It also orders the notifications of one ID.
    at_ms: u64,
    text: String,
    alarm: Alarm,
}

/// The last delivered notification of each alarm. The number of alarms is bounded, and so is the rate of tombstones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Ledger(BTreeMap<String, Notification>);

impl Ledger {
    pub fn record(&mut self, notification: Notification) {
        if self.0.get(&notification.id).is_none_or(|known| known.at_ms < notification.at_ms) {
            self.0.insert(notification.id.clone(), notification);
        }
    }

    pub fn merge(&mut self, other: Self) {
        for notification in other.0.into_values() {
            self.record(notification);
        }
    }

    pub fn prune(&mut self, now_ms: u64) {
        self.0.retain(|_, last| last.status == Status::Raised || now_ms < last.at_ms + TOMBSTONE_MS);
    }

    /// The notifications that would bring the receiver up to date with `live`.
    pub fn changes(&self, live: &Live) -> Vec<Notification> {
        let notification = |status: Status, text: String, alarm: &Alarm| {
            let id = alarm_grouping::id(alarm);
            // The previous sender's clock may be ahead.
            let at_ms = self.0.get(&id).map_or(live.at_ms, |last| live.at_ms.max(last.at_ms + 1));
            Notification { id, status, at_ms, text, alarm: alarm.clone() }
        };
        let mut changes = Vec::new();
        for alarm in live.alarms.iter().filter(|alarm| alarm.caused_by.is_none()) {
            let is_summary = alarm_catalog::find(&alarm.code).is_some_and(|kind| kind.is_summary);
            // Nodes or sites share an ID, so one that stays raised must not hide the next.
            let is_new = self.0.get(&alarm_grouping::id(alarm)).is_none_or(|last| {
                last.status == Status::Cleared
                    || (is_summary && alarm.text != last.alarm.text)
                    || alarm.nodes.iter().any(|node| !last.alarm.nodes.contains(node))
            });
            if is_new {
                let mut texts = vec![alarm.text.as_str()];
                let consequences =
                    live.alarms.iter().filter(|other| other.caused_by.as_ref() == Some(&alarm.code));
                texts.extend(consequences.map(|other| other.text.as_str()));
                changes.push(notification(Status::Raised, format!("Alarm: {}", texts.join("; ")), alarm));
            }
        }
        let active: Vec<String> = live.alarms.iter().map(alarm_grouping::id).collect();
        for Notification { id, status, alarm, .. } in self.0.values() {
            // A node that does not respond reports no alarms, which does not mean that it has recovered.
            let is_unknown = alarm.node.is_some()
                && live.nodes.iter().any(|node| node.clients.is_none() && alarm.nodes.contains(&node.name));
            if *status == Status::Raised && !active.contains(id) && !is_unknown {
                changes.push(notification(Status::Cleared, format!("Cleared: {}", alarm.text), alarm));
            }
        }
        changes
    }
}

/// Holds a change back until it has lasted, so that a flapping condition does not flood the receiver.
#[derive(Default)]
pub struct Debouncer {
    since_ms: BTreeMap<(String, Status), u64>,
}

impl Debouncer {
    /// Takes all current changes, and returns those that are due. `now_ms` is monotonic.
    pub fn due(&mut self, mut changes: Vec<Notification>, now_ms: u64) -> Vec<Notification> {
        let before = std::mem::take(&mut self.since_ms);
        changes.retain(|change| {
            let key = (change.id.clone(), change.status);
            let since_ms = before.get(&key).copied().unwrap_or(now_ms);
            self.since_ms.insert(key, since_ms);
            let delay_ms = if change.status == Status::Raised { RAISE_AFTER_MS } else { CLEAR_AFTER_MS };
            now_ms >= since_ms + delay_ms
        });
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::LiveNode;
    use crate::routes::live::alarm_grouping::tests::report;

    /// A cluster in which n1 reports these alarms.
    fn live(at_ms: u64, codes: &[&str]) -> Live {
        let reports = codes.iter().map(|code| report(code, Some("n1"), None)).collect();
        let node = LiveNode { name: "n1".to_owned(), clients: Some(0), ..LiveNode::default() };
        Live { at_ms, nodes: vec![node], alarms: alarm_grouping::group(reports), ..Live::default() }
    }

    /// Records all changes as delivered, and returns their texts.
    fn deliver(ledger: &mut Ledger, live: &Live) -> Vec<String> {
        let mut texts = Vec::new();
        for change in ledger.changes(live) {
            texts.push(change.text.clone());
            ledger.record(change);
        }
        texts
    }

    #[test]
    fn a_summary_is_sent_again_when_its_text_changes() {
        for (code, expected) in [("site_silent", 1), ("queue_full", 0)] {
            let alarms = vec![alarm_grouping::tests::report(code, None, None)];
            let mut live = Live { alarms, ..Live::default() };
            let mut ledger = Ledger::default();
            ledger.record(ledger.changes(&live).remove(0));
            assert!(ledger.changes(&live).is_empty());
            live.alarms[0].text.push_str(", oslo");
            assert_eq!(ledger.changes(&live).len(), expected, "{code}");
        }
    }

    #[test]
    fn a_new_sender_continues_from_the_ledger_although_its_clock_is_behind() {
        let (mut first, mut second) = (Ledger::default(), Ledger::default());
        assert_eq!(deliver(&mut first, &live(9_000, &["disk_low"])), ["Alarm: disk_low"]);
        second.merge(first.clone());
        assert!(deliver(&mut second, &live(1_000, &["disk_low"])).is_empty());
        assert_eq!(deliver(&mut second, &live(2_000, &[])), ["Cleared: disk_low"]);
        second.merge(first);
        assert!(deliver(&mut second, &live(3_000, &[])).is_empty());
        second.prune(10_000 + TOMBSTONE_MS);
        assert!(second.0.is_empty());
    }

    #[test]
    fn a_consequence_is_neither_raised_nor_cleared() {
        let both = live(2, &["no_lease", "no_quorum"]);
        assert_eq!(deliver(&mut Ledger::default(), &both), ["Alarm: no_quorum; no_lease"]);
        let mut ledger = Ledger::default();
        assert_eq!(deliver(&mut ledger, &live(1, &["no_lease"])), ["Alarm: no_lease"]);
        assert_eq!(deliver(&mut ledger, &both), ["Alarm: no_quorum; no_lease"]);
    }

    #[test]
    fn an_alarm_is_raised_again_for_another_node() {
        let on = |nodes: &[&str]| {
            let reports = nodes.iter().map(|node| report("disk_low", Some(node), None)).collect();
            Live { alarms: alarm_grouping::group(reports), ..Live::default() }
        };
        let mut ledger = Ledger::default();
        let steps: [&[&str]; 5] = [&["n1"], &["n1", "n2"], &["n1", "n2"], &["n2"], &["n3"]];
        assert_eq!(steps.map(|nodes| deliver(&mut ledger, &on(nodes)).len()), [1, 1, 0, 0, 1]);
    }

    #[test]
    fn the_alarm_of_an_unresponsive_node_is_not_cleared() {
        let mut ledger = Ledger::default();
        deliver(&mut ledger, &live(1, &["disk_low"]));
        let mut silent = live(2, &[]);
        silent.nodes[0].clients = None;
        assert!(ledger.changes(&silent).is_empty());
    }

    #[test]
    fn a_change_is_due_once_it_has_lasted_and_until_it_is_delivered() {
        let (ledger, mut debouncer) = (Ledger::default(), Debouncer::default());
        let mut due =
            |at_ms: u64, codes: &[&str]| debouncer.due(ledger.changes(&live(at_ms, codes)), at_ms).len();
        assert_eq!([due(0, &["disk_low"]), due(5_000, &[]), due(10_000, &["disk_low"])], [0, 0, 0]);
        assert_eq!([19_999, 20_000, 22_000].map(|at_ms| due(at_ms, &["disk_low"])), [0, 1, 1]);
    }
}
