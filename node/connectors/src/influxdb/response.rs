//! Classifies the responses to a write.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Point;
use crate::Outage;
use crate::http::{Answer, Client};

/// How much of a cause is reported, characters.
const TOLD_MAX: usize = 400;

/// Phrases of errors that a point's content causes. Cardinality and column limits have the same statuses, but an
/// operator can raise them.
const INVALID: [&str; 14] = [
    "field type conflict",
    "invalid column type",
    "schema conflict",
    "beyond retention policy",
    "outside retention policy",
    "retention period",
    "unable to parse",
    "invalid tag key",
    "invalid unicode",
    "is too long",
    // QuestDB
    "cast error from protocol type",
    "Could not parse entire line",
    "invalid column name",
    "INVALID_TABLE_NAME",
];
/// InfluxDB 1 and 2 start an error like this only if retention is the sole cause.
const EXPIRED: [&str; 2] = ["partial write: points beyond retention policy", "partial write: dropped "];

pub(super) enum Verdict {
    Stored,
    /// The points at these positions of the request, at least one, are invalid. There may be others.
    Invalid(BTreeMap<usize, String>),
    /// The request has several points, and the response does not identify the invalid ones.
    SomeInvalid,
    Unavailable(Outage),
    Failed(String),
}

impl Verdict {
    pub(super) fn of(answer: Answer, points: &[Point], client: &Client) -> Self {
        if let Some(outage) = answer.outage {
            return Self::Unavailable(outage);
        }
        let body = String::from_utf8_lossy(&answer.body);
        match answer.status.as_u16() {
            // Anything else, such as the 200 of a login page, does not come from a write endpoint.
            204 => Self::Stored,
            401 | 403 | 404 | 503 => {
                Self::Unavailable(Outage { why: explain(&answer, client), retry_after: None })
            }
            413 => invalid(&answer, points),
            400 | 422 if is_about_content(&body) => invalid(&answer, points),
            _ => Self::Failed(explain(&answer, client)),
        }
    }
}

fn is_about_content(error: &str) -> bool {
    INVALID.iter().any(|phrase| error.contains(phrase))
}

fn invalid(answer: &Answer, points: &[Point]) -> Verdict {
    let response: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    // Line numbers are ambiguous if a string spans lines.
    if !points.iter().any(|point| point.line.contains('\n')) {
        let errors = response["data"].as_array().into_iter().flatten();
        let causes: BTreeMap<_, _> = errors.filter_map(|error| line_error(error, points.len())).collect();
        if !causes.is_empty() {
            return Verdict::Invalid(causes);
        }
    }
    let texts = [&response["data"][0]["error_message"], &response["message"], &response["error"]];
    let message = texts.into_iter().find_map(Value::as_str).unwrap_or(&answer.told);
    // Spares a backlog that has outlived the retention period two requests per point.
    let dropped: Option<usize> =
        message.split_once(" dropped=").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    let cause = message.trim_start_matches("failure writing points to database: ");
    let have_all_expired = dropped == Some(points.len())
        && cause.matches(" dropped=").count() == 1
        && EXPIRED.iter().any(|start| cause.starts_with(start));
    if points.len() == 1 || have_all_expired {
        return Verdict::Invalid((0..points.len()).map(|at| (at, excerpt(cause))).collect());
    }
    Verdict::SomeInvalid
}

/// InfluxDB 3 names the lines. Bisection would be slow there, since each write waits for a WAL flush.
fn line_error(error: &Value, lines: usize) -> Option<(usize, String)> {
    let at = usize::try_from(error["line_number"].as_u64()?).ok()?.checked_sub(1)?;
    let message = error["error_message"].as_str()?;
    (at < lines && is_about_content(message)).then(|| (at, excerpt(message)))
}

/// Keeps both ends: a parse error quotes the whole line before its cause.
fn excerpt(message: &str) -> String {
    let mut chars: Vec<char> =
        message.chars().map(|char| if char.is_control() { ' ' } else { char }).collect();
    if chars.len() > TOLD_MAX {
        let end = chars.split_off(chars.len() - TOLD_MAX / 2);
        chars.truncate(TOLD_MAX / 2);
        chars.push('…');
        chars.extend(end);
    }
    chars.into_iter().collect()
}

/// InfluxDB 2 and 3 refuse a write without points, after they have authorized it.
pub(super) fn is_about_empty_write(answer: &Answer) -> bool {
    let body = String::from_utf8_lossy(&answer.body);
    answer.status == 400 && ["requires points", "empty"].iter().any(|phrase| body.contains(phrase))
}

/// An error that is not about a point, with the remedy if there is an obvious one.
pub(super) fn explain(answer: &Answer, client: &Client) -> String {
    let told = &answer.told;
    client.about(match answer.status.as_u16() {
        200..=299 => format!("status {} instead of 204: is the server InfluxDB?", answer.status),
        401 | 403 => format!("{told}; check the credentials and their write permission"),
        404 => format!("{told}; create the database or bucket, or check the options version, org and path"),
        _ => told.clone(),
    })
}
