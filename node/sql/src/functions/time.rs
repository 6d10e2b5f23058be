//! Time. *Now* is when a node took the message.

use std::fmt::Write as _;

use time::{Date, Month, OffsetDateTime, Time};

use super::{Arguments, Function, function};
use crate::budget::{Budget, Exceeded};
use crate::val::Val;

const SECOND: i128 = 1_000_000_000;

pub const FUNCTIONS: &[Function] = &[
    function("now_timestamp", 0, 1, |mut a| {
        let unit = unit(&mut a, 0)?;
        Ok(Val::Int(now(&a) / unit))
    }),
    function("now_rfc3339", 0, 1, |mut a| {
        let unit = unit(&mut a, 0)?;
        rfc3339(now(&a), unit, a.budget)
    }),
    function("unix_ts_to_rfc3339", 1, 2, |mut a| {
        let unit = unit(&mut a, 1)?;
        rfc3339(nanoseconds(a.int(0)?, unit)?, unit, a.budget)
    }),
    function("rfc3339_to_unix_ts", 1, 2, |mut a| {
        let unit = unit(&mut a, 1)?;
        let text = a.text(0)?;
        let at = from_rfc3339(&text, a.budget)
            .ok_or("expected an RFC 3339 timestamp such as 2030-01-01T00:00:00Z")?;
        Ok(Val::Int(at.div_euclid(unit)))
    }),
    function("format_date", 3, 4, |mut a| {
        let unit = unit(&mut a, 0)?;
        let (offset, format) = (offset(a.take(1))?, a.text(2)?);
        let at = if a.count() == 4 { nanoseconds(a.int(3)?, unit)? } else { now(&a) };
        write(at, offset, &items(&format, a.budget)?).map(Val::from)
    }),
    function("date_to_unix_ts", 3, 4, |mut a| {
        let unit = unit(&mut a, 0)?;
        let zone = if a.count() == 4 { Some(offset(a.take(1))?) } else { None };
        let (format, text) = (a.text(a.count() - 2)?, a.text(a.count() - 1)?);
        let items = items(&format, a.budget)?;
        if let Some(letter) = unknown_directive(&items) {
            return Err(format!(
                "%{letter} is not supported in a format: use %Y %m %d %H %M %S %3N %6N %N %z %:z %::z"
            ));
        }
        let at = read(&text, &items, zone);
        at.map(|at| Val::Int(at.div_euclid(unit)))
            .ok_or_else(|| "the text does not match the format".to_owned())
    }),
    function("timezone_to_offset_seconds", 1, 1, |mut a| offset(a.take(0)).map(|zone| Val::Int(zone.into()))),
    function("timezone_to_second", 1, 1, |mut a| offset(a.take(0)).map(|zone| Val::Int(zone.into()))),
    function("uuid_v4", 0, 0, |a| {
        let digits = uuid(&a)?;
        let parts = [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]];
        Ok(parts.join("-").into())
    }),
    function("uuid_v4_no_hyphen", 0, 0, |a| Ok(uuid(&a)?.into())),
];

/// The digits of a random UUID [RFC 9562, 5.4].
fn uuid(arguments: &Arguments<'_, '_>) -> Result<String, Exceeded> {
    let random = (arguments.random)()?;
    let version = random & !(0xF << 76) | 4 << 76;
    Ok(format!("{:032x}", version & !(0b11 << 62) | 0b10 << 62))
}

/// Nanoseconds since 1970.
fn now(arguments: &Arguments<'_, '_>) -> i128 {
    i128::from(arguments.now_ms) * 1_000_000
}

/// Nanoseconds of the unit that an argument names; without it, a second.
fn unit(arguments: &mut Arguments<'_, '_>, at: usize) -> Result<i128, String> {
    match &*arguments.text_or(at, "second")? {
        "second" => Ok(SECOND),
        "millisecond" => Ok(1_000_000),
        "microsecond" => Ok(1000),
        "nanosecond" => Ok(1),
        _ => {
            let known = "'second', 'millisecond', 'microsecond' or 'nanosecond'";
            Err(format!("argument {} must be {known}", at + 1))
        }
    }
}

fn nanoseconds(number: i128, unit: i128) -> Result<i128, String> {
    number.checked_mul(unit).ok_or_else(out_of_range)
}

fn out_of_range() -> String {
    "the time is not between the years 0 and 9999".to_owned()
}

