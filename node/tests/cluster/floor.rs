//! A cluster below the serving floor: a member of an older release keeps the upgraded nodes from serving.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, PATIENT, cli, rookery};
use cluster_tests::http;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;
use serde_json::json;
use server::{Bootstrap, Node};
use state::{FEATURE_LEVEL, SERVING_LEVEL};
use tempfile::TempDir;
use tokio::runtime::Runtime;

const OLD_LEVEL: u32 = SERVING_LEVEL - 1;

/// The founder of a cluster, which runs in this process and reports [`OLD_LEVEL`].
struct OldMember {
    node: Arc<Node>,
    runtime: Runtime,
    _dir: TempDir,
}

impl OldMember {
    fn found() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let config = format!("[node]\nname = \"old\"\n[cluster]\n{PATIENT}");
        std::fs::write(dir.path().join("rookery.toml"), config).expect("written");
        let runtime = Runtime::new().expect("a runtime");
        let node = runtime.block_on(async {
            let node = server::testing::node_at_level(dir.path(), OLD_LEVEL).await;
            let bootstrap = Bootstrap::lock(&node).await.expect("idle");
            assert!(bootstrap.init(None).await.expect("founded"));
            node
        });
        let member = node.member().expect("a member");
        eventually("the old level", AGREE_TIMEOUT, || {
            (member.broker.state().cluster().feature_level() == OLD_LEVEL).then_some(())
        });
        Self { node, runtime, _dir: dir }
    }

    fn token(&self) -> String {
        self.node.member().expect("a member").join_token(600).expect("a token").to_string()
    }

    fn stop(self) {
        self.runtime.block_on(self.node.stop(AGREE_TIMEOUT));
    }
}

/// Waits until readiness, the cluster's status and the log of node `i` all give this reason.
#[track_caller]
fn expect_reason(cluster: &mut Cluster, i: usize, reason: &str) {
    let api = cluster.api(i);
    eventually(&format!("/readyz of n{i} says {reason:?}"), AGREE_TIMEOUT, || {
        let (status, body) = http::get(api, "/readyz").ok()?;
        assert_eq!(status, 503, "{body}");
        body.contains(reason).then_some(())
    });
    eventually(&format!("the status on n{i} says {reason:?}"), AGREE_TIMEOUT, || {
        cli::cluster(api, &["status"]).stdout.contains(reason).then_some(())
    });
    eventually(&format!("the startup progress of n{i} says {reason:?}"), AGREE_TIMEOUT, || {
        http::document(api, "/api/v1/cluster")["startup"].as_str()?.contains(reason).then_some(())
    });
    eventually(&format!("the log of n{i} says {reason:?}"), AGREE_TIMEOUT, || {
        cluster.node(i).log().contains(reason).then_some(())
    });
}

fn add_user(api: SocketAddr) -> CommandOutput {
    cli::run_json(api, &["users", "add", "ann"], "secret\n")
}

#[track_caller]
fn expect_refusal(output: &CommandOutput) {
    let printed = format!("{}{}", output.stdout, output.stderr);
    assert_ne!(output.code, Some(0), "{output:?}");
    assert!(printed.contains("rookery cluster forget old"), "{output:?}");
}

#[test]
fn a_dead_member_of_an_older_release_blocks_serving_until_it_is_forgotten() {
    let old = OldMember::found();
    let mut cluster = Cluster::spawned(2, PATIENT);
    let join = json!({ "seeds": [], "token": old.token() }).to_string();
    // The responses would wait until the nodes serve.
    let _joins =
        [1, 2].map(|i| http::send("POST", cluster.api(i), "/api/v1/cluster/join", &join).expect("sent"));
    eventually("three voters", AGREE_TIMEOUT, || (cluster.status()?.voters() == 3).then_some(()));
    expect_reason(&mut cluster, 1, "old runs an older release (upgrade it)");

    old.stop();
    for i in [1, 2] {
        expect_reason(&mut cluster, i, "run `rookery cluster forget old`");
    }
    let api = cluster.api(1);
    assert!(Client::connect(cluster.mqtt(1), &Options::v5("early")).is_err());
    expect_refusal(&add_user(api));
    // Flows do not run, so nothing would hand over what they have buffered on the node's disk.
    expect_refusal(&cli::leave(api));
    assert_eq!(http::get(api, "/metrics").expect("a response").0, 200);
    assert_eq!(cli::cluster(api, &["members"]).code, Some(0));
    let file = cluster.path().join("below-floor.backup");
    let backup = rookery(&["backup", &file.to_string_lossy(), "--api", &api.to_string()]);
    assert_eq!(backup.code, Some(0), "{backup:?}");

    let forgotten = cli::forget(api, "old");
    assert_eq!(forgotten.code, Some(0), "{forgotten:?}");
    for i in [1, 2] {
        cluster.node(i).wait_ready();
        Client::connect(cluster.mqtt(i), &Options::v5("device")).expect("connects");
    }
    let status = http::document(api, "/api/v1/cluster");
    assert_eq!(status["feature_level"], FEATURE_LEVEL);
    assert_eq!(status.get("startup"), None);
    let added = add_user(api);
    assert_eq!(added.code, Some(0), "{added:?}");
}
