//! Makes rows, and keeps the columns that others are made of.

use std::cell::OnceCell;
use std::sync::Arc;

use super::{Context, Frame};
use crate::budget::{Budget, Exceeded};
use crate::parse::syntax::{Put, Span};
use crate::plan::{Column, Expr};
use crate::val::{Step, Val, find, position};
use crate::{Failed, Row, Value, fields, json};

/// A row that is this much larger than its message must also fit the budget as JSON, which can be six times its size.
const LARGE_ROW: usize = 1 << 20;
/// The work of a step of an alias such as `a.b[1]`.
const STEP_WORK: usize = 100;
/// Most levels of a value that a statement makes.
const LEVELS_MAX: usize = 256;

type Columns = Vec<(Arc<str>, Value)>;

impl Context<'_> {
    /// Afterwards, the row is charged as temporary memory.
    pub(super) fn row(&self, frame: &Frame<'_>) -> Result<Row, Failed> {
        let (budget, mark) = (self.budget, self.budget.mark());
        budget.allocate(self.plan.columns.len() * size_of::<(Arc<str>, Value)>())?;
        let mut row = Vec::with_capacity(self.plan.columns.len());
        for (number, column) in self.plan.columns.iter().enumerate() {
            match column {
                Column::All => {
                    for (name, value) in fields::all(self.input, budget)? {
                        *slot(&mut row, &name, budget)? = value;
                    }
                }
                Column::Members(object, span) => self.spread(object, *span, frame, &mut row)?,
                Column::One { value, target, is_new } => {
                    let value = match frame.columns.get(number).and_then(|kept| kept.get()) {
                        Some(value) => budget.own(value.into())?,
                        None => self.owned(value, frame)?,
                    };
                    match &**target {
                        [Put::Key(name)] if *is_new => row.push((name.clone(), value)),
                        target => put(&mut row, target, value, budget)?,
                    }
                }
            }
        }
        row.shrink_to_fit();
        let row = Row(row);
        let bytes = row.size_bytes();
        if bytes > LARGE_ROW + self.input.payload.len() {
            json::charge(&row, budget)?;
        }
        budget.rewind(mark);
        budget.hold(bytes)?;
        Ok(row)
    }

    /// Adds the members of an object as columns. They never replace one, so a payload cannot forge `clientid`.
    fn spread(&self, object: &Expr, span: Span, frame: &Frame<'_>, row: &mut Columns) -> Result<(), Failed> {
        let members = match self.eval(object, frame)?.parsed(self.budget) {
            Val::Map(members) => members,
            Val::Null => return Ok(()),
            other => {
                return Err(self.failed(span, &format!(".* requires an object, got {}", other.kind())));
            }
        };
        let earlier = row.len();
        self.budget.reserve(row, members.len())?;
        for (name, value) in members.iter() {
            if find(&row[..earlier], name, self.budget).is_none() {
                self.budget.spend(50)?;
                row.push((name.clone(), self.budget.own(value.into())?));
            }
        }
        Ok(())
    }

    /// A value of its own.
    pub(super) fn owned(&self, expr: &Expr, frame: &Frame<'_>) -> Result<Value, Failed> {
        let value = self.budget.own(self.eval(expr, frame)?)?;
        if is_too_deep(&value, 0) {
            return Err(Failed(format!("a value is nested more than {LEVELS_MAX} levels deep")));
        }
        Ok(value)
    }

    /// Evaluates an expression at most once.
    fn cached<'s>(
        &'s self,
        cache: &'s OnceCell<Value>,
        expr: &Expr,
        frame: &Frame<'_>,
    ) -> Result<Val<'s>, Failed> {
        if cache.get().is_none() {
            let mark = self.budget.mark();
            // It can refer to earlier values only, so this does not recurse into the same cell.
            let _ = cache.set(self.owned(expr, frame)?);
            self.budget.keep(mark);
        }
        Ok(cache.get().map_or(Val::Null, Val::from))
    }

    /// What FOREACH names with this number.
    pub(super) fn bound<'s>(&'s self, number: usize, frame: &'s Frame<'s>) -> Result<Val<'s>, Failed> {
        self.cached(&self.bound[number], &self.plan.bound[number], frame)
    }

    pub(super) fn column<'s>(&'s self, number: usize, frame: &'s Frame<'s>) -> Result<Val<'s>, Failed> {
        let (Some(kept), Some(Column::One { value, .. })) =
            (frame.columns.get(number), self.plan.columns.get(number))
        else {
            return Ok(Val::Null);
        };
        self.cached(kept, value, frame)
    }

    /// Puts some columns together as in the row, and finds a value in there.
    pub(super) fn columns<'s>(
        &'s self,
        numbers: &[usize],
        way: &[Step],
        frame: &'s Frame<'s>,
    ) -> Result<Val<'s>, Failed> {
        let mut row = Vec::new();
        for number in numbers {
            if let Some(Column::One { target, .. }) = self.plan.columns.get(*number) {
                let value = self.budget.own(self.column(*number, frame)?)?;
                put(&mut row, target, value, self.budget)?;
            }
        }
        Ok(Val::from(Value::Map(row)).walk(way, self.budget))
    }
}

fn is_too_deep(value: &Value, level: usize) -> bool {
    level > LEVELS_MAX
        || match value {
            Value::List(values) => values.iter().any(|value| is_too_deep(value, level + 1)),
            Value::Map(members) => members.iter().any(|(_, value)| is_too_deep(value, level + 1)),
            _ => false,
        }
}

/// Puts a value where AS says, and makes the objects and arrays that are missing on the way.
fn put(row: &mut Columns, target: &[Put], value: Value, budget: &Budget) -> Result<(), Exceeded> {
    let [Put::Key(name), rest @ ..] = target else { return Ok(()) };
    put_into(slot(row, name, budget)?, rest, value, budget)
}

/// The member with this key, which is added if it is missing.
pub fn slot<'r>(
    members: &'r mut Columns,
    key: &Arc<str>,
    budget: &Budget,
) -> Result<&'r mut Value, Exceeded> {
    let at = find(members, key, budget).unwrap_or(members.len());
    if at == members.len() {
        budget.push(members, (key.clone(), Value::Null))?;
    }
    Ok(&mut members[at].1)
}

fn put_into(place: &mut Value, target: &[Put], value: Value, budget: &Budget) -> Result<(), Exceeded> {
    let [first, rest @ ..] = target else {
        *place = value;
        return Ok(());
    };
    budget.spend(STEP_WORK)?;
    if let Value::Text(text) | Value::Document(text) = &*place
        && let Some(json) = json::container(text, budget)
    {
        *place = json;
    }
    match first {
        Put::Key(key) => {
            if !matches!(place, Value::Map(_)) {
                *place = Value::Map(Vec::new());
            }
            let Value::Map(members) = place else { return Ok(()) };
            put_into(slot(members, key, budget)?, rest, value, budget)
        }
        Put::At(_) | Put::Prepend | Put::Append => {
            let is_new = !matches!(place, Value::List(_));
            if is_new {
                *place = Value::List(Vec::new());
            }
            let Value::List(values) = place else { return Ok(()) };
            let at = match first {
                Put::Prepend => 0,
                Put::At(index) if !is_new => match position(*index, values.len()) {
                    Some(at) if at < values.len() => return put_into(&mut values[at], rest, value, budget),
                    // There is nothing to replace.
                    _ => return Ok(()),
                },
                _ => values.len(),
            };
            budget.reserve(values, 1)?;
            budget.spend(size_of_val(&values[at..]) / 4)?;
            values.insert(at, Value::Null);
            put_into(&mut values[at], rest, value, budget)
        }
    }
}
