//! `rookery serve` without cluster settings: the node forms a cluster of its own at once, and can leave it for another
//! one as long as it holds no data. It uses the default ports, so each test has its own machine.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use cluster_tests::cluster::cli::{self, run_json};
use cluster_tests::cluster::{Cluster, CommandOutput, signal};
use cluster_tests::mqtt::{Client, Error, Options};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};

use super::this_machine::{Running, command, on_a_machine, run};

const SOON: Duration = Duration::from_secs(30);
const MQTT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 1883);
const API: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 18083);

/// `rookery serve` in a folder, with additional arguments.
struct Fresh {
    folder: PathBuf,
    process: Running,
}

impl Fresh {
    fn start(folder: &Path, more: &str) -> Self {
        let log = File::options().create(true).append(true).open(folder.join("log")).expect("a log");
        let args = format!("serve {more}");
        let process = command(folder, args.trim()).stdout(Stdio::null()).stderr(log).spawn().expect("starts");
        let mut node = Self { folder: folder.to_owned(), process: Running(process) };
        eventually("the node serves", SOON, || {
            assert_eq!(node.process.0.try_wait().expect("a child"), None, "{}", node.log());
            http::get(API, "/readyz").is_ok_and(|(code, _)| code == 200).then_some(())
        });
        node
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).expect("a log")
    }

    fn kill9(mut self) {
        self.process.0.kill().expect("killed");
        self.process.0.wait().expect("the process exits");
    }

    fn stop(self) {
        signal(self.process.0.id(), "TERM");
        self.ends();
    }

    fn ends(mut self) {
        assert!(self.process.0.wait().expect("the process exits").success(), "{}", self.log());
    }
}

fn connect(to: SocketAddr, options: &Options) -> Client {
    Client::connect(to, options).expect("connects")
}

#[track_caller]
fn done(said: &CommandOutput) {
    assert_eq!(said.code, Some(0), "{said:?}");
}

/// The cluster id of a node, and whether the node formed the cluster on its own.
fn cluster_of(api: SocketAddr) -> (String, bool) {
    let status = http::document(api, "/api/v1/cluster");
    (status["cluster_id"].as_str().unwrap_or_default().to_owned(), status["alone"] == true)
}

/// Asserts that the node on the default ports is in the same cluster as `other`: data written there is visible here.
#[track_caller]
fn are_one(other: &Cluster) {
    assert_eq!(cluster_of(API), (cluster_of(other.api(1)).0, false));
    let topic = fresh("both");
    connect(other.mqtt(1), &Options::v5(&fresh("c"))).retain(&topic, "here", 1).expect("acknowledged");
    let mut client = connect(MQTT, &Options::v5(&fresh("c")));
    client.subscribe(&[(&topic, 1)]).expect("SUBACK");
    assert_eq!(client.recv(SOON).expect("retained").text(), "here");
}

#[test]
fn a_node_without_cluster_settings_serves() {
    on_a_machine(|folder| {
        let node = Fresh::start(folder, "");
        let away = Options::v5(&fresh("away")).persistent();
        let mut client = connect(MQTT, &away);
        client.subscribe(&[("door", 1)]).expect("SUBACK");
        client.disconnect().expect("disconnects");
        let mut client = connect(MQTT, &Options::v5(&fresh("c")));
        assert_eq!(client.publish("door", "open", 1).expect("acknowledged"), 0);
        assert_eq!(client.retain("kept", "still here", 1).expect("acknowledged"), 0);
        done(&run(folder, "cluster status"));
        let (cluster, alone) = cluster_of(API);
        assert!(alone && !cluster.is_empty());
        node.stop();

        let node = Fresh::start(folder, "");
        let mut client = connect(MQTT, &away);
        assert!(client.session_present);
        assert_eq!(client.recv(SOON).expect("the queued message").text(), "open");
        client.subscribe(&[("kept", 1)]).expect("SUBACK");
        assert_eq!(client.recv(SOON).expect("retained").text(), "still here");
        assert_eq!(cluster_of(API), (cluster.clone(), true));

        // `cluster init` still works and keeps this cluster.
        let formed = run(folder, "cluster init --wait");
        assert!(formed.code == Some(0) && formed.stderr.contains("formed a new cluster"), "{formed:?}");
        assert_eq!(cluster_of(API), (cluster, false));
        let again = run(folder, "cluster init");
        assert!(again.code == Some(1) && again.stderr.contains("already in a cluster"), "{again:?}");
        client.ping().expect("still connected");
        node.stop();
    });
}

