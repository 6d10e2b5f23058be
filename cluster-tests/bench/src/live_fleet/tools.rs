//! The operator's tools on a full cluster: the dashboard's requests, and the commands that list, back up and scale it.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::cluster::{CommandOutput, cli};
use cluster_tests::http;
use cluster_tests::report::{mb, seconds};

use super::rig::{Disrupts, Rig, STEP_TIMEOUT};

const ANSWER_TARGET: Duration = Duration::from_secs(2);

/// The requests below `/api/v1/` of each page in `node/ui/src/pages`. The searches without a match scan everything.
const PAGES: [(&str, &[&str]); 10] = [
    ("overview", &["me", "live?events=1", "history?range_s=3600", "listeners"]),
    (
        "clients",
        &[
            "clients?order=id&limit=50",
            "clients?order=newest&limit=50",
            "clients?order=oldest&limit=50",
            "clients?order=id&limit=50&node=n2",
            "clients?order=id&limit=50&connected=false",
            "clients?order=id&limit=50&search=device-99",
            "clients?order=id&limit=50&search=no-such-client",
        ],
    ),
    (
        "client rankings",
        &["clients?sort=waiting&limit=50", "clients?sort=dropped&limit=50", "clients?sort=slow&limit=50"],
    ),
    (
        "one client",
        &[
            "clients/device-1",
            "clients/device-1/subscriptions",
            "clients/device-1/queue",
            "clients/device-1/events",
            "traces",
        ],
    ),
    ("events", &["events", "events?search=device-1"]),
    (
        "messages",
        &[
            "topics/tree",
            "topics/tree?under=devices",
            "topics/tree?search=no-such-topic",
            "subscriptions?matches=broadcast/all&limit=50",
            "subscriptions?matches=devices/device-1/config&limit=50",
            "subscriptions?filter=status/%2B&limit=50",
            "retained?filter=%23&payloads=true",
            "delayed",
        ],
    ),
    ("streams, queues, flows, sites", &["streams", "queues", "flows?limit=100", "sites"]),
    ("access, tenants", &["users", "users?limit=1", "groups", "rules", "bans", "apikeys", "tenants"]),
    ("cluster", &["cluster"]),
    ("configuration", &["config", "expiries"]),
];

const LISTINGS: [&[&str]; 4] = [
    &["clients", "ls"],
    &["clients", "ls", "--state", "offline"],
    &["clients", "ls", "--user", "device-99"],
    &["clients", "ls", "--like", "no-such-client"],
];

/// Times each page by its slowest request, since a browser sends them in parallel, and then `clients ls`.
pub fn browse(rig: &mut Rig) {
    rig.phase("dashboard and listings", Disrupts::Nothing, |rig| {
        let api = rig.cluster.api(1);
        for (page, requests) in PAGES {
            let slowest = requests.iter().map(|path| timed_request(rig, path)).max();
            rig.report.figure(format!("dashboard: {page}"), seconds(slowest.unwrap_or_default()));
        }
        for args in LISTINGS {
            let title = format!("`{}`", args.join(" "));
            let took = command(rig, &title, || cli::run_json(api, args, ""));
            rig.report.timed(&title, took, ANSWER_TARGET);
        }
    });
}

fn timed_request(rig: &mut Rig, path: &str) -> Duration {
    let began = Instant::now();
    let result = get(rig.cluster.api(1), path);
    let took = began.elapsed();
    match result {
        Err(error) => rig.report.fail(format!("`GET {path}` after {}: {error}", seconds(took))),
        Ok(()) if took > ANSWER_TARGET => rig.report.fail(format!("`GET {path}` took {}", seconds(took))),
        Ok(()) => rig.report.log(format_args!("GET {path}: {}", seconds(took))),
    }
    took
}

/// Like [`http::get`], but waits long enough to measure a slow response.
fn get(api: SocketAddr, path: &str) -> io::Result<()> {
    let connection = http::open(api, &format!("/api/v1/{path}"), STEP_TIMEOUT)?;
    let response = io::read_to_string(connection)?;
    if response.split(' ').nth(1) == Some("200") {
        return Ok(());
    }
    let body = response.split_once("\r\n\r\n").map_or(&*response, |(_, body)| body);
    Err(io::Error::other(body.trim().to_owned()))
}

/// Runs a command that must succeed, and returns how long it took.
fn command(rig: &mut Rig, title: &str, run: impl FnOnce() -> CommandOutput) -> Duration {
    let began = Instant::now();
    let output = run();
    let took = began.elapsed();
    output.stderr.lines().for_each(|line| rig.report.log(format_args!("{title}: {line}")));
    if output.code != Some(0) {
        let error = output.stderr.lines().last().unwrap_or_default();
        rig.report.fail(format!("{title} exited with {:?} after {}: {error}", output.code, seconds(took)));
    }
    took
}

/// Like [`command`], and reports the time.
fn report(rig: &mut Rig, title: &str, run: impl FnOnce() -> CommandOutput) {
    let took = command(rig, title, run);
    rig.report.figure(title, seconds(took));
}

pub fn backup(rig: &mut Rig) {
    rig.phase("backup", Disrupts::Nothing, |rig| {
        let api = rig.cluster.api(1);
        let file = rig.cluster.path().join("cluster.backup");
        report(rig, "`backup`", || cli::run_json(api, &["backup", &file.to_string_lossy()], ""));
        rig.report.figure("size of the backup", mb(file.metadata().map_or(0, |file| file.len())));
    });
}

pub fn drain(rig: &mut Rig, node: usize, rate: usize, title: &str) {
    let api = rig.cluster.api(node);
    report(rig, title, || cli::run_json(api, &["node", "drain", "--rate", &rate.to_string()], ""));
}

/// Adds a node, moves its share of the clients to it and away again, and removes it.
pub fn scale(rig: &mut Rig, rate: usize) -> io::Result<()> {
    let api = rig.cluster.api(1);
    let added = rig.cluster.spawn_like(1);
    let added_api = rig.cluster.api(added);
    rig.add(added)?;
    rig.phase("join", Disrupts::Node(added), |rig| {
        let seed = rig.cluster.node(1).peer();
        let token = cli::token(api);
        report(rig, "`cluster join`", || cli::try_join(added_api, seed, &token));
        rig.wait_ready(added);
    });
    rig.phase("rebalance", Disrupts::Clients, |rig| {
        let title = format!("`cluster rebalance --rate {rate}`");
        report(rig, &title, || cli::cluster(api, &["rebalance", "--rate", &rate.to_string()]));
        rig.settle();
        let ready = Vec::from_iter(rig.fleet.lock().counters.ready.iter().map(usize::to_string));
        rig.report.figure("clients per node after the rebalance", ready.join(" / "));
    });
    rig.phase("drain and leave", Disrupts::Node(added), |rig| {
        rig.fleet.lock().open_nodes = added - 1;
        drain(rig, added, rate, &format!("`node drain --rate {rate}`"));
        rig.settle();
        report(rig, "`cluster leave`", || cli::leave(added_api));
        rig.stop(added, "TERM");
    });
    rig.members = added - 1;
    Ok(())
}
