//! Bits of numbers and of bytes.

use super::{Arguments, Function, function};
use crate::val::Val;

pub const FUNCTIONS: &[Function] = &[
    function("bitnot", 1, 1, |mut a| Ok(Val::Int(!a.int(0)?))),
    function("bitand", 2, 2, |mut a| Ok(Val::Int(a.int(0)? & a.int(1)?))),
    function("bitor", 2, 2, |mut a| Ok(Val::Int(a.int(0)? | a.int(1)?))),
    function("bitxor", 2, 2, |mut a| Ok(Val::Int(a.int(0)? ^ a.int(1)?))),
    function("bitsl", 2, 2, |mut a| {
        let (number, by) = (a.int(0)?, a.size(1)?);
        let shifted = u32::try_from(by).ok().and_then(|by| number.checked_shl(by));
        let back = shifted.filter(|shifted| shifted >> by == number);
        back.map(Val::Int).ok_or_else(|| "the result overflows".to_owned())
    }),
    function("bitsr", 2, 2, |mut a| {
        let (number, by) = (a.int(0)?, a.size(1)?);
        Ok(Val::Int(number >> by.min(127)))
    }),
    function("bytesize", 1, 1, |mut a| Ok(Val::Int(a.bytes(0)?.len() as i128))).metered(),
    function("bitsize", 1, 1, |mut a| Ok(Val::Int(a.bytes(0)?.len() as i128 * 8))).metered(),
    function("subbits", 2, 6, subbits).metered(),
];

/// `subbits(BYTES, [START,] LENGTH, [TYPE, SIGN, ORDER])`: the first bit is 1.
fn subbits<'s>(mut a: Arguments<'_, 's>) -> Result<Val<'s>, String> {
    let bytes = a.bytes(0)?;
    let (start, length) = if a.count() == 2 { (1, a.size(1)?) } else { (a.size(1)?, a.size(2)?) };
    let (kind, sign, order) = (a.text_or(3, "integer")?, a.text_or(4, "unsigned")?, a.text_or(5, "big")?);
    let is_signed = choice(&sign, 5, "unsigned", "signed")?;
    let is_little = choice(&order, 6, "big", "little")?;
    let bits = bytes.len() * 8;
    let Some(first) = start.checked_sub(1).filter(|first| *first < bits) else { return Ok(Val::Null) };
    let length = length.min(bits - first);
    let bit = |at: usize| bytes[at / 8] >> (7 - at % 8) & 1;
    // Groups of eight bits from the start, the last one perhaps shorter.
    let group = |from: usize| {
        let end = (from + 8).min(first + length);
        ((from..end).fold(0, |group, at| group << 1 | bit(at)), end - from)
    };
    let groups = (first..first + length).step_by(8).map(group);
    if kind == "bits" {
        if length % 8 != 0 {
            return Err("'bits' requires a length that is a multiple of 8".to_owned());
        }
        a.budget.hold(length / 8)?;
        a.budget.spend(length.saturating_mul(2))?;
        return Ok(Val::of_vec(groups.map(|(byte, _)| byte).collect()));
    }
    if length > 64 {
        return Err("numbers are limited to 64 bits here".to_owned());
    }
    let mut number: u64 = 0;
    let mut above = 0;
    for (group, size) in groups {
        if is_little {
            number |= u64::from(group) << above;
            above += size;
        } else {
            number = number << size | u64::from(group);
        }
    }
    match (&*kind, length) {
        ("integer", 1..) if is_signed => {
            let unused = 64 - length;
            Ok(Val::Int(((number << unused).cast_signed() >> unused).into()))
        }
        ("integer", _) => Ok(Val::Int(number.into())),
        ("float", 64) => float(f64::from_bits(number)),
        ("float", 32) => float(f32::from_bits(number as u32).into()),
        ("float", 16) => float(half(number as u16)),
        ("float", _) => Err("'float' requires 16, 32 or 64 bits".to_owned()),
        _ => Err("argument 4 must be 'integer', 'float' or 'bits'".to_owned()),
    }
}

/// A sensor without a reading sends NaN, which is null as it is in JSON.
fn float(number: f64) -> Result<Val<'static>, String> {
    Ok(if number.is_finite() { Val::Float(number) } else { Val::Null })
}

fn choice(given: &str, argument: usize, no: &str, yes: &str) -> Result<bool, String> {
    if given == no || given == yes {
        return Ok(given == yes);
    }
    Err(format!("argument {argument} must be '{no}' or '{yes}'"))
}

/// A number of 16 bits [IEEE 754, binary16].
fn half(bits: u16) -> f64 {
    let (exponent, fraction) = (i32::from(bits >> 10 & 31), f64::from(bits & 1023));
    let size = match exponent {
        0 => fraction / 1024.0 * 2f64.powi(-14),
        31 if fraction == 0.0 => f64::INFINITY,
        31 => f64::NAN,
        _ => (1.0 + fraction / 1024.0) * 2f64.powi(exponent - 15),
    };
    if bits >> 15 == 1 { -size } else { size }
}
