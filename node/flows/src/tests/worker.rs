//! A worker between a queue and a scripted target, in virtual time.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connectors::{Context, Item};
use futures::future::BoxFuture;
use mqtt::Message;
use parking_lot::Mutex;
use serde_json::Value as Json;
use sql::{Statement, Template};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::flow::Flow;
use crate::plan::Plan;
use crate::queue::{Keeper, Origin, Reader};
use crate::testing::{
    Answer, LIMITS, Published, ScriptedCluster, ScriptedConnector, Target, arrival, if_built_in, keeper,
    message, number, queue, waiting,
};
use crate::worker::{Services, Worker};
use crate::{Checked, Definition, Destination, NotPublished, Waiting, WorkerQueue};

const CLIENTS: [&str; 5] = ["a", "b", "c", "d", "e"];

pub(super) fn plan(target: &Arc<Target>, change: impl FnOnce(&mut Definition, &mut Checked)) -> Arc<Plan> {
    let mut checked = Checked {
        tenant: None,
        statement: Statement::parse(r#"SELECT payload AS n, clientid FROM "t""#).expect("correct"),
        destination: Destination::Outside(Box::new(ScriptedConnector(target.clone()))),
        order_by: None,
        dead_letters: "dead".to_owned(),
        requests_rebirths: false,
        queue_policy: crate::QueuePolicy::default(),
        honors_expiry: false,
        status_target: None,
        templates: Vec::new(),
        remote_form: None,
    };
    let mut definition = Definition::default();
    change(&mut definition, &mut checked);
    Arc::new(Plan::new(&definition, checked, Arc::new(Context::default())))
}

pub(super) fn services() -> Arc<Services> {
    Services::new(
        Arc::<Published>::default(),
        Arc::<ScriptedCluster>::default(),
        LIMITS.memory_bytes,
        2,
        &Arc::default(),
    )
}

/// A flow as one process runs it.
pub(super) struct Process {
    pub keeper: Arc<Keeper>,
    pub flow: Arc<Flow>,
    pub plan: watch::Sender<Arc<Plan>>,
    published: Arc<Published>,
    pub cluster: Arc<ScriptedCluster>,
    pub services: Arc<Services>,
    tasks: [JoinHandle<()>; 2],
}

impl Process {
    pub fn start(folder: &Path, epoch: u64, plan: Arc<Plan>) -> Self {
        let keeper = keeper(epoch, LIMITS);
        let (queue, counters) = queue(folder, &keeper);
        let flow = Flow::new("f".into(), crate::FlowIdentity::default(), counters, queue.clone());
        let (plan, plans) = watch::channel(plan);
        let (published, cluster) = (Arc::<Published>::default(), Arc::<ScriptedCluster>::default());
        let services =
            Services::new(published.clone(), cluster.clone(), LIMITS.memory_bytes, 2, &Arc::default());
        let worker = Worker {
            flow: flow.clone(),
            backlog: Box::new(Reader::new(queue)),
            is_local: true,
            plan: plans,
            services: services.clone(),
        };
        let tasks = [tokio::spawn(worker.run()), tokio::spawn(keeper.clone().run())];
        Self { keeper, flow, plan, published, cluster, services, tasks }
    }

    /// Messages of all clients in turn, numbered from `from`.
    pub fn push(&self, from: u64, count: u64) {
        for index in from..from + count {
            let client = CLIENTS[index as usize % CLIENTS.len()];
            self.flow.queue.push(waiting(self.keeper.origin(), index, client));
        }
    }

    /// A message with the user property `flow-hops`.
    fn push_with_hops(&self, index: u64, publisher: &str, hops: &str) {
        let mut properties = Vec::new();
        mqtt::encode::user_property(&mut properties, connectors::FLOW_HOPS, hops).expect("short");
        let message = message("t", hops).with_publisher(publisher).with_properties(&properties);
        let id = waiting(self.keeper.origin(), index, publisher).id;
        self.flow.queue.push(Waiting::matched(id, Arc::new(arrival(message))));
    }

    pub fn die(self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }

    /// Ends the worker as a shutdown does, and waits for it.
    pub async fn stop(self) {
        let Self { plan, tasks: [worker, keeper], .. } = self;
        drop(plan);
        worker.await.expect("no panic");
        keeper.abort();
    }

    pub async fn wait_until_all_is_done(&self) {
        while self.flow.status().waiting > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

pub(super) fn by_client(items: &[Item]) -> BTreeMap<String, Vec<u64>> {
    let mut clients = BTreeMap::<_, Vec<_>>::new();
    for item in items {
        clients.entry(item.client_id.to_string()).or_default().push(number(item).parse().expect("a number"));
    }
    clients
}

#[tokio::test(start_paused = true)]
async fn each_client_keeps_its_order_whatever_fails() {
    let dir = tempfile::tempdir().expect("a folder");
    let script = (0..200).map(|n| match n % 5 {
        0 => Answer::TakeSome(0),
        1 => Answer::TakeSome(n % 7),
        _ => Answer::Take,
    });
    let target = Target::new(4, 8, script);
    let process = Process::start(&dir.path().join("f"), 1, plan(&target, |_, _| {}));
    for part in 0..20 {
        process.push(part * 100, 100);
        sleep(Duration::from_millis(30)).await;
    }
    let taken = target.wait_for(2_000).await;
    let clients = by_client(&taken);
    assert_eq!(clients.len(), CLIENTS.len());
    for numbers in clients.values() {
        assert!(numbers.len() == 400 && numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    }
    process.wait_until_all_is_done().await;
    let status = process.flow.status();
    assert_eq!((status.sent, status.dropped, status.failed), (2_000, 0, 0));
    assert_eq!(status.last_error.as_deref(), Some("away"));
    process.die();
}

#[tokio::test(start_paused = true)]
async fn rows_can_have_an_order_of_their_own() {
    let dir = tempfile::tempdir().expect("a folder");
    let target = Target::new(8, 3, (0..20).map(Answer::TakeSome));
    let one_key = plan(&target, |_, checked| checked.order_by = Template::parse("all").ok());
    let process = Process::start(&dir.path().join("f"), 1, one_key);
    process.push(0, 500);
    let taken = target.wait_for(500).await;
    assert!(taken.iter().map(number).eq((0..500).map(|n| n.to_string())));
    process.die();
}

#[tokio::test(start_paused = true)]
async fn after_a_crash_everything_comes_with_the_same_ids() {
    let dir = tempfile::tempdir().expect("a folder");
    let folder = dir.path().join("f");
    // The process dies after the target has taken a batch and before it has said so.
    let script = std::iter::repeat_n(Answer::Take, 6).chain([Answer::TakeAndHang, Answer::TakeAndHang]);
    let target = Target::new(2, 50, script);
    let process = Process::start(&folder, 1, plan(&target, |_, _| {}));
    process.push(0, 1_000);
    while target.script.lock().len() > 1 {
        sleep(Duration::from_millis(10)).await;
    }
    sleep(Duration::from_millis(300)).await;
    process.die();
    target.script.lock().clear();
    let before = target.taken.lock().len();

    let process = Process::start(&folder, 2, plan(&target, |_, _| {}));
    process.wait_until_all_is_done().await;
    process.die();
    let taken = target.taken.lock().clone();
    let mut ids = BTreeMap::new();
    for item in &taken {
        assert_eq!(*ids.entry(item.id.clone()).or_insert_with(|| number(item)), number(item));
    }
    assert_eq!(ids.values().collect::<HashSet<_>>().len(), 1_000, "nothing is lost");
    let twice = taken.len() - ids.len();
    assert!(twice > 0 && twice <= before, "{twice} of {before}");
    for numbers in by_client(&taken[before..]).values() {
        assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_refused_for_good_becomes_a_dead_letter() {
    let dir = tempfile::tempdir().expect("a folder");
    let target = Target::new(1, 10, [Answer::Refuse("3")]);
    let process = Process::start(&dir.path().join("f"), 1, plan(&target, |_, _| {}));
    // The cluster has no quorum at first.
    process.published.script.lock().push_back(Err(NotPublished::Later("no quorum".into())));
    process.push(0, 20);
    assert_eq!(target.wait_for(19).await.len(), 19);
    let letters = process.published.wait_for(1).await;
    assert_eq!((letters.len(), &*letters[0].0), (1, "dead"));
    let mut letter: Json = serde_json::from_str(&letters[0].1).expect("JSON");
    let row = letter["row"].take();
    assert_eq!((row["n"].as_str(), row["clientid"].as_str()), (Some("3"), Some("d")));
    let expected = serde_json::json!({
        "flow": "f", "reason": "bad", "id": "1-1-3", "clientid": "d", "topic": "t", "timestamp": 1_000,
        "payload": "3", "row": null,
    });
    assert_eq!(letter, expected);
    process.wait_until_all_is_done().await;
    let status = process.flow.status();
    assert_eq!((status.sent, status.failed), (19, 1));
    process.die();
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_away_is_asked_less_and_less_often() {
    let dir = tempfile::tempdir().expect("a folder");
    let target = Target::new(1, 10, std::iter::repeat_n(Answer::TakeSome(0), 1_000));
    let process = Process::start(&dir.path().join("f"), 1, plan(&target, |_, _| {}));
    process.push(0, 1);
    let attempts = || 1_000 - target.script.lock().len();
    sleep(Duration::from_secs(60)).await;
    let in_a_minute = attempts();
    assert!((9..=13).contains(&in_a_minute), "{in_a_minute}");
    sleep(Duration::from_secs(3_600)).await;
    let in_an_hour = attempts() - in_a_minute;
    assert!((120..=240).contains(&in_an_hour), "{in_an_hour}");
    process.die();
}

#[tokio::test(start_paused = true)]
async fn a_new_definition_takes_over_what_waits() {
    let dir = tempfile::tempdir().expect("a folder");
    let wrong = Target::new(2, 10, [Answer::TakeSome(5), Answer::Hang, Answer::Hang]);
    let right = Target::new(2, 10, []);
    let process = Process::start(&dir.path().join("f"), 1, plan(&wrong, |_, _| {}));
    process.push(0, 100);
    wrong.wait_for(5).await;
    process.plan.send_replace(plan(&right, |definition, _| definition.paused = true));
    sleep(Duration::from_secs(5)).await;
    assert_eq!((wrong.open_connections(), right.taken.lock().len()), (0, 0));
    assert!(process.flow.status().waiting > 0);
    process.plan.send_replace(plan(&right, |_, _| {}));
    let taken = right.wait_for(95).await;
    let all: HashSet<_> = wrong.taken.lock().iter().chain(&taken).map(number).collect();
    assert_eq!(all.len(), 100);
    process.wait_until_all_is_done().await;
    process.die();
}

#[tokio::test(start_paused = true)]
async fn idle_connections_are_closed() {
    let dir = tempfile::tempdir().expect("a folder");
    let target = Target::new(2, 10, []);
    let process = Process::start(&dir.path().join("f"), 1, plan(&target, |_, _| {}));
    for opened in 1..3 {
        process.push(0, 1);
        process.wait_until_all_is_done().await;
        sleep(Duration::from_secs(50)).await;
        assert_eq!(target.open_connections(), 1);
        sleep(Duration::from_secs(20)).await;
        assert_eq!((target.open_connections(), target.opened.lock().len()), (0, opened));
    }
    process.die();
}

/// The queue of a flow in the cluster, which another node takes over after the first round.
#[derive(Default)]
struct Shared {
    rounds: Mutex<Vec<Vec<Waiting>>>,
    done: Mutex<Vec<usize>>,
    has_round: AtomicBool,
    taken_over: Notify,
}

struct SharedWorkerQueue(Arc<Shared>);

impl WorkerQueue for SharedWorkerQueue {
    fn next(&mut self, _: usize, _: usize) -> BoxFuture<'_, Option<Vec<Waiting>>> {
        Box::pin(async move {
            if !self.0.has_round.load(Ordering::Relaxed) {
                let round = self.0.rounds.lock().pop();
                if round.is_some() {
                    self.0.has_round.store(true, Ordering::Relaxed);
                    return round;
                }
            }
            self.lost().await;
            None
        })
    }

    fn done(&mut self, count: usize) -> BoxFuture<'_, ()> {
        self.0.done.lock().push(count);
        Box::pin(std::future::ready(()))
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.taken_over.notified().await;
            self.0.has_round.store(false, Ordering::Relaxed);
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_outlasts_a_change_is_drained_and_not_repeated() {
    let dir = tempfile::tempdir().expect("a folder");
    let target = Target::new(1, 100, [Answer::TakeInBackground(60)]);
    let process = Process::start(&dir.path().join("f"), 1, plan(&target, |_, _| {}));
    process.push(0, 100);
    target.wait_for(60).await;
    process.plan.send_replace(plan(&target, |_, _| {}));
    process.wait_until_all_is_done().await;
    assert!(target.taken.lock().iter().map(number).eq((0..100).map(|n| n.to_string())));
    assert_eq!(process.flow.status().sent, 100);
    process.die();
}

#[tokio::test(start_paused = true)]
async fn a_worker_forgets_what_belongs_to_another_node() {
    let dir = tempfile::tempdir().expect("a folder");
    let target = Target::new(1, 10, [Answer::TakeSome(1), Answer::Hang]);
    let shared = Arc::new(Shared::default());
    let round = |from: u64| (from..from + 3).map(|index| waiting(Origin::default(), index, "c")).collect();
    shared.rounds.lock().extend([round(10), round(0)]);
    let (queue, counters) = queue(&dir.path().join("f"), &keeper(1, LIMITS));
    let flow = Flow::new("f".into(), crate::FlowIdentity::default(), counters, queue);
    let (plan, plans) = watch::channel(plan(&target, |_, _| {}));
    let worker = Worker {
        flow: flow.clone(),
        backlog: Box::new(SharedWorkerQueue(shared.clone())),
        is_local: false,
        plan: plans,
        services: services(),
    };
    let worker = tokio::spawn(worker.run());
    target.wait_for(1).await;
    sleep(Duration::from_secs(1)).await;
    shared.taken_over.notify_one();
    let taken = target.wait_for(4).await;
    assert!(taken.iter().map(number).eq(["0", "10", "11", "12"]));
    // It ends with its plan, and at once.
    let before = Instant::now();
    drop(plan);
    timeout(Duration::from_secs(10), worker).await.expect("in time").expect("no panic");
    assert!(before.elapsed() < Duration::from_secs(2));
    assert_eq!(*shared.done.lock(), [1, 3]);
    assert_eq!(flow.status().sent, 4);
}

#[tokio::test(start_paused = true)]
async fn the_hop_limit_does_not_apply_to_a_target_that_cannot_loop() {
    let dir = tempfile::tempdir().expect("a folder");
    let target = Target::new(1, 8, []);
    let process = Process::start(&dir.path().join("f"), 1, plan(&target, |_, _| {}));
    process.push_with_hops(0, "client", "8");
    process.push_with_hops(1, "client", "4294967295");
    process.push_with_hops(2, "$flow/other", "9");
    process.wait_until_all_is_done().await;
    assert_eq!(target.taken.lock().iter().map(number).collect::<Vec<_>>(), ["8", "4294967295", "9"]);
    process.die();
}

#[tokio::test(start_paused = true)]
async fn a_message_at_the_hop_limit_gets_one_dead_letter() {
    // The limit is checked before anything connects.
    let targets = ["topic:out", "mqtt://127.0.0.1:1", "redis://127.0.0.1:1"];
    for to in targets.into_iter().chain(if_built_in("kafka://127.0.0.1:1")) {
        let dir = tempfile::tempdir().expect("a folder");
        let sql = r#"SELECT payload FROM "t""#.to_owned();
        let definition = Definition { sql, to: to.to_owned(), ..Definition::default() };
        let plan = Plan::new(&definition, definition.check("f").expect(to), Arc::default());
        let process = Process::start(&dir.path().join("f"), 1, Arc::new(plan));
        process.push_with_hops(2, "$flow/other", "8");
        process.wait_until_all_is_done().await;
        let letters = process.published.messages.lock().clone();
        let payload = |letter: &Arc<Message>| {
            serde_json::from_slice::<Json>(letter.payload()).expect("JSON")["payload"].clone()
        };
        assert_eq!(letters.iter().map(payload).collect::<Vec<_>>(), ["8"], "{to}");

        let id = waiting(process.keeper.origin(), 3, "").id;
        let letter = letters[0].with_topic("t");
        process.flow.queue.push(Waiting::matched(id, Arc::new(arrival(letter))));
        process.wait_until_all_is_done().await;
        assert_eq!((process.flow.status().failed, process.published.messages.lock().len()), (2, 1), "{to}");
        process.die();
    }
}
