//! Who may subscribe to a stream or a work queue. The rules for the topics of their messages decide, so none is needed for
//! `$stream` or `$queue`. Each message is checked again when it is delivered.

use auth::{Ask, Rule};
use mqtt::QoS;
use mqtt::topic::filters_overlap;
use session::Conn;
use state::{QUEUE_PREFIX, STREAM_PREFIX, StreamFilter};

use super::Acl;

impl Acl {
    /// The state must not be locked.
    pub(super) fn permits_source(&self, conn: &Conn, client_id: &str, whole: &str, qos: QoS) -> bool {
        let allows = |ask| self.evaluate(conn, client_id, ask, |allowed, _| allowed);
        // Only a rule that names the prefix counts: a catch-all is about ordinary topics.
        let is_barred = |prefix: &str, name: &str| {
            let ask = Ask::Subscribe { filter: &format!("{prefix}{name}"), qos };
            let names_it = |rule: &Rule| rule.names_prefix(prefix);
            self.evaluate(conn, client_id, ask, |allowed, rule| !allowed && rule.is_some_and(names_it))
        };
        if let Some(Ok(StreamFilter { name, filter, .. })) = StreamFilter::parse(whole) {
            let config = self.node.state().streams().get(name).map(|stream| stream.config.clone());
            let may_read_part = |own: &str| {
                filter.is_none_or(|filter| filters_overlap(own, filter))
                    && [Some(own), filter].into_iter().flatten().all(|filter| {
                        self.evaluate(conn, client_id, Ask::SubscribePart { filter, qos }, |allowed, _| {
                            allowed
                        })
                    })
            };
            return !is_barred(STREAM_PREFIX, name)
                && config.is_none_or(|config| config.filters.iter().any(|own| may_read_part(own)));
        }
        let queue =
            self.node.state().work_queues().named_by(whole).map(|(n, q)| (n.clone(), q.config.clone()));
        // Any job may go to any worker.
        queue.as_ref().is_none_or(|(name, config)| {
            !is_barred(QUEUE_PREFIX, name)
                && config.filters.iter().all(|filter| allows(Ask::Subscribe { filter, qos }))
        })
    }
}
