//! A librdkafka client for async code: guarded, with fresh credentials, and never blocking the runtime.

use std::ops::Deref;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rdkafka::ClientConfig;
use rdkafka::config::FromClientConfigAndContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseProducer, Producer as _};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use util::env;

use super::certificates;
use super::endpoint::Endpoint;
use super::ffi::{self, Native};
use super::monitor::Monitor;
use super::sasl::{Credentials, Sasl};
use crate::Context;

/// The shortest time between two refreshes, which protects the token endpoint while brokers refuse its tokens.
const REFRESH_BACKOFF: Duration = Duration::from_secs(2);
/// The lifetime that librdkafka is told for any token. Tokens are replaced long before, and brokers check the real one.
const TOKEN_LIFETIME_MS: u64 = 24 * 3600 * 1000;

/// A producer or a consumer.
pub trait Role: FromClientConfigAndContext<Monitor> + Send + Sync + 'static {
    fn native(&self) -> &Native;
}

impl Role for BaseProducer<Monitor> {
    fn native(&self) -> &Native {
        self.client()
    }
}

impl Role for BaseConsumer<Monitor> {
    fn native(&self) -> &Native {
        self.client()
    }
}

/// Destroys the client on a thread of its own, because that joins librdkafka's threads.
pub struct Handle<R: Role>(Option<R>);

impl<R: Role> Deref for Handle<R> {
    type Target = R;

    fn deref(&self) -> &R {
        self.0.as_ref().expect("it is taken only on drop")
    }
}

impl<R: Role> Drop for Handle<R> {
    fn drop(&mut self) {
        let client = self.0.take();
        // Without a thread, the closure and the client are dropped here.
        let _ = thread::Builder::new().name("kafka-close".to_owned()).spawn(move || drop(client));
    }
}

/// A task that is aborted on drop.
pub struct Task(JoinHandle<()>);

impl Task {
    pub fn spawn(future: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(env::spawn(future))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub struct Client<R: Role> {
    pub handle: Arc<Handle<R>>,
    /// The hash of the certificates that it was created with. Unlike credentials, they cannot be replaced.
    certificates: Option<u64>,
    _refresh: Option<Task>,
}

impl<R: Role> Client<R> {
    /// Creates a client, which connects in the background. `config`: [`Endpoint::config`] and the role's own settings.
    ///
    /// # Errors
    /// A secret or a token is missing or cannot be used.
    pub async fn create(
        endpoint: &Endpoint,
        context: &Arc<Context>,
        mut config: ClientConfig,
        monitor: Monitor,
    ) -> Result<Self, String> {
        let credentials = match &endpoint.sasl {
            Some(sasl) => Some(sasl.credentials(&endpoint.servers, context).await?),
            None => None,
        };
        let refresh = credentials.as_ref().map(|(_, refresh)| *refresh);
        let (tls, servers, node) = (endpoint.tls.clone(), endpoint.bootstrap_servers(), Arc::clone(context));
        let create = env::blocking(move || {
            // Disables OpenSSL's atexit handler, which would free its locks while librdkafka's threads still run.
            openssl_sys::init();
            let certificates =
                tls.map(|tls| certificates::configure(&mut config, &tls, &node.secrets)).transpose()?;
            if let Some((Credentials::Password((user, password)), _)) = &credentials {
                config.set("sasl.username", user.as_str()).set("sasl.password", password.as_str());
            }
            let client: R = config.create_with_context(monitor).map_err(without_values)?;
            if let Some((credentials, _)) = &credentials {
                apply(client.native(), credentials)?;
            }
            ffi::bootstrap(client.native(), &servers)?;
            Ok::<_, String>((Arc::new(Handle(Some(client))), certificates))
        });
        let (handle, certificates) = create.await?;
        let refresh = endpoint.sasl.clone().zip(refresh).map(|(sasl, after)| {
            Task::spawn(refresh_credentials(
                Arc::clone(&handle),
                sasl,
                endpoint.clone(),
                Arc::clone(context),
                after,
            ))
        });
        Ok(Self { handle, certificates, _refresh: refresh })
    }

    pub fn monitor(&self) -> &Monitor {
        self.handle.native().context()
    }

    /// Whether the secrets now hold other certificates than this client uses.
    pub async fn has_stale_certificates(&self, endpoint: &Endpoint, context: &Context) -> bool {
        let Some(tls) = endpoint.tls.clone() else { return false };
        let secrets = context.secrets.clone();
        let current =
            env::blocking(move || certificates::configure(&mut ClientConfig::new(), &tls, &secrets));
        current.await.is_ok_and(|current| Some(current) != self.certificates)
    }

    /// Starts a blocking call on a thread of its own. These calls cannot be cancelled and may wait for minutes, so in
    /// tokio's blocking pool they would hold up the node's shutdown.
    pub fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&R) -> Result<T, Code> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, Code>> {
        let (handle, (sender, receiver)) = (Arc::clone(&self.handle), oneshot::channel());
        // Without a thread, the sender is dropped.
        let _ = thread::Builder::new()
            .name("kafka-call".to_owned())
            .spawn(move || drop(sender.send(call(&handle))));
        receiver.map(|result| result.unwrap_or(Err(Code::CriticalSystemResource))).boxed()
    }
}

/// rdkafka quotes the value of a refused setting, which may be a secret.
fn without_values(error: KafkaError) -> String {
    match error {
        KafkaError::ClientConfig(_, _, name, _) => format!("librdkafka rejected the value of {name}"),
        error => error.to_string(),
    }
}

fn apply(client: &Native, credentials: &Credentials) -> Result<(), String> {
    match credentials {
        Credentials::Password((user, password)) => {
            client.sasl_set_credentials(user, password).map_err(without_values)
        }
        Credentials::Token { token, extensions } => {
            ffi::set_token(client, token, extensions, (env::wall_ms() + TOKEN_LIFETIME_MS).cast_signed())
        }
    }
}

/// Replaces the credentials of a live client, so that a producer keeps its id and its records in flight.
async fn refresh_credentials<R: Role>(
    handle: Arc<Handle<R>>,
    sasl: Sasl,
    endpoint: Endpoint,
    context: Arc<Context>,
    mut after: Duration,
) {
    let monitor = handle.native().context();
    loop {
        sleep(REFRESH_BACKOFF).await;
        let _ = timeout(after.saturating_sub(REFRESH_BACKOFF), monitor.login_refused.notified()).await;
        let refreshed = sasl.credentials(&endpoint.servers, &context).await;
        let refreshed =
            refreshed.and_then(|(credentials, next)| apply(handle.native(), &credentials).map(|()| next));
        after = *refreshed.as_ref().unwrap_or(&Duration::ZERO);
        *monitor.refresh_error.lock() = refreshed.err();
    }
}