/// Seconds east of UTC.
fn offset(zone: Val<'_>) -> Result<i32, String> {
    let seconds = match &zone {
        Val::Int(seconds) => i32::try_from(*seconds).ok().filter(|seconds| seconds.abs() < 86_400),
        Val::Text(zone) if matches!(&**zone, "Z" | "z" | "local") => Some(0),
        Val::Text(zone) => zone_offset(zone),
        _ => None,
    };
    seconds.ok_or_else(|| "expected a time zone such as +08:00 or Z".to_owned())
}

/// `+08`, `+0800`, `+08:00` or `+08:00:00`.
fn zone_offset(zone: &str) -> Option<i32> {
    let (sign, digits) = match zone.as_bytes().split_first()? {
        (b'+', digits) => (1, digits),
        (b'-', digits) => (-1, digits),
        _ => return None,
    };
    let digits: Vec<u8> = digits.iter().copied().filter(|byte| *byte != b':').collect();
    if !digits.iter().all(u8::is_ascii_digit) || !matches!(digits.len(), 2 | 4 | 6) {
        return None;
    }
    let part = |at: usize| {
        digits.get(at..at + 2).map_or(0, |two| i32::from(two[0] - b'0') * 10 + i32::from(two[1] - b'0'))
    };
    let (hours, minutes, seconds) = (part(0), part(2), part(4));
    (hours < 24 && minutes < 60 && seconds < 60).then_some(sign * (hours * 3600 + minutes * 60 + seconds))
}

/// A part of a format.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Item {
    Char(char),
    Year,
    Month,
    Day,
    Hour,
    Minute,
    Second,
    /// The fraction of a second, with so many digits.
    Fraction(usize),
    /// How many colons are in the time zone.
    Zone(usize),
}

fn items(format: &str, budget: &Budget) -> Result<Vec<Item>, Exceeded> {
    const KNOWN: [(&str, Item); 12] = [
        ("%Y", Item::Year),
        ("%m", Item::Month),
        ("%d", Item::Day),
        ("%H", Item::Hour),
        ("%M", Item::Minute),
        ("%S", Item::Second),
        ("%3N", Item::Fraction(3)),
        ("%6N", Item::Fraction(6)),
        ("%N", Item::Fraction(9)),
        ("%z", Item::Zone(0)),
        ("%:z", Item::Zone(1)),
        ("%::z", Item::Zone(2)),
    ];
    // Covers the items and the text that is written from them.
    budget.allocate(format.len().saturating_mul(64))?;
    let mut items = Vec::with_capacity(format.len());
    let mut rest = format;
    while let Some(char) = rest.chars().next() {
        let known = KNOWN.iter().find(|(written, _)| rest.starts_with(written));
        let (length, item) =
            known.map_or((char.len_utf8(), Item::Char(char)), |(written, item)| (written.len(), *item));
        items.push(item);
        rest = &rest[length..];
    }
    Ok(items)
}

/// Skipping a directive such as `%p` would give a time that is twelve hours off.
fn unknown_directive(items: &[Item]) -> Option<char> {
    items.windows(2).find_map(|pair| match pair {
        [Item::Char('%'), Item::Char(letter)] if letter.is_ascii_alphanumeric() => Some(*letter),
        _ => None,
    })
}

/// Separators are interchangeable, as they are in EMQX. Digits, letters and signs carry meaning, and have to match.
fn is_same_literal(expected: char, found: char) -> bool {
    let is_separator = |char: char| char == 'T' || !(char.is_alphanumeric() || char == '+');
    expected.eq_ignore_ascii_case(&found) || (is_separator(expected) && is_separator(found))
}

fn write(at: i128, zone: i32, items: &[Item]) -> Result<String, String> {
    let local = at.checked_add(i128::from(zone) * SECOND).ok_or_else(out_of_range)?;
    let local = OffsetDateTime::from_unix_timestamp_nanos(local).ok().filter(|local| local.year() >= 0);
    let local = local.ok_or_else(out_of_range)?;
    let mut out = String::new();
    for item in items {
        // Writing to a String does not fail.
        let _ = match item {
            Item::Char(char) => out.write_char(*char),
            Item::Year => write!(out, "{:04}", local.year()),
            Item::Month => write!(out, "{:02}", u8::from(local.month())),
            Item::Day => write!(out, "{:02}", local.day()),
            Item::Hour => write!(out, "{:02}", local.hour()),
            Item::Minute => write!(out, "{:02}", local.minute()),
            Item::Second => write!(out, "{:02}", local.second()),
            Item::Fraction(digits) => {
                let all = format!("{:09}", local.nanosecond());
                out.write_str(&all[..*digits])
            }
            Item::Zone(colons) => {
                let (sign, zone) = (if zone < 0 { '-' } else { '+' }, zone.abs());
                let (hours, minutes, seconds) = (zone / 3600, zone / 60 % 60, zone % 60);
                match colons {
                    0 => write!(out, "{sign}{hours:02}{minutes:02}"),
                    1 => write!(out, "{sign}{hours:02}:{minutes:02}"),
                    _ => write!(out, "{sign}{hours:02}:{minutes:02}:{seconds:02}"),
                }
            }
        };
    }
    Ok(out)
}

