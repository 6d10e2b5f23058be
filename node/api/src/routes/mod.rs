//! The router. The routes are listed in `table.rs`, and their handlers are in the other files, one per topic.

mod apply_lock;
mod archive;
mod backup;
mod backup_copy;
pub(super) mod clients;
mod cluster;
pub(super) mod configuration;
mod dead_letters;
mod delayed;
pub(super) mod events;
pub(super) mod expiries;
mod failover;
pub(super) mod flows;
mod groups;
mod handover;
mod identity;
pub(super) mod jobs;
mod keys;
pub(super) mod live;
mod log;
mod messages;
mod metrics;
pub(super) mod nodes;
pub(super) mod presubscriptions;
pub(super) mod probes;
pub(super) mod queues;
mod rebalance;
pub(super) mod settings;
mod sinks;
pub(super) mod sites;
mod sso;
pub(super) mod streams;
pub(super) mod subscriptions;
mod table;
mod tenants;
mod topics;
mod traces;
pub(super) mod unreadable;

use std::sync::Arc;

use auth::Role;
use axum::extract::{DefaultBodyLimit, MatchedPath};
use axum::http::Method;
use axum::http::request::Parts;
use axum::middleware::from_fn_with_state;
use axum::{Extension, Router};
use broker::audit::Refusals;
use server::Node;

use self::table::ADMIN;
pub(super) use self::table::ROUTES;
use super::budget::{Meter, meter};
use super::guard::{Access, Guard, guard};
use super::route::Route;
use super::tenancy::{Confinement, confine};
use super::{mqtt, page, reply};

/// Largest request body, bytes.
pub(super) const MAX_BODY_BYTES: usize = 64 * 1024;

/// Routes all requests to the API.
pub fn router(node: Arc<Node>, access: Access) -> Router {
    router_with_monitor(node, access, Arc::default())
}

/// As [`router`], with the monitor that the node's background tasks keep current.
pub(super) fn router_with_monitor(node: Arc<Node>, access: Access, sites: Arc<sites::SiteMonitor>) -> Router {
    let routes = ROUTES.iter().flat_map(|(_, routes)| routes);
    routes
        .fold(Router::new(), |router, route| router.route(route.path, route.handler.clone()))
        .route(page::ROOT, axum::routing::get(page::root))
        .route(page::FILES, axum::routing::get(page::other))
        .route(mqtt::PATH, axum::routing::get(mqtt::open))
        .fallback(reply::no_such_path)
        .method_not_allowed_fallback(reply::no_such_method)
        .layer(Extension(Arc::<mqtt::Room>::default()))
        .layer(Extension(Arc::new(live::Watch::new(sites.clone()))))
        .layer(Extension(sites))
        .layer(Extension(Arc::<topics::tree::Filters>::default()))
        .layer(Extension(Arc::<Refusals>::default()))
        .layer(Extension(access.oidc.clone()))
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .layer(from_fn_with_state(Arc::new(Meter::new(node.clone())), meter))
        .layer(from_fn_with_state(Arc::new(Confinement::new(node.clone())), confine))
        .layer(from_fn_with_state(Arc::new(Guard::new(access, node.clone())), guard))
        .with_state(node)
}

/// The route for this method and path.
pub(super) fn find(method: &Method, path: &str) -> Option<&'static Route> {
    // axum answers HEAD by GET.
    let method = if *method == Method::HEAD { &Method::GET } else { method };
    let mut routes = ROUTES.iter().flat_map(|(_, routes)| routes);
    routes.find(|route| route.method == *method && route.path == path)
}

/// The route that a request has matched.
pub(super) fn of_request(request: &Parts) -> Option<&'static Route> {
    find(&request.method, request.extensions.get::<MatchedPath>()?.as_str())
}

/// The least role that a request needs; `None`: it needs no key. Unknown routes need an administrator.
pub(super) fn needed(method: &Method, path: &str) -> Option<Role> {
    find(method, path).map_or(ADMIN, |route| route.role)
}

#[cfg(test)]
mod service_key_tests;
#[cfg(test)]
pub(super) mod tests;
