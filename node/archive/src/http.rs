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

#[derive(Clone, Debug)]
pub(crate) struct Client(legacy::Client<HttpsConnector<legacy::connect::HttpConnector>, HttpRequestBody>);

impl Client {
    pub fn new(config: &ArchiveConfig) -> Result<Self, BadSetting> {
        let is_encrypted = config.endpoint.as_ref().is_none_or(|url| url.is_encrypted());
        let connector = auth_backends::http::connector(is_encrypted, config.ca_file.as_deref())?;
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        Ok(Self(builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT).build(connector)))
    }
}

impl HttpConnector for Client {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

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
