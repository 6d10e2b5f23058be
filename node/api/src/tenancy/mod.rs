//! Confines a request to a tenant: that of the caller's key, or the one in the `tenant` parameter.

pub mod allowance;
pub mod contents;
mod cursor;
mod localize;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use broker::audit::Refusals;
use mqtt::Tenant;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use server::{Member, Node};

use self::localize::Localize;
use crate::caller::{Caller, Via};
use crate::error::ApiError;
use crate::guard::forbidden;
use crate::members::member_of;
use crate::request::Path;
use crate::{ErrorKind, routes, warning};

pub const PARAMETER: &str = "tenant";

/// How a route relates to tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tenancy {
    /// It concerns the whole cluster. A tenant's key is refused, and so is the parameter.
    Cluster,
    /// It takes the parameter, but refuses a tenant's key.
    Parameter,
    /// It takes the parameter and serves a tenant's key.
    Keys,
}

/// The namespace of a request. A handler converts what it receives to global names, and its response to local ones.
/// Without a tenant, both are the same.
#[derive(Clone, Debug, Default)]
pub struct View(pub Option<Tenant>);

impl View {
    pub fn tenant(&self) -> Option<&Tenant> {
        self.0.as_ref()
    }

    /// The global form of a client ID, or of the name of a user, group, stream or work queue. An empty name stays
    /// empty, so that validation still rejects it.
    pub fn name(&self, local: String) -> String {
        self.tenant().filter(|_| !local.is_empty()).map(|tenant| tenant.qualify(&local)).unwrap_or(local)
    }

    /// As [`Self::name`], for a topic or filter.
    pub fn topic(&self, local: String) -> String {
        self.tenant().filter(|_| !local.is_empty()).map(|tenant| tenant.mount(&local)).unwrap_or(local)
    }

    /// The global form of a cursor. [`confine`] converts the one in the query.
    pub fn cursor(&self, local: String) -> String {
        self.tenant().and_then(|tenant| cursor::to_global(&local, tenant)).unwrap_or(local)
    }

    pub fn has_name(&self, global: &str) -> bool {
        self.local_name(global).is_some()
    }

    pub fn has_topic(&self, global: &str) -> bool {
        self.local_topic(global).is_some()
    }

    pub fn local_name<'a>(&self, global: &'a str) -> Option<&'a str> {
        self.tenant().map_or(Some(global), |tenant| tenant.local_name(global))
    }

    pub fn local_topic<'a>(&self, global: &'a str) -> Option<Cow<'a, str>> {
        self.tenant().map_or(Some(global.into()), |tenant| tenant.unmount(global))
    }

    pub fn show<T: Localize>(&self, mut response: T) -> T {
        if let Some(tenant) = self.tenant() {
            response.localize(tenant);
        }
        response
    }

    pub fn json<T: Localize>(&self, response: T) -> Json<T> {
        Json(self.show(response))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for View {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let view = parts.extensions.get().cloned();
        view.ok_or_else(|| ApiError::new(ErrorKind::Internal, "the request has no namespace"))
    }
}

/// The only path parameter, as a global name.
pub struct Name(pub String);

impl<S: Send + Sync> FromRequestParts<S> for Name {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Path(local) = Path::from_request_parts(parts, state).await?;
        Ok(Self(View::from_request_parts(parts, state).await?.name(local)))
    }
}

pub fn no_such_tenant(name: &str) -> ApiError {
    ApiError::new(ErrorKind::NotFound, format!("tenant {name:?} not found"))
}

pub fn ensure_declared(member: &Member, tenant: &str) -> Result<(), ApiError> {
    member.broker.state().settings().tenant(tenant).map(drop).ok_or_else(|| no_such_tenant(tenant))
}

pub struct Confinement {
    node: Arc<Node>,
    refusals: Refusals,
}

/// Passes an admitted request on with its [`View`], or refuses it.
pub async fn confine(State(confinement): State<Arc<Confinement>>, request: Request, next: Next) -> Response {
    let (mut parts, body) = request.into_parts();
    let view = match confinement
        .view_of(&mut parts)
        .and_then(|view| convert_cursor(&mut parts, &view).map(|()| view))
    {
        Ok(view) => view,
        Err(refusal) => return refusal.into_response(),
    };
    parts.extensions.insert(view.clone());
    let mut response = warning::attach(Request::from_parts(parts, body), next).await;
    match response.extensions_mut().remove::<ApiError>() {
        Some(error) if view.tenant().is_some() => view.show(error).into_response(),
        _ => response,
    }
}

impl Confinement {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, refusals: Refusals::default() }
    }

    fn view_of(&self, request: &mut Parts) -> Result<View, ApiError> {
        let caller = request.extensions.get::<Caller>().map(|caller| caller.admission.clone());
        // The guard has admitted it to something public, and it must not learn which tenants exist.
        let Some(caller) = caller.filter(|caller| caller.role().is_some()) else {
            return Ok(View::default());
        };
        let path = request.extensions.get::<MatchedPath>();
        let route = path.and_then(|path| routes::find(&request.method, path.as_str()));
        let tenancy = route.map_or(Tenancy::Cluster, |route| route.tenancy);
        let named = take_parameter(request, PARAMETER)?;
        let named: Option<Tenant> = named.map(|name| name.parse().map_err(ApiError::invalid)).transpose()?;
        if let Some(own) = caller.tenant() {
            if tenancy == Tenancy::Keys && named.is_none_or(|named| named == *own) {
                return Ok(View(Some(own.clone())));
            }
            let what = format!(
                "the {} is limited to the tenant {own}, and this request reaches beyond it",
                caller.holder()
            );
            if let Some(Via::Tcp(from)) = request.extensions.get() {
                self.refusals.note_request(
                    self.node.events(),
                    from.ip(),
                    caller.key().or(caller.user()),
                    request.uri.path(),
                    &what,
                );
            }
            return Err(forbidden(what));
        }
        match (named, route) {
            (Some(named), _) if tenancy != Tenancy::Cluster => {
                ensure_declared(&*member_of(&self.node)?, named.name())?;
                Ok(View(Some(named)))
            }
            (Some(_), Some(route)) if route.role.is_some() => Err(ApiError::invalid(
                "this applies to the whole cluster, not to one tenant: omit --tenant (tenant), and unset \
                 ROOKERY_TENANT",
            )),
            _ => Ok(View::default()),
        }
    }
}

fn convert_cursor(request: &mut Parts, view: &View) -> Result<(), ApiError> {
    if view.tenant().is_some()
        && let Some(local) = take_parameter(request, "cursor")?
    {
        let uri =
            format!("{}&cursor={}", request.uri, utf8_percent_encode(&view.cursor(local), NON_ALPHANUMERIC));
        request.uri = uri.parse().map_err(ApiError::invalid)?;
    }
    Ok(())
}

/// Removes a parameter from the query, since handlers reject those that they do not know.
fn take_parameter(request: &mut Parts, wanted: &str) -> Result<Option<String>, ApiError> {
    let decoded = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
    let (mut values, mut others) = (Vec::new(), Vec::new());
    for pair in request.uri.query().unwrap_or_default().split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        if decoded(name) == wanted { values.push(decoded(value)) } else { others.push(pair) }
    }
    let Some(value) = values.pop() else { return Ok(None) };
    if !values.is_empty() {
        return Err(ApiError::invalid(format!("{wanted}: given more than once")));
    }
    request.uri =
        format!("{}?{}", request.uri.path(), others.join("&")).parse().map_err(ApiError::invalid)?;
    Ok(Some(value))
}
