//! A route: its handler, the role that it needs, and its description.

use std::sync::Arc;

use auth::Role;
use axum::extract::{DefaultBodyLimit, Request};
use axum::handler::Handler;
use axum::http::Method;
use axum::response::Response;
use axum::routing::MethodRouter;
use futures::future::BoxFuture;
use server::Node;

use super::ErrorKind;
use super::budget::{LISTING_BYTES, MESSAGE_PAGE_BYTES};
use super::openapi::{Operation, Signature};
use super::routes::MAX_BODY_BYTES;
use super::tenancy::Tenancy;

pub(super) struct Route {
    pub method: Method,
    /// In axum's syntax.
    pub path: &'static str,
    /// The least role that may use it; `None`: anybody may.
    pub role: Option<Role>,
    /// The `operationId` in the OpenAPI document. Generated clients name their functions after it.
    pub id: &'static str,
    pub summary: &'static str,
    pub handler: MethodRouter<Arc<Node>>,
    /// Describes the parameters and answers, from the handler's signature.
    pub describe: fn(&mut Operation<'_>),
    /// Errors that cannot be seen from the signature.
    pub fails: &'static [ErrorKind],
    pub tenancy: Tenancy,
    /// Whether it is refused while the cluster is below [`state::SERVING_LEVEL`].
    pub needs_floor: bool,
    pub max_body_bytes: usize,
    /// The memory that is reserved before its response is built. Every GET counts as a listing unless it says otherwise.
    pub response_bytes: u64,
}

impl Route {
    pub fn named(self, id: &'static str, summary: &'static str) -> Self {
        Self { id, summary, ..self }
    }

    pub fn fails(self, fails: &'static [ErrorKind]) -> Self {
        Self { fails, ..self }
    }

    /// Serves tenants' keys and takes the `tenant` parameter. The handler must keep to its `View`.
    pub fn for_tenants(self) -> Self {
        Self { tenancy: Tenancy::Keys, ..self }
    }

    /// As [`Self::for_tenants`], but only for callers that are not limited to one.
    pub fn about_tenants(self) -> Self {
        Self { tenancy: Tenancy::Parameter, ..self }
    }

    /// Also serves below [`state::SERVING_LEVEL`]. The handler may only propose commands that every release understands.
    pub fn at_any_level(self) -> Self {
        Self { needs_floor: false, ..self }
    }

    /// Whether it is part of the API proper, rather than a probe or the metrics.
    pub fn is_versioned(&self) -> bool {
        self.path.starts_with("/api/")
    }

    /// Replaces the limit for bodies, [`MAX_BODY_BYTES`].
    pub fn max_body(self, bytes: usize) -> Self {
        Self { handler: self.handler.layer(DefaultBodyLimit::max(bytes)), max_body_bytes: bytes, ..self }
    }

    /// Reserves memory for a response with payloads, or of a similar size.
    pub fn large(self) -> Self {
        Self { response_bytes: MESSAGE_PAGE_BYTES, ..self }
    }

    /// Never waits for memory. The response must be small, or have a bound of its own.
    pub fn unmetered(self) -> Self {
        Self { response_bytes: 0, ..self }
    }
}

/// A handler behind a trait object, so that axum's routing and service layers are compiled once instead of per route.
#[derive(Clone)]
struct ErasedHandler(Arc<dyn Fn(Request, Arc<Node>) -> BoxFuture<'static, Response> + Send + Sync>);

impl ErasedHandler {
    fn new<T>(handler: impl Handler<T, Arc<Node>, Future = BoxFuture<'static, Response>>) -> Self {
        Self(Arc::new(move |request, node| handler.clone().call(request, node)))
    }
}

impl Handler<(), Arc<Node>> for ErasedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, node: Arc<Node>) -> Self::Future {
        (self.0)(request, node)
    }
}

macro_rules! methods {
    ($($name:ident $method:ident),*) => {$(
        pub(super) fn $name<H, T, I>(role: Option<Role>, path: &'static str, handler: H) -> Route
        where
            H: Handler<T, Arc<Node>, Future = BoxFuture<'static, Response>> + Signature<I>,
        {
            Route {
                method: Method::$method,
                path,
                role,
                id: "",
                summary: "",
                handler: axum::routing::$name(ErasedHandler::new(handler)),
                describe: H::describe,
                fails: &[],
                tenancy: Tenancy::Cluster,
                needs_floor: true,
                max_body_bytes: MAX_BODY_BYTES,
                response_bytes: if Method::$method == Method::GET { LISTING_BYTES } else { 0 },
            }
        }
    )*};
}
methods!(get GET, post POST, put PUT, delete DELETE);