#[test]
fn it_joins_another_cluster_while_it_is_empty() {
    on_a_machine(|folder| {
        let mut other = Cluster::start(1);
        let seed = other.node(1).peer();
        let node = Fresh::start(folder, "");
        let mut client = connect(MQTT, &Options::v5(&fresh("clean")));
        client.subscribe(&[("a", 1)]).expect("SUBACK");
        let wrong = cli::try_join(API, seed, "nonsense");
        assert_eq!(wrong.code, Some(7), "{wrong:?}");
        client.ping().expect("still connected");

        cli::join(API, seed, &cli::token(other.api(1)));
        let told = client.ending(SOON).expect("an end");
        assert!(matches!(told, Error::Disconnected(0x8b)), "{told:?}");
        are_one(&other);
        assert!(!folder.join("rookery-data/successor").exists());
        // The node did not use its old certificate with the other members.
        let log = other.node(1).log();
        assert!(!log.contains("certificate"), "{log}");
        // It is a member like any other, also after a restart.
        node.kill9();
        let node = Fresh::start(folder, "");
        are_one(&other);
        let again = run(folder, "cluster init");
        assert!(again.code == Some(1) && again.stderr.contains("already in a cluster"), "{again:?}");
        node.stop();
    });
}

#[test]
fn a_node_with_data_refuses_to_join() {
    on_a_machine(|folder| {
        let mut other = Cluster::spawned(2, "");
        cli::init(other.api(1));
        other.node(1).wait_ready();
        fs::write(folder.join("token"), cli::token(other.api(1))).expect("written");
        let join = format!("cluster join {} --token-file token", other.node(1).peer());
        let backup = folder.join("backup");
        done(&run_json(other.api(1), &["backup", backup.to_str().expect("a path")], ""));

        let node = Fresh::start(folder, "");
        let (cluster, _) = cluster_of(API);
        let refused = |named: &str| {
            let said = run(folder, &join);
            assert!(said.code == Some(1) && said.stderr.contains(named), "{named}: {said:?}");
            assert_eq!(cluster_of(API).0, cluster);
        };
        let mut client = connect(MQTT, &Options::v5(&fresh("c")));
        client.retain("kept", "still here", 1).expect("acknowledged");
        refused("1 retained message");
        let restored = run(folder, "cluster init --restore backup");
        assert!(restored.code == Some(1) && restored.stderr.contains("1 retained message"), "{restored:?}");
        client.retain("kept", "", 1).expect("acknowledged");
        let flow = r#"{"sql":"SELECT payload FROM \"plant/#\"","to":"topic:copy"}"#;
        assert_eq!(http::put(API, "/api/v1/flows/copy", flow).expect("an answer").0, 200);
        done(&run(folder, "groups set team im/team"));
        refused("1 group, 1 flow");
        for path in ["/api/v1/flows/copy", "/api/v1/groups/team"] {
            assert_eq!(http::delete(API, path).expect("an answer").0, 200);
        }
        done(&run(folder, "ban add client mallory"));
        refused("1 ban");
        let away = Options::v5(&fresh("away")).persistent();
        connect(MQTT, &away).disconnect().expect("disconnects");
        refused("1 persistent session, 1 ban");
        cli::join(other.api(2), "127.0.0.1:17883".parse().expect("an address"), &cli::token(API));
        refused("1 persistent session, 1 ban, 1 other member");
        client.ping().expect("the client stays connected");
        assert!(connect(MQTT, &away).session_present);
        // The refused node is not a member of the other cluster.
        assert_eq!(cli::status(other.api(1)).expect("a status").members.len(), 1);
        node.stop();
    });
}

