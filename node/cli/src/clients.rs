//! `rookery clients …`

use std::time::Duration;

use api::clients::{
    ClientEventInfo, ClientFilter, ClientInfo, ClientPage, KickRequest, Kicked, QueuedInfo, SessionOwner,
};
use api::messages::Purged;
use api::presubscriptions::{SubscribeRequest, Subscribed, SubscriptionRequest};
use api::subscriptions::SubscriptionInfo;
use schemars::JsonSchema;
use serde::Serialize;
use util::env;

use super::args::{ClientFilterArgs, ClientsCommand, Format, SessionKind, SessionState};
use super::client::{Api, escape};
use super::exit::{Exit, Failure};
use super::listing::{PAGE, ensure_complete, list, query};
use super::out;
use super::subscriptions::shared_queue_warning;

/// Events other than drops that the table shows.
const EVENTS_SHOWN_MAX: usize = 10;

/// A client and its recent events.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ClientDetails {
    #[serde(flatten)]
    client: ClientInfo,
    /// Newest first.
    events: Vec<ClientEventInfo>,
}

/// Clients that were disconnected, or would be with --dry-run.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(super) struct Ended {
    /// Client IDs.
    clients: Vec<String>,
    /// Nodes that did not respond. Their clients may be missing.
    unanswered: Vec<String>,
}

pub async fn run(command: ClientsCommand, format: Format) -> Result<(), Failure> {
    match command {
        ClientsCommand::Ls { api, filter, limit } => {
            let listing = list::<ClientInfo>(&Api::new(api.api), &path_of(&filter.into()), limit).await?;
            out::show(format, &listing.items, |clients| client_table(clients))?;
            listing.ensure_complete()
        }
        ClientsCommand::Show { api, client } => show(&Api::new(api.api), &client, format).await,
        ClientsCommand::Queue { api, client, limit } => {
            let path = format!("{}/queue?", path(&client));
            let listing = list::<QueuedInfo>(&Api::new(api.api), &path, limit).await?;
            out::show(format, &listing.items, |messages| queue_table(messages))
        }
        ClientsCommand::Purge { api, client, yes } => {
            let (api, name) = (Api::new(api.api), out::printable(&client));
            if out::will_prompt(yes) {
                let queued = api.get::<ClientInfo>(&path(&client)).await?.queued;
                out::confirm(&format!("Discard the queued messages ({queued}) of {name}?"), yes)?;
            }
            let purged: Purged = api.delete(&format!("{}/queue", path(&client))).await?;
            out::say(&format!("messages discarded from the queue of {name}: {}", purged.purged));
            out::done(format, &purged)
        }
        ClientsCommand::Transfer { api, client, user } => {
            let owner = SessionOwner { user };
            Api::new(api.api).put::<()>(&format!("{}/owner", path(&client)), &owner).await?;
            let (client, user) = (out::printable(&client), out::printable(&owner.user));
            out::say(&format!("the session of {client} now belongs to {user}"));
            out::done(format, &owner)
        }
        ClientsCommand::Subscribe { api, client, subscriptions, session_expiry } => {
            let seconds = |time: Duration| u32::try_from(time.as_secs().max(1)).unwrap_or(u32::MAX);
            let request = SubscribeRequest {
                subscriptions: subscriptions.into_iter().map(SubscriptionRequest::Text).collect(),
                session_expiry_s: session_expiry.map(seconds),
            };
            let path = format!("{}/subscriptions", path(&client));
            let Subscribed { subscriptions } = Api::new(api.api).post(&path, &request).await?;
            out::show(format, &subscriptions, |all| {
                out::table(["FILTER", "RESULT"], all.iter().map(|s| [s.filter.clone(), s.result.clone()]))
            })
        }
        ClientsCommand::Unsubscribe { api, client, filters, yes } => {
            if let Some(warning) = shared_queue_warning(&filters) {
                out::confirm(&format!("{warning}Unsubscribe {}?", out::printable(&client)), yes)?;
            }
            let api = Api::new(api.api);
            for filter in &filters {
                let path = format!("{}/subscriptions?filter={}", path(&client), escape(filter));
                api.delete::<()>(&path).await?;
                let (client, filter) = (out::printable(&client), out::printable(filter));
                out::say(&format!("{client} is no longer subscribed to {filter}"));
            }
            out::done(format, &out::Removed { removed: filters })
        }
        ClientsCommand::Kick { api, client: Some(client), keep_session, yes, .. } => {
            let api = Api::new(api.api);
            if out::will_prompt(yes)
                && let Some(question) = kick_question(&api, &client, keep_session).await?
            {
                out::confirm(&question, yes)?;
            }
            api.delete::<()>(&format!("{}?keep_session={keep_session}", path(&client))).await?;
            let session = if keep_session { "" } else { " and its session ended" };
            out::say(&format!("{} is disconnected{session}", out::printable(&client)));
            out::done(format, &Ended { clients: vec![client], ..Ended::default() })
        }
        ClientsCommand::Kick { api, client: None, filter, keep_session, rate, dry_run, yes } => {
            let (api, filter) = (Api::new(api.api), ClientFilter::from(filter));
            if !dry_run && out::will_prompt(yes) {
                out::confirm(&bulk_kick_question(&api, filter.clone(), keep_session).await?, yes)?;
            }
            let request = KickRequest { filter, keep_session, rate_per_s: rate, dry_run, cursor: None };
            let (ended, result) = kick(&api, request).await;
            // Show who was disconnected, also after a failure.
            if result.is_ok() || !ended.clients.is_empty() {
                out::show(format, &ended, |ended| {
                    out::table(["CLIENT"], ended.clients.iter().map(|client| [client.clone()]))
                })?;
            }
            result?;
            ensure_complete(&ended.unanswered)
        }
    }
}

