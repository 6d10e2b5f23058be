//! Flows as operators see them: targets that are wrong, restarts, backups.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_tests::cluster::cli::{self, run_json};
use cluster_tests::cluster::{Cluster, PATIENT, PortBlock};
use cluster_tests::fresh;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::servers::{PASSWORD, Postgres};
use cluster_tests::wait::{eventually, within};
use serde_json::Value;
use tempfile::TempDir;

/// Time for rows to arrive. A flow waits up to 30 s between two attempts.
pub const ARRIVES: Duration = Duration::from_secs(60);

const QUOTA_EXCEEDED: u8 = 0x97;

/// What nodes need to send to servers of these tests.
pub struct Secrets(TempDir);

impl Secrets {
    pub fn new() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        fs::write(folder.path().join("database"), PASSWORD).expect("written");
        Secrets(folder)
    }

    pub fn add(&self, name: &str, value: &str) {
        fs::write(self.0.path().join(name), value).expect("written");
    }

    /// The configuration of each node.
    pub fn config(&self) -> String {
        let folder = self.0.path();
        format!("{PATIENT}\n[flows]\nallowed_networks = [\"127.0.0.0/8\"]\nsecrets_dir = {folder:?}\n")
    }
}

/// Runs `rookery flow …` at the node whose API is at `api`, and returns what it prints.
#[track_caller]
pub fn flow(api: SocketAddr, arguments: &[&str]) -> String {
    let said = run_json(api, &[&["flow"], arguments].concat(), "");
    assert_eq!(said.code, Some(0), "rookery flow {arguments:?}: {said:?}");
    said.stdout
}

/// The counters of a flow on all nodes that answer.
pub fn status(api: SocketAddr, name: &str) -> Value {
    let said = run_json(api, &["flow", "show", name], "");
    let mut shown: Value = serde_json::from_str(&said.stdout).unwrap_or_else(|_| panic!("{said:?}"));
    shown["status"].take()
}

/// Publishes numbers at QoS 1, each in a message of its own, always as the same client: its order must last.
fn publish(at: SocketAddr, topic: &str, numbers: impl Iterator<Item = usize>) {
    let mut client = Client::connect(at, &Options::v5("source")).expect("connects");
    for number in numbers {
        let code = client.publish(topic, number.to_string(), 1).expect("acknowledged");
        assert!(code < 0x80, "{number} is refused with {code:#04x}");
    }
    client.disconnect().expect("disconnects");
}

/// Waits until the table has the numbers from 0, each once, in this order.
#[track_caller]
fn expect(database: &Postgres, table: &str, count: usize) {
    let all: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    let sql = format!("SELECT number FROM \"{table}\" ORDER BY ctid");
    // The flow makes the table when it connects.
    let numbers = || database.try_query(&sql).unwrap_or_default();
    eventually("all rows arrive", ARRIVES, || (numbers().len() >= count).then_some(()));
    assert_eq!(numbers(), all, "{table}");
}

#[test]
fn a_wrong_target_is_told_and_repaired_without_loss() {
    let Some(database) = Postgres::start() else { return };
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(1, &secrets.config());
    let (api, right) = (cluster.api(1), database.url());
    let mut ports = PortBlock::reserve();
    let address = database.server.address.to_string();
    let wrong = [
        (right.replace(&address, &ports.address().to_string()), "create=", "refused"),
        (right.replace("rookery:", "nobody:"), "create=", "password"),
        (right.replace("secret.database", "secret.other"), "create=", "ROOKERY_SECRET_OTHER"),
        (right.replace("/postgres", "/nowhere"), "create=", "nowhere"),
        (right.clone(), "create=false", "hot"),
    ];
    let topic = fresh("oven");
    let sql = format!("SELECT payload AS number FROM \"{topic}\"");
    let set = |to: &str, option: &str| {
        let shown = flow(api, &["set", "hot", &sql, "--to", to, "--with", option, "--guarantee", "cluster"]);
        serde_json::from_str::<Value>(&shown).expect("JSON")["warnings"].to_string()
    };
    for (number, (to, option, told)) in wrong.iter().enumerate() {
        let warnings = set(to, option);
        assert!(warnings.contains(told) && !warnings.contains(PASSWORD), "{to} {option}: {warnings}");
        publish(cluster.mqtt(1), &topic, number..=number);
        let mut error = String::new();
        let is_told = within(ARRIVES, || {
            error = status(api, "hot")["last_error"].as_str().unwrap_or_default().to_owned();
            error.contains(told).then_some(())
        });
        assert!(is_told.is_some(), "{to} {option}: {told:?} is not in {error:?}");
        assert!(!error.contains(PASSWORD), "{error}");
    }
    assert_eq!(set(&right, "create="), "[]");
    expect(&database, "hot", wrong.len());
}

