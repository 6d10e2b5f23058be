//! Applies the reports of usage that the state cannot derive.

use crate::backlog::feeds::Feeds;
use crate::context::Context;
use crate::routing::Routing;
use crate::sessions::Sessions;
use crate::{Cluster, Outcome, SessionsView, UsageReport};

pub(crate) struct UsageHandler<'a> {
    pub cluster: &'a mut Cluster,
    pub routing: &'a mut Routing,
    pub sessions: &'a mut Sessions,
    pub feeds: &'a Feeds,
    pub cx: &'a Context,
}

impl UsageHandler<'_> {
    /// `Command::Usage`.
    pub(crate) fn apply(&mut self, report: &UsageReport) -> Outcome {
        match report {
            UsageReport::CleanSubscriptions { client, incarnation, count } => {
                let view = SessionsView { cluster: self.cluster, sessions: self.sessions, feeds: self.feeds };
                if view.reported_subscriptions(client, *incarnation).is_none() {
                    return Outcome::Stale;
                }
                self.sessions.set_clean_subscriptions(client, *count);
            }
            UsageReport::Backlogs { version, corrections } => {
                return self.routing.usage.correct(*version, corrections);
            }
            UsageReport::PublishRates(rates) => self.cluster.set_publish_rates(self.cx.origin, rates),
        }
        Outcome::Ok
    }
}
