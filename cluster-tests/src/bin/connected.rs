//! Measures a node with very many connected clients and prints the figures as a table.

use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Duration;

use cluster_tests::growth::connected::{Connected, Lap, Memory, People, Step, Turns};
use cluster_tests::growth::connected_bytes;

/// That of a node.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: growth connected [--clients N] [--persistent]";
/// This part of the clients connects without CONNECT first, to tell what a connection alone takes.
const SILENT_PART: usize = 10;

fn row(what: &str, value: String) {
    println!("| {what:<62} | {value:>24} |");
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// What a process of this program measures. Each begins with no memory in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Task {
    clients: usize,
    is_persistent: bool,
}

impl Task {
    fn people(self) -> People {
        let Self { clients, is_persistent } = self;
        People { clients, topics: 1, has_wildcards: false, is_persistent }
    }

    fn lap(self, what: &str, lap: Lap) {
        let rate = self.clients as f64 / lap.took.as_secs_f64();
        row(what, format!("{}, {rate:.0} a second", seconds(lap.took)));
        row("  CPU of one, with its client", format!("{:.1} µs", lap.cpu_s * 1e6 / self.clients as f64));
        let tenths = format!("{} / {}", seconds(lap.first), seconds(lap.last));
        row("  the first / the last tenth of them", tenths);
        row(
            "  longest time in which none was done",
            format!("{:.0} ms", lap.longest_gap.as_secs_f64() * 1e3),
        );
    }

    /// A new node.
    fn first(self, dir: &Path) {
        let node = Connected::start(dir, self.people());
        let (begin, silent) = (node.memory(), self.clients / SILENT_PART);
        row(
            "memory without connections, with the clients' ends",
            format!("{:.1} MB", begin.resident as f64 / 1e6),
        );
        node.open(silent);
        let opened = node.memory();
        let per = |now: Memory, before: Memory, count: usize| {
            format!("{} B", (now.resident as i64 - before.resident as i64) / count as i64)
        };
        row("memory of a connection before its CONNECT", per(opened, begin, silent));
        let mut last = begin;
        let steps = [
            (Step::Connect, "CONNECT to CONNACK"),
            (Step::Subscribe, "SUBSCRIBE to a topic of its own"),
            (Step::Publish, "a message to itself at QoS 1"),
            (Step::Ping, "PINGREQ"),
            (Step::SubscribeToAll, "SUBSCRIBE to a topic that all have"),
            (Step::Hear, "one message to all at QoS 0"),
        ];
        for (step, what) in steps {
            self.lap(what, node.take(step, Turns::each(0..self.clients)));
            let now = node.memory();
            row("  memory of it, for each client", per(now, last, self.clients));
            row("  peak above that", format!("{:.1} MB", now.peak.saturating_sub(now.resident) as f64 / 1e6));
            last = now;
        }
        row("CPU of 65 seconds in which the clients do nothing", format!("{:.2} s", node.rest()));
        row("memory of a client then", per(node.memory(), begin, self.clients));
    }

    /// The same node after its process has ended without notice.
    fn again(self, dir: &Path) {
        let node = Connected::start(dir, self.people());
        row("restart: snapshots on disk", format!("{:.1} MB", node.snapshots as f64 / 1e6));
        row("  log on disk", format!("{:.1} MB", node.log as f64 / 1e6));
        row("  from start to ready", seconds(node.ready));
        row("  memory without clients", format!("{:.1} MB", node.memory().resident as f64 / 1e6));
        self.lap("all are back: CONNECT to CONNACK", node.take(Step::Connect, Turns::each(0..self.clients)));
        if !self.is_persistent {
            self.lap(
                "SUBSCRIBE to a topic of its own",
                node.take(Step::Subscribe, Turns::each(0..self.clients)),
            );
            self.lap(
                "SUBSCRIBE to a topic that all have",
                node.take(Step::SubscribeToAll, Turns::each(0..self.clients)),
            );
        }
        row("  memory", format!("{:.1} MB", node.memory().resident as f64 / 1e6));
        self.lap(
            "DISCONNECT to the end of the connection",
            node.take(Step::Leave, Turns::each(0..self.clients)),
        );
        row("  memory without clients", format!("{:.1} MB", node.memory().resident as f64 / 1e6));
    }

    fn in_state(self) {
        let [client, subscription] = connected_bytes(self.clients, self.is_persistent);
        row("memory of a client in the replicated state", format!("{client} B"));
        row("  of its subscription there", format!("{subscription} B"));
    }
}

fn main() -> ExitCode {
    server::logging::abort_on_panic();
    let mut task = Task { clients: 1_000_000, is_persistent: false };
    let mut part = None;
    let words: Vec<String> = std::env::args().skip(1).collect();
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        match (word.as_str(), part) {
            ("--persistent", _) => task.is_persistent = true,
            ("--clients", _) => {
                match rest.next().and_then(|n| n.parse().ok()).filter(|n| *n >= SILENT_PART) {
                    Some(clients) => task.clients = clients,
                    None => {
                        eprintln!("{USAGE}");
                        return ExitCode::from(2);
                    }
                }
            }
            ("first" | "again" | "state", None) => {
                part = rest.next().map(|dir| (word.as_str(), Path::new(dir)))
            }
            _ => {
                eprintln!("{USAGE}");
                return ExitCode::from(2);
            }
        }
    }
    match part {
        Some(("first", dir)) => task.first(dir),
        Some(("again", dir)) => task.again(dir),
        Some(_) => task.in_state(),
        None => return in_parts(&words),
    }
    ExitCode::SUCCESS
}

/// Runs each part in a process of its own.
fn in_parts(words: &[String]) -> ExitCode {
    let run = |part: &str, dir: &Path| {
        let program = std::env::current_exe()?;
        Command::new(program).args(words).arg(part).arg(dir).status()
    };
    let Ok(dir) = tempfile::tempdir() else {
        eprintln!("connected: cannot make a temporary directory");
        return ExitCode::FAILURE;
    };
    for part in ["state", "first", "again"] {
        match run(part, dir.path()) {
            Ok(status) if status.success() => {}
            other => {
                eprintln!("connected: {part} failed: {other:?}");
                return ExitCode::FAILURE;
            }
        }
    }
    ExitCode::SUCCESS
}
