//! Monitoring: the cost of a scrape, and Prometheus' own checks of metrics and alerts.

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cluster_tests::cluster::Cluster;
use cluster_tests::load::Idle;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::{http, tools, wait};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const CLIENTS: usize = 10_000;
const TOPICS: usize = 2_000;
const SOON: Duration = Duration::from_secs(60);
/// Use the fastest of several scrapes, so that other load on the machine does not matter.
const SCRAPES: usize = 20;

/// The number of series, and the time to fetch them.
fn scrape(api: SocketAddr) -> (usize, Duration) {
    let scrapes = (0..SCRAPES).map(|_| {
        let begun = Instant::now();
        let (status, text) = http::get(api, "/metrics").expect("metrics");
        assert_eq!(status, 200);
        (text.lines().count(), begun.elapsed())
    });
    scrapes.min_by_key(|(_, took)| *took).expect("some scrapes")
}

/// Runs promtool, which `scripts/test-tools` installs.
fn promtool(args: &[&str], input: &str) {
    let installed = tools::tools_dir().join("bin/promtool");
    let program = if installed.exists() { installed } else { "promtool".into() };
    let mut command = Command::new(program);
    command.args(args).current_dir(tools::repository());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("promtool; scripts/test-tools installs it");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("written");
    let said = child.wait_with_output().expect("the process exits");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(said.status.success(), "{args:?}: {}{}", text(&said.stdout), text(&said.stderr));
}

#[test]
#[ignore = "release: needs promtool"]
fn metrics_pass_promtool() {
    let cluster = Cluster::start(1);
    for path in ["/api/v1/streams/s", "/api/v1/queues/q"] {
        assert_eq!(http::put(cluster.api(1), path, r#"{"filters": ["a"]}"#).expect("an answer").0, 200);
    }
    let client = Client::connect(cluster.mqtt(1), &Options::v5("one")).expect("connects");
    let (_, text) = http::get(cluster.api(1), "/metrics").expect("metrics");
    promtool(&["check", "metrics"], &text);
    drop(client);
}

#[test]
#[ignore = "release: needs promtool"]
fn alerts_fire_when_they_should() {
    promtool(&["check", "rules", "helm/files/alerts.yaml"], "");
    promtool(&["test", "rules", "cluster-tests/alerts.yaml"], "");
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "release: measures"]
    fn the_cost_of_a_scrape_does_not_grow_with_clients_and_topics() {
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("enough descriptors");
        let cluster = Cluster::start_with(1, "[limits]\naccept_rate = 0\n");
        let mut client = Client::connect(cluster.mqtt(1), &Options::v5("first")).expect("connects");
        client.subscribe(&[("first/+", 0)]).expect("subscribes");
        let (series, before) = scrape(cluster.api(1));

        let idle = Idle::connect(cluster.mqtt(1), CLIENTS).expect("all clients connect");
        let topics: Vec<String> = (0..TOPICS).map(|i| format!("topic/{i}")).collect();
        let filters: Vec<(&str, u8)> = topics.iter().map(|topic| (&**topic, 0)).collect();
        client.subscribe(&filters).expect("subscribes");
        for topic in &topics {
            client.retain(topic, "x", 0).expect("publishes");
        }
        wait::eventually("everything is counted", SOON, || {
            let is = |name, count| (cluster.metric(1, name) >= count as f64).then_some(());
            is("rookery_retained_messages", TOPICS)?;
            is("rookery_subscriptions", TOPICS)?;
            is("rookery_connections", CLIENTS)
        });

        let (series_now, now) = scrape(cluster.api(1));
        println!("{series} series in {before:?}; with {CLIENTS} clients {series_now} in {now:?}");
        assert_eq!(series_now, series);
        assert!(now < Duration::from_millis(50), "{now:?}");
        drop(idle);
    }
}
