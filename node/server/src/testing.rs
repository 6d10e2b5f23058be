//! A node for unit tests.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use config::Sources;
use tokio::runtime::Handle;

use super::{Configuration, Inquiries, Node, Process};

/// A node that is in no cluster, with its data and its configuration, `rookery.toml`, in this directory.
pub async fn node(dir: &Path, inquiries: Arc<dyn Inquiries>) -> Arc<Node> {
    let file = dir.join("rookery.toml");
    fs::OpenOptions::new().create(true).append(true).open(&file).expect("a file");
    let binds = ["listeners.tcp", "listeners.ws", "api", "cluster"];
    let mut assignments: Vec<String> = binds.map(|section| format!("{section}.bind=127.0.0.1:0")).into();
    assignments.push(format!("node.data_dir={}", dir.join("data").display()));
    let sources = Sources { file: Some(file), assignments };
    let read = sources.read().expect("a good configuration");
    let (process, _) = Process::with_loops(Configuration::new(sources, read), 1).await.expect("free ports");
    Node::new(&process.shared, process.identity, process.sockets, Handle::current(), inquiries)
}
