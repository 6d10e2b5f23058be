//! Evaluates a plan for one message.

mod compare;
mod expression;
mod row;

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::ControlFlow;

use aws_lc_rs::digest::{Context as Digest, SHA256};
use mqtt::topic;

pub use compare::same;
pub use row::slot;

use crate::budget::{Budget, Exceeded};
use crate::events::{EVENTS, is_delivery_event};
use crate::fields::{Field, member};
use crate::members::Found;
use crate::parse::syntax::Span;
use crate::plan::{Expr, Plan};
use crate::val::Val;
use crate::value::ALLOCATION;
use crate::{Failed, Input, OutputRow, Rows, Source, Value};

/// The work of visiting an element of an array.
const ELEMENT_WORK: usize = 100;
/// The work of reporting an element's error.
const FAILURE_WORK: usize = 1000;
/// The work of deriving a random number.
const RANDOM_WORK: usize = 1000;
/// Longest part of a statement in an error, bytes.
const SNIPPET_MAX: usize = 80;

/// Evaluation of a plan for a message. What is needed more than once is kept.
struct Context<'a> {
    plan: &'a Plan,
    input: &'a Input<'a>,
    members: OnceCell<Result<Found<'a>, String>>,
    payload: OnceCell<Val<'a>>,
    bound: Vec<OnceCell<Value>>,
    /// The bound values that have failed, so that each row does not compute them again.
    bound_failures: RefCell<Vec<(usize, Failed)>>,
    /// Why metrics are missing from the [outer array](Plan::expanded_metrics).
    metric_failures: RefCell<Vec<String>>,
    budget: &'a Budget,
    seed: OnceCell<[u8; 32]>,
    random_numbers: Cell<u64>,
}

/// The elements that expressions are about, and the columns that are known of their row.
struct Frame<'f> {
    element: Option<&'f Value>,
    /// The index of the element in its array.
    index: usize,
    outer: Option<&'f Frame<'f>>,
    /// How many elements are around this one.
    level: usize,
    columns: Vec<OnceCell<Value>>,
}

impl Frame<'_> {
    /// See [`OutputRow::position`].
    fn position(&self, budget: &Budget) -> Result<Box<[usize]>, Exceeded> {
        let frames = std::iter::successors(Some(self), |frame| frame.outer).take(self.level);
        let mut position: Vec<usize> =
            frames.map(|frame| frame.index).skip_while(|index| *index == 0).collect();
        position.reverse();
        if !position.is_empty() {
            budget.hold(ALLOCATION + size_of_val(&*position))?;
        }
        Ok(position.into())
    }
}

/// Takes what a row is made of, or why an element has no row.
type OnRow<'f> = dyn FnMut(&Context<'_>, Result<&Frame<'_>, Failed>) -> Result<ControlFlow<()>, Failed> + 'f;

/// Calls `found` with each row that the statement gives, until it breaks.
fn run(plan: &Plan, input: &Input<'_>, budget: &Budget, found: &mut OnRow<'_>) -> Result<(), Failed> {
    budget.spend(10 * (plan.bound.len() + plan.columns.len()))?;
    let context = Context {
        plan,
        input,
        members: OnceCell::new(),
        payload: OnceCell::new(),
        bound: plan.bound.iter().map(|_| OnceCell::new()).collect(),
        bound_failures: RefCell::default(),
        metric_failures: RefCell::default(),
        budget,
        seed: OnceCell::new(),
        random_numbers: Cell::new(0),
    };
    let frame = context.frame(None, None);
    if let Some(before) = &plan.before
        && !context.is_true(before, "WHERE", &frame)?
    {
        return Ok(budget.check()?);
    }
    let _ = context.each(0, &frame, found)?;
    if let Some(span) = plan.expanded_metrics {
        for what in context.metric_failures.take() {
            let _ = found(&context, Err(context.failed(span, &what)))?;
        }
    }
    Ok(budget.check()?)
}

