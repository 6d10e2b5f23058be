//! The HTTP API of a simulated node: the real router, guard included, called in the node's process without a socket.

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use api::{Access, Via};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, header};
use cluster::store::Identity;
use config::{Config, Sources};
use serde_json::Value;
use server::{Configuration, Member, Node};
use tower::ServiceExt as _;

const STALE_HEADER: &str = "rookery-stale";

/// A request. Without a key, it arrives on the node's Unix socket.
pub struct Call {
    method: Method,
    path: String,
    body: Option<Value>,
    secret: Option<String>,
}

pub struct Reply {
    pub status: u16,
    /// The node says that its state may be out of date.
    pub is_stale: bool,
    pub body: Value,
}

impl Reply {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

impl Call {
    /// `path` is relative to `/api/v1/`.
    pub fn new(method: Method, path: &str) -> Self {
        Self { method, path: format!("/api/v1/{path}"), body: None, secret: None }
    }

    pub fn json(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    pub fn with_key(self, secret: String) -> Self {
        Self { secret: Some(secret), ..self }
    }

    pub async fn send(self, router: Router) -> Reply {
        let request = Request::builder()
            .method(self.method)
            .uri(self.path)
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, "application/json");
        let request = match self.secret {
            None => request.extension(Via::Socket { uid: 0 }),
            Some(secret) => request
                .header(header::AUTHORIZATION, format!("Bearer {secret}"))
                .extension(Via::Tcp(SocketAddr::from((Ipv4Addr::LOCALHOST, 5000)))),
        };
        let body = self.body.map_or_else(Body::empty, |json| json.to_string().into());
        let Ok(response) = router.oneshot(request.body(body).expect("a valid request")).await;
        let (parts, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.expect("a body in memory");
        Reply {
            status: parts.status.as_u16(),
            is_stale: parts.headers.get(STALE_HEADER).is_some_and(|value| value == "true"),
            body: serde_json::from_slice(&bytes).unwrap_or_default(),
        }
    }
}

/// # Errors
/// When the simulation's settings are no longer valid.
pub fn router(member: Arc<Member>, identity: Arc<Identity>) -> Result<Router, Box<dyn Error + Send + Sync>> {
    // The throttle tells guesses apart by randomly keyed hashes, which must not affect the timing of a run.
    let assignments = vec!["auth.failed_login_delay_ms=0".to_owned()];
    let effective =
        Config::read(None, std::iter::empty(), &assignments).map_err(|error| error.to_string())?;
    let configuration = Configuration::new(Sources { file: None, assignments }, effective);
    Ok(api::router(Node::simulated(member, identity, configuration), Access::default()))
}
