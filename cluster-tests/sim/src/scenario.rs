//! Draws a scenario from a seed: which clients take part, which faults happen and how often. Each seed omits many of
//! them, so that the remaining ones occur often and in combinations that are rare otherwise.

use super::faults::{Kind, Refounding, StoreFault};
use super::history::MessageId;
use super::rng::Rng;

/// The random stream for scenarios.
const STREAM: u64 = 1000;
/// Separate ones, which leave the other draws of a seed unchanged.
const SINKS_STREAM: u64 = 2000;
const MEMBERS_STREAM: u64 = 2001;
const COPIES_STREAM: u64 = 2002;
const BUDGETS_STREAM: u64 = 2003;
const TENANTS_STREAM: u64 = 2004;
const FENCING_STREAM: u64 = 2005;
const ARCHIVE_STREAM: u64 = 2006;
const ACCESS_STREAM: u64 = 2007;

/// The limits of every node in a seed with greedy clients. They reach both within seconds.
#[derive(Clone, Copy, Debug)]
pub struct Budgets {
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

impl Budgets {
    fn draw(seed: u64) -> Option<Self> {
        let mut rng = Rng::new(seed, BUDGETS_STREAM);
        rng.chance(15).then_some(Self { memory_bytes: 6 << 20, disk_bytes: 2 << 20 })
    }
}

/// The settings of the streams and the work queue that vary between seeds.
#[derive(Clone, Copy, Debug)]
pub struct Sinks {
    /// The retention limits of the stream [`RECENT`](super::actors::cast::RECENT).
    pub recent_bytes: u64,
    pub recent_age_ms: Option<u64>,
    pub prefetch: u32,
    /// With a limit, the queue refuses publishes at times.
    pub max_jobs: Option<u64>,
    /// The queue is ordered by [`JOB_KEY`](super::actors::cast::JOB_KEY).
    pub is_ordered: bool,
    /// The queue has only `$worker` workers.
    pub explicit_ack: bool,
    /// The streams and the queue have a deduplication window.
    pub deduplicates: bool,
    /// An operator purges the streams by filter.
    pub purges: bool,
    /// An operator redrives dead letters.
    pub redrives: bool,
    /// The number of a message that no worker completes.
    stuck_job: Option<u64>,
    /// A linked site takes part, with its own stream and work queue.
    pub has_site: bool,
}

impl Sinks {
    fn draw(seed: u64) -> Option<Self> {
        let mut rng = Rng::new(seed, SINKS_STREAM);
        rng.chance(50).then(|| Self {
            recent_bytes: rng.pick(&[256, 2 << 10]),
            recent_age_ms: rng.pick(&[None, None, Some(2_000)]),
            prefetch: rng.pick(&[1, 4]),
            max_jobs: rng.pick(&[None, None, Some(16)]),
            is_ordered: rng.chance(60),
            explicit_ack: rng.chance(25),
            deduplicates: rng.chance(60),
            purges: rng.chance(60),
            redrives: rng.chance(60),
            stuck_job: rng.chance(50).then(|| rng.between(10, 100)),
            has_site: rng.chance(80),
        })
    }

