//! A route: its handler, the role that it needs, and its description.

use std::sync::Arc;

use auth::Role;
use axum::extract::DefaultBodyLimit;
use axum::handler::Handler;
use axum::http::Method;
use axum::routing::MethodRouter;
use server::Node;

use super::ErrorKind;
use super::openapi::{Operation, Signature};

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
}

impl Route {
    pub fn named(self, id: &'static str, summary: &'static str) -> Self {
        Self { id, summary, ..self }
    }

    pub fn fails(self, fails: &'static [ErrorKind]) -> Self {
        Self { fails, ..self }
    }

    /// Replaces the limit for bodies, [`MAX_BODY_BYTES`](super::routes::MAX_BODY_BYTES).
    pub fn max_body(self, bytes: usize) -> Self {
        Self { handler: self.handler.layer(DefaultBodyLimit::max(bytes)), ..self }
    }
}

macro_rules! methods {
    ($($name:ident $method:ident),*) => {$(
        pub(super) fn $name<H, T, I>(role: Option<Role>, path: &'static str, handler: H) -> Route
        where
            H: Handler<T, Arc<Node>> + Signature<I>,
            T: 'static,
        {
            Route {
                method: Method::$method,
                path,
                role,
                id: "",
                summary: "",
                handler: axum::routing::$name(handler),
                describe: H::describe,
                fails: &[],
            }
        }
    )*};
}
methods!(get GET, post POST, put PUT, delete DELETE);
