//! Members of shared subscriptions that are assigned no messages, because their node has found the ACL to deny them.
//!
//! A suspended member still keeps its group durable, so the group's messages wait as they would for an offline one.

use mqtt::SubOptions;

use super::view::SessionsView;
use crate::apply::shared::Dispatcher;
use crate::apply::subscribe::SubscriptionHandler;
use crate::routing::subscribers::Sub;
use crate::{Incarnation, Outcome, Subscription};

/// A spare bit in the byte of Retain Handling, like those of [`Maker`](crate::Maker).
const SUSPENDED: u8 = 0b1000_0000;

/// Marks the subscription of a suspended member. A new SUBSCRIBE replaces the options, and so reinstates it.
pub struct Suspended;

impl Suspended {
    #[inline]
    pub fn is_set(options: SubOptions) -> bool {
        options.retain_handling & SUSPENDED != 0
    }

    fn set(options: SubOptions, suspend: bool) -> SubOptions {
        let bit = if suspend { SUSPENDED } else { 0 };
        SubOptions { retain_handling: (options.retain_handling & !SUSPENDED) | bit, ..options }
    }
}

impl SubscriptionHandler<'_> {
    /// `Command::SuspendMember`. It never recreates a subscription that was removed since it was proposed.
    pub(crate) fn suspend_member(
        &mut self,
        client: &str,
        incarnation: Incarnation,
        filter: &str,
        suspend: bool,
    ) -> Outcome {
        let (Some(key), Some(session)) =
            (self.sessions.key(client), self.sessions.current(client, incarnation))
        else {
            return Outcome::Stale;
        };
        let member =
            session.subs.get_key_value(filter).filter(|_| mqtt::topic::parse_share(filter).is_some());
        let Some((filter, sub)) = member else { return Outcome::Ok };
        let (filter, sub) = (filter.clone(), Sub { options: Suspended::set(sub.options, suspend), ..*sub });
        self.routing.link(&filter, key, sub, session.owner, session.is_parked);
        self.sessions.update(client, |session| session.subs.insert(filter, sub));
        Dispatcher::new(self.cluster, self.routing, self.sessions, self.queues, self.cx).hand_out_to(client);
        Outcome::Ok
    }
}

impl SessionsView<'_> {
    /// The shared subscriptions in which a persistent session is suspended.
    pub fn suspended_subscriptions(self, client: &str) -> Vec<Subscription> {
        let Some(session) = self.sessions.session(client) else { return Vec::new() };
        let shared = session.shared_filters().filter_map(|filter| Some((filter, session.subs.get(filter)?)));
        let suspended = shared.filter(|(_, sub)| Suspended::is_set(sub.options));
        suspended.map(|(filter, sub)| sub.with_filter(filter)).collect()
    }
}
