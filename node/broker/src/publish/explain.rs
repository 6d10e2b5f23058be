//! Explains in traces whether a publish is allowed, and who gets it. The decisions are made a second time for this, so
//! that it costs nothing while nothing is traced.

use auth::Ask;
use mqtt::{Publication, QoS, topic};
use session::{Conn, Event};
use state::Recipients;

use super::Publisher;
use crate::topics::final_topic;

/// Persistent sessions that are examined for one message.
const SESSIONS_MAX: usize = 1_000;
/// Names in one line.
const NAMES_MAX: usize = 10;

impl Publisher {
    /// Reports whether a received PUBLISH is allowed, and who gets it.
    pub(crate) fn explain(&self, conn: &Conn, publication: &Publication<'_>) {
        let Publication { qos, retain, .. } = *publication;
        let delay = topic::delayed(publication.topic);
        let topic = final_topic(publication.topic);
        if let Err(why) = self.delayed.check(publication.topic) {
            return conn
                .trace(|| Event { topic: Some(topic), ..Event::here("denied").saying(why.to_string()) });
        }
        let denied = self.acl.publish_denial(conn, publication.topic, qos, retain);
        conn.trace(|| self.acl.decision_event(conn, denied.unwrap_or(Ask::Publish { topic, qos, retain })));
        if denied.is_some() {
            return;
        }
        if let Some(Ok(delay)) = delay {
            let wait = format!("will be published in {} s if the ACL still allows it", delay.seconds);
            return conn.trace(|| Event { topic: Some(topic), ..Event::here("delayed").saying(wait) });
        }
        let found = self.node.state().routing().recipients(topic, conn.client(), qos, SESSIONS_MAX);
        let about = Event { topic: Some(topic), qos: Some(qos), ..Event::default() };
        conn.trace(|| Event { what: "matched", ..about.clone() }.saying(self.describe(&found)));
        for session in &found.sessions {
            let detail = match (session.qos, session.connected) {
                (QoS::AtMostOnce, true) => continue,
                (QoS::AtMostOnce, false) => "not queued: QoS 0, and the client is not connected".to_owned(),
                _ => format!("behind {} messages; {} dropped so far", session.queued, session.dropped),
            };
            let what = if session.qos == QoS::AtMostOnce { "dropped" } else { "queued" };
            conn.trace(|| Event {
                client: Some(&session.client),
                qos: Some(session.qos),
                what,
                ..about.clone().saying(detail)
            });
        }
    }

    fn describe(&self, found: &Recipients) -> String {
        let state = self.node.state();
        let name =
            |node: &u64| state.cluster().node(*node).map_or_else(|| format!("{node:016x}"), |n| n.info.name);
        let mut nodes: Vec<String> = found.nodes.iter().map(name).collect();
        nodes.sort_unstable();
        let groups = [
            ("the sessions of", listed(found.sessions.iter().map(|session| format!("{:?}", session.client)))),
            ("clean-session subscribers on", listed(nodes.into_iter())),
            ("the shared subscriptions", listed(found.shared.iter().map(|full| format!("{full:?}")))),
            ("stored in", listed(found.sinks.iter().map(|sink| format!("{:?}", sink.label())))),
        ];
        let groups: Vec<String> = groups
            .iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(of, names)| format!("{of} {names}"))
            .collect();
        if groups.is_empty() { "no matching subscribers".to_owned() } else { groups.join(", ") }
    }
}

fn listed(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().saturating_sub(NAMES_MAX);
    let names = names.take(NAMES_MAX).collect::<Vec<_>>().join(", ");
    if more > 0 { format!("{names} and {more} more") } else { names }
}