async fn show(api: &Api, client: &str, format: Format) -> Result<(), Failure> {
    let found = match api.get::<ClientInfo>(&path(client)).await {
        Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
        found => found,
    };
    let events: Vec<ClientEventInfo> = api.get(&format!("{}/events", path(client))).await?;
    match found {
        Ok(client) => {
            out::show(format, &ClientDetails { client, events }, |ClientDetails { client, events }| {
                let gap = if events.is_empty() { "" } else { "\n" };
                format!("{}{gap}{}", describe(client), event_table(events, env::wall_ms()))
            })
        }
        // The events outlive the session. Scripts still get the exit code, and no document.
        Err(mut failure) => {
            if !events.is_empty() {
                let table = event_table(&events, env::wall_ms());
                failure.message = format!("{}; its last events:\n{}", failure.message, table.trim_end());
            }
            Err(failure)
        }
    }
}

impl From<ClientFilterArgs> for ClientFilter {
    fn from(args: ClientFilterArgs) -> Self {
        Self {
            node: args.node,
            user: args.user,
            address: args.address,
            connected: args.state.map(|state| state == SessionState::Connected),
            persistent: args.session.map(|session| session == SessionKind::Persistent),
            like: args.like,
            search: None,
            tenant: None,
        }
    }
}

fn path(client: &str) -> String {
    format!("/api/v1/clients/{}", escape(client))
}

fn path_of(filter: &ClientFilter) -> String {
    let flag = |flag: Option<bool>| flag.map(|flag| if flag { "true" } else { "false" });
    let parameters = [
        ("node", filter.node.as_deref()),
        ("user", filter.user.as_deref()),
        ("address", filter.address.as_deref()),
        ("connected", flag(filter.connected)),
        ("persistent", flag(filter.persistent)),
        ("like", filter.like.as_deref()),
    ];
    query("/api/v1/clients", &parameters)
}

/// The queued messages that a kick discards. A clean session ends with its connection.
fn discarded_by_kick(client: &ClientInfo, keep_session: bool) -> u64 {
    if keep_session && client.persistent { 0 } else { client.queued }
}

/// `None`: the kick only closes a connection.
async fn kick_question(api: &Api, id: &str, keep_session: bool) -> Result<Option<String>, Failure> {
    let client: ClientInfo = api.get(&path(id)).await?;
    let queued = discarded_by_kick(&client, keep_session);
    if queued == 0 && (keep_session || !client.persistent) {
        return Ok(None);
    }
    let subscriptions =
        list::<SubscriptionInfo>(api, &format!("{}/subscriptions?", path(id)), 0).await?.items;
    let warning = shared_queue_warning(subscriptions.iter().map(|s| &s.filter)).unwrap_or_default();
    Ok(Some(format!(
        "{warning}End the session of {}, discarding its subscriptions ({}) and queued messages ({queued})?",
        out::printable(id),
        client.subscriptions
    )))
}

/// Counts one page of the matching clients: there may be millions.
async fn bulk_kick_question(
    api: &Api,
    mut filter: ClientFilter,
    keep_session: bool,
) -> Result<String, Failure> {
    if keep_session {
        filter.connected.get_or_insert(true);
    }
    let page: ClientPage = api.get(&format!("{}&limit={PAGE}", path_of(&filter))).await?;
    let at_least = if page.next.is_some() || !page.unanswered.is_empty() { "at least " } else { "" };
    let queued: u64 = page.clients.iter().map(|client| discarded_by_kick(client, keep_session)).sum();
    let loss = if keep_session {
        ", discarding the queued messages of clean sessions"
    } else {
        " and end their sessions, discarding their queued messages"
    };
    Ok(format!(
        "Disconnect all matching clients ({at_least}{}){loss} ({at_least}{queued})?",
        page.clients.len()
    ))
}

/// Disconnects the clients in batches. Returns those that were disconnected, also after a failure.
async fn kick(api: &Api, mut request: KickRequest) -> (Ended, Result<(), Failure>) {
    let mut all = Ended::default();
    loop {
        let kicked: Kicked = match api.post("/api/v1/clients/kick", &request).await {
            Ok(kicked) => kicked,
            Err(failure) => return (all, Err(failure)),
        };
        all.clients.extend(kicked.clients);
        all.unanswered.extend(kicked.unanswered.into_iter().filter(|_| kicked.next.is_none()));
        if kicked.next.is_none() {
            let what = if request.dry_run { "would be disconnected" } else { "have been disconnected" };
            out::say(&format!("{} clients {what}", all.clients.len()));
            return (all, Ok(()));
        }
        request.cursor = kicked.next;
    }
}

