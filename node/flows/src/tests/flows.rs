//! All parts together, between the broker's calls and a scripted cluster.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use accounting::{Category, MemoryAccount};
use connectors::{Reach, Sealer, Secrets};
use mqtt::{Message, Version};
use serde_json::json;
use session::testing::Harness;
use tokio::time::{sleep, timeout};

use crate::testing::{LIMITS, Published, ScriptedCluster, message};
use crate::{FlowIdentity, Flows, NotPublished, Parts};

struct Node {
    flows: Arc<Flows>,
    published: Arc<Published>,
    cluster: Arc<ScriptedCluster>,
    memory: Arc<MemoryAccount>,
}

impl Node {
    fn start(folder: &Path, epoch: u64) -> Self {
        let (published, cluster) = (Arc::<Published>::default(), Arc::<ScriptedCluster>::default());
        let memory = MemoryAccount::new(0);
        let flows = Flows::start(Parts {
            incarnation: Arc::default(),
            node: "n1".into(),
            cluster_id: "c".into(),
            sealer: Sealer::new("c".into(), b"secret"),
            nonce: 1,
            epoch,
            folder: folder.to_owned(),
            limits: LIMITS,
            memory: memory.clone(),
            waits: Arc::default(),
            free_bytes: Box::new(|| u64::MAX),
            secrets: Secrets::default(),
            reach: Reach::default(),
            files: None,
            publish: published.clone(),
            cluster: cluster.clone(),
        });
        Self { flows: flows.expect("a thread"), published, cluster, memory }
    }

    /// Sets all flows, and waits until each of them is there.
    async fn set(&self, flows: &[(&str, &str, &str)]) {
        let texts: Vec<_> = flows.iter().map(|(name, sql, to)| (*name, definition(sql, to))).collect();
        self.set_texts(&texts).await;
    }

    async fn set_texts(&self, texts: &[(&str, String)]) {
        self.flows.set(texts.iter().map(|(name, text)| (*name, FlowIdentity::default(), text.as_str())));
        assert!(self.flows.settled().await);
    }

    fn publish(&self, message: &Message) {
        let tap = self.flows.tap();
        if tap.wants(message.topic()) {
            tap.published(&message.borrow(), None, &[], None);
        }
    }
}

fn definition(sql: &str, to: &str) -> String {
    json!({ "sql": sql, "to": to }).to_string()
}

