//! The bodies of `_bulk` requests and responses.

use std::iter::successors;

use bytes::Bytes;
use serde_json::Value;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::Item;
use crate::http::REQUEST_MAX_BYTES;
use crate::pattern::escape_json;

const TIME: &str = "@timestamp";
/// How much of an error is reported, characters.
const TOLD_MAX: usize = 300;

/// Error types that mean that a document does not fit the mapping.
const INVALID: [&str; 3] =
    ["mapper_parsing_exception", "document_parsing_exception", "max_bytes_length_exceeded_exception"];
/// The servers use the same types for limits that can be raised, and for mistakes in index templates. These phrases
/// in a reason tell them apart.
const REPAIRABLE: [&str; 5] = [
    "Limit of ",
    "[index.mapping.",
    "Failed to parse mapping",
    "has not been configured",
    "failed to find type parsed",
];

pub struct Document<'a> {
    /// Its position in the batch.
    pub row: usize,
    pub index: String,
    pub item: &'a Item,
}

/// The result for one document.
#[derive(Clone, Debug)]
pub enum Status {
    Stored,
    /// Its content is the cause.
    Invalid(String),
    /// The server is overloaded.
    Throttled(String),
    Failed(String),
}

/// The request body for as many documents as fit, and their number.
pub fn body(documents: &[Document]) -> (Bytes, usize) {
    let (mut body, mut count) = (String::new(), 0);
    for Document { index, item, .. } in documents {
        // The payload stays a string: existing indexes have mapped it as text.
        let row = item.row.to_json();
        if count > 0 && body.len() + row.len() > REQUEST_MAX_BYTES {
            break;
        }
        let (index, id) = (escape_json(index), escape_json(&item.id));
        body.extend(["{\"create\":{\"_index\":\"", &index, "\",\"_id\":\"", &id, "\"}}\n"]);
        match date(item.at_ms).filter(|_| item.row.get(TIME).is_none()) {
            None => body.push_str(&row),
            Some(date) => {
                let comma = if item.row.0.is_empty() { "" } else { "," };
                body.extend(["{\"", TIME, "\":\"", &date, "\"", comma, &row[1..]]);
            }
        }
        body.push('\n');
        count += 1;
    }
    (body.into(), count)
}

/// In the form that both servers recognise as a date.
fn date(at_ms: u64) -> Option<String> {
    let at = OffsetDateTime::from_unix_timestamp_nanos(i128::from(at_ms) * 1_000_000).ok()?;
    at.format(&Rfc3339).ok()
}

/// The results for `count` documents; `None`: this is not a response to such a request.
pub fn results(response: &[u8], count: usize) -> Option<Vec<Status>> {
    let response: Value = serde_json::from_slice(response).ok()?;
    if response["errors"] == false {
        return Some(vec![Status::Stored; count]);
    }
    let items = response["items"].as_array().filter(|items| items.len() == count)?;
    Some(items.iter().map(|item| status(&item["create"])).collect())
}

fn status(result: &Value) -> Status {
    let code = result["status"].as_u64().unwrap_or(500);
    let errors = successors(result.get("error"), |error| error.get("caused_by"));
    let causes: Vec<(&str, &str)> = errors
        .map(|error| {
            (error["type"].as_str().unwrap_or_default(), error["reason"].as_str().unwrap_or_default())
        })
        .collect();
    let has_type = |types: &[&str]| causes.iter().any(|(kind, _)| types.contains(kind));
    let is_repairable =
        || causes.iter().any(|(_, reason)| REPAIRABLE.iter().any(|text| reason.contains(text)));
    let told = || {
        let causes: String = causes.iter().map(|(kind, reason)| format!(": {kind}: {reason}")).collect();
        format!("status {code}{causes}").chars().take(TOLD_MAX).collect()
    };
    match code {
        200..=299 => Status::Stored,
        // A document with this id exists, so an earlier attempt has succeeded.
        409 if has_type(&["version_conflict_engine_exception"]) => Status::Stored,
        400 if has_type(&INVALID) && !is_repairable() => Status::Invalid(told()),
        // The block of a full disk is a 429 too, but applies to single indexes.
        429 if !has_type(&["cluster_block_exception"]) => Status::Throttled(told()),
        _ => Status::Failed(told()),
    }
}
