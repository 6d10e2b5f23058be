//! Restarts two builds on copies of one data directory with very many offline sessions.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use std::{fs, io};

use cluster_tests::cluster::{Cluster, Setup, binary};
use cluster_tests::load::{Publisher, Sessions};
use cluster_tests::mqtt::{self, Publish, Version};
use cluster_tests::report::{Table, seconds, thousands};
use cluster_tests::wait;

use super::usage::{self, START_TIMEOUT, Start, metric};
use super::{Failures, Output, at_least, stdout};

/// Each build first runs on the data, and gets SIGTERM.
const CLEAN_STOP: &str = "After a clean stop";
/// Payload of the retained message that is replaced until the log triggers a snapshot.
const FILLER_BYTES: usize = 60_000;
/// Replacements between two checks. Those after the start of the snapshot remain to be replayed.
const FILLER_BATCH: usize = 100;

#[derive(clap::Args)]
pub struct Args {
    /// The older build, which also creates the sessions.
    #[arg(long, env = "ROOKERY_PREVIOUS_BIN", value_name = "BINARY")]
    baseline: PathBuf,
    #[arg(long, default_value_t = 1_000_000, value_parser = at_least(1))]
    sessions: usize,
    /// Also compare restarts from a fresh snapshot, with almost no log to replay.
    #[arg(long)]
    snapshot: bool,
    #[command(flatten)]
    fill: usage::Fill,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: &Args) -> Failures {
    let setup =
        Setup { binary: Some(args.baseline.clone()), settings: args.fill.set.clone(), ..Setup::default() };
    let mut cluster = Cluster::set_up(1, setup).map_err(io::Error::other)?;
    let began = Instant::now();
    usage::create_devices(
        &Sessions::of_devices(cluster.mqtt_all(), args.fill.parallel),
        args.sessions,
        None,
    )?;
    let count = thousands(args.sessions as u64);
    let mut text = format!("The baseline created {count} sessions in {}.\n", seconds(began.elapsed()));
    usage::settle(&cluster, &[1]);

    let filled = save(&mut cluster, "filled")?;
    let mut images = vec![("Snapshot and log", filled.clone()), (CLEAN_STOP, filled)];
    if args.snapshot {
        force_snapshot(&cluster)?;
        images.push(("Fresh snapshot", save(&mut cluster, "compacted")?));
    }
    let mut failures = Vec::new();
    for (title, image) in images {
        let mut stored = String::new();
        let mut restart = |build: &Path| {
            cluster.kill9(1);
            let data = cluster.node(1).data_dir();
            fs::remove_dir_all(&data)?;
            copy(&image, &data)?;
            cluster.node(1).set_binary(build);
            if title == CLEAN_STOP {
                let began = usage::spawn(&mut cluster, 1);
                Start::measure(&mut cluster, 1, began);
                cluster.node(1).stop();
            }
            stored = usage::stored(&mut cluster, 1);
            let began = usage::spawn(&mut cluster, 1);
            let start = Start::measure(&mut cluster, 1, began);
            eprintln!("{title} ({stored}), {}: {:?}", build.display(), start.rows());
            let sessions = metric(&cluster, 1, "rookery_persistent_sessions");
            if sessions != args.sessions as f64 {
                failures.push(format!("{} restarted with {sessions} sessions", build.display()));
            }
            io::Result::Ok(start)
        };
        let (old, new) = (restart(&args.baseline)?, restart(&binary())?);
        let ratios = [
            new.ready.div_duration_f64(old.ready),
            new.cpu_s / old.cpu_s,
            new.settled_bytes as f64 / old.settled_bytes as f64,
            new.peak_bytes as f64 / old.peak_bytes as f64,
        ];
        let mut table = Table::new(&format!("{title}: {stored}"), ["baseline", "this build", "ratio"]);
        for (((what, old), (_, new)), ratio) in old.rows().into_iter().zip(new.rows()).zip(ratios) {
            table.row(what, [old, new, format!("{ratio:.2}")]);
        }
        text += &format!("\n{table}");
    }
    args.output.with_failures("restarts", text, failures)
}

/// Copies the data directory as a crash would leave it.
fn save(cluster: &mut Cluster, name: &str) -> io::Result<PathBuf> {
    let image = cluster.path().join(name);
    cluster.freeze(1);
    copy(&cluster.node(1).data_dir(), &image)?;
    cluster.thaw(1);
    Ok(image)
}

/// Also flushes the copy, so that its writeback does not delay the node's first fsync.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    stdout(Command::new("cp").arg("-a").arg(from).arg(to))?;
    stdout(Command::new("sync").arg("--file-system").arg(to)).map(drop)
}

pub fn force_snapshot(cluster: &Cluster) -> io::Result<()> {
    let written = || metric(cluster, 1, "rookery_snapshots_written_total");
    let (before, mut publisher) = (written(), Publisher::new(&cluster.mqtt_all()));
    while metric(cluster, 1, "rookery_snapshot_writing") == 0.0 && written() == before {
        publisher.publish(0..FILLER_BATCH, |out, _, id| {
            let (topic, payload) = ("filler".into(), vec![b'.'; FILLER_BYTES]);
            let message = Publish { topic, payload, qos: 1, retain: true, id, ..Publish::default() };
            out.extend_from_slice(&mqtt::publish(Version::V311, &message));
        })?;
    }
    wait::eventually("a snapshot", START_TIMEOUT, || (written() > before).then_some(()));
    usage::settle(cluster, &[1]);
    Ok(())
}
