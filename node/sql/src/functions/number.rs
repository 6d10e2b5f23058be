//! Numbers.

use super::{Arguments, Function, decimal, function};
use crate::budget::Budget;
use crate::json::lenient;
use crate::parse::syntax::Operator;
use crate::val::Val;

/// Integers up to this magnitude convert to `f64` exactly.
const EXACT_MAX: u128 = 1 << 53;

pub const FUNCTIONS: &[Function] = &[
    function("abs", 1, 1, |mut a| match a.take(0) {
        Val::Int(number) => number.checked_abs().map(Val::Int).ok_or_else(too_large),
        other => {
            a.values[0] = other;
            finite(a.float(0)?.abs())
        }
    }),
    function("ceil", 1, 1, |a| rounded(a, f64::ceil)),
    function("floor", 1, 1, |a| rounded(a, f64::floor)),
    function("round", 1, 2, |mut a| {
        if a.count() == 1 {
            return rounded(a, f64::round);
        }
        let decimals = a.size(1)?;
        match a.values[0] {
            Val::Int(number) if number.unsigned_abs() > EXACT_MAX => Ok(Val::Int(number)),
            _ => round(a.float(0)?, decimals, a.budget),
        }
    }),
    function("sqrt", 1, 1, |a| real(a, f64::sqrt)),
    function("exp", 1, 1, |a| real(a, f64::exp)),
    function("log", 1, 1, |a| real(a, f64::ln)),
    function("log2", 1, 1, |a| real(a, f64::log2)),
    function("log10", 1, 1, |a| real(a, f64::log10)),
    function("power", 2, 2, |mut a| finite(a.float(0)?.powf(a.float(1)?))),
    function("fmod", 2, 2, |mut a| remainder(a.float(0)?, a.float(1)?, a.budget)),
    function("div", 2, 2, |mut a| calculate(Operator::Div, &a.take(0), &a.take(1), a.budget)),
    function("mod", 2, 2, |mut a| calculate(Operator::Mod, &a.take(0), &a.take(1), a.budget)),
    function("sin", 1, 1, |a| real(a, f64::sin)),
    function("cos", 1, 1, |a| real(a, f64::cos)),
    function("tan", 1, 1, |a| real(a, f64::tan)),
    function("asin", 1, 1, |a| real(a, f64::asin)),
    function("acos", 1, 1, |a| real(a, f64::acos)),
    function("atan", 1, 1, |a| real(a, f64::atan)),
    function("sinh", 1, 1, |a| real(a, f64::sinh)),
    function("cosh", 1, 1, |a| real(a, f64::cosh)),
    function("tanh", 1, 1, |a| real(a, f64::tanh)),
    function("asinh", 1, 1, |a| real(a, f64::asinh)),
    function("acosh", 1, 1, |a| real(a, f64::acosh)),
    function("atanh", 1, 1, |a| real(a, f64::atanh)),
    // 53 bits are what a number between 0 and 1 can hold.
    function("random", 0, 0, |a| Ok(Val::Float(((a.random)()? >> 75) as f64 / (1u64 << 53) as f64))),
];

fn too_large() -> String {
    "the result overflows".to_owned()
}

/// # Errors
/// There is no such number.
pub fn finite(number: f64) -> Result<Val<'static>, String> {
    if number.is_nan() {
        Err("the result is undefined for this number".to_owned())
    } else if number.is_infinite() {
        Err(too_large())
    } else {
        Ok(Val::Float(number))
    }
}

fn real<'s>(mut arguments: Arguments<'_, 's>, of: fn(f64) -> f64) -> Result<Val<'s>, String> {
    finite(of(arguments.float(0)?))
}

fn rounded<'s>(mut arguments: Arguments<'_, 's>, how: fn(f64) -> f64) -> Result<Val<'s>, String> {
    match arguments.take(0) {
        Val::Int(number) => Ok(Val::Int(number)),
        other => {
            arguments.values[0] = other;
            whole(how(arguments.float(0)?))
        }
    }
}

/// # Errors
/// It does not fit into a whole number.
pub fn whole(number: f64) -> Result<Val<'static>, String> {
    // Beyond this, a cast would give another number.
    if number.abs() < 1e38 { Ok(Val::Int(number as i128)) } else { Err(too_large()) }
}

/// A number with at most so many decimals.
///
/// # Errors
/// More decimals than there can be.
pub fn round(number: f64, decimals: usize, budget: &Budget) -> Result<Val<'static>, String> {
    Ok(decimal::fixed(number, decimals, budget)?.parse().map_or(Val::Null, Val::Float))
}

fn remainder(left: f64, right: f64, budget: &Budget) -> Result<Val<'static>, String> {
    // It takes a step for each bit by which the exponents differ.
    budget.spend(4 * (left / right).abs().log2().min(2100.0) as usize)?;
    finite(left % right)
}

/// The number in a text, ignoring the padding that devices add. NaN and infinities are null.
pub fn parse(text: &str) -> Option<Val<'static>> {
    let bytes = lenient::trim(text.as_bytes());
    if !bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E')) {
        return lenient::is_non_finite(bytes).then_some(Val::Null);
    }
    let text = std::str::from_utf8(bytes).ok()?;
    if let Some((whole, fraction)) = text.split_once('.')
        && fraction.bytes().all(|digit| digit == b'0')
        && let Ok(number) = whole.parse::<i128>()
        && number.unsigned_abs() > EXACT_MAX
    {
        return Some(Val::Int(number));
    }
    let float = || text.parse().ok().filter(|number: &f64| number.is_finite()).map(Val::Float);
    text.parse().ok().map(Val::Int).or_else(float)
}

/// # Errors
/// An operand is no number, or there is no result.
pub fn calculate(
    operator: Operator,
    left: &Val<'_>,
    right: &Val<'_>,
    budget: &Budget,
) -> Result<Val<'static>, String> {
    let float = |value: &Val<'_>| match value {
        Val::Int(number) => Ok(*number as f64),
        Val::Float(number) => Ok(*number),
        other => Err(format!("{} requires numbers, not {}", operator.sign(), other.kind())),
    };
    let divides = matches!(operator, Operator::Divide | Operator::Div | Operator::Mod);
    if float(right)? == 0.0 && divides {
        float(left)?;
        return Err("division by zero".to_owned());
    }
    if let (Val::Int(left), Val::Int(right)) = (left, right) {
        let exact = match operator {
            Operator::Add => left.checked_add(*right),
            Operator::Subtract => left.checked_sub(*right),
            Operator::Multiply => left.checked_mul(*right),
            Operator::Div => left.checked_div(*right),
            Operator::Mod => left.checked_rem(*right),
            // A quotient is a float, unless that would round a whole number.
            Operator::Divide if left.unsigned_abs() > EXACT_MAX && left.checked_rem(*right) == Some(0) => {
                let quotient = left / right;
                if quotient.unsigned_abs() <= EXACT_MAX {
                    return Ok(Val::Float(quotient as f64));
                }
                Some(quotient)
            }
            Operator::Divide | Operator::Join => None,
        };
        if let Some(number) = exact {
            return Ok(Val::Int(number));
        }
    }
    let (left, right) = (float(left)?, float(right)?);
    match operator {
        Operator::Add | Operator::Join => finite(left + right),
        Operator::Subtract => finite(left - right),
        Operator::Multiply => finite(left * right),
        Operator::Divide => finite(left / right),
        Operator::Div => whole((left / right).trunc()),
        Operator::Mod => remainder(left, right, budget),
    }
}
