//! Comparisons. `None`: neither true nor false. The result is meaningless once the budget is exceeded.

use std::cmp::Ordering;

use crate::budget::{Budget, Exceeded};
use crate::functions::{bool_of, number_of};
use crate::parse::syntax::Comparison;
use crate::val::{Val, find};

const STEP_WORK: usize = 10;

pub fn holds(comparison: Comparison, left: &Val<'_>, right: &Val<'_>, budget: &Budget) -> Option<bool> {
    let is = |ordering: Ordering| match comparison {
        Comparison::Equal | Comparison::Matches => ordering.is_eq(),
        Comparison::NotEqual => ordering.is_ne(),
        Comparison::Less => ordering.is_lt(),
        Comparison::LessOrEqual => ordering.is_le(),
        Comparison::Greater => ordering.is_gt(),
        Comparison::GreaterOrEqual => ordering.is_ge(),
    };
    match (comparison, left, right) {
        (Comparison::Matches, Val::Text(topic), Val::Text(filter)) => {
            budget.spend((topic.len() + filter.len()).saturating_mul(STEP_WORK)).ok()?;
            Some(mqtt::topic::matches(filter, topic))
        }
        (Comparison::Matches, ..) => None,
        (Comparison::Equal, ..) | (Comparison::NotEqual, ..) => {
            equal(left, right, budget).map(|equal| equal == (comparison == Comparison::Equal))
        }
        _ => order(left, right, budget).map(is),
    }
}

/// Text is a number or a truth value where the other side is one.
fn equal(left: &Val<'_>, right: &Val<'_>, budget: &Budget) -> Option<bool> {
    match (left, right) {
        (Val::Bool(is), Val::Text(text)) | (Val::Text(text), Val::Bool(is)) => {
            budget.spend(text.len()).ok()?;
            Some(bool_of(text)? == *is)
        }
        (Val::List(_), Val::List(_)) | (Val::Map(_), Val::Map(_)) | (Val::Bool(_), Val::Bool(_)) => {
            Some(same(left, right, budget))
        }
        _ => order(left, right, budget).map(Ordering::is_eq),
    }
}

fn order(left: &Val<'_>, right: &Val<'_>, budget: &Budget) -> Option<Ordering> {
    let number = |text: &str| budget.spend(text.len().saturating_mul(4)).ok().and_then(|()| number_of(text));
    match (left, right) {
        (Val::Int(left), Val::Int(right)) => Some(left.cmp(right)),
        (Val::Int(left), Val::Float(right)) => order_mixed(*left, *right),
        (Val::Float(left), Val::Int(right)) => order_mixed(*right, *left).map(Ordering::reverse),
        (Val::Float(left), Val::Float(right)) => left.partial_cmp(right),
        (Val::Text(text), Val::Int(_) | Val::Float(_)) => order(&number(text)?, right, budget),
        (Val::Int(_) | Val::Float(_), Val::Text(text)) => order(left, &number(text)?, budget),
        _ => {
            let (left, right) = (left.as_bytes()?, right.as_bytes()?);
            budget.spend(left.len().min(right.len()) / 4).ok()?;
            Some(left.cmp(right))
        }
    }
}

/// Exact also beyond 2^53, where several integers convert to the same `f64`.
fn order_mixed(int: i128, float: f64) -> Option<Ordering> {
    Some((int as f64).partial_cmp(&float)?.then_with(|| int.cmp(&(float as i128))))
}

/// Whether two values are the same without any conversion. 1 and 1.0 are.
pub fn same(left: &Val<'_>, right: &Val<'_>, budget: &Budget) -> bool {
    if budget.spend(2 * STEP_WORK).is_err() {
        return false;
    }
    match (left, right) {
        (Val::Null, Val::Null) => true,
        (Val::Bool(left), Val::Bool(right)) => left == right,
        (Val::List(left), Val::List(right)) => {
            left.len() == right.len()
                && left
                    .iter()
                    .zip(right.iter())
                    .all(|(left, right)| same(&left.into(), &right.into(), budget))
        }
        (Val::Map(left), Val::Map(right)) => {
            left.len() == right.len()
                && left.iter().enumerate().all(|(at, (key, value))| {
                    // Keys are usually in the same order, which keeps this linear.
                    let at =
                        find(&right[at..=at], key, budget).map(|_| at).or_else(|| find(right, key, budget));
                    at.is_some_and(|at| same(&value.into(), &(&right[at].1).into(), budget))
                })
        }
        (Val::Int(_) | Val::Float(_), Val::Int(_) | Val::Float(_))
        | (Val::Text(_) | Val::Bytes(_), Val::Text(_) | Val::Bytes(_)) => {
            order(left, right, budget) == Some(Ordering::Equal)
        }
        _ => false,
    }
}

/// `%` stands for any text, `_` for one character.
pub fn is_like(text: &str, pattern: &str, escape: Option<char>, budget: &Budget) -> Result<bool, Exceeded> {
    let (mut text, mut pattern) = (text.chars(), pattern.chars());
    // Where to resume after a mismatch: behind the last `%`, one character later.
    let mut retry = None;
    loop {
        budget.spend(STEP_WORK)?;
        let fits = match pattern.next() {
            Some(char) if Some(char) == escape => text.next() == Some(pattern.next().unwrap_or(char)),
            Some('%') if pattern.as_str().is_empty() => return Ok(true),
            Some('%') => {
                retry = Some((text.clone(), pattern.clone()));
                true
            }
            Some('_') => text.next().is_some(),
            Some(char) => text.next() == Some(char),
            None if text.as_str().is_empty() => return Ok(true),
            None => false,
        };
        if !fits {
            let Some((from, after)) = &mut retry else { return Ok(false) };
            if from.next().is_none() {
                return Ok(false);
            }
            (text, pattern) = (from.clone(), after.clone());
        }
    }
}
