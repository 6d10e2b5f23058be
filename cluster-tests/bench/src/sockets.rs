//! A cluster with very many clients over real sockets, one node of which dies. No process may have sockets for all of
//! them, so several have a part each.

use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use cluster_tests::attack::Process;
use cluster_tests::cluster::Cluster;
use cluster_tests::load::frames::{Stamp, Template};
use cluster_tests::load::{Counters, Fleet, FleetConfig, Reconnect};
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::report::{Table, mb, median, quantile, seconds};
use cluster_tests::wait;

use super::at_least;

/// Every client subscribes to it, besides a topic of its own.
const FOR_ALL: &str = "all";
const QOS: u8 = 1;
/// Clients of one load process.
const PER_PROCESS: usize = 15_000;
/// Broadcasts before the kill; the figure is the median.
const BEFORE: usize = 5;
/// Least time between two broadcasts afterwards.
const BROADCAST_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const STEP_TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Plan {
    /// At least three: a majority must survive.
    #[arg(long, default_value_t = 10, value_parser = at_least(3))]
    nodes: usize,
    #[arg(long, default_value_t = 150_000, value_parser = at_least(1))]
    clients: usize,
    /// Initial connections per second.
    #[arg(long, default_value_t = 2_000, value_parser = at_least(1))]
    rate: usize,
    /// Kill the leader instead of a follower.
    #[arg(long)]
    leader: bool,
}

/// A child process that runs [`serve`]. It ends when this is dropped.
struct LoadProcess {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl LoadProcess {
    fn start(config: &FleetConfig) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("sockets-load").arg(serde_json::to_string(config)?);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let answers = process.stdout.take().map(BufReader::new).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { process, answers })
    }

    fn counters(&mut self) -> io::Result<Counters> {
        self.process.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(b"\n")?;
        let mut line = String::new();
        self.answers.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }
}

impl Drop for LoadProcess {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        // It has ended already if this fails.
        let _ = self.process.wait();
    }
}

/// Runs the fleet that `config` describes as JSON, and prints its counters for each line of input.
///
/// # Errors
/// When input or output fails.
pub fn serve(config: &str) -> io::Result<()> {
    let fleet = Fleet::with(serde_json::from_str(config)?);
    io::stdin().lines().try_for_each(|line| {
        line?;
        writeln!(io::stdout(), "{}", serde_json::to_string(&fleet.counters())?)
    })
}

/// The clients of all load processes.
struct Clients(Vec<LoadProcess>);

impl Clients {
    fn start(plan: Plan, cluster: &Cluster) -> io::Result<Self> {
        let processes = plan.clients.div_ceil(PER_PROCESS);
        let size = plan.clients.div_ceil(processes);
        let all = (0..plan.clients).step_by(size).map(|first| {
            LoadProcess::start(&FleetConfig {
                nodes: cluster.mqtt_all(),
                clients: first..(first + size).min(plan.clients),
                rate: Some((plan.rate / processes).max(1)),
                filters: vec!["devices/%c/commands".into(), FOR_ALL.into()],
                reconnect: Reconnect::WithBackoff,
                devices: None,
            })
        });
        all.collect::<io::Result<_>>().map(Self)
    }

    /// Polls the counters until the condition holds.
    fn until(&mut self, what: &str, mut holds: impl FnMut(&Counters) -> bool) -> Counters {
        wait::eventually(what, STEP_TIMEOUT, || {
            wait::pass(POLL_INTERVAL);
            let mut all = Counters::default();
            self.0
                .iter_mut()
                .for_each(|process| all.add(&process.counters().expect("a load process answers")));
            holds(&all).then_some(all)
        })
    }
}

