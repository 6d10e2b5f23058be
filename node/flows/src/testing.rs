//! A scripted target and a scripted cluster.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use connectors::{Action, Batching, Connector, Context, Item, Outcome, Report};
use futures::future::{BoxFuture, pending, ready};
use mqtt::{Message, QoS};
use parking_lot::Mutex;
use state::{FlowLetter, FlowState, RunPosition};
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::counters::Counters;
use crate::queue::{Keeper, Limits, Origin, Queue};
use crate::{Arrival, Claim, Cluster, Id, NotPublished, Publish, Routing, Waiting, WorkerQueue};

pub const LIMITS: Limits = Limits { memory_bytes: 64 << 20, disk_bytes: 1 << 30 };

pub fn message(topic: &str, payload: &str) -> Message {
    Message {
        content: mqtt::Content::new(topic, payload.as_bytes(), &[], "c1"),
        qos: QoS::AtLeastOnce,
        retain: false,
        expires_at_ms: 0,
    }
}

pub fn arrival(message: Message) -> Arrival {
    Arrival::new(1_000, Arc::new(message))
}

/// A message of `client` whose payload is its index.
pub fn waiting(origin: Origin, index: u64, client: &str) -> Waiting {
    let message = message("t", &index.to_string()).with_publisher(client);
    let id = Id { node: origin.node, epoch: origin.epoch, index };
    Waiting::matched(id, Arc::new(arrival(message)))
}

pub fn keeper(epoch: u64, limits: Limits) -> Arc<Keeper> {
    Keeper::new(Origin { node: 1, epoch }, limits, Box::new(|| u64::MAX))
}

/// A queue as a new process finds it.
pub fn queue(folder: &Path, keeper: &Arc<Keeper>) -> (Arc<Queue>, Arc<Counters>) {
    let counters = Counters::new(&Arc::default());
    let has_files = folder.exists();
    let queue = Queue::new(folder.to_owned(), has_files, None, keeper.clone(), counters.clone());
    if has_files {
        queue.open();
    }
    (queue, counters)
}

/// What a target does with a batch.
#[derive(Clone, Debug)]
pub enum Answer {
    Take,
    /// Takes so many, and is away then.
    TakeSome(usize),
    /// Takes all, refusing those with this payload.
    Refuse(&'static str),
    /// Answers every request with an unknown error.
    Fail,
    /// As `Fail`, and declares the error temporary.
    FailTemporarily,
    /// Takes the batch, and does not tell.
    TakeAndHang,
    /// Takes so many in the background, and reports them only when it is drained.
    TakeInBackground(usize),
    Hang,
}

/// A target that takes everything once the script is over.
#[derive(Default)]
pub struct Target {
    pub script: Mutex<VecDeque<Answer>>,
    pub taken: Mutex<Vec<Item>>,
    pub changed: Notify,
    pub lanes: usize,
    pub rows: usize,
    pub linger: Duration,
    pub is_sticky: bool,
    /// The connection and the keys of each batch.
    pub batches: Mutex<Vec<(usize, Vec<Arc<str>>)>>,
    pub keys_in_flight: Mutex<BTreeSet<Arc<str>>>,
    /// How often a key was in two batches at once.
    pub overlaps: AtomicU64,
    /// How long it takes for a batch.
    pub time: Duration,
    /// A request with a row whose column `n` is among these fails as a whole.
    pub poison: Mutex<Vec<String>>,
    pub requests: AtomicU64,
    pub opened: Mutex<Vec<Arc<()>>>,
}

impl Target {
    pub fn new(lanes: usize, rows: usize, script: impl IntoIterator<Item = Answer>) -> Arc<Self> {
        let script = Mutex::new(script.into_iter().collect());
        Arc::new(Self { script, lanes, rows, ..Self::default() })
    }

    /// Waits until it has taken `count` rows, and returns all.
    pub async fn wait_for(&self, count: usize) -> Vec<Item> {
        loop {
            let changed = self.changed.notified();
            let taken = self.taken.lock().clone();
            if taken.len() >= count {
                return taken;
            }
            changed.await;
        }
    }

    pub fn open_connections(&self) -> usize {
        self.opened.lock().iter().filter(|connection| Arc::strong_count(connection) > 1).count()
    }

