//! Judges a standby by the reports of its nodes. Pure: no I/O.

use std::collections::BTreeSet;

use archive::StandbyReport;

/// A node that has missed two reports counts as down.
const SILENCE_MAX_MS: u64 = 70_000;

/// The condition of one standby: the nodes that share their seeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyHealth {
    /// The seeds, in their configured order.
    pub nodes: Vec<NodeHealth>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeHealth {
    /// The node's address, if it has never reported.
    pub name: String,
    pub reported_ms: Option<u64>,
    /// The moment up to which the node had replayed the archive then.
    pub until_ms: Option<u64>,
    /// Why the node could not be promoted. Each continues a sentence that begins with its name.
    pub problems: Vec<String>,
}

impl StandbyHealth {
    /// The standby with these seeds.
    pub(super) fn new(seeds: &[String], reports: &[StandbyReport], now_ms: u64) -> Self {
        let latest: Vec<_> = seeds.iter().map(|seed| latest_report(seed, seeds, reports, now_ms)).collect();
        let judge = |(seed, report): (&String, &Option<&StandbyReport>)| {
            let Some(report) = report else {
                let problems = vec!["has not reported to the archive".to_owned()];
                return NodeHealth { name: seed.clone(), reported_ms: None, until_ms: None, problems };
            };
            // Peers notice a crash within seconds, long before the node's report is overdue.
            let witness = latest.iter().flatten().find(|peer| {
                peer.reported_ms >= report.reported_ms && !peer.has_left && peer.unreachable.contains(seed)
            });
            let silence_ms = now_ms.abs_diff(report.reported_ms);
            let problems = if let Some(peer) = witness {
                vec![format!("is unreachable from {}", peer.name)]
            } else if silence_ms > SILENCE_MAX_MS {
                vec![format!("has not reported for {} s, or its clock is wrong", silence_ms / 1_000)]
            } else if report.has_left {
                vec!["is forming or joining a cluster".to_owned()]
            } else {
                report.problems.clone()
            };
            NodeHealth {
                name: report.name.clone(),
                reported_ms: Some(report.reported_ms),
                until_ms: report.until_ms,
                problems,
            }
        };
        Self { nodes: seeds.iter().zip(&latest).map(judge).collect() }
    }

    /// The largest running standby of those that report to an archive. One that was promoted, or used for a drill, is no standby any
    /// more, although its nodes that were down have not said so.
    pub(super) fn best(reports: &[StandbyReport], now_ms: u64) -> Option<Self> {
        let is_superseded = |report: &StandbyReport| {
            reports.iter().any(|peer| {
                peer.has_left && peer.seeds == report.seeds && peer.reported_ms >= report.reported_ms
            })
        };
        let current = reports.iter().filter(|report| !report.is_expired(now_ms) && !is_superseded(report));
        let standbys: BTreeSet<&Vec<String>> = current.map(|report| &report.seeds).collect();
        standbys.into_iter().map(|seeds| Self::new(seeds, reports, now_ms)).max_by_key(|standby| {
            let reported_ms = standby.nodes.iter().filter_map(|node| node.reported_ms).max();
            let is_running = reported_ms.is_some_and(|ms| now_ms.abs_diff(ms) <= SILENCE_MAX_MS);
            // Size before health, so that a drill's scratch node does not stand in for a broken standby.
            (is_running, standby.nodes.len(), standby.has_quorum(), reported_ms)
        })
    }

    /// Whether a majority of the nodes could be promoted.
    pub fn has_quorum(&self) -> bool {
        self.nodes.iter().filter(|node| node.problems.is_empty()).count() > self.nodes.len() / 2
    }
}

/// The latest report from an address. A node with an emptied disk has a new ID, so there may be several.
pub(super) fn latest_report<'a>(
    address: &str,
    seeds: &[String],
    reports: &'a [StandbyReport],
    now_ms: u64,
) -> Option<&'a StandbyReport> {
    reports
        .iter()
        .filter(|report| report.address == address && report.seeds == seeds && !report.is_expired(now_ms))
        .max_by_key(|report| report.reported_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 100_000_000;

    /// Healthy nodes a, b and c, which reported 3, 2 and 1 s ago.
    fn reports() -> Vec<StandbyReport> {
        let seeds = ["a", "b", "c"].map(str::to_owned);
        let report = |(address, node): (&String, u64)| StandbyReport {
            node,
            name: address.clone(),
            address: address.clone(),
            seeds: seeds.to_vec(),
            reported_ms: NOW_MS - 3_000 + node * 1_000,
            ..StandbyReport::default()
        };
        seeds.iter().zip(0..).map(report).collect()
    }

    /// The names of the healthy nodes after a change, and whether they are a quorum.
    fn after(change: impl FnOnce(&mut Vec<StandbyReport>)) -> Option<(String, bool)> {
        let mut reports = reports();
        change(&mut reports);
        let standby = StandbyHealth::best(&reports, NOW_MS)?;
        let healthy = standby.nodes.iter().filter(|node| node.problems.is_empty());
        Some((healthy.map(|node| node.name.as_str()).collect(), standby.has_quorum()))
    }

    #[test]
    fn one_failed_node_of_three_leaves_a_quorum_and_two_do_not() {
        assert_eq!(after(|_| ()), Some(("abc".to_owned(), true)));
        let faults: [fn(&mut Vec<StandbyReport>, usize); 5] = [
            |reports, at| reports[at].problems.push("is short of memory".to_owned()),
            |reports, at| reports[at].reported_ms = NOW_MS - SILENCE_MAX_MS - 1,
            |reports, at| reports[at].reported_ms = NOW_MS + SILENCE_MAX_MS + 1,
            |reports, at| reports[at].address = "elsewhere".to_owned(),
            |reports, at| {
                let address = reports[at].address.clone();
                reports[2].unreachable.push(address);
            },
        ];
        for fault in faults {
            assert_eq!(after(|reports| fault(reports, 0)), Some(("bc".to_owned(), true)));
            let both = after(|reports| (0..2).for_each(|at| fault(reports, at)));
            assert_eq!(both, Some(("c".to_owned(), false)));
        }
    }

    #[test]
    fn a_later_report_outweighs_a_peer_that_could_not_reach_the_node() {
        assert_eq!(
            after(|reports| reports[0].unreachable.push("c".to_owned())),
            Some(("abc".to_owned(), true))
        );
    }

    #[test]
    fn a_promoted_or_long_silent_standby_is_forgotten() {
        assert_eq!(after(|reports| reports[2].has_left = true), None);
        assert_eq!(after(|reports| reports.iter_mut().for_each(|report| report.reported_ms = 0)), None);
        // The others have become a standby again.
        assert_eq!(after(|reports| reports[0].has_left = true), Some(("bc".to_owned(), true)));
    }

    #[test]
    fn the_node_of_a_drill_hides_neither_a_healthy_nor_a_broken_standby() {
        let drill = StandbyReport {
            address: "d".to_owned(),
            seeds: vec!["d".to_owned()],
            reported_ms: NOW_MS - 3_600_000,
            ..StandbyReport::default()
        };
        assert_eq!(after(|reports| reports.push(drill.clone())), Some(("abc".to_owned(), true)));

        let beside_a_minority = after(|reports| {
            reports.truncate(1);
            reports.push(StandbyReport { reported_ms: NOW_MS, ..drill });
        });
        assert_eq!(beside_a_minority, Some(("a".to_owned(), false)));
    }
}
