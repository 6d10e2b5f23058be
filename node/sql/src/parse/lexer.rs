//! Cuts a statement into words, numbers, texts and signs.

use std::borrow::Cow;

use crate::SyntaxError;

/// The longest sign of those that begin the same comes first.
const SIGNS: [&str; 26] = [
    "=~", "==", "!=", "<>", "<=", ">=", "||", "..", "=", "<", ">", "(", ")", "[", "]", ",", ".", "+", "-",
    "*", "/", "%", ";", "&&", "!", "{",
];

#[derive(Clone, Debug, PartialEq)]
pub enum Token<'a> {
    /// Also the words of the language; which of them counts depends on the place.
    Word(&'a str),
    /// In double quotes or backquotes.
    Name(Cow<'a, str>),
    /// In single quotes.
    Text(Cow<'a, str>),
    Int(i128),
    Float(f64),
    Sign(&'static str),
    End,
}

impl Token<'_> {
    /// Whether it is one of these words, in upper or lower case.
    pub fn is_any(&self, words: &[&str]) -> bool {
        matches!(self, Self::Word(found) if words.iter().any(|word| found.eq_ignore_ascii_case(word)))
    }
}

#[derive(Clone, Debug)]
pub struct Lexed<'a> {
    pub token: Token<'a>,
    /// Offsets in the statement, bytes.
    pub start: usize,
    pub end: usize,
}

/// The last one is [`Token::End`].
///
/// # Errors
/// A character that belongs to nothing, or a text or comment without its end.
pub fn tokens(text: &str) -> Result<Vec<Lexed<'_>>, SyntaxError> {
    let mut found: Vec<Lexed<'_>> = Vec::new();
    let mut at = 0;
    loop {
        at = skip_space(text, at)?;
        let after = found.last().map_or(After::Space, |last| match last.token {
            Token::Sign(".") => After::Dot,
            Token::Word(_) | Token::Name(_) | Token::Sign("]" | ")") if last.end == at => After::Value,
            _ => After::Space,
        });
        let (token, length) = next(&text[at..], after).map_err(|what| SyntaxError::new(at, what))?;
        let is_end = token == Token::End;
        found.push(Lexed { token, start: at, end: at + length });
        if is_end {
            return Ok(found);
        }
        at += length;
    }
}

/// What stands before a token, as far as it matters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum After {
    /// `1` and `2nd` are names here.
    Dot,
    /// `.5` is a member here, and no number.
    Value,
    Space,
}

/// Where the next token begins.
fn skip_space(text: &str, mut at: usize) -> Result<usize, SyntaxError> {
    loop {
        let rest = &text[at..];
        let blank = |c: char| c.is_whitespace() || c == '\u{FEFF}';
        let space = rest.len() - rest.trim_start_matches(blank).len();
        at += if space > 0 {
            space
        } else if rest.starts_with("--") {
            rest.find('\n').unwrap_or(rest.len())
        } else if let Some(comment) = rest.strip_prefix("/*") {
            let end = comment
                .find("*/")
                .ok_or_else(|| SyntaxError::new(at, "unterminated comment: */ is missing"))?;
            end + 4
        } else {
            return Ok(at);
        };
    }
}

/// The first token and its length.
fn next(rest: &str, after: After) -> Result<(Token<'_>, usize), String> {
    let Some(first) = rest.chars().next() else { return Ok((Token::End, 0)) };
    match first {
        '\'' => quoted(rest, '\'').map(|(text, length)| (Token::Text(text), length)),
        '"' | '`' => quoted(rest, first).map(|(name, length)| (Token::Name(name), length)),
        '‘' | '’' | '“' | '”' | '„' => {
            Err(format!("{first} is a typographic quote: write ' around strings and \" around names"))
        }
        _ if first.is_alphabetic() || first == '_' || (after == After::Dot && first.is_ascii_digit()) => {
            let is_part = |c: char| c.is_alphanumeric() || matches!(c, '_' | '$' | '@');
            let end = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
            Ok((Token::Word(&rest[..end]), end))
        }
        _ if first.is_ascii_digit() => Ok(number(rest)),
        '.' if after == After::Space && rest[1..].starts_with(|c: char| c.is_ascii_digit()) => {
            Ok(number(rest))
        }
        _ => match SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
            Some(&"&&") => Err("write AND instead of &&".to_owned()),
            Some(&"!") => Err("write NOT instead of !".to_owned()),
            Some(&"{") => Err("object literals are not supported: write map('{\"a\": 1}')".to_owned()),
            Some(sign) => Ok((Token::Sign(sign), sign.len())),
            None => Err(format!("unexpected character {first:?}")),
        },
    }
}

/// The text between quotes; a doubled quote is one.
fn quoted(rest: &str, quote: char) -> Result<(Cow<'_, str>, usize), String> {
    let mut end = 1;
    let mut doubled = false;
    loop {
        let Some(at) = rest[end..].find(quote) else {
            return Err(format!("the closing {quote} is missing"));
        };
        end += at + 1;
        if !rest[end..].starts_with(quote) {
            break;
        }
        doubled = true;
        end += 1;
    }
    let inside = &rest[1..end - 1];
    let text = if doubled {
        let quote = quote.to_string();
        inside.replace(&quote.repeat(2), &quote).into()
    } else {
        inside.into()
    };
    Ok((text, end))
}

fn number(rest: &str) -> (Token<'_>, usize) {
    let digits = |from: usize| rest[from..].bytes().take_while(u8::is_ascii_digit).count();
    let mut end = digits(0);
    let mut whole = true;
    // `1..3` is a range.
    if rest[end..].starts_with('.') && digits(end + 1) > 0 {
        whole = false;
        end += 1 + digits(end + 1);
    }
    if rest[end..].starts_with(['e', 'E']) {
        let sign = usize::from(rest[end + 1..].starts_with(['+', '-']));
        let exponent = digits(end + 1 + sign);
        if exponent > 0 {
            whole = false;
            end += 1 + sign + exponent;
        }
    }
    let text = &rest[..end];
    let int = if whole { text.parse().ok().map(Token::Int) } else { None };
    // At most 16 KiB of digits: too large a number is infinite, which the parser refuses.
    (int.unwrap_or_else(|| Token::Float(text.parse().unwrap_or(f64::INFINITY))), end)
}
