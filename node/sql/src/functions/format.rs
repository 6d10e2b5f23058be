//! `sprintf`, with the control sequences that people know from EMQX.

use super::{Arguments, Function, decimal, join, of_null};
use crate::budget::{Budget, Buffer};
use crate::json;
use crate::val::Val;

pub const FUNCTIONS: &[Function] = &[of_null("sprintf", 1, usize::MAX, sprintf)];

/// `~F.P.PadC`: at least F characters, on the left if F is negative; P decimals or characters; the character to fill
/// with; and what it is.
struct Control {
    width: i64,
    precision: Option<usize>,
    fill: char,
    kind: char,
}

fn sprintf<'s>(mut arguments: Arguments<'_, 's>) -> Result<Val<'s>, String> {
    let format = arguments.text(0)?;
    let budget = arguments.budget;
    budget.spend(format.len().saturating_mul(4))?;
    let mut out = Buffer::new(budget);
    let mut next = 1;
    let mut rest = &*format;
    while let Some(at) = rest.find('~') {
        out.push(&rest[..at])?;
        let (control, after) = control(&rest[at + 1..]).ok_or("argument 1 has an invalid ~ directive")?;
        rest = after;
        match control.kind {
            '~' => out.push("~")?,
            'n' => out.push("\n")?,
            _ => {
                if next >= arguments.count() {
                    return Err("too few arguments for the format string".to_owned());
                }
                let value = arguments.take(next);
                next += 1;
                let text = written(&control, &value, budget).ok_or_else(|| {
                    format!("argument {next} is {}, which ~{} cannot format", value.kind(), control.kind)
                })?;
                let missing = control.width.unsigned_abs().saturating_sub(text.chars().count() as u64);
                let missing = usize::try_from(missing).unwrap_or(usize::MAX);
                let (before, after) = if control.width < 0 { (0, missing) } else { (missing, 0) };
                let mut fill = [0; 4];
                let fill = control.fill.encode_utf8(&mut fill);
                out.repeat(fill, before)?;
                out.push(text)?;
                out.repeat(fill, after)?;
            }
        }
    }
    out.push(rest)?;
    if next < arguments.count() {
        return Err("too many arguments for the format string".to_owned());
    }
    Ok(out.finish())
}

/// Reads what follows a `~`, and returns what comes after it.
fn control(text: &str) -> Option<(Control, &str)> {
    let number = |text: &str| {
        let sign = usize::from(text.starts_with('-'));
        let digits = text[sign..].bytes().take_while(u8::is_ascii_digit).count();
        let end = if digits == 0 { 0 } else { sign + digits };
        (text[..end].parse::<i64>().ok(), end)
    };
    let (width, end) = number(text);
    let mut rest = &text[end..];
    let mut control = Control { width: width.unwrap_or(0), precision: None, fill: ' ', kind: ' ' };
    if let Some(after) = rest.strip_prefix('.') {
        let (precision, end) = number(after);
        control.precision = precision.and_then(|precision| usize::try_from(precision).ok());
        rest = &after[end..];
        if let Some(after) = rest.strip_prefix('.') {
            control.fill = after.chars().next()?;
            rest = &after[control.fill.len_utf8()..];
        }
    }
    // `~ts` is text of Unicode, as all text is here.
    rest = rest.strip_prefix('t').unwrap_or(rest);
    let mut chars = rest.chars();
    control.kind = chars.next()?;
    Some((control, chars.as_str()))
}

/// `None`: such a value cannot be written like this, or the budget is exceeded.
fn written(control: &Control, value: &Val<'_>, budget: &Budget) -> Option<String> {
    let float = match value {
        Val::Int(number) => Some(*number as f64),
        Val::Float(number) => Some(*number),
        _ => None,
    };
    let decimals = control.precision.unwrap_or(6);
    budget.spend(200).ok()?;
    match (control.kind, value) {
        ('s', value) => {
            let joined = join("", [value.borrow()], budget).ok()?;
            let bytes = joined.as_bytes()?;
            // A replacement character takes three bytes, in a buffer that doubles.
            budget.allocate(bytes.len() * if matches!(joined, Val::Bytes(_)) { 6 } else { 1 }).ok()?;
            let mut text = String::from_utf8_lossy(bytes).into_owned();
            if let Some((end, _)) = control.precision.and_then(|chars| text.char_indices().nth(chars)) {
                text.truncate(end);
            }
            Some(text)
        }
        ('p' | 'w', value) => json::charge(value, budget).ok().map(|()| json::write(value)),
        ('b' | 'B', Val::Int(number)) => {
            budget.spend(10 * (128 - number.unsigned_abs().leading_zeros() as usize)).ok()?;
            in_base(*number, control.precision.unwrap_or(10), control.kind == 'B')
        }
        ('f', Val::Int(number)) => decimal::fixed_int(*number, decimals, budget).ok(),
        ('f', _) => decimal::fixed(float?, decimals, budget).ok(),
        ('e', _) => decimal::scientific(float?, decimals.saturating_sub(1), budget).ok(),
        ('g', _) => Some(format!("{:?}", float?)),
        ('c', Val::Int(number)) => char::from_u32(u32::try_from(*number).ok()?).map(String::from),
        _ => None,
    }
}

fn in_base(number: i128, base: usize, is_upper: bool) -> Option<String> {
    let base = u32::try_from(base).ok().filter(|base| (2..=36).contains(base))?;
    let mut digits = Vec::new();
    let mut left = number.unsigned_abs();
    loop {
        let digit = char::from_digit(u32::try_from(left % u128::from(base)).ok()?, base)?;
        digits.push(if is_upper { digit.to_ascii_uppercase() } else { digit });
        left /= u128::from(base);
        if left == 0 {
            break;
        }
    }
    if number < 0 {
        digits.push('-');
    }
    Some(digits.into_iter().rev().collect())
}
