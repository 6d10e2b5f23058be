//! Who is online. Any node can tell: the log says who is behind each client id.

use std::sync::Arc;

use axum::extract::State;
use server::Node;

use super::known;
use crate::members::{Names, member_of};
use crate::presence::{UserBacklog, UserClient, UserPresence};
use crate::request::Reply;
use crate::tenancy::{Name, View};

/// Clients that an answer lists.
const CLIENTS_MAX: usize = 1_000;

pub async fn show(State(node): State<Arc<Node>>, view: View, Name(name): Name) -> Reply<UserPresence> {
    let member = member_of(&node)?;
    let names = Names::new(&member);
    let state = member.broker.state();
    let devices = state.sessions().online_devices(&name);
    let clients = state.sessions().clients_of_user(&name).take(CLIENTS_MAX).map(|client| {
        let login = state.sessions().login(client.client).unwrap_or_default();
        let owner = state.sessions().owner(client.client).filter(|_| client.connected);
        UserClient {
            clientid: client.client.to_owned(),
            online: client.connected,
            device: known(client.device),
            node: owner.map(|(node, ..)| names.of(node)),
            ipaddress: login.address.map(|address| address.to_string()),
            listener: Some(login.listener.to_string()),
            since_ms: client.connected.then_some(login.at_ms),
        }
    });
    let clients = clients.collect();
    let online = devices.is_some();
    let devices = devices.into_iter().flatten().map(str::to_owned).collect();
    Ok(view.json(UserPresence { username: name.clone(), online, devices, clients }))
}

/// Names no client, so that a reviewer may call it.
pub async fn backlog(State(node): State<Arc<Node>>, view: View, Name(name): Name) -> Reply<UserBacklog> {
    let member = member_of(&node)?;
    let state = member.broker.state();
    let mut clients = state.sessions().clients_of_user(&name);
    let sessions =
        clients.by_ref().take(CLIENTS_MAX).filter_map(|found| state.sessions().client(found.client));
    let queued = sessions.filter(|session| session.persistent).map(|session| session.queued as u64).sum();
    let partial = clients.next().is_some();
    Ok(view.json(UserBacklog { username: name.clone(), queued, partial }))
}
