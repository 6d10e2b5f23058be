//! Messages on `$SYS/brokers/NODE/clients/ID/connected` and `…/disconnected`, for subscribers on any node.
//! Without subscribers they only cost a lookup in the index.

use std::sync::Arc;

use cluster::peer::forward::{Frame, SendError};
use mqtt::topic::as_level;
use mqtt::{Publication, QoS};
use serde_json::{Value, json};
use session::tap::event;
use session::{Cause, Conn, Ended, WriteBatch};
use state::DropReason;
use util::env;

use crate::access::log_in::LogInPolicy;
use crate::deliver::Dispatcher;
use crate::node::LocalNode;
use crate::observe::Observers;
use crate::shared::SharedSubscriptions;

/// Reports that clients connect and disconnect: to the event log, to flows, and on `$SYS`.
pub(crate) struct ConnectionEvents {
    node: Arc<LocalNode>,
    observers: Arc<Observers>,
    log_ins: Arc<LogInPolicy>,
    dispatcher: Arc<Dispatcher>,
    shared: Arc<SharedSubscriptions>,
}

impl ConnectionEvents {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        observers: &Arc<Observers>,
        log_ins: &Arc<LogInPolicy>,
        dispatcher: &Arc<Dispatcher>,
        shared: &Arc<SharedSubscriptions>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            observers: observers.clone(),
            log_ins: log_ins.clone(),
            dispatcher: dispatcher.clone(),
            shared: shared.clone(),
        })
    }

    pub(crate) fn connected(&self, conn: &Conn) {
        self.observers.events.connections.connected(conn);
        self.observers.tap_event(event::CONNECTED, conn, || {
            json!({
                "connected_at": env::wall_ms(),
                "incarnation": conn.incarnation(),
                "proto_ver": conn.version() as u8,
                "keepalive": conn.keep_alive_s(),
                "clean_start": conn.asked_clean_start(),
                "session_present": conn.is_resumed(),
                "listener": conn.listener(),
                "device": self.device_text(conn),
            })
        });
        self.publish_on_sys(conn, "connected", |fields| fields["connected_at"] = env::wall_ms().into());
    }

    pub(crate) fn disconnected(&self, conn: &Conn, why: Ended) {
        self.observers.events.connections.ended(conn, why);
        let reason = match why {
            Ended::Disconnect { .. } => "disconnect",
            Ended::Closed(Cause::Lost) => "lost",
            Ended::Closed(Cause::TakenOver) => "taken_over",
            Ended::Closed(Cause::Server) => "server",
        };
        self.observers.tap_event(event::DISCONNECTED, conn, || {
            json!({
                "disconnected_at": env::wall_ms(),
                "incarnation": conn.incarnation(),
                "reason": reason,
                "device": self.device_text(conn),
            })
        });
        self.publish_on_sys(conn, "disconnected", |fields| {
            fields["disconnected_at"] = env::wall_ms().into();
            fields["reason"] = reason.into();
        });
    }

    /// `None`: unknown.
    fn device_text(&self, conn: &Conn) -> Option<Arc<str>> {
        Some(self.log_ins.device_of(conn, conn.client())).filter(|device| !device.is_empty())
    }

    fn publish_on_sys(&self, conn: &Conn, event: &str, details: impl FnOnce(&mut Value)) {
        let names = conn.namespace();
        let client = names.local_name(conn.client());
        let (topic, found) = {
            let state = self.node.state();
            let Some((.., me)) = state.cluster().live_nodes().find(|(node, ..)| *node == self.node.me) else {
                return;
            };
            // Every connect and disconnect gets here, and `format!` would grow the string several times.
            let topic =
                ["$SYS/brokers/", &as_level(&me.name), "/clients/", &as_level(client), "/", event].concat();
            let topic = conn.tenant().map(|tenant| tenant.mount(&topic)).unwrap_or(topic);
            let found = state.routing().match_publish(&topic, "", QoS::AtMostOnce, self.node.me);
            (topic, found)
        };
        if found.nodes.is_empty() && found.shared.is_empty() {
            return;
        }
        let mut fields = json!({
            "clientid": client,
            "username": conn.principal().map(|principal| names.local_name(&principal.name)),
            "ipaddress": conn.address().map(|address| address.ip().to_string()),
            "proto_ver": conn.version() as u8,
            "device": self.device_text(conn),
        });
        details(&mut fields);
        let payload = fields.to_string();
        let publication = Publication {
            topic: &topic,
            payload: payload.as_bytes(),
            properties: &[],
            qos: QoS::AtMostOnce,
            retain: false,
            expires_at_ms: 0,
            publisher: "",
        };
        let _batch = WriteBatch::begin();
        for node in found.nodes {
            if node == self.node.me {
                self.dispatcher.deliver(&publication, &found.online, || Box::new(|| {}));
            } else {
                let frame = Frame { publication, barrier: 0, share: None };
                if self.node.forwarder.send(node, 0, frame, None) == Err(SendError::Congested) {
                    self.node.drops.local("", DropReason::Overloaded, 1, Some(&topic));
                }
            }
        }
        for group in &found.shared {
            self.shared.publish_event(group, &publication);
        }
    }
}
