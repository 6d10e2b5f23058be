//! Text. Positions count characters.

use std::borrow::Cow;

use super::{Arguments, Function, function, join, texts};
use crate::budget::Buffer;
use crate::val::Val;

pub const FUNCTIONS: &[Function] = &[
    function("lower", 1, 1, |mut a| Ok(a.text(0)?.to_lowercase().into())).costs(12, 3),
    function("upper", 1, 1, |mut a| Ok(a.text(0)?.to_uppercase().into())).costs(12, 4),
    function("trim", 1, 2, |a| trim(a, true, true)),
    function("ltrim", 1, 2, |a| trim(a, true, false)),
    function("rtrim", 1, 2, |a| trim(a, false, true)),
    function("reverse", 1, 1, |mut a| Ok(a.text(0)?.chars().rev().collect::<String>().into())),
    function("strlen", 1, 1, |mut a| Ok(Val::Int(a.text(0)?.chars().count() as i128))).costs(1, 0),
    function("ascii", 1, 1, |mut a| match a.bytes(0)?.first() {
        Some(byte) => Ok(Val::Int((*byte).into())),
        None => Err("the text is empty".to_owned()),
    }),
    function("substr", 2, 3, |mut a| {
        let (text, start) = (a.text(0)?, a.size(1)?);
        let length = if a.count() == 3 { a.size(2)? } else { usize::MAX };
        let from = offset(&text, start);
        let to = from + offset(&text[from..], length);
        Ok(part(text, from, to))
    }),
    function("concat", 1, usize::MAX, |a| match a.values {
        [Val::List(values)] => join("", values.iter().map(Val::from), a.budget),
        values => join("", values.iter_mut().map(std::mem::take), a.budget),
    })
    .metered(),
    function("join_to_string", 1, 2, |mut a| {
        let separator = if a.count() == 1 { Cow::Borrowed(", ") } else { a.text(0)? };
        let values = a.list(a.count() - 1)?;
        join(&separator, values.iter().map(Val::from), a.budget)
    })
    .metered(),
    function("pad", 2, 4, pad).costs(1, 0),
    function("replace", 3, 4, replace).costs(4, 0),
    function("rm_prefix", 2, 2, |mut a| {
        let (text, prefix) = (a.text(0)?, a.text(1)?);
        let from = if text.starts_with(&*prefix) { prefix.len() } else { 0 };
        let to = text.len();
        Ok(part(text, from, to))
    }),
    function("find", 2, 3, |mut a| {
        let (text, wanted, direction) = (a.text(0)?, a.text(1)?, a.text_or(2, "leading")?);
        let at = match &*direction {
            "leading" => text.find(&*wanted),
            "trailing" => text.rfind(&*wanted),
            _ => return Err("argument 3 must be 'leading' or 'trailing'".to_owned()),
        };
        let to = text.len();
        Ok(part(text, at.unwrap_or(to), to))
    }),
    function("split", 2, 3, split).costs(8, 0),
    function("tokens", 2, 3, |mut a| {
        let (text, separators) = (a.text(0)?, a.text(1)?);
        let lines = match &*a.text_or(2, "")? {
            "" => false,
            "nocrlf" => true,
            _ => return Err("argument 3 must be 'nocrlf'".to_owned()),
        };
        a.budget.spend(text.len().saturating_mul(8 + 2 * separators.len()))?;
        let separates = |char| separators.contains(char) || (lines && matches!(char, '\r' | '\n'));
        texts(text.split(separates).filter(|token| !token.is_empty()), a.budget)
    })
    .metered(),
    function("unescape", 1, 1, |mut a| unescape(&a.text(0)?).map(Val::from)),
];

/// Bytes of the first `chars` characters.
fn offset(text: &str, chars: usize) -> usize {
    text.char_indices().nth(chars).map_or(text.len(), |(at, _)| at)
}

