//! Messages on `$SYS/brokers/NODE/clients/ID/connected` and `…/disconnected`, for subscribers on any node.
//! Without subscribers they only cost a look into the index.

use std::sync::Arc;

use cluster::peer::forward::Frame;
use mqtt::topic::as_level;
use mqtt::{Publication, QoS};
use serde_json::{Value, json};
use session::{Cause, Conn, Ended, WriteBatch};
use util::env;

use super::Broker;
use super::tap::event;

impl Broker {
    pub(super) fn publish_connected(self: &Arc<Self>, conn: &Arc<Conn>) {
        self.tap_event(event::CONNECTED, conn, || {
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
        self.tell_of(conn, "connected", |about| about["connected_at"] = env::wall_ms().into());
    }

    pub(super) fn publish_disconnected(self: &Arc<Self>, conn: &Arc<Conn>, why: Ended) {
        let reason = match why {
            Ended::Disconnect { .. } => "disconnect",
            Ended::Closed(Cause::Lost) => "lost",
            Ended::Closed(Cause::TakenOver) => "taken_over",
            Ended::Closed(Cause::Server) => "server",
        };
        self.tap_event(event::DISCONNECTED, conn, || {
            json!({
                "disconnected_at": env::wall_ms(),
                "incarnation": conn.incarnation(),
                "reason": reason,
                "device": self.device_text(conn),
            })
        });
        self.tell_of(conn, "disconnected", |about| {
            about["disconnected_at"] = env::wall_ms().into();
            about["reason"] = reason.into();
        });
    }

    /// `None`: unknown.
    fn device_text(&self, conn: &Conn) -> Option<Arc<str>> {
        Some(self.device_of(conn, conn.client())).filter(|device| !device.is_empty())
    }

    fn tell_of(self: &Arc<Self>, conn: &Arc<Conn>, event: &str, details: impl FnOnce(&mut Value)) {
        let Some(wiring) = self.wiring() else { return };
        let (topic, found) = {
            let state = self.state();
            let Some((.., me)) = state.cluster().live_nodes().find(|(node, ..)| *node == wiring.me) else {
                return;
            };
            let topic =
                format!("$SYS/brokers/{}/clients/{}/{event}", as_level(&me.name), as_level(conn.client()));
            let found = state.routing().match_publish(&topic, "", QoS::AtMostOnce, wiring.me);
            (topic, found)
        };
        if found.nodes.is_empty() {
            return;
        }
        let mut about = json!({
            "clientid": conn.client(),
            "username": conn.principal().map(|principal| &*principal.name),
            "ipaddress": conn.address().map(|address| address.ip().to_string()),
            "proto_ver": conn.version() as u8,
            "device": self.device_text(conn),
        });
        details(&mut about);
        let payload = about.to_string();
        let publication = Publication {
            topic: &topic,
            payload: payload.as_bytes(),
            properties: &[],
            qos: QoS::AtMostOnce,
            retain: false,
            expires_at_ms: 0,
            publisher: "",
        };
        let _turn = WriteBatch::begin();
        for node in found.nodes {
            if node == wiring.me {
                self.deliver_here(&publication, &found.online, || Box::new(|| {}));
            } else {
                // If there is no room, it is dropped and counted.
                let _ = wiring.forwarder.send(node, 0, Frame { publication, barrier: 0, share: None }, None);
            }
        }
    }
}
