//! The cluster of a soak: TLS, users, an ACL, API keys and an archive.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::load::Credentials;
use cluster_tests::mqtt::{self, Client, Options, Transport};
use cluster_tests::servers::Hook;
use cluster_tests::{http, tls, wait};
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};

pub(super) const NODES: usize = 3;
/// How long streams and the archive keep their data. The stream's reader must not stall for longer.
pub(super) const RETENTION_S: u64 = 60;
/// A short log reaches its full length early in the run.
const LOG_BYTES: usize = 8 << 20;
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(250);
const ACL: [&str; 4] = [
    "allow user backend any # $#",
    "allow user * any devices/${username}/#",
    "allow user * subscribe,consume broadcast orders/#",
    "allow user * any tenant/#",
];

pub(super) fn start_cluster(archive: &Path) -> Cluster {
    let toml = format!(
        "{PATIENT}snapshot_log_bytes = {LOG_BYTES}\nkept_log_bytes = {LOG_BYTES}\n\
         [auth]\nrequired = true\n\
         [flows]\nallowed_networks = [\"127.0.0.1\"]\n\
         [archive]\nurl = \"file://{}\"\nretention_s = {RETENTION_S}\nverify_interval_s = 20\n",
        archive.display()
    );
    Cluster::start_with(NODES, &toml)
}

/// What the threads of a soak share. Its methods take a node's index modulo the number of nodes.
pub(super) struct Site {
    pub archive: PathBuf,
    /// The target of all flows.
    pub hook: Hook,
    apis: Vec<SocketAddr>,
    listeners: Vec<[Transport; 4]>,
    admin_key: String,
    backend: Credentials,
    connections: AtomicU32,
}

impl Site {
    pub fn set_up(cluster: &Cluster, archive: &Path) -> io::Result<Self> {
        let admin = json!({ "name": "admin", "role": "admin" }).to_string();
        let (_, created) = http::post(cluster.api(1), "/api/v1/apikeys", &admin)?;
        let mut site = Site {
            archive: archive.to_owned(),
            hook: Hook::start(),
            apis: (1..=NODES).map(|i| cluster.api(i)).collect(),
            listeners: (1..=NODES).map(|i| cluster.transports(i)).collect(),
            admin_key: text_at(&serde_json::from_str(&created)?, "/secret")?,
            backend: Credentials::default(),
            connections: AtomicU32::new(0),
        };
        site.backend = site.add_user(0, "backend", "")?;
        site.put(0, "/rules", &json!({ "rules": ACL }))?;
        Ok(site)
    }

    /// Sends one API request, which must succeed.
    pub fn request(&self, node: usize, method: &str, path: &str, body: &Value) -> io::Result<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let url = format!("/api/v1{path}");
        let (status, text) =
            http::request_with_key(&self.admin_key, method, self.apis[node % NODES], &url, &body)?;
        let kind = match status {
            200..300 => return Ok(serde_json::from_str(&text).unwrap_or_default()),
            404 => io::ErrorKind::NotFound,
            _ => io::ErrorKind::Other,
        };
        Err(io::Error::new(kind, format!("{method} {path}: {status} {text}")))
    }

    pub fn put(&self, node: usize, path: &str, body: &Value) -> io::Result<()> {
        retry(|| self.request(node, "PUT", path, body)).map(drop)
    }

    /// Removes something that may not exist.
    pub fn delete(&self, node: usize, path: &str) -> io::Result<()> {
        retry(|| match self.request(node, "DELETE", path, &Value::Null) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other.map(drop),
        })
    }

    /// The body of a GET, which need not be text. `path` is absolute.
    pub fn download(&self, node: usize, path: &str) -> io::Result<Vec<u8>> {
        let authorization = format!("Authorization: Bearer {}\r\n", self.admin_key);
        retry(|| {
            let mut response = Vec::new();
            http::send_with_headers(&authorization, "GET", self.apis[node % NODES], path, "")?
                .read_to_end(&mut response)?;
            match response.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                Some(end) if response[..end].starts_with(b"HTTP/1.0 200") => Ok(response.split_off(end + 4)),
                _ => Err(io::Error::other(format!("GET {path}: {}", String::from_utf8_lossy(&response)))),
            }
        })
    }

    /// Creates a user with a generated password. `query` may name a tenant.
    pub fn add_user(&self, node: usize, name: &str, query: &str) -> io::Result<Credentials> {
        let body = json!({ "users": [{ "name": name }] });
        let created = self.request(node, "POST", &format!("/users{query}"), &body)?;
        Ok((name.to_owned(), text_at(&created, "/generated/0/password")?))
    }

    /// The options of a client that may do everything.
    pub fn as_backend(&self, client_id: &str) -> Options {
        Options::v5(client_id).user(&self.backend.0, &self.backend.1).keep_alive_s(0)
    }

    /// Connects from a new loopback address, to each kind of listener in turn.
    pub fn connect(&self, node: usize, options: &Options) -> mqtt::Result<Client> {
        let number = self.connections.fetch_add(1, Ordering::Relaxed);
        let listeners = &self.listeners[node % NODES];
        let listener = listeners[number as usize % listeners.len()];
        let source = Ipv4Addr::from_bits(Ipv4Addr::new(127, 1, 0, 0).to_bits() + number % (1 << 23));
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((source, 0)).into())?;
        socket.connect(&listener.address().into())?;
        Client::connect_over(socket.into(), listener, options, tls::trusting())
    }
}

/// Repeats an idempotent operation until it succeeds, to outlast an election or a stalled machine.
pub(super) fn retry<T, E>(mut operation: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let began = Instant::now();
    loop {
        let result = operation();
        if result.is_ok() || began.elapsed() > RETRY_TIMEOUT {
            return result;
        }
        wait::pass(RETRY_BACKOFF);
    }
}

/// Turns the reason code of a PUBACK or SUBACK into an error, if it is one.
pub(super) fn accepted(code: u8) -> mqtt::Result<()> {
    if code < 0x80 { Ok(()) } else { Err(mqtt::Error::Refused(code)) }
}

pub(super) fn subscribe(client: &mut Client, filter: &str) -> mqtt::Result<()> {
    client.subscribe(&[(filter, 1)])?.into_iter().try_for_each(accepted)
}

fn text_at(document: &Value, pointer: &str) -> io::Result<String> {
    let text = document.pointer(pointer).and_then(Value::as_str);
    text.map(str::to_owned).ok_or_else(|| io::Error::other(format!("no {pointer} in {document}")))
}
