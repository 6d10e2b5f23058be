//! What it costs `apply` to connect, disconnect or end a session, in the unit of [fan-out](crate::PublishMatch::fan_out).
//! Proposers pace their commands by it; `apply` never reads it.

use super::routing::RoutingView;
use crate::Claim;
use crate::sessions::Claimed;

impl RoutingView<'_> {
    pub(crate) fn release_fan_out(self, client: &str, clean_fan_out: impl Fn(&str) -> usize) -> usize {
        self.sessions.get(client).map_or(0, |claimed| self.claim_fan_out(claimed, &clean_fan_out))
    }

    pub(crate) fn log_in_fan_out(self, claim: &Claim, clean_fan_out: impl Fn(&str) -> usize) -> usize {
        self.sessions.displaced(claim).map(|claimed| self.claim_fan_out(claimed, &clean_fan_out)).sum()
    }

    /// Each subscription opens or closes a cursor, and the will may be published.
    fn claim_fan_out(self, claimed: &Claimed, clean_fan_out: &dyn Fn(&str) -> usize) -> usize {
        let of_will = claimed.will().map_or(0, |will| {
            let topic = &*will.message.topic;
            self.fan_out(topic) + clean_fan_out(topic)
        });
        claimed.session().map_or(0, |session| session.subs.len()) + of_will
    }
}
