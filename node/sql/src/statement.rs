//! A statement, ready to be evaluated.

use std::sync::Arc;

use super::budget::{Budget, Exceeded};
use super::parse::syntax::Put;
use super::plan::{Column, Plan};
use super::{Input, Row, Schema, SyntaxError, Warning, eval, lower, parse};

/// Where a statement takes its input from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// The messages that match a topic filter.
    Messages(Box<str>),
    /// Events by their name here, such as `$events/connected`.
    Event(&'static str),
}

/// Why a message gives no result. It is not the same as a condition that is false.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Failed(pub String);

impl From<Exceeded> for Failed {
    fn from(exceeded: Exceeded) -> Self {
        Self(exceeded.into())
    }
}

/// A row, and the array element that produced it.
#[derive(Clone, Debug, PartialEq)]
pub struct OutputRow {
    pub row: Row,
    /// The element's index in each expanded array, outermost first, without trailing zeros. Elements that are filtered
    /// out or fail still count, so it does not depend on the columns or the condition.
    pub position: Box<[usize]>,
}

/// The rows of a message. An element that fails keeps its place, so that the others keep theirs once it is repaired.
pub type Rows = Vec<Result<OutputRow, Failed>>;

/// One SELECT or FOREACH.
#[derive(Clone, Debug)]
pub struct Statement(pub(crate) Arc<Plan>);

impl Statement {
    /// # Errors
    /// Points at the first place that is wrong.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let (query, warnings) = parse::parse(text)?;
        lower::lower(text, query, warnings).map(|plan| Self(Arc::new(plan)))
    }

    pub fn sources(&self) -> &[Source] {
        &self.0.sources
    }

    /// What hardly does what was meant, such as a field that does not exist.
    pub fn warnings(&self) -> &[Warning] {
        &self.0.warnings
    }

    /// The names of the columns; `None` if they depend on the message (`*`, `payload.*`).
    pub fn columns(&self) -> Option<Vec<&str>> {
        let mut names: Vec<&str> = Vec::new();
        for column in &self.0.columns {
            let Column::One { target, .. } = column else { return None };
            if let Some(Put::Key(name)) = target.first()
                && !names.contains(&&**name)
            {
                names.push(name);
            }
        }
        Some(names)
    }

    /// Whether it decodes a binary format. A message for which its condition fails is then a dead letter.
    pub fn decodes(&self) -> bool {
        !self.0.message_types.is_empty() || self.decodes_sparkplug()
    }

    /// Whether it has `UNNEST` or `FOREACH`, so that a message can produce several rows.
    pub fn expands_arrays(&self) -> bool {
        !self.0.arrays.is_empty()
    }

    /// Whether it needs [`Input::births`].
    pub fn decodes_sparkplug(&self) -> bool {
        self.0.decodes_sparkplug
    }

    /// The names of the schemas that it decodes with, possibly repeated.
    pub fn schemas(&self) -> impl Iterator<Item = &str> {
        self.0.message_types.iter().map(|message| &*message.schema)
    }

    /// Resolves its Protobuf message types, once. Until then, decoding fails.
    ///
    /// # Errors
    /// Points at the first call whose schema or message type is missing.
    pub fn bind(&self, schema: &dyn Fn(&str) -> Result<Arc<Schema>, String>) -> Result<(), SyntaxError> {
        self.0.message_types.iter().try_for_each(|message| message.bind(schema(&message.schema)))
    }

    /// The first field that only the publishing node knows, such as `username`; `None`: it names none.
    pub fn local_field(&self) -> Option<&str> {
        self.0.local
    }

    /// Whether FROM names the message's topic, or the event. Evaluation does not check that: a message that was queued
    /// must give its rows even if FROM has changed since.
    pub fn takes(&self, input: &Input<'_>) -> bool {
        self.0.sources.iter().any(|source| eval::takes(source, input))
    }

    /// Whether a message gives any row, without making one.
    ///
    /// # Errors
    /// The condition cannot be evaluated for this message.
    pub fn matches(&self, input: &Input<'_>) -> Result<bool, Failed> {
        eval::matches(&self.0, input, &Budget::full(input.payload.len()))
    }

    /// Like [`Self::matches`], within a budget that is small enough for an event loop. `None` means that it was exceeded:
    /// call [`Self::matches`] on a blocking thread.
    pub fn try_matches(&self, input: &Input<'_>) -> Option<Result<bool, Failed>> {
        inline(|budget| eval::matches(&self.0, input, budget))
    }

    /// Whether [`Self::matches`] is independent of the message's id, of the node, of the time and of births, so that the condition
    /// can be evaluated before they are assigned.
    pub fn has_portable_filter(&self) -> bool {
        self.0.has_portable_filter
    }

    /// The rows of a message: none if the condition is not true, and one unless an array is expanded.
    ///
    /// # Errors
    /// The statement cannot be evaluated for this message, or for one of its elements.
    pub fn rows(&self, input: &Input<'_>) -> Result<Vec<Row>, Failed> {
        self.evaluate(input)?.into_iter().map(|output| Ok(output?.row)).collect()
    }

    /// Like [`Self::rows`], but each element of an array fails by itself.
    ///
    /// # Errors
    /// There is an error, and no sound row.
    pub fn evaluate(&self, input: &Input<'_>) -> Result<Rows, Failed> {
        eval::rows(&self.0, input, &Budget::full(input.payload.len()))
    }

    /// Like [`Self::evaluate`], within the budget of [`Self::try_matches`].
    pub fn try_evaluate(&self, input: &Input<'_>) -> Option<Result<Rows, Failed>> {
        inline(|budget| eval::rows(&self.0, input, budget))
    }
}

fn inline<T>(evaluate: impl FnOnce(&Budget) -> T) -> Option<T> {
    let budget = Budget::inline();
    let result = evaluate(&budget);
    budget.check().is_ok().then_some(result)
}
