//! Regular expressions.

use super::{Arguments, Function, function, texts};
use crate::budget::{Buffer, Exceeded};
use crate::regex::{Regex, Search};
use crate::val::Val;

pub const FUNCTIONS: &[Function] = &[
    function("regex_match", 2, 2, |a| {
        search(a, |_, _, _, search| Ok(Val::Bool(search.next_match()?.is_some())))
    })
    .metered(),
    function("regex_extract", 2, 2, |a| {
        search(a, |a, _, groups, search| {
            let groups = if search.next_match()?.is_some() { groups } else { 0 };
            texts((1..groups).map(|number| search.group(number)), a.budget)
        })
    })
    .metered(),
    function("regex_replace", 3, 3, |a| {
        search(a, |a, text, groups, search| {
            let replacement = a.text(2)?;
            let mut out = Buffer::new(a.budget);
            let mut from = 0;
            while let Some(found) = search.next_match()? {
                out.push(&text[from..found.start])?;
                a.budget.spend(replacement.len().saturating_mul(10))?;
                expand(&replacement, groups, search, &mut out)?;
                from = found.end;
            }
            out.push(&text[from..])?;
            Ok(out.finish())
        })
    })
    .metered(),
];

/// Calls `run` with the first argument, and the number of groups and a search of the pattern in the second.
fn search<'c, 's>(
    mut arguments: Arguments<'c, 's>,
    run: impl FnOnce(&mut Arguments<'c, 's>, &str, usize, &mut Search<'_>) -> Result<Val<'s>, String>,
) -> Result<Val<'s>, String> {
    let (text, budget) = (arguments.text(0)?, arguments.budget);
    let compiled;
    let regex = match arguments.regex {
        Some(regex) => regex,
        None => {
            compiled = Regex::new(&arguments.text(1)?, budget)?;
            &compiled
        }
    };
    run(&mut arguments, &text, regex.groups(), &mut Search::new(regex, &text, budget)?)
}

/// `&` is the match; `\1`, `\g1` and `\g{1}` are its first group; `\&` is an ampersand.
fn expand(mut rest: &str, groups: usize, found: &Search<'_>, out: &mut Buffer<'_>) -> Result<(), Exceeded> {
    while let Some(at) = rest.find(['&', '\\']) {
        out.push(&rest[..at])?;
        let after = &rest[at + 1..];
        let group = if rest[at..].starts_with('&') { Some((0, after)) } else { reference(after, groups) };
        let (text, after) = match (group, after.chars().next()) {
            (Some((number, after)), _) => (found.group(number), after),
            (None, Some(escaped)) => after.split_at(escaped.len_utf8()),
            (None, None) => ("\\", after),
        };
        out.push(text)?;
        rest = after;
    }
    out.push(rest)
}

/// The group that the text after a backslash refers to, and what follows the reference.
fn reference(text: &str, groups: usize) -> Option<(usize, &str)> {
    fn number(text: &str) -> Option<(usize, &str)> {
        let (digits, after) = text.split_at(text.bytes().take(5).take_while(u8::is_ascii_digit).count());
        Some((digits.parse().ok()?, after))
    }
    if let Some(braced) = text.strip_prefix("g{") {
        return number(braced).and_then(|(group, after)| Some((group, after.strip_prefix('}')?)));
    }
    if let Some(digits) = text.strip_prefix('g') {
        return number(digits);
    }
    match number(text)? {
        (group, after) if group < groups && !text.starts_with('0') => Some((group, after)),
        // Without a tenth group, `\10` is the first one and a zero.
        _ => Some((usize::from(text.as_bytes()[0] - b'0'), &text[1..])),
    }
}
