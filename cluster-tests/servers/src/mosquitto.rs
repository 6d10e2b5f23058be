//! mosquitto.

use std::net::SocketAddr;
use std::path::PathBuf;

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
        Self::start_with_files(more, &[])
    }

    /// Like [`start_with`](Self::start_with), with files (name and text) in the broker's working directory.
    pub fn start_with_files(more: &str, files: &[(&str, &str)]) -> Option<Self> {
        let mosquitto = program("mosquitto")?;
        let mut sandbox = Sandbox::create();
        for (name, text) in files {
            sandbox.write(name, text);
        }
        let (mqtt, ws) = (sandbox.address(), sandbox.address());
        let config = format!(
            "{more}\nallow_anonymous true\nlog_type error\nlistener {} 127.0.0.1\nlistener {} 127.0.0.1\nprotocol websockets\n",
            mqtt.port(),
            ws.port()
        );
        let file = sandbox.write("mosquitto.conf", &config);
        let mut command = sandbox.unprivileged(&mosquitto);
        command.arg("-c").arg(&file);
        Some(Mosquitto { server: Server::start("mosquitto", sandbox, mqtt, command, listens), ws })
    }

    /// The dynamic security plugin; `None` if this machine has no mosquitto.
    pub fn dynamic_security() -> Option<PathBuf> {
        let program = program("mosquitto")?;
        let prefix = program.ancestors().nth(2).expect("a program below a prefix");
        let multiarch = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
        let paths =
            [&*multiarch, "lib64", "lib"].map(|lib| prefix.join(lib).join("mosquitto_dynamic_security.so"));
        Some(paths.into_iter().find(|path| path.exists()).expect("mosquitto's dynamic security plugin"))
    }

    /// The URL for a flow.
    pub fn url(&self) -> String {
        format!("mqtt://{}", self.server.address)
    }
}