/// A part of a text, without a copy if it was borrowed.
fn part(text: Cow<'_, str>, from: usize, to: usize) -> Val<'_> {
    match text {
        Cow::Borrowed(text) => Val::Text(text[from..to].into()),
        Cow::Owned(text) => Val::Text(text[from..to].to_owned().into()),
    }
}

fn trim<'s>(mut arguments: Arguments<'_, 's>, start: bool, end: bool) -> Result<Val<'s>, String> {
    let text = arguments.text(0)?;
    let chars = if arguments.count() == 2 { Some(arguments.text(1)?) } else { None };
    let goes = |char: char| match &chars {
        Some(chars) => arguments.budget.spend(8 + 2 * chars.len()).is_ok() && chars.contains(char),
        None => char.is_whitespace(),
    };
    let from = if start { text.len() - text.trim_start_matches(goes).len() } else { 0 };
    let to = if end { from + text[from..].trim_end_matches(goes).len() } else { text.len() };
    Ok(part(text, from, to))
}

fn pad<'s>(mut arguments: Arguments<'_, 's>) -> Result<Val<'s>, String> {
    let (text, length) = (arguments.text(0)?, arguments.size(1)?);
    let (side, fill) = (arguments.text_or(2, "trailing")?, arguments.text_or(3, " ")?);
    let missing = length.saturating_sub(text.chars().count());
    let (before, after) = match &*side {
        "leading" => (missing, 0),
        "trailing" => (0, missing),
        "both" => (missing / 2, missing.div_ceil(2)),
        _ => return Err("argument 3 must be 'leading', 'trailing' or 'both'".to_owned()),
    };
    let mut out = Buffer::new(arguments.budget);
    out.repeat(&fill, before)?;
    out.push(&*text)?;
    out.repeat(&fill, after)?;
    Ok(out.finish())
}

fn replace<'s>(mut arguments: Arguments<'_, 's>) -> Result<Val<'s>, String> {
    let (text, wanted, new) = (arguments.text(0)?, arguments.text(1)?, arguments.text(2)?);
    let places: &mut dyn Iterator<Item = usize> = match &*arguments.text_or(3, "all")? {
        "all" if wanted.is_empty() => &mut std::iter::empty(),
        "all" => &mut text.match_indices(&*wanted).map(|(at, _)| at),
        "leading" => &mut text.find(&*wanted).into_iter(),
        "trailing" => &mut text.rfind(&*wanted).into_iter(),
        _ => return Err("argument 4 must be 'all', 'leading' or 'trailing'".to_owned()),
    };
    let mut out = Buffer::new(arguments.budget);
    let mut from = 0;
    for at in places {
        out.push(&text[from..at])?;
        out.push(&*new)?;
        from = at + wanted.len();
    }
    out.push(&text[from..])?;
    Ok(out.finish())
}

fn split<'s>(mut arguments: Arguments<'_, 's>) -> Result<Val<'s>, String> {
    let (text, separator, how) = (arguments.text(0)?, arguments.text(1)?, arguments.text_or(2, "all")?);
    if separator.is_empty() {
        return Err("argument 2 must not be empty".to_owned());
    }
    let (how, keeps_empty) = match how.strip_suffix("_notrim") {
        Some(how) => (how, true),
        None if how == "notrim" => ("all", true),
        None => (&*how, false),
    };
    let parts: &mut dyn Iterator<Item = &str> = match how {
        "all" => &mut text.split(&*separator),
        "leading" => &mut text.splitn(2, &*separator),
        "trailing" => &mut text
            .rsplit_once(&*separator)
            .map_or(vec![&*text], |(before, after)| vec![before, after])
            .into_iter(),
        _ => {
            let known = "'notrim', 'leading', 'trailing', 'leading_notrim' or 'trailing_notrim'";
            return Err(format!("argument 3 must be {known}"));
        }
    };
    texts(parts.filter(|part| keeps_empty || !part.is_empty()), arguments.budget)
}

/// Escape sequences as C has them.
fn unescape(text: &str) -> Result<String, String> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let mut after = rest[at + 1..].chars();
        let sequence = after.next();
        rest = after.as_str();
        out.push(match sequence {
            Some('n') => '\n',
            Some('t') => '\t',
            Some('r') => '\r',
            Some('b') => '\u{8}',
            Some('f') => '\u{C}',
            Some('v') => '\u{B}',
            Some('a') => '\u{7}',
            Some(char @ ('\\' | '\'' | '"' | '?')) => char,
            Some('x') => {
                let end = rest.find(|char: char| !char.is_ascii_hexdigit()).unwrap_or(rest.len());
                let (digits, after) = rest.split_at(end);
                rest = after;
                let code = u32::from_str_radix(digits, 16).ok().and_then(char::from_u32);
                code.ok_or_else(|| "\\x must be followed by a hexadecimal character code".to_owned())?
            }
            Some(other) => return Err(format!("\\{other} is not a valid escape sequence")),
            None => return Err("the text ends with a backslash".to_owned()),
        });
    }
    out.push_str(rest);
    Ok(out)
}
