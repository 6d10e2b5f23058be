//! From the events of a connection to the lines that are read.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mqtt::{Connect, ReasonCode, Version};
use session::testing::Harness;
use session::{Event, Limits};
use tokio::runtime::Handle;
use util::env;

use super::*;

struct Node {
    tracer: Arc<Tracer>,
    traces: Arc<Traces>,
    disk_is_short: Arc<AtomicBool>,
}

impl Node {
    fn start(dir: &Path) -> Self {
        let (tracer, disk_is_short) = (Tracer::new("n1"), Arc::new(AtomicBool::new(false)));
        let short = disk_is_short.clone();
        let is_short = move || short.load(Ordering::Relaxed);
        let traces = Traces::start(dir.join("traces"), tracer.clone(), is_short, &Handle::current());
        Self { tracer, traces, disk_is_short }
    }

    async fn lines(&self, name: &str) -> Vec<String> {
        self.traces.exchange(Vec::new()).await;
        let chunk = self.traces.read(name, 0).await.expect("readable");
        assert_eq!(chunk.left, 0);
        let lines = chunk.lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let parsed = lines.map(|line| serde_json::from_slice::<Line>(line).expect("a line"));
        parsed.map(|line| format!("{} {}", line.client, line.what)).collect()
    }
}

fn trace(name: &str, target: &str, phase: Phase) -> Trace {
    let now_ms = env::wall_ms();
    let target = Target::try_from(target.to_owned()).expect("a target");
    Trace { name: name.to_owned(), target, payload_bytes: 0, began_ms: 1, ends_ms: now_ms + 60_000, phase }
}

#[tokio::test]
async fn each_trace_has_its_events_and_continues_after_a_restart() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path());
    let told = vec![trace("c", "client c", Phase::Running), trace("t", "topic a/+", Phase::Running)];
    assert_eq!(node.traces.exchange(told.clone()).await, told);

    let mut other = Harness::new(Limits::default());
    other.connect(&Connect { client_id: "other", ..Connect::new(Version::V5) });
    let c = Harness::new(Limits::default());
    let publish = |topic, id| Event { topic: Some(topic), packet_id: Some(id), ..Event::sent("PUBLISH") };
    let note = |event: Event<'_>| node.tracer.note(&other.conn, &event);
    note(publish("a/1", 7));
    note(publish("b/1", 8));
    note(Event::received("PUBACK").of(8, ReasonCode::Success));
    note(Event::received("PUBACK").of(7, ReasonCode::Success));
    note(Event::received("PUBACK").of(7, ReasonCode::Success));
    note(Event { topic: Some("$share/g/#"), ..Event::received("SUBSCRIBE") });
    // Until a connection has its client id, it is followed by its number.
    node.tracer.note(&c.conn, &Event { client: Some("c"), ..Event::received("CONNECT") });
    node.tracer.note(&c.conn, &Event::sent("CONNACK"));
    node.tracer.note(&c.conn, &Event::here("closed"));
    node.tracer.note(&c.conn, &Event::here("closed"));
    assert_eq!(node.lines("t").await, ["other PUBLISH", "other PUBACK", "other SUBSCRIBE"]);
    assert_eq!(node.lines("c").await, ["c CONNECT", "c CONNACK", "c closed"]);

    let node = Node::start(dir.path());
    assert_eq!(node.traces.exchange(Vec::new()).await, told);
    node.tracer.note(&other.conn, &publish("a/2", 9));
    assert_eq!(node.lines("t").await.len(), 4);

    let known = node.traces.exchange(vec![trace("t", "topic a/+", Phase::Removed)]).await;
    assert_eq!(known[1].phase, Phase::Removed);
    // Another node has not heard of the removal.
    assert_eq!(node.traces.exchange(told).await, known);
    node.tracer.note(&other.conn, &publish("a/2", 9));
    assert!(node.lines("t").await.is_empty());
}

#[tokio::test]
async fn lines_that_cannot_be_written_are_counted() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path());
    node.traces.exchange(vec![trace("c", "client c", Phase::Running)]).await;
    node.disk_is_short.store(true, Ordering::Relaxed);
    let h = Harness::new(Limits::default());
    let event = |detail: String| Event { client: Some("c"), ..Event::received("PUBLISH").saying(detail) };
    node.tracer.note(&h.conn, &event("x".repeat(LINE_MAX_BYTES)));
    node.tracer.note(&h.conn, &event(String::new()));
    assert_eq!(node.lines("c").await, [" lost"]);
    let chunk = node.traces.read("c", 0).await.expect("readable");
    assert!(String::from_utf8_lossy(&chunk.lines).contains("2 lines"));
}

#[tokio::test]
async fn a_trace_that_has_ended_elsewhere_ends_here() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path());
    let running = trace("c", "client c", Phase::Running);
    node.traces.exchange(vec![running.clone()]).await;
    let h = Harness::new(Limits::default());
    let event = Event { client: Some("c"), ..Event::received("PUBLISH") };
    node.tracer.note(&h.conn, &event);
    let ended = Trace { phase: Phase::Ended, ..running };
    // As another node reports it.
    let list = decode(encode(vec![ended.clone()]));
    assert_eq!((list[0].phase, &list[0].target), (Phase::Ended, &ended.target));
    node.traces.exchange(list).await;
    node.tracer.note(&h.conn, &event);
    assert_eq!(node.lines("c").await, ["c PUBLISH"], "with what was recorded before");
}

#[tokio::test]
async fn drops_of_an_offline_session_are_traced_by_the_proposer() {
    let dir = tempfile::tempdir().expect("a folder");
    let node = Node::start(dir.path());
    let traces = vec![trace("c", "client away", Phase::Running), trace("t", "topic a/+", Phase::Running)];
    node.traces.exchange(traces).await;
    let drops = crate::Drops::default();
    drops.set_tracer(node.tracer.clone());
    for (client, topic, is_proposer) in
        [("away", None, true), ("other", Some("a/1"), true), ("away", Some("a/1"), false)]
    {
        let (consumer, reason) = (state::ConsumerId::Session(client.into()), state::DropReason::CleanStart);
        drops.replicated(
            &state::Dropped { consumer, reason, count: 1, topic: topic.map(Into::into) },
            is_proposer,
        );
    }
    assert_eq!(node.lines("c").await, ["away dropped"]);
    assert_eq!(node.lines("t").await, ["other dropped"]);
}
