//! The cluster as the workloads and the bystander see it.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use aws_lc_rs::digest::{SHA512, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_tests::cluster::cli;
use cluster_tests::faults::Container;
use cluster_tests::mqtt::{self, Client, Options, Transport};
use cluster_tests::{http, tls};
use serde_json::json;
use socket2::{Domain, Socket, Type};

use super::workload::Crowd;

pub const QUOTA_EXCEEDED: u8 = 0x97;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const PASSWORD: &str = "isolation";
const SALT: &str = "twelve bytes";

#[derive(Clone, Copy)]
pub struct Site<'a> {
    /// The follower that serves most of the greedy clients and of the bystander's, so that they compete for its resources.
    pub mqtt: SocketAddr,
    pub transports: [Transport; 4],
    pub api: SocketAddr,
    pub leader_mqtt: SocketAddr,
    pub leader_transports: [Transport; 4],
    /// The other follower, which has no clients.
    pub spare: &'a Container,
    pub scale: f64,
    /// The tenant that commands and requests are confined to.
    pub tenant: Option<&'static str>,
}

/// The options of a user's client, with a clean session.
pub fn login(user: &str, client: impl std::fmt::Display) -> Options {
    Options::v5(&format!("{user}-{client}")).user(user, PASSWORD).keep_alive_s(0)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SocketKind {
    Default,
    /// A small window and MSS keep the kernel from buffering megabytes, as it otherwise does on loopback.
    Narrow,
}

pub fn open_socket(target: Transport, kind: SocketKind) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    // Close with RST: without TIME_WAIT, the ports suffice for all clients.
    socket.set_linger(Some(Duration::ZERO))?;
    socket.set_tcp_nodelay(true)?;
    if kind == SocketKind::Narrow {
        socket.set_recv_buffer_size(4_096)?;
        socket.set_tcp_mss(1_400)?;
    }
    socket.connect_timeout(&target.address().into(), CONNECT_TIMEOUT)?;
    socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    Ok(socket.into())
}

pub fn connect(target: Transport, kind: SocketKind, options: &Options) -> mqtt::Result<Client> {
    Client::connect_over(open_socket(target, kind)?, target, options, tls::trusting())
}

impl Site<'_> {
    /// The listener that a crowd connects to.
    pub fn target(&self, crowd: &Crowd) -> Transport {
        let is_chosen = |transport: &Transport| match transport {
            Transport::Tcp(_) => crowd.choice("transport") == "tcp",
            Transport::Ws(_) => crowd.choice("transport") == "ws",
            Transport::Tls(_) => crowd.choice("transport") == "tls",
            Transport::Wss(_) => crowd.choice("transport") == "wss",
        };
        let transports =
            if crowd.choice("node") == "leader" { self.leader_transports } else { self.transports };
        transports.into_iter().find(is_chosen).expect("a node has all transports")
    }

    /// Calls the HTTP API, and returns the status.
    pub fn request(&self, key: Option<&str>, method: &str, path: &str, body: &str) -> io::Result<u16> {
        let response = match key {
            Some(key) => http::request_with_key(key, method, self.api, path, body),
            None => http::request(method, self.api, path, body),
        };
        response.map(|(status, _)| status)
    }

    pub fn scaled(&self, count: usize) -> usize {
        (count as f64 * self.scale).ceil() as usize
    }

    /// Declares a tenant, and returns the site within it.
    pub fn add_tenant(self, name: &'static str) -> io::Result<Self> {
        self.command(&["tenants", "add", name])?;
        Ok(Self { tenant: Some(name), ..self })
    }

    /// Runs a `rookery` command.
    pub fn command(&self, args: &[&str]) -> io::Result<()> {
        let scope = self.tenant.into_iter().flat_map(|tenant| ["--tenant", tenant]);
        let args: Vec<&str> = args.iter().copied().chain(scope).collect();
        let output = cli::run_json(self.api, &args, "");
        if output.code == Some(0) {
            return Ok(());
        }
        Err(io::Error::other(format!("rookery {}: {}", args.join(" "), output.stderr.trim())))
    }

    /// The hash is a salted SHA in mosquitto's format: Argon2 would turn the run into a benchmark of logins.
    pub fn add_users(&self, names: &[String]) -> io::Result<()> {
        let query = self.tenant.map(|tenant| format!("?tenant={tenant}")).unwrap_or_default();
        let hash = digest(&SHA512, format!("{PASSWORD}{SALT}").as_bytes());
        let hash = format!("$6${}${}", STANDARD.encode(SALT), STANDARD.encode(hash));
        let users: Vec<_> = names.iter().map(|name| json!({ "name": name, "password_hash": hash })).collect();
        match http::post(self.api, &format!("/api/v1/users{query}"), &json!({ "users": users }).to_string())?
        {
            (200..300, _) => Ok(()),
            (status, body) => {
                Err(io::Error::other(format!("cannot add users: HTTP {status} {}", body.trim())))
            }
        }
    }
}
