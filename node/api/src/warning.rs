//! A warning about a request that has succeeded. It is a header, because released clients expect some bodies to be `null`.

use std::sync::{Arc, OnceLock};

use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;

pub const WARNING_HEADER: HeaderName = HeaderName::from_static("rookery-warning");

/// Every request has it as an extension.
#[derive(Clone, Default)]
pub struct Warning(Arc<OnceLock<HeaderValue>>);

impl Warning {
    /// The first warning wins. `text` must have no control characters.
    pub fn set(&self, text: &str) {
        if let Ok(value) = HeaderValue::from_str(text) {
            self.0.get_or_init(|| value);
        }
    }
}

pub async fn attach(mut request: Request, next: Next) -> Response {
    let warning = Warning::default();
    request.extensions_mut().insert(warning.clone());
    let mut response = next.run(request).await;
    if let Some(value) = warning.0.get() {
        response.headers_mut().insert(WARNING_HEADER, value.clone());
    }
    response
}
