//! A flow and Java's producer take turns writing the same records to a Kafka cluster.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};

use cluster_tests::cluster::Cluster;
use cluster_tests::report::median;
use cluster_tests::servers::{Kafka, program, tools_dir};
use serde::Deserialize;

use super::drain::NumberedFlow;
use super::{Args, Report, installed, rate, verify};

const BROKERS: usize = 3;
const PARTITIONS: usize = 48;
const TOPIC: &str = "rows";
/// Enough that connecting does not decide the ratio.
const ROWS: usize = 600_000;
const ROUNDS: usize = 3;
const MIN_RATIO: f64 = 0.8;

pub(super) fn compare_with_java(cluster: &Cluster, args: &Args, report: &mut Report) -> io::Result<()> {
    let brokers = installed("Kafka", start_brokers())?;
    let mut java = JavaProducer::start(&brokers[0])?;
    let mut flow =
        NumberedFlow::create(cluster, args, &format!("{}/{TOPIC}", brokers[0].url()), "node", &[])?;
    let rows = args.scaled(ROWS);
    let mut round = || {
        let measured = flow.drain(rows)?;
        let replay = java.replay()?;
        verify(rows, replay.records, replay.distinct)?;
        io::Result::Ok((measured, rows as f64 / replay.seconds))
    };
    // Warms up the JIT compilers of the brokers and of the producer.
    round()?;
    let rounds = (0..ROUNDS).map(|_| round()).collect::<io::Result<Vec<_>>>()?;

    let title = format!("backlog: Kafka, {BROKERS} brokers, {PARTITIONS} partitions");
    report.throughput(&title, median(rounds.iter().map(|(flow, _)| *flow)), None);
    let java_per_second = median(rounds.iter().map(|(_, java)| *java));
    report.add("Java's producer, same records", &rate(java_per_second), "", true);
    let ratio = median(rounds.iter().map(|(flow, java)| flow.per_second / java));
    report.ratio("flow ÷ Java's producer", ratio, MIN_RATIO);
    Ok(())
}

/// The first broker is also the controller.
fn start_brokers() -> Option<Vec<Kafka>> {
    let first = Kafka::start_with(
        "controller.quorum.voters=1@127.0.0.1:{0}\nlisteners=PLAINTEXT://{client},CONTROLLER://127.0.0.1:{0}",
    )?;
    let voters = format!("controller.quorum.voters=1@127.0.0.1:{}", first.spare[0].port());
    let others = (2..=BROKERS).map(|id| {
        Kafka::start_with(&format!(
            "process.roles=broker\nnode.id={id}\n{voters}\nlisteners=PLAINTEXT://{{client}}"
        ))
    });
    std::iter::once(Some(first)).chain(others).collect()
}

/// Runs `KafkaReplay.java`. Unlike the brokers, it has the JVM's default options, so that it runs at full speed.
struct JavaProducer {
    child: Child,
    replies: BufReader<ChildStdout>,
}

/// What the flow has written since the last replay, and how long Java's producer took to write the same.
#[derive(Deserialize)]
struct Replay {
    records: usize,
    distinct: usize,
    seconds: f64,
}

impl JavaProducer {
    /// Returns when the topics exist.
    fn start(broker: &Kafka) -> io::Result<Self> {
        let source = broker.server.sandbox.write("KafkaReplay.java", include_str!("KafkaReplay.java"));
        let mut command = Command::new(installed("Java", program("java"))?);
        command
            .args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp"])
            .arg(tools_dir().join("kafka/*"));
        command.arg(source).args([broker.server.address.to_string().as_str(), TOPIC]);
        command.args([PARTITIONS, BROKERS].map(|count| count.to_string()));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let replies = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut producer = JavaProducer { child, replies };
        producer.reply()?;
        Ok(producer)
    }

    fn replay(&mut self) -> io::Result<Replay> {
        writeln!(self.child.stdin.as_mut().expect("a pipe"))?;
        Ok(serde_json::from_str(&self.reply()?)?)
    }

    fn reply(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.replies.read_line(&mut line)? {
            0 => Err(io::Error::other("KafkaReplay.java has exited; its error is on stderr")),
            _ => Ok(line),
        }
    }
}

impl Drop for JavaProducer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
