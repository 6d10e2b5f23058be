//! What became of each row of a batch. Connectors only report; the flow decides what to retry, and when.

use std::ops::Range;
use std::time::Duration;

use site_link::Scope;

/// What became of one row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// It was not sent, or the target was [unavailable](Report::outage).
    #[default]
    Pending,
    /// The target has it. It is not sent again.
    Delivered,
    /// It needs no sending: it has come back to where it is from. This says nothing about the target.
    Skipped,
    /// The error is known to be about this row's content, so no repair of the target would help.
    Rejected(String),
    /// This row got an error or no answer, and the cause may be the row or the target. Every unknown error belongs here.
    Failed(String),
    /// Like [`Self::Failed`], but for a request with several rows, any of which may be the cause.
    FailedWithOthers(String),
    /// The target has no room for it yet. Later rows of its topic, and held rows that share a scope, must not overtake it.
    /// Only for a connector with one lane. `why` is empty if the cause is an earlier held row. `cause` is a hash of
    /// what is full, or 0 if that is unknown.
    Held { why: String, cause: u32, scopes: Box<[Scope]> },
    /// The row expired on the way to the target.
    Expired,
}

/// The target cannot take any row: no connection, no login, or it asks for a pause.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    /// Says what, where and what to do.
    pub why: String,
    /// How long the target asks to wait.
    pub retry_after: Option<Duration>,
}

/// The result of sending a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// One for each row, in order.
    pub outcomes: Vec<Outcome>,
    pub outage: Option<Outage>,
    /// The target has declared its [failure](Outcome::Failed) temporary, so no later row of the key may be tried first.
    pub is_temporary: bool,
}

impl Report {
    /// All rows are pending.
    pub fn new(rows: usize) -> Self {
        Self { outcomes: vec![Outcome::Pending; rows], ..Self::default() }
    }

    /// All rows were delivered.
    pub fn delivered(rows: usize) -> Self {
        Self { outcomes: vec![Outcome::Delivered; rows], ..Self::default() }
    }

    pub fn deliver(&mut self, rows: Range<usize>) {
        self.outcomes[rows].fill(Outcome::Delivered);
    }

    pub fn reject(&mut self, row: usize, why: impl Into<String>) {
        self.outcomes[row] = Outcome::Rejected(why.into());
    }

    /// One request with these rows failed.
    pub fn fail(&mut self, rows: impl IntoIterator<Item = usize>, why: &str) {
        let rows: Vec<usize> = rows.into_iter().collect();
        let outcome = if rows.len() == 1 { Outcome::Failed } else { Outcome::FailedWithOthers };
        for row in rows {
            self.outcomes[row] = outcome(why.to_owned());
        }
    }

    /// Pending rows wait until the target is back.
    #[must_use]
    pub fn unavailable(mut self, why: impl Into<String>, retry_after: Option<Duration>) -> Self {
        self.outage = Some(Outage { why: why.into(), retry_after });
        self
    }

    /// Why rows have to be sent again; `None`: none has to.
    pub fn error(&self) -> Option<&str> {
        let failure = self.outcomes.iter().find_map(|outcome| match outcome {
            Outcome::Failed(why) | Outcome::FailedWithOthers(why) => Some(&**why),
            _ => None,
        });
        self.outage.as_ref().map(|outage| &*outage.why).or(failure)
    }

    /// The rejected rows, with the reasons.
    pub fn rejected(&self) -> impl Iterator<Item = (usize, &str)> {
        self.outcomes.iter().enumerate().filter_map(|(row, outcome)| match outcome {
            Outcome::Rejected(why) => Some((row, &**why)),
            _ => None,
        })
    }

    /// Every text that may quote the target.
    pub(crate) fn texts(&mut self) -> impl Iterator<Item = &mut String> {
        let rows = self.outcomes.iter_mut().filter_map(|outcome| match outcome {
            Outcome::Rejected(why)
            | Outcome::Failed(why)
            | Outcome::FailedWithOthers(why)
            | Outcome::Held { why, .. } => Some(why),
            Outcome::Pending | Outcome::Delivered | Outcome::Skipped | Outcome::Expired => None,
        });
        rows.chain(self.outage.as_mut().map(|outage| &mut outage.why))
    }
}