fn or_empty(text: Option<&str>) -> String {
    text.unwrap_or_default().to_owned()
}

fn number<N: ToString>(number: Option<N>) -> String {
    number.map_or_else(String::new, |number| number.to_string())
}

fn client_table(clients: &[ClientInfo]) -> String {
    let rows = clients.iter().map(|c| {
        [
            c.id.clone(),
            or_empty(c.node.as_deref()),
            if c.connected { "connected" } else { "offline" }.to_owned(),
            if c.persistent { "persistent" } else { "clean" }.to_owned(),
            or_empty(c.connection.username.as_deref()),
            or_empty(c.connection.address.as_deref()),
            c.queued.to_string(),
            c.subscriptions.to_string(),
            or_empty(c.connection.protocol.as_deref()),
        ]
    });
    let head =
        ["CLIENT", "NODE", "STATE", "SESSION", "USER", "ADDRESS", "QUEUED", "SUBSCRIPTIONS", "PROTOCOL"];
    out::listing(head, rows)
}

fn queue_table(messages: &[QueuedInfo]) -> String {
    let rows = messages.iter().map(|m| {
        [
            m.position.to_string(),
            or_empty(m.topic.as_deref()),
            m.qos.to_string(),
            number(m.bytes),
            or_empty(m.sent.map(|sent| if sent { "yes" } else { "no" })),
            number(m.age_s),
            number(m.packet_id),
        ]
    });
    out::listing(["POSITION", "TOPIC", "QOS", "BYTES", "SENT", "AGE (S)", "PACKET ID"], rows)
}

/// All drops, and the newest other events. Empty if there are none.
fn event_table(events: &[ClientEventInfo], now_ms: u64) -> String {
    if events.is_empty() {
        return String::new();
    }
    let shown = events
        .iter()
        .enumerate()
        .filter(|(at, e)| *at < EVENTS_SHOWN_MAX || e.event == "dropped" || e.count.is_some());
    let rows = shown.map(|(_, e)| {
        let age_s = now_ms.saturating_sub(e.at_ms) / 1_000;
        let times =
            e.count.filter(|count| *count > 1).map(|count| format!(" ({count} times)")).unwrap_or_default();
        [age_s.to_string(), e.node.clone(), e.event.clone(), e.text.clone() + &times]
    });
    out::table(["AGE (S)", "NODE", "EVENT", "DETAILS"], rows)
}

fn describe(client: &ClientInfo) -> String {
    let connection = &client.connection;
    let expiry = match client.expiry_s {
        u32::MAX => "never".to_owned(),
        seconds => format!("{seconds} s"),
    };
    let seconds = |seconds: Option<u64>| seconds.map_or_else(String::new, |seconds| format!("{seconds} s"));
    let in_flight = connection.in_flight.zip(connection.window);
    let traffic = |messages: Option<u64>, bytes: Option<u64>| {
        messages
            .zip(bytes)
            .map_or_else(String::new, |(messages, bytes)| format!("{messages} ({bytes} bytes)"))
    };
    let rows = [
        ("client", client.id.clone()),
        ("state", if client.connected { "connected" } else { "offline" }.to_owned()),
        ("node", or_empty(client.node.as_deref())),
        ("address", or_empty(connection.address.as_deref())),
        ("user", or_empty(connection.username.as_deref())),
        ("device", or_empty(connection.device.as_deref())),
        ("protocol", or_empty(connection.protocol.as_deref())),
        ("listener", or_empty(connection.listener.as_deref())),
        ("connected for", seconds(connection.connected_for_s)),
        ("keep-alive", seconds(connection.keep_alive_s.map(u64::from))),
        ("clean start", or_empty(connection.clean_start.map(|clean| if clean { "yes" } else { "no" }))),
        ("session", if client.persistent { "persistent" } else { "clean" }.to_owned()),
        ("expiry", expiry),
        ("expires in", seconds(client.expires_in_s)),
        ("incarnation", client.incarnation.to_string()),
        ("subscriptions", client.subscriptions.to_string()),
        ("queued", format!("{} ({} bytes)", client.queued, client.queued_bytes)),
        ("dropped", client.dropped.to_string()),
        ("in flight", in_flight.map_or_else(String::new, |(now, most)| format!("{now} of {most}"))),
        ("unsent bytes", number(connection.unsent_bytes)),
        ("messages in", traffic(connection.messages_received, connection.bytes_received)),
        ("messages out", traffic(connection.messages_sent, connection.bytes_sent)),
    ];
    let throttled = connection.throttled.as_ref().map(|throttled| {
        ("throttled", format!("waiting {} ms for {}", throttled.for_ms, throttled.resource))
    });
    let withheld = (client.withheld > 0)
        .then(|| ("withheld", format!("{} of the queued messages, denied by the ACL", client.withheld)));
    rows.iter()
        .chain(&withheld)
        .chain(&throttled)
        .map(|(name, value)| format!("{name:<14} {}\n", out::printable(value)))
        .collect()
}
