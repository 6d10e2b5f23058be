//! Clients. The replicated state lists them; their nodes know their connections.

pub mod events;
pub mod kick;
pub mod ordered;
pub mod presence;
pub mod queue;
pub mod transfer;
pub mod worst;

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use accounting::Requester;
use auth::Network;
use axum::Json;
use axum::extract::State;
use broker::{Broker, CONSUMER_PREFIX};
use mqtt::Version;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use server::{Lag, Member, Node};
use session::Conn;
use state::{Incarnation, Listed, NodeId, Span, Walked, rank, walk_clients};
use util::env;

use self::ordered::{ClientOrder, Scan};
use crate::ErrorKind;
use crate::clients::{ClientFilter, ClientInfo, ClientPage, ConnectionInfo, ThrottleInfo};
use crate::error::ApiError;
use crate::inquiry::{PageBudget, Part, Question, ask};
use crate::members::{Names, member_of, named};
use crate::request::{Query, Reply, page_limit};
use crate::tenancy::{Name, View};

/// One request goes on looking for so long if few clients match.
const SCAN_BUDGET: Duration = Duration::from_millis(300);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listing {
    /// Only clients connected to this node, by name or ID.
    node: Option<String>,
    /// Only clients that are authenticated as this user.
    user: Option<String>,
    /// Only clients that connect from this address or network, such as `10.0.0.0/8`.
    address: Option<String>,
    /// Only connected clients, or only disconnected ones.
    connected: Option<bool>,
    /// Only persistent sessions, or only clean ones.
    persistent: Option<bool>,
    /// Only clients whose ID contains this substring.
    like: Option<String>,
    /// Only clients whose ID, username or address contains this substring.
    search: Option<String>,
    /// Return a single page of the slowest consumers, by backlog, dropped messages or lag. Cannot be combined with filters.
    sort: Option<Lag>,
    /// Sort across all pages and nodes, and include `total`. Each page scans all clients, so omit this for bulk exports.
    order: Option<ClientOrder>,
    cursor: Option<String>,
    limit: Option<usize>,
}

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(listing): Query<Listing>,
) -> Reply<ClientPage> {
    let Listing { node: on, user, address, connected, persistent, like, search, sort, order, cursor, limit } =
        listing;
    let filter = ClientFilter { node: on, user, address, connected, persistent, like, search, tenant: None };
    let filter = confined(filter, &view);
    let limit = page_limit(limit);
    if let Some(lag) = sort {
        if filter != ClientFilter::default() || cursor.is_some() || order.is_some() {
            return Err(ApiError::invalid("sort: cannot be combined with filters, tenant, order or cursor"));
        }
        return worst::page(&node, lag, limit).await.map(Json);
    }
    if let Some(order) = order {
        return ordered::page(&node, Scan::new(filter, order, cursor.as_deref(), limit)?)
            .await
            .map(|page| view.json(page));
    }
    if let Some(page) = ordered::page_of_user(&node, &filter, cursor.as_deref(), limit).await? {
        return Ok(view.json(page));
    }
    let began = env::now();
    let mut found = page(&node, &filter, Span::after(cursor), limit).await?;
    while let Some(next) = found.next.clone().filter(|_| found.clients.len() < limit)
        && began.elapsed() < SCAN_BUDGET
    {
        let more = page(&node, &filter, Span::after(Some(next)), limit - found.clients.len()).await?;
        found.clients.extend(more.clients);
        found.next = more.next;
        found.unanswered.extend(more.unanswered);
    }
    found.unanswered.sort_unstable();
    found.unanswered.dedup();
    Ok(view.json(found))
}

/// The filter of a request, with global names.
fn confined(filter: ClientFilter, view: &View) -> ClientFilter {
    ClientFilter { user: filter.user.map(|user| view.name(user)), tenant: view.0.clone(), ..filter }
}

pub async fn show(State(node): State<Arc<Node>>, view: View, Name(id): Name) -> Reply<ClientInfo> {
    find(&node, &id).await.map(|client| view.json(client))
}

