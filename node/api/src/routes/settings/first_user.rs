//! What adding the first user does to connected clients. That depends on each node's configuration.

use std::sync::Arc;

use server::{Member, Node};
use state::Authentication;

use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::inquiry::{Question, ask};
use crate::members::Names;
use crate::settings::FirstUserImpact;

/// The number of clients on this node, if a user would make it begin to authenticate them.
pub fn here(member: &Member) -> Option<u64> {
    (!member.broker.acl.policy().asks_clients()).then(|| member.broker.clients().len() as u64)
}

/// Keeps a tenant's key from adding the cluster's first user, if that decides whether clients outside the tenant must
/// authenticate. The same goes for removing the last one, until the cluster remembers that it had users. `removed`: how
/// many users the change removes.
pub fn authorize(member: &Member, caller: &Caller, removed: usize) -> Result<(), ApiError> {
    let policy = member.broker.acl.policy();
    let is_settled = policy.has_had_users || policy.permissions.authentication == Authentication::Logins;
    if caller.admission.tenant().is_none()
        || is_settled
        || member.broker.state().settings().user_count() > removed
    {
        return Ok(());
    }
    let what = "adding the cluster's first user or removing its last changes authentication for all clients: ask an \
                administrator of the cluster";
    Err(ApiError::new(ErrorKind::Conflict, what))
}

pub async fn impact(node: &Arc<Node>, member: &Member) -> FirstUserImpact {
    let names = Names::new(member);
    let (answers, unanswered) =
        ask::<Option<u64>>(node, member, names.0.keys().copied(), &Question::FirstUserImpact).await;
    FirstUserImpact {
        restricts: answers.iter().any(|(_, clients)| clients.is_some()),
        clients: answers.iter().filter_map(|(_, clients)| *clients).sum(),
        unanswered: names.of_all(unanswered),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::testing::{Here, call};

    #[tokio::test(flavor = "multi_thread")]
    async fn clients_are_counted_only_if_the_first_user_changes_their_access() {
        let here = Here::serving().await;
        let _clients = [here.connect("a", "t").await, here.connect("b", "t").await];
        let impact = async || call("GET", "/api/v1/users?cursor=z").send(&here).await.1["first_user"].clone();
        assert_eq!(impact().await, json!({ "restricts": true, "clients": 2, "unanswered": [] }));

        let member = here.node.member().expect("serving");
        let mut permissions = member.broker.acl.policy().permissions;
        permissions.authentication = state::Authentication::Logins;
        member.broker.acl.set_permissions(permissions);
        assert_eq!(impact().await, json!({ "restricts": false, "clients": 0, "unanswered": [] }));

        let add = call("PUT", "/api/v1/users/ann").json(&json!({ "password": "secret" }));
        assert_eq!(add.status(&here).await, 200);
        assert_eq!(impact().await, Value::Null);
    }
}
