//! Who is online. Any node can tell: the log says who is behind each client id.

use std::sync::Arc;

use axum::extract::State;
use server::Node;

use super::known;
use crate::members::{Names, member_of};
use crate::presence::{USER_CLIENTS_MAX, UserClient, UserPresence};
use crate::request::Reply;
use crate::tenancy::{Name, View};

pub async fn show(State(node): State<Arc<Node>>, view: View, Name(name): Name) -> Reply<UserPresence> {
    let member = member_of(&node)?;
    let names = Names::new(&member);
    let state = member.broker.state();
    let devices = state.sessions().online_devices(&name);
    let clients = state.sessions().clients_of_user(&name).take(USER_CLIENTS_MAX).map(|client| {
        let login = state.sessions().login(client.client).unwrap_or_default();
        let owner = state.sessions().owner(client.client).filter(|_| client.connected);
        let session = state.sessions().client(client.client).filter(|info| info.persistent);
        UserClient {
            clientid: client.client.to_owned(),
            online: client.connected,
            device: known(client.device),
            node: owner.map(|(node, ..)| names.of(node)),
            ipaddress: login.address.map(|address| address.to_string()),
            listener: Some(login.listener.to_string()),
            since_ms: client.connected.then_some(login.at_ms),
            queued: session.map(|session| session.queued as u64),
        }
    });
    let clients = clients.collect();
    let online = devices.is_some();
    let devices = devices.into_iter().flatten().map(str::to_owned).collect();
    Ok(view.json(UserPresence { username: name.clone(), online, devices, clients }))
}
