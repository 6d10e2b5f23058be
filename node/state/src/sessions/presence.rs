//! Presence: messages about clients and users that come and go.
//!
//! `apply` publishes them as it publishes wills. So all subscribers get them in the order of the log, and a client whose
//! node has died is reported like any other. If nobody listens, that costs a look into the index.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use mqtt::topic::{MAX_TOPIC_BYTES, as_level, has_wildcard, name_of_level};
use mqtt::{Message, QoS, tenant};

use super::Sessions;
use super::logins::Login;
use crate::cluster::nodes::EpochId;
use crate::routing::Routing;
use crate::syntax::{CONSUMER_PREFIX, PRESENCE};
use crate::{Cluster, Gone, Incarnation};

const CLIENTS: &str = "clients/";
const USERS: &str = "users/";

/// What is told of a client.
struct Event<'a> {
    connected: bool,
    client: &'a str,
    login: Option<&'a Login>,
    /// The client's node.
    node: Option<&'a str>,
    reason: Option<Gone>,
    incarnation: Incarnation,
    /// `None`: the cluster does not remember when that was.
    at_ms: Option<u64>,
}

/// Whether a user is online, and from which kinds of devices.
#[derive(PartialEq, Eq)]
pub(crate) struct UserPresence {
    user: Arc<str>,
    devices: Option<Vec<Box<str>>>,
}

impl UserPresence {
    pub(crate) fn is_of(&self, user: &str) -> bool {
        *self.user == *user
    }
}

impl Gone {
    fn word(self) -> &'static str {
        match self {
            Self::Disconnect => "disconnect",
            Self::Lost => "lost",
            Self::Server => "server",
            Self::TakenOver => "taken_over",
            Self::NodeDown => "node_down",
        }
    }
}

/// Builds the messages about presence. It builds no event that has no subscriber.
pub(crate) struct Presence<'a> {
    pub cluster: &'a Cluster,
    pub routing: &'a Routing,
    pub sessions: &'a Sessions,
}

