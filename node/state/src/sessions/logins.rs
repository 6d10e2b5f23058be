//! Who is behind the client ids, and which clients a user has.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use util::heap;

use crate::cow::{CowMap, touch};
use crate::limits::DEVICES_MAX;

/// Ends the parts of a key: MQTT allows it in no name.
const END: char = '\0';
/// Clients with a connection come first in the index.
const CONNECTED: char = 'c';
const AWAY: char = 'd';

/// Who logged in under a client id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The authenticated user; empty: none.
    pub user: Arc<str>,
    /// The kind of device, such as `phone`; empty: unknown.
    pub device: Arc<str>,
    pub address: Option<IpAddr>,
    /// The client's listener, as the configuration names it.
    pub listener: Arc<str>,
    /// When that was by the wall clock of the client's node, milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// One client of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientOfUser<'a> {
    pub client: &'a str,
    pub device: &'a str,
    /// It has a connection, or its node has died and the log does not say yet that the connection is over.
    pub connected: bool,
}

type ClientAndDevice = (Box<str>, Box<str>);

/// The log-ins of clients with a user, connected or not. Others are not here, so they cost nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Logins {
    /// By client id, encoded: there may be millions.
    all: CowMap<Box<[u8]>>,
    /// The [`key`]s of all. One search finds what a user has, also if a million clients share it.
    by_user: BTreeSet<Box<str>>,
    /// What the encoded logins and their keys allocate.
    bytes: usize,
}

fn key(user: &str, connected: bool, device: &str, client: &str) -> String {
    let state = if connected { CONNECTED } else { AWAY };
    format!("{user}{END}{state}{device}{END}{client}")
}

/// What follows the user's name in a key.
fn parse(rest: &str) -> Option<ClientOfUser<'_>> {
    let (device, client) = rest.get(1..)?.split_once(END)?;
    Some(ClientOfUser { client, device, connected: rest.starts_with(CONNECTED) })
}

impl Logins {
    pub(crate) fn all(&self) -> &CowMap<Box<[u8]>> {
        &self.all
    }

    pub(crate) fn get(&self, client: &str) -> Option<Login> {
        decode(self.all.get(client)?)
    }

    /// The user of [`Self::get`], without decoding the other fields.
    pub(crate) fn user(&self, client: &str) -> Option<&str> {
        user_of(&self.all, client)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.all.table_bytes() + heap::btree::<Box<str>>(self.by_user.len()) + self.bytes
    }

    /// Replaces what is known of the client.
    pub(crate) fn set(&mut self, client: &Arc<str>, login: &Login, connected: bool) {
        self.remove(client);
        let Login { user, device, .. } = login;
        if user.is_empty() || user.contains(END) || device.contains(END) {
            return;
        }
        if let Ok(encoded) = postcard::to_vec(login) {
            let key = key(user, connected, device, client);
            self.bytes += heap::block(key.len()) + heap::block(encoded.len());
            self.by_user.insert(key.into());
            self.all.insert(Arc::clone(client), encoded.into());
        }
        debug_assert_eq!(self.by_user.len(), self.all.len(), "each client has one key");
    }

    /// As [`Self::set`], if that leaves the client's key as it is, as most reconnects do. Returns whether it does.
    pub(crate) fn renew(&mut self, client: &str, login: &Login, connected: bool) -> bool {
        if self.user(client) != Some(&*login.user)
            || !self.by_user.contains(&*key(&login.user, connected, &login.device, client))
        {
            return false;
        }
        let (Some(stored), Ok(encoded)) = (self.all.get_mut(client), postcard::to_vec(login)) else {
            return false;
        };
        self.bytes = self.bytes - heap::block(stored.len()) + heap::block(encoded.len());
        *stored = encoded.into();
        true
    }

    pub(crate) fn set_connected(&mut self, client: &str, connected: bool) {
        let Some(Login { user, device, .. }) = self.get(client) else { return };
        if self.by_user.remove(&*key(&user, !connected, &device, client)) {
            self.by_user.insert(key(&user, connected, &device, client).into());
        }
    }