async fn until(mut is_so: impl FnMut() -> bool) {
    let wait = async {
        while !is_so() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(Duration::from_secs(20), wait).await.expect("it becomes so");
}

#[tokio::test]
async fn messages_pass_through_flows_and_not_in_circles() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    let all = r#"SELECT payload FROM "s/#""#;
    node.set(&[
        ("hot", r#"SELECT payload.t AS t, clientid, id FROM "s/+" WHERE payload.t > 30"#, "topic:hot/${t}"),
        ("loop", all, "topic:s/again"),
    ])
    .await;
    // The match comes last, so that its row proves that `hot` has seen the others.
    node.publish(&message("x/1", r#"{"t": 99}"#));
    node.publish(&message("s/1", r#"{"t": 29}"#));
    node.publish(&message("s/1", r#"{"t": 31}"#));
    let mut sent = node.published.wait_for(3).await;
    sent.sort();
    assert_eq!(sent[0].0, "hot/31");
    let mut row: serde_json::Value = serde_json::from_str(&sent[0].1).expect("JSON");
    assert!(row["id"].take().as_str().is_some_and(|id| id.starts_with("1-1-")));
    assert_eq!(row, json!({ "t": 31, "clientid": "c1", "id": null }));
    let passed = [("s/again", r#"{"t": 29}"#), ("s/again", r#"{"t": 31}"#)];
    assert_eq!(sent[1..], passed.map(|(topic, payload)| (topic.to_owned(), payload.to_owned())));
    until(|| node.flows.statuses().iter().all(|(_, status)| status.waiting == 0 && status.sent > 0)).await;
    let hot = node.flows.status("hot").expect("there");
    assert_eq!((hot.received, hot.matched, hot.sent, hot.last_error), (2, 1, 1, None));

    // What a flow has published does not come back to it. Two flows may form a circle, which ends.
    node.set(&[("loop", all, "topic:s/again"), ("back", all, "topic:s/back")]).await;
    node.published.messages.lock().clear();
    let (mut seen, mut hops) = (0, 0);
    node.publish(&message("s/1", "x"));
    while seen - hops < 2 && hops <= 2 * 8 {
        until(|| node.published.messages.lock().len() > seen).await;
        let next = node.published.messages.lock()[seen].clone();
        seen += 1;
        hops += usize::from(next.topic().starts_with("s/"));
        node.publish(&next);
    }
    until(|| {
        node.flows.status("loop").is_some_and(|status| status.failed > 0 && status.last_error.is_some())
    })
    .await;
    assert!(
        node.flows
            .status("loop")
            .and_then(|status| status.last_error)
            .is_some_and(|error| error.contains("loop"))
    );
    node.flows.stop().await;
    let published = node.published.messages.lock().len();
    assert_eq!((hops, published), (2 * 8, 2 * (8 + 1)), "eight hops and a dead letter, in each direction");
}

#[tokio::test]
async fn messages_wait_for_a_missing_schema() {
    /// `message M { int32 n = 1; }`
    const DESCRIPTOR_SET: &[u8] =
        b"\x0a\x24\x0a\x07m.proto\x22\x11\x0a\x01M\x12\x0c\x0a\x01n\x18\x01\x20\x01\x28\x05R\x01nb\x06proto3";
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    let flows =
        [("f", r#"SELECT protobuf_decode(payload, 's', 'M').n AS n FROM "t" WHERE n > 1"#, "topic:${n}")];
    node.set(&flows).await;
    for payload in ["\x08\x01", "\x08\x02"] {
        node.publish(&message("t", payload));
    }
    let status = || node.flows.status("f").expect("there");
    until(|| status().waiting == 2).await;
    assert!(status().last_error.is_some_and(|error| error.contains("no schema")));

    node.flows.set_schemas(Arc::new([("s".into(), DESCRIPTOR_SET.into())].into()));
    node.set(&flows).await;
    assert_eq!(node.published.wait_for(1).await[0].0, "2");
    until(|| status().waiting == 0).await;
    assert_eq!((status().matched, status().failed, status().dropped), (1, 0, 0));
    node.flows.stop().await;
}

#[tokio::test]
async fn events_have_the_fields_of_their_clients() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    let sql = r#"SELECT event, clientid, reason FROM "$events/disconnected" WHERE reason <> 'disconnect'"#;
    node.set(&[("gone", sql, "topic:gone")]).await;
    let harness = Harness::connected(Version::V5, session::Limits::default(), false);
    let tap = node.flows.tap();
    assert!(tap.wants("$events/disconnected") && !tap.wants("$events/connected"));
    for reason in ["disconnect", "lost"] {
        tap.event("$events/disconnected", &harness.conn, json!({ "reason": reason }));
    }
    let sent = node.published.wait_for(1).await;
    let row: serde_json::Value = serde_json::from_str(&sent[0].1).expect("JSON");
    assert_eq!((&row["clientid"], &row["reason"]), (&json!("c"), &json!("lost")));
    node.flows.stop().await;
}

#[tokio::test]
async fn a_stop_keeps_what_waits_and_a_removal_does_not() {
    let dir = tempfile::tempdir().expect("a folder");
    let first = Node::start(dir.path(), 1);
    let away = || Err(NotPublished::Later("no quorum".into()));
    first.published.script.lock().extend(std::iter::repeat_with(away).take(1_000));
    let flows = [("one", r#"SELECT id FROM "a""#, "topic:b"), ("two", r#"SELECT id FROM "a""#, "topic:b")];
    first.set(&flows).await;
    (0..50).for_each(|_| first.publish(&message("a", "x")));
    let no_quorum = Some("no quorum".to_owned());
    until(|| {
        first.flows.statuses().iter().all(|(_, flow)| flow.waiting == 50 && flow.last_error == no_quorum)
    })
    .await;
    first.flows.stop().await;
    assert!(dir.path().join("one").exists() && dir.path().join("two").exists());

    let second = Node::start(dir.path(), 2);
    second.set(&flows[..1]).await;
    let sent = second.published.wait_for(50).await;
    assert!(sent.iter().all(|(_, row)| row.contains("\"1-1-")), "{sent:?}");
    until(|| !dir.path().join("two").exists()).await;
    second.set(&[]).await;
    until(|| !dir.path().join("one").exists()).await;
    second.flows.stop().await;
}

#[tokio::test]
async fn a_definition_of_a_newer_release_lets_messages_wait() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    let newer = json!({ "sql": r#"SELECT payload FROM "a""#, "to": "topic:b", "colour": "red" }).to_string();
    node.set_texts(&[("f", newer)]).await;
    node.publish(&message("a", "x"));
    until(|| node.flows.status("f").is_some_and(|status| status.waiting == 1)).await;
    let error = node.flows.status("f").expect("there").last_error.expect("told");
    assert!(error.contains("colour"), "{error}");
    assert!(node.published.messages.lock().is_empty());
    node.set(&[("f", r#"SELECT payload FROM "a""#, "topic:b")]).await;
    assert_eq!(node.published.wait_for(1).await, [("b".to_owned(), "x".to_owned())]);
    node.flows.stop().await;
}

#[tokio::test]
async fn the_cluster_keeps_messages_for_those_that_ask_for_it() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    let text = |from: &str, guarantee: &str| {
        json!({ "sql": format!("SELECT payload FROM {from}"), "to": "topic:b", "guarantee": guarantee })
            .to_string()
    };
    // A newer release may know other guarantees, and other words in a statement.
    for (from, guarantee) in [
        (r#""a/+""#, "cluster"),
        (r#""a/+", "c""#, "cluster"),
        (r#""a/+" BY NEWER WORDS"#, "cluster"),
        (r#""a/+""#, "newer"),
        (r#""a/+""#, "node"),
    ] {
        node.set_texts(&[("f", text(from, guarantee))]).await;
    }
    assert_eq!(*node.cluster.calls.lock(), ["route f [a/+]", "open f", "route f [a/+ c]", "route f []"]);
    node.flows.stop().await;
}

/// While a guarantee changes, the routes in the log and the definition on a node disagree.
#[tokio::test]
async fn a_message_is_taken_either_by_the_cluster_or_by_its_node() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    let text = |guarantee: &str| json!({ "sql": r#"SELECT payload FROM "a", "+" WHERE payload > 0"#, "to": "topic:b/c", "guarantee": guarantee });
    node.set_texts(&["node", "cluster"].map(|name| (name, text(name).to_string()))).await;
    let (tap, both) = (node.flows.tap(), ["flow:node".into(), "flow:cluster".into()]);
    assert_eq!(tap.rejecting(&message("a", "0").borrow()).first(), Some(&both[1]));
    assert!(tap.rejecting(&message("a", "1").borrow()).is_empty());
    tap.published(&message("a", "1").borrow(), None, &both, None);
    tap.published(&message("a", "2").borrow(), None, &[], None);
    assert_eq!(node.published.wait_for(1).await, [("b/c".to_owned(), "2".to_owned())]);
    until(|| !node.cluster.enqueued.lock().is_empty()).await;
    node.flows.stop().await;
    let payloads: Vec<_> =
        node.cluster.enqueued.lock().iter().map(|message| message.payload().to_vec()).collect();
    assert_eq!((payloads, node.published.messages.lock().len()), (vec![b"2".to_vec()], 1));
}

#[tokio::test]
async fn an_expensive_condition_is_left_to_the_worker() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    node.set(&[("f", r#"SELECT topic FROM "+" WHERE regex_match(payload, 'a+b$')"#, "topic:x/y")]).await;
    let long = "a".repeat(100_000);
    for (topic, payload) in
        [("1", long.clone()), ("2", format!("{long}b")), ("3", "c".to_owned()), ("4", "ab".to_owned())]
    {
        node.publish(&message(topic, &payload));
    }
    let rows: Vec<_> = node.published.wait_for(2).await.into_iter().map(|(_, row)| row).collect();
    assert_eq!(rows, [r#"{"topic":"2"}"#, r#"{"topic":"4"}"#]);
    let status = node.flows.status("f").expect("there");
    assert_eq!((status.received, status.matched), (4, 2));
    node.flows.stop().await;
}

#[tokio::test]
async fn what_the_queue_in_the_cluster_drops_is_counted_and_told() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    let text = json!({ "sql": r#"SELECT payload FROM "a""#, "to": "topic:b", "guarantee": "cluster" });
    node.set_texts(&[("f", text.to_string())]).await;
    node.cluster.dropped.store(7, Ordering::Relaxed);
    let letters = node.published.wait_for(1).await;
    assert_eq!(letters[0].0, "$flows/f/dead");
    assert!(letters[0].1.contains(r#""dropped":7"#), "{letters:?}");
    let status = node.flows.status("f").expect("there");
    assert_eq!(status.dropped, 7);
    assert!(status.last_error.is_some_and(|why| why.contains("queue")));
    node.flows.stop().await;
}

/// Whoever waits holds the flows, and with them their folder.
#[tokio::test]
async fn nobody_waits_for_flows_that_have_stopped() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    node.set(&[("f", r#"SELECT payload FROM "a""#, "topic:b")]).await;
    assert!(node.flows.settled().await);
    node.flows.stop().await;
    node.flows.set([]);
    let settled = timeout(Duration::from_secs(20), node.flows.settled()).await;
    assert_eq!(settled, Ok(false));
}

#[tokio::test]
async fn a_buffer_is_delivered_only_by_the_flow_that_filled_it() {
    let with_id = |id| FlowIdentity { id, tenant_retired_ms: 0 };
    let of_tenant = |tenant_retired_ms| FlowIdentity { id: 0, tenant_retired_ms };
    let text = |paused: bool| {
        json!({ "sql": r#"SELECT payload FROM "a""#, "to": "topic:b", "paused": paused }).to_string()
    };
    // The first two folders are those of older releases.
    let cases = [
        ("f", with_id(0), with_id(0)),
        ("f~5", of_tenant(5), of_tenant(5)),
        ("f@7", with_id(7), with_id(7)),
        ("f", with_id(0), with_id(7)),
        ("f~5", of_tenant(5), of_tenant(6)),
        ("f@7", with_id(7), with_id(9)),
    ];
    for (folder, before, after) in cases {
        for restarts in [false, true] {
            let dir = tempfile::tempdir().expect("a folder");
            let mut node = Node::start(dir.path(), 1);
            node.flows.set([("f", before, text(true).as_str())]);
            assert!(node.flows.settled().await);
            node.publish(&message("a", "old"));
            until(|| dir.path().join(folder).exists()).await;
            if restarts {
                node.flows.stop().await;
                node = Node::start(dir.path(), 2);
            }
            node.flows.set([("f", after, text(false).as_str())]);
            assert!(node.flows.settled().await);
            node.publish(&message("a", "new"));

            let expected: &[&str] = if before == after { &["old", "new"] } else { &["new"] };
            let sent = node.published.wait_for(expected.len()).await;
            let payloads: Vec<_> = sent.iter().map(|(_, payload)| payload.as_str()).collect();
            assert_eq!(payloads, expected, "{before:?} to {after:?}, restarts: {restarts}");
            until(|| before == after || !dir.path().join(folder).exists()).await;
            node.flows.stop().await;
        }
    }
}

#[tokio::test]
async fn names_stay_below_the_folder() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = dir.path().join("flows");
    let node = Node::start(&folder, 1);
    let paused = json!({ "sql": r#"SELECT id FROM "a""#, "to": "topic:b", "paused": true }).to_string();
    node.set_texts(&["..", ".", "a/b"].map(|name| (name, paused.clone()))).await;
    node.publish(&message("a", "x"));
    until(|| std::fs::read_dir(&folder).is_ok_and(|entries| entries.count() == 3)).await;
    node.set(&[]).await;
    until(|| std::fs::read_dir(&folder).is_ok_and(|entries| entries.count() == 0)).await;
    assert!(dir.path().exists());
    node.flows.stop().await;
}

#[tokio::test]
async fn messages_and_rows_in_flight_are_in_the_memory_account() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path(), 1);
    node.set(&[("copy", r#"SELECT payload FROM "in""#, "topic:out")]).await;
    node.published.script.lock().extend(vec![Err(NotPublished::Later("full".to_owned())); 1_000]);
    node.publish(&message("in", &"x".repeat(100_000)));
    let accounted = || node.memory.usage().of(Category::Flows);
    until(|| (200_000..210_000).contains(&accounted())).await;
    node.published.script.lock().clear();
    until(|| accounted() == 0).await;
    node.flows.stop().await;
}