#[test]
fn what_waits_survives_a_restart_of_all_nodes() {
    let Some(mut database) = Postgres::start() else { return };
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(3, &secrets.config());
    let topic = fresh("kept");
    let sql = format!("SELECT payload AS number FROM \"{topic}\"");
    for guarantee in ["node", "cluster"] {
        let to = database.url();
        flow(cluster.api(1), &["add", guarantee, &sql, "--to", &to, "--guarantee", guarantee]);
    }
    publish(cluster.mqtt(2), &topic, 0..20);
    for table in ["node", "cluster"] {
        expect(&database, table, 20);
    }
    database.server.kill();
    // More than two buckets of the message store's index, which one read has to join.
    publish(cluster.mqtt(2), &topic, 20..300);
    cluster.stop_all();
    cluster.start_all();
    database.server.restart();
    publish(cluster.mqtt(2), &topic, 300..320);
    for table in ["node", "cluster"] {
        expect(&database, table, 320);
    }
}

#[test]
fn a_full_cluster_flow_refuses_publishes_and_counts_what_it_drops_at_qos_0() {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(3, &format!("{}buffer_bytes = 1048576\n", secrets.config()));
    let (topic, mut ports) = (fresh("full"), PortBlock::reserve());
    let (sql, nobody) = (format!("SELECT payload FROM \"{topic}\""), format!("mqtt://{}", ports.address()));
    flow(cluster.api(1), &["add", "full", &sql, "--to", &nobody, "--guarantee", "cluster"]);
    let mut client = Client::connect(cluster.mqtt(2), &Options::v5("source")).expect("connects");
    let payload = "x".repeat(100_000);
    let codes: Vec<u8> = (0..15).map(|_| client.publish(&topic, &payload, 1).expect("an answer")).collect();
    assert_eq!(codes, [[0; 10].as_slice(), &[QUOTA_EXCEEDED; 5]].concat());

    (0..5).for_each(|_| assert_eq!(client.publish(&topic, &payload, 0).expect("sent"), 0));
    let dropped = eventually("the loss is shown", ARRIVES, || {
        status(cluster.api(3), "full")["dropped"].as_u64().filter(|dropped| *dropped >= 5)
    });
    assert_eq!(dropped, 5, "each counts once, not once per node");
}

/// Adds the `cluster` flow `paused`.
fn import_paused(cluster: &Cluster, sql: &str, to: &str) {
    let file = cluster.path().join("flows.toml");
    let text = format!("[paused]\nsql = '{sql}'\nto = '{to}'\nguarantee = 'cluster'\npaused = true\n");
    fs::write(&file, text).expect("written");
    flow(cluster.api(1), &["import", file.to_str().expect("text")]);
}

#[test]
fn a_flow_that_begins_paused_takes_messages() {
    let Some(database) = Postgres::start() else { return };
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(1, &secrets.config());
    let topic = fresh("paused");
    import_paused(&cluster, &format!("SELECT payload AS number FROM \"{topic}\""), &database.url());
    publish(cluster.mqtt(1), &topic, 0..20);
    flow(cluster.api(1), &["resume", "paused"]);
    expect(&database, "paused", 20);
}

#[test]
fn a_backup_has_flows_and_what_waits_for_them() {
    let Some(mut database) = Postgres::start() else { return };
    let secrets = Secrets::new();
    let mut new = Cluster::spawned(1, &secrets.config());
    let old = Cluster::start_with(1, &secrets.config());
    let topic = fresh("kept");
    let sql = format!("SELECT payload AS number FROM \"{topic}\"");
    flow(old.api(1), &["add", "kept", &sql, "--to", &database.url(), "--guarantee", "cluster"]);
    publish(old.mqtt(1), &topic, 0..20);
    expect(&database, "kept", 20);
    database.server.kill();
    publish(old.mqtt(1), &topic, 20..40);
    let file = new.path().join("backup");
    let file = file.to_str().expect("a path");
    let said = run_json(old.api(1), &["backup", file], "");
    assert_eq!(said.code, Some(0), "{said:?}");
    drop(old);

    let said = cli::cluster(new.api(1), &["init", "--restore", file]);
    assert_eq!(said.code, Some(0), "{said:?}");
    new.node(1).wait_ready();
    database.server.restart();
    publish(new.mqtt(1), &topic, 40..60);
    expect(&database, "kept", 60);
}
