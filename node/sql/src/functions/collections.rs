//! Arrays and objects. The first element of an array is 1.

use std::sync::Arc;

use super::{Arguments, Function, function, join, list, of_null, texts};
use crate::Value;
use crate::budget::Budget;
use crate::eval::{same, slot};
use crate::val::{Step, Val};
use crate::value::ALLOCATION;

/// Most parts of a key with dots.
const KEYS_MAX: usize = 50;

pub const FUNCTIONS: &[Function] = &[
    function("length", 1, 1, |mut a| Ok(Val::Int(a.list(0)?.len() as i128))).metered(),
    function("first", 1, 1, |mut a| element(&mut a, 0, |_| Some(0))).metered(),
    function("last", 1, 1, |mut a| element(&mut a, 0, |length| length.checked_sub(1))).metered(),
    function("nth", 2, 2, |mut a| {
        let number = a.int(0)?;
        element(&mut a, 1, |_| usize::try_from(number).ok()?.checked_sub(1))
    })
    .metered(),
    function("sublist", 2, 3, |mut a| {
        let last = a.count() - 1;
        let start = if last == 2 { a.size(0)?.max(1) - 1 } else { 0 };
        let (length, values) = (a.size(last - 1)?, a.list(last)?);
        list(values.iter().skip(start).take(length).map(Val::from), a.budget)
    })
    .metered(),
    function("contains", 2, 2, |mut a| {
        let (wanted, values) = (a.take(0), a.list(1)?);
        let mut values = values.iter().take_while(|_| a.budget.check().is_ok());
        Ok(Val::Bool(values.any(|value| same(&wanted, &value.into(), a.budget))))
    })
    .metered(),
    function("map_new", 0, 0, |_| Ok(Val::Map(Vec::new().into()))),
    of_null("map_get", 2, 3, |mut a| {
        let way = way(&a.text(0)?, a.budget)?;
        Ok(get(a, &way))
    }),
    of_null("map_put", 3, 3, |mut a| {
        let way = way(&a.text(0)?, a.budget)?;
        put(a, &way)
    }),
    of_null("mget", 2, 3, |mut a| {
        let way = keys(a.take(0), a.budget)?;
        Ok(get(a, &way))
    }),
    of_null("mput", 3, 3, |mut a| {
        let way = keys(a.take(0), a.budget)?;
        put(a, &way)
    }),
    function("map_size", 1, 1, |mut a| Ok(Val::Int(a.members(0)?.len() as i128))).metered(),
    function("map_keys", 1, 1, |mut a| texts(a.members(0)?.iter().map(|(key, _)| &**key), a.budget))
        .metered(),
    function("map_values", 1, 1, |mut a| list(a.members(0)?.iter().map(|(_, value)| value.into()), a.budget))
        .metered(),
    function("map_to_entries", 1, 1, |mut a| {
        let names: [Arc<str>; 2] = ["key".into(), "value".into()];
        let mut entries = Vec::new();
        for (key, value) in a.members(0)?.iter() {
            a.budget.allocate(ALLOCATION + 2 * size_of::<(Arc<str>, Value)>())?;
            let parts = [a.budget.own(Val::Text((&**key).into()))?, a.budget.own(value.into())?];
            a.budget.push(&mut entries, Value::Map(names.iter().cloned().zip(parts).collect()))?;
        }
        a.budget.shrink(&mut entries);
        Ok(Val::List(entries.into()))
    })
    .metered(),
    function("map_to_redis_hset_args", 1, 1, |mut a| {
        let mut arguments = Vec::new();
        for (key, value) in a.members(0)?.iter() {
            a.budget.spend(20)?;
            if !matches!(value, Value::Null | Value::List(_) | Value::Map(_)) {
                a.budget.allocate(ALLOCATION)?;
                for part in [Val::Text((&**key).into()), join("", [value.into()], a.budget)?] {
                    a.budget.push(&mut arguments, a.budget.own(part)?)?;
                }
            }
        }
        a.budget.shrink(&mut arguments);
        Ok(Val::List(arguments.into()))
    })
    .metered(),
];

fn element<'s>(
    arguments: &mut Arguments<'_, 's>,
    array: usize,
    at: impl FnOnce(usize) -> Option<usize>,
) -> Result<Val<'s>, String> {
    let values = arguments.list(array)?;
    let at = at(values.len()).filter(|at| *at < values.len());
    let at = at.ok_or_else(|| format!("the array has {} elements", values.len()))?;
    Ok(Val::List(values).member(&Step::Index(at as i64 + 1), arguments.budget))
}

fn get<'s>(mut arguments: Arguments<'_, 's>, way: &[Step]) -> Val<'s> {
    let found = arguments.take(1).walk(way, arguments.budget);
    if found.is_null() { arguments.take(2) } else { found }
}

/// The steps of a key with dots.
fn way(key: &str, budget: &Budget) -> Result<Vec<Step>, String> {
    budget.allocate(key.len() + 64 * key.len().min(KEYS_MAX))?;
    let steps: Vec<_> = key.split('.').take(KEYS_MAX + 1).map(|key| Step::Key(key.into())).collect();
    if steps.len() > KEYS_MAX { Err(format!("a key can have at most {KEYS_MAX} parts")) } else { Ok(steps) }
}

/// One key, or an array of keys that go deeper.
fn keys(key: Val<'_>, budget: &Budget) -> Result<Vec<Step>, String> {
    budget.allocate(key.heap_bytes())?;
    let step = |key: Val<'_>| match key {
        Val::Text(key) => Ok(Step::Key((*key).into())),
        other => Err(format!("a key must be text, got {}", other.kind())),
    };
    match key {
        Val::List(keys) if keys.len() <= KEYS_MAX => keys.iter().map(|key| step(key.into())).collect(),
        Val::List(_) => Err(format!("more than {KEYS_MAX} keys")),
        key => Ok(vec![step(key)?]),
    }
}

/// The object with a value put into it; what is no object is replaced by one.
fn put<'s>(mut arguments: Arguments<'_, 's>, way: &[Step]) -> Result<Val<'s>, String> {
    let budget = arguments.budget;
    let mut object = match arguments.json(2) {
        object @ Val::Map(_) => budget.own(object)?,
        _ => Value::Map(Vec::new()),
    };
    let mut place = &mut object;
    for step in way {
        if !matches!(place, Value::Map(_)) {
            *place = Value::Map(Vec::new());
        }
        let (Value::Map(members), Step::Key(key)) = (place, step) else { return Ok(Val::Null) };
        place = slot(members, key, budget)?;
    }
    if !way.is_empty() {
        *place = budget.own(arguments.take(1))?;
    }
    Ok(object.into())
}
