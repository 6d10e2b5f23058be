//! Members of shared subscriptions that are assigned no messages, because their node has found the ACL to deny them.
//!
//! A suspended member still keeps its group durable, so the group's messages wait as they would for an offline one.

use super::shared::Dispatcher;
use super::subscribe::SubscriptionHandler;
use crate::{Incarnation, Outcome};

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
        let filter = filter.clone();
        let mut sub = *sub;
        sub.options.flags.set_suspended(suspend);
        self.routing.link(&filter, key, sub, session.owner, session.is_parked);
        self.sessions.update(client, |session| session.subs.insert(filter, sub));
        Dispatcher::new(self.cluster, self.routing, self.sessions, self.queues, self.cx).hand_out_to(client);
        Outcome::Ok
    }
}
