//! What it costs `apply` to connect, disconnect or end a session, in the unit of [fan-out](crate::PublishMatch::fan_out).
//! Proposers pace their commands by it; `apply` never reads it.

use super::routing::RoutingView;
use crate::Claim;
use crate::limits::{ENTRIES_PER_DELIVERY, GROUP_FAN_OUT, deferred_fan_out};
use crate::routing::shared::group::Group;
use crate::sessions::Claimed;
use crate::sessions::logins::user_of;
use crate::sessions::presence::Presence;
use crate::sessions::session::Session;

impl RoutingView<'_> {
    pub(crate) fn release_fan_out(self, client: &str, clean_fan_out: impl Fn(&str) -> usize) -> usize {
        let Some(claimed) = self.sessions.get(client) else { return 0 };
        let user = user_of(self.sessions.logins().all(), client);
        let of_presence = claimed.owner().map_or(0, |_| self.presence_fan_out(client, user, &clean_fan_out));
        self.claim_fan_out(claimed, &clean_fan_out) + of_presence
    }

    pub(crate) fn log_in_fan_out(self, claim: &Claim, clean_fan_out: impl Fn(&str) -> usize) -> usize {
        let displaced =
            self.sessions.displaced(claim).map(|claimed| self.claim_fan_out(claimed, &clean_fan_out));
        let user = claim.user().map(AsRef::as_ref);
        displaced.sum::<usize>() + self.presence_fan_out(&claim.client, user, &clean_fan_out)
    }

    fn presence_fan_out(
        self,
        client: &str,
        user: Option<&str>,
        clean_fan_out: &dyn Fn(&str) -> usize,
    ) -> usize {
        let presence = Presence { cluster: self.cluster, routing: self.routing, sessions: self.sessions };
        presence.topics(client, user).map(|topic| self.fan_out(&topic) + clean_fan_out(&topic)).sum()
    }

    /// Each subscription opens or closes a cursor, and the will may be published.
    fn claim_fan_out(self, claimed: &Claimed, clean_fan_out: &dyn Fn(&str) -> usize) -> usize {
        let of_will = claimed.will().map_or(0, |will| {
            let topic = will.message.topic();
            deferred_fan_out(self.fan_out(topic), clean_fan_out(topic), will.message.size_bytes())
        });
        claimed.session().map_or(0, |session| session.subs.len() + self.requeue_fan_out(session)) + of_will
    }

    /// A session's deliveries enter or leave its window, and those of shared subscriptions go to other members.
    fn requeue_fan_out(self, session: &Session) -> usize {
        let queued = session.queue.len();
        let groups = session.shared_filters().take(queued).filter_map(|full| self.routing.index.group(full));
        match groups.map(Group::fan_out).sum::<usize>() {
            0 => queued / ENTRIES_PER_DELIVERY,
            of_groups => of_groups + queued * GROUP_FAN_OUT,
        }
    }
}
