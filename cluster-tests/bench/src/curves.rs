//! Measures how the cost of a message and the memory of an item grow with the number of items.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;
use std::time::Duration;

use clap::ValueEnum;
use cluster_tests::cluster::Setup;
use cluster_tests::load::{self, CpuTimer, Job, Shape};
use cluster_tests::report::{Table, environment, median, quantile, short, thousands};
use cluster_tests::wait;

use super::brokers::Broker;
use super::workloads::connect_and_leave;

/// Up to this size, other work of the machine shows, and a node's other memory hides that of the items.
const SMALL: usize = 10_000;
const SMALL_ROUNDS: usize = 3;
/// The load of the curve of nodes.
const TIME: Duration = Duration::from_millis(2_500);
const CLIENTS: usize = 3_000;
const CONNECT_RATE: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Curve {
    Connections,
    Subscriptions,
    Retained,
    Sessions,
    Nodes,
}

#[derive(clap::Args)]
pub struct Args {
    /// All of them by default.
    curves: Vec<Curve>,
    /// Only the two smallest sizes, as a smoke test.
    #[arg(long)]
    quick: bool,
}

/// The figures of one size, by key.
type Point = BTreeMap<String, f64>;

/// Key and title of a row.
type Row = (&'static str, &'static str);

const NODE_ROWS: [Row; 5] = [
    ("across", "CPU per message, cross-node (µs)"),
    ("local", "CPU per message, same node (µs)"),
    ("connect", "CPU per connect on the client's node (µs)"),
    ("elsewhere", "CPU per connect on each other node (µs)"),
    ("idle", "idle CPU per node (% of a core)"),
];

fn item_rows(create: &'static str) -> Vec<Row> {
    vec![
        ("all", "CPU per message, all active (µs)"),
        ("few", "CPU per message, 1,000 active (µs)"),
        ("bytes", "memory per item (bytes)"),
        ("create", create),
    ]
}

pub fn run(args: &Args) -> io::Result<()> {
    for &curve in if args.curves.is_empty() { Curve::value_variants() } else { &args.curves } {
        let (many, connect) = ([1_000, 10_000, 100_000, 1_000_000], "CPU per connect and subscribe (µs)");
        let (title, sizes, rows) = match curve {
            Curve::Connections => ("Connected clients", many, item_rows(connect)),
            Curve::Subscriptions => (
                "Subscriptions",
                [10_000, 100_000, 1_000_000, 3_000_000],
                item_rows("CPU per subscribe (µs)"),
            ),
            Curve::Retained => ("Retained messages", many, item_rows("CPU per new retained message (µs)")),
            Curve::Sessions => ("Persistent sessions", many, item_rows(connect)),
            Curve::Nodes => ("Nodes", [1, 3, 5, 10], NODE_ROWS.to_vec()),
        };
        let name = curve.to_possible_value().expect("not hidden").get_name().to_owned();
        let mut points = Vec::new();
        for &size in &sizes[..if args.quick { 2 } else { 4 }] {
            points.push((size, if curve == Curve::Nodes { of_nodes(size)? } else { of_items(&name, size)? }));
        }
        println!("{}{title}\n\n{}", environment()?, table(&rows, &points));
    }
    Ok(())
}

/// The last column is the largest figure of the row divided by the smallest.
fn table(rows: &[Row], points: &[(usize, Point)]) -> Table {
    let mut table =
        Table::new("", points.iter().map(|(size, _)| thousands(*size as u64)).chain(["max ÷ min".into()]));
    for (key, title) in rows {
        let values = points.iter().map(|(_, point)| point.get(*key).copied());
        let known: Vec<f64> = values.clone().flatten().collect();
        let [least, most] = [0.0, 1.0].map(|share| quantile(&known, share));
        let spread = (least > 0.0).then(|| format!("{:.2}", most / least));
        table.row(
            title,
            values.map(|value| value.map(short)).chain([spread]).map(|cell| cell.unwrap_or("–".into())),
        );
    }
    table
}

/// Measures a node in the process of its clients; a new process each time.
fn of_items(curve: &str, size: usize) -> io::Result<Point> {
    let mut child = Command::new(std::env::current_exe()?);
    child.args(["point", curve, &size.to_string()]);
    let mut rounds: Vec<Point> = Vec::new();
    for _ in 0..if size <= SMALL { SMALL_ROUNDS } else { 1 } {
        rounds.push(serde_json::from_str(super::stdout(&mut child)?.lines().last().unwrap_or_default())?);
    }
    let keys = rounds[0].keys().filter(|key| size > SMALL || *key != "bytes");
    Ok(keys.map(|key| (key.clone(), median(rounds.iter().map(|round| round[key])))).collect())
}

/// Measures processes that clients reach over sockets, less their idle load.
fn of_nodes(count: usize) -> io::Result<Point> {
    let cluster = Broker::rookery("", count, 0, Setup::default());
    // The clients' node, which is also the leader, and the others.
    let timers = || [&cluster.pids[..1], &cluster.pids[1..]].map(CpuTimer::start);
    let cpu = timers();
    wait::pass(TIME);
    let [own_idle, other_idle] = cpu.map(|cpu| cpu.cores());
    let idle = own_idle + other_idle;
    let message_us = |entry: usize| {
        let job = Job::new(Shape::Pairs(500), 1, cluster.nodes[0]);
        let measured =
            load::run(&Job { publish_at: vec![cluster.nodes[entry]], ..job }, TIME, &cluster.pids)?;
        io::Result::Ok(measured.cpu_us() - idle * 1e6 / measured.per_second())
    };
    let mut point = vec![("idle", idle * 100.0 / count as f64), ("local", message_us(0)?)];
    if count > 1 {
        point.push(("across", message_us(count - 1)?));
    }
    let [own, others] = timers();
    connect_and_leave(&cluster, 0, CLIENTS, CONNECT_RATE)?;
    point.push(("connect", own.seconds_above(own_idle) * 1e6 / CLIENTS as f64));
    if count > 1 {
        point.push(("elsewhere", others.seconds_above(other_idle) * 1e6 / (CLIENTS * (count - 1)) as f64));
    }
    Ok(point.into_iter().map(|(key, value)| (key.into(), value)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(values: [f64; 2]) -> String {
        let points = values.map(|value| (3, Point::from([("key".into(), value)])));
        let table = table(&[("key", "title")], &points).to_string();
        cluster_tests::report::unpadded(table.lines().last().expect("a row"))
    }

    #[test]
    fn the_spread_is_the_largest_figure_divided_by_the_smallest() {
        assert_eq!(row([9.0, 6.0]), "| title | 9 | 6 | 1.50 |");
    }

    #[test]
    fn there_is_no_spread_if_a_figure_is_lost_in_noise() {
        assert_eq!([row([9.0, 0.0]), row([9.0, -3.0])], ["| title | 9 | 0 | – |", "| title | 9 | -3 | – |"]);
    }
}