fn rfc3339<'s>(at: i128, unit: i128, budget: &Budget) -> Result<Val<'s>, String> {
    let format = match unit {
        SECOND => "%Y-%m-%dT%H:%M:%S%:z",
        1_000_000 => "%Y-%m-%dT%H:%M:%S.%3N%:z",
        1000 => "%Y-%m-%dT%H:%M:%S.%6N%:z",
        _ => "%Y-%m-%dT%H:%M:%S.%N%:z",
    };
    write(at, 0, &items(format, budget)?).map(Val::from)
}

/// Nanoseconds since 1970. `zone` applies if the text has none; without it, a zone that the format names is required.
fn read(text: &str, items: &[Item], mut zone: Option<i32>) -> Option<i128> {
    let mut rest = text;
    let (mut year, mut month, mut day) = (None, None, None);
    let (mut hour, mut minute, mut second, mut nanosecond) = (0, 0, 0, 0);
    for item in items {
        let mut digits = |count: usize| -> Option<u32> {
            let (digits, after) = rest.split_at_checked(count)?;
            rest = after;
            digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
        };
        match item {
            Item::Char(expected) => {
                let mut chars = rest.chars();
                chars.next().filter(|found| is_same_literal(*expected, *found))?;
                rest = chars.as_str();
            }
            Item::Year => year = Some(digits(4)?),
            Item::Month => month = Some(digits(2)?),
            Item::Day => day = Some(digits(2)?),
            Item::Hour => hour = digits(2)?,
            Item::Minute => minute = digits(2)?,
            Item::Second => second = digits(2)?,
            Item::Fraction(count) => {
                nanosecond = digits(*count)? * 10u32.pow(9 - u32::try_from(*count).ok()?)
            }
            Item::Zone(_) if rest.is_empty() && zone.is_some() => {}
            Item::Zone(colons) => {
                let length = [5, 6, 9][*colons];
                let (written, after) = if rest.starts_with(['Z', 'z']) {
                    rest.split_at(1)
                } else {
                    rest.split_at_checked(length)?
                };
                rest = after;
                zone = Some(if written.len() == 1 { 0 } else { zone_offset(written)? });
            }
        }
    }
    if !rest.is_empty() {
        return None;
    }
    let small = |number: u32| u8::try_from(number).ok();
    let month = Month::try_from(small(month?)?).ok()?;
    let date = Date::from_calendar_date(i32::try_from(year?).ok()?, month, small(day?)?).ok()?;
    let time = Time::from_hms_nano(small(hour)?, small(minute)?, small(second)?, nanosecond).ok()?;
    Some(date.with_time(time).assume_utc().unix_timestamp_nanos() - i128::from(zone.unwrap_or(0)) * SECOND)
}

/// With any number of digits in the fraction.
fn from_rfc3339(text: &str, budget: &Budget) -> Option<i128> {
    let (whole, rest) = text.split_at_checked(19)?;
    let form = whole.bytes().enumerate().all(|(at, byte)| match at {
        4 | 7 => byte == b'-',
        10 => matches!(byte, b'T' | b't' | b' '),
        13 | 16 => byte == b':',
        _ => byte.is_ascii_digit(),
    });
    let (fraction, zone) = match rest.strip_prefix('.') {
        Some(rest) => rest.split_at(rest.find(|char: char| !char.is_ascii_digit())?),
        None => ("", rest),
    };
    if !form || (fraction.is_empty() && rest.starts_with('.')) {
        return None;
    }
    let zone =
        if zone.eq_ignore_ascii_case("z") { 0 } else { zone_offset(zone).filter(|_| zone.len() == 6)? };
    let digits = &fraction[..fraction.len().min(9)];
    let fraction = if digits.is_empty() { 0 } else { format!("{digits:0<9}").parse::<i128>().ok()? };
    Some(read(whole, &items("%Y-%m-%dT%H:%M:%S", budget).ok()?, Some(zone))? + fraction)
}
