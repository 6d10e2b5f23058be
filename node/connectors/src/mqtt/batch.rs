//! One lane's rows on their way to a remote broker, and what the broker's answers mean for them.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ::mqtt::ReasonCode;

use super::form::Draft;
use crate::{Outage, Outcome, Report};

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
        Self { place, rows, interval, next: 0, unanswered: 0, failed_keys: HashSet::new(), report }
    }

    /// The next row to send. Rows behind a failed one with the same key stay pending.
    pub fn peek(&mut self) -> Option<&Row> {
        while let Some(row) = self.rows.get(self.next) {
            if self.report.outcomes[self.next] == Outcome::Pending && !self.failed_keys.contains(&row.key) {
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

    pub fn answered(&mut self, index: usize, reason: ReasonCode) {
        self.unanswered -= 1;
        if !reason.is_error() {
            return self.report.deliver(index..index + 1);
        }
        let row = &self.rows[index];
        let remedy = if reason == ReasonCode::NotAuthorized { "; check its ACL" } else { "" };
        let why =
            format!("{}: the broker rejected a message to {}: {reason}{remedy}", self.place, row.draft.topic);
        match Cause::of(reason) {
            Cause::Message => self.report.reject(index, why),
            Cause::Broker => {
                self.next = self.rows.len();
                self.report.outage = Some(Outage { why, retry_after: None });
            }
            Cause::Unknown => {
                self.failed_keys.insert(row.key.clone());
                self.report.fail([index], &why);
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
