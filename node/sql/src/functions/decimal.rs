//! Decimal notation. Halves round away from zero, whereas the standard library rounds them to even.
//!
//! A half is what looks like one: 2.675 counts, although the nearest `f64` is slightly less.

use crate::budget::Budget;

const DECIMALS_MAX: usize = 253;
/// Every decimal number with this many significant digits survives a round trip through `f64`.
const EXACT_DIGITS: usize = 15;

fn charge(number: f64, decimals: usize, budget: &Budget) -> Result<(), String> {
    if decimals > DECIMALS_MAX {
        return Err(format!("at most {DECIMALS_MAX} decimal places are supported"));
    }
    // Extreme magnitudes and precisions are formatted with big integers.
    let magnitude = if number == 0.0 { 0 } else { number.abs().log10().abs() as usize };
    Ok(budget.spend(400 + 60 * (magnitude + decimals))?)
}

/// With exactly this many decimals.
pub fn fixed(number: f64, decimals: usize, budget: &Budget) -> Result<String, String> {
    charge(number, decimals, budget)?;
    let shortest = number.to_string();
    if ends_in_half(&shortest, decimals) {
        return Ok(round_half(shortest));
    }
    let is_exact_half = (number.abs() * 2f64.powi(decimals as i32)).fract() == 0.5;
    Ok(if is_exact_half {
        round_half(format!("{number:.*}", decimals + 1))
    } else {
        format!("{number:.decimals$}")
    })
}

/// Like [`fixed`], without a detour through `f64`.
pub fn fixed_int(number: i128, decimals: usize, budget: &Budget) -> Result<String, String> {
    charge(0.0, decimals, budget)?;
    Ok(if decimals == 0 { number.to_string() } else { format!("{number}.{}", "0".repeat(decimals)) })
}

/// In scientific notation, with this many decimals in the mantissa.
pub fn scientific(mut number: f64, decimals: usize, budget: &Budget) -> Result<String, String> {
    charge(number, decimals, budget)?;
    let shortest = format!("{number:e}");
    let mantissa = shortest.split('e').next().unwrap_or_default();
    if decimals < EXACT_DIGITS && ends_in_half(mantissa, decimals) {
        number = number.abs().next_up().copysign(number);
    }
    Ok(format!("{number:.decimals$e}"))
}

/// Strips trailing zeros, but keeps one decimal.
pub fn compact(mut text: String) -> String {
    if let Some(point) = text.find('.') {
        text.truncate(text.trim_end_matches('0').len().max(point + 2));
    }
    text
}

fn ends_in_half(text: &str, decimals: usize) -> bool {
    text.split_once('.')
        .is_some_and(|(_, fraction)| fraction.len() == decimals + 1 && fraction.ends_with('5'))
}

/// Drops the final 5, and increments the magnitude of the rest.
fn round_half(mut text: String) -> String {
    text.pop();
    let kept = text.trim_end_matches('.');
    let (head, nines) = kept.split_at(kept.trim_end_matches(['9', '.']).len());
    let zeros = nines.replace('9', "0");
    match head.as_bytes().last() {
        Some(digit @ b'0'..=b'8') => format!("{}{}{zeros}", &head[..head.len() - 1], char::from(digit + 1)),
        _ => format!("{head}1{zeros}"),
    }
}
