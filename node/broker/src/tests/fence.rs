//! A node without a lease sends nothing from the replicated state, and a node with one nothing that the state has revoked.

use std::time::Duration;

use state::{QueueOptions, StreamCommand, StreamConfig, WorkCommand, WorkQueueConfig};
use tokio::sync::watch;

use super::*;

const PATIENCE_MS: u64 = 600_000;

struct Rig {
    bench: Bench,
    publisher: Client,
    _stop: watch::Sender<bool>,
}

impl Rig {
    /// The stream `log` records `log/#`, and the queue `jobs` takes `jobs/#`. The publisher is on A.
    async fn start(patience_ms: u64) -> Self {
        let mut bench = Bench::patient_without_network(2, patience_ms).await;
        let config = Arc::new(StreamConfig::new(vec!["log/#".into()]));
        let stream = StreamCommand::Declare {
            name: "log".into(),
            config,
            options: Default::default(),
            replace: false,
        };
        bench.propose(A, Command::Stream(stream));
        let config = Arc::new(WorkQueueConfig::new(vec!["jobs/#".into()]));
        let queue = WorkCommand::Declare {
            name: "jobs".into(),
            config,
            options: QueueOptions::default(),
            replace: false,
        };
        bench.propose(A, Command::WorkQueue(queue));
        bench.settle().await;
        let (stop, stopped) = watch::channel(false);
        [A, B].into_iter().for_each(|node| bench.broker(node).spawn_tasks(|| None, &stopped));
        let publisher = bench.client(A, "publisher", 0).await;
        Self { bench, publisher, _stop: stop }
    }

    /// Lets the tasks and their timers run. The paused clock advances only while all are idle.
    async fn quiesce(&mut self) {
        for _ in 0..4 {
            self.bench.settle().await;
            tokio::time::sleep(Duration::from_millis(60)).await;
        }
    }

    async fn subscriber(&mut self, node: NodeId, name: &str, filter: &str) -> Client {
        let mut client = self.bench.client(node, name, 0).await;
        client.subscribe(filter, Q1);
        // The SUBACK, and then a reader's notice, which waits for it.
        for _ in 0..2 {
            self.quiesce().await;
            client.take();
        }
        client
    }

    /// A worker on B with the only job, and that job's topic.
    async fn busy_worker(&mut self) -> (Client, String) {
        let mut worker = self.subscriber(B, "worker", "$worker/jobs/#").await;
        self.publisher.publish("jobs/a", "job", Q1);
        self.quiesce().await;
        let job = worker.take().remove(0);
        let topic = job.split(' ').nth(1).expect("a topic").to_owned();
        (worker, topic)
    }
}

fn purge() -> Command {
    Command::WorkQueue(WorkCommand::Purge { name: "jobs".into() })
}

#[tokio::test(start_paused = true)]
async fn stream_messages_and_jobs_wait_for_the_lease() {
    for (filter, topic) in [("$stream/log", "log/a"), ("$reader/log/#", "log/a"), ("$queue/jobs", "jobs/a")] {
        let mut rig = Rig::start(PATIENCE_MS).await;
        let mut client = rig.subscriber(B, "client", filter).await;
        rig.bench.node(B).lease.lapse();
        rig.publisher.publish(topic, "payload", Q1);
        rig.quiesce().await;
        assert_eq!(client.take(), [""; 0], "{filter}");
        rig.bench.node(B).lease.grant();
        rig.quiesce().await;
        let got = client.take();
        assert!(got.len() == 1 && got[0].contains(" payload "), "{filter}: {got:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_offset_is_refused_only_after_the_node_has_caught_up() {
    for (offset, deliveries) in [(1, 2), (2, 0)] {
        let mut rig = Rig::start(PATIENCE_MS).await;
        let mut client = rig.bench.client(B, "client", 0).await;
        rig.publisher.publish("log/a", "payload", Q1);
        let index = rig.bench.commit(A);
        rig.bench.apply(A, index);
        client.subscribe(&format!("$stream/log@offset:{offset}"), Q1);
        rig.quiesce().await;
        assert_eq!(client.take(), ["SUBACK 1"]);
        (0..2).for_each(|_| _ = rig.publisher.publish("log/a", "payload", Q1));
        rig.quiesce().await;
        assert_eq!(client.take().len(), deliveries, "from offset {offset}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_of_retained_messages_waits_for_the_lease() {
    let mut rig = Rig::start(PATIENCE_MS).await;
    for topic in ["r/1", "r/2"] {
        rig.publisher.retain(topic, "kept", Q1);
    }
    rig.quiesce().await;
    let connect = Connect { client_id: "slow", receive_maximum: 1, ..Connect::new(Version::V5) };
    let mut client = rig.bench.connected(B, &connect).await;
    client.subscribe("r/#", Q1);
    rig.quiesce().await;
    let publishes = |client: &mut Client| client.take().iter().filter(|it| it.starts_with("PUBLISH")).count();
    assert_eq!(publishes(&mut client), 1);
    rig.bench.node(B).lease.lapse();
    client.send(&[0x40, 2, 0, 1]);
    rig.quiesce().await;
    assert_eq!(publishes(&mut client), 0);
    rig.bench.node(B).lease.grant();
    rig.quiesce().await;
    assert_eq!(publishes(&mut client), 1);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_was_purged_after_its_assignment_is_not_sent() {
    let mut rig = Rig::start(PATIENCE_MS).await;
    let mut worker = rig.subscriber(B, "worker", "$queue/jobs").await;
    rig.publisher.publish("jobs/a", "job", Q1);
    rig.bench.propose(A, purge());
    rig.quiesce().await;
    assert_eq!(worker.take(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_extension_is_confirmed_only_with_the_lease_and_the_job() {
    let mut rig = Rig::start(PATIENCE_MS).await;
    let (mut worker, job) = rig.busy_worker().await;
    rig.bench.node(B).lease.lapse();
    let id = worker.publish(&format!("{job}/extend"), "", Q1);
    rig.quiesce().await;
    assert_eq!(worker.take(), [""; 0]);
    rig.bench.node(B).lease.grant();
    rig.quiesce().await;
    assert_eq!(worker.take(), [format!("PUBACK {id} 00")]);

    rig.bench.propose(A, purge());
    rig.quiesce().await;
    let id = worker.publish(&format!("{job}/extend"), "", Q1);
    rig.quiesce().await;
    assert_eq!(worker.take(), [format!("PUBACK {id} 10")]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_disconnects_the_workers_that_have_jobs() {
    let mut rig = Rig::start(0).await;
    let (mut busy, _) = rig.busy_worker().await;
    let mut idle = rig.subscriber(B, "idle", "$worker/jobs/#").await;
    rig.bench.node(B).lease.lapse();
    rig.quiesce().await;
    assert_eq!(busy.take(), ["DISCONNECT 8b"]);
    assert!(!idle.is_closed());
}

/// The job is leased to B, which could hand it out as long as it has not applied the `done`.
#[tokio::test(start_paused = true)]
async fn a_late_completion_is_confirmed_when_every_node_has_applied_it() {
    let mut rig = Rig::start(PATIENCE_MS).await;
    let (_holder, job) = rig.busy_worker().await;
    let mut earlier = rig.bench.client(A, "earlier", 0).await;
    rig.bench.node_mut(B).paused = true;
    let id = earlier.publish(&format!("{job}/done"), "", Q1);
    rig.quiesce().await;
    assert_eq!(earlier.take(), [""; 0]);
    rig.bench.node_mut(B).paused = false;
    rig.quiesce().await;
    assert_eq!(earlier.take(), [format!("PUBACK {id} 00")]);
}
