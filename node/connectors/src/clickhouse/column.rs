//! Converts values to a column's type. ClickHouse wraps integers and dates that are out of range without an error, so
//! they are checked here.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use sql::Value;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;

use super::nested::{self, Element};
use crate::table::{Cell, Kind, instant};

/// The years that `Date` and `DateTime` cover completely in every version.
const YEARS: RangeInclusive<i32> = 1970..=2105;
/// The same for `Date32` and `DateTime64`.
const WIDE_YEARS: RangeInclusive<i32> = 1900..=2261;

/// The end of a sentence that says why a value does not fit; it may be empty.
pub type Hint = &'static str;
const OUT_OF_RANGE: Hint = ": it is out of range";

#[derive(Debug)]
pub enum Type {
    Integer(RangeInclusive<i128>),
    Float32,
    Float64,
    Decimal {
        precision: usize,
        scale: usize,
    },
    Bool,
    Uuid,
    String {
        max_bytes: usize,
    },
    Date {
        years: RangeInclusive<i32>,
    },
    Time {
        years: RangeInclusive<i32>,
    },
    /// Its members, as declared: `'on' = 1, 'off' = 2`.
    Enum(String),
    Nullable(Box<Type>),
    Array(Box<Type>),
    Map(Box<Type>, Box<Type>),
    Tuple(Vec<Element>),
    /// The server parses the value's JSON: addresses and others.
    Other,
}

impl Type {
    pub fn parse(declared: &str) -> Self {
        let split = declared.strip_suffix(')').and_then(|declared| declared.split_once('('));
        let (name, arguments) = split.unwrap_or((declared, ""));
        let number = |at: usize| arguments.split(',').nth(at)?.trim().parse::<usize>().ok();
        let bits = |prefix: &str| name.strip_prefix(prefix)?.parse::<u32>().ok().filter(|bits| *bits >= 8);
        if let Some(bits) = bits("Int") {
            let max = i128::MAX >> 128_u32.saturating_sub(bits);
            return Self::Integer(-max - 1..=max);
        }
        if let Some(bits) = bits("UInt") {
            return Self::Integer(0..=i128::MAX >> 127_u32.saturating_sub(bits));
        }
        match (name, number(0), number(1)) {
            ("LowCardinality", ..) => Self::parse(arguments),
            ("Nullable", ..) => Self::Nullable(Box::new(Self::parse(arguments))),
            ("Array", ..) => Self::Array(Box::new(Self::parse(arguments))),
            ("Map" | "SimpleAggregateFunction", ..) => match (name, &*nested::arguments(arguments)) {
                ("Map", [key, value]) => Self::Map(Self::parse(key).into(), Self::parse(value).into()),
                (_, [_, value]) => Self::parse(value),
                _ => Self::Other,
            },
            ("Tuple", ..) => Self::Tuple(nested::elements(arguments)),
            ("Nested", ..) => Self::Array(Box::new(Self::Tuple(nested::elements(arguments)))),
            ("Float32", ..) => Self::Float32,
            ("Float64", ..) => Self::Float64,
            ("Decimal", Some(precision), Some(scale)) => Self::Decimal { precision, scale },
            ("Bool", ..) => Self::Bool,
            ("UUID", ..) => Self::Uuid,
            ("String", ..) => Self::String { max_bytes: usize::MAX },
            ("FixedString", Some(max_bytes), _) => Self::String { max_bytes },
            ("Date", ..) => Self::Date { years: YEARS },
            ("Date32", ..) => Self::Date { years: WIDE_YEARS },
            ("DateTime", ..) => Self::Time { years: YEARS },
            ("DateTime64", ..) => Self::Time { years: WIDE_YEARS },
            ("Enum8" | "Enum16", ..) => Self::Enum(arguments.to_owned()),
            _ => Self::Other,
        }
    }

    /// The type without `Nullable`.
    pub fn inner(&self) -> &Self {
        if let Self::Nullable(inner) = self { inner } else { self }
    }

