//! The CPU and memory overhead of flows that send nothing.

use std::io;

use cluster_tests::attack::Process;
use cluster_tests::cluster::Cluster;
use cluster_tests::load::{CpuTimer, Engine, Subscribed, WARM_UP};
use cluster_tests::report::{Table, median, short};

use super::{Args, Failures, SELECT, clients, counter, publish, set_flows};

/// The CPU time of a message with flows of other topics, divided by that without.
const MAX_OTHERS_RATIO: f64 = 1.05;
const MAX_WHERE_US: f64 = 2.0;

pub(super) fn run(cluster: &Cluster, args: &Args) -> Failures {
    // It takes one to three levels of a topic to rule these out.
    let filter = |i: usize| {
        [format!("site-{i}/#"), format!("load/pair/{i}/data"), format!("+/{i}/data")][i % 3].clone()
    };
    let silent = |sql: String| format!("sql = '{sql}'\nto = 'topic:none'");
    let others: Vec<String> =
        (0..args.flows).map(|i| silent(format!("SELECT topic FROM \"{}\"", filter(i)))).collect();
    let before_kb = Process(cluster.pid(1)).memory_kb() as f64;
    set_flows(cluster, &others)?;
    let each_kb = (Process(cluster.pid(1)).memory_kb() as f64 - before_kb) * 1.024 / args.flows as f64;
    println!("An idle flow takes {each_kb:.1} kB of memory.\n");

    let mut table = Table::new("CPU of a node per message, µs", ["without", "with", "overhead", "ratio"]);
    let mut failures = Vec::new();
    let filtering = [silent(format!("{SELECT} 30"))];
    for (what, flows, is_filter) in
        [("flows on other topics", &others[..], false), ("a flow whose WHERE is false", &filtering, true)]
    {
        // Per QoS, then without and with flows: the figure of each round.
        let mut times = [[vec![], vec![]], [vec![], vec![]]];
        // A round begins as the last one ended, so that neither variant is always second.
        let mut current = None;
        for with in (0..args.rounds).flat_map(|round| [round % 2, 1 - round % 2]) {
            if current.replace(with) != Some(with) {
                set_flows(cluster, if with == 1 { flows } else { &[] })?;
            }
            for (qos, times) in (0..).zip(&mut times) {
                let mut engine = Engine::connect(clients(cluster, qos, Subscribed::Clean))?;
                let base = counter(cluster, "received").unwrap_or(0);
                // Ask without the flow as well, because that costs the node time too.
                let done =
                    || is_filter.then(|| counter(cluster, "received"))?.map(|received| received - base);
                publish(&mut engine, WARM_UP, done)?;
                let (cpu, before) = (CpuTimer::start(&cluster.pids()), engine.sent());
                publish(&mut engine, args.seconds, done)?;
                times[with].push(cpu.seconds() * 1e6 / (engine.sent() - before).max(1) as f64);
            }
            let counters = ["dropped", "matched", "received"].map(|name| counter(cluster, name));
            if is_filter && with == 1 && !matches!(counters, [Some(0), Some(0), Some(1..)]) {
                return Err(io::Error::other(format!(
                    "the flow dropped, matched and received {counters:?} messages"
                )));
            }
        }
        for (qos, [without, with]) in times.iter().enumerate() {
            let of = |f: fn(f64, f64) -> f64| median(without.iter().zip(with).map(|(a, b)| f(*a, *b)));
            let row @ [.., more, ratio] = [of(|a, _| a), of(|_, b| b), of(|a, b| b - a), of(|a, b| b / a)];
            table.row(format!("{what}, QoS {qos}"), row.map(short));
            if if is_filter { more > MAX_WHERE_US } else { ratio > MAX_OTHERS_RATIO } {
                failures.push(format!("{what}, QoS {qos}: {more:.2} µs more, {ratio:.3} times the CPU time"));
            }
        }
    }
    println!("{table}");
    Ok(failures)
}
