//! Tracks the retained reports on `bridges/NAME`, which are all that identifies a site without a link.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::Broker;
use mqtt::Message;
use mqtt::tenant::{PREFIX, split_name};
use state::SessionsView;

use crate::sites::SiteReport;

/// Retained topics that are examined per namespace. An application may have its own under `bridges/`.
const TOPICS_MAX: usize = 10_000;
const REPORT_BYTES_MAX: usize = 4_096;
/// A user's clients that are searched for a site's sessions. A whole fleet may share one user.
const USER_CLIENTS_MAX: usize = 64;
/// The connection of a dead site has exceeded its keep-alive by then.
const HALF_OPEN_TIMEOUT_MS: u64 = 100_000;

/// The global topic of a site's report.
pub fn topic(site: &str) -> String {
    match split_name(site) {
        Some((tenant, name)) => format!("{PREFIX}{tenant}/bridges/{name}"),
        None => format!("bridges/{site}"),
    }
}

pub struct TrackedReport {
    pub content: SiteReport,
    pub publisher: Arc<str>,
    /// The publisher's user, which the state forgets when a clean session ends.
    pub user: Option<Arc<str>>,
    /// When this node noticed the report, on the replicated clock. `None`: it predates the first scan.
    pub arrived_ms: Option<u64>,
    rival: Option<Rival>,
}

/// A connected client of another cluster, whose report was overwritten.
struct Rival {
    client: Arc<str>,
    /// From this time on, it is known to be alive, and not the half-open connection of a replaced box.
    confirmed_ms: u64,
}

impl TrackedReport {
    fn inherit(&mut self, previous: Self, now_ms: u64) {
        if self.publisher == previous.publisher {
            self.user = previous.user;
            if self.content == previous.content {
                self.arrived_ms = previous.arrived_ms;
            }
        }
        let cluster = |client| split_default_id(client).map(|(_, cluster)| cluster);
        self.rival = if cluster(&self.publisher) == cluster(&previous.publisher) {
            previous.rival
        } else {
            let has_returned = previous.rival.is_some_and(|rival| rival.client == self.publisher);
            let confirmed_ms = if has_returned { now_ms } else { now_ms + HALF_OPEN_TIMEOUT_MS };
            Some(Rival { client: previous.publisher, confirmed_ms })
        };
    }

    fn refresh(&mut self, sessions: SessionsView<'_>) {
        if let Some(login) = sessions.login(&self.publisher) {
            self.user = Some(login.user);
        } else if self.user.is_none() && sessions.client_id(&self.publisher).is_none() {
            self.user =
                self.default_session().and_then(|client| sessions.login(&client)).map(|login| login.user);
        }
        self.rival.take_if(|rival| sessions.owner(&rival.client).is_none());
    }

    pub fn has_conflict(&self, sessions: SessionsView<'_>, now_ms: u64) -> bool {
        sessions.owner(&self.publisher).is_some()
            && self.rival.as_ref().is_some_and(|rival| rival.confirmed_ms <= now_ms)
    }

    fn default_session(&self) -> Option<String> {
        split_default_id(&self.publisher).map(|(stem, cluster)| format!("{stem}-down-{cluster}"))
    }

    /// The client IDs that the site may have. A fixed ID serves both directions.
    pub fn clients(&self, sessions: SessionsView<'_>) -> Vec<Arc<str>> {
        let mut clients = vec![self.publisher.clone()];
        clients.extend(self.rival.as_ref().map(|rival| rival.client.clone()));
        let Some((stem, _)) = split_default_id(&self.publisher) else { return clients };
        clients.extend(self.default_session().map(Arc::from));
        // The session of a replaced box, or of a site's tenant, has another hash. A legacy ID has none.
        let legacy = format!("{stem}-down");
        let is_inbound =
            |id: &&str| id.rsplit_once('-').is_some_and(|(flow, hash)| flow == legacy && is_hash(hash));
        let of_user = self.user.iter().flat_map(|user| sessions.clients_of_user(user)).take(USER_CLIENTS_MAX);
        clients.extend(of_user.map(|found| found.client).filter(is_inbound).map(Arc::from));
        clients.push(legacy.into());
        clients
    }
}

/// Splits the default ID of an outbound client, `rookery-NAME-up-CLUSTER-NODE`, into `rookery-NAME` and `CLUSTER`.
fn split_default_id(client: &str) -> Option<(&str, &str)> {
    client.rmatch_indices("-up-").find_map(|(at, separator)| {
        let (cluster, _node) = client[at + separator.len()..].split_once('-')?;
        is_hash(cluster).then_some((&client[..at], cluster))
    })
}

fn is_hash(text: &str) -> bool {
    text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[derive(Default)]
pub struct Reports {
    /// The current reports, by the site's global name.
    pub by_site: BTreeMap<Arc<str>, TrackedReport>,
    /// The filters that match too many topics.
    pub truncated: Vec<String>,
    has_scanned: bool,
}

impl Reports {
    pub fn scan(&mut self, broker: &Broker, now_ms: u64) {
        let mut previous = std::mem::take(self);
        self.has_scanned = true;
        let arrived_ms = previous.has_scanned.then_some(now_ms);
        let tenants = broker.state().settings().tenants(None, usize::MAX);
        let namespaces = tenants.iter().map(|(tenant, _)| format!("{PREFIX}{tenant}/"));
        for namespace in namespaces.chain([String::new()]) {
            for message in self.retained(broker, format!("{namespace}bridges/+")) {
                let Some((name, content)) = parse(&message) else { continue };
                let site: Arc<str> = format!("{namespace}{name}").into();
                let publisher = message.publisher().into();
                let mut report = TrackedReport { content, publisher, user: None, arrived_ms, rival: None };
                if let Some(previous) = previous.by_site.remove(&site) {
                    report.inherit(previous, now_ms);
                }
                report.refresh(broker.state().sessions());
                self.by_site.insert(site, report);
            }
        }
    }

    fn retained(&mut self, broker: &Broker, filter: String) -> Vec<Arc<Message>> {
        let mut messages = Vec::new();
        let mut next = Some(Box::<str>::default());
        // Each step visits a bounded number of topics, which need not match.
        for _ in 0..=2 * TOPICS_MAX / state::limits::REPLAY_VISITS_MAX {
            let Some(from) = &next else { break };
            next = broker.state().retained().list(&filter, from, |message| {
                let has_room = messages.len() < TOPICS_MAX;
                if has_room {
                    messages.push(message.clone());
                }
                has_room
            });
        }
        if next.is_some() {
            self.truncated.push(filter);
        }
        messages
    }
}

/// The site's local name and its report. `None`: the message is not from a site.
fn parse(message: &Message) -> Option<(&str, SiteReport)> {
    let (_, name) = message.topic().rsplit_once('/')?;
    let publisher = message.publisher();
    let payload = message.payload();
    // Forgetting a site ends its publisher's session, so that must be a client of the same tenant.
    let is_from_client = !publisher.is_empty()
        && !publisher.starts_with(broker::CONSUMER_PREFIX)
        && split_name(publisher).map(|(tenant, _)| tenant) == mqtt::tenant::of_topic(message.topic());
    if !is_from_client || flows::check_name(name).is_err() || payload.len() > REPORT_BYTES_MAX {
        return None;
    }
    Some((name, serde_json::from_slice(payload).ok()?))
}
