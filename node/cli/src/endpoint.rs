//! The address of a node's API, and connections to it.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};

use auth::{BadSetting, Password};
use auth_backends::http as http_client;
use axum::body::Body;
use http::{HeaderValue, Request, Response, Uri, header};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use mqtt::Tenant;
use tokio::net::UnixStream;
use tower::Service;
use util::text;

use super::args::{API_PORT, NodeArgs};
use super::exit::{Exit, Failure};
use super::local::Socket;

/// The environment variable for an API key. (`ROOKERY_TOKEN` is for a join token.)
pub(super) const KEY_VARIABLE: &str = "ROOKERY_API_TOKEN";

/// The address of a node's API, and the credentials for it.
#[derive(Clone, Debug, Default)]
pub struct Endpoint {
    /// HOST:PORT, `https://HOST:PORT` or `unix:PATH`.
    address: String,
    key: Option<Password>,
    ca_file: Option<PathBuf>,
    /// The name to expect in the certificate, instead of the host of `address`.
    server_name: Option<String>,
    /// Neither an address nor a key was given: any node on this machine will do.
    pub(super) is_default: bool,
    /// Another node of the cluster answers instead of the default one.
    pub(super) stands_in: bool,
    /// The user that must listen on the socket, if it was found and not named.
    owner: Option<u32>,
    /// The tenant to which requests are confined.
    pub(super) tenant: Option<Tenant>,
}

impl From<String> for Endpoint {
    fn from(address: String) -> Self {
        Self { address, ..Self::default() }
    }
}

impl From<Socket> for Endpoint {
    fn from(Socket { path, owner, stands_in }: Socket) -> Self {
        let address = format!("unix:{}", path.display());
        Self { address, owner: Some(owner), stands_in, ..Self::default() }
    }
}

impl From<NodeArgs> for Endpoint {
    fn from(NodeArgs { address, key, ca_file, tenant }: NodeArgs) -> Self {
        let in_environment = || std::env::var(KEY_VARIABLE).ok().map(|key| text::secret(key.as_bytes()));
        let key =
            key.or_else(|| in_environment().filter(|key| !key.is_empty()).map(|key| Password::new(&key)));
        let is_open = address.is_none() && key.is_none() && ca_file.is_none();
        let address = address.unwrap_or_else(|| format!("127.0.0.1:{API_PORT}"));
        Self { address, key, ca_file, tenant, is_default: is_open, ..Self::default() }
    }
}

pub(super) enum Client {
    Tcp(legacy::Client<HttpsConnector<HttpConnector>, Body>),
    Unix(legacy::Client<UnixConnector, Body>),
}

impl Client {
    pub(super) async fn request(&self, request: Request<Body>) -> Result<Response<Body>, legacy::Error> {
        let response = match self {
            Self::Tcp(client) => client.request(request).await,
            Self::Unix(client) => client.request(request).await,
        };
        response.map(|response| response.map(Body::new))
    }
}

/// Connects to a Unix socket and ignores the URI.
#[derive(Clone)]
pub(super) struct UnixConnector {
    path: PathBuf,
    owner: Option<u32>,
}

impl Service<Uri> for UnixConnector {
    type Response = TokioIo<UnixStream>;
    type Error = std::io::Error;
    type Future = Pin<Box<dyn Future<Output = std::io::Result<TokioIo<UnixStream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self { path, owner } = self.clone();
        Box::pin(async move {
            let stream = UnixStream::connect(path).await?;
            if owner.is_some_and(|owner| stream.peer_cred().map_or(true, |peer| peer.uid() != owner)) {
                return Err(std::io::Error::other("the socket is now owned by another user"));
            }
            Ok(TokioIo::new(stream))
        })
    }
}

impl Endpoint {
    pub(super) fn with_server_name(self, server_name: Option<String>) -> Self {
        Self { server_name, ..self }
    }

    pub(super) fn without_tenant(&self) -> Self {
        Self { tenant: None, ..self.clone() }
    }

    /// Whether it is a plaintext port of this machine, and there is no key for it.
    pub(super) fn is_keyless_loopback(&self) -> bool {
        let is_loopback = |host: &str| {
            host == "localhost"
                || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        };
        let url = self.base().parse::<Uri>().unwrap_or_default();
        self.key.is_none()
            && self.socket().is_none()
            && url.scheme_str() == Some("http")
            && url.host().is_some_and(is_loopback)
    }

    /// As the user gave it.
    pub fn address(&self) -> &str {
        &self.address
    }

    fn socket(&self) -> Option<&Path> {
        self.address.strip_prefix("unix:").map(Path::new)
    }

    pub(super) fn client(&self) -> Result<Client, BadSetting> {
        let builder = legacy::Client::builder(TokioExecutor::new());
        if let Some(path) = self.socket() {
            return Ok(Client::Unix(
                builder.build(UnixConnector { path: path.to_owned(), owner: self.owner }),
            ));
        }
        if let Some(name) = self.server_name.clone() {
            let name =
                name.try_into().map_err(|_| BadSetting::new("server_name", "the server name is invalid"))?;
            let config =
                http_client::trusting(http_client::roots(self.ca_file.as_deref())?)?.with_no_client_auth();
            let connector = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http();
            let connector = connector.with_server_name_resolver(FixedServerNameResolver::new(name));
            return Ok(Client::Tcp(builder.build(connector.enable_http1().build())));
        }
        let is_encrypted = self.address.starts_with("https://");
        let connector = http_client::connector(is_encrypted, self.ca_file.as_deref())?;
        Ok(Client::Tcp(builder.build(connector)))
    }

    /// The URL that the paths of requests are appended to.
    fn base(&self) -> String {
        match self.address.trim_end_matches('/') {
            _ if self.socket().is_some() => "http://localhost".to_owned(),
            url if url.starts_with("https://") || url.starts_with("http://") => url.to_owned(),
            address => format!("http://{address}"),
        }
    }

    /// Completes a request with its URL and the API key.
    ///
    /// # Errors
    /// The address or the key is invalid.
    pub(super) fn request(
        &self,
        request: http::request::Builder,
        path: &str,
        body: Body,
    ) -> Result<Request<Body>, Failure> {
        let request = request.uri(format!("{}{path}", self.base())).body(body);
        let mut request = request.map_err(|_| {
            let address = &self.address;
            Failure::new(Exit::Usage, format!("{address:?} is not HOST:PORT, https://HOST:PORT or unix:PATH"))
        })?;
        if let Some(key) = &self.key {
            request.headers_mut().insert(header::AUTHORIZATION, bearer(key)?);
        }
        Ok(request)
    }
}

fn bearer(key: &Password) -> Result<HeaderValue, Failure> {
    let value = HeaderValue::from_bytes(&[b"Bearer ", key.expose()].concat());
    let mut value = value.map_err(|_| Failure::new(Exit::Usage, "the API key has invalid characters"))?;
    value.set_sensitive(true);
    Ok(value)
}
