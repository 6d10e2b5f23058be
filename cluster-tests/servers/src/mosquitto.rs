//! mosquitto.

use std::fs;
use std::net::SocketAddr;

use super::program;
use super::server::{Sandbox, Server, listens};

/// A broker for clients without a name.
pub struct Mosquitto {
    /// Its address is that of MQTT over TCP.
    pub server: Server,
    /// MQTT over WebSocket.
    pub ws: SocketAddr,
}

impl Mosquitto {
    /// Starts a broker; `None` if this machine has no mosquitto.
    pub fn start() -> Option<Self> {
        Self::start_with("")
    }

    /// Like [`start`](Self::start), with more lines of configuration.
    pub fn start_with(more: &str) -> Option<Self> {
        let mosquitto = program("mosquitto")?;
        let mut sandbox = Sandbox::create();
        let (mqtt, ws) = (sandbox.address(), sandbox.address());
        let config = format!(
            "{more}\nallow_anonymous true\nlog_type error\nlistener {} 127.0.0.1\nlistener {} 127.0.0.1\nprotocol websockets\n",
            mqtt.port(),
            ws.port()
        );
        let file = sandbox.path().join("mosquitto.conf");
        fs::write(&file, config).expect("written");
        let mut command = sandbox.command(&mosquitto);
        command.arg("-c").arg(&file);
        Some(Mosquitto { server: Server::start("mosquitto", sandbox, mqtt, command, listens), ws })
    }

    /// The URL for a flow.
    pub fn url(&self) -> String {
        format!("mqtt://{}", self.server.address)
    }
}
