//! Lets nodes ask each other for their `$SYS` values.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use rookery_proto::peer as pb;
use rookery_proto::peer::sys_client::SysClient;
use rookery_proto::peer::sys_server::{Sys, SysServer};
use tonic::{Request, Response, Status};

use crate::member::Member;
use crate::node::Node;

/// A node that takes longer to answer is left out, since subscribers are waiting.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// The gRPC service. It must be mounted behind the verification of peers.
pub(crate) fn server(node: &Arc<Node>) -> SysServer<Teller> {
    SysServer::new(Teller(Arc::downgrade(node)))
}

pub(crate) struct Teller(Weak<Node>);

#[tonic::async_trait]
impl Sys for Teller {
    async fn look(&self, _: Request<pb::SysLook>) -> Result<Response<pb::SysValues>, Status> {
        let node = self.0.upgrade().ok_or_else(|| Status::unavailable("this node is stopping"))?;
        let values = node.sys().values(&node).into_iter();
        let values = values.map(|(name, value)| pb::SysValue { name, value }).collect();
        Ok(Response::new(pb::SysValues { values }))
    }
}

/// The values of the other live nodes, by node name. Nodes that do not answer, or whose release does not have this
/// service, are left out.
pub(super) async fn ask_others(member: &Member) -> BTreeMap<String, Vec<(String, String)>> {
    let others: Vec<_> = {
        let state = member.broker.state();
        let others = state.cluster().live_nodes().filter(|(node, ..)| *node != member.id());
        others.map(|(node, _, info)| (node, info.name.clone())).collect()
    };
    let asked = others.into_iter().filter_map(|(node, name)| {
        let mut client = SysClient::new(member.channels.bulk(node)?);
        Some(async move {
            let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.look(pb::SysLook {})).await;
            let said = answer.ok()?.ok()?.into_inner().values;
            Some((name, said.into_iter().map(|said| (said.name, said.value)).collect()))
        })
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}
