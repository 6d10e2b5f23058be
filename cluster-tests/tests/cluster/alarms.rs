//! The alarm webhook: one notification per cluster when an alarm is raised, and one when it is cleared.

use std::time::Duration;

use cluster_tests::cluster::{Cluster, cli};
use cluster_tests::http;
use cluster_tests::servers::{Answer, Hook};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
const TOKEN: &str = "a-token-in-the-path";

fn start(hook: &Hook) -> Cluster {
    let url = hook.url(TOKEN);
    Cluster::start_with(3, &format!("[alarms.webhook]\nurl = \"{url}\"\nheader = \"X-Key: {TOKEN}\""))
}

/// Waits until the last accepted notification of this alarm has `status`, and returns all of them.
#[track_caller]
pub fn wait_for(hook: &Hook, id: &str, status: &str) -> Vec<Value> {
    eventually(&format!("{id} is {status}"), TIMEOUT, || {
        let accepted = hook.requests().into_iter().filter(|request| request.is_taken());
        let bodies = accepted.map(|request| serde_json::from_str::<Value>(&request.body).expect("JSON"));
        let bodies: Vec<Value> = bodies.filter(|body| body["id"] == id).collect();
        let is_done = bodies.last().is_some_and(|last| last["status"] == status);
        is_done.then_some(bodies)
    })
}

#[test]
fn a_dead_leader_is_reported_once_after_a_retry_and_no_secret_is_shown() {
    let hook = Hook::start();
    hook.answer(Answer::Status(503));
    let mut cluster = start(&hook);
    let dead = cluster.leader();
    let (name, id) = (format!("n{dead}"), format!("node_down/n{dead}"));
    cluster.kill9(dead);
    let refused = eventually("a first attempt", TIMEOUT, || hook.requests().pop());
    assert_eq!(refused.header("x-key"), Some(TOKEN));
    hook.answer(Answer::Status(204));
    let raised = wait_for(&hook, &id, "raised");
    assert_eq!(raised[0]["alarm"]["nodes"], json!([name]));

    cluster.restart(dead);
    assert_eq!(wait_for(&hook, &id, "cleared").len(), 2);
    assert!(hook.requests().iter().all(|request| !request.body.contains("quorum_at_risk")));
    let logs: String = (1..=3).map(|i| cluster.node(i).log()).collect();
    assert!(logs.contains("cannot deliver to the alarm webhook") && !logs.contains(TOKEN), "{logs}");
    let config = http::document(cluster.api(1), "/api/v1/config").to_string();
    assert!(config.contains("alarms.webhook.url") && !config.contains(TOKEN), "{config}");
}

#[test]
fn lost_quorum_is_raised_by_the_survivor_and_cleared_by_another_node() {
    let hook = Hook::start();
    let mut cluster = start(&hook);
    cluster.kill9(2);
    cluster.kill9(3);
    assert_eq!(wait_for(&hook, "no_quorum", "raised")[0]["alarm"]["nodes"], json!(["n2", "n3"]));

    cluster.start_all();
    eventually("a restarted node leads", TIMEOUT, || {
        if cluster.leader() != 1 {
            return Some(());
        }
        let _ = cli::cluster(cluster.api(1), &["transfer-leader"]);
        None
    });
    assert_eq!(wait_for(&hook, "no_quorum", "cleared").len(), 2);
}
