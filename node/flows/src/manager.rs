//! All flows of a node: starts, changes and ends them as the cluster's settings say.

mod check;
mod losses;
mod schemas;

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use accounting::{Category, MemoryAccount, Waits};
use arc_swap::ArcSwap;
use connectors::{Reach, Sealer, Secrets};
use parking_lot::{Mutex, RwLock};
use session::tap::Tap;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use util::env;

use super::counters::Counters;
use super::flow::{Flow, FlowIdentity, Taker};
use super::folders::{self, Folders, folder_of};
use super::inflow::{Inflow, Inlet};
use super::intake::Intake;
use super::interests::Interests;
use super::plan::{Plan, Surroundings};
use super::queue::{Keeper, Limits, Origin, Queue, Reader};
use super::tap::{FlowTap, Sorter};
use super::worker::{Services, Worker};
use super::{Cluster, FlowStatus, Guarantee, MemoryBounds, Publish, WorkerQueue, backlog_report};

/// How long [`Flows::stop`] lets batches that are under way finish.
const FINISH: Duration = Duration::from_millis(1_200);
/// How long it writes to the disk.
const WRITE: Duration = Duration::from_millis(800);
const MEMORY_REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// What the flows of a node need.
pub struct Parts {
    /// The node's name.
    pub node: Arc<str>,
    /// The cluster's id, which messages to other brokers carry.
    pub cluster_id: Arc<str>,
    /// See [`connectors::Context::incarnation`].
    pub incarnation: Arc<str>,
    pub sealer: Arc<Sealer>,
    /// Random for each start. It makes ids unique although a copy of the data directory repeats the epoch.
    pub nonce: u64,
    pub epoch: u64,
    /// For waiting messages. Nothing else may be in it.
    pub folder: PathBuf,
    pub limits: Limits,
    pub memory: Arc<MemoryAccount>,
    pub waits: Arc<Waits>,
    /// How much the disk still has room for; 0 until that is known.
    pub free_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    pub secrets: Secrets,
    pub reach: Reach,
    /// The folder that flows may write files to.
    pub files: Option<PathBuf>,
    pub publish: Arc<dyn Publish>,
    pub cluster: Arc<dyn Cluster>,
}

/// The flows of one node.
pub struct Flows {
    around: Surroundings,
    folder: PathBuf,
    services: Arc<Services>,
    interests: Arc<Interests>,
    intake: Arc<Intake>,
    keeper: Arc<Keeper>,
    memory: Arc<MemoryAccount>,
    wanted: Mutex<Wanted>,
    running: RwLock<HashMap<Arc<str>, Running>>,
    /// There are changes to carry out.
    changed: Notify,
    /// The last call of [`Flows::set`] that was carried out; `None`: no further one will be.
    carried_out: watch::Sender<Option<u64>>,
    /// Messages were dropped.
    drops: Arc<Notify>,
    tasks: Mutex<Option<Tasks>>,
}

/// The definitions as they were set last.
#[derive(Default)]
struct Wanted {
    /// Each with the number of the call that named it last.
    definitions: HashMap<Arc<str>, (StoredFlow, u64)>,
    calls: u64,
    /// Not carried out yet. `None`: the flow goes.
    changes: HashMap<Arc<str>, Option<StoredFlow>>,
    /// Not carried out yet.
    schemas: Option<Arc<state::Schemas>>,
}

#[derive(Clone)]
struct StoredFlow {
    identity: FlowIdentity,
    text: Box<str>,
}

struct Running {
    flow: Arc<Flow>,
    /// Workers end with it.
    plan: watch::Sender<Arc<Plan>>,
    /// For the queue on this node.
    worker: JoinHandle<()>,
    /// For the queue in the cluster, from when it is first needed.
    cluster_worker: Option<JoinHandle<()>>,
    consumer: Option<Consumer>,
}

/// Reads the messages of another system.
struct Consumer {
    inlet: Inlet,
    plan: watch::Sender<Arc<Plan>>,
    worker: JoinHandle<()>,
}

struct Tasks {
    sorter: thread::JoinHandle<()>,
    manager: JoinHandle<()>,
    letters: JoinHandle<()>,
    losses: JoinHandle<()>,
    memory: JoinHandle<()>,
    keeper: JoinHandle<()>,
}

