//! Publishes the rows of a bridge's inbound flow. A refusal [holds](super::holds) only its scopes, as it does at the center.

use std::collections::BTreeSet;

use connectors::{Item, Outcome, Position, Report, Scope};
use futures::future::{FutureExt as _, join_all, ready};
use util::env;

use crate::flow::Flow;
use crate::publish::THROTTLED_BATCH_MAX;
use crate::runs::Runs;
use crate::{NotPublished, Publish, Republish};

pub(super) struct Downlink<'a> {
    pub republish: &'a Republish,
    pub cluster: &'a dyn Publish,
    pub flow: &'a Flow,
}

impl Downlink<'_> {
    /// `held`: the scopes that new rows must not enter.
    pub async fn deliver(&self, items: &[Item], mut held: BTreeSet<Scope>) -> Report {
        let began = env::now();
        let mut runs = Runs::new(items, self.cluster.clock_ms());
        let mut pending = Vec::new();
        for item in items {
            if let Some(tenant) = &self.republish.tenant {
                if env::now() > began + THROTTLED_BATCH_MAX {
                    break;
                }
                self.cluster.throttle(tenant.name()).await;
            }
            let message = match self.republish.expiring_message(self.cluster, self.flow, item) {
                Ok(message) => message,
                Err(why) => {
                    pending.push(ready(Outcome::Rejected(why)).boxed());
                    continue;
                }
            };
            let scopes = if held.is_empty() || item.is_held {
                Box::default()
            } else {
                self.cluster.order_scopes(&message)
            };
            if scopes.iter().any(|scope| held.contains(scope)) {
                held.extend(&scopes);
                pending.push(ready(Outcome::Held { why: String::new(), cause: 0, scopes }).boxed());
                continue;
            }
            let link_position = item.is_sequenced.then(|| Position::solitary(&item.id));
            let published = self.flow.publish_once(
                self.cluster,
                message.clone(),
                runs.append(&item.key, None),
                link_position,
            );
            let outcome = published.map(move |result| match result {
                Ok(()) => Outcome::Delivered,
                Err(NotPublished::Never(why)) => Outcome::Rejected(why),
                Err(NotPublished::Later(why) | NotPublished::TenantFull(why)) => Outcome::Held {
                    why: format!("this cluster refused a message to {}: {why}; that topic waits", item.topic),
                    cause: 0,
                    scopes: self.cluster.order_scopes(&message),
                },
            });
            pending.push(outcome.boxed());
        }
        let mut outcomes = join_all(pending).await;
        // The rest of a run is refused only because of its first refusal.
        let refused = outcomes
            .iter_mut()
            .skip_while(|outcome| !matches!(outcome, Outcome::Held { why, .. } if !why.is_empty()));
        for outcome in refused.skip(1).filter(|outcome| matches!(outcome, Outcome::Held { .. })) {
            *outcome = Outcome::Pending;
        }
        Report { outcomes, ..Report::default() }
    }
}
