//! One lane's rows on their way to a remote broker, and what the broker's answers mean for them.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::ReasonCode;

use super::form::Draft;
use crate::{Outage, Outcome, Report, Scope};

/// The name of a flow, and the id of one of its rows.
pub type RowId = (Arc<str>, Arc<str>);

pub struct Row {
    pub id: RowId,
    /// The ordering key.
    pub key: Arc<str>,
    pub draft: Draft,
}

/// What an error code of the broker is about.
#[derive(PartialEq, Eq)]
pub enum Cause {
    Message,
    Broker,
    /// Either, such as a missing permission, which may concern one topic or all.
    Unknown,
}

impl Cause {
    pub fn of(reason: ReasonCode) -> Self {
        match reason {
            ReasonCode::PayloadFormatInvalid | ReasonCode::TopicNameInvalid | ReasonCode::PacketTooLarge => {
                Self::Message
            }
            ReasonCode::QuotaExceeded
            | ReasonCode::MessageRateTooHigh
            | ReasonCode::ServerBusy
            | ReasonCode::ServerShuttingDown
            | ReasonCode::SessionTakenOver
            | ReasonCode::KeepAliveTimeout
            | ReasonCode::UseAnotherServer
            | ReasonCode::ServerMoved
            | ReasonCode::ConnectionRateExceeded
            | ReasonCode::MaximumConnectTime => Self::Broker,
            _ => Self::Unknown,
        }
    }
}

/// What the broker has said about a message. Only a link says more than a reason code.
pub enum Answer {
    Code(ReasonCode),
    Held { scopes: Vec<Scope>, cause: u32, reason: String },
    Expired,
    Unavailable(ReasonCode),
}

impl From<ReasonCode> for Answer {
    fn from(reason: ReasonCode) -> Self {
        Self::Code(reason)
    }
}

pub struct Batch {
    /// The broker's address, for errors.
    place: String,
    rows: Vec<Row>,
    /// The least time between two messages on the connection.
    pub interval: Duration,
    /// No row from this one on has been sent.
    next: usize,
    /// Rows that were sent and have no outcome.
    unanswered: usize,
    failed_keys: HashSet<Arc<str>>,
    held_topics: HashSet<String>,
    /// The batch is a site bridge's, which takes a denial as final, and holds a topic that is over a quota.
    pub is_site: bool,
    /// See [`site_link::Context::attempt`].
    pub attempt: u32,
    pub report: Report,
}

impl Batch {
    pub fn new(place: String, rows: Vec<Row>, interval: Duration) -> Self {
        let mut report = Report::new(rows.len());
        for (outcome, row) in report.outcomes.iter_mut().zip(&rows) {
            if row.draft.has_returned {
                *outcome = Outcome::Skipped;
            } else if let Some(fault) = &row.draft.fault {
                *outcome = Outcome::Rejected(fault.clone());
            }
        }
        Self {
            place,
            rows,
            interval,
            next: 0,
            unanswered: 0,
            failed_keys: HashSet::new(),
            held_topics: HashSet::new(),
            is_site: false,
            attempt: 0,
            report,
        }
    }

    /// The next row to send. Rows behind a failed one with the same key stay pending.
    pub fn peek(&mut self) -> Option<&Row> {
        while let Some(row) = self.rows.get(self.next) {
            let is_blocked =
                self.failed_keys.contains(&row.key) || self.held_topics.contains(&row.draft.topic);
            if self.report.outcomes[self.next] == Outcome::Pending && !is_blocked {
                return Some(row);
            }
            self.next += 1;
        }
        None
    }

    /// Marks the row of [`Self::peek`] as sent, and returns its index.
    pub fn advance(&mut self) -> usize {
        self.unanswered += 1;
        self.next += 1;
        self.next - 1
    }

    pub fn has_many_properties(&self, index: usize) -> bool {
        self.rows[index].draft.has_many_properties()
    }

    pub fn is_finished(&mut self) -> bool {
        self.unanswered == 0 && self.peek().is_none()
    }

    pub fn answered(&mut self, index: usize, answer: impl Into<Answer>) {
        self.unanswered -= 1;
        let row = &self.rows[index];
        let refusal = |reason: &dyn Display| {
            format!("{}: the broker rejected a message to {}: {reason}", self.place, row.draft.topic)
        };
        let answer = match answer.into() {
            Answer::Code(reason @ ReasonCode::QuotaExceeded) if self.is_site => {
                Answer::Held { scopes: Vec::new(), cause: 0, reason: reason.to_string() }
            }
            Answer::Code(reason) if Cause::of(reason) == Cause::Broker => Answer::Unavailable(reason),
            answer => answer,
        };
        match answer {
            Answer::Code(reason) if !reason.is_error() => self.report.deliver(index..index + 1),
            Answer::Code(reason) => {
                let is_denied = reason == ReasonCode::NotAuthorized;
                let why = refusal(&reason) + if is_denied { "; check its ACL" } else { "" };
                if Cause::of(reason) == Cause::Message || (is_denied && self.is_site) {
                    self.report.reject(index, why);
                } else {
                    self.failed_keys.insert(row.key.clone());
                    self.report.fail([index], &why);
                }
            }
            Answer::Held { scopes, cause, reason } => {
                self.held_topics.insert(row.draft.topic.clone());
                let why = if reason.is_empty() { reason } else { refusal(&reason) + "; that topic waits" };
                self.report.outcomes[index] = Outcome::Held { why, cause, scopes: scopes.into() };
            }
            Answer::Expired => self.report.outcomes[index] = Outcome::Expired,
            Answer::Unavailable(reason) => {
                self.next = self.rows.len();
                self.report.outage = Some(Outage { why: refusal(&reason), retry_after: None });
            }
        }
    }

    /// Ends the batch because there is no connection. `suspects`: rows that may be the cause.
    pub fn abort(&mut self, suspects: Vec<usize>, why: &str) {
        if self.is_finished() {
            return;
        }
        (self.next, self.unanswered) = (self.rows.len(), 0);
        if suspects.is_empty() {
            self.report.outage = Some(Outage { why: why.to_owned(), retry_after: None });
        } else {
            self.report.fail(suspects, why);
        }
    }

    /// Ends the batch because the broker disconnected over the content of this row.
    pub fn reject_and_abort(&mut self, index: usize, why: &str) {
        (self.next, self.unanswered) = (self.rows.len(), 0);
        self.report.reject(index, why);
    }
}