pub async fn find(node: &Arc<Node>, id: &str) -> Result<ClientInfo, ApiError> {
    let page = page(node, &ClientFilter::default(), Span::Only(id.to_owned()), 1).await?;
    page.clients.into_iter().next().ok_or_else(|| no_such_client(id))
}

/// The address of a client that is connected to any node; `None`: it is not connected, or its node does not answer.
pub async fn client_address(node: &Arc<Node>, id: &str) -> Option<SocketAddr> {
    find(node, id).await.ok()?.connection.address?.parse().ok()
}

pub fn no_such_client(id: &str) -> ApiError {
    ApiError::new(ErrorKind::NotFound, format!("no client or session has the id {id:?}"))
}

/// What only the client's node knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Connected {
    id: String,
    incarnation: Incarnation,
    /// For clean sessions only, like `queued`.
    subscriptions: u64,
    queued: u64,
    /// The part of the unreplicated deliveries that the ACL denies.
    #[serde(default)]
    withheld: u64,
    /// Messages that the client did not get since it connected.
    #[serde(default)]
    dropped: u64,
    connection: ConnectionInfo,
}

/// A parsed filter.
struct Wanted {
    node: Option<NodeId>,
    network: Option<Network>,
    view: View,
    filter: ClientFilter,
}

impl Wanted {
    fn new(member: &Member, filter: &ClientFilter) -> Result<Self, ApiError> {
        let invalid = |why| ApiError::invalid(format!("address: {why}"));
        let network = filter.address.as_deref().map(str::parse).transpose().map_err(invalid)?;
        let node = filter.node.as_deref().map(|node| named(member, node)).transpose()?.map(|(node, _)| node);
        Ok(Self { node, network, view: View(filter.tenant.clone()), filter: filter.clone() })
    }

    /// Whether only the clients' nodes can apply the filter.
    fn is_about_connections(&self) -> bool {
        self.network.is_some() || self.filter.user.is_some() || self.filter.search.is_some()
    }

    /// Whether the filter concerns addresses. The rest can be decided from the replicated logins.
    fn is_about_addresses(&self) -> bool {
        self.network.is_some() || self.filter.search.as_deref().is_some_and(may_be_in_address)
    }

    /// As [`Self::admits_connection`], unless the filter is about addresses.
    fn admits_login(&self, user: &str, client: &str) -> bool {
        let is_found = |text| self.name_contains(user, text) || self.name_contains(client, text);
        self.filter.user.as_deref().is_none_or(|wanted| wanted == user)
            && self.filter.search.as_deref().is_none_or(is_found)
    }

    /// A tenant's prefix is no part of the name that is searched.
    fn name_contains(&self, global: &str, text: &str) -> bool {
        self.view.local_name(global).is_some_and(|local| local.contains(text))
    }

    /// Whether it is found although its node says nothing about it.
    fn admits_unseen(&self, client: &str) -> bool {
        self.network.is_none()
            && self.filter.user.is_none()
            && self.filter.search.as_deref().is_none_or(|text| self.name_contains(client, text))
    }

    fn admits(&self, client: &Listed<'_>) -> bool {
        let ClientFilter { connected, persistent, like, .. } = &self.filter;
        self.node.is_none_or(|node| client.owner.is_some_and(|(owner, _)| owner == node))
            && connected.is_none_or(|connected| client.owner.is_some() == connected)
            && persistent.is_none_or(|persistent| client.is_persistent() == persistent)
            && self.view.has_name(client.client)
            && like.as_deref().is_none_or(|like| self.name_contains(client.client, like))
    }

    fn admits_connection(&self, conn: &Conn) -> bool {
        let is_found = |text: &str| {
            self.name_contains(conn.client(), text)
                || conn.principal().is_some_and(|principal| self.name_contains(&principal.name, text))
                || (may_be_in_address(text) && conn.address().is_some_and(|at| at.to_string().contains(text)))
        };
        let is_user = |user: &str| conn.principal().is_some_and(|principal| &*principal.name == user);
        self.filter.user.as_deref().is_none_or(is_user)
            && self.filter.search.as_deref().is_none_or(is_found)
            && self.network.is_none_or(|network| conn.address().is_some_and(|at| network.contains(at.ip())))
    }
}

