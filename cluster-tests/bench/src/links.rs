//! Durable bulk traffic through a follower, and the head-of-line blocking that it causes for other clients of that node.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::faults::LinkState;
use cluster_tests::load::{self, BULK_PAYLOAD, Job, PAYLOAD, Shape, Subscribed, WARM_UP};
use cluster_tests::mqtt::{self, Client, Options};
use cluster_tests::{fresh, wait};

use super::brokers::Broker;
use super::results::{Metric, Sample};
use super::workloads::percentiles;

pub const ROUND_TRIPS: [Duration; 2] = [Duration::ZERO, Duration::from_millis(20)];
const BULK_PUBLISHERS: usize = 4;
const REQUESTS: [&str; 3] = ["CONNACK", "SUBACK", "PUBACK"];

/// Needs a cluster with links.
pub fn measure(broker: &Broker, round_trip: Duration, time: Duration) -> io::Result<Vec<Sample>> {
    let mut cluster = broker.cluster().expect("only Rookery runs on links");
    let follower = cluster.follower(&[]);
    let follower = cluster.mqtt(follower);
    cluster.links().set_all(LinkState { delay: round_trip / 2, ..LinkState::default() });
    let job = Job { subscribed: Subscribed::Away, ..Job::new(Shape::Bulk(BULK_PUBLISHERS), 1, follower) };
    let (bulk, times) = std::thread::scope(|scope| {
        let bulk = scope.spawn(|| load::run(&job, time, &[]));
        wait::pass(WARM_UP);
        let mut times = Vec::new();
        // At least once, however short the measurement is.
        while times.is_empty() || !bulk.is_finished() {
            times.push(requests(follower).map_err(|error| io::Error::other(error.to_string()))?);
        }
        io::Result::Ok((bulk.join().expect("the load generator does not panic")?, times))
    })?;
    let link = format!("{} ms RTT", round_trip.as_millis());
    let title = format!("{BULK_PUBLISHERS} publishers, {} kB messages, {link}", BULK_PAYLOAD / 1_000);
    let mut samples = vec![(Metric::Bandwidth, title, bulk.per_second() * BULK_PAYLOAD as f64 / 1e6)];
    for (at, request) in REQUESTS.into_iter().enumerate() {
        let times: Vec<Duration> = times.iter().map(|times| times[at]).collect();
        samples.extend(percentiles(Metric::Request, &format!("{request} under bulk load, {link}"), &times));
    }
    Ok(samples)
}

/// The time for each of [`REQUESTS`]. The message goes to the client's own persistent session, and so through the log.
fn requests(node: SocketAddr) -> mqtt::Result<[Duration; 3]> {
    let (name, began) = (fresh("beside"), Instant::now());
    let mut client = Client::connect(node, &Options::v311(&name).persistent())?;
    let connected = began.elapsed();
    client.subscribe(&[(&name, 1)])?;
    let subscribed = began.elapsed();
    client.publish(&name, [b'x'; PAYLOAD], 1)?;
    Ok([connected, subscribed - connected, began.elapsed() - subscribed])
}
