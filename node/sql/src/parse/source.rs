//! FROM, and the arrays that are joined to it.

use std::sync::Arc;

use super::lexer::Token;
use super::syntax::{Query, Unnest};
use super::{ONLY_UNNEST, Parsed, Parser};
use crate::SyntaxError;

/// Most arrays within each other.
const UNNEST_MAX: usize = 8;
/// The name of an element that the statement does not name.
pub const ITEM: &str = "item";

impl Parser<'_> {
    pub(super) fn from(&mut self, query: &mut Query) -> Parsed<()> {
        if !self.takes_word("FROM") {
            let is_end = *self.token() == Token::End;
            let what = "FROM is missing: SELECT … FROM \"sensors/+/data\"";
            return Err(if is_end {
                SyntaxError::new(self.start(), what)
            } else {
                self.unexpected("a comma or FROM")
            });
        }
        loop {
            if self.is_word("UNNEST") && *self.second() == Token::Sign("(") && !query.sources.is_empty() {
                self.unnest(query)?;
            } else {
                query.sources.push(self.source()?);
            }
            while self.is_word("CROSS") {
                self.at += 1;
                self.expect_word("JOIN")?;
                if !self.is_word("UNNEST") {
                    return Err(SyntaxError::new(self.start(), ONLY_UNNEST));
                }
                self.unnest(query)?;
            }
            if !self.takes(",") {
                return Ok(());
            }
        }
    }

    fn source(&mut self) -> Parsed<(String, usize)> {
        let start = self.start();
        let source = match self.token() {
            Token::Name(source) | Token::Text(source) => source.to_string(),
            Token::Word(source) if !matches!(self.second(), Token::Sign("/" | "." | "+" | "-")) => {
                (*source).to_owned()
            }
            _ => {
                let what = "a topic filter must be quoted: FROM \"sensors/+/data\"";
                return Err(SyntaxError::new(start, what));
            }
        };
        self.at += 1;
        Ok((source, start))
    }

    fn unnest(&mut self, query: &mut Query) -> Parsed<()> {
        if query.unnest.len() == UNNEST_MAX {
            return Err(SyntaxError::new(
                self.start(),
                format!("a statement can have at most {UNNEST_MAX} UNNEST clauses"),
            ));
        }
        self.at += 1;
        self.expect("(")?;
        let array = self.expression()?;
        self.expect(")")?;
        let ends = self.token().is_any(&["WHERE", "CROSS", "WITH"]);
        let is_named =
            self.takes_word("AS") || (!ends && matches!(self.token(), Token::Word(_) | Token::Name(_)));
        let mut name = Arc::from(ITEM);
        if is_named {
            name = self.takes_name().ok_or_else(|| self.unexpected("an alias for the element"))?;
            // `AS t(item)`, as PostgreSQL has it.
            if self.takes("(") {
                name = self.takes_name().ok_or_else(|| self.unexpected("an alias for the element"))?;
                self.expect(")")?;
            }
        }
        query.unnest.push(Unnest { array, name });
        Ok(())
    }
}