/// Returns the figures, and how many connections and messages the clients of surviving nodes lost.
///
/// # Errors
/// When a load process does not start.
///
/// # Panics
/// When the cluster does not start, or a step takes much too long.
pub fn run(plan: Plan) -> io::Result<(Table, usize)> {
    let Plan { nodes, clients: count, rate, .. } = plan;
    let mut table = Table::default();
    table.add("nodes, clients", format!("{nodes}, {count}"));
    let mut cluster = Cluster::start(nodes);
    table.add("memory per node, no clients", memory(&cluster));
    let leader = cluster.leader();
    let (begun, cpu_before) = (Instant::now(), cpu_s(&cluster, leader));
    let mut clients = Clients::start(plan, &cluster)?;
    clients.until("all clients have subscribed", |now| now.ready == count);
    table.add(format!("time to connect and subscribe {count} clients at {rate}/s"), seconds(begun.elapsed()));
    let cpu_after = cpu_s(&cluster, leader);
    let [leader_us, other_us] = [0, 1].map(|i| (cpu_after[i] - cpu_before[i]) * 1e6 / count as f64);
    table.add("CPU per client: leader; follower", format!("{leader_us:.0} µs; {other_us:.0} µs"));
    table.add("memory per node, all clients connected", memory(&cluster));

    let victim = if plan.leader { cluster.leader() } else { cluster.follower(&[]) };
    let entry = cluster.mqtt(if victim == 1 { 2 } else { 1 });
    let mut publisher =
        Client::connect(entry, &Options::v311("publisher").keep_alive_s(0)).expect("connects");
    let mut sent = Vec::new();
    let (mut times, mut quiet) = (Vec::new(), Counters::default());
    for number in 0..BEFORE {
        broadcast(&mut publisher, &mut sent);
        quiet = clients.until("all clients have a message", |now| now.receivers(number) == count);
        times.push(sent[number].elapsed());
    }
    table.add("broadcast to all clients, QoS 1", seconds(median(times)));

    let displaced = cluster.metric(victim, "rookery_connections") as usize;
    let role = if plan.leader { "the leader" } else { "a follower" };
    table.add(format!("clients on the killed node ({role})"), displaced);
    let killed = Instant::now();
    cluster.kill9(victim);
    let (mut back, mut others_waited, mut others_have) = (None, Duration::ZERO, BEFORE);
    let last = clients.until("all clients have a message again", |now| {
        while others_have < sent.len() && now.receivers(others_have) >= count - displaced {
            others_waited = others_waited.max(sent[others_have].elapsed());
            others_have += 1;
        }
        // One after the other: a broadcast keeps this machine busy for seconds.
        let is_due = sent.last().is_none_or(|last| last.elapsed() >= BROADCAST_INTERVAL);
        if is_due && others_have == sent.len() {
            broadcast(&mut publisher, &mut sent);
        }
        if now.lost >= quiet.lost + displaced && now.ready == count {
            back.get_or_insert_with(|| killed.elapsed());
        }
        back.is_some() && (BEFORE..sent.len()).any(|number| now.receivers(number) == count)
    });
    table.add("time until all have resubscribed", seconds(back.unwrap_or_default()));
    table.add("time until all have received a new broadcast", seconds(killed.elapsed()));
    for id in (1..).take(sent.len()) {
        assert_eq!(publisher.next_puback(STEP_TIMEOUT).expect("a PUBACK").id, id);
    }
    table.add("max broadcast delay on the surviving nodes", seconds(others_waited));
    table.add("failed connection attempts after the kill", last.refused - quiet.refused);
    let lost = last.lost - quiet.lost - displaced;
    table.add("connections lost on the surviving nodes", lost);
    table.add("messages missed by connected clients", last.missed);
    Ok((table, lost + last.missed))
}

/// Publishes the next numbered message without waiting for its PUBACK, which may come only when a dead node is declared down.
fn broadcast(publisher: &mut Client, sent: &mut Vec<Instant>) {
    let (number, mut frame) = (sent.len() as u32, Vec::new());
    Template::new(FOR_ALL, QOS, cluster_tests::load::PAYLOAD).write(
        &mut frame,
        number as u16 + 1,
        Stamp { sent_us: 0, publisher: 0, number },
    );
    sent.push(Instant::now());
    publisher.send(&frame).expect("the connection takes a message");
}

/// CPU seconds of the leader, and of another node on average.
fn cpu_s(cluster: &Cluster, leader: usize) -> [f64; 2] {
    let of = |i: usize| Process(cluster.pid(i)).cpu_s();
    let others = (1..=cluster.len()).filter(|i| *i != leader);
    [of(leader), others.map(of).sum::<f64>() / (cluster.len() - 1) as f64]
}

/// The memory of the smallest and the largest node.
fn memory(cluster: &Cluster) -> String {
    let sizes: Vec<u64> = cluster.pids().into_iter().map(|pid| Process(pid).memory_kb() * 1024).collect();
    [0.0, 1.0].map(|share| mb(quantile(&sizes, share))).join(" to ")
}
