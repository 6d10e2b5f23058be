//! Connects to the first suitable host of a PostgreSQL URL, as libpq does.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_postgres::config::{ChannelBinding, SslMode};
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;
use util::env;

use super::errors::told;
use crate::table::{Encryption, Host, Libpq, Server};
use crate::{Context, dial};

/// How long a request to cancel a statement may take.
const CANCEL: Duration = Duration::from_secs(5);
/// The default `connect_timeout` if there is another host to try.
const FAILOVER: Duration = Duration::from_secs(10);

/// A connection, and the task that drives it.
pub struct Connection {
    pub client: Client,
    host: Host,
    tls: MakeRustlsConnect,
    task: JoinHandle<()>,
}

impl Drop for Connection {
    /// The task would wait for the responses of a server that hangs.
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// `limit`: the timeout for each host, unless the URL sets one.
    ///
    /// # Errors
    /// Says for each host why there is no connection, and what to do.
    pub async fn open(server: &Server, limit: Duration, context: &Arc<Context>) -> Result<Self, String> {
        let (config, tls) = {
            let (server, context) = (server.clone(), context.clone());
            env::blocking(move || settings(&server, &context)).await?
        };
        let mut hosts: Vec<&Host> = server.hosts.iter().collect();
        if server.libpq.shuffles_hosts {
            hosts.sort_by_cached_key(|_| env::random_u64());
        }
        let has_several = hosts.len() > 1;
        let default = if has_several { limit.min(FAILOVER) } else { limit };
        let limit = server.libpq.connect_timeout.unwrap_or(default);
        let mut errors = Vec::new();
        for host in hosts {
            let connecting = async {
                let connection = Self::connect(&config, &tls, server, host, context).await?;
                if server.libpq.needs_writable.unwrap_or(has_several) && connection.is_read_only().await? {
                    return Err("the server is read-only".to_owned());
                }
                Ok(connection)
            };
            let why = match timeout(limit, connecting).await {
                Ok(Ok(connection)) => return Ok(connection),
                Ok(Err(why)) => why,
                Err(_) => format!("no response to a new connection in {} ms", limit.as_millis()),
            };
            errors.push(if has_several { format!("{host}: {why}") } else { why });
        }
        Err(errors.join("; "))
    }

    /// A failed TLS handshake is an error in every mode: a plaintext retry would let anybody on the path force it.
    async fn connect(
        config: &Config,
        tls: &MakeRustlsConnect,
        server: &Server,
        host: &Host,
        context: &Context,
    ) -> Result<Self, String> {
        let stream = dial_host(context, host).await.map_err(|error| error.to_string())?;
        tune(&stream, &server.libpq).map_err(|error| format!("keepalives or tcp_user_timeout: {error}"))?;
        let (client, connection) =
            config.connect_raw(stream, connector(tls, host)).await.map_err(|error| told(&error))?;
        // An error of the connection is that of the next request as well.
        let task = env::spawn(async move { drop(connection.await) });
        Ok(Self { client, host: host.clone(), tls: tls.clone(), task })
    }

    async fn is_read_only(&self) -> Result<bool, String> {
        let messages =
            self.client.simple_query("SHOW transaction_read_only").await.map_err(|error| told(&error))?;
        Ok(messages.iter().any(|message| {
            matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("on"))))
        }))
    }

    /// Asks the server, in the background, to cancel the statement that this connection runs.
    pub fn cancel(&self, context: &Arc<Context>) {
        let (token, tls) = (self.client.cancel_token(), self.tls.clone());
        let (host, context) = (self.host.clone(), context.clone());
        env::spawn(async move {
            let cancelling = async {
                let stream = dial_host(&context, &host).await.ok()?;
                token.cancel_query_raw(stream, connector(&tls, &host)).await.ok()
            };
            if !matches!(timeout(CANCEL, cancelling).await, Ok(Some(()))) {
                tracing::debug!(server = %host, "a statement could not be cancelled");
            }
        });
    }
}

type Connector = <MakeRustlsConnect as MakeTlsConnect<TcpStream>>::TlsConnect;

fn connector(tls: &MakeRustlsConnect, host: &Host) -> Connector {
    let Ok(connector) = MakeTlsConnect::<TcpStream>::make_tls_connect(&mut tls.clone(), &host.name);
    connector
}

async fn dial_host(context: &Context, host: &Host) -> io::Result<TcpStream> {
    let name = host.address.map_or_else(|| host.name.clone(), |address| address.to_string());
    dial(&context.reach, &name, host.port).await
}

fn tune(stream: &TcpStream, libpq: &Libpq) -> io::Result<()> {
    let socket = SockRef::from(stream);
    #[cfg(target_os = "linux")]
    if libpq.tcp_user_timeout.is_some() {
        socket.set_tcp_user_timeout(libpq.tcp_user_timeout)?;
    }
    if libpq.omits_keepalives {
        return Ok(());
    }
    let mut keepalive = TcpKeepalive::new();
    if let Some(idle) = libpq.keepalives_idle {
        keepalive = keepalive.with_time(idle);
    }
    if let Some(interval) = libpq.keepalives_interval {
        keepalive = keepalive.with_interval(interval);
    }
    if let Some(count) = libpq.keepalives_count {
        keepalive = keepalive.with_retries(count);
    }
    socket.set_tcp_keepalive(&keepalive)
}

/// Reads the secrets. Blocks.
fn settings(server: &Server, context: &Context) -> Result<(Config, MakeRustlsConnect), String> {
    let (login, libpq) = (server.login(&context.secrets)?, &server.libpq);
    let mut config = Config::new();
    let name = libpq.application_name.clone().unwrap_or_else(|| format!("rookery flow {}", context.flow));
    config.user(login.user.as_str()).application_name(name);
    config.ssl_mode(match server.encryption {
        Encryption::Never => SslMode::Disable,
        Encryption::Preferred => SslMode::Prefer,
        _ => SslMode::Require,
    });
    config.channel_binding(match libpq.channel_binding {
        Some(false) => ChannelBinding::Disable,
        None => ChannelBinding::Prefer,
        Some(true) => ChannelBinding::Require,
    });
    if let Some(options) = &libpq.options {
        config.options(options);
    }
    if let Some(database) = &server.database {
        config.dbname(database);
    }
    if let Some(password) = &login.password {
        config.password(password.as_bytes());
    }
    let mut tls = super::tls::config(server, &context.secrets)?;
    tls.enable_sni = !libpq.omits_sni;
    Ok((config, MakeRustlsConnect::new(tls)))
}
