//! A node and very many connected clients in one process, which then needs no descriptors for them.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_tests::attack::Process;
use cluster_tests::cluster::PortBlock;
use cluster_tests::growth::size_of;
use cluster_tests::{http, wait};
use config::Sources;
use server::Configuration;

use super::crowd::{Crowd, Lap, People, Step, Turns};

/// Time for the node to read its data.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Memory counts once it has changed by less than a thousandth within this time, and after some tries anyway.
const SETTLE: Duration = Duration::from_secs(1);
const SETTLE_TRIES: usize = 20;

/// More than the time within which a node looks at each connection, to free what it no longer needs.
const REST: Duration = Duration::from_secs(65);

/// A node with its clients.
pub struct Connected {
    crowd: Arc<Crowd>,
    _ports: PortBlock,
    /// From the start of the node until it served.
    pub ready: Duration,
    /// What it found on its disk, bytes.
    pub snapshots: u64,
    pub log: u64,
}

/// Memory of this process, bytes.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub resident: u64,
    /// The most since the last measurement.
    pub peak: u64,
}

impl Connected {
    /// Starts a node with its data in `dir`, for clients that are not connected yet.
    ///
    /// # Panics
    /// When it does not start.
    pub fn start(dir: &Path, people: People) -> Self {
        let mut ports = PortBlock::reserve();
        let at = ports.node();
        let crowd = Crowd::new(at.mqtt, people);
        let clients = people.clients;
        let assignments = [
            format!("node.data_dir={}", dir.display()),
            "node.name=n1".to_owned(),
            format!("listeners.tcp.bind={}", at.mqtt),
            format!("listeners.ws.bind={}", at.ws),
            format!("api.bind={}", at.api),
            format!("cluster.bind={}", at.peer),
            "log.level=warn".to_owned(),
            format!("limits.max_connections={clients}"),
            // The most that is allowed.
            format!("limits.max_half_open={}", clients.min(1_000_000)),
            "limits.connect_timeout_ms=120000".to_owned(),
            "limits.accept_rate=0".to_owned(),
            "limits.max_retained_messages=10000000".to_owned(),
        ];
        let (snapshots, log) = (size_of(&dir.join("snapshot")), size_of(&dir.join("raft")));
        let begun = Instant::now();
        let is_new = fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
        let sources = Sources { file: None, assignments: assignments.into() };
        std::thread::spawn(move || {
            let read = sources.read().expect("the node's configuration");
            server::logging::init(&read.config().log);
            let runtime = tokio::runtime::Runtime::new().expect("threads");
            let ended = runtime.block_on(api::run(
                Configuration::new(sources, read),
                api::Mode::Production,
                std::future::pending(),
            ));
            panic!("the node has ended: {ended:?}");
        });
        let answers = |path: &'static str| {
            move || http::get(at.api, path).is_ok_and(|(status, _)| status == 200).then_some(())
        };
        if is_new {
            wait::eventually("the node answers", START_TIMEOUT, answers("/livez"));
            let formed = http::post(at.api, "/api/v1/cluster/init", "{}").expect("the API answers");
            assert_eq!(formed.0, 200, "{}", formed.1);
        }
        wait::eventually("the node serves", START_TIMEOUT, answers("/readyz"));
        Self { crowd, _ports: ports, ready: begun.elapsed(), snapshots, log }
    }

    /// Opens connections for some of the clients, which send nothing yet.
    pub fn open(&self, count: usize) {
        self.crowd.open(count);
    }

    /// Lets clients take the step in turn.
    pub fn take(&self, step: Step, turns: Turns) -> Lap {
        self.crowd.take(step, turns)
    }

    /// The CPU seconds of a time in which the clients do nothing. The node looks at each of them once.
    pub fn rest(&self) -> f64 {
        let own = Process(std::process::id());
        let before_s = own.cpu_s();
        wait::pass(REST);
        own.cpu_s() - before_s
    }

    /// The memory of the node once it no longer changes.
    pub fn memory(&self) -> Memory {
        let own = Process(std::process::id());
        let mut resident = own.memory_kb();
        for _ in 0..SETTLE_TRIES {
            wait::pass(SETTLE);
            let before = std::mem::replace(&mut resident, own.memory_kb());
            if before.abs_diff(resident) < before / 1_000 {
                break;
            }
        }
        Memory { resident: resident * 1024, peak: own.take_peak_kb() * 1024 }
    }
}
