//! Kills a node under clients that reconnect by themselves.

use serde_json::json;

use super::message::{Message, binary};
use super::{Client, Driver, Transport, VERSIONS};
use crate::cluster::Cluster;
use crate::fresh;

const KILLED: usize = 2;
const FALLBACK: usize = 3;
const PUBLISHER: usize = 1;

/// Connects each client, in both versions, to one node with another as fallback, and kills the first. Each must resume
/// its session without subscribing again, receive what was published meanwhile exactly once, and publish.
///
/// # Errors
/// The first client that failed.
pub fn failover(cluster: &mut Cluster, clients: &[&Client]) -> Result<(), String> {
    let mut sessions = Vec::new();
    for client in clients {
        for version in VERSIONS {
            let name = format!("{}, {version}", client.name);
            let mut session = Session { driver: client.driver(cluster)?, topic: fresh("failover") };
            session.subscribe(cluster, &version.to_string()).map_err(|error| format!("{name}: {error}"))?;
            sessions.push((name, session));
        }
    }
    cluster.kill9(KILLED);
    for (name, session) in &mut sessions {
        session.resume().map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(())
}

/// A subscriber with a persistent session, and a publisher on a node that stays up.
struct Session {
    driver: Driver,
    topic: String,
}

impl Session {
    fn subscribe(&mut self, cluster: &Cluster, version: &str) -> Result<(), String> {
        let url = |i| Transport::Tcp.url(cluster, i);
        self.driver.ask(&json!({
            "do": "connect", "client": "publisher", "url": url(PUBLISHER),
            "version": version, "id": fresh("publisher"), "clean": true,
        }))?;
        self.driver.ask(&json!({
            "do": "connect", "client": "subscriber", "url": url(KILLED), "fallback": url(FALLBACK),
            "version": version, "id": fresh("subscriber"), "clean": false,
        }))?;
        let subscribe = json!({ "do": "subscribe", "client": "subscriber", "topic": self.topic, "qos": 2 });
        self.driver.ask(&subscribe).map(|_| ())
    }

    fn resume(&mut self) -> Result<(), String> {
        let messages = [self.message("first", 1), self.message("second", 2)];
        for message in &messages {
            self.driver.ask(&message.command("publish", "publisher"))?;
        }
        for message in &messages {
            message.expect(&mut self.driver, "subscriber")?;
        }
        // A duplicate would arrive before this one.
        let last = self.message("last", 2);
        self.driver.ask(&last.command("publish", "subscriber"))?;
        last.expect(&mut self.driver, "subscriber").map(|_| ())
    }

    fn message(&self, tag: &str, qos: usize) -> Message {
        Message { topic: self.topic.clone(), payload: binary(tag), qos, retain: false }
    }
}
