//! Expressions with every name and function found.

use std::sync::Arc;

use mqtt::topic;

use super::Lowered;
use super::decode_once::DECODERS;
use super::names::Names;
use crate::budget::Budget;
use crate::fields::Field;
use crate::functions::{self, Function};
use crate::parse::syntax::{Ast, Comparison, Kind, Member, Span};
use crate::plan::{Call, Case, Expr, Part};
use crate::regex::Regex;
use crate::val::Step;
use crate::{SyntaxError, Value, Warning};

/// Most elements of a range.
const RANGE_MAX: u64 = 10_000;
/// Once a statement holds this much in compiled patterns, further ones are compiled for each call.
const REGEX_BYTES_MAX: usize = 4 << 20;

impl Names {
    pub fn expression(&mut self, ast: &Ast) -> Lowered<Expr> {
        let span = ast.span;
        Ok(match &ast.kind {
            Kind::Literal(value) => Expr::Literal(value.clone()),
            Kind::Name { name, quoted } => self.resolve(name, *quoted, span, Vec::new())?,
            Kind::Member(base, members) => {
                let parts = members.iter().map(|member| self.part(member)).collect::<Lowered<_>>()?;
                match &base.kind {
                    Kind::Name { name, quoted } => self.resolve(name, *quoted, span, parts)?,
                    _ => {
                        let base = self.expression(base)?;
                        self.member(base, parts, span)?
                    }
                }
            }
            Kind::List(values) => Expr::List(self.all(values)?),
            Kind::Range(from, to) => range(*from, *to, span.start)?,
            Kind::Negative(inner) => Expr::Negative(self.expression(inner)?.into(), span),
            Kind::Not(inner) => Expr::Not(self.expression(inner)?.into(), inner.span),
            Kind::And(parts) => Expr::And(self.conditions(parts)?),
            Kind::Or(parts) => Expr::Or(self.conditions(parts)?),
            Kind::Compare(comparison, both) => {
                if *comparison == Comparison::Matches {
                    self.check_filter(&both.1);
                }
                Expr::Compare(*comparison, (self.expression(&both.0)?, self.expression(&both.1)?).into())
            }
            Kind::In(value, values) => Expr::In(self.expression(value)?.into(), self.all(values)?),
            Kind::Between(all) => {
                let (value, low, high) = &**all;
                Expr::Between((self.expression(value)?, self.expression(low)?, self.expression(high)?).into())
            }
            Kind::Like(both, escape) => {
                Expr::Like((self.expression(&both.0)?, self.expression(&both.1)?).into(), *escape)
            }
            Kind::IsNull(inner) => Expr::IsNull(self.expression(inner)?.into()),
            Kind::Chain(first, rest) => {
                let first = self.expression(first)?.into();
                let rest = rest.iter().map(|(operator, value)| Ok((*operator, self.expression(value)?)));
                Expr::Chain(first, rest.collect::<Lowered<_>>()?, span)
            }
            Kind::Case { of, arms, otherwise } => {
                let of = of.as_ref().map(|of| self.expression(of)).transpose()?;
                let arms = arms
                    .iter()
                    .map(|(when, then)| Ok((self.expression(when)?, when.span, self.expression(then)?)))
                    .collect::<Lowered<_>>()?;
                let otherwise = otherwise.as_ref().map(|value| self.expression(value)).transpose()?;
                Expr::Case(Case { of, arms, otherwise }.into())
            }
            Kind::Call { name, arguments } => self.call(name, arguments, span)?,
        })
    }

    fn all(&mut self, values: &[Ast]) -> Lowered<Box<[Expr]>> {
        values.iter().map(|value| self.expression(value)).collect()
    }

    fn conditions(&mut self, parts: &[Ast]) -> Lowered<Box<[(Expr, Span)]>> {
        parts.iter().map(|part| Ok((self.expression(part)?, part.span))).collect()
    }

    fn part(&mut self, member: &Member) -> Lowered<Part> {
        Ok(match member {
            Member::Key(key) => Part::Fixed(Step::Key(key.clone())),
            Member::Index(index) => Part::Fixed(Step::Index(*index)),
            Member::Slice(from, to) => Part::Fixed(Step::Slice(*from, *to)),
            Member::Computed(index) => Part::Computed(self.expression(index)?),
        })
    }

