//! The OpenAPI document of the API, generated from the table of routes and the signatures of their handlers.

mod about;
mod document;
mod operation;
#[cfg(test)]
mod page;
mod portable;
mod signature;

use std::sync::LazyLock;

use axum::Json;
use serde_json::{Map, Value};

pub(super) use operation::Operation;
pub(super) use signature::Signature;

/// The document, generated on first use.
pub(super) static DOCUMENT: LazyLock<Map<String, Value>> = LazyLock::new(document::document);

/// `GET /api/v1/openapi.json`
pub(super) async fn show() -> Json<&'static Map<String, Value>> {
    Json(&DOCUMENT)
}