    /// Whether `$worker` workers park this job, and `$queue` workers reject it. Never in a queue with a limit, which the
    /// later jobs of its key would fill for good.
    pub fn is_stuck(self, job: MessageId) -> bool {
        self.max_jobs.is_none() && self.stuck_job == Some(job.number)
    }
}

#[derive(Clone, Debug)]
pub struct Scenario {
    /// The faults that may happen, with their weights.
    pub faults: Vec<(Kind, u64)>,
    /// The only fault is a leader that is stopped until it has been replaced, again and again.
    pub stops_leaders: bool,
    /// Time between the starts of two faults, milliseconds. Faults may overlap.
    pub pause_ms: (u64, u64),
    /// Length of the phase with faults, milliseconds.
    pub faults_ms: u64,
    /// The highest latency of a message, milliseconds.
    pub latency_ms: u64,
    /// Time of a disk sync, milliseconds. A power loss destroys data that is not synced.
    pub sync_ms: u64,
    /// Entries between two snapshots, and entries to keep before the last one.
    pub snapshot_every: u64,
    pub keep_log: u64,
    /// Two clients with the same id.
    pub twins: bool,
    /// A publisher of retained messages, and a reader.
    pub retained: bool,
    /// The number of publishers at QoS 2.
    pub exactly_once: usize,
    /// Clients with wills, and a witness.
    pub wills: bool,
    /// A share group and its publishers.
    pub shared: bool,
    /// Its members have a Receive Maximum of 1, so that messages wait for the first one with room.
    pub busy_members: bool,
    /// Clean subscribers.
    pub clean: bool,
    /// Messages and a session that expire.
    pub expiry: bool,
    /// More messages than the queue of a session holds.
    pub flood: bool,
    /// Devices that connect with a clean session first, and then with a persistent one. Their connections race only if a
    /// claim is slow, so besides the other faults, some node's proposals are stalled most of the time.
    pub devices: bool,
    /// Some of these devices leave a clean connection open for the persistent one to take over.
    pub device_takeovers: bool,
    /// Clients with birth messages and wills, and a watcher.
    pub edges: bool,
    /// A client whose presence is observed.
    pub presence: bool,
    /// A user that joins and leaves groups.
    pub groups: bool,
    /// Some subscribers get their subscription at CONNECT, and send no SUBSCRIBE.
    pub presubscribed: bool,
    /// A publisher of delayed messages, and a subscriber.
    pub delayed: bool,
    /// A flow whose queue is in the cluster.
    pub flow: bool,
    /// Two streams and a work queue, with their publishers, readers and workers.
    pub sinks: Option<Sinks>,
    /// A subscriber that stays offline until the faults have ended and the stores have been compared.
    pub absentee: bool,
    /// The faults of the message store that may happen, besides the others.
    pub store_faults: Vec<StoreFault>,
    /// The cluster is replaced once by a new one with its data.
    pub refounding: Option<Refounding>,
    /// Nodes are restarted or cut off while they fetch stored messages.
    pub interrupts_catch_up: bool,
    /// The size of a message file.
    pub file_bytes: u64,
    /// A node's budget for queued messages in memory. With a tiny one, connected consumers overflow to the store too.
    pub queue_memory_bytes: u64,
    /// Greedy clients take part, and nodes have these limits. Otherwise they have none.
    pub greedy: Option<Budgets>,
    /// Two tenants, one of them at its quotas.
    pub tenants: bool,
    /// The cluster is archived.
    pub archive: bool,
    /// Replicated users whose credentials change, and their clients.
    pub users: bool,
    /// The cluster has an ACL, and readers gain and lose access. Always with `users`: the first user closes the topics.
    pub access: bool,
    /// API keys that are revoked, and programs that use them.
    pub api_keys: bool,
    /// With `sinks`: a reader that starts at a time, and a publisher whose deduplication windows expire.
    pub timed_sinks: bool,
    /// One node's wall clock is wrong by minutes, for much of the run.
    pub skew: bool,
    /// All nodes are down once, for longer than a deduplication window.
    pub outage: bool,
    /// The only faults are single impairments of a healthy cluster, and probers measure its availability.
    pub impairments: bool,
}

impl Scenario {
    pub fn draw(seed: u64) -> Self {
        let mut rng = Rng::new(seed, STREAM);
        let mut faults: Vec<(Kind, u64)> = Vec::new();
        for kind in Kind::GENERAL {
            let weight = rng.between(1, 5);
            if rng.chance(35) {
                faults.push((kind, weight));
            }
        }
        let pauses = [(100, 1_500), (300, 3_000), (500, 5_000), (2_000, 8_000)];
        let snapshots = [(500, 200), (60, 20), (2_000, 500)];
        let (snapshot_every, keep_log) = rng.pick(&snapshots);
        let store_fault_percent = rng.pick(&[0, 40, 80]);
        let mut copies = Rng::new(seed, COPIES_STREAM);
        let mut fencing = Rng::new(seed, FENCING_STREAM);
        for kind in Kind::PARTIAL {
            let weight = fencing.between(1, 5);
            if fencing.chance(35) {
                faults.push((kind, weight));
            }
        }
        let sinks = Sinks::draw(seed);
        let timed_sinks = fencing.chance(70) && sinks.is_some();
        let skew = fencing.chance(if timed_sinks { 50 } else { 15 });
        if skew {
            // They would leave no majority of accurate clocks.
            faults.retain(|(kind, _)| !matches!(kind, Kind::Drift | Kind::Jump));
        }
        let mut drawn = Self {
            faults,
            stops_leaders: false,
            pause_ms: rng.pick(&pauses),
            faults_ms: rng.between(12_000, 25_000),
            latency_ms: rng.pick(&[2, 8, 8, 30]),
            sync_ms: rng.pick(&[1, 3, 3, 12]),
            snapshot_every,
            keep_log,
            twins: rng.chance(50),
            retained: rng.chance(50),
            exactly_once: rng.between(0, 3) as usize,
            wills: rng.chance(60),
            shared: rng.chance(50),
            busy_members: Rng::new(seed, MEMBERS_STREAM).chance(50),
            clean: rng.chance(60),
            expiry: rng.chance(40),
            flood: rng.chance(15),
            devices: rng.chance(30),
            edges: rng.chance(25),
            presence: rng.chance(25),
            groups: rng.chance(25),
            presubscribed: rng.chance(40),
            delayed: rng.chance(30),
            flow: rng.chance(25),
            device_takeovers: rng.chance(50),
            sinks,
            absentee: rng.chance(60),
            store_faults: StoreFault::ALL.into_iter().filter(|_| rng.chance(store_fault_percent)).collect(),
            refounding: None,
            interrupts_catch_up: copies.chance(50),
            file_bytes: rng.pick(&[1 << 10, 4 << 10]),
            queue_memory_bytes: rng.pick(&[u64::MAX, u64::MAX, 16 << 10, 1 << 10]),
            greedy: Budgets::draw(seed),
            archive: Rng::new(seed, ARCHIVE_STREAM).chance(40),
            tenants: Rng::new(seed, TENANTS_STREAM).chance(35),
            users: fencing.chance(35),
            access: Rng::new(seed, ACCESS_STREAM).chance(25),
            api_keys: fencing.chance(45),
            timed_sinks,
            skew,
            outage: fencing.chance(if timed_sinks { 35 } else { 5 }),
            impairments: false,
        };
        drawn.access |= drawn.users;
        if copies.chance(20) {
            return drawn.with_refounding(copies.pick(&[Refounding::Restore, Refounding::Recover]));
        }
        if fencing.chance(20) {
            return drawn.with_impairments();
        }
        if !rng.chance(7) {
            return drawn;
        }
        let faults = vec![(Kind::Pause, 1)];
        Self {
            faults,
            stops_leaders: true,
            outage: false,
            store_faults: Vec::new(),
            pause_ms: (2_500, 5_000),
            faults_ms: 25_000,
            clean: true,
            ..drawn
        }
    }

    /// Omits all other faults, and the workloads that are an overload. Probers replace the clean subscribers, which cost
    /// the most to simulate. The absentee's backlog keeps the stores busy.
    fn with_impairments(self) -> Self {
        Self {
            impairments: true,
            faults: Vec::new(),
            faults_ms: 25_000,
            store_faults: Vec::new(),
            interrupts_catch_up: false,
            skew: false,
            outage: false,
            devices: false,
            flood: false,
            clean: false,
            greedy: None,
            absentee: true,
            ..self
        }
    }

    /// Omits the workloads whose guarantees a new cluster does not give: it renumbers deliveries at QoS 2, and its
    /// clock and its claims do not follow those of the old one.
    fn with_refounding(self, how: Refounding) -> Self {
        Self {
            refounding: Some(how),
            absentee: true,
            store_faults: Vec::new(),
            exactly_once: 0,
            delayed: false,
            expiry: false,
            wills: false,
            edges: false,
            presence: false,
            twins: false,
            devices: false,
            timed_sinks: false,
            // Its founder is alone at first, so one clock is a majority.
            skew: false,
            outage: false,
            ..self
        }
    }
}
