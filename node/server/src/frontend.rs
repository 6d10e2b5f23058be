//! What a node needs from the HTTP API, which is built on top of it.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster::peer::Answerer;
use futures::future::BoxFuture;

use super::Node;

/// The API of a process. It outlives each of its nodes.
pub trait Frontend: Sync {
    /// Sends requests to `node` from now on.
    fn attach(&self, node: Arc<Node>);

    /// The node was removed from its cluster, and the process stays up without one.
    fn detach(&self);

    fn inquiries(&self) -> Arc<dyn Inquiries>;
}

/// Queries about what only a client's own node knows. The API defines their messages.
pub trait Inquiries: Send + Sync {
    /// Answers the queries of other members about `node`.
    fn answerer(&self, node: &Arc<Node>) -> Answerer;

    /// The address of a client that is connected to any node; `None`: it is not connected, or its node does not answer.
    fn client_address<'a>(&self, node: &'a Arc<Node>, client: &'a str) -> BoxFuture<'a, Option<SocketAddr>>;
}
