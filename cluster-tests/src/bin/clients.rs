//! Runs the scenario with every client against a cluster and prints the table, then the same for the example
//! workers. `--write` puts the tables into the reference.

use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use cluster_tests::clients::{CLIENTS, Client, Row, VERSIONS, Version, table, workers};
use cluster_tests::cluster::Cluster;
use cluster_tests::report::write_section;

/// Rows that run at the same time; the clients do most of the work.
const WORKERS: usize = 2;

fn main() -> ExitCode {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    let write = wanted == ["--write"];
    let is_wanted =
        |name: &str| write || wanted.is_empty() || wanted.iter().any(|part| name.contains(part.as_str()));
    let clients = CLIENTS.iter().filter(|client| is_wanted(client.name));
    let jobs: Vec<_> =
        clients.flat_map(|client| VERSIONS.iter().map(move |version| (client, *version))).collect();
    let with_workers = is_wanted("workers");
    if jobs.is_empty() && !with_workers {
        eprintln!("usage: clients [--write | workers | PART_OF_THE_NAME_OF_A_CLIENT...]");
        return ExitCode::from(2);
    }

    let mut sections = Vec::new();
    let mut failed = false;
    if !jobs.is_empty() {
        let rows = play(&jobs);
        failed |= rows.iter().any(|row| !row.failures().is_empty());
        sections.push(("table", table(&rows)));
    }
    if with_workers {
        let rows = workers::play();
        for failure in workers::failures(&rows) {
            eprintln!("{failure}\n");
            failed = true;
        }
        sections.push(("workers", workers::table(&rows)));
    }
    for (name, table) in &sections {
        println!("{table}");
        if write && !failed {
            write_section("reference/clients.md", name, table).expect("the page is written");
        }
    }
    if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs the scenario for each client and version, and returns the rows in that order.
fn play(jobs: &[(&Client, Version)]) -> Vec<Row> {
    let cluster = Cluster::start(3);
    let next = AtomicUsize::new(0);
    let rows: Mutex<Vec<(usize, Row)>> = Mutex::default();
    std::thread::scope(|scope| {
        for _ in 0..WORKERS {
            scope.spawn(|| {
                while let Some((client, version)) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let begin = std::time::Instant::now();
                    let row = client.play_version(&cluster, *version);
                    let seconds = begin.elapsed().as_secs_f32();
                    eprintln!("{}, {version}: {seconds:.1} s", client.name);
                    for failure in row.failures() {
                        eprintln!("{failure}\n");
                    }
                    let at = jobs.iter().position(|job| job.0.name == client.name && job.1 == *version);
                    let mut rows = rows.lock().unwrap_or_else(PoisonError::into_inner);
                    rows.push((at.unwrap_or_default(), row));
                }
            });
        }
    });
    let mut rows = rows.into_inner().unwrap_or_else(PoisonError::into_inner);
    rows.sort_by_key(|(at, _)| *at);
    rows.into_iter().map(|(_, row)| row).collect()
}
