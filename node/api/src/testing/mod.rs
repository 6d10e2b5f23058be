//! Sends requests to a real node, without a socket.

mod described;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response};
use net::Kind;
use serde_json::Value;
use server::{Node, testing};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tower::ServiceExt;

use super::{Access, Hosts, Mode, Via, router};

pub const LOCAL: &str = "127.0.0.1:5000";
pub const REMOTE: &str = "192.0.2.1:5000";
pub const SOCKET: &str = "socket";

/// A node with its own data directory.
pub struct Here {
    pub node: Arc<Node>,
    pub dir: TempDir,
}

impl Here {
    /// A node that is in no cluster.
    pub async fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { node: testing::node(dir.path(), Arc::new(super::run::ApiInquiries::default())).await, dir }
    }

    /// A node that is ready for clients, in a cluster of its own.
    pub async fn serving() -> Self {
        let here = Self::new().await;
        let (status, answer) = call("POST", "/api/v1/cluster/init").send(&here).await;
        assert_eq!(status, 200, "{answer}");
        while call("GET", "/readyz").response(&here).await.status() != 200 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        here
    }

    /// A client with a persistent session. It subscribes at QoS 1 and acknowledges no message.
    pub async fn connect(&self, id: &str, filter: &str) -> TcpStream {
        self.connect_as(None, id, filter).await
    }

    /// As [`Self::connect`], with a username and a password.
    pub async fn connect_as(&self, login: Option<(&str, &str)>, id: &str, filter: &str) -> TcpStream {
        let listeners = self.node.mqtt().listeners();
        let (address, _) = listeners.iter().find(|(_, options)| options.kind == Kind::Tcp).expect("open");
        let mut client = TcpStream::connect(address).await.expect("it listens");
        let text = |text: &str| [&[0, text.len() as u8], text.as_bytes()].concat();
        let (flags, login) =
            login.map_or((0, Vec::new()), |(user, password)| (0xc0, [text(user), text(password)].concat()));
        let connect = [text("MQTT"), vec![4, flags, 0, 60], text(id), login].concat();
        let subscribe = [vec![0, 1], text(filter), vec![1]].concat();
        for (kind, packet, answer) in
            [(0x10, connect, &[0x20, 2, 0, 0][..]), (0x82, subscribe, &[0x90, 3, 0, 1, 1])]
        {
            let packet = [&[kind, packet.len() as u8], &packet[..]].concat();
            client.write_all(&packet).await.expect("connected");
            let mut got = vec![0; answer.len()];
            client.read_exact(&mut got).await.expect("an answer");
            assert_eq!(got, answer);
        }
        client
    }
}

pub struct Call {
    method: &'static str,
    path: String,
    body: Option<String>,
    peer: &'static str,
    headers: Vec<(&'static str, String)>,
    access: Access,
}

/// A request to a development node from its machine, unless [`Call::from`] says otherwise.
pub fn call(method: &'static str, path: impl Into<String>) -> Call {
    let hosts = Hosts(vec!["node.example".to_owned()]);
    let access = Access { hosts, mode: Mode::Development, ..Access::default() };
    let headers = vec![("host", "127.0.0.1:18083".to_owned())];
    Call { method, path: path.into(), body: None, peer: LOCAL, headers, access }
}

impl Call {
    pub fn json(self, body: &Value) -> Self {
        self.body(body.to_string()).header("content-type", "application/json")
    }

    pub fn body(self, body: String) -> Self {
        Self { body: Some(body), ..self }
    }

    pub fn from(self, peer: &'static str) -> Self {
        Self { peer, ..self }
    }

    /// Replaces a header of the same name.
    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.retain(|(n, _)| *n != name);
        self.headers.push((name, value.into()));
        self
    }

    /// Asks a node with these settings.
    pub fn of(self, access: &Access) -> Self {
        Self { access: access.clone(), ..self }
    }

    pub async fn response(self, here: &Here) -> Response<Body> {
        let mut request = Request::builder().method(self.method).uri(self.path);
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        let via = match self.peer {
            SOCKET => Via::Socket { uid: 1000 },
            address => Via::Tcp(address.parse().expect("an address")),
        };
        let request = request.extension(via).body(self.body.map_or_else(Body::empty, Body::from));
        let router = described::remember(router(here.node.clone(), self.access));
        router.oneshot(request.expect("a request")).await.expect("infallible")
    }

    /// Returns the status and the body, which must match the OpenAPI document.
    pub async fn text(self, here: &Here) -> (u16, String) {
        let (parts, body) = self.response(here).await.into_parts();
        let bytes = to_bytes(body, 1 << 20).await.expect("a body");
        let text = String::from_utf8_lossy(&bytes).into_owned();
        described::check(&parts, &text);
        (parts.status.as_u16(), text)
    }

    pub async fn send(self, here: &Here) -> (u16, Value) {
        let (status, text) = self.text(here).await;
        (status, serde_json::from_str(&text).unwrap_or_else(|_| panic!("not JSON: {text}")))
    }

    pub async fn status(self, here: &Here) -> u16 {
        self.text(here).await.0
    }
}
