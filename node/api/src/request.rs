//! Extractors that refuse invalid requests with our own errors, and helpers for handlers.

use std::borrow::Cow;
use std::fmt::Display;
use std::ops::RangeInclusive;

use axum::Json;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::request::Parts;
use bytes::Bytes;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use util::{env, text};

use super::ErrorKind;
use super::error::ApiError;

/// The result of a handler.
pub(super) type Reply<T> = Result<Json<T>, ApiError>;

/// The path parameters.
pub(super) struct Path<T>(pub T);

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for Path<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let path = axum::extract::Path::from_request_parts(parts, state).await;
        path.map(|axum::extract::Path(value)| Self(value)).map_err(|e| ApiError::invalid(e.body_text()))
    }
}

/// The query string.
pub(super) struct Query<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let query = axum::extract::Query::try_from_uri(&parts.uri);
        query.map(|axum::extract::Query(value)| Self(value)).map_err(|e| ApiError::invalid(e.body_text()))
    }
}

/// A JSON body, in any encoding that editors save. Errors do not repeat the body, which may hold a secret.
pub(super) struct Body<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let bytes = Bytes::from_request(Request::from_parts(parts.clone(), body), state).await;
        let bytes = decoded(&bytes.map_err(|e| unusable(&e.body_text()))?)?;
        let json = Json::from_request(Request::from_parts(parts, bytes.into()), state).await;
        json.map(|Json(value)| Self(value)).map_err(|e| unusable(&e.body_text()))
    }
}

fn decoded(body: &Bytes) -> Result<Bytes, ApiError> {
    match text::decode(body) {
        Ok(Cow::Borrowed(_)) => Ok(body.clone()),
        Ok(Cow::Owned(text)) => Ok(text.into()),
        Err(error) => Err(unusable(&format!("the body: {error}"))),
    }
}

fn unusable(what: &str) -> ApiError {
    let what =
        what.replacen("Failed to deserialize the JSON body into the target type", "invalid request body", 1);
    ApiError::invalid(text::without_values(&what))
}

/// A JSON body that may be left out. Unlike axum's `Option`, this reads a body without a Content-Type too.
pub(super) struct Optional<T>(pub T);

impl<T: DeserializeOwned + Default, S: Send + Sync> FromRequest<S> for Optional<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let bytes = Bytes::from_request(request, state).await.map_err(|e| unusable(&e.body_text()))?;
        if bytes.is_empty() {
            return Ok(Self(T::default()));
        }
        let json = Json::from_bytes(&decoded(&bytes)?);
        json.map(|Json(value)| Self(value)).map_err(|e| unusable(&e.body_text()))
    }
}

/// A body of text, in any encoding that editors save.
pub(super) struct TextBody(pub String);

impl<S: Send + Sync> FromRequest<S> for TextBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let bytes = Bytes::from_request(request, state).await.map_err(|e| unusable(&e.body_text()))?;
        let text = text::decode_lines(&bytes).map_err(|error| unusable(&format!("the body: {error}")))?;
        Ok(Self(text.into_owned()))
    }
}

/// Most items on a page, and how many a page has if the request does not say.
pub(super) const MAX_PAGE: usize = 1_000;
pub(super) const DEFAULT_PAGE: usize = 100;

/// The query of a listing without filters.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Paging {
    pub cursor: Option<String>,
    pub limit: Option<usize>,
}

/// How many items a page may have.
pub(super) fn page_limit(limit: Option<usize>) -> usize {
    limit.unwrap_or(DEFAULT_PAGE).clamp(1, MAX_PAGE)
}

/// The cursor of the next page; `None`: this is the last. Items are ordered by their first part.
pub(super) fn next_cursor<K: ToString, V>(page: &[(K, V)], limit: usize) -> Option<String> {
    page.last().filter(|_| page.len() == limit).map(|(key, _)| key.to_string())
}

/// Refuses a value outside the bounds.
pub(super) fn check_bounds<T: PartialOrd + Display>(
    name: &str,
    value: &T,
    bounds: &RangeInclusive<T>,
) -> Result<(), ApiError> {
    if bounds.contains(value) {
        return Ok(());
    }
    Err(ApiError::invalid(format!("{name} must be from {} to {}", bounds.start(), bounds.end())))
}

/// Completes a change even if the caller disconnects.
///
/// Not an `async fn`, whose future would contain `change`: the compiler would prove it `Send` again in every handler.
pub(super) fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> impl Future<Output = Reply<T>> {
    let change: BoxFuture<'static, _> = Box::pin(broker::inherit_credential(change));
    // A channel instead of the join handle, which would instantiate tokio's task harness for every `T`.
    let (sender, result) = oneshot::channel();
    env::spawn(async move { drop(sender.send(change.await)) });
    let stopping = |_| Err(ApiError::new(ErrorKind::Unavailable, "the node is stopping"));
    async move { result.await.unwrap_or_else(stopping).map(Json) }
}

#[cfg(test)]
mod batch_tests;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::{Here, call};

    #[tokio::test]
    async fn a_body_may_have_a_byte_order_mark_and_is_never_repeated() {
        let here = Here::new().await;
        let marked = |body| format!("\u{feff}{body}");
        let kick = call("POST", "/api/v1/clients/kick").json(&json!(null));
        let kick = kick.body(marked(json!({ "filter": { "user": "x" } })));
        assert_eq!(kick.status(&here).await, 503, "the request is valid, but there is no cluster");
        for (body, status) in [(json!({ "force": true }), 503), (json!({ "force": 1 }), 400)] {
            let untyped = call("POST", "/api/v1/cluster/rotate-ca").body(marked(body));
            assert_eq!(untyped.status(&here).await, status);
        }
        for body in [json!({"password": 20_261_220}), json!("20261220"), json!({"password": {"20261220": 1}})]
        {
            let (status, answer) = call("PUT", "/api/v1/users/ann").json(&body).text(&here).await;
            assert!(status == 400 && !answer.contains("2026"), "{body}: {answer}");
        }
    }
}