    pub(crate) fn remove(&mut self, client: &str) {
        let Some(encoded) = self.all.remove(client) else { return };
        let Some(login) = decode(&encoded) else { return };
        for connected in [true, false] {
            let key = key(&login.user, connected, &login.device, client);
            if self.by_user.remove(&*key) {
                self.bytes -= heap::block(key.len()) + heap::block(encoded.len());
            }
        }
    }

    /// The user's clients, those with a connection first.
    pub(crate) fn of(&self, user: &str) -> impl Iterator<Item = ClientOfUser<'_>> {
        self.from(user, String::new())
    }

    /// Those with a connection from a device of this kind.
    pub(crate) fn connected<'a>(&'a self, user: &str, device: &str) -> impl Iterator<Item = &'a str> {
        let first = format!("{CONNECTED}{device}{END}");
        self.keys(user, first.clone()).map_while(move |rest| rest.strip_prefix(first.as_str()))
    }

    /// Whether any client of the user has a connection.
    pub(crate) fn is_online(&self, user: &str) -> bool {
        self.of(user).next().is_some_and(|first| first.connected)
    }

    /// The kinds of devices from which the user is connected, in order; at most [`DEVICES_MAX`].
    pub(crate) fn devices(&self, user: &str) -> Vec<&str> {
        let (mut devices, mut next) = (Vec::new(), String::from(CONNECTED));
        while devices.len() < DEVICES_MAX
            && let Some(found) = self.from(user, next).next().filter(|found| found.connected)
        {
            // Behind every client with such a device.
            next = format!("{CONNECTED}{}\u{1}", found.device);
            devices.extend(Some(found.device).filter(|device| !device.is_empty()));
        }
        devices
    }

    /// Up to `max` of the user's clients with their devices from a place on, and the place to continue from; `None`:
    /// there are no more. A client that connects meanwhile may be missed.
    pub(crate) fn page(
        &self,
        user: &str,
        from: &str,
        max: usize,
    ) -> (Vec<ClientAndDevice>, Option<Box<str>>) {
        let mut keys = self.keys(user, from.to_owned());
        let page = keys.by_ref().take(max).filter_map(parse);
        let page = page.map(|found| (found.client.into(), found.device.into())).collect();
        (page, keys.next().map(Into::into))
    }

    /// Visits the user and client id of the connected clients among `max` keys from `from` on, of one `user` or of all.
    /// Returns the key to continue from; `None`: there are no more.
    pub(crate) fn visit_connected(
        &self,
        user: Option<&str>,
        from: &str,
        max: usize,
        mut visit: impl FnMut(&str, &str),
    ) -> Option<String> {
        let prefix = user.map_or_else(String::new, |user| format!("{user}{END}{CONNECTED}"));
        let range = (Bound::Included(from.max(prefix.as_str())), Bound::Unbounded);
        let keys = self.by_user.range::<str, _>(range).map(|key| -> &str { key });
        let mut keys = keys.take_while(|key| key.starts_with(prefix.as_str()));
        let batch: Vec<&str> = keys.by_ref().take(max).collect();
        touch(batch.iter().copied());
        for (user, rest) in batch.iter().filter_map(|key| key.split_once(END)) {
            if let Some(found) = parse(rest).filter(|found| found.connected) {
                visit(user, found.client);
            }
        }
        keys.next().map(str::to_owned)
    }

    fn from(&self, user: &str, first: String) -> impl Iterator<Item = ClientOfUser<'_>> {
        self.keys(user, first).filter_map(parse)
    }

    /// The user's keys from `first` on, without the name.
    fn keys(&self, user: &str, first: String) -> impl Iterator<Item = &str> {
        let name = format!("{user}{END}");
        let start = format!("{name}{first}");
        let bounds = (Bound::Included(start.as_str()), Bound::Unbounded);
        self.by_user.range::<str, _>(bounds).map_while(move |key| key.strip_prefix(name.as_str()))
    }
}

/// A client's user in [`Logins::all`]. It decodes only the first field, and does not allocate.
pub(crate) fn user_of<'a>(all: &'a CowMap<Box<[u8]>>, client: &str) -> Option<&'a str> {
    decode_user(all.get(client)?)
}

pub(super) fn decode_user(login: &[u8]) -> Option<&str> {
    postcard::take_from_bytes(login).ok().map(|(user, _)| user)
}

fn decode(login: &[u8]) -> Option<Login> {
    postcard::from_bytes(login).ok()
}
