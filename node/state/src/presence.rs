//! Presence: messages about clients and users that come and go.
//!
//! `apply` publishes them as it publishes wills. So all subscribers get them in the order of the log, and a client whose
//! node has died is reported like any other. If nobody listens, that costs a look into the index.

use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use mqtt::topic::{MAX_TOPIC_BYTES, as_level, has_wildcard, name_of_level};
use mqtt::{Message, QoS};

use super::machine::State;
use super::nodes::EpochId;
use super::{Effect, Gone, Incarnation, LOGINS_LEVEL, Login};

/// Client ids of sessions that nodes read themselves. No client can have them, and nobody is told of them.
pub const CONSUMER_PREFIX: &str = "$flow/";

/// What all topics of presence begin with.
pub const PRESENCE: &str = "$presence/";
const CLIENTS: &str = "$presence/clients/";
const USERS: &str = "$presence/users/";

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
pub(super) struct UserPresence {
    user: Arc<str>,
    devices: Option<Vec<Box<str>>>,
}

impl UserPresence {
    pub(super) fn is_of(&self, user: &str) -> bool {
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

impl State {
    /// Whether messages about presence are published even without subscribers, because a program in this node wants
    /// them. Not replicated: a message that nobody gets changes nothing.
    pub fn set_presence_tapped(&mut self, is_tapped: bool) {
        self.is_presence_tapped = is_tapped;
    }

    /// Nodes of older releases publish none, and must agree with this one.
    fn tells_presence(&self) -> bool {
        self.feature_level >= LOGINS_LEVEL
    }

    /// A long name can give a topic that no packet can have.
    fn is_heard(&self, topic: &str) -> bool {
        topic.len() <= MAX_TOPIC_BYTES
            && (self.is_presence_tapped
                || !self.routes.of_topic(topic).is_empty()
                || !self.index.search(topic).is_empty())
    }

    /// The client has a connection now, under the newest incarnation.
    pub(super) fn tell_connected(
        &mut self,
        client: &str,
        login: &Login,
        owner: EpochId,
        effects: &mut Vec<Effect>,
    ) {
        let topic = client_topic(client);
        if !self.tells_presence() || !self.is_heard(&topic) {
            return;
        }
        let event = Event {
            connected: true,
            client,
            login: Some(login),
            node: self.nodes.name(owner),
            reason: None,
            incarnation: self.last_incarnation,
            at_ms: Some(login.at_ms),
        };
        let message = message(topic, event.json());
        self.publish(&message, effects);
    }

    /// The client is about to lose its owner. `at_clock_ms`: when its connection ended, by the replicated clock.
    pub(super) fn tell_gone(&mut self, client: &str, why: Gone, at_clock_ms: u64, effects: &mut Vec<Effect>) {
        let claimed = self.sessions.get(client).filter(|_| self.tells_presence());
        let Some((owner, incarnation)) = claimed.and_then(|c| Some((c.owner()?, c.incarnation()))) else {
            return;
        };
        // What is told of users needs a number that is higher each time.
        self.last_incarnation += 1;
        let topic = client_topic(client);
        if client.starts_with(CONSUMER_PREFIX) || !self.is_heard(&topic) {
            return;
        }
        let login = self.sessions.logins().get(client);
        let event = Event {
            connected: false,
            client,
            login: login.as_ref(),
            node: self.nodes.name(owner),
            reason: Some(why),
            incarnation,
            at_ms: Some(at_clock_ms.saturating_add(self.date_ahead_ms)),
        };
        let message = message(topic, event.json());
        self.publish(&message, effects);
    }

    /// The presence of a client's user before a change, if anybody wants to know.
    pub(super) fn user_presence_of(&self, client: &str) -> Option<UserPresence> {
        if !self.tells_presence() {
            return None;
        }
        self.user_presence(&self.sessions.logins().get(client)?.user)
    }

    pub(super) fn user_presence(&self, user: &Arc<str>) -> Option<UserPresence> {
        let is_told = self.tells_presence() && !user.is_empty() && self.is_heard(&user_topic(user));
        is_told.then(|| UserPresence { user: Arc::clone(user), devices: self.devices_of(user) })
    }

    fn devices_of(&self, user: &str) -> Option<Vec<Box<str>>> {
        Some(self.online_devices(user)?.into_iter().map(Box::from).collect())
    }

    /// Tells what has changed since `before`.
    pub(super) fn tell_users(
        &mut self,
        before: impl IntoIterator<Item = UserPresence>,
        effects: &mut Vec<Effect>,
    ) {
        for UserPresence { user, devices } in before {
            let now = self.devices_of(&user);
            if now != devices {
                let at_ms = Some(self.clock_ms.saturating_add(self.date_ahead_ms));
                let json = user_json(&user, now.as_deref(), self.last_incarnation, at_ms);
                let message = message(user_topic(&user), json);
                self.publish(&message, effects);
            }
        }
    }

    /// What a subscription to a topic of presence gets first; `None`: it is none, or has wildcards.
    pub(super) fn present(&self, filter: &str) -> Option<Arc<Message>> {
        if !filter.starts_with(PRESENCE) || has_wildcard(filter) || !self.tells_presence() {
            return None;
        }
        if let Some(user) = filter.strip_prefix(USERS) {
            let user = name_of_level(user)?;
            let devices = self.devices_of(&user);
            return Some(message(
                filter.to_owned(),
                user_json(&user, devices.as_deref(), self.last_incarnation, None),
            ));
        }
        let client = name_of_level(filter.strip_prefix(CLIENTS)?)?;
        let claimed = self.sessions.get(&client).filter(|_| !client.starts_with(CONSUMER_PREFIX));
        let owner = claimed.and_then(|claimed| claimed.owner());
        let login = self.sessions.logins().get(&client);
        let event = Event {
            connected: owner.is_some(),
            client: &client,
            login: login.as_ref(),
            node: owner.and_then(|owner| self.nodes.name(owner)),
            reason: None,
            // Of a client that nobody knows, nothing older can follow.
            incarnation: claimed.map_or(self.last_incarnation, |claimed| claimed.incarnation()),
            at_ms: login.as_ref().filter(|_| owner.is_some()).map(|login| login.at_ms),
        };
        Some(message(filter.to_owned(), event.json()))
    }
}

fn client_topic(client: &str) -> String {
    format!("{CLIENTS}{}", as_level(client))
}

fn user_topic(user: &str) -> String {
    format!("{USERS}{}", as_level(user))
}

fn message(topic: String, payload: String) -> Arc<Message> {
    Arc::new(Message {
        topic: topic.into(),
        payload: payload.into_bytes().into(),
        properties: Box::default(),
        qos: QoS::AtLeastOnce,
        retain: false,
        expires_at_ms: 0,
        publisher: Box::default(),
    })
}

// The bytes below become part of queues. All nodes must write the same, also those of later releases: change them only
// behind a feature level. So they depend on no library's idea of JSON or of addresses.

impl Event<'_> {
    fn json(&self) -> String {
        let login = self.login;
        let mut json = String::with_capacity(256);
        json.push_str(if self.connected { r#"{"event":"connected""# } else { r#"{"event":"disconnected""# });
        field(&mut json, "clientid", Some(self.client));
        field(&mut json, "username", login.and_then(|login| filled(&login.user)));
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