impl Presence<'_> {
    /// Nodes of older releases publish none, and must agree with this one.
    pub(crate) fn is_enabled(&self) -> bool {
        self.cluster.publishes_presence()
    }

    /// A long name can give a topic that no packet can have.
    fn is_heard(&self, topic: &str) -> bool {
        topic.len() <= MAX_TOPIC_BYTES
            && (self.sessions.is_presence_tapped
                || !self.routing.routes.of_topic(topic).is_empty()
                || !self.routing.index.search(topic).is_empty())
    }

    /// The topic of a client or a user. `kind`: [`CLIENTS`] or [`USERS`].
    fn topic(&self, kind: &str, name: &str) -> String {
        match self.cluster.settings.tenant_of(name) {
            Some((tenant, local)) => {
                format!("{PRESENCE}{}{tenant}/{kind}{}", tenant::PREFIX, as_level(local))
            }
            None => format!("{PRESENCE}{kind}{}", as_level(name)),
        }
    }

    /// The topics of the events of a client and of its user.
    pub(crate) fn topics(&self, client: &str, user: Option<&str>) -> impl Iterator<Item = String> {
        std::iter::once(self.topic(CLIENTS, client)).chain(user.map(|user| self.topic(USERS, user)))
    }

    /// The reverse of [`Self::topic`].
    fn name_in(&self, kind: &str, topic: &str) -> Option<String> {
        let rest = topic.strip_prefix(PRESENCE)?;
        let local = self.cluster.settings.tenant_of(rest).map_or(rest, |(_, local)| local);
        let prefix = &rest[..rest.len() - local.len()];
        let name = format!("{prefix}{}", name_of_level(local.strip_prefix(kind)?)?);
        // An escaped global name must not be a way around the ACL for a tenant's presence.
        (self.topic(kind, &name) == topic).then_some(name)
    }

    /// The event of a client that has a connection now, under the newest incarnation.
    pub(crate) fn connected(&self, client: &str, login: &Login, owner: EpochId) -> Option<Arc<Message>> {
        let topic = self.topic(CLIENTS, client);
        if !self.is_enabled() || !self.is_heard(&topic) {
            return None;
        }
        let event = Event {
            connected: true,
            client,
            login: Some(login),
            node: self.cluster.nodes.name(owner),
            reason: None,
            incarnation: self.sessions.last_incarnation,
            at_ms: Some(login.at_ms),
        };
        Some(message(topic, event.json(self.cluster)))
    }

    /// The event of a client whose connection ended at `at_clock_ms`, by the replicated clock.
    pub(crate) fn gone(
        &self,
        client: &str,
        owner: EpochId,
        incarnation: Incarnation,
        why: Gone,
        at_clock_ms: u64,
    ) -> Option<Arc<Message>> {
        let topic = self.topic(CLIENTS, client);
        if client.starts_with(CONSUMER_PREFIX) || !self.is_heard(&topic) {
            return None;
        }
        let login = self.sessions.logins().get(client);
        let event = Event {
            connected: false,
            client,
            login: login.as_ref(),
            node: self.cluster.nodes.name(owner),
            reason: Some(why),
            incarnation,
            at_ms: Some(at_clock_ms.saturating_add(self.cluster.clock.date_ahead_ms)),
        };
        Some(message(topic, event.json(self.cluster)))
    }

    /// The presence of a client's user before a change, if anybody wants to know.
    pub(crate) fn user_of(&self, client: &str) -> Option<UserPresence> {
        if !self.is_enabled() {
            return None;
        }
        self.user(&self.sessions.logins().get(client)?.user)
    }

    pub(crate) fn user(&self, user: &Arc<str>) -> Option<UserPresence> {
        let is_told = self.is_enabled() && !user.is_empty() && self.is_heard(&self.topic(USERS, user));
        is_told.then(|| UserPresence { user: Arc::clone(user), devices: self.devices_of(user) })
    }

    fn devices_of(&self, user: &str) -> Option<Vec<Box<str>>> {
        let logins = self.sessions.logins();
        logins.is_online(user).then(|| logins.devices(user).into_iter().map(Box::from).collect())
    }

    /// The event of a user whose presence differs from `before`.
    pub(crate) fn user_changed(&self, before: &UserPresence) -> Option<Arc<Message>> {
        let now = self.devices_of(&before.user);
        (now != before.devices).then(|| {
            let at_ms = Some(self.cluster.clock_ms().saturating_add(self.cluster.clock.date_ahead_ms));
            let user = local_name(self.cluster, &before.user);
            let json = user_json(user, now.as_deref(), self.sessions.last_incarnation, at_ms);
            message(self.topic(USERS, &before.user), json)
        })
    }

    /// What a subscription to a topic of presence gets first; `None`: it is none, or has wildcards.
    pub(crate) fn current(&self, filter: &str) -> Option<Arc<Message>> {
        if !filter.starts_with(PRESENCE) || has_wildcard(filter) || !self.is_enabled() {
            return None;
        }
        if let Some(user) = self.name_in(USERS, filter) {
            let devices = self.devices_of(&user);
            return Some(message(
                filter.to_owned(),
                user_json(
                    local_name(self.cluster, &user),
                    devices.as_deref(),
                    self.sessions.last_incarnation,
                    None,
                ),
            ));
        }
        let client = self.name_in(CLIENTS, filter)?;
        let claimed = self.sessions.get(&client).filter(|_| !client.starts_with(CONSUMER_PREFIX));
        let owner = claimed.and_then(|claimed| claimed.owner());
        let login = self.sessions.logins().get(&client);
        let event = Event {
            connected: owner.is_some(),
            client: &client,
            login: login.as_ref(),
            node: owner.and_then(|owner| self.cluster.nodes.name(owner)),
            reason: None,
            // Of a client that nobody knows, nothing older can follow.
            incarnation: claimed.map_or(self.sessions.last_incarnation, |claimed| claimed.incarnation()),
            at_ms: login.as_ref().filter(|_| owner.is_some()).map(|login| login.at_ms),
        };
        Some(message(filter.to_owned(), event.json(self.cluster)))
    }
}

/// A client ID or user name as its own tenant knows it.
fn local_name<'a>(cluster: &Cluster, global: &'a str) -> &'a str {
    cluster.settings.tenant_of(global).map_or(global, |(_, local)| local)
}

