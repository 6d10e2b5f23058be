//! Runs a node together with its HTTP API.

use std::net::SocketAddr;
use std::sync::Arc;

use auth::BadSetting;
use auth_backends::jwt::oidc::Oidc;
use cluster::peer::Answerer;
use config::{load_metrics_token, load_token};
use futures::future::BoxFuture;
use server::{ApiListener, Configuration, Frontend, Inquiries, Node, Process, StartError};
use tokio::runtime::Handle;
use tracing::warn;
use util::env;

use super::guard::{Access, Hosts, Mode, keyless};
use super::routes::live::notifier::Notifier;
use super::routes::sites::SiteMonitor;
use super::serve::{ApiSockets, SharedRouter, serve};
use super::socket::{AdminSocket, SocketError};
use super::token::StaticToken;
use super::{inquiry, routes};

/// Why a node with its API does not start, or cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Node(#[from] StartError),
    #[error("api.socket: {0}")]
    Socket(#[from] SocketError),
    #[error("api.{0}")]
    Token(BadSetting),
    #[error("api.oidc.{0}")]
    Oidc(BadSetting),
}

/// Runs a node and serves its API until `shutdown` completes.
///
/// # Errors
/// The node could not start, or had to end.
pub async fn run(
    configuration: Configuration,
    mode: Mode,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), RunError> {
    let config = configuration.now();
    let (process, ApiListener { tcp, tls }) = Process::open(configuration).await?;
    let (path, settings) = (config.api_socket(), config.api.clone());
    let socket = env::blocking(move || AdminSocket::bind(&path)).await?;
    let tokens = env::blocking(move || [load_token(&settings), load_metrics_token(&settings)]).await;
    let [token, metrics_token] = tokens.map(|loaded| loaded.map_err(RunError::Token));
    let token = token?.map(StaticToken::new);
    let metrics_token = metrics_token?.map(StaticToken::new);
    let (settings, runtime) = (config.api_oidc.clone(), Handle::current());
    let oidc =
        env::blocking(move || Oidc::open(&settings, &runtime)).await.map_err(RunError::Oidc)?.map(Arc::new);
    let rotations = [
        (token.clone().filter(|_| config.api.token_file.is_some()))
            .map(|token| env::spawn(token.follow("api.token_file", config.api.clone(), load_token))),
        metrics_token.clone().map(|token| {
            env::spawn(token.follow("api.metrics_token_file", config.api.clone(), load_metrics_token))
        }),
    ];
    let hosts = Hosts(vec![config.advertised_peer().host]);
    let access = Access { hosts, token, oidc, metrics_token, mode };
    let api = Api { router: SharedRouter::default(), access, notifier: Arc::default() };

    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let serving = env::spawn(serve(ApiSockets { tcp, tls, socket }, api.router.clone(), async {
        // Dropped or sent: both mean stop.
        let _ = stopped.await;
    }));
    let ended = process.run(&api, shutdown).await;
    drop(stop);
    for rotation in rotations.into_iter().flatten() {
        rotation.abort();
    }
    if let Err(error) = serving.await {
        warn!(%error, "the HTTP API ended");
    }
    Ok(ended?)
}

struct Api {
    router: SharedRouter,
    access: Access,
    notifier: Arc<Notifier>,
}

impl Frontend for Api {
    fn attach(&self, node: Arc<Node>) {
        let sites = Arc::<SiteMonitor>::default();
        env::spawn(routes::live::history::recorder::run(Arc::downgrade(&node)));
        env::spawn(routes::events::recorder::run(node.clone(), sites.clone()));
        env::spawn(routes::events::recorder::sample_waits(Arc::downgrade(&node)));
        env::spawn(routes::expiries::clients::maintain(Arc::downgrade(&node)));
        env::spawn(routes::expiries::clients::follow_peers(Arc::downgrade(&node)));
        env::spawn(keyless::close_for_authentication(Arc::downgrade(&node)));
        if node.config().alarms_webhook.is_set() {
            env::spawn(self.notifier.clone().run(Arc::downgrade(&node), sites.clone()));
        }
        self.router.refusals.count_on(&node);
        self.router.put(routes::router_with_monitor(node, self.access.clone(), sites));
    }

    fn detach(&self) {
        self.router.put(routes::probes::removed_router());
    }

    fn inquiries(&self) -> Arc<dyn Inquiries> {
        Arc::new(ApiInquiries(self.notifier.clone()))
    }
}

#[derive(Default)]
pub(super) struct ApiInquiries(Arc<Notifier>);

impl Inquiries for ApiInquiries {
    fn answerer(&self, node: &Arc<Node>) -> Answerer {
        inquiry::answerer(node, self.0.clone())
    }

    fn client_address<'a>(&self, node: &'a Arc<Node>, client: &'a str) -> BoxFuture<'a, Option<SocketAddr>> {
        Box::pin(routes::clients::client_address(node, client))
    }
}
