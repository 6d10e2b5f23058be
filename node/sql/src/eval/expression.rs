//! The value of each kind of expression.

use std::borrow::Cow;

use smallvec::SmallVec;

use super::compare::{holds, is_like, same};
use super::{Context, Frame};
use crate::budget::Budget;
use crate::functions::{Arguments, join, number};
use crate::parse::syntax::{Comparison, Operator, Span};
use crate::plan::{Call, Case, Expr, Part};
use crate::val::{Step, Val};
use crate::{Failed, Value, sparkplug};

/// The work of evaluating a node of an expression, and the additional work of calling a function.
const NODE_WORK: usize = 25;
const CALL_WORK: usize = 100;

impl Context<'_> {
    /// Afterwards, only the result is still charged as temporary memory.
    pub(super) fn eval<'s>(&'s self, expr: &'s Expr, frame: &'s Frame<'s>) -> Result<Val<'s>, Failed> {
        self.budget.spend(NODE_WORK)?;
        let mark = self.budget.mark();
        let value = self.compute(expr, frame)?;
        self.budget.settle(mark, &value)?;
        Ok(value)
    }

    fn compute<'s>(&'s self, expr: &'s Expr, frame: &'s Frame<'s>) -> Result<Val<'s>, Failed> {
        let budget = self.budget;
        Ok(match expr {
            Expr::Literal(value) => value.into(),
            Expr::Payload => self.payload()?,
            Expr::Member(number) => self.member(*number)?,
            Expr::Field(field) => field.of(self.input, budget)?,
            Expr::Named(name) => match self.input.event {
                Some(Value::Map(event)) => crate::fields::member(event, name).map_or(Val::Null, Val::from),
                _ => Val::Null,
            },
            Expr::Element(number) => frame.element(*number),
            Expr::Bound(number) => {
                if let Some((_, failed)) =
                    self.bound_failures.borrow().iter().find(|(other, _)| other == number)
                {
                    return Err(failed.clone());
                }
                let note = |failed: &Failed| self.bound_failures.borrow_mut().push((*number, failed.clone()));
                self.bound(*number, frame).inspect_err(note)?
            }
            Expr::Column(number) => self.column(*number, frame)?,
            Expr::Columns(numbers, way) => self.columns(numbers, way, frame)?,
            Expr::Get(value, parts) => {
                let mut value = self.eval(value, frame)?;
                for part in parts {
                    value = match part {
                        Part::Fixed(step) => value.member(step, budget),
                        Part::Computed(index) => match self.eval(index, frame)? {
                            Val::Int(index) => {
                                value.member(&Step::Index(i64::try_from(index).unwrap_or(0)), budget)
                            }
                            Val::Text(key) => {
                                budget.allocate(key.len())?;
                                value.member(&Step::Key((*key).into()), budget)
                            }
                            _ => Val::Null,
                        },
                    };
                }
                value
            }
            Expr::Else(both) => match self.eval(&both.0, frame)? {
                Val::Null => self.eval(&both.1, frame)?,
                value => value,
            },
            Expr::List(values) => {
                budget.allocate(values.len() * size_of::<Value>())?;
                let mut list = Vec::with_capacity(values.len());
                for value in values {
                    list.push(self.owned(value, frame)?);
                }
                Val::List(Cow::Owned(list))
            }
            Expr::Range(from, to) => {
                let range = *from..=*to;
                budget.hold(range.size_hint().0 * size_of::<Value>())?;
                Val::List(range.map(|number| Value::Int(number.into())).collect())
            }
            Expr::Negative(inner, span) => match self.eval(inner, frame)? {
                Val::Null => Val::Null,
                Val::Int(number) => number.checked_neg().map_or(Val::Null, Val::Int),
                Val::Float(number) => Val::Float(-number),
                other => {
                    return Err(self.failed(*span, &format!("- requires a number, not {}", other.kind())));
                }
            },
            Expr::Not(inner, span) => self.truth(inner, *span, frame)?.map_or(Val::Null, |is| Val::Bool(!is)),
            Expr::And(parts) => self.join_truths(parts, false, frame)?,
            Expr::Or(parts) => self.join_truths(parts, true, frame)?,
            Expr::Compare(comparison, both) => {
                let left = self.eval(&both.0, frame)?;
                truth(holds(*comparison, &left, &self.eval(&both.1, frame)?, budget))
            }
            Expr::In(value, values) => {
                let value = self.eval(value, frame)?;
                let mut found = false;
                for other in values {
                    if same(&value, &self.eval(other, frame)?, budget) {
                        found = true;
                        break;
                    }
                }
                if value.is_null() { Val::Null } else { Val::Bool(found) }
            }
            Expr::Between(all) => {
                let value = self.eval(&all.0, frame)?;
                let low = holds(Comparison::GreaterOrEqual, &value, &self.eval(&all.1, frame)?, budget);
                let high = holds(Comparison::LessOrEqual, &value, &self.eval(&all.2, frame)?, budget);
                match (low, high) {
                    (Some(false), _) | (_, Some(false)) => Val::Bool(false),
                    (Some(true), Some(true)) => Val::Bool(true),
                    _ => Val::Null,
                }
            }
            Expr::Like(both, escape) => match (self.eval(&both.0, frame)?, self.eval(&both.1, frame)?) {
                (Val::Text(text), Val::Text(pattern)) => {
                    Val::Bool(is_like(&text, &pattern, *escape, budget)?)
                }
                _ => Val::Null,
            },
            Expr::IsNull(inner) => Val::Bool(self.eval(inner, frame)?.is_null()),
            Expr::Chain(first, rest, span) => {
                let mark = budget.mark();
                let mut value = self.eval(first, frame)?;
                for (operator, other) in rest {
                    value = calculate(*operator, value, self.eval(other, frame)?, budget)
                        .map_err(|what| self.failed(*span, &what))?;
                    budget.settle(mark, &value)?;
                }
                value
            }
            Expr::Case(case) => self.case(case, frame)?,
            Expr::Call(call) => self.call(call, frame)?,
            Expr::Sparkplug(payload, span) => {
                let is_expanded = self.plan.expanded_metrics.is_some_and(|call| call.start == span.start);
                let failures = is_expanded.then_some(&self.metric_failures);
                sparkplug::decode(&self.eval(payload, frame)?, self.input, budget, failures)
                    .map_err(|what| self.failed(*span, &what))?
                    .into()
            }
            Expr::Protobuf(payload, message, span) => message
                .decode(&self.eval(payload, frame)?, budget)
                .map_err(|what| self.failed(*span, &what))?,
        })
    }

    /// `None`: null.
    fn truth(&self, expr: &Expr, span: Span, frame: &Frame<'_>) -> Result<Option<bool>, Failed> {
        match self.eval(expr, frame)? {
            Val::Bool(is) => Ok(Some(is)),
            Val::Null => Ok(None),
            other => Err(self.failed(span, &format!("expected a boolean, got {}", other.kind()))),
        }
    }

    /// AND, which one false decides, or OR, which one true decides.
    fn join_truths(
        &self,
        parts: &[(Expr, Span)],
        decides: bool,
        frame: &Frame<'_>,
    ) -> Result<Val<'static>, Failed> {
        let mut any_null = false;
        for (part, span) in parts {
            match self.truth(part, *span, frame)? {
                Some(is) if is == decides => return Ok(Val::Bool(decides)),
                Some(_) => {}
                None => any_null = true,
            }
        }
        Ok(if any_null { Val::Null } else { Val::Bool(!decides) })
    }

    fn case<'s>(&'s self, case: &'s Case, frame: &'s Frame<'s>) -> Result<Val<'s>, Failed> {
        let of = case.of.as_ref().map(|of| self.eval(of, frame)).transpose()?;
        for (when, span, then) in &case.arms {
            let holds = match &of {
                Some(of) => !of.is_null() && same(of, &self.eval(when, frame)?, self.budget),
                None => self.truth(when, *span, frame)? == Some(true),
            };
            if holds {
                return self.eval(then, frame);
            }
        }
        case.otherwise.as_ref().map_or(Ok(Val::Null), |value| self.eval(value, frame))
    }

    fn call<'s>(&'s self, call: &'s Call, frame: &'s Frame<'s>) -> Result<Val<'s>, Failed> {
        let mut values = SmallVec::<Val<'s>, 4>::new();
        for argument in &call.arguments {
            let value = self.eval(argument, frame)?;
            if value.is_null() && !call.function.takes_null {
                return Ok(Val::Null);
            }
            values.push(value);
        }
        self.budget.spend(CALL_WORK)?;
        let arguments = Arguments {
            values: &mut values,
            regex: call.regex.as_deref(),
            budget: self.budget,
            now_ms: self.input.at_ms,
            random: &|| self.random(),
        };
        call.function.call(arguments).map_err(|what| self.failed(call.span, &what))
    }
}

impl<'f> Frame<'f> {
    /// The element of the array with this number.
    fn element(&self, number: usize) -> Val<'f> {
        let mut frame = self;
        while frame.level > number + 1 {
            match frame.outer {
                Some(outer) => frame = outer,
                None => break,
            }
        }
        frame.element.map_or(Val::Null, Val::from)
    }
}

fn truth(is: Option<bool>) -> Val<'static> {
    is.map_or(Val::Null, Val::Bool)
}

fn calculate<'s>(
    operator: Operator,
    left: Val<'s>,
    right: Val<'s>,
    budget: &Budget,
) -> Result<Val<'s>, String> {
    if left.is_null() || right.is_null() {
        return Ok(Val::Null);
    }
    let is_text = |value: &Val<'_>| matches!(value, Val::Text(_) | Val::Bytes(_));
    if operator == Operator::Join || (operator == Operator::Add && (is_text(&left) || is_text(&right))) {
        return join("", [left, right], budget);
    }
    number::calculate(operator, &left, &right, budget)
}
