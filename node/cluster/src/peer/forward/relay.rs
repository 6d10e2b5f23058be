//! Relays lanes between two other nodes that cannot reach each other.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use rookery_proto::peer::lane_request::Part;
use rookery_proto::peer::{LaneAck, LaneHello, LaneRequest};
use state::NodeId;
use tonic::{Status, Streaming};

use super::path;
use crate::peer::Dial;

/// The acknowledgements that a lane gets back.
pub(super) type Acks = Pin<Box<dyn Stream<Item = Result<LaneAck, Status>> + Send>>;

/// Handles lanes that are not for this node.
#[derive(Clone)]
pub(super) struct Relay {
    me: NodeId,
    dial: Arc<dyn Dial>,
}

impl Relay {
    pub(super) fn new(me: NodeId, dial: Arc<dyn Dial>) -> Self {
        Self { me, dial }
    }

    /// Whether the lane is for this node.
    pub(super) fn ends_here(&self, hello: &LaneHello) -> bool {
        hello.receiver == self.me
    }

    pub(super) async fn reaches(&self, node: NodeId) -> bool {
        path::reaches(&*self.dial, node, node).await
    }

    /// Opens the second half of the path. Data is read only when the second half has room, so nothing is queued here.
    ///
    /// # Errors
    /// Errors of the receiver and of the connection to it.
    pub(super) async fn pass_on(
        &self,
        hello: LaneHello,
        requests: Streaming<LaneRequest>,
    ) -> Result<Acks, Status> {
        let unknown = || Status::unavailable(format!("no known address for node {:016x}", hello.receiver));
        let channel = self.dial.bulk(hello.receiver).ok_or_else(unknown)?;
        let first = LaneRequest { part: Some(Part::Hello(hello)) };
        let rest = tokio_stream::StreamExt::map_while(requests, Result::ok);
        let onwards = stream::once(std::future::ready(first)).chain(rest);
        let acks = path::client(channel).relay(onwards).await?.into_inner();
        Ok(Box::pin(acks))
    }
}