pub fn matches(plan: &Plan, input: &Input<'_>, budget: &Budget) -> Result<bool, Failed> {
    let mut result = Ok(false);
    run(plan, input, budget, &mut |_, frame| {
        if frame.is_ok() || result == Ok(false) {
            result = frame.map(|_| true);
        }
        Ok(if result.is_ok() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    result
}

pub fn rows(plan: &Plan, input: &Input<'_>, budget: &Budget) -> Result<Rows, Failed> {
    let mut rows = Rows::new();
    run(plan, input, budget, &mut |context, frame| {
        let mark = budget.mark();
        let row = match frame {
            Ok(frame) => Ok(OutputRow { row: context.row(frame)?, position: frame.position(budget)? }),
            Err(failed) => budget.hold(failed.0.capacity()).map(|()| Err(failed))?,
        };
        budget.push(&mut rows, row)?;
        budget.keep(mark);
        Ok(ControlFlow::Continue(()))
    })?;
    match rows.first() {
        Some(Err(first)) if rows.iter().all(Result::is_err) => Err(first.clone()),
        _ => Ok(rows),
    }
}

pub fn takes(source: &Source, input: &Input<'_>) -> bool {
    match source {
        Source::Messages(filter) => input.event.is_none() && topic::matches(filter, input.topic),
        Source::Event(name) => {
            input.event.is_some()
                && (input.topic == *name
                    || EVENTS.iter().any(|event| event.name == *name && event.is(input.topic)))
        }
    }
}

impl<'a> Context<'a> {
    fn frame<'f>(&self, element: Option<&'f Value>, outer: Option<&'f Frame<'f>>) -> Frame<'f> {
        let columns = if self.plan.keeps_columns { self.plan.columns.len() } else { 0 };
        Frame {
            element,
            index: 0,
            outer,
            level: outer.map_or(0, |outer| outer.level + 1),
            columns: (0..columns).map(|_| OnceCell::new()).collect(),
        }
    }

    /// Goes through the elements of the array with this number, and of those within it.
    fn each(
        &self,
        number: usize,
        frame: &Frame<'_>,
        found: &mut OnRow<'_>,
    ) -> Result<ControlFlow<()>, Failed> {
        let Some(array) = self.plan.arrays.get(number) else {
            let holds = match &self.plan.after {
                Some(after) => self.is_true(after, "the condition", frame)?,
                None => true,
            };
            return if holds { found(self, Ok(frame)) } else { Ok(ControlFlow::Continue(())) };
        };
        let mark = self.budget.mark();
        if let Val::List(elements) = self.eval(array, frame)?.parsed(self.budget) {
            let has_gaps = number == 0 && self.plan.expanded_metrics.is_some();
            for (index, element) in elements.iter().enumerate() {
                if has_gaps && matches!(element, Value::Null) {
                    continue;
                }
                let inner = Frame { index, ..self.frame(Some(element), Some(frame)) };
                self.budget.spend(ELEMENT_WORK + size_of_val(&*inner.columns))?;
                let before = self.budget.mark();
                let next = match self.each(number + 1, &inner, found) {
                    Err(failed) if self.budget.check().is_ok() => {
                        self.budget.rewind(before);
                        self.budget.spend(FAILURE_WORK)?;
                        found(self, Err(failed))?
                    }
                    next => next?,
                };
                if next.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        self.budget.rewind(mark);
        Ok(ControlFlow::Continue(()))
    }

    /// Whether a condition is true; neither false nor null are. `name`: how to call it if it has no place.
    fn is_true(&self, condition: &Expr, name: &str, frame: &Frame<'_>) -> Result<bool, Failed> {
        match self.eval(condition, frame)? {
            Val::Bool(is) => Ok(is),
            Val::Null => Ok(false),
            other => Err(Failed(format!("{name} is {}, not a boolean", other.kind()))),
        }
    }

    /// The member of the payload with this number.
    fn member<'s>(&'s self, number: usize) -> Result<Val<'s>, Failed> {
        let (members, budget) = (&self.plan.members, self.budget);
        let found = self.members.get_or_init(|| {
            let mark = budget.mark();
            let found = match self.input.event {
                None => members.find(self.input.payload, budget).map_err(|error| error.to_string()),
                Some(Value::Map(event))
                    if is_delivery_event(self.input.topic) && member(event, "payload").is_none() =>
                {
                    members.find(self.input.payload, budget).map_err(|error| error.to_string())
                }
                Some(Value::Map(event)) => members
                    .find_in(member(event, "payload").unwrap_or(&Value::Null), budget)
                    .map_err(String::from),
                Some(_) => members.find_in(&Value::Null, budget).map_err(String::from),
            };
            budget.keep(mark);
            found
        });
        match found {
            Ok(found) => Ok(members.get(number, found, budget)),
            Err(error) => {
                budget.check()?;
                Err(Failed(format!(
                    "payload{}: the payload is not valid JSON: {error}",
                    members.name(number)
                )))
            }
        }
    }

    /// Validates it as UTF-8 only once.
    fn payload(&self) -> Result<Val<'_>, Failed> {
        if self.payload.get().is_none() {
            let _ = self.payload.set(Field::Payload.of(self.input, self.budget)?);
        }
        Ok(self.payload.get().map_or(Val::Null, Val::borrow))
    }

    /// 128 random bits. They come from the message and the statement, and so are the same when it is processed again.
    fn random(&self) -> Result<u128, Exceeded> {
        let Input { id, topic, payload, client_id, at_ms, .. } = self.input;
        let hashed = self.plan.text.len() + topic.len() + client_id.len() + payload.len();
        self.budget
            .spend(RANDOM_WORK + if self.seed.get().is_none() { hashed.saturating_mul(4) } else { 0 })?;
        let seed = self.seed.get_or_init(|| {
            let mut digest = Digest::new(&SHA256);
            let at = at_ms.to_be_bytes();
            for part in [
                self.plan.text.as_bytes(),
                id.as_bytes(),
                topic.as_bytes(),
                client_id.as_bytes(),
                &at,
                payload,
            ] {
                digest.update(&part.len().to_be_bytes());
                digest.update(part);
            }
            first_bytes(digest)
        });
        self.random_numbers.set(self.random_numbers.get() + 1);
        let mut digest = Digest::new(&SHA256);
        digest.update(seed);
        digest.update(&self.random_numbers.get().to_be_bytes());
        Ok(u128::from_be_bytes(first_bytes(digest)))
    }

    /// An error that begins with the place in the statement.
    fn failed(&self, span: Span, what: &str) -> Failed {
        // Whatever goes wrong after the budget is exceeded is a consequence of that.
        let what = self.budget.check().map_or_else(String::from, |()| what.to_owned());
        let text = self.plan.text.get(span.start..span.end).unwrap_or_default();
        let shown = &text[..text.floor_char_boundary(SNIPPET_MAX)];
        let more = if shown.len() < text.len() { "…" } else { "" };
        Failed(format!("{shown}{more}: {what}"))
    }
}

fn first_bytes<const N: usize>(digest: Digest) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(&digest.finish().as_ref()[..N]);
    bytes
}
