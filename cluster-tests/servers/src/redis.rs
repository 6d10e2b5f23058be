//! Redis.

use std::net::SocketAddr;
use std::process::Command;

use super::server::{Sandbox, Server, listens};
use super::{lines, program};

/// A server without a password. It keeps its data when it is killed.
pub struct Redis {
    pub server: Server,
}

impl Redis {
    /// Starts a server; `None` if this machine has no Redis.
    pub fn start() -> Option<Self> {
        Self::start_with(&[])
    }

    /// Like [`start`](Self::start), with more arguments, in which `PORT` stands for its port.
    pub fn start_with(arguments: &[&str]) -> Option<Self> {
        let (redis, _) = (program("redis-server")?, program("redis-cli")?);
        let mut sandbox = Sandbox::create();
        let address = sandbox.address();
        let mut command = sandbox.command(&redis);
        command.args(["--bind", "127.0.0.1", "--port", &address.port().to_string()]);
        command.args(["--save", "", "--appendonly", "yes", "--appendfsync", "no"]);
        let port = address.port().to_string();
        command.args(arguments.iter().map(|word| if *word == "PORT" { &*port } else { word }));
        // It listens before it has loaded its data. With a password or TLS, PING gets other errors.
        let server = Server::start("Redis", sandbox, address, command, |address| {
            listens(address) && !format!("{:?}", run(address, &["PING"])).contains("LOADING")
        });
        Some(Redis { server })
    }

    /// The URL for a flow.
    pub fn url(&self) -> String {
        format!("redis://{}", self.server.address)
    }

    /// Runs a command and returns the lines of its answer.
    ///
    /// # Panics
    /// When there is no answer.
    #[track_caller]
    pub fn run(&self, command: &[&str]) -> Vec<String> {
        run(self.server.address, command).unwrap_or_else(|error| panic!("{command:?}: {error}"))
    }
}

fn run(address: SocketAddr, command: &[&str]) -> Result<Vec<String>, String> {
    let (host, port) = (address.ip().to_string(), address.port().to_string());
    lines(Command::new("redis-cli").args(["-h", &host, "-p", &port]).args(command))
}
