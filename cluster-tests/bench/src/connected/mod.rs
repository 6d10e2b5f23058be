//! Measures a node whose clients are in its own process: `bench connected`, and the points of `bench curves`.

mod crowd;
mod node;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_tests::report::{Table, mb, median, ms, seconds};
use serde_json::{Value, json};

use super::at_least;
use super::curves::Curve;
use super::growth::connected_bytes;
use crowd::{People, Step, Turns};
use node::{Connected, Memory};

/// One in this many clients first connects without CONNECT, to show what a connection alone takes.
const SILENT_EVERY: usize = 10;
/// Items of a curve whose memory does not count, since a node allocates some things once.
const WARM_UP_ITEMS: usize = 1_000;
/// Clients of the curves that are not about clients, and active clients or topics among silent ones.
const FEW: usize = 1_000;
/// Messages per round; fewer if they go through the log.
const MESSAGES: usize = 100_000;
const LOGGED_MESSAGES: usize = 25_000;
const ROUNDS: usize = 5;

#[derive(clap::Args)]
pub struct Args {
    #[arg(long, default_value_t = 1_000_000, value_parser = at_least(SILENT_EVERY as u64))]
    clients: usize,
    /// With persistent sessions.
    #[arg(long)]
    persistent: bool,
    /// Each phase runs in a child process, so that it begins with no memory in use.
    #[arg(long, hide = true, requires = "dir")]
    phase: Option<String>,
    #[arg(long, hide = true)]
    dir: Option<PathBuf>,
}

pub fn run(args: &Args) -> io::Result<()> {
    server::logging::abort_on_panic();
    let (Some(phase), Some(dir)) = (&args.phase, &args.dir) else {
        let dir = tempfile::tempdir()?;
        for phase in ["state", "start", "restart"] {
            let mut child = Command::new(std::env::current_exe()?);
            child.args(std::env::args_os().skip(1)).args(["--phase", phase, "--dir"]).arg(dir.path());
            print!("{}", super::stdout(&mut child)?);
        }
        return Ok(());
    };
    let mut table = Table::new(phase, [""]);
    match &**phase {
        "start" => args.start(&mut table, dir),
        "restart" => args.restart(&mut table, dir),
        _ => {
            let [client, subscription] = connected_bytes(args.clients, args.persistent);
            table.add("replicated state per client", format!("{client} B"));
            table.add("replicated state per subscription", format!("{subscription} B"));
        }
    }
    println!("{table}");
    Ok(())
}

impl Args {
    fn node(&self, dir: &Path) -> Connected {
        let people =
            People { clients: self.clients, topics: 1, has_wildcards: false, is_persistent: self.persistent };
        Connected::start(dir, people)
    }

    /// Lets every client take a step.
    fn step(&self, table: &mut Table, node: &Connected, step: Step, what: &str) {
        let (lap, clients) = (node.take(step, Turns::each(0..self.clients)), self.clients as f64);
        table.add(what, format!("{}, {:.0}/s", seconds(lap.took), clients / lap.took.as_secs_f64()));
        table.add(
            "  CPU per client, including the client side",
            format!("{:.1} µs", lap.cpu_s * 1e6 / clients),
        );
        table
            .add("  first / last 10 % of clients", format!("{} / {}", seconds(lap.first), seconds(lap.last)));
        table.add("  longest stall", ms(lap.longest_gap));
    }

