//! The node's HTTP client, for `object_store`.

use std::time::Duration;

use async_trait::async_trait;
use auth::BadSetting;
use config::ArchiveConfig;
use http_body_util::BodyExt as _;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpResponseBody, HttpService,
};

/// S3 closes a connection that has been idle for a few seconds more.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Makes `object_store` send all requests, including those for credentials, through one client.
#[derive(Clone, Debug)]
pub(super) struct Connector(pub HttpClient);

impl Connector {
    /// Blocks.
    pub fn new(config: &ArchiveConfig) -> Result<Self, BadSetting> {
        // A token service needs TLS even if the bucket does not.
        let needs_tls =
            config.workload_identity || config.endpoint.as_ref().is_none_or(|url| url.is_encrypted());
        let connector = auth_backends::http::connector(needs_tls, config.ca_file.as_deref())?;
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        let client = builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT).build(connector);
        Ok(Self(HttpClient::new(Client(client))))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

#[derive(Debug)]
struct Client(legacy::Client<HttpsConnector<legacy::connect::HttpConnector>, HttpRequestBody>);

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // This kind is always retried. Every request of the archive is safe to repeat.
        let response =
            self.0.request(request).await.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
        let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}