    /// Appends the value as `JSONEachRow` has it.
    ///
    /// # Errors
    /// The column cannot hold it.
    pub fn push(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), Hint> {
        let json = match (self, value) {
            (Self::Nullable(_), Value::Null) => "null".to_owned(),
            (_, Value::Null) => return Err(": an element is null"),
            (Self::Nullable(inner), _) => return inner.push(value, out),
            (Self::Array(element), Value::List(values)) => {
                out.push(b'[');
                for (at, value) in values.iter().enumerate() {
                    out.extend((at > 0).then_some(b','));
                    element.push(value, out)?;
                }
                "]".to_owned()
            }
            (Self::Map(..) | Self::Tuple(_), Value::Document(json)) => {
                return self.push(&Value::from_json(json.as_bytes()).or(Err(": it is not JSON"))?, out);
            }
            (Self::Map(key, value), Value::Map(members)) => {
                return nested::push_map(key, value, members, out);
            }
            (Self::Tuple(elements), _) => return nested::push_tuple(elements, value, out),
            (Self::Array(_) | Self::Map(..), _) => return Err(""),
            (Self::String { max_bytes }, _) => {
                let bytes = value.to_bytes();
                if bytes.len() > *max_bytes {
                    return Err(": it is too long");
                }
                push_string(out, &bytes);
                return Ok(());
            }
            (Self::Integer(range), _) => {
                let number = convert(&Kind::Whole, value)?.parse::<i128>().ok();
                number.filter(|number| range.contains(number)).ok_or(OUT_OF_RANGE)?.to_string()
            }
            (Self::Float32, _) => {
                let number = convert(&Kind::Single, value)?.parse::<f32>().ok();
                format!("{:?}", number.filter(|number| number.is_finite()).ok_or(OUT_OF_RANGE)?)
            }
            (Self::Float64, _) => format!("{:?}", convert(&Kind::Double, value)?.parse::<f64>().or(Err(""))?),
            (Self::Decimal { precision, scale }, _) => decimal(value, *precision, *scale)?,
            (Self::Bool, _) => convert(&Kind::Bool, value)?.into_owned(),
            // The server reads any 36 bytes as a UUID, even past the end of the string.
            (Self::Uuid, _) => {
                format!(
                    "\"{}\"",
                    Uuid::try_parse(&value.to_text()).or(Err(": it is not a UUID"))?.hyphenated()
                )
            }
            (Self::Date { years }, _) => calendar(&convert(&Kind::Date, value)?, years)?,
            (Self::Time { years }, _) => match instant(value) {
                Ok(Some(at)) => calendar(&at.format(&Rfc3339).or(Err(OUT_OF_RANGE))?, years)?,
                // The server reads it in the column's time zone.
                _ => calendar(&convert(&Kind::Moment { has_zone: false }, value)?, years)?,
            },
            // The server would take a numeric string for a member's number, and some versions do not name the row.
            (Self::Enum(members), Value::Text(name) | Value::Document(name))
                if !name.contains(|char: char| char.is_control() || matches!(char, '\'' | '\\'))
                    && !members.contains(&format!("'{name}' = ")) =>
            {
                return Err(": it is not a member");
            }
            (Self::Enum(_), Value::Document(_)) => value.to_json(),
            (Self::Enum(_) | Self::Other, _) => value.embedded_json(),
        };
        out.extend_from_slice(json.as_bytes());
        Ok(())
    }
}

/// Converts as for the columns of other databases.
fn convert<'a>(kind: &Kind, value: &'a Value) -> Result<Cow<'a, str>, Hint> {
    match kind.cell(value) {
        Ok(Cell::Text(text)) => Ok(text),
        Ok(_) => Err(""),
        Err(misfit) => Err(misfit.hint()),
    }
}

/// Rounds to the scale, where the server would truncate or refuse the value.
fn decimal(value: &Value, precision: usize, scale: usize) -> Result<String, Hint> {
    let text = convert(&Kind::Number, value)?;
    let text = match value {
        // Never has an exponent.
        Value::Float(number) => round(&number.to_string(), scale),
        _ => round(&text, scale),
    };
    let digits = text.trim_start_matches(['+', '-', '0']).bytes().take_while(u8::is_ascii_digit).count();
    if digits + scale > precision && !text.contains(['e', 'E']) {
        return Err(OUT_OF_RANGE);
    }
    Ok(text)
}

/// Rounds halves away from zero, as the other databases do. It works on the digits, since 1.005 is less than that as a float.
fn round(number: &str, scale: usize) -> String {
    let unsigned = number.trim_start_matches(['+', '-']);
    let Some((whole, fraction)) = unsigned.split_once('.') else { return number.to_owned() };
    if fraction.len() <= scale || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return number.to_owned();
    }
    // The leading zero takes the carry.
    let mut digits: Vec<u8> = format!("0{whole}{}", &fraction[..scale]).into_bytes();
    if fraction.as_bytes()[scale] >= b'5' {
        for digit in digits.iter_mut().rev() {
            *digit = if *digit == b'9' { b'0' } else { *digit + 1 };
            if *digit != b'0' {
                break;
            }
        }
    }
    let digits = String::from_utf8_lossy(&digits);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty()).unwrap_or("0");
    let (sign, point) = (if number.starts_with('-') { "-" } else { "" }, if scale == 0 { "" } else { "." });
    format!("{sign}{whole}{point}{fraction}")
}

/// Quotes a date or time that starts with its year and has no words, at which the server would guess.
fn calendar(text: &str, years: &RangeInclusive<i32>) -> Result<String, Hint> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || b"-:. TZ".contains(&byte));
    match text.split_once('-').and_then(|(year, _)| year.parse::<i32>().ok()).filter(|_| is_plain) {
        Some(year) if years.contains(&year) => Ok(format!("\"{text}\"")),
        Some(_) => Err(OUT_OF_RANGE),
        None => Err(": convert it to RFC 3339 in the SELECT"),
    }
}

/// Appends a JSON string. ClickHouse takes any bytes in it, so binary payloads arrive unchanged.
pub fn push_string(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => out.extend([b'\\', byte]),
            ..b' ' => out.extend(format!("\\u{byte:04x}").bytes()),
            _ => out.push(byte),
        }
    }
    out.push(b'"');
}
