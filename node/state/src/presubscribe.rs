//! Subscriptions that the server makes for clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use mqtt::SubOptions;

use super::machine::State;
use super::session::Session;
use super::sessions::Claimed;
use super::{Effect, Outcome, Subscription, Unchanged};

/// Who made a subscription.
///
/// Stored subscriptions have no field for it, and their format stays as it is. Retain Handling needs two bits of its
/// byte; this is in those above.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Maker {
    /// The client, by SUBSCRIBE.
    #[default]
    Client,
    /// The server, when the client connected.
    Connect,
    /// The server, because the client's user is a member of a group.
    Group,
    /// An operator. It stays like one that the client made.
    Operator,
}

/// The bits of Retain Handling.
const HANDLING: u8 = 0b11;
const MAKER_SHIFT: u32 = 4;

impl Maker {
    pub fn of(options: SubOptions) -> Self {
        match options.retain_handling >> MAKER_SHIFT {
            1 => Self::Connect,
            2 => Self::Group,
            3 => Self::Operator,
            _ => Self::Client,
        }
    }

    /// The options, with their maker.
    #[must_use]
    pub fn sign(self, options: SubOptions) -> SubOptions {
        let maker = match self {
            Self::Client => 0,
            Self::Connect => 1,
            Self::Group => 2,
            Self::Operator => 3,
        };
        SubOptions { retain_handling: retain_handling(options) | maker << MAKER_SHIFT, ..options }
    }

    /// As the HTTP API calls it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Connect => "connect",
            Self::Group => "group",
            Self::Operator => "api",
        }
    }

    /// Whether the subscription ends at the next CONNECT unless the server makes it again.
    pub fn is_renewed(self) -> bool {
        matches!(self, Self::Connect | Self::Group)
    }
}

/// The Retain Handling of a stored subscription.
pub fn retain_handling(options: SubOptions) -> u8 {
    options.retain_handling & HANDLING
}

impl State {
    /// `Command::SubscribeClient`. The owner of a clean session does it; see [`Effect::Presubscribe`].
    pub(super) fn subscribe_client(
        &mut self,
        client: &Arc<str>,
        subscriptions: &[Subscription],
        expiry_s: Option<u32>,
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        self.sweep(client, effects);
        let expiry_s = expiry_s.filter(|expiry_s| *expiry_s > 0);
        match (self.sessions.get(client), expiry_s) {
            (None, None) => return Outcome::Unchanged(Unchanged::NotFound),
            (None, Some(expiry_s)) => {
                let mut session = Session::prepared();
                session.expiry_s = expiry_s;
                session.disown(self.session_clock_ms());
                self.sessions.insert(Arc::clone(client), Claimed::Persistent(Arc::new(session)));
            }
            (Some(Claimed::Clean(_)), _) => {
                self.tell_owner(client, subscriptions.to_vec(), Vec::new(), effects);
                return Outcome::Ok;
            }
            (Some(Claimed::Persistent(session)), Some(expiry_s)) if session.is_prepared() => {
                let clock_ms = self.session_clock_ms();
                self.sessions.update(client, |session| {
                    session.expiry_s = expiry_s;
                    session.disown(clock_ms);
                });
            }
            (Some(Claimed::Persistent(_)), _) => {}
        }
        match self.sessions.key(client).map(Arc::clone) {
            Some(key) => Outcome::Subscribed { added: self.add_subscriptions(&key, subscriptions, effects) },
            None => Outcome::Stale,
        }
    }

    /// `Command::UnsubscribeClient`.
    pub(super) fn unsubscribe_client(
        &mut self,
        client: &str,
        filters: &[Box<str>],
        effects: &mut Vec<Effect>,
    ) -> Outcome {
        self.sweep(client, effects);
        match self.sessions.get(client) {
            None => Outcome::Unchanged(Unchanged::NotFound),
            Some(Claimed::Clean(_)) => {
                self.tell_owner(client, Vec::new(), filters.to_vec(), effects);
                Outcome::Ok
            }
            Some(Claimed::Persistent(_)) => {
                Outcome::Unsubscribed { existed: self.remove_subscriptions(client, filters, effects) }
            }
        }
    }

    /// Has the owner of a clean session change its subscriptions.
    fn tell_owner(
        &self,
        client: &str,
        add: Vec<Subscription>,
        remove: Vec<Box<str>>,
        effects: &mut Vec<Effect>,
    ) {
        if let Some((node, epoch, incarnation)) = self.owner(client)
            && let Some(client) = self.sessions.key(client).cloned()
        {
            effects.push(Effect::Presubscribe { client, node, epoch, incarnation, add, remove });
        }
    }

    /// What a persistent session lacks of the subscriptions that the server wants it to have, and the filters of those
    /// that it no longer wants. Of what there is, only what such `makers` made is changed.
    pub fn subscriptions_due(
        &self,
        client: &str,
        wanted: Vec<Subscription>,
        makers: impl Fn(Maker) -> bool,
    ) -> (Vec<Subscription>, Vec<Box<str>>) {
        let Some(session) = self.sessions.session(client) else { return (wanted, Vec::new()) };
        let made = session.subs.iter().filter(|(_, sub)| makers(Maker::of(sub.options)));
        // Groups can make thousands for each of very many clients.
        let filters: BTreeSet<&str> = wanted.iter().map(|wanted| &*wanted.filter).collect();
        let unwanted = made.filter(|(filter, _)| !filters.contains(&***filter));
        let unwanted = unwanted.map(|(filter, _)| filter.clone()).collect();
        let lacks = |wanted: &Subscription| match session.subs.get(&wanted.filter) {
            Some(sub) => makers(Maker::of(sub.options)) && sub.options != wanted.options,
            None => true,
        };
        (wanted.into_iter().filter(lacks).collect(), unwanted)
    }
}
