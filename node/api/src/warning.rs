//! Warnings about a request that has succeeded. They are headers, because released clients expect some bodies to be `null`.

use std::sync::Arc;

use auth::lint::{self, Placeholders};
use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;
use parking_lot::Mutex;

use crate::warnings::header_text;

pub const WARNING_HEADER: HeaderName = HeaderName::from_static("rookery-warning");
/// Proxies fail a response whose headers exceed their buffer, which is 4 KiB in nginx.
const HEADERS_MAX_BYTES: usize = 2_500;

/// Every request has it as an extension.
#[derive(Clone, Default)]
pub struct Warning(Arc<Mutex<Collected>>);

#[derive(Default)]
struct Collected {
    texts: Vec<String>,
    omitted: usize,
}

impl Warning {
    pub fn add(&self, text: &str) {
        let text = header_text(text);
        let mut collected = self.0.lock();
        if collected.texts.contains(&text) {
            return;
        }
        if collected.texts.iter().map(String::len).sum::<usize>() + text.len() > HEADERS_MAX_BYTES {
            collected.omitted += 1;
        } else {
            collected.texts.push(text);
        }
    }

    pub fn extend(&self, texts: impl IntoIterator<Item = String>) {
        texts.into_iter().for_each(|text| self.add(&text));
    }

    pub fn check_filters<'a>(&self, filters: impl IntoIterator<Item = &'a str>, placeholders: Placeholders) {
        self.extend(filters.into_iter().filter_map(|filter| lint::filter(filter, placeholders)));
    }
}

pub async fn attach(mut request: Request, next: Next) -> Response {
    let warning = Warning::default();
    request.extensions_mut().insert(warning.clone());
    let mut response = next.run(request).await;
    if !response.status().is_success() {
        return response;
    }
    let Collected { mut texts, omitted } = std::mem::take(&mut *warning.0.lock());
    if omitted > 0 {
        texts.push(format!("{omitted} more warnings are not shown"));
    }
    for value in texts.iter().filter_map(|text| HeaderValue::from_str(text).ok()) {
        response.headers_mut().append(WARNING_HEADER, value);
    }
    response
}

#[cfg(test)]
mod tests;
