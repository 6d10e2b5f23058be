//! Changes the configuration of a running node with connected clients.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster_tests::cluster::cli::run_json;
use cluster_tests::cluster::{Cluster, CommandOutput};
use cluster_tests::login::{NOT_AUTHORIZED, QUOTA_EXCEEDED, connack, connect, token};
use cluster_tests::mqtt::{Client, Options, Transport, prop};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http, tls};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(30);
const SECRETS: [&str; 2] =
    ["the first secret, of at least 32 bytes", "the second secret, of at least 32 bytes"];

/// A cluster of one node whose configuration file is written by the test.
struct Rig {
    cluster: Cluster,
    file: PathBuf,
    base: String,
}

impl Rig {
    fn start() -> Self {
        let mut cluster = Cluster::start(1);
        let file = cluster.node(1).write_config();
        let base = std::fs::read_to_string(&file).expect("the file");
        Self { cluster, file, base }
    }

    /// Writes the initial configuration with these changes, each as `section.key = value`.
    fn write(&self, lines: &[String]) {
        let mut text = self.base.clone();
        for line in lines {
            let (path, value) = line.split_once(" = ").expect("KEY = VALUE");
            let (section, key) = path.rsplit_once('.').expect("SECTION.KEY");
            let head = format!("[{section}]\n");
            if !text.contains(&head) {
                text.push_str(&format!("\n{head}"));
            }
            text = text.replacen(&head, &format!("{head}{key} = {value}\n"), 1);
        }
        std::fs::write(&self.file, text).expect("written");
    }

    fn reload(&self, lines: &[String]) -> CommandOutput {
        self.write(lines);
        run_json(self.cluster.api(1), &["config", "reload"], "")
    }

    /// Reloads, and checks that exactly these keys have changed and apply.
    #[track_caller]
    fn change(&self, lines: &[String]) {
        let before = self.running();
        let said = self.reload(lines);
        assert_eq!(said.code, Some(0), "{said:?}");
        let reloaded: Value = serde_json::from_str(&said.stdout).expect("JSON");
        let named = |list: &str| -> Vec<String> {
            let keys = reloaded[list].as_array().expect("a list").iter();
            keys.map(|key| key["key"].as_str().expect("a name").to_owned()).collect()
        };
        assert_eq!(named("needs_restart"), Vec::<String>::new());
        let after = self.running();
        let changed: Vec<_> = after
            .iter()
            .filter(|(key, value)| before[*key]["value"] != value["value"])
            .map(|(k, _)| k)
            .collect();
        let mut told = named("in_force");
        told.sort();
        assert_eq!(told.iter().collect::<Vec<_>>(), changed);
        for line in lines {
            let key = line.split_once(" = ").expect("KEY = VALUE").0;
            assert!(after[key]["origin"].as_str().expect("text").contains("rookery.toml:"), "{key}");
        }
    }

    /// All keys by name, as the running node reports them.
    fn running(&self) -> BTreeMap<String, Value> {
        let said = run_json(self.cluster.api(1), &["config", "running"], "");
        assert_eq!(said.code, Some(0), "{said:?}");
        let running: Value = serde_json::from_str(&said.stdout).expect("JSON");
        let keys = running["keys"].as_array().expect("keys").iter();
        keys.map(|key| (key["key"].as_str().expect("a name").to_owned(), key.clone())).collect()
    }

    fn client(&self) -> Client {
        connect(self.cluster.mqtt(1), &Options::v5(&fresh("c"))).expect("connects")
    }

    fn metric_is(&self, name: &str, wanted: impl Fn(f64) -> bool) {
        eventually(name, SOON, || wanted(self.cluster.metric(1, name)).then_some(()));
    }
}

fn lines(lines: &[&str]) -> Vec<String> {
    lines.iter().map(|line| (*line).to_owned()).collect()
}

/// The maximum packet size and the user properties in CONNACK.
fn told(client: &Client) -> (Option<u32>, Vec<(&str, &str)>) {
    (client.granted.number(prop::MAXIMUM_PACKET_SIZE), client.granted.user())
}

