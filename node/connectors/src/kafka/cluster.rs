//! A connection to a cluster of Kafka brokers.

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use krafka::Kafka;
use krafka::auth::{AuthConfig, TlsConfig};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use util::env;

use super::relay::{Failure, Relay};
use crate::servers::Servers;
use crate::tls::{self, TlsOptions};
use crate::{BadTarget, Context, Options};

const PORT: u16 = 9092;
/// How long a broker may take for one request, before another connection is tried.
const REQUEST: Duration = Duration::from_secs(10);

/// Where brokers are, and how they are reached.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub servers: Servers,
    /// `None`: not encrypted.
    tls: Option<TlsOptions>,
    sasl: Sasl,
    /// Whether a topic that is not there is made, if the brokers allow it.
    pub create: bool,
    /// How long a batch may take.
    pub patience: Duration,
}

/// How passwords are shown to a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sasl {
    #[default]
    Plain,
    Scram256,
    Scram512,
}

impl FromStr for Sasl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match &*text.to_ascii_lowercase() {
            "plain" => Ok(Self::Plain),
            "scram-sha-256" => Ok(Self::Scram256),
            "scram-sha-512" => Ok(Self::Scram512),
            _ => Err("expected plain, scram-sha-256 or scram-sha-512"),
        }
    }
}

impl Endpoint {
    /// Takes the options that all connections to Kafka have.
    ///
    /// # Errors
    /// Names the part that cannot be used.
    pub fn take(options: &mut Options) -> Result<Self, BadTarget> {
        let servers = Servers::of(options, PORT)?;
        let sasl = options.parsed("sasl")?;
        if sasl.is_some() && !servers.has_login() {
            let what = "needs a user: write USER:${secret.NAME}@ before the server";
            return Err(BadTarget::option("sasl", what));
        }
        let is_encrypted = options.shape.scheme() == "kafkas";
        Ok(Self {
            servers,
            tls: is_encrypted.then(|| TlsOptions::take(options)).transpose()?,
            sasl: sasl.unwrap_or_default(),
            create: options.parsed("create")?.unwrap_or(true),
            patience: Duration::from_millis(options.number("timeout_ms", 30_000, 100..=600_000)? as u64),
        })
    }

    /// The names of these options.
    pub fn known(&self) -> Vec<&'static str> {
        let usual = ["sasl", "create", "timeout_ms"];
        [&usual[..], if self.tls.is_some() { &tls::KNOWN } else { &[] }].concat()
    }

    /// Reads what the node shows to brokers. Blocks.
    fn security(&self, context: &Context) -> Result<AuthConfig, String> {
        let login = self.servers.login(&context.secrets)?;
        let tls = self.tls.as_ref().map(|tls| certificates(tls, context)).transpose()?;
        let security = login.map(|(user, password)| match self.sasl {
            Sasl::Plain => AuthConfig::sasl_plain(&*user, &*password),
            Sasl::Scram256 => AuthConfig::sasl_scram_sha256(&*user, &*password),
            Sasl::Scram512 => AuthConfig::sasl_scram_sha512(&*user, &*password),
        });
        Ok(match (security, tls) {
            (None, None) => AuthConfig::plaintext(),
            (None, Some(tls)) => AuthConfig::ssl(tls),
            (Some(security), None) => security,
            (Some(security), Some(tls)) => security.with_tls(tls),
        })
    }
}

fn certificates(tls: &TlsOptions, context: &Context) -> Result<TlsConfig, String> {
    let read = |name: &str| context.secrets.read(name);
    let config = match &tls.ca {
        Some(name) => TlsConfig::new().with_ca_cert_pem(read(name)?.as_bytes()),
        None => TlsConfig::new().with_native_roots(),
    };
    Ok(match &tls.identity {
        Some((cert, key)) => {
            config.with_client_cert_pem(read(cert)?.as_bytes(), read(key)?.as_bytes().to_vec())
        }
        None => config,
    })
}

/// A connection to a cluster. Copies share it, and it ends with the last one.
#[derive(Clone)]
pub struct Cluster {
    pub kafka: Kafka,
    failure: Failure,
    _relay: Arc<Running>,
}

/// A task that ends when this is dropped.
struct Running(JoinHandle<()>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Cluster {
    /// # Errors
    /// Says why there is no connection. Holds no secret.
    pub async fn connect(endpoint: &Endpoint, context: &Arc<Context>) -> Result<Self, String> {
        let (target, node) = (endpoint.clone(), Arc::clone(context));
        let security = env::blocking(move || target.security(&node)).await?;
        let failure = Failure::new(Mutex::new(None));
        let relay = Relay::open(Arc::clone(context), Arc::clone(&failure)).await;
        let relay = relay.and_then(|relay| Ok((relay.proxy()?, relay)));
        let (proxy, relay) = relay.map_err(|error| format!("a relay on loopback: {error}"))?;
        let relay = Arc::new(Running(env::spawn(relay.run())));
        let servers: Vec<_> =
            endpoint.servers.list.iter().map(|(host, port)| format!("{host}:{port}")).collect();
        let request = REQUEST.min(endpoint.patience);
        let kafka = Kafka::builder(servers.join(","))
            .client_id(format!("rookery-{}", context.flow))
            .security(security)
            .request_timeout(request)
            .connect_timeout(request)
            .allow_auto_create_topics(endpoint.create)
            .proxy(proxy)
            .connect()
            .await
            .map_err(|error| failure.lock().take().unwrap_or_else(|| error.to_string()))?;
        Ok(Self { kafka, failure, _relay: relay })
    }

    /// Why the last connection to a broker failed; `None`: it did not.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}

/// Dropped with what has to be closed.
pub type Open = oneshot::Sender<()>;

/// Closes something when the owner of the result is dropped.
pub fn close_later(closing: impl Future<Output = ()> + Send + 'static) -> Open {
    let (open, closed) = oneshot::channel();
    env::spawn(async move {
        let _ = closed.await;
        closing.await;
    });
    open
}