    fn start(&self, table: &mut Table, dir: &Path) {
        let node = self.node(dir);
        let (begin, silent) = (node.memory(), self.clients / SILENT_EVERY);
        table.add("baseline memory, including the client side", mb(begin.resident));
        node.open(silent);
        let per = |now: Memory, before: Memory, count: usize| {
            format!("{} B", (now.resident as i64 - before.resident as i64) / count as i64)
        };
        table.add("memory per connection before CONNECT", per(node.memory(), begin, silent));
        let mut last = begin;
        for (step, what) in [
            (Step::Connect, "CONNECT to CONNACK"),
            (Step::Subscribe, "SUBSCRIBE to a per-client topic"),
            (Step::Publish, "publish to self, QoS 1"),
            (Step::Ping, "PINGREQ"),
            (Step::SubscribeToAll, "SUBSCRIBE to a common topic"),
            (Step::Hear, "broadcast, QoS 0"),
        ] {
            self.step(table, &node, step, what);
            let now = node.memory();
            table.add("  added memory per client", per(now, last, self.clients));
            table.add("  peak above that", mb(now.peak.saturating_sub(now.resident)));
            last = now;
        }
        table.add("CPU time over 65 idle seconds", format!("{:.2} s", node.rest()));
        table.add("memory per idle client", per(node.memory(), begin, self.clients));
    }

    /// The same node after its process has ended without a shutdown.
    fn restart(&self, table: &mut Table, dir: &Path) {
        let node = self.node(dir);
        table.add("snapshots on disk", mb(node.snapshots));
        table.add("Raft log on disk", mb(node.log));
        table.add("time to ready", seconds(node.ready));
        table.add("  memory without clients", mb(node.memory().resident));
        self.step(table, &node, Step::Connect, "reconnect: CONNECT to CONNACK");
        if !self.persistent {
            self.step(table, &node, Step::Subscribe, "SUBSCRIBE to a per-client topic");
            self.step(table, &node, Step::SubscribeToAll, "SUBSCRIBE to a common topic");
        }
        table.add("  memory", mb(node.memory().resident));
        self.step(table, &node, Step::Leave, "DISCONNECT to close");
        table.add("  memory without clients", mb(node.memory().resident));
    }
}

/// Measures a node with `size` items: the memory and CPU time of one, and the CPU time of a message at QoS 1.
pub fn point(curve: Curve, size: usize) -> io::Result<Value> {
    server::logging::abort_on_panic();
    // Clients, topics of each, the steps that create an item, and the items that are warm-up.
    let (clients, topics, create, warm_up): (_, _, &[Step], _) = match curve {
        Curve::Subscriptions => (FEW / 10 + FEW, size / FEW, &[Step::Subscribe], FEW / 10),
        Curve::Retained => (FEW, 1, &[Step::Retain], WARM_UP_ITEMS),
        _ => (WARM_UP_ITEMS + size, 1, &[Step::Connect, Step::Subscribe], WARM_UP_ITEMS),
    };
    let (is_persistent, is_retained) = (curve == Curve::Sessions, curve == Curve::Retained);
    let (items, message) =
        if is_retained { (warm_up + size, Step::Retain) } else { (clients, Step::Publish) };
    let dir = tempfile::tempdir()?;
    let node =
        Connected::start(dir.path(), People { clients, topics, has_wildcards: topics > 1, is_persistent });
    if create[0] != Step::Connect {
        node.take(Step::Connect, Turns::each(0..clients));
    }
    let create = |items: Range<usize>| -> f64 {
        create.iter().map(|step| node.take(*step, Turns::each(items.clone())).cpu_s).sum()
    };
    create(0..warm_up);
    let before = node.memory().resident;
    let create_s = create(warm_up..items);
    let bytes = (node.memory().resident as f64 - before as f64) / size as f64;
    let (messages, all) =
        (if is_persistent || is_retained { LOGGED_MESSAGES } else { MESSAGES }, items * topics);
    let message_us =
        |among| node.take(message, Turns::scattered(0..all, among, messages)).cpu_s * 1e6 / messages as f64;
    // In turn, so that other work on this machine affects both.
    let (few, all): (Vec<f64>, Vec<f64>) = (0..ROUNDS).map(|_| (message_us(FEW), message_us(all))).unzip();
    Ok(
        json!({"bytes": bytes, "create": create_s * 1e6 / size as f64, "few": median(few), "all": median(all)}),
    )
}
