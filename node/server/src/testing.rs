//! A node for tests.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use cluster::peer::Answerer;
use config::Sources;
use futures::future::{BoxFuture, ready};
use tokio::runtime::Handle;
use tonic::Status;

use super::{Configuration, Inquiries, Node, Process};

/// A node that is in no cluster, with its data and its configuration, `rookery.toml`, in this directory.
pub async fn node(dir: &Path, inquiries: Arc<dyn Inquiries>) -> Arc<Node> {
    node_of(open(dir).await, inquiries)
}

/// Like [`node`], but reports the feature level of an older release, and answers no inquiries.
pub async fn node_at_level(dir: &Path, feature_level: u32) -> Arc<Node> {
    let mut process = open(dir).await;
    process.shared.info.feature_level = feature_level;
    node_of(process, Arc::new(NoInquiries))
}

pub(crate) async fn open(dir: &Path) -> Process {
    let file = dir.join("rookery.toml");
    fs::OpenOptions::new().create(true).append(true).open(&file).expect("a file");
    let binds = ["listeners.tcp", "listeners.ws", "api", "cluster"];
    let mut assignments: Vec<String> = binds.map(|section| format!("{section}.bind=127.0.0.1:0")).into();
    assignments.push(format!("node.data_dir={}", dir.join("data").display()));
    let sources = Sources { file: Some(file), assignments };
    let read = sources.read().expect("a good configuration");
    let (process, _) = Process::with_loops(Configuration::new(sources, read), 1).await.expect("free ports");
    process
}

fn node_of(process: Process, inquiries: Arc<dyn Inquiries>) -> Arc<Node> {
    Node::new(&process.shared, process.identity, process.sockets, Handle::current(), inquiries)
}

pub(crate) struct NoInquiries;

impl Inquiries for NoInquiries {
    fn answerer(&self, _: &Arc<Node>) -> Answerer {
        Arc::new(|_| Box::pin(ready(Err(Status::unimplemented("this node has no API")))))
    }

    fn client_address<'a>(&self, _: &'a Arc<Node>, _: &'a str) -> BoxFuture<'a, Option<SocketAddr>> {
        Box::pin(ready(None))
    }
}
