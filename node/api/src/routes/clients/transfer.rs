//! Gives a session to another user.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use broker::audit;
use server::Node;

use super::kick::refuse_flow_queue;
use super::no_such_client;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::clients::SessionOwner;
use crate::error::ApiError;
use crate::members::{member_of, require_upgrade, wait_committed};
use crate::request::{Body, Reply, run_to_completion};
use crate::settings::USERNAME_MAX_BYTES;
use crate::tenancy::{Name, View};

pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(id): Name,
    Body(owner): Body<SessionOwner>,
) -> Reply<()> {
    refuse_flow_queue(&id)?;
    let member = member_of(&node)?;
    require_upgrade(&member, state::Cluster::binds_sessions_to_users, "transferring a session")?;
    if !(1..=USERNAME_MAX_BYTES).contains(&owner.user.len()) || owner.user.contains('\0') {
        let what = format!("user: must have 1 to {USERNAME_MAX_BYTES} bytes, and no U+0000");
        return Err(ApiError::invalid(what));
    }
    let user = view.name(owner.user);
    let (client, is_same_tenant) = {
        let state = member.broker.state();
        let settings = state.settings();
        (state.sessions().client(&id), settings.owning_tenant(&id) == settings.owning_tenant(&user))
    };
    if client.ok_or_else(|| no_such_client(&id))?.expiry_s == 0 {
        let what = format!("the session of {id:?} ends with its connection: kick the client to free its ID");
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    if !is_same_tenant {
        return Err(ApiError::invalid("user: must be in the same tenant as the client"));
    }
    run_to_completion(async move {
        let transferred = wait_committed(member.broker.disconnect.transfer_session(&id, &user)).await;
        audit::noted(&caller.name, "client_transferred", &id, transferred)
    })
    .await
}