#[test]
fn limits_change_without_dropping_clients() {
    let rig = Rig::start();
    let mut old = rig.client();
    assert_eq!(told(&old), (Some(1_048_576), vec![("durability", "quorum")]));

    // Values that a client gets in CONNACK change for new clients only.
    rig.change(&lines(&["limits.max_packet_size_bytes = 1000", "listeners.tcp.durability = \"memory\""]));
    let new = rig.client();
    assert_eq!(told(&new), (Some(1_000), vec![("durability", "memory")]));
    assert_eq!(old.publish("a", vec![b'x'; 5_000], 1).expect("the old limit still applies"), 0x10);

    // Limits on counts apply at once, for the node and for a listener.
    let full = |to: Transport| connack(to, &Options::v5(&fresh("c"))).0 == QUOTA_EXCEEDED;
    rig.change(&lines(&["limits.max_connections = 2"]));
    rig.metric_is("rookery_connections_limit", |most| most == 2.0);
    let [over_tcp, over_ws] = [Transport::Tcp(rig.cluster.mqtt(1)), Transport::Ws(rig.cluster.ws(1))];
    assert!(full(over_tcp) && full(over_ws));
    rig.change(&lines(&["listeners.tcp.max_connections = 2"]));
    assert!(full(over_tcp));
    drop(connect(over_ws, &Options::v5(&fresh("c"))).expect("the other listener accepts"));

    // Publish rates apply to existing clients too.
    rig.change(&lines(&["limits.max_publish_rate = 1"]));
    for _ in 0..5 {
        old.publish("a", "x", 0).expect("sent");
    }
    rig.metric_is("rookery_publishers_slowed_total", |slowed| slowed >= 1.0);
    rig.change(&[]);
    assert_eq!(old.publish("a", "x", 1).expect("publishing continues"), 0x10);

    // So do limits of disk and memory.
    rig.change(&lines(&[
        "node.disk_free_min_bytes = 1000000000000000",
        "limits.max_memory_bytes = 1000000000000",
    ]));
    rig.metric_is("rookery_disk_short", |short| short == 1.0);
    rig.metric_is("rookery_memory_limit_bytes", |most| most == 1e12);
    rig.change(&lines(&["drain.rate = 77", "log.level = \"warn,net=debug\""]));
    rig.metric_is("rookery_disk_short", |short| short == 0.0);
    let (_, log) = http::get(rig.cluster.api(1), "/api/v1/log").expect("an answer");
    let log: Value = serde_json::from_str(&log).expect("JSON");
    assert!(log["filter"].as_str().expect("text").ends_with(",warn,net=debug"), "{log}");
    assert_eq!(log["filter"], log["configured"]);
    let drained = run_json(rig.cluster.api(1), &["node", "drain", "--wait=false"], "");
    assert!(drained.stdout.contains("77"), "{drained:?}");
}