#[test]
fn a_backup_replaces_an_empty_cluster() {
    on_a_machine(|folder| {
        let other = Cluster::start(1);
        connect(other.mqtt(1), &Options::v5(&fresh("c"))).retain("kept", "then", 1).expect("acknowledged");
        let backup = folder.join("backup");
        done(&run_json(other.api(1), &["backup", backup.to_str().expect("a path")], ""));
        drop(other);

        let node = Fresh::start(folder, "");
        let (before, _) = cluster_of(API);
        fs::write(folder.join("damaged"), "no backup").expect("written");
        assert_ne!(run(folder, "cluster init --restore damaged").code, Some(0));
        assert_eq!(cluster_of(API), (before.clone(), true));
        done(&run(folder, "cluster init --restore backup"));
        let (after, alone) = cluster_of(API);
        assert!(after != before && !alone);
        let mut client = connect(MQTT, &Options::v5(&fresh("c")));
        client.subscribe(&[("kept", 1)]).expect("SUBACK");
        assert_eq!(client.recv(SOON).expect("retained").text(), "then");
        node.stop();
    });
}

/// The steps on disk when a node joins another cluster.
const STEPS: [&str; 3] = ["prepared", "sealed", "replaced"];

fn has_come(step: &str, data: &Path) -> bool {
    match step {
        "prepared" => data.join("successor").exists(),
        "sealed" => data.join("successor.note").exists(),
        _ => !data.join("successor").exists(),
    }
}

/// Kills the node as soon as each step is visible.
#[test]
fn killed_while_joining_it_is_in_one_of_the_clusters() {
    on_a_machine(|folder| {
        let mut other = Cluster::start(1);
        for (i, step) in STEPS.into_iter().enumerate() {
            let folder = folder.join(step);
            fs::create_dir(&folder).expect("a folder");
            let name = format!("--set node.name={step}");
            let node = Fresh::start(&folder, &name);
            let (alone, _) = cluster_of(API);
            fs::write(folder.join("token"), cli::token(other.api(1))).expect("written");
            let join = format!("cluster join {} --token-file token", other.node(1).peer());
            let asked = command(&folder, &join).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
            let mut asked = Running(asked.expect("starts"));
            let data = folder.join("rookery-data");
            for step in &STEPS[..=i] {
                // The step may have passed unnoticed.
                while !has_come(step, &data) && asked.0.try_wait().expect("a child").is_none() {
                    std::hint::spin_loop();
                }
            }
            node.kill9();
            drop(asked);

            let node = Fresh::start(&folder, &name);
            let (cluster, is_alone) = cluster_of(API);
            assert_eq!(is_alone, cluster == alone, "{step}");
            assert!(!is_alone || i == 0, "{step}: the node still has its own cluster");
            if is_alone {
                // Joining again completes the join.
                done(&run(&folder, &join));
            }
            are_one(&other);
            done(&run(&folder, "cluster leave --yes"));
            node.ends();
        }
    });
}

#[test]
fn configured_later_it_joins_unless_it_holds_data() {
    on_a_machine(|folder| {
        let other = Cluster::start(1);
        fs::write(folder.join("token"), cli::token(other.api(1))).expect("written");
        let told = "--set cluster.token_file=token";
        Fresh::start(folder, "").stop();
        let node = Fresh::start(folder, told);
        are_one(&other);
        node.stop();

        let folder = folder.join("holds");
        fs::create_dir(&folder).expect("a folder");
        fs::write(folder.join("token"), cli::token(other.api(1))).expect("written");
        let node = Fresh::start(&folder, "--set node.name=holds");
        connect(MQTT, &Options::v5(&fresh("c"))).retain("kept", "still here", 1).expect("acknowledged");
        let cluster = cluster_of(API);
        node.kill9();
        let node = Fresh::start(&folder, &format!("--set node.name=holds {told}"));
        assert_eq!(cluster_of(API), cluster);
        let mut client = connect(MQTT, &Options::v5(&fresh("c")));
        client.subscribe(&[("kept", 1)]).expect("SUBACK");
        assert_eq!(client.recv(SOON).expect("retained").text(), "still here");
        let log = node.log();
        assert!(log.contains("not joining another cluster") && log.contains("1 retained message"), "{log}");
        node.stop();
    });
}