/// Rules out most searches before a connection's address is read, which may take a system call.
fn may_be_in_address(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit() || b".:[]%".contains(&byte))
}

fn connection_info(broker: &Broker, conn: &Conn) -> ConnectionInfo {
    let (outstanding, traffic) = (conn.outstanding(), conn.traffic());
    let protocol = match conn.version() {
        Version::V31 => "3.1",
        Version::V311 => "3.1.1",
        Version::V5 => "5.0",
    };
    let stall = broker.node.waits.longest_stall(&Requester::client(conn.owner(), conn.client().into()));
    ConnectionInfo {
        address: Some(conn.peer()),
        username: conn.principal().map(|principal| principal.name.to_string()),
        device: known(&broker.log_ins.device_of(conn, conn.client())),
        protocol: Some(protocol.to_owned()),
        listener: Some(conn.listener().to_owned()),
        connected_for_s: Some(conn.accepted_for_s().into()),
        keep_alive_s: Some(conn.keep_alive_s()),
        clean_start: Some(conn.asked_clean_start()),
        in_flight: Some(outstanding.in_flight),
        window: Some(outstanding.window),
        unsent_bytes: Some(outstanding.outbox_bytes as u64),
        slow_ms: Some(outstanding.behind_for_ms),
        messages_received: Some(traffic.messages_received),
        bytes_received: Some(traffic.bytes_received),
        messages_sent: Some(traffic.messages_sent),
        bytes_sent: Some(traffic.bytes_sent),
        throttled: stall.map(|(resource, duration)| ThrottleInfo {
            resource: resource.name().to_owned(),
            for_ms: duration.as_millis() as u64,
        }),
    }
}

fn connected_info(broker: &Broker, conn: &Conn) -> Option<Connected> {
    let outstanding = conn.outstanding();
    Some(Connected {
        id: conn.client().to_owned(),
        incarnation: conn.incarnation()?,
        subscriptions: broker.subscriptions.clean_subscription_count(conn) as u64,
        queued: u64::from(outstanding.in_flight) + outstanding.queued as u64,
        withheld: outstanding.withheld as u64,
        dropped: broker.node.drops.of_connection(conn),
        connection: connection_info(broker, conn),
    })
}

/// `None` for an empty name.
fn known(name: &str) -> Option<String> {
    Some(name).filter(|name| !name.is_empty()).map(str::to_owned)
}

/// `now_ms`: the session clock.
fn client_info(
    info: state::ClientInfo,
    node: Option<String>,
    connected: Option<Connected>,
    now_ms: u64,
) -> ClientInfo {
    let (mut subscriptions, mut queued) = (info.subscriptions as u64, info.queued as u64);
    if let Some(connected) = connected.as_ref().filter(|_| !info.persistent) {
        (subscriptions, queued) = (connected.subscriptions, connected.queued);
    }
    let withheld_live = connected.as_ref().map_or(0, |connected| connected.withheld);
    ClientInfo {
        id: info.client.to_string(),
        connected: info.owner.is_some(),
        node,
        persistent: info.persistent,
        incarnation: info.incarnation,
        expiry_s: info.expiry_s,
        expires_in_s: info.expires_at_ms.map(|at_ms| at_ms.saturating_sub(now_ms) / 1_000),
        subscriptions,
        queued: queued + withheld_live,
        queued_bytes: info.queued_bytes as u64,
        withheld: info.withheld + withheld_live,
        dropped: info.dropped + connected.as_ref().map_or(0, |connected| connected.dropped),
        connection: connected.map(|connected| connected.connection).unwrap_or_default(),
    }
}

/// Adds what the log knows of clients whose connection does not say it: they are away, or their node does not answer.
fn add_logins(state: &state::State, clients: &mut [ClientInfo]) {
    for client in clients.iter_mut().filter(|client| client.connection.address.is_none()) {
        if let Some(login) = state.sessions().login(&client.id) {
            client.connection.username = known(&login.user);
            client.connection.device = known(&login.device);
        }
    }
}

