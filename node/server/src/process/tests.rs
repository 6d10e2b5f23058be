//! Requests that reach a node through its API before it has resumed its membership.

use std::path::Path;
use std::process::Command;

use auth::User;
use cluster::peer::JoinToken;
use futures::FutureExt as _;
use parking_lot::Mutex;
use state::Change;
use tempfile::tempdir;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, block_in_place};

use super::*;
use crate::testing::{self, NoInquiries};
use crate::{Bootstrap, Inquiries, founding};

enum Request {
    Init,
    Join(JoinToken),
}

impl Request {
    async fn execute(self, bootstrap: Bootstrap<'_>) -> Result<(), StartError> {
        match self {
            Self::Init => bootstrap.init(None).await.map(|formed| assert!(formed)),
            Self::Join(token) => bootstrap.join(&token).await,
        }
    }
}

type Response = oneshot::Sender<Result<(), StartError>>;

/// Sends a request as soon as a node is attached. The process continues only when the request has completed or has to
/// wait, as if its main thread had been preempted.
struct EagerApi {
    request: Mutex<Option<(Request, Response)>>,
    attached: watch::Sender<Option<Arc<Node>>>,
}

impl Frontend for EagerApi {
    fn attach(&self, node: Arc<Node>) {
        self.attached.send_replace(Some(node.clone()));
        let Some((request, response)) = self.request.lock().take() else { return };
        let must_wait = Bootstrap::lock(&node).now_or_never().is_none();
        let task = tokio::spawn(async move {
            let bootstrap = Bootstrap::lock(&node).await.expect("the node runs");
            let _ = response.send(request.execute(bootstrap).await);
        });
        if !must_wait {
            block_in_place(|| Handle::current().block_on(task)).expect("no panic");
        }
    }

    fn detach(&self) {}

    fn inquiries(&self) -> Arc<dyn Inquiries> {
        Arc::new(NoInquiries)
    }
}

struct Running {
    attached: watch::Receiver<Option<Arc<Node>>>,
    shutdown: oneshot::Sender<()>,
    process: JoinHandle<Result<(), StartError>>,
}

impl Running {
    fn start(process: Process, request: Option<(Request, Response)>) -> Self {
        let api = EagerApi { request: Mutex::new(request), attached: watch::Sender::default() };
        let attached = api.attached.subscribe();
        let (shutdown, stopped) = oneshot::channel();
        let process = tokio::spawn(async move { process.run(&api, stopped.map(drop)).await });
        Self { attached, shutdown, process }
    }

    async fn with_request(process: Process, request: Request) -> (Self, Result<(), StartError>) {
        let (response, responded) = oneshot::channel();
        (Self::start(process, Some((request, response))), responded.await.expect("a response"))
    }

    /// The current node, once it serves clients.
    async fn serving(&mut self) -> Arc<Node> {
        let node = self.attached.wait_for(Option::is_some).await.expect("attached").clone().expect("a node");
        tokio::select! {
            serving = node.wait_until_serving() => serving.expect("the node serves"),
            ended = &mut self.process => panic!("the process ended: {ended:?}"),
        }
        node
    }

    async fn stop(self) {
        drop(self.shutdown);
        self.process.await.expect("no panic").expect("a clean exit");
    }
}

/// A cluster of one node, and a token to join it.
async fn other_cluster(dir: &Path) -> (Arc<Node>, JoinToken) {
    std::fs::write(dir.join("rookery.toml"), "[node]\nname = \"other\"\n").expect("written");
    let node = testing::node(dir, Arc::new(NoInquiries)).await;
    Request::Init.execute(Bootstrap::lock(&node).await.expect("idle")).await.expect("formed");
    node.wait_until_serving().await.expect("the node serves");
    let token = node.member().expect("a member").join_token(600).expect("a token");
    (node, token)
}

async fn standalone(dir: &Path) -> Process {
    let process = testing::open(dir).await;
    founding::found(&process.identity, true, None).expect("founded");
    process
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_init_forms_a_cluster() {
    let dir = tempdir().expect("a directory");
    let (mut running, formed) = Running::with_request(testing::open(dir.path()).await, Request::Init).await;
    formed.expect("formed");
    running.serving().await;
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_join_moves_a_new_or_an_empty_standalone_node() {
    for is_standalone in [false, true] {
        let (dir, other_dir) = (tempdir().expect("a directory"), tempdir().expect("a directory"));
        let (other, token) = other_cluster(other_dir.path()).await;
        let process =
            if is_standalone { standalone(dir.path()).await } else { testing::open(dir.path()).await };
        let (mut running, joined) = Running::with_request(process, Request::Join(token)).await;
        joined.expect("joined");
        assert_eq!(running.serving().await.cluster_id(), other.cluster_id());
        running.stop().await;
        other.stop(DISCONNECT_TIMEOUT).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_early_join_keeps_the_last_change_before_a_crash() {
    let [dir, crashed, other_dir] = [(); 3].map(|()| tempdir().expect("a directory"));
    let mut first = Running::start(standalone(dir.path()).await, None);
    let member = first.serving().await.member().expect("a member");
    let user = User { password: None, scram: Some("scram".into()) };
    member.broker.node.change_settings(Change::SetUser { name: "u".into(), user }).await.expect("committed");
    member.crash().await;
    // The first process keeps its directory locked.
    let copy = || Command::new("cp").arg("-R").arg(dir.path().join("data")).arg(crashed.path()).status();
    // Its log may still rename a spare segment during the copy.
    let copied = (0..3).any(|_| copy().expect("cp runs").success());
    assert!(copied);

    let (other, token) = other_cluster(other_dir.path()).await;
    let process = testing::open(crashed.path()).await;
    let (mut running, joined) = Running::with_request(process, Request::Join(token)).await;
    let refusal = joined.expect_err("the node holds a user").to_string();
    assert!(refusal.contains("with 1 user, which would be lost"), "{refusal}");
    assert_eq!(other.member().expect("a member").raft.members().len(), 1, "{refusal}");
    assert_ne!(running.serving().await.cluster_id(), other.cluster_id());
    running.stop().await;
}
