//! Expressions, from OR down to single values.

use std::sync::Arc;

use super::lexer::{Lexed, Token};
use super::syntax::{Ast, Comparison, Kind, Member, Operator};
use super::{DEPTH_MAX, Parsed, Parser, STEPS_MAX};
use crate::{SyntaxError, Value};

/// Words that cannot be the name of a field, unless in quotes.
const RESERVED: [&str; 22] = [
    "AND", "AS", "BETWEEN", "CASE", "CROSS", "DO", "ELSE", "END", "ESCAPE", "FOREACH", "FROM", "IN",
    "INCASE", "IS", "LIKE", "NOT", "OR", "SELECT", "THEN", "UNNEST", "WHEN", "WHERE",
];

impl Parser<'_> {
    pub(super) fn expression(&mut self) -> Parsed<Ast> {
        self.nested(Self::or)
    }

    /// Reads a part that may hold others like it.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.depth == DEPTH_MAX {
            return Err(SyntaxError::new(self.start(), format!("more than {DEPTH_MAX} levels of nesting")));
        }
        self.depth += 1;
        let found = read(self);
        self.depth -= 1;
        found
    }

    fn ast(&self, start: usize, kind: Kind) -> Ast {
        Ast { kind, span: self.span(start) }
    }

    fn or(&mut self) -> Parsed<Ast> {
        self.joined("OR", Self::and, Kind::Or)
    }

    fn and(&mut self) -> Parsed<Ast> {
        self.joined("AND", Self::not, Kind::And)
    }

    fn joined(
        &mut self,
        word: &str,
        read: impl Fn(&mut Self) -> Parsed<Ast>,
        kind: impl FnOnce(Vec<Ast>) -> Kind,
    ) -> Parsed<Ast> {
        let start = self.start();
        let first = read(self)?;
        if !self.is_word(word) {
            return Ok(first);
        }
        let mut parts = vec![first];
        while self.takes_word(word) {
            parts.push(read(self)?);
        }
        Ok(self.ast(start, kind(parts)))
    }

    fn not(&mut self) -> Parsed<Ast> {
        let start = self.start();
        if self.takes_word("NOT") {
            let inner = self.nested(Self::not)?;
            return Ok(self.ast(start, Kind::Not(inner.into())));
        }
        self.comparison()
    }

    fn comparison(&mut self) -> Parsed<Ast> {
        let start = self.start();
        let left = self.sum()?;
        if let Some(comparison) = self.takes_comparison() {
            let right = self.sum()?;
            let at = self.start();
            if self.takes_comparison().is_some() {
                return Err(SyntaxError::new(at, "write AND between two comparisons"));
            }
            return Ok(self.ast(start, Kind::Compare(comparison, (left, right).into())));
        }
        if self.takes_word("IS") {
            let is_not = self.takes_word("NOT");
            self.expect_word("NULL")?;
            return Ok(self.ast_or_not(start, is_not, Kind::IsNull(left.into())));
        }
        let is_not = self.is_word("NOT") && self.second().is_any(&["IN", "LIKE", "BETWEEN"]);
        self.at += usize::from(is_not);
        let kind = if self.takes_word("IN") {
            if *self.token() != Token::Sign("(") {
                return Err(SyntaxError::new(
                    self.start(),
                    "IN requires a parenthesized list; for arrays, use contains(VALUE, ARRAY)",
                ));
            }
            self.at += 1;
            Kind::In(left.into(), self.list(")")?)
        } else if self.takes_word("LIKE") {
            let pattern = self.sum()?;
            let escape = if self.takes_word("ESCAPE") { Some(self.escape()?) } else { None };
            Kind::Like((left, pattern).into(), escape)
        } else if self.takes_word("BETWEEN") {
            let low = self.sum()?;
            self.expect_word("AND")?;
            Kind::Between((left, low, self.sum()?).into())
        } else {
            return Ok(left);
        };
        Ok(self.ast_or_not(start, is_not, kind))
    }

    fn ast_or_not(&self, start: usize, is_not: bool, kind: Kind) -> Ast {
        let ast = self.ast(start, kind);
        if is_not { self.ast(start, Kind::Not(ast.into())) } else { ast }
    }

    fn escape(&mut self) -> Parsed<char> {
        let mut chars = match self.token() {
            Token::Text(text) => text.chars(),
            _ => "".chars(),
        };
        match (chars.next(), chars.next()) {
            (Some(escape), None) => {
                self.at += 1;
                Ok(escape)
            }
            _ => Err(self.unexpected("one character in single quotes")),
        }
    }

    fn takes_comparison(&mut self) -> Option<Comparison> {
        let Token::Sign(sign) = self.token() else { return None };
        let comparison = match *sign {
            "=" | "==" => Comparison::Equal,
            "!=" | "<>" => Comparison::NotEqual,
            "<" => Comparison::Less,
            "<=" => Comparison::LessOrEqual,
            ">" => Comparison::Greater,
            ">=" => Comparison::GreaterOrEqual,
            "=~" => Comparison::Matches,
            _ => return None,
        };
        self.at += 1;
        Some(comparison)
    }

    fn sum(&mut self) -> Parsed<Ast> {
        self.chain(Self::product, |token| match token {
            Token::Sign("+") => Some(Operator::Add),
            Token::Sign("-") => Some(Operator::Subtract),
            Token::Sign("||") => Some(Operator::Join),
            _ => None,
        })
    }

    fn product(&mut self) -> Parsed<Ast> {
        self.chain(Self::signed, |token| match token {
            Token::Sign("*") => Some(Operator::Multiply),
            Token::Sign("/") => Some(Operator::Divide),
            Token::Sign("%") => Some(Operator::Mod),
            word if word.is_any(&["div"]) => Some(Operator::Div),
            word if word.is_any(&["mod"]) => Some(Operator::Mod),
            _ => None,
        })
    }

    fn chain(
        &mut self,
        read: impl Fn(&mut Self) -> Parsed<Ast>,
        operator: impl Fn(&Token<'_>) -> Option<Operator>,
    ) -> Parsed<Ast> {
        let start = self.start();
        let first = read(self)?;
        let mut rest = Vec::new();
        while let Some(operator) = operator(self.token()) {
            self.warn_of_dash();
            self.at += 1;
            rest.push((operator, read(self)?));
        }
        Ok(if rest.is_empty() { first } else { self.ast(start, Kind::Chain(first.into(), rest)) })
    }

    /// The token after the next one, if the next one is a dash that joins it to the name of a member without spaces.
    fn after_dash(&self) -> Option<&Lexed<'_>> {
        let [dot, name, dash, next] = self.tokens.get(self.at.checked_sub(2)?..self.at + 2)? else {
            return None;
        };
        let is_joined = dot.token == Token::Sign(".")
            && matches!(name.token, Token::Word(_))
            && dash.token == Token::Sign("-")
            && name.end == dash.start
            && dash.end == next.start;
        (is_joined && matches!(next.token, Token::Word(_) | Token::Int(_))).then_some(next)
    }

    /// `payload.user-id` and `payload.relay-2` subtract, which is rarely intended.
    fn warn_of_dash(&mut self) {
        let Some(next) = self.after_dash() else { return };
        let name = &self.text[self.tokens[self.at - 1].start..next.end];
        let what = format!(
            "this subtracts: quote a name with a dash, as in payload.\"{name}\", or put spaces around the minus sign"
        );
        self.warn(self.start(), what);
    }

    /// The name after a dot. `DS18B20-1.Temperature` cannot be a subtraction, since a number has no members.
    fn key(&mut self) -> Parsed<Arc<str>> {
        let start = self.start();
        let key = self.takes_name().ok_or_else(|| self.unexpected("a member name"))?;
        let is_numbered = self.after_dash().is_some_and(|next| matches!(next.token, Token::Int(_)))
            && self
                .tokens
                .get(self.at + 2)
                .is_some_and(|after| matches!(after.token, Token::Sign("." | "[")));
        if !is_numbered {
            return Ok(key);
        }
        self.at += 2;
        Ok(self.text[start..self.span(start).end].into())
    }

    fn signed(&mut self) -> Parsed<Ast> {
        let start = self.start();
        if self.takes("+") {
            return self.nested(Self::signed);
        }
        if self.takes("-") {
            let inner = self.nested(Self::signed)?;
            let kind = match inner.kind {
                Kind::Literal(Value::Int(number)) => Kind::Literal(Value::Int(-number)),
                Kind::Literal(Value::Float(number)) => Kind::Literal(Value::Float(-number)),
                _ => Kind::Negative(inner.into()),
            };
            return Ok(self.ast(start, kind));
        }
        let value = self.value()?;
        self.members(value)
    }

    /// `.key`, `[1]`, `[2..3]` and `[EXPRESSION]` after a value.
    fn members(&mut self, value: Ast) -> Parsed<Ast> {
        let start = value.span.start;
        let mut members = Vec::new();
        loop {
            if members.len() > STEPS_MAX {
                return Err(SyntaxError::new(
                    self.start(),
                    format!("a path is nested more than {STEPS_MAX} members deep"),
                ));
            }
            if !self.is_wildcard() && self.takes(".") {
                members.push(Member::Key(self.key()?));
            } else if self.takes("[") {
                members.push(self.nested(Self::element)?);
                self.expect("]")?;
            } else {
                break;
            }
        }
        if members.is_empty() {
            return Ok(value);
        }
        if *self.token() == Token::Sign("(") {
            let what = format!("unknown function {}", &self.text[start..self.start()]);
            return Err(SyntaxError::new(start, what));
        }
        Ok(self.ast(start, Kind::Member(value.into(), members)))
    }

    fn element(&mut self) -> Parsed<Member> {
        let start = self.start();
        match self.fixed()? {
            Some((0, None)) => {
                self.warn(start, "the first element is [1]: [0] is always null");
                Ok(Member::Index(0))
            }
            Some((index, None)) => Ok(Member::Index(index)),
            Some((from, Some(to))) => Ok(Member::Slice(from, to)),
            None => self.or().map(Member::Computed),
        }
    }

    /// A whole number or a range, if that is all up to the closing bracket.
    fn fixed(&mut self) -> Parsed<Option<(i64, Option<i64>)>> {
        let before = self.at;
        let is_negative = self.takes("-");
        if matches!(self.token(), Token::Int(_)) && matches!(self.second(), Token::Sign("]" | "..")) {
            let from = self.index(is_negative)?;
            let to = if self.takes("..") {
                let is_negative = self.takes("-");
                Some(self.index(is_negative)?)
            } else {
                None
            };
            return Ok(Some((from, to)));
        }
        self.at = before;
        Ok(None)
    }

    fn value(&mut self) -> Parsed<Ast> {
        let start = self.start();
        let kind = match self.token() {
            Token::Int(number) => Kind::Literal(Value::Int(*number)),
            Token::Float(number) if number.is_finite() => Kind::Literal(Value::Float(*number)),
            Token::Float(_) => return Err(self.unexpected("a smaller number")),
            Token::Text(text) => Kind::Literal(Value::Text(text.as_ref().into())),
            Token::Name(name) => Kind::Name { name: Arc::from(&**name), quoted: true },
            Token::Sign("(") => {
                self.at += 1;
                let inner = self.expression()?;
                self.expect(")")?;
                return Ok(self.ast(start, inner.kind));
            }
            Token::Sign("[") => {
                self.at += 1;
                return self.array(start);
            }
            Token::Word(word) => return self.word(start, &word.to_ascii_uppercase()),
            _ => return Err(self.unexpected("a value")),
        };
        self.at += 1;
        Ok(self.ast(start, kind))
    }

    fn array(&mut self, start: usize) -> Parsed<Ast> {
        let kind = match self.fixed()? {
            Some((from, Some(to))) => {
                self.expect("]")?;
                Kind::Range(from, to)
            }
            Some((only, None)) => {
                self.expect("]")?;
                Kind::Literal(Value::List(vec![Value::Int(only.into())]))
            }
            None => Kind::List(self.list("]")?),
        };
        Ok(self.ast(start, kind))
    }

    /// Expressions with commas between them, up to the closing bracket.
    fn list(&mut self, end: &str) -> Parsed<Vec<Ast>> {
        let mut values = Vec::new();
        if self.takes(end) {
            return Ok(values);
        }
        loop {
            values.push(self.expression()?);
            if self.takes(end) {
                return Ok(values);
            }
            if !self.takes(",") {
                return Err(self.unexpected(&format!("a comma or {end}")));
            }
        }
    }

    fn word(&mut self, start: usize, word: &str) -> Parsed<Ast> {
        let is_call = *self.second() == Token::Sign("(");
        let kind = match word {
            "TRUE" => Kind::Literal(Value::Bool(true)),
            "FALSE" => Kind::Literal(Value::Bool(false)),
            "NULL" | "UNDEFINED" if !is_call => Kind::Literal(Value::Null),
            "CASE" => return self.case(start),
            "CAST" if is_call => return self.cast(start),
            "SELECT" => return Err(SyntaxError::new(start, "subqueries are not supported")),
            _ if is_call => {
                self.at += 2;
                let name = word.to_ascii_lowercase();
                if self.takes("*") {
                    let what = format!("{name}(*) is not supported: {}", super::ONE_MESSAGE);
                    return Err(SyntaxError::new(start, what));
                }
                let arguments = self.list(")")?;
                return Ok(self.ast(start, Kind::Call { name, arguments }));
            }
            _ if RESERVED.contains(&word) => return Err(self.unexpected("a value")),
            _ => Kind::Name { name: Arc::from(self.found()), quoted: false },
        };
        self.at += 1;
        Ok(self.ast(start, kind))
    }

    fn case(&mut self, start: usize) -> Parsed<Ast> {
        self.at += 1;
        let of = if self.is_word("WHEN") { None } else { Some(self.expression()?.into()) };
        let mut arms = Vec::new();
        while self.takes_word("WHEN") {
            let when = self.expression()?;
            self.expect_word("THEN")?;
            arms.push((when, self.expression()?));
        }
        if arms.is_empty() {
            return Err(self.unexpected("WHEN"));
        }
        let otherwise = if self.takes_word("ELSE") { Some(self.expression()?.into()) } else { None };
        self.expect_word("END")?;
        Ok(self.ast(start, Kind::Case { of, arms, otherwise }))
    }

    /// `CAST(x AS int)` is `int(x)`.
    fn cast(&mut self, start: usize) -> Parsed<Ast> {
        self.at += 2;
        let value = self.expression()?;
        self.expect_word("AS")?;
        let name = match self.found().to_ascii_lowercase().as_str() {
            "int" | "integer" | "bigint" | "smallint" => "int",
            "float" | "double" | "real" | "numeric" | "decimal" => "float",
            "text" | "varchar" | "char" | "string" => "str",
            "bool" | "boolean" => "bool",
            _ => return Err(self.unexpected("int, float, text or bool")),
        };
        self.at += 1;
        self.takes_word("PRECISION");
        self.expect(")")?;
        Ok(self.ast(start, Kind::Call { name: name.to_owned(), arguments: vec![value] }))
    }
}