/// The connections of this node's clients in the span. Blocks for long: call it outside the runtime's threads.
pub fn connections(
    member: &Member,
    span: &Span,
    filter: &ClientFilter,
    limit: usize,
) -> Part<Connected, String> {
    let broker = &member.broker;
    // The asking node has checked the filter.
    let Ok(wanted) = Wanted::new(member, filter) else {
        return Part { items: Vec::new(), upto: None };
    };
    let conn = |client: &Listed<'_>| broker.clients().owner(client.client, client.incarnation());
    let is_wanted = |client: &Listed<'_>| {
        client.owner.is_some_and(|(node, _)| node == member.id())
            && wanted.admits(client)
            && (!wanted.is_about_connections()
                || conn(client).is_some_and(|conn| wanted.admits_connection(&conn)))
    };
    let (mut items, mut room, mut last) = (Vec::new(), PageBudget::new(limit), None);
    let walked = walk_clients(
        || broker.state(),
        span,
        is_wanted,
        |client| {
            if !room.take(client.client.len()) {
                return false;
            }
            last = Some(client.client.to_string());
            items.extend(conn(client).and_then(|conn| connected_info(broker, &conn)));
            true
        },
    );
    let upto = match walked {
        Walked::End => None,
        Walked::Paused(at) => Some(at),
        Walked::Stopped => last,
    };
    Part { items, upto }
}

/// A page of the clients in a span. In a tenant, its cursor never names a client from outside.
pub async fn page(
    node: &Arc<Node>,
    filter: &ClientFilter,
    mut span: Span,
    limit: usize,
) -> Result<ClientPage, ApiError> {
    let (view, mut unanswered) = (View(filter.tenant.clone()), BTreeSet::new());
    loop {
        let mut page = scan_step(node, filter, span, limit).await?;
        unanswered.extend(page.unanswered.drain(..));
        if let Some(foreign) = page.next.take_if(|next| !view.has_name(next)) {
            page.next = page.clients.last().map(|client| client.id.clone());
            if page.next.is_none() {
                span = Span::after(Some(foreign));
                continue;
            }
        }
        return Ok(ClientPage { unanswered: unanswered.into_iter().collect(), ..page });
    }
}

