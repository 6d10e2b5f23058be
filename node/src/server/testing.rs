//! A node for unit tests.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use cluster::store::DataDir;
use tokio::runtime::Handle;

use super::{Configuration, Node, bind, node, open_identity};
use crate::config::Sources;

/// A node that is in no cluster, with its data and its configuration, `rookery.toml`, in this directory.
pub async fn node(dir: &Path) -> Arc<Node> {
    let file = dir.join("rookery.toml");
    fs::OpenOptions::new().create(true).append(true).open(&file).expect("a file");
    let binds = ["listeners.tcp", "listeners.ws", "api", "cluster"];
    let mut assignments: Vec<String> = binds.map(|section| format!("{section}.bind=127.0.0.1:0")).into();
    assignments.push(format!("node.data_dir={}", dir.join("data").display()));
    let sources = Sources { file: Some(file), assignments };
    let read = sources.read().expect("a good configuration");
    let configuration = Arc::new(Configuration::new(sources, read));
    let config = configuration.now();
    let listeners = bind(&config, 1).await.expect("free ports");
    let dir = DataDir::new(&config.node.data_dir);
    let identity = open_identity(&dir, &config).await.expect("a new directory");
    let info = node::describe(&config, &listeners.mqtt, &listeners.api, &listeners.peer).expect("addresses");
    let sockets = (listeners.mqtt, listeners.peer, Vec::new());
    Node::new(configuration, dir, identity, info, Handle::current(), 1, sockets)
}
