//! Reads a statement: a parser by recursive descent, with the place of each mistake.

mod expression;
mod lexer;
mod source;
pub mod syntax;

use std::sync::Arc;

use lexer::{Lexed, Token};
pub use source::ITEM;
use syntax::{Column, Put, Query, Span};

use crate::{SyntaxError, Warning};

/// Longest statement, bytes.
pub const LENGTH_MAX: usize = 16 << 10;
/// Most brackets within each other.
const DEPTH_MAX: usize = 50;
/// Most members that a path goes down.
const STEPS_MAX: usize = 50;

/// What SQL has beside a SELECT over single messages, and what to do instead.
const REFUSED: [(&str, &str); 20] = [
    ("GROUP", ONE_MESSAGE),
    ("HAVING", ONE_MESSAGE),
    ("ORDER", ONE_MESSAGE),
    ("LIMIT", ONE_MESSAGE),
    ("OFFSET", ONE_MESSAGE),
    ("WINDOW", ONE_MESSAGE),
    ("DISTINCT", ONE_MESSAGE),
    ("JOIN", ONLY_UNNEST),
    ("LEFT", ONLY_UNNEST),
    ("RIGHT", ONLY_UNNEST),
    ("INNER", ONLY_UNNEST),
    ("FULL", ONLY_UNNEST),
    ("UNION", ONE_SELECT),
    ("EXCEPT", ONE_SELECT),
    ("INTERSECT", ONE_SELECT),
    ("WITH", ONE_SELECT),
    ("INSERT", ONE_SELECT),
    ("UPDATE", ONE_SELECT),
    ("DELETE", ONE_SELECT),
    ("CREATE", ONE_SELECT),
];
const ONE_MESSAGE: &str = "a flow processes one message at a time";
const ONLY_UNNEST: &str = "the only supported join is CROSS JOIN UNNEST(ARRAY) AS NAME";
const ONE_SELECT: &str = "a flow is one SELECT … FROM … WHERE …";

/// # Errors
/// Points at the first mistake.
pub fn parse(text: &str) -> Result<(Query, Vec<Warning>), SyntaxError> {
    if text.len() > LENGTH_MAX {
        let what = format!("the statement exceeds {LENGTH_MAX} bytes ({} bytes)", text.len());
        return Err(SyntaxError::new(text.floor_char_boundary(LENGTH_MAX), what));
    }
    let tokens = lexer::tokens(text)?;
    let mut parser = Parser { text, tokens, at: 0, depth: 0, warnings: Vec::new() };
    let query = parser.query()?;
    Ok((query, parser.warnings))
}

struct Parser<'a> {
    text: &'a str,
    tokens: Vec<Lexed<'a>>,
    at: usize,
    depth: usize,
    warnings: Vec<Warning>,
}

type Parsed<T> = Result<T, SyntaxError>;

impl<'a> Parser<'a> {
    fn query(&mut self) -> Parsed<Query> {
        let is_foreach = self.takes_word("FOREACH");
        if !is_foreach && !self.takes_word("SELECT") {
            return Err(self.unexpected("SELECT"));
        }
        let mut query = Query {
            foreach: Vec::new(),
            columns: self.columns()?,
            incase: None,
            sources: Vec::new(),
            unnest: Vec::new(),
            filter: None,
        };
        if is_foreach {
            query.foreach = std::mem::take(&mut query.columns);
            if self.takes_word("DO") {
                query.columns = self.columns()?;
            }
            if self.takes_word("INCASE") {
                query.incase = Some(self.expression()?);
            }
        }
        self.from(&mut query)?;
        if self.takes_word("WHERE") {
            query.filter = Some(self.expression()?);
        }
        while self.takes(";") {}
        if *self.token() == Token::End { Ok(query) } else { Err(self.unexpected("the end")) }
    }

    fn columns(&mut self) -> Parsed<Vec<Column>> {
        let mut columns = Vec::new();
        loop {
            columns.push(self.column()?);
            let comma = self.start();
            if !self.takes(",") {
                return Ok(columns);
            }
            if let Some(word) = ["FROM", "DO", "INCASE"].iter().find(|word| self.is_word(word)) {
                let what = format!("a column is missing between this comma and {word}");
                return Err(SyntaxError::new(comma, what));
            }
        }
    }