async fn scan_step(
    node: &Arc<Node>,
    filter: &ClientFilter,
    span: Span,
    limit: usize,
) -> Result<ClientPage, ApiError> {
    let member = member_of(node)?;
    let wanted = Arc::new(Wanted::new(&member, filter)?);
    let about_connections = wanted.is_about_connections();
    let looks = wanted.clone();
    let (broker, looked_at) = (member.broker.clone(), span.clone());
    // The queue of a flow can be inspected by its id, but no listing or bulk action includes it.
    let is_by_id = matches!(span, Span::Only(_));
    let (mut found, mut owners, walked) = env::blocking(move || {
        let (mut found, mut room) = (Vec::new(), PageBudget::new(limit));
        let owners = RefCell::new(BTreeSet::new());
        let matches_in_state = |client: &Listed<'_>| {
            if !looks.admits(client) || (!is_by_id && client.client.starts_with(CONSUMER_PREFIX)) {
                return false;
            }
            // Its node decides whether the connection matches.
            if about_connections && let Some((owner, _)) = client.owner {
                owners.borrow_mut().insert(owner);
            }
            looks.admits_unseen(client.client)
        };
        let walked = walk_clients(
            || broker.state(),
            &looked_at,
            matches_in_state,
            |client| {
                let has_room = room.take(client.client.len());
                if has_room {
                    found.push(client.info());
                }
                has_room
            },
        );
        (found, owners.into_inner(), walked)
    })
    .await;
    let mut end = match walked {
        Walked::End => None,
        Walked::Paused(at) => Some(at),
        Walked::Stopped => found.last().map(|client| client.client.to_string()),
    };
    owners.extend(found.iter().filter_map(|client| client.owner.map(|(node, _)| node)));
    let question = Question::Connections {
        span: end.as_ref().map_or_else(|| span.clone(), |end| span.until(end.clone())),
        filter: ClientFilter { node: None, ..filter.clone() },
        limit,
    };
    let (parts, unanswered) = ask::<Part<Connected, String>>(node, &member, owners, &question).await;
    let mut connected = HashMap::new();
    for (_, part) in parts {
        connected.extend(part.items.into_iter().map(|client| (client.id.clone(), client)));
        if let Some(upto) = part.upto
            && end.as_deref().is_none_or(|end| rank(&upto) < rank(end))
        {
            end = Some(upto);
        }
    }
    if about_connections {
        let by_connection = connected.keys().filter(|id| !wanted.admits_unseen(id));
        let known = by_connection.filter_map(|id| member.broker.state().sessions().client(id));
        found.extend(known.filter(|client| client.owner.is_some()));
        found.sort_by(|one, other| rank(&one.client).cmp(&rank(&other.client)));
    }
    if let Some(end) = end.as_deref() {
        found.retain(|client| rank(&client.client) <= rank(end));
    }
    let (names, now_ms) = (Names::new(&member), member.broker.node.session_clock_ms());
    let shown = found.into_iter().filter_map(|info| {
        let connected =
            connected.remove(&*info.client).filter(|client| client.incarnation == info.incarnation);
        let node = info.owner.map(|(node, _)| names.of(node));
        (connected.is_some() || wanted.admits_unseen(&info.client))
            .then(|| client_info(info, node, connected, now_ms))
    });
    let mut clients: Vec<ClientInfo> = shown.collect();
    if clients.len() > limit {
        clients.truncate(limit);
        end = clients.last().map(|client| client.id.clone());
    }
    add_logins(&member.broker.state(), &mut clients);
    Ok(ClientPage { clients, next: end, unanswered: names.of_all(unanswered), total: None })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use state::rank;

    use crate::testing::{Here, call};

    /// The IDs on all pages of a listing.
    async fn listed_ids(here: &Here, query: &str) -> Vec<String> {
        let mut ids = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(after) = cursor {
            let (_, page) = call("GET", format!("/api/v1/clients?{query}{after}")).send(here).await;
            let clients = page["clients"].as_array().unwrap();
            ids.extend(clients.iter().map(|client| client["id"].as_str().unwrap().to_owned()));
            cursor = page["next"].as_str().map(|next| format!("&cursor={next}"));
        }
        ids
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn matches_by_id_and_by_connection_are_listed_once_and_in_order() {
        let here = Here::serving().await;
        let mut ids = ["a", "127.0", "b", "x127.0", "c"];
        let mut sockets = Vec::new();
        for id in ids {
            sockets.push(here.connect(id, "t").await);
        }
        ids.sort_by_key(|id| rank(id));
        for query in ["search=127.0&limit=1", "search=127.0&limit=9", "address=127.0.0.0/8&limit=2"] {
            assert_eq!(listed_ids(&here, query).await, ids, "{query}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn clients_are_found_by_their_user() {
        let here = Here::serving().await;
        for user in ["ann", "anna"] {
            let add = call("PUT", format!("/api/v1/users/{user}")).json(&json!({ "password": "secret" }));
            assert!(add.status(&here).await < 300);
        }
        let rules = json!({ "rules": ["allow any #"] });
        let (status, answer) = call("PUT", "/api/v1/rules").json(&rules).text(&here).await;
        assert!(status < 300, "{answer}");
        let mut sockets = Vec::new();
        for (user, id) in [("ann", "x"), ("ann", "y"), ("ann", "ann-z"), ("anna", "w")] {
            sockets.push(here.connect_as(Some((user, "secret")), id, "t").await);
        }
        for (filter, expected) in [
            ("user=ann", &["ann-z", "x", "y"][..]),
            ("user=ann&search=y", &["y"]),
            ("user=an", &[]),
            ("user=ann&connected=false", &[]),
            ("search=nn", &["ann-z", "w", "x", "y"]),
            ("search=nna", &["w"]),
        ] {
            for order in ["", "&order=id"] {
                let mut listed = listed_ids(&here, &format!("{filter}{order}&limit=2")).await;
                listed.sort();
                assert_eq!(listed, expected, "{filter}{order}");
            }
        }
    }
}
