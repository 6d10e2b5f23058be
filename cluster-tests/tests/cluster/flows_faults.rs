//! Databases and nodes die while a flow sends 1,000 messages a second, and no acknowledged message is lost.

use std::net::Ipv4Addr;
use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::faults::Callers;
use cluster_tests::fresh;
use cluster_tests::servers::{Kafka, Postgres};
use cluster_tests::traffic::{Acked, Arrivals, Traffic};
use cluster_tests::wait::{eventually, pass, within};

use crate::flows::{ARRIVES, Secrets, flow};

const PER_SECOND: u32 = 1000;

/// `place` is the order of arrival.
const TABLE: &str = "CREATE TABLE readings (place bigserial, id text PRIMARY KEY, topic text, number text)";

/// Between two looks at the table, which cost the machine more than the rows do.
const LOOK: Duration = Duration::from_millis(200);

/// How many different messages the table has.
fn count(database: &Postgres) -> usize {
    let rows = database.query("SELECT count(DISTINCT (topic, number)) FROM readings");
    rows[0].parse().expect("a number")
}

/// Waits for more rows. Returns false if none arrive.
fn more_arrive(database: &Postgres) -> bool {
    let before = count(database);
    let more = within(ARRIVES, || {
        pass(LOOK);
        (count(database) > before).then_some(())
    });
    more.is_some()
}

/// The node that is connected to the database.
fn sender(cluster: &Cluster, database: &Postgres) -> Option<usize> {
    let others = "SELECT client_port FROM pg_stat_activity WHERE client_port > 0 AND pid <> pg_backend_pid()";
    let mut callers = Callers::new(cluster.path()).expect("socket diagnostics");
    database.query(others).iter().find_map(|port| {
        let port: u16 = port.parse().expect("a port");
        callers.node_of((Ipv4Addr::LOCALHOST, port).into(), database.server.address)
    })
}

/// What is away for a while.
#[derive(Clone, Copy, Debug)]
enum Fault {
    DatabaseDies,
    DatabaseHangs,
    /// The node that sends to it dies.
    SenderDies,
}

fn cause(fault: Fault, away: Duration, cluster: &mut Cluster, database: &mut Postgres) {
    match fault {
        Fault::DatabaseDies => {
            database.server.kill();
            pass(away);
            database.server.restart();
        }
        Fault::DatabaseHangs => {
            database.server.hang();
            pass(away);
            database.server.resume();
        }
        Fault::SenderDies => {
            let killed = eventually("a node sends", ARRIVES, || sender(cluster, database));
            cluster.kill9(killed);
            pass(away);
            let next = eventually("another node sends", ARRIVES, || sender(cluster, database));
            assert_ne!(next, killed);
            cluster.restart(killed);
        }
    }
}

/// Waits for all that was acknowledged, and checks its order. Also returns how many messages that is.
fn arrivals(database: &Postgres, acked: &Acked) -> (Arrivals, usize) {
    let total: usize = acked.values().map(Vec::len).sum();
    while count(database) < total && more_arrive(database) {}
    let mut arrivals = Arrivals::default();
    for row in database.query("SELECT topic, number FROM readings ORDER BY place") {
        let (topic, number) = row.split_once('|').expect("two columns");
        arrivals.add(topic.to_owned(), number.parse().expect("a number"));
    }
    arrivals.check(acked);
    (arrivals, total)
}

fn nothing_acknowledged_is_lost(faults: &[Fault], away: Duration) {
    let Some(mut database) = Postgres::start() else { return };
    database.query(TABLE);
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(3, &secrets.config());
    let prefix = fresh("load");
    let sql = format!("SELECT topic, payload AS number FROM \"{prefix}/+\"");
    flow(cluster.api(1), &["add", "readings", &sql, "--to", &database.url(), "--guarantee", "cluster"]);
    let traffic = Traffic::at_rate(&prefix, &cluster.mqtt_all(), 4, PER_SECOND);
    assert!(more_arrive(&database), "nothing arrives");
    for fault in faults {
        cause(*fault, away, &mut cluster, &mut database);
        assert!(more_arrive(&database), "nothing arrives after {fault:?}");
    }
    let (acked, resent) = traffic.finish();
    let (arrivals, total) = arrivals(&database, &acked);
    for (topic, numbers) in arrivals.repeated() {
        let twice: Vec<u64> = numbers.into_iter().filter(|number| !resent[&topic].contains(number)).collect();
        assert!(twice.is_empty(), "{topic}: published once and in the table twice: {twice:?}");
    }
    println!("{total} acknowledged, none lost");
}

#[test]
fn the_database_and_the_sending_node_die() {
    let faults = [Fault::DatabaseDies, Fault::DatabaseHangs, Fault::SenderDies];
    nothing_acknowledged_is_lost(&faults, Duration::from_secs(2));
}

#[test]
#[ignore = "release: takes minutes"]
fn the_database_is_dead_for_a_minute() {
    nothing_acknowledged_is_lost(&[Fault::DatabaseDies], Duration::from_secs(60));
}

#[test]
#[ignore = "release: takes minutes"]
fn the_database_hangs_for_a_minute() {
    nothing_acknowledged_is_lost(&[Fault::DatabaseHangs], Duration::from_secs(60));
}

#[test]
#[ignore = "release: takes minutes"]
fn the_sending_node_is_dead_for_a_minute() {
    nothing_acknowledged_is_lost(&[Fault::SenderDies], Duration::from_secs(60));
}

/// One flow writes to Kafka, and another reads that back and writes it to a table.
#[test]
#[ignore = "release: starts a JVM twice"]
fn kafka_restarts_and_the_nodes_of_its_action_and_its_source_die() {
    let (Some(mut kafka), Some(database)) = (Kafka::start(), Postgres::start()) else { return };
    kafka.create_topic("readings", 3);
    database.query(TABLE);
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(3, &secrets.config());
    let (api, prefix, url) = (cluster.api(1), fresh("load"), kafka.url());
    let sql = format!("SELECT topic, payload AS number FROM \"{prefix}/+\"");
    flow(api, &["add", "out", &sql, "--to", &format!("{url}/readings"), "--guarantee", "cluster"]);
    let sql = r#"SELECT payload.topic AS topic, payload.number AS number FROM "readings""#;
    flow(
        api,
        &["add", "readings", sql, "--from", &url, "--from-with", "start=earliest", "--to", &database.url()],
    );
    let traffic = Traffic::at_rate(&prefix, &cluster.mqtt_all(), 4, PER_SECOND / 4);
    assert!(more_arrive(&database), "nothing arrives");
    kafka.server.kill();
    kafka.server.restart();
    assert!(more_arrive(&database), "nothing arrives after the restart");
    // Each flow is read by one of them.
    for node in 1..=3 {
        cluster.kill9(node);
        cluster.wait_up(node, false);
        assert!(more_arrive(&database), "nothing arrives without n{node}");
        cluster.restart(node);
    }
    let (acked, _) = traffic.finish();
    println!("{} acknowledged, none lost", arrivals(&database, &acked).1);
}