    fn take(&self, items: &[Item]) {
        self.taken.lock().extend_from_slice(items);
        self.changed.notify_one();
    }
}

/// The text of column `n`.
pub fn number(item: &Item) -> String {
    item.row.get("n").map(|value| value.to_text().into_owned()).unwrap_or_default()
}

pub struct ScriptedConnector(pub Arc<Target>);

struct ScriptedAction {
    target: Arc<Target>,
    number: usize,
    /// It is open as long as this is there.
    _connection: Arc<()>,
    unreported: usize,
}

impl Connector for ScriptedConnector {
    fn batching(&self) -> Batching {
        Batching {
            rows: self.0.rows,
            lanes: self.0.lanes,
            linger: self.0.linger,
            is_sticky: self.0.is_sticky,
        }
    }

    fn open(&self, _: &Arc<Context>) -> Box<dyn Action> {
        let connection = Arc::new(());
        self.0.opened.lock().push(connection.clone());
        let number = self.0.opened.lock().len();
        Box::new(ScriptedAction { target: self.0.clone(), number, _connection: connection, unreported: 0 })
    }

    fn preview(&self, items: &[Item]) -> Vec<String> {
        items.iter().map(|item| item.row.to_json()).collect()
    }
}

impl Action for ScriptedAction {
    fn check(&mut self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(ready(Ok(())))
    }

    fn drain<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        let mut report = Report::new(items.len());
        report.deliver(0..self.unreported);
        Box::pin(ready(report))
    }

    fn deliver<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Report> {
        Box::pin(async move {
            let target = &*self.target;
            target.batches.lock().push((self.number, items.iter().map(|item| item.key.clone()).collect()));
            let keys: BTreeSet<_> = items.iter().map(|item| item.key.clone()).collect();
            let overlaps =
                keys.iter().filter(|&key| !target.keys_in_flight.lock().insert(key.clone())).count();
            target.overlaps.fetch_add(overlaps as u64, Ordering::Relaxed);
            // Connections differ in speed, so that batches overtake each other.
            sleep(target.time / (1 + (self.number as u32 - 1) % 3)).await;
            target.keys_in_flight.lock().retain(|key| !keys.contains(key));
            target.requests.fetch_add(1, Ordering::Relaxed);
            let is_poisoned = items.iter().any(|item| target.poison.lock().contains(&number(item)));
            let answer = target.script.lock().pop_front();
            let mut report = Report::new(items.len());
            match answer.unwrap_or(if is_poisoned { Answer::Fail } else { Answer::Take }) {
                Answer::Take => report.deliver(0..items.len()),
                Answer::TakeSome(taken) => {
                    report.deliver(0..taken.min(items.len()));
                    report = report.unavailable("away", None);
                }
                Answer::Refuse(payload) => {
                    report.deliver(0..items.len());
                    let bad = items.iter().enumerate().filter(|(_, item)| number(item) == payload);
                    bad.for_each(|(row, _)| report.reject(row, "bad"));
                }
                Answer::Fail => report.fail(0..items.len(), "500"),
                Answer::FailTemporarily => {
                    report.fail(0..items.len(), "503");
                    report.is_temporary = true;
                }
                Answer::TakeAndHang => {
                    target.take(items);
                    pending::<()>().await;
                }
                Answer::TakeInBackground(taken) => {
                    target.take(&items[..taken]);
                    self.unreported = taken;
                    pending::<()>().await;
                }
                Answer::Hang => pending::<()>().await,
            }
            let taken =
                items.iter().zip(&report.outcomes).filter(|(_, outcome)| **outcome == Outcome::Delivered);
            target.take(&taken.map(|(item, _)| item.clone()).collect::<Vec<_>>());
            report
        })
    }
}

/// Notes what flows ask of it. Its queues give no messages.
#[derive(Default)]
pub struct ScriptedCluster {
    pub calls: Mutex<Vec<String>>,
    pub dropped: AtomicU64,
    pub enqueued: Mutex<Vec<Arc<Message>>>,
    pub buried: Mutex<Vec<FlowLetter>>,
    pub buried_max: Mutex<Option<usize>>,
    pub upgraded_at_ms: AtomicU64,
}

struct Never;

impl WorkerQueue for Never {
    fn next(&mut self, _: usize, _: usize) -> BoxFuture<'_, Option<Vec<Waiting>>> {
        Box::pin(pending())
    }

    fn done(&mut self, _: usize) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }
}

