//! Rows, and a service with a script, for the tests of connectors.

use std::future::pending;
use std::sync::Arc;

use parking_lot::Mutex;
use sql::{Row, Value};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::AbortHandle;
use tokio_rustls::TlsAcceptor;

use crate::keys::Keys;
use crate::pattern::{EXPANSION_MAX_BYTES, Pattern};
use crate::{Action, BadTarget, Connector, Context, Item, Reach, Secrets, Target};

/// A request as it came.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// The connection that it came on, from 1.
    pub connection: usize,
    /// Method and path.
    pub line: String,
    /// As written, in lower case before the colons.
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl Seen {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).expect("JSON")
    }
}

/// What the service does with a request.
pub enum Reply {
    /// Status, more headers, body.
    Answer(u16, &'static str, String),
    /// Sends this and closes the connection.
    Cut(&'static str),
    /// Sends a body without end.
    Endless(u16),
    Hang,
}

pub fn status(status: u16) -> Reply {
    Reply::Answer(status, "", String::new())
}

/// A local HTTP service, which stops when dropped.
pub struct Server {
    pub port: u16,
    seen: Arc<Mutex<Vec<Seen>>>,
    task: AbortHandle,
}

impl Server {
    /// `reply` gets the number of each request, from 1, and the request.
    pub async fn start(reply: impl Fn(usize, &Seen) -> Reply + Send + Sync + 'static) -> Self {
        Self::start_with(None, reply).await
    }

    pub async fn start_with(
        tls: Option<TlsAcceptor>,
        reply: impl Fn(usize, &Seen) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let seen: Arc<Mutex<Vec<Seen>>> = Arc::default();
        let (log, reply) = (seen.clone(), Arc::new(reply));
        let accept = async move {
            // They end with the service.
            let mut connections = tokio::task::JoinSet::new();
            for connection in 1..=usize::MAX {
                let (stream, _) = listener.accept().await.expect("a connection");
                let (tls, log, reply) = (tls.clone(), log.clone(), reply.clone());
                connections.spawn(async move {
                    match tls {
                        None => serve(stream, connection, &log, &*reply).await,
                        Some(tls) => match tls.accept(stream).await {
                            Ok(stream) => serve(stream, connection, &log, &*reply).await,
                            Err(_) => None,
                        },
                    }
                });
            }
        };
        Self { port, seen, task: tokio::spawn(accept).abort_handle() }
    }

    pub fn seen(&self) -> Vec<Seen> {
        self.seen.lock().clone()
    }

    pub fn bodies(&self) -> Vec<String> {
        self.seen().into_iter().map(|seen| seen.body).collect()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    connection: usize,
    log: &Mutex<Vec<Seen>>,
    reply: &(dyn Fn(usize, &Seen) -> Reply + Send + Sync),
) -> Option<()> {
    let mut input = Vec::new();
    loop {
        let seen = Seen { connection, ..next(&mut stream, &mut input).await? };
        let number = {
            let mut log = log.lock();
            log.push(seen.clone());
            log.len()
        };
        match reply(number, &seen) {
            Reply::Answer(status, headers, body) => {
                let length = body.len();
                let head = format!("HTTP/1.1 {status} \r\ncontent-length: {length}\r\n{headers}\r\n");
                stream.write_all((head + &body).as_bytes()).await.ok()?;
            }
            Reply::Cut(text) => {
                stream.write_all(text.as_bytes()).await.ok()?;
                return stream.shutdown().await.ok();
            }
            Reply::Endless(status) => {
                let head = format!("HTTP/1.1 {status} \r\ncontent-length: 999999999999\r\n\r\n");
                stream.write_all(head.as_bytes()).await.ok()?;
                loop {
                    stream.write_all(&[b'x'; 4096]).await.ok()?;
                }
            }
            Reply::Hang => pending().await,
        }
    }
}

/// The next request; `None`: the connection has ended.
async fn next(stream: &mut (impl AsyncRead + Unpin), input: &mut Vec<u8>) -> Option<Seen> {
    loop {
        if let Some(end) = input.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
            let head = String::from_utf8_lossy(&input[..end]).into_owned();
            let mut lines = head.split("\r\n");
            let line = lines.next()?.trim_end_matches(" HTTP/1.1").to_owned();
            let headers = lines.filter_map(|line| line.split_once(": "));
            let headers =
                headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect();
            let seen = Seen { line, headers, ..Seen::default() };
            let length: usize =
                seen.header("content-length").map_or(0, |length| length.parse().expect("a length"));
            if input.len() >= end + 4 + length {
                let body = input.drain(..end + 4 + length).skip(end + 4).collect();
                return Some(Seen { body: String::from_utf8(body).expect("text"), ..seen });
            }
        }
        if stream.read_buf(input).await.ok()? == 0 {
            return None;
        }
    }
}

impl Pattern {
    /// Renders a row that is expected to be valid.
    #[track_caller]
    pub fn render(&self, row: &Row, keys: &Keys) -> String {
        self.try_render(row, keys, EXPANSION_MAX_BYTES).expect("a valid row")
    }
}

/// A row from a JSON object.
pub fn row(json: &str) -> Row {
    match Value::from_json(json.as_bytes()) {
        Ok(Value::Map(columns)) => Row(columns),
        other => panic!("{other:?} is no row"),
    }
}

/// Rows as they come from a flow, with the ids `n1-0`, `n1-1` and so on.
pub fn items<'a>(rows: impl IntoIterator<Item = &'a str>) -> Vec<Item> {
    let item = |(index, json)| Item {
        id: format!("n1-{index}").into(),
        client_id: "dev-1".into(),
        at_ms: 1_797_854_400_000 + index,
        row: row(json),
        ..Item::default()
    };
    (0u64..).zip(rows).map(item).collect()
}

/// A target as people write it.
pub fn target(url: &str, options: &[(&str, &str)]) -> Target {
    let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Target { url: url.to_owned(), options: options.collect() }
}

/// A connector whose flow selects any columns.
pub fn connector(url: &str, options: &[(&str, &str)]) -> Result<Box<dyn Connector>, BadTarget> {
    crate::connector(&target(url, options), "hot", None)
}

/// A node that allows connections to itself, with these secrets.
pub fn context(secrets: &[(&str, &str)]) -> (tempfile::TempDir, Arc<Context>) {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, value) in secrets {
        std::fs::write(folder.path().join(name), value).expect("written");
    }
    let context = Context {
        secrets: Secrets::new(Some(folder.path().to_owned())),
        reach: Reach { allowed: vec!["127.0.0.1".parse().expect("a network")] },
        ..Context::default()
    };
    (folder, Arc::new(context))
}

/// One lane to a target, of a node without secrets.
pub fn lane(url: &str, options: &[(&str, &str)]) -> Box<dyn Action> {
    connector(url, options).expect(url).open(&context(&[]).1)
}