#[test]
fn authentication_changes_without_dropping_clients() {
    let mut rig = Rig::start();
    let mut old = rig.client();
    let secret = rig.cluster.path().join("secret");
    std::fs::write(&secret, SECRETS[0]).expect("written");
    let log_in = |secret: &str| {
        let claims = json!({ "sub": "ann", "exp": 4_000_000_000_u64 });
        let mut options = Options::v5(&fresh("c"));
        options.username = Some("ann".into());
        options.password = Some(token(secret.as_bytes(), &claims).into());
        connect(rig.cluster.mqtt(1), &options).map(drop)
    };
    let with_tokens = [
        "auth.required = true".to_owned(),
        "auth.chain = [\"jwt\"]".to_owned(),
        "auth.failed_login_delay_ms = 0".to_owned(),
        format!("auth.jwt.secret_file = {secret:?}"),
    ];
    rig.change(&with_tokens);
    assert_eq!(connack(rig.cluster.mqtt(1), &Options::v5(&fresh("c"))).0, NOT_AUTHORIZED);
    log_in(SECRETS[0]).expect("connects");
    log_in(SECRETS[1]).expect_err("another secret");

    // The file keeps its name but has new content.
    std::fs::write(&secret, SECRETS[1]).expect("written");
    rig.change(&with_tokens);
    log_in(SECRETS[1]).expect("connects");
    log_in(SECRETS[0]).expect_err("the previous secret");

    // The topics are closed for connected clients too, and stay so without the authenticator.
    assert_eq!(old.publish("a", "x", 1).expect("an answer"), NOT_AUTHORIZED);
    eventually("the cluster to remember", SOON, || {
        rig.cluster.node(1).log().contains("the topics are closed").then_some(())
    });
    rig.change(&lines(&["auth.required = false", "auth.chain = []", "auth.jwt.secret_file = \"\""]));
    assert_eq!(old.publish("a", "x", 1).expect("an answer"), NOT_AUTHORIZED);
    cluster_tests::cluster::cli::allow_everything(rig.cluster.api(1));
    assert_eq!(old.publish("a", "x", 1).expect("allowed"), 0x10);

    // Another certificate in other files.
    let other = tls::Authority::new("another");
    let folder = rig.cluster.path().join("other");
    std::fs::create_dir(&folder).expect("a folder");
    tls::write(&folder, &other.issue("a node"));
    let (cert, key) = (folder.join(tls::CERT_FILE), folder.join(tls::KEY_FILE));
    let text = std::fs::read_to_string(&rig.file).expect("the file");
    let renamed = |text: String, name: &str, path: &Path| {
        let lines = text.lines().map(|line| match line.starts_with(name) {
            true => format!("{name} = {path:?}\n"),
            false => format!("{line}\n"),
        });
        lines.collect::<String>()
    };
    let text = renamed(renamed(text, "cert_file", &cert), "key_file", &key);
    std::fs::write(&rig.file, text).expect("written");
    rig.cluster.node(1).signal("HUP");
    let trusting = Arc::new(other.client(None, rustls::ALL_VERSIONS));
    let encrypted = Transport::Tls(rig.cluster.tls(1));
    eventually("the other certificate", SOON, || {
        Client::connect_as(encrypted, &Options::v5(&fresh("c")), trusting.clone()).ok()
    });
    old.ping().expect("still connected");
}

#[test]
fn errors_change_nothing_and_some_keys_wait_for_a_restart() {
    let mut rig = Rig::start();
    let (before, good) = (rig.running(), "rookery_config_last_reload_successful");
    assert_eq!(rig.cluster.metric(1, good), 1.0);
    let wrong = ["limits.max_connections = 7", "limits.receive_maximum = 0", "log.levle = \"warn\""];
    let said = rig.reload(&lines(&wrong));
    assert_eq!((said.code, &*said.stdout), (Some(2), ""), "{said:?}");
    for part in ["rookery.toml:", "must be from 1 to 65535, not 0", "did you mean log.level?"] {
        assert!(said.stderr.contains(part), "{part}: {}", said.stderr);
    }
    assert_eq!(rig.running(), before);
    assert_eq!(rig.cluster.metric(1, good), 0.0);

    // Secrets are never shown, and some keys wait for a restart.
    let secret = format!("auth.jwt.secret = \"{}\"", SECRETS[0]);
    let waiting =
        [secret, "auth.chain = [\"jwt\"]".to_owned(), "cluster.kept_log_bytes = 5000000".to_owned()];
    let said = rig.reload(&waiting);
    assert_eq!(said.code, Some(0), "{said:?}");
    let reloaded: Value = serde_json::from_str(&said.stdout).expect("JSON");
    let waits = json!({
        "key": "cluster.kept_log_bytes", "before": 67_108_864, "after": 5_000_000, "applies": "restart"
    });
    assert_eq!(reloaded["needs_restart"], json!([waits]));
    let running = rig.running();
    let kept = &running["cluster.kept_log_bytes"];
    assert_eq!((&kept["value"], &kept["pending"]["value"]), (&json!(67_108_864), &json!(5_000_000)));
    assert_eq!((&kept["origin"], &running["auth.jwt.secret"]["secret"]), (&json!("default"), &json!(true)));
    assert_eq!(rig.cluster.metric(1, good), 1.0);
    let (_, shown) = http::get(rig.cluster.api(1), "/api/v1/config").expect("an answer");
    let log = rig.cluster.node(1).log();
    let audit: Vec<_> = log.lines().filter(|line| line.contains("config_reloaded")).collect();
    assert!(audit.len() == 2 && audit[1].contains("auth.jwt.secret"), "{audit:?}");
    for text in [&said.stdout, &shown, &log] {
        assert!(!text.contains(SECRETS[0]), "{text}");
    }
}
