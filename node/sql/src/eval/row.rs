//! Makes rows, and keeps the columns that others are made of.

use std::sync::Arc;

use super::{Context, Frame};
use crate::parse::syntax::Put;
use crate::plan::{Column, Expr};
use crate::val::{Step, Val, objects_or_arrays, position};
use crate::{Failed, Row, Value, fields};

/// What a byte in a row costs.
const ROW_WORK: usize = 8;
/// Most levels of a value that a statement makes.
const LEVELS_MAX: usize = 256;

impl Context<'_> {
    pub(super) fn row(&self, frame: &Frame<'_>) -> Result<Row, Failed> {
        let mut row = Vec::with_capacity(self.plan.columns.len());
        for (number, column) in self.plan.columns.iter().enumerate() {
            match column {
                Column::All => {
                    for (name, value) in fields::all(self.input) {
                        self.pay_for(&value)?;
                        put(&mut row, &[Put::Key(name)], value);
                    }
                }
                Column::One { value, target, is_new } => {
                    let kept = frame.columns.get(number).and_then(|kept| kept.get());
                    let value = match kept {
                        Some(value) => {
                            self.pay_for(value)?;
                            value.clone()
                        }
                        None => self.owned(value, frame)?,
                    };
                    match &**target {
                        [Put::Key(name)] if *is_new => row.push((name.clone(), value)),
                        target => put(&mut row, target, value),
                    }
                }
            }
        }
        Ok(Row(row))
    }

    /// A value of its own.
    pub(super) fn owned(&self, expr: &Expr, frame: &Frame<'_>) -> Result<Value, Failed> {
        let value = self.eval(expr, frame)?.into_value();
        self.pay_for(&value)?;
        Ok(value)
    }

    fn pay_for(&self, value: &Value) -> Result<(), Failed> {
        let size =
            size(value, 0).ok_or_else(|| Failed(format!("a value has more than {LEVELS_MAX} levels")))?;
        self.spend(size.saturating_mul(ROW_WORK))
    }

    /// What FOREACH names with this number.
    pub(super) fn bound<'s>(&'s self, number: usize, frame: &'s Frame<'s>) -> Result<Val<'s>, Failed> {
        let kept = &self.bound[number];
        if kept.get().is_none() {
            // It may refer to those before it only.
            let _ = kept.set(self.owned(&self.plan.bound[number], frame)?);
        }
        Ok(kept.get().map_or(Val::Null, Val::from))
    }

    pub(super) fn column<'s>(&'s self, number: usize, frame: &'s Frame<'s>) -> Result<Val<'s>, Failed> {
        let (Some(kept), Some(Column::One { value, .. })) =
            (frame.columns.get(number), self.plan.columns.get(number))
        else {
            return Ok(Val::Null);
        };
        if kept.get().is_none() {
            let _ = kept.set(self.owned(value, frame)?);
        }
        Ok(kept.get().map_or(Val::Null, Val::from))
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
                let value = self.column(*number, frame)?.into_value();
                self.pay_for(&value)?;
                put(&mut row, target, value);
            }
        }
        Ok(Val::from(Value::Map(row)).walk(way))
    }
}

/// Bytes of a value with all that is in it; `None`: too many levels.
fn size(value: &Value, level: usize) -> Option<usize> {
    if level > LEVELS_MAX {
        return None;
    }
    let own = size_of::<Value>();
    Some(match value {
        Value::Text(text) | Value::Document(text) => own + text.len(),
        Value::Bytes(bytes) => own + bytes.len(),
        Value::List(values) => {
            values.iter().try_fold(own, |sum, value| Some(sum + size(value, level + 1)?))?
        }
        Value::Map(members) => members
            .iter()
            .try_fold(own, |sum, (key, value)| Some(sum + key.len() + size(value, level + 1)?))?,
        _ => own,
    })
}

/// Puts a value where AS says, and makes the objects and arrays that are missing on the way.
fn put(row: &mut Vec<(Arc<str>, Value)>, target: &[Put], value: Value) {
    if let [Put::Key(name), rest @ ..] = target {
        put_into(slot(row, name), rest, value);
    }
}

fn slot<'r>(members: &'r mut Vec<(Arc<str>, Value)>, key: &Arc<str>) -> &'r mut Value {
    let at = members.iter().position(|(name, _)| name == key).unwrap_or_else(|| {
        members.push((key.clone(), Value::Null));
        members.len() - 1
    });
    &mut members[at].1
}

fn put_into(place: &mut Value, target: &[Put], value: Value) {
    let [first, rest @ ..] = target else {
        *place = value;
        return;
    };
    if let Value::Text(text) = &*place
        && let Some(json) = objects_or_arrays(text)
    {
        *place = json;
    }
    match first {
        Put::Key(key) => {
            if !matches!(place, Value::Map(_)) {
                *place = Value::Map(Vec::new());
            }
            if let Value::Map(members) = place {
                put_into(slot(members, key), rest, value);
            }
        }
        Put::At(_) | Put::Prepend | Put::Append => {
            let is_new = !matches!(place, Value::List(_));
            if is_new {
                *place = Value::List(Vec::new());
            }
            let Value::List(values) = place else { return };
            let at = match first {
                Put::Prepend => 0,
                Put::At(index) if !is_new => match position(*index, values.len()) {
                    Some(at) if at < values.len() => return put_into(&mut values[at], rest, value),
                    // There is nothing to replace.
                    _ => return,
                },
                _ => values.len(),
            };
            values.insert(at, Value::Null);
            put_into(&mut values[at], rest, value);
        }
    }
}
