//! One connection to a server that speaks the protocol of Redis.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadHalf, WriteHalf, split};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use util::env;

use super::command::write;
use super::reply::{Reply, read};
use crate::servers::{Login, Server, Servers};
use crate::tls::{self, TlsOptions};
use crate::{BadTarget, Context, Options, dial};

const PORT: u16 = 6379;

/// Where a server is, and how it is reached.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub servers: Servers,
    database: u32,
    /// `None`: not encrypted.
    tls: Option<TlsOptions>,
    /// How long a connection, and then each answer, may take.
    pub patience: Duration,
}

impl Endpoint {
    /// Takes the options that all connections to Redis have.
    ///
    /// # Errors
    /// Names the part that cannot be used.
    pub fn take(options: &mut Options) -> Result<Self, BadTarget> {
        let database = match options.shape.path().trim_matches('/') {
            "" => 0,
            path => path.parse().map_err(|_| {
                let what = "the path is the number of a database, not";
                BadTarget::url(format!("{what} {path:?}: name a stream with the option stream"))
            })?,
        };
        let is_encrypted = options.shape.scheme() == "rediss";
        Ok(Self {
            servers: Servers::of(options, PORT)?,
            database,
            tls: is_encrypted.then(|| TlsOptions::take(options)).transpose()?,
            patience: Duration::from_millis(options.number("timeout_ms", 30_000, 10..=600_000)? as u64),
        })
    }

    /// The names of these options.
    pub fn known(&self) -> Vec<&'static str> {
        [&["timeout_ms"][..], if self.tls.is_some() { &tls::KNOWN } else { &[] }].concat()
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub struct Wire {
    reader: BufReader<ReadHalf<Box<dyn Stream>>>,
    writer: WriteHalf<Box<dyn Stream>>,
}

impl Wire {
    /// Connects and logs in.
    ///
    /// # Errors
    /// Says why there is no connection. Holds no secret.
    pub async fn connect(
        endpoint: &Endpoint,
        context: &Arc<Context>,
        server: &Server,
    ) -> Result<Self, String> {
        match timeout(endpoint.patience, Self::open(endpoint, context, server)).await {
            Ok(opened) => opened,
            Err(_) => Err(no_answer(endpoint.patience).to_string()),
        }
    }

    async fn open(endpoint: &Endpoint, context: &Arc<Context>, server: &Server) -> Result<Self, String> {
        let (target, node) = (endpoint.clone(), Arc::clone(context));
        let (login, tls) = env::blocking(move || {
            let tls = target.tls.as_ref().map(|tls| tls.load(&node.secrets)).transpose()?;
            Ok::<_, String>((target.servers.login(&node.secrets)?, tls))
        })
        .await?;
        let (host, port) = server;
        let stream = dial(&context.reach, host, *port).await.map_err(|error| error.to_string())?;
        let stream: Box<dyn Stream> = match tls {
            None => Box::new(stream),
            Some(tls) => Box::new(encrypt(tls, host, stream).await?),
        };
        let (reader, writer) = split(stream);
        let mut wire = Self { reader: BufReader::new(reader), writer };
        wire.greet(login.as_ref(), endpoint.database, endpoint.patience).await?;
        Ok(wire)
    }

    async fn greet(
        &mut self,
        login: Option<&Login>,
        database: u32,
        patience: Duration,
    ) -> Result<(), String> {
        let mut commands = Vec::new();
        if let Some((user, password)) = login {
            // Servers before 6.0 know no users.
            let user = Some(user.as_bytes()).filter(|user| !user.is_empty());
            let arguments = [Some(&b"AUTH"[..]), user, Some(password.as_bytes())];
            write(&arguments.into_iter().flatten().collect::<Vec<_>>(), &mut commands);
        }
        match database {
            // Shows whether the server wants a log-in: long commands of strangers are an error of another kind.
            0 => write(&[b"PING"], &mut commands),
            number => write(&[b"SELECT", number.to_string().as_bytes()], &mut commands),
        }
        let count = 1 + usize::from(login.is_some());
        let mut replies = Vec::new();
        self.exchange(&commands, count, patience, &mut replies).await.map_err(|error| error.to_string())?;
        let refusal = replies.into_iter().find_map(|reply| match reply {
            // A user need not be allowed to ask this.
            Reply::Error(why) if database != 0 || !why.starts_with("NOPERM") => Some(why),
            _ => None,
        });
        refusal.map_or(Ok(()), |why| Err(format!("refuses the connection: {why}")))
    }

    /// Sends commands and appends their answers, as far as they come.
    ///
    /// # Errors
    /// The connection cannot be used any more. What was appended counts.
    pub async fn exchange(
        &mut self,
        commands: &[u8],
        count: usize,
        patience: Duration,
        replies: &mut Vec<Reply>,
    ) -> io::Result<()> {
        let Self { reader, writer } = self;
        let reading = async {
            for _ in 0..count {
                let reply = timeout(patience, read(reader)).await;
                replies.push(reply.unwrap_or_else(|_| Err(no_answer(patience)))?);
            }
            Ok(())
        };
        // A server may close the connection after some answers: then reading finds them, and the end.
        let writing = async {
            let _ = async {
                writer.write_all(commands).await?;
                writer.flush().await
            }
            .await;
            pending().await
        };
        tokio::select! {
            read = reading => read,
            end = writing => end,
        }
    }
}

async fn encrypt(
    config: Arc<ClientConfig>,
    host: &str,
    stream: tokio::net::TcpStream,
) -> Result<impl Stream + use<>, String> {
    let host = host.trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host).map_err(|error| error.to_string())?;
    TlsConnector::from(config).connect(name, stream).await.map_err(|error| format!("TLS: {error}"))
}

fn no_answer(patience: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no answer in {} ms", patience.as_millis()))
}
