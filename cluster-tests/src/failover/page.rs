//! The failover tables of `docs/benchmarks/resilience.md`.

use super::{Figure, Figures, Role};
use crate::report::{Table, thousands};

/// Bound for everything that has to wait for a dead node, leader or not: its lease must expire, and its death must be
/// noticed, committed and applied.
const LEASE_MS: f64 = 1_800.0;
/// Bound for everything that follows from a node's death.
const DEATH_MS: f64 = 3_000.0;
/// Bound for publishes to continue after the leader's death.
const ELECTION_MS: f64 = 1_000.0;
const TAKEOVER_MS: f64 = 50.0;
/// How much longer than before an answer may take before it counts as delayed by a death.
const NOISE_MS: f64 = 50.0;

/// A row of the table: what is measured, and the bound for its 99th percentile.
struct Row {
    figure: Figure,
    what: &'static str,
    bound: Bound,
}

enum Bound {
    Ms(f64),
    /// As long as this figure, which was measured before the kill.
    AsBefore(Figure),
}

fn rows(role: Role) -> Vec<Row> {
    // The owner is sometimes the leader.
    let elects = role != Role::Follower;
    let durable = if elects { Bound::Ms(ELECTION_MS) } else { Bound::AsBefore(Figure::DurableBefore) };
    let durable_dead = if elects { Bound::Ms(ELECTION_MS) } else { Bound::AsBefore(Figure::DurableBefore) };
    let row = |figure, what, bound| Row { figure, what, bound };
    vec![
        row(Figure::Durable, "PUBACK, persistent session on a surviving node", durable),
        row(Figure::DurableDead, "PUBACK, persistent session on the killed node", durable_dead),
        row(
            Figure::Direct,
            "PUBACK, clean session on a surviving node",
            Bound::AsBefore(Figure::DirectBefore),
        ),
        row(Figure::DirectDead, "PUBACK, clean session on the killed node", Bound::Ms(LEASE_MS)),
        row(Figure::SubAck, "SUBACK", Bound::Ms(LEASE_MS)),
        row(Figure::Retained, "PUBACK, retained message", Bound::Ms(LEASE_MS)),
        row(Figure::Back, "reconnect to another node: CONNACK", Bound::Ms(ELECTION_MS)),
        row(Figure::Queue, "reconnect: 100 unacknowledged messages redelivered", Bound::Ms(ELECTION_MS)),
        row(Figure::Will, "will published", Bound::Ms(DEATH_MS)),
        row(Figure::Takeover, "session takeover between live nodes", Bound::Ms(TAKEOVER_MS)),
    ]
}

/// What was lost, and a section with the times for each role.
pub fn tables(all: &[Figures]) -> String {
    format!("### Message loss\n\n{}{}", losses(all), all.iter().map(times).collect::<String>())
}

fn losses(all: &[Figures]) -> Table {
    let mut table = Table::new("", all.iter().map(|figures| format!("{} killed", figures.role)));
    let mut row =
        |what: &str, of: &dyn Fn(&Figures) -> u64| table.row(what, all.iter().map(of).map(thousands));
    row("kills", &|f| f.kills as u64);
    row("kills that hit the leader", &|f| f.leaders as u64);
    row("messages acknowledged", &|f| f.of_load("acknowledged"));
    row("deliveries", &|f| f.of_load("delivered"));
    row("**acknowledged and lost**", &|f| f.of_load("violations/lost") + f.of_load("undecided"));
    row("**duplicated at QoS 2**", &|f| f.of_load("violations/duplicated"));
    row("**out of order**", &|f| {
        f.of_load("violations/reordered")
            + f.of_load("violations/stale_dup")
            + f.of_load("violations/unknown")
    });
    row("**stale retained messages**", &|f| f.of_load("violations/stale_retained"));
    row("**sessions lost**", &|f| f.of_load("violations/session_lost"));
    row("**wills not published**", &|f| f.wills_missing);
    row("**wills published twice**", &|f| f.wills_twice);
    row("**queues with changed messages, packet ids or order**", &|f| f.queues_wrong);
    row("duplicated at QoS 1 (allowed)", &|f| f.of_load("repeated_qos1"));
    row("client errors on surviving nodes (retried)", &|f| f.errors);
    table
}

/// One line for each p99 that exceeds its bound.
pub fn missed_bounds(figures: &Figures) -> Vec<String> {
    let missed = |Row { figure, what, bound }| {
        let bound = match bound {
            Bound::Ms(ms) => ms,
            Bound::AsBefore(before) => figures.quantile(before, 0.99) + NOISE_MS,
        };
        let p99 = figures.quantile(figure, 0.99);
        (p99 > bound).then(|| format!("{what}: p99 of {p99:.0} ms exceeds {bound:.0} ms"))
    };
    rows(figures.role).into_iter().filter_map(missed).collect()
}

fn times(figures: &Figures) -> String {
    let mut table = Table::new("milliseconds", ["p50", "p99", "max"]);
    for Row { figure, what, .. } in rows(figures.role) {
        if figures.count(figure) > 0 {
            table.row(what, [0.5, 0.99, 1.0].map(|share| format!("{:.1}", figures.quantile(figure, share))));
        }
    }
    format!(
        "\n### Recovery time: {} killed, {} kills\n\n{table}\n\
         The clients of `rookery failover test` reconnected within {} ms (p99).\n",
        figures.role,
        figures.kills,
        figures.of_load("reconnect/p99_ms")
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn missed_bounds_are_reported_outside_the_tables() {
        let mut figures = Figures { role: Role::Follower, kills: 1, ..Figures::default() };
        for (figure, ms) in
            [(Figure::DurableBefore, 5), (Figure::Durable, 50), (Figure::Direct, 60), (Figure::Will, 2_000)]
        {
            figures.add(figure, Duration::from_millis(ms));
        }
        figures.load.insert("violations/lost".to_owned(), 1_234);
        // That figure has no samples from before the kill.
        assert_eq!(
            missed_bounds(&figures),
            ["PUBACK, clean session on a surviving node: p99 of 60 ms exceeds 50 ms"]
        );
        let page = crate::report::unpadded(&tables(&[figures]));
        let line = |what: &str| page.lines().find(|line| line.contains(what)).unwrap_or_default();
        assert_eq!(line("will published"), "| will published | 2000.0 | 2000.0 | 2000.0 |");
        assert!(line("acknowledged and lost").contains("| 1,234 |"), "{page}");
        assert_eq!(line("SUBACK |"), "", "figures without samples have no row");
    }
}