    fn column(&mut self) -> Parsed<Column> {
        let start = self.start();
        if self.takes("*") {
            return Ok(Column::All(start));
        }
        let is_distinct =
            self.is_word("DISTINCT") && matches!(self.second(), Token::Word(_) | Token::Name(_));
        if is_distinct {
            return Err(self.unexpected("a column"));
        }
        let value = self.expression()?;
        if self.is_wildcard() {
            self.at += 2;
            return Ok(Column::Members(value));
        }
        if self.takes_word("AS") {
            return Ok(Column::One { value, name: Some(self.target()?) });
        }
        let ends = self.token().is_any(&["FROM", "DO", "INCASE", "WHERE"]);
        if ends || !matches!(self.token(), Token::Word(_) | Token::Name(_)) {
            return Ok(Column::One { value, name: None });
        }
        if matches!(self.second(), Token::Sign("." | "(" | "[")) {
            let what = format!("a comma is missing before {}", self.found());
            return Err(SyntaxError::new(self.start(), what));
        }
        Ok(Column::One { value, name: Some(self.target()?) })
    }

    /// Whether `.*` comes next.
    fn is_wildcard(&self) -> bool {
        *self.token() == Token::Sign(".") && *self.second() == Token::Sign("*")
    }

    /// What follows AS.
    fn target(&mut self) -> Parsed<Vec<Put>> {
        let is_missing = self.is_word("FROM") && matches!(self.second(), Token::Name(_) | Token::Text(_));
        let first = if is_missing { None } else { self.takes_name() };
        let mut target = vec![Put::Key(first.ok_or_else(|| self.unexpected("a column alias"))?)];
        loop {
            if target.len() > STEPS_MAX {
                return Err(SyntaxError::new(
                    self.start(),
                    format!("a name can have at most {STEPS_MAX} parts"),
                ));
            }
            if self.takes(".") {
                target.push(Put::Key(self.takes_name().ok_or_else(|| self.unexpected("a name"))?));
            } else if self.takes("[") {
                let is_negative = self.takes("-");
                let index = self.index(is_negative)?;
                target.push(match index {
                    0 if is_negative => Put::Append,
                    0 => Put::Prepend,
                    index => Put::At(index),
                });
                self.expect("]")?;
            } else {
                return Ok(target);
            }
        }
    }

    /// The whole number that comes next.
    fn index(&mut self, is_negative: bool) -> Parsed<i64> {
        let Token::Int(number) = *self.token() else { return Err(self.unexpected("an integer")) };
        let number = i64::try_from(number).map_err(|_| self.unexpected("a smaller number"))?;
        self.at += 1;
        Ok(if is_negative { -number } else { number })
    }

    /// A name in any form, also one that is a word of the language.
    fn takes_name(&mut self) -> Option<Arc<str>> {
        let name = match self.token() {
            Token::Word(word) => Arc::from(*word),
            Token::Name(name) | Token::Text(name) => Arc::from(&**name),
            _ => return None,
        };
        self.at += 1;
        Some(name)
    }

    fn token(&self) -> &Token<'a> {
        &self.tokens[self.at].token
    }

    /// The token after the next one.
    fn second(&self) -> &Token<'a> {
        self.tokens.get(self.at + 1).map_or(&Token::End, |lexed| &lexed.token)
    }

    fn start(&self) -> usize {
        self.tokens[self.at].start
    }

    /// From `start` to the end of the last token that was taken.
    fn span(&self, start: usize) -> Span {
        let end = self.at.checked_sub(1).map_or(start, |last| self.tokens[last].end);
        Span { start, end }
    }

    fn is_word(&self, word: &str) -> bool {
        self.token().is_any(&[word])
    }

    fn takes_word(&mut self, word: &str) -> bool {
        let is_it = self.is_word(word);
        self.at += usize::from(is_it);
        is_it
    }

    fn expect_word(&mut self, word: &str) -> Parsed<()> {
        if self.takes_word(word) { Ok(()) } else { Err(self.unexpected(word)) }
    }

    fn takes(&mut self, sign: &str) -> bool {
        let is_it = matches!(self.token(), Token::Sign(found) if *found == sign);
        self.at += usize::from(is_it);
        is_it
    }

    fn expect(&mut self, sign: &str) -> Parsed<()> {
        if self.takes(sign) { Ok(()) } else { Err(self.unexpected(sign)) }
    }

    /// The next token as it is written.
    fn found(&self) -> &'a str {
        let lexed = &self.tokens[self.at];
        if lexed.token == Token::End { "the end" } else { &self.text[lexed.start..lexed.end] }
    }

    /// The error that something else comes next.
    fn unexpected(&self, expected: &str) -> SyntaxError {
        if self.is_wildcard() {
            return SyntaxError::new(
                self.start(),
                ".* is only allowed at the end of a column: SELECT payload.*",
            );
        }
        let found = self.found();
        let refused = REFUSED.iter().find(|(word, _)| self.is_word(word));
        let what = match refused {
            Some((word, why)) => format!("{word} is not supported: {why}"),
            None => format!("expected {expected}, not {found}"),
        };
        SyntaxError::new(self.start(), what)
    }

    fn warn(&mut self, at: usize, what: impl Into<String>) {
        self.warnings.push(Warning { at, what: what.into() });
    }
}