impl Claim for Never {
    fn own(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    fn remembered(&self) -> FlowState {
        FlowState::default()
    }

    fn remember(&self, _: String) {}
}

impl Cluster for ScriptedCluster {
    fn route(&self, flow: &str, routing: Routing) {
        self.calls.lock().push(format!("route {flow} [{}]", routing.filters.join(" ")));
    }

    fn open(&self, flow: &str, _: u64) -> Box<dyn WorkerQueue> {
        self.calls.lock().push(format!("open {flow}"));
        Box::new(Never)
    }

    fn has_backlog(&self, _: &str) -> bool {
        false
    }

    fn dropped(&self, _: &str) -> u64 {
        self.dropped.swap(0, Ordering::Relaxed)
    }

    fn claim(&self, _: &str, _: u64) -> Box<dyn Claim> {
        Box::new(Never)
    }

    fn close(&self, flow: &str) {
        self.calls.lock().push(format!("close {flow}"));
    }

    fn has_queues(&self) -> bool {
        true
    }

    fn enqueue(
        &self,
        _: &str,
        _: u64,
        messages: Vec<Arc<Message>>,
    ) -> BoxFuture<'static, Result<(), String>> {
        self.enqueued.lock().extend(messages);
        Box::pin(ready(Ok(())))
    }

    fn has_sequential_row_ids(&self, _: &str, at_ms: u64) -> bool {
        at_ms < self.upgraded_at_ms.load(Ordering::Relaxed)
    }

    fn user_of(&self, _: &str) -> Option<Arc<str>> {
        None
    }

    fn has_full_dead_letters(&self) -> bool {
        false
    }

    fn suspended(&self, _: &str, _: &str, _: &str, _: Option<&str>) -> Option<accounting::Owner> {
        None
    }

    fn bury(
        &self,
        _: &str,
        _: u64,
        letters: Vec<FlowLetter>,
        _: Option<crate::Contention>,
    ) -> BoxFuture<'static, Result<u64, String>> {
        let mut buried = self.buried.lock();
        let room = self.buried_max.lock().map_or(usize::MAX, |max| max.saturating_sub(buried.len()));
        let without_room = letters.len().saturating_sub(room);
        buried.extend(letters.into_iter().take(room));
        Box::pin(ready(Ok(without_room as u64)))
    }
}

/// Keeps what is published. It answers with the script first.
#[derive(Default)]
pub struct Published {
    pub script: Mutex<VecDeque<Result<(), NotPublished>>>,
    pub messages: Mutex<Vec<Arc<Message>>>,
    pub changed: Notify,
}

impl Published {
    /// Waits for `count` messages, and returns topic and payload of each.
    pub async fn wait_for(&self, count: usize) -> Vec<(String, String)> {
        loop {
            let changed = self.changed.notified();
            let text = |message: &Arc<Message>| {
                (message.topic().to_string(), String::from_utf8_lossy(message.payload()).into_owned())
            };
            let all: Vec<_> = self.messages.lock().iter().map(text).collect();
            if all.len() >= count {
                return all;
            }
            changed.await;
        }
    }
}

impl Publish for Published {
    fn publish_in_run(
        &self,
        message: Arc<Message>,
        position: Option<RunPosition>,
        _: Option<connectors::Position>,
    ) -> BoxFuture<'static, Result<(), NotPublished>> {
        if position.as_ref().is_some_and(RunPosition::follows_refusal) {
            return Box::pin(ready(Err(NotPublished::Later("held back".to_owned()))));
        }
        let answer = self.script.lock().pop_front().unwrap_or(Ok(()));
        if let Some(position) = position
            && matches!(answer, Err(NotPublished::Later(_) | NotPublished::TenantFull(_)))
        {
            position.mark_refused();
        }
        if answer.is_ok() {
            self.messages.lock().push(message);
            self.changed.notify_one();
        }
        Box::pin(std::future::ready(answer))
    }
}

/// Returns `url`, unless it is a Kafka URL and `connectors` was built without Kafka. CI builds with it.
pub(crate) fn if_built_in(url: &str) -> Option<&str> {
    let sql = r#"SELECT payload FROM "t""#.to_owned();
    let definition = crate::Definition { sql, to: url.to_owned(), ..crate::Definition::default() };
    match definition.check("f") {
        Err(error) if error.what.starts_with("this build has no Kafka support") => None,
        _ => Some(url),
    }
}
