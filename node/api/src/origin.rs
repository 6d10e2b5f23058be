//! The pages that may use the API: those of this node, and those of other members. When its node dies, a page goes on with
//! another one.

use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use server::Node;

use super::error::ApiError;
use super::fence::STALE_HEADER;
use super::guard::{forbidden, text};
use super::warning::WARNING_HEADER;

/// How long a browser may remember what [`preflight`] says, seconds.
const REMEMBERED_S: &str = "600";

/// The URLs of the members' APIs.
pub(super) fn member_apis(node: &Node) -> Vec<String> {
    let Some(member) = node.member() else { return Vec::new() };
    let state = member.broker.state();
    let status = member.raft.status();
    let known = status.members().filter_map(|member| state.cluster().node(member.node));
    known.map(|known| api_url(node, &known.info.api_addr)).filter(|url| !url.is_empty()).collect()
}

/// The URL of a member's API; empty: it does not listen. All members are taken to be encrypted as this node is.
pub(super) fn api_url(node: &Node, address: &str) -> String {
    if address.is_empty() {
        return String::new();
    }
    let scheme = if node.config().api.tls_files().is_some() { "https" } else { "http" };
    format!("{scheme}://{address}")
}

/// The origin of the page that sends the request, if it is a page of another member; `None`: it is one of this node, or
/// no page at all.
///
/// # Errors
/// It is a page of somebody else.
pub(super) fn other_member(node: &Node, request: &Parts) -> Result<Option<HeaderValue>, ApiError> {
    let headers = &request.headers;
    let (Some(origin), Some(value)) = (text(headers, header::ORIGIN), headers.get(header::ORIGIN)) else {
        return Ok(None);
    };
    let host = text(headers, header::HOST).unwrap_or_default();
    if origin.split_once("://").is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(host)) {
        return Ok(None);
    }
    if is_member(node, origin) {
        return Ok(Some(value.clone()));
    }
    Err(forbidden(format!("origin {origin:?} is not allowed")))
}

/// Whether a page of this origin comes from the API of a member, under its advertised address.
pub(super) fn is_member(node: &Node, origin: &str) -> bool {
    member_apis(node).iter().any(|api| is_at(origin, api))
}

/// Whether a page of this origin comes from the API. Browsers leave out the usual port, and take `localhost` for the
/// machine itself whatever DNS says.
fn is_at(origin: &str, api: &str) -> bool {
    let short = match api.split_once("://") {
        Some(("http", _)) => api.strip_suffix(":80"),
        _ => api.strip_suffix(":443"),
    };
    let api = short.unwrap_or(api);
    origin.eq_ignore_ascii_case(api)
        || origin.eq_ignore_ascii_case(&api.replacen("://127.0.0.1", "://localhost", 1))
}

/// Whether a browser asks if a page may send a request. It sends no key with that.
pub(super) fn is_preflight(request: &Parts) -> bool {
    request.method == Method::OPTIONS && request.headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

/// The page may send whatever the API takes.
pub(super) fn preflight() -> Response {
    let allowed = [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "GET, POST, PUT, DELETE"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "authorization, content-type"),
        (header::ACCESS_CONTROL_MAX_AGE, REMEMBERED_S),
    ];
    (StatusCode::NO_CONTENT, allowed).into_response()
}

/// Lets the page read the response.
pub(super) fn allow(response: &mut Response, origin: HeaderValue) {
    response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    response.headers_mut().insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, STALE_HEADER.into());
    response.headers_mut().append(header::ACCESS_CONTROL_EXPOSE_HEADERS, WARNING_HEADER.into());
    response.headers_mut().append(header::VARY, HeaderValue::from_static("Origin"));
}

#[test]
fn browsers_leave_out_the_usual_port() {
    for (origin, api, is_same) in [
        ("http://n2:18083", "http://n2:18083", true),
        ("HTTP://N2:18083", "http://n2:18083", true),
        ("http://n2", "http://n2:80", true),
        ("https://n2", "https://n2:443", true),
        ("http://localhost:18084", "http://127.0.0.1:18084", true),
        ("http://localhost:18084", "http://127.0.0.1:18083", false),
        ("https://n2", "http://n2:443", false),
        ("http://n2:443", "http://n2:18083", false),
        ("http://n2.evil.example:18083", "http://n2:18083", false),
        ("null", "http://n2:18083", false),
    ] {
        assert_eq!(is_at(origin, api), is_same, "{origin} {api}");
    }
}
