//! Turns the reports of all nodes into one alarm per cause.

use super::alarm_catalog;
use crate::live::Alarm;

/// Codes of alarms, and of the alarm that explains them while it is active.
const CONSEQUENCES: [(&str, &str); 5] = [
    ("failover_not_ready", "archive_failing"),
    ("quorum_at_risk", "node_down"),
    ("node_down", "no_quorum"),
    ("no_lease", "no_quorum"),
    ("peer_unreachable", "no_quorum"),
];

/// The node or subject that tells alarms of one code apart.
pub fn instance(alarm: &Alarm) -> Option<&String> {
    let is_per_node = alarm_catalog::find(&alarm.code).is_some_and(|kind| kind.is_per_node);
    if is_per_node { alarm.node.as_ref() } else { alarm.subject.as_ref() }
}

/// Identifies an alarm for as long as it is active, whichever nodes report it.
pub fn id(alarm: &Alarm) -> String {
    match instance(alarm) {
        Some(instance) => format!("{}/{instance}", alarm.code),
        None => alarm.code.clone(),
    }
}

/// Merges the reports, and fills in `nodes`, `docs` and `caused_by`. Critical alarms come first.
pub fn group(mut reports: Vec<Alarm>) -> Vec<Alarm> {
    // Both ends report a broken link. It is blamed on the end that more nodes cannot reach.
    let is_link = |report: &Alarm| report.code == "peer_unreachable";
    let links = reports.iter().filter(|report| is_link(report));
    let reversed: Vec<_> = links.map(|link| (link.subject.clone(), link.node.clone())).collect();
    let blame = |node: &Option<String>| reversed.iter().filter(|(subject, _)| subject == node).count();
    reports.retain(|report| {
        !(is_link(report)
            && (blame(&report.node), &report.node) > (blame(&report.subject), &report.subject)
            && reversed.contains(&(report.node.clone(), report.subject.clone())))
    });
    reports.sort_by_cached_key(|report| (report.severity, id(report), report.node.clone()));
    let cause_of = |code: &str| {
        let (_, cause) = CONSEQUENCES.into_iter().find(|(consequence, _)| *consequence == code)?;
        reports.iter().any(|report| report.code == cause).then(|| cause.to_owned())
    };
    let groups = reports.chunk_by(|one, other| id(one) == id(other));
    groups.map(|group| Alarm { caused_by: cause_of(&group[0].code), ..merge(group) }).collect()
}

/// `reports` is sorted by node, and is not empty.
fn merge(reports: &[Alarm]) -> Alarm {
    let mut alarm = reports[0].clone();
    alarm.nodes.extend(reports.iter().filter_map(|report| report.node.clone()));
    alarm.nodes.sort();
    alarm.nodes.dedup();
    if alarm.node.is_some() && alarm.nodes.len() > 1 {
        alarm.text = format!("{} (also on {})", alarm.text, alarm.nodes[1..].join(", "));
    }
    let page = alarm_catalog::find(&alarm.code).map_or("reference/alarms.md", |kind| kind.docs);
    alarm.docs = format!("docs/{page}");
    alarm
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    /// A report as a node of any release sends it.
    pub fn report(code: &str, node: Option<&str>, subject: Option<&str>) -> Alarm {
        let report = json!({
            "severity": "warning", "code": code, "node": node, "subject": subject, "text": code, "help": "",
        });
        serde_json::from_value(report).unwrap()
    }

    fn ids(alarms: &[Alarm]) -> Vec<String> {
        alarms.iter().map(id).collect()
    }

    #[test]
    fn a_flow_that_stalls_on_three_nodes_raises_one_alarm() {
        let reports = [("n3", "a"), ("n1", "b"), ("n1", "a"), ("n2", "a")];
        let alarms = group(reports.map(|(node, flow)| report("flow_waits", Some(node), Some(flow))).into());
        assert_eq!(ids(&alarms), ["flow_waits/a", "flow_waits/b"]);
        assert_eq!(alarms[0].nodes, ["n1", "n2", "n3"]);
        assert_eq!(alarms[0].text, "flow_waits (also on n2, n3)");
        assert_eq!(alarms[0].docs, "docs/how-to/troubleshooting.md#a-flow-does-not-deliver");
        assert_eq!(alarms[1].text, "flow_waits");
    }

    #[test]
    fn a_broken_link_raises_one_alarm() {
        let link = |from, to| report("peer_unreachable", Some(from), Some(to));
        assert_eq!(ids(&group(vec![link("n2", "n1"), link("n1", "n2")])), ["peer_unreachable/n2"]);
        assert_eq!(ids(&group(vec![link("n2", "n1")])), ["peer_unreachable/n1"]);
        for node in ["n1", "n5"] {
            let links = vec![link(node, "n3"), link(node, "n4"), link("n3", node), link("n4", node)];
            assert_eq!(ids(&group(links)), [format!("peer_unreachable/{node}")]);
        }
    }

    #[test]
    fn lost_quorum_is_the_only_root_cause() {
        let down = |node| report("node_down", Some(node), None);
        assert_eq!(group(vec![down("n2")])[0].caused_by, None);
        let (quorum, lease) = (report("no_quorum", None, None), report("no_lease", Some("n1"), None));
        let alarms = group(vec![down("n2"), down("n3"), quorum, lease]);
        assert_eq!(ids(&alarms), ["no_lease/n1", "no_quorum", "node_down/n2", "node_down/n3"]);
        let causes: Vec<_> = alarms.iter().map(|alarm| alarm.caused_by.as_deref()).collect();
        assert_eq!(causes, [Some("no_quorum"), None, Some("no_quorum"), Some("no_quorum")]);
    }
}