fn message(topic: String, payload: String) -> Arc<Message> {
    Arc::new(Message {
        content: mqtt::Content::new(&topic, payload.as_bytes(), &[], ""),
        qos: QoS::AtLeastOnce,
        retain: false,
        expires_at_ms: 0,
    })
}

// The bytes below become part of queues. All nodes must write the same, also those of later releases: change them only
// behind a feature level. So they depend on no library's idea of JSON or of addresses.

impl Event<'_> {
    fn json(&self, cluster: &Cluster) -> String {
        let login = self.login;
        let mut json = String::with_capacity(256);
        json.push_str(if self.connected { r#"{"event":"connected""# } else { r#"{"event":"disconnected""# });
        field(&mut json, "clientid", Some(local_name(cluster, self.client)));
        field(&mut json, "username", login.and_then(|login| filled(local_name(cluster, &login.user))));
        field(&mut json, "device", login.and_then(|login| filled(&login.device)));
        field(&mut json, "ipaddress", login.and_then(|login| login.address).map(address_text).as_deref());
        field(&mut json, "node", self.node);
        field(&mut json, "reason", self.reason.map(Gone::word));
        end(json, self.incarnation, self.at_ms)
    }
}

fn user_json(
    user: &str,
    devices: Option<&[Box<str>]>,
    incarnation: Incarnation,
    at_ms: Option<u64>,
) -> String {
    let mut json = String::from(r#"{"username":"#);
    string(&mut json, user);
    json.push_str(if devices.is_some() { r#","online":true"# } else { r#","online":false"# });
    json.push_str(r#","devices":["#);
    for (at, device) in devices.into_iter().flatten().enumerate() {
        if at > 0 {
            json.push(',');
        }
        string(&mut json, device);
    }
    json.push(']');
    end(json, incarnation, at_ms)
}

fn filled(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

fn field(json: &mut String, name: &str, value: Option<&str>) {
    // Writing to a String does not fail.
    let _ = write!(json, ",\"{name}\":");
    match value {
        Some(value) => string(json, value),
        None => json.push_str("null"),
    }
}

fn string(json: &mut String, value: &str) {
    json.push('"');
    for char in value.chars() {
        let _ = match char {
            '"' | '\\' => write!(json, "\\{char}"),
            '\0'..='\x1f' => write!(json, "\\u{:04x}", char as u32),
            _ => json.write_char(char),
        };
    }
    json.push('"');
}

fn end(mut json: String, incarnation: Incarnation, at_ms: Option<u64>) -> String {
    let _ = match at_ms {
        Some(at_ms) => write!(json, ",\"incarnation\":{incarnation},\"at_ms\":{at_ms}}}"),
        None => write!(json, ",\"incarnation\":{incarnation},\"at_ms\":null}}"),
    };
    json
}

/// As RFC 5952 wants it.
fn address_text(address: IpAddr) -> String {
    let mut text = String::new();
    let v6 = match address {
        IpAddr::V4(v4) => {
            let [a, b, c, d] = v4.octets();
            let _ = write!(text, "{a}.{b}.{c}.{d}");
            return text;
        }
        IpAddr::V6(v6) => v6.segments(),
    };
    let zeros = |from: usize| v6[from..].iter().take_while(|part| **part == 0).count();
    // The first of the longest runs of at least two.
    let run = (0..v6.len()).map(|from| (zeros(from), from)).filter(|(length, _)| *length > 1);
    let run = run.max_by_key(|(length, from)| (*length, v6.len() - from));
    let mut at = 0;
    while at < v6.len() {
        if let Some((length, _)) = run.filter(|(_, from)| *from == at) {
            text.push_str("::");
            at += length;
            continue;
        }
        if at > 0 && !text.ends_with(':') {
            text.push(':');
        }
        let _ = write!(text, "{:x}", v6[at]);
        at += 1;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_written_as_usual() {
        for text in [
            "10.0.0.7",
            "::",
            "::1",
            "1::",
            "2001:db8::7",
            "2001:db8:0:1:1:1:1:1",
            "1:0:0:2::3",
            "1::2:0:0:3:4",
            "fe80::1:2",
            "1:2:3:4:5:6:7:8",
        ] {
            let address: IpAddr = text.parse().expect(text);
            assert_eq!((address_text(address).as_str(), address.to_string().as_str()), (text, text));
        }
    }
}