impl Flows {
    /// Starts without any flow. Call it on the runtime that the flows shall use.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start(parts: Parts) -> io::Result<Arc<Self>> {
        let Parts { node, nonce, epoch, folder, limits, free_bytes, secrets, reach, files, .. } = parts;
        let (cluster, sealer) = (parts.cluster_id, Some(parts.sealer));
        let bounds = MemoryBounds::of_node(parts.memory.usage().limit);
        let origin = Origin { node: nonce, epoch };
        let (interests, intake) = (Arc::<Interests>::default(), Intake::new(bounds.intake_bytes));
        let sorter = Sorter {
            interests: interests.clone(),
            intake: intake.clone(),
            node: node.clone(),
            origin,
            started_ms: env::wall_ms(),
            next: 0,
            seen: 0,
        };
        let sorter = thread::Builder::new().name("flows".to_owned()).spawn(move || sorter.run())?;
        let flows = Arc::new(Self {
            around: Surroundings {
                topology: Arc::default(),
                schemas: ArcSwap::default(),
                births: parts.cluster.births(),
                is_drill: parts.cluster.is_drill(),
                incarnation: parts.incarnation,
                node,
                cluster,
                sealer,
                secrets,
                reach,
                files,
            },
            folder,
            services: Services::new(
                parts.publish,
                parts.cluster,
                limits.memory_bytes,
                bounds.evaluations,
                &parts.waits,
            ),
            interests,
            intake,
            keeper: Keeper::new(origin, limits, free_bytes),
            memory: parts.memory,
            wanted: Mutex::default(),
            running: RwLock::default(),
            changed: Notify::new(),
            carried_out: watch::channel(Some(0)).0,
            drops: Arc::default(),
            tasks: Mutex::default(),
        });
        let tasks = Tasks {
            sorter,
            manager: env::spawn(flows.clone().manage()),
            letters: env::spawn(flows.clone().tell_of_drops()),
            losses: env::spawn(flows.clone().watch_cluster()),
            memory: env::spawn(flows.clone().report_memory()),
            keeper: env::spawn(flows.keeper.clone().run()),
        };
        *flows.tasks.lock() = Some(tasks);
        Ok(flows)
    }

    /// What the broker has to tell.
    pub fn tap(&self) -> Arc<dyn Tap> {
        let cluster = self.services.cluster.clone();
        Arc::new(FlowTap { interests: self.interests.clone(), intake: self.intake.clone(), cluster })
    }

    /// While the node is leaving, what waits here is handed over to the flows' queues in the cluster.
    pub fn set_leaving(&self, is_leaving: bool) {
        if self.services.is_leaving.swap(is_leaving, Ordering::Relaxed) != is_leaving {
            self.running.read().values().for_each(|running| running.plan.send_modify(|_| {}));
        }
    }

    /// Sets all flows: their names, identities and definitions as JSON. Returns at once. The first call removes what waits
    /// for flows that are not there any more, so this node must have applied all that it had committed before.
    pub fn set<'a>(&self, all: impl IntoIterator<Item = (&'a str, FlowIdentity, &'a str)>) {
        let mut wanted = self.wanted.lock();
        let Wanted { definitions, calls, changes, .. } = &mut *wanted;
        *calls += 1;
        for (name, identity, text) in all {
            if let Some((old, call)) = definitions.get_mut(name) {
                *call = *calls;
                if old.identity == identity && *old.text == *text {
                    continue;
                }
            }
            let name: Arc<str> = name.into();
            let stored = StoredFlow { identity, text: text.into() };
            definitions.insert(name.clone(), (stored.clone(), *calls));
            changes.insert(name, Some(stored));
        }
        definitions.retain(|name, (_, call)| {
            let stays = *call == *calls;
            if !stays {
                changes.insert(name.clone(), None);
            }
            stays
        });
        drop(wanted);
        self.changed.notify_one();
    }

    /// Completes when everything that was [set](Self::set) before is in force. Returns false if the flows stop first.
    pub async fn settled(&self) -> bool {
        let calls = self.wanted.lock().calls;
        let mut carried_out = self.carried_out.subscribe();
        // The sender is in `self`.
        carried_out
            .wait_for(|done| done.is_none_or(|done| done >= calls))
            .await
            .is_ok_and(|done| done.is_some())
    }

    /// Without what waits in the cluster. `None`: there is no such flow, or it has not been started yet.
    pub fn status(&self, name: &str) -> Option<FlowStatus> {
        self.running.read().get(name).map(|running| running.flow.status())
    }

    /// In no particular order.
    pub fn statuses(&self) -> Vec<(Arc<str>, FlowStatus)> {
        let flows: Vec<_> = self.running.read().values().map(|running| running.flow.clone()).collect();
        flows.into_iter().map(|flow| (flow.name.clone(), flow.status())).collect()
    }

    /// Bytes of waiting messages in memory, and in files.
    pub fn used_bytes(&self) -> (u64, u64) {
        self.keeper.used_bytes()
    }

    /// Ends all flows within two seconds. What waits is on the disk then.
    pub async fn stop(&self) {
        let Some(tasks) = self.tasks.lock().take() else { return };
        self.intake.end();
        tasks.manager.abort();
        tasks.letters.abort();
        tasks.losses.abort();
        tasks.memory.abort();
        self.carried_out.send_replace(None);
        let running = std::mem::take(&mut *self.running.write());
        let mut workers = Vec::new();
        for (_, Running { worker, cluster_worker, consumer, .. }) in running {
            workers.push(worker);
            workers.extend(cluster_worker);
            workers.extend(consumer.map(|consumer| consumer.worker));
        }
        let sorted = env::blocking(move || tasks.sorter.join());
        let finish = async {
            let _ = sorted.await;
            for worker in &mut workers {
                let _ = worker.await;
            }
        };
        if timeout(FINISH, finish).await.is_err() {
            workers.iter().for_each(JoinHandle::abort);
        }
        self.keeper.end();
        if timeout(WRITE, tasks.keeper).await.is_err() {
            tracing::warn!("the disk is slow: some flow messages may be lost");
        }
        self.memory.set(Category::Flows, 0);
    }

    /// Samples the parts' own counters, so that no message costs a further shared write.
    async fn report_memory(self: Arc<Self>) {
        let mut ticks = env::ticks(MEMORY_REPORT_INTERVAL);
        loop {
            ticks.tick().await;
            let bytes = self.intake.memory_bytes() + self.services.memory_bytes();
            self.memory.set(Category::Flows, bytes as u64 + self.keeper.queued_bytes());
        }
    }

    /// Carries out changes.
    async fn manage(self: Arc<Self>) {
        let folder = self.folder.clone();
        let left = env::blocking(move || folders::names_in(&folder)).await;
        let mut folders = Folders { left, ..Folders::default() };
        let mut is_first = true;
        loop {
            self.changed.notified().await;
            let (changes, calls) = {
                let mut wanted = self.wanted.lock();
                self.update_schemas(&mut wanted);
                (std::mem::take(&mut wanted.changes), wanted.calls)
            };
            self.carry_out(changes, &mut folders).await;
            self.carried_out.send_modify(|done| *done = done.map(|_| calls));
            if std::mem::take(&mut is_first) {
                let left = folders.left.drain().map(|name| self.folder.join(name)).collect();
                env::blocking(move || folders::remove_all(left)).await;
            }
        }
    }

    async fn carry_out(
        self: &Arc<Self>,
        changes: HashMap<Arc<str>, Option<StoredFlow>>,
        Folders { left, leaving }: &mut Folders,
    ) {
        let flows = self.clone();
        let plans: Vec<_> = env::blocking(move || {
            let plan = |name: &str, stored: StoredFlow| {
                // A flow of an older release keeps its client ID.
                let tenant = mqtt::tenant::split_name(name).filter(|_| stored.identity.id != 0);
                let generation =
                    tenant.map_or(0, |(tenant, _)| flows.services.publish.tenant_retired_ms(tenant));
                (stored.identity, Arc::new(Plan::read(name, &stored.text, generation, &flows.around)))
            };
            let changes = changes.into_iter();
            changes.map(|(name, stored)| (stored.map(|stored| plan(&name, stored)), name)).collect()
        })
        .await;
        // Before any flow starts, so that its first message finds the other direction of its bridge.
        for (plan, name) in &plans {
            self.around.topology.set(name, plan.as_ref().and_then(|(_, plan)| plan.route.clone()));
        }
        leaving.retain(|_, queue| !queue.is_gone());
        let (mut takers, mut unread) = (Vec::new(), Vec::new());
        for (plan, name) in plans {
            // A snapshot, or two changes in quick succession, can replace a flow with its namesake in one step.
            let wanted = plan.as_ref().map(|(identity, _)| *identity);
            let mut flow = self.running.read().get(&name).map(|running| running.flow.clone());
            if let Some(old) = flow.take_if(|flow| Some(flow.identity) != wanted) {
                self.remove(&name);
                leaving.insert(folder_of(&name, old.identity), old.queue.clone());
            }
            let Some((identity, plan)) = plan else {
                takers.push((name, None));
                continue;
            };
            let flow = match flow {
                Some(flow) => flow,
                None => {
                    let folder = folder_of(&name, identity);
                    // Flows without an ID reuse the folder.
                    if let Some(old) = leaving.remove(&folder) {
                        old.gone().await;
                    }
                    let has_files = left.remove(&folder);
                    let flow = self.begin(name.clone(), identity, &folder, has_files, &plan);
                    if has_files {
                        unread.push(flow.queue.clone());
                    }
                    flow
                }
            };
            if let Some(trouble) = plan.trouble() {
                flow.counters.trouble(trouble);
                tracing::warn!(flow = %name, "{trouble}");
            }
            takers.push((name.clone(), Taker::new(&flow, &plan)));
            self.change(&name, identity.id, &plan);
        }
        self.interests.set(takers);
        if !unread.is_empty() {
            env::spawn(async move {
                for queue in unread {
                    env::blocking(move || queue.open()).await;
                }
            });
        }
    }

    /// Starts a new flow.
    fn begin(
        &self,
        name: Arc<str>,
        identity: FlowIdentity,
        folder: &str,
        has_files: bool,
        plan: &Arc<Plan>,
    ) -> Arc<Flow> {
        let counters = Counters::new(&self.drops);
        let tenant = plan.tenant.as_ref().map(mqtt::Tenant::name);
        let queue =
            Queue::new(self.folder.join(folder), has_files, tenant, self.keeper.clone(), counters.clone());
        let flow = Flow::new(name.clone(), identity, counters, queue.clone());
        let (plan, plans) = watch::channel(plan.clone());
        let worker = self.spawn_worker(&flow, Box::new(Reader::new(queue)), true, plans);
        self.running
            .write()
            .insert(name, Running { flow: flow.clone(), plan, worker, cluster_worker: None, consumer: None });
        flow
    }

    fn spawn_worker(
        &self,
        flow: &Arc<Flow>,
        backlog: Box<dyn WorkerQueue>,
        is_local: bool,
        plan: watch::Receiver<Arc<Plan>>,
    ) -> JoinHandle<()> {
        let (flow, services) = (flow.clone(), self.services.clone());
        env::spawn(Worker { flow, backlog, is_local, plan, services }.run())
    }

    fn read_cluster_queue(&self, running: &mut Running) {
        if running.cluster_worker.is_none() {
            env::spawn(backlog_report::run(
                running.flow.clone(),
                running.plan.subscribe(),
                self.services.cluster.clone(),
            ));
            let backlog = self.services.cluster.open(&running.flow.name, running.flow.identity.id);
            running.cluster_worker =
                Some(self.spawn_worker(&running.flow, backlog, false, running.plan.subscribe()));
        }
    }

    /// Gives the workers of a flow its plan. Those of unchanged ones notice nothing.
    fn change(&self, name: &Arc<str>, id: u64, plan: &Arc<Plan>) {
        if let Some(routing) = plan.routing(id) {
            self.services.cluster.route(name, routing);
        }
        let mut all = self.running.write();
        let Some(running) = all.get_mut(name) else { return };
        running.plan.send_if_modified(|old| {
            let is_new = !Arc::ptr_eq(old, plan);
            *old = plan.clone();
            is_new
        });
        if plan.guarantee == Some(Guarantee::Cluster) {
            self.read_cluster_queue(running);
        }
        match (&plan.inlet, &mut running.consumer) {
            (Some(inlet), consumer) if consumer.as_ref().is_none_or(|old| old.inlet != *inlet) => {
                let (flow, claim) = (running.flow.clone(), self.services.cluster.claim(name, id));
                let inflow = Box::new(
                    Inflow::new(flow, inlet.clone(), plan.context.clone(), claim)
                        .with_clock(self.services.publish.clone())
                        .with_births(inlet, plan.births.clone()),
                );
                let (plan, plans) = watch::channel(plan.clone());
                let worker = self.spawn_worker(&running.flow, inflow, false, plans);
                *consumer = Some(Consumer { inlet: inlet.clone(), plan, worker });
            }
            (None, consumer) if plan.guarantee.is_some() => *consumer = None,
            // The same source, or a definition that this node cannot read.
            (_, Some(consumer)) => drop(consumer.plan.send_replace(plan.clone())),
            (_, None) => {}
        }
    }

    /// Ends a flow, and forgets its messages.
    fn remove(&self, name: &str) {
        let Some(running) = self.running.write().remove(name) else { return };
        self.services.cluster.close(name);
        let discarded = running.flow.queue.amount().messages;
        if discarded > 0 {
            tracing::warn!(flow = %name, discarded, "a flow was removed with messages waiting on this node");
        }
        running.flow.queue.remove();
    }
}