    /// Warns of a topic filter that matches nothing, or is a regular expression.
    fn check_filter(&mut self, filter: &Ast) {
        let Kind::Literal(Value::Text(text)) = &filter.kind else { return };
        let is_regex =
            text.starts_with('^') || text.ends_with('$') || text.contains(".*") || text.contains('\\');
        if is_regex || topic::valid_filter(text, usize::MAX).is_err() {
            let what = "=~ requires a valid topic filter; use regex_match for regular expressions";
            self.warnings.push(Warning { at: filter.span.start, what: what.to_owned() });
        }
    }

    fn call(&mut self, name: &str, written: &[Ast], span: Span) -> Lowered<Expr> {
        if let Some(field) = self.field_function(name, written, span)? {
            return Ok(field);
        }
        if let Some(call) = self.protobuf_call(name, written, span)? {
            return Ok(call);
        }
        if name == "sparkplug_decode" {
            return self.sparkplug_call(written, span);
        }
        let function = functions::find(name).map_err(|why| SyntaxError::new(span.start, why))?;
        check_count(function, written.len(), span)?;
        let arguments = self.all(written)?;
        // Members of it are found in the payload itself.
        if name == "json_decode" && matches!(*arguments, [Expr::Payload]) {
            return Ok(self.way(Vec::new()));
        }
        let regex = match written.get(1).map(|pattern| (&pattern.kind, pattern.span)) {
            Some((Kind::Literal(Value::Text(pattern)), at)) if name.starts_with("regex_") => {
                let regex =
                    Regex::new(pattern, &Budget::full(0)).map_err(|what| SyntaxError::new(at.start, what))?;
                self.regex_bytes += regex.size_bytes();
                (self.regex_bytes <= REGEX_BYTES_MAX).then(|| Arc::new(regex))
            }
            _ => None,
        };
        let call = Expr::Call(Call { function, arguments, regex, span }.into());
        Ok(if self.has_elements && DECODERS.contains(&name) { self.decode_once(name, call) } else { call })
    }

    /// Fields that are written like functions: `topic(2)`, `payload('a.b')`.
    fn field_function(&mut self, name: &str, written: &[Ast], span: Span) -> Lowered<Option<Expr>> {
        let name = if name == "msgid" { "id" } else { name };
        let known = [
            "id", "qos", "topic", "flags", "clientid", "clientip", "peerhost", "username", "payload", "flag",
        ];
        if !known.contains(&name) {
            return Ok(None);
        }
        let field = if name == "flag" { Some(Field::Flags) } else { Field::named(name) };
        let Some(field) = field else { return Ok(None) };
        let value = self.field(field);
        let parts = match (written, field) {
            ([], _) if name != "flag" => return Ok(Some(value)),
            ([Ast { kind: Kind::Literal(Value::Text(way)), .. }], Field::Payload | Field::Flags) => {
                way.split('.').map(|key| Part::Fixed(Step::Key(key.into()))).collect()
            }
            ([level], Field::Topic) => {
                let level = Part::Computed(self.expression(level)?);
                let (Ok(function), texts) = (functions::find("split"), ["/", "notrim"]) else {
                    return Ok(None);
                };
                let [slash, all] = texts.map(|text| Expr::Literal(Value::Text(text.into())));
                let levels = Call { function, arguments: [value, slash, all].into(), regex: None, span };
                return Ok(Some(Expr::Get(Expr::Call(levels.into()).into(), [level].into())));
            }
            _ => {
                let what = format!("invalid argument for {name}()");
                return Err(SyntaxError::new(span.start, what));
            }
        };
        self.member(value, parts, span).map(Some)
    }
}

fn check_count(function: &Function, count: usize, span: Span) -> Lowered<()> {
    let (least, most) = (function.least, function.most);
    if (least..=most).contains(&count) {
        return Ok(());
    }
    let expected = match most {
        _ if least == most => format!("{least}"),
        usize::MAX => format!("at least {least}"),
        _ => format!("{least} to {most}"),
    };
    let what = format!("{} takes {expected} arguments, not {count}", function.name);
    Err(SyntaxError::new(span.start, what))
}

fn range(from: i64, to: i64, at: usize) -> Lowered<Expr> {
    if from <= to && from.abs_diff(to) >= RANGE_MAX {
        return Err(SyntaxError::new(at, format!("a range can have at most {RANGE_MAX} elements")));
    }
    Ok(Expr::Range(from, to))
}
