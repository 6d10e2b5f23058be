//! Who may subscribe to a stream or a work queue. The rules for the topics of their messages decide, so none is needed for
//! `$stream` or `$queue`. Each message is checked again when it is delivered.

use auth::{Ask, Effect, Rule, Subject};
use mqtt::QoS;
use mqtt::topic::{filters_overlap, is_reserved};
use session::Conn;
use state::{QUEUE_PREFIX, READER_PREFIX, STREAM_PREFIX, StreamFilter, WORKER_PREFIX, is_source};

use super::Acl;

/// Whether something is allowed, and the rule that decides, if one does.
type Decision = (bool, Option<Rule>);

impl Acl {
    /// What the cluster's rules decide for a client that need not be connected. The state must not be locked.
    pub fn decide_for(&self, subject: &Subject<'_>, ask: Ask<'_>) -> Decision {
        let policy = self.policy();
        let decide = |ask: Ask<'_>| match policy.rules.deciding(subject, ask) {
            Some(rule) => (rule.effect == Effect::Allow, Some(rule.clone())),
            None => (policy.permits_unmatched(), None),
        };
        match ask {
            Ask::Publish { topic, .. } if is_reserved(topic) => (false, None),
            Ask::Subscribe { filter, qos } if is_source(filter) => {
                let is_queue = self.node.state().work_queues().named_by(filter).is_some();
                match filter.strip_prefix(QUEUE_PREFIX).filter(|_| !is_queue) {
                    Some(shared) => decide(Ask::Subscribe { filter: shared, qos }),
                    None => self.decide_source(filter, qos, decide),
                }
            }
            _ => decide(ask),
        }
    }

    /// The state must not be locked.
    pub(super) fn decide_source_of(&self, conn: &Conn, client_id: &str, whole: &str, qos: QoS) -> Decision {
        self.decide_source(whole, qos, |ask| {
            self.evaluate(conn, client_id, ask, |allowed, rule| (allowed, rule.cloned()))
        })
    }

    fn decide_source(&self, whole: &str, qos: QoS, decide: impl Fn(Ask<'_>) -> Decision) -> Decision {
        // Only a rule that names the prefix counts: a catch-all is about ordinary topics.
        let barred = |prefix: &str, name: &str| {
            let (allowed, rule) = decide(Ask::Subscribe { filter: &format!("{prefix}{name}"), qos });
            rule.filter(|rule| !allowed && rule.names_prefix(prefix)).map(|rule| (false, Some(rule)))
        };
        if let Some(Ok(StreamFilter { name, filter, .. })) = StreamFilter::parse(whole) {
            let config = self.node.state().streams().get(name).map(|stream| stream.config.clone());
            let by_prefix =
                barred(STREAM_PREFIX, name).or_else(|| barred(READER_PREFIX, &format!("{name}/#")));
            return by_prefix.unwrap_or_else(|| {
                let Some(config) = config else { return (true, None) };
                let shared = config
                    .filters
                    .iter()
                    .filter(|own| filter.is_none_or(|filter| filters_overlap(own, filter)));
                let of_parts = shared.map(|own| {
                    let both = [Some(&**own), filter].into_iter().flatten();
                    first_with(false, both.map(|filter| decide(Ask::SubscribePart { filter, qos })))
                });
                first_with(true, of_parts)
            });
        }
        let queue =
            self.node.state().work_queues().named_by(whole).map(|(n, q)| (n.clone(), q.config.clone()));
        let Some((name, config)) = queue else { return (true, None) };
        // Any job may go to any worker.
        let of_filters = config.filters.iter().map(|filter| decide(Ask::Subscribe { filter, qos }));
        // A rule against one form bars both, or the other would be a way around it.
        let by_prefix = barred(QUEUE_PREFIX, &name).or_else(|| barred(WORKER_PREFIX, &format!("{name}/#")));
        by_prefix.unwrap_or_else(|| first_with(false, of_filters))
    }
}

/// The first decision with this verdict, or else the last one.
fn first_with(verdict: bool, decisions: impl Iterator<Item = Decision>) -> Decision {
    let mut last = (!verdict, None);
    for decision in decisions {
        last = decision;
        if last.0 == verdict {
            break;
        }
    }
    last
}
