//! Growing state and logs: snapshots, restarts, and sessions that come and go.
//!
//! `scripts/bench growth` does the same with a million sessions and prints the figures.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::cluster::Cluster;
use cluster_tests::fresh;
use cluster_tests::growth::{Grown, churn};
use cluster_tests::load::Sessions;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::report::Table;
use cluster_tests::traffic::{Collector, Traffic};
use cluster_tests::wait::within;

const DRAIN: Duration = Duration::from_secs(60);

/// The smallest allowed log, so that a node that was down soon needs a snapshot.
const SMALL: &str = "snapshot_log_bytes = 1048576\nkept_log_bytes = 1048576\n";

/// The longest time without an acknowledgement while another node is down or catches up. An election would take much
/// longer; a busy machine stays far below.
const GAP: Duration = Duration::from_secs(2);

/// Measures the longest time without an acknowledgement until `stop` is set.
fn longest_gap(traffic: &Traffic, stop: &AtomicBool) -> Duration {
    let (mut longest, mut last) = (Duration::ZERO, (traffic.acked(), Instant::now()));
    let _ = within(Duration::from_secs(300), || {
        let acked = traffic.acked();
        longest = longest.max(last.1.elapsed());
        if acked > last.0 {
            last = (acked, Instant::now());
        }
        stop.load(Ordering::Relaxed).then_some(())
    });
    longest
}

/// The same sessions, made through other nodes.
fn crowd_of(brokers: &[std::net::SocketAddr], crowd: &Sessions) -> Sessions {
    Sessions { brokers: brokers.to_vec(), ..crowd.clone() }
}

#[test]
#[ignore = "release: takes much memory or disk"]
fn a_restart_restores_every_session() {
    let mut table = Table::default();
    Grown::make(10_000).restart(&mut table);
    println!("{table}");
}

#[test]
#[ignore = "release: takes much memory or disk"]
fn expired_sessions_leave_no_memory_behind() {
    // Resident memory drifts by about 3 MB without a leak. With this many sessions, the limit below amounts to 5 MB.
    let churned = churn(20, 9_000);
    churned.samples.iter().for_each(|sample| println!("{sample:?}"));
    let growth = churned.bytes_per_session(5);
    // A leaked session would keep at least its name: eighty bytes or more.
    assert!(growth < 40.0, "{growth:.1} B of memory remain per expired session");
}

mod timing {
    use super::*;

    #[test]
    #[ignore = "release: takes much memory or disk"]
    fn a_follower_far_behind_catches_up_by_snapshot_while_the_others_serve() {
        let mut cluster = Cluster::start_with(3, SMALL);
        let (leader, away) = (cluster.leader(), cluster.follower(&[]));
        let third = cluster.follower(&[away]);
        let serving = [cluster.mqtt(leader), cluster.mqtt(third)];
        let brokers = cluster.mqtt_all();
        let crowd = Sessions { brokers, prefix: fresh("crowd"), expiry_s: 3600, parallel: 64 };
        crowd.make(0..1_000).expect("the sessions are made");

        // The client is offline, and its queue fills while the follower is down.
        let (options, topic) = (Options::v5(&fresh("absent")).persistent(), fresh("absent"));
        let mut absent = Client::connect(cluster.mqtt(away), &options).expect("connects");
        assert_eq!(absent.subscribe(&[(&topic, 1)]).expect("SUBACK"), [1]);
        absent.disconnect().expect("disconnects");

        let prefixes = [fresh("load"), fresh("load")];
        let mut collectors =
            prefixes.each_ref().map(|prefix| Collector::subscribe(cluster.mqtt(leader), prefix));
        let traffic: Vec<Traffic> =
            prefixes.iter().zip(serving).map(|(prefix, at)| Traffic::start(prefix, &[at], 1)).collect();
        traffic.iter().for_each(|traffic| traffic.wait_more(50));

        let (stop, mut texts) = (AtomicBool::new(false), Vec::new());
        std::thread::scope(|scope| {
            let watches: Vec<_> =
                traffic.iter().map(|traffic| scope.spawn(|| longest_gap(traffic, &stop))).collect();
            cluster.kill9(away);
            let mut publisher = Client::connect(serving[1], &Options::v5(&fresh("pub"))).expect("connects");
            let (bulk, retained) = ("x".repeat(60_000), fresh("retained"));
            for number in 0..200 {
                let text = format!("{number} {bulk}");
                assert_eq!(publisher.retain(&retained, &text, 1).expect("acknowledged"), 0);
                if number % 10 == 0 {
                    assert_eq!(publisher.publish(&topic, &text, 1).expect("acknowledged"), 0);
                    texts.push(text);
                }
            }
            crowd_of(&serving, &crowd).make(1_000..1_500).expect("the sessions are made");
            cluster.restart(away);
            traffic.iter().for_each(|traffic| traffic.wait_more(50));
            stop.store(true, Ordering::Relaxed);
            for watch in watches {
                let gap = watch.join().expect("the watching thread ends");
                println!("longest time without an acknowledgement: {gap:?}");
                assert!(gap < GAP, "no acknowledgement for {gap:?}");
            }
        });
        assert_eq!(cluster.metric(away, "rookery_snapshots_received_total"), 1.0, "it caught up by snapshot");

        // The follower has all data and serves it.
        let mut absent = Client::connect(cluster.mqtt(away), &options).expect("connects");
        assert!(absent.session_present);
        let got = absent.texts(texts.len(), DRAIN).expect("all messages");
        assert!(got == texts, "{} messages, but not those that were published", got.len());
        for number in [0, 999, 1_000, 1_499] {
            let client = Client::connect(cluster.mqtt(away), &crowd.options(number)).expect("connects");
            assert!(client.session_present, "session {number}");
            client.disconnect().expect("disconnects");
        }
        for (traffic, collector) in traffic.into_iter().zip(&mut collectors) {
            let acked = traffic.stop();
            collector.expect_all(&acked, &[cluster.mqtt(away)], DRAIN);
        }
        let sessions = |i| cluster.metric(i, "rookery_persistent_sessions");
        assert_eq!(sessions(away), 1_503.0);
        assert_eq!(sessions(leader), 1_503.0);
    }
}
