//! How a member answers a node that searches for a cluster and has the join secret.

use std::sync::{Arc, Weak};

use broker::audit;
use cluster::peer::{self, Found, NotAdmitted, Receive, Sought};
use cluster::raft::{Change, is_missing, name_is_taken};
use tracing::info;

use super::super::member::Member;
use crate::capacity;

/// Validity of the new node's token, seconds. It is used at once, but the clocks of the two nodes may differ.
const TOKEN_TTL_S: u64 = 86_400;

pub(in super::super) fn receive(member: &Arc<Member>) -> Receive {
    let member = Arc::downgrade(member);
    Arc::new(move |sought| Box::pin(answer(member.clone(), sought)))
}

async fn answer(member: Weak<Member>, sought: Sought) -> Found {
    let Some(member) = member.upgrade() else { return Found::Refused("is stopping".to_owned()) };
    let admitted = async {
        if member.is_retired() {
            return Err(crate::archive::RETIRED.to_owned());
        }
        // The join checks this too, but by then the member with the same name would have been removed.
        if let Some(capacity) = sought.capacity {
            let checked = capacity::check(&member.broker, member.id(), capacity).await;
            checked.map_err(|(NotAdmitted::Unavailable(why) | NotAdmitted::Unfit(why))| why)?;
        }
        make_room(&member, &sought.seeker).await?;
        member.join_token(TOKEN_TTL_S).map_err(|error| error.to_string())
    };
    match admitted.await {
        Ok(token) => Found::Cluster(token),
        Err(why) => Found::Refused(format!("is in a cluster, but rejected this node: {why}")),
    }
}

/// Removes a member that is down and has the joining node's name: that node has lost its disk, and the joining node replaces
/// it.
async fn make_room(member: &Member, joining: &peer::Member) -> Result<(), String> {
    let status = member.raft.status();
    let lost = status.members().filter(|m| m.name == joining.name && m.node != joining.node);
    for lost in lost.cloned().collect::<Vec<_>>() {
        let is_up = || member.broker.state().cluster().node(lost.node).is_some_and(|known| known.up);
        if !is_missing(&member.channels, lost.node, is_up).await {
            return Err(name_is_taken(&lost));
        }
        let removed = member.raft.change(Change::ForceRemove(lost.node)).await;
        let by = audit::Actor::new(
            &member.broker.observers.events,
            &format!("the node at {}", joining.peer_addr),
            None,
        );
        audit::noted(&by, "node_replace", &lost.name, removed).map_err(|why| {
            format!("member {} is down, but this node cannot replace it yet: {why}", lost.name)
        })?;
        info!("node {:016x} replaces {:016x}, which had the same name", joining.node, lost.node);
    }
    Ok(())
}
