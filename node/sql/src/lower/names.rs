//! What a name means: a column before it, an element, a value that FOREACH names, or a field.

use std::collections::HashMap;
use std::sync::Arc;

use super::Lowered;
use crate::fields::Field;
use crate::parse::syntax::{Ast, Kind, Member, Put, Span};
use crate::plan::{Expr, Part};
use crate::protobuf::MessageRef;
use crate::val::Step;
use crate::{Source, SyntaxError, Value, Warning};

/// Most steps from the payload to a member, those of other names included.
const STEPS_MAX: usize = 100;

pub struct Names {
    sources: Vec<Source>,
    /// Elements and what FOREACH names; the last one of a name counts.
    given: Vec<(Arc<str>, Expr)>,
    /// The depths of [`Self::bound`].
    bound_depths: Vec<usize>,
    columns: Vec<Known>,
    numbers: HashMap<Box<[Step]>, usize>,
    /// The ways to all members of the payload, by their numbers.
    pub ways: Vec<Box<[Step]>>,
    pub bound: Vec<Expr>,
    /// See [`Self::decode_once`].
    pub decoded: HashMap<String, Expr>,
    /// Whether the statement expands an array.
    pub has_elements: bool,
    pub keeps_columns: bool,
    /// The size of the regular expressions that were compiled so far.
    pub regex_bytes: usize,
    pub message_types: Vec<Arc<MessageRef>>,
    pub decodes_sparkplug: bool,
    pub local: Option<&'static str>,
    pub warnings: Vec<Warning>,
}

/// A column that is there already.
struct Known {
    target: Vec<Put>,
    /// What it stands for.
    value: Expr,
    is_named: bool,
    depth: usize,
    is_of_elements: bool,
}

impl Names {
    pub fn new(sources: &[Source]) -> Self {
        Self {
            sources: sources.to_vec(),
            given: Vec::new(),
            bound_depths: Vec::new(),
            columns: Vec::new(),
            numbers: HashMap::new(),
            ways: Vec::new(),
            bound: Vec::new(),
            decoded: HashMap::new(),
            has_elements: false,
            keeps_columns: false,
            regex_bytes: 0,
            message_types: Vec::new(),
            decodes_sparkplug: false,
            local: None,
            warnings: Vec::new(),
        }
    }

    /// Names the element of an array.
    pub fn element(&mut self, number: usize, name: Arc<str>) {
        self.given.push((name, Expr::Element(number)));
    }

    /// Names a value that is the same for all elements.
    pub fn name(&mut self, name: Arc<str>, value: Expr) {
        let value = if value.is_cheap() { value } else { self.cached(value) };
        self.given.push((name, value));
    }

    /// Has a value that is the same for all elements evaluated at most once.
    pub fn cached(&mut self, value: Expr) -> Expr {
        self.bound_depths.push(self.depth(&value));
        self.bound.push(value);
        Expr::Bound(self.bound.len() - 1)
    }

    pub fn given(&self) -> Vec<(Arc<str>, Expr)> {
        self.given.clone()
    }

    pub fn add_column(&mut self, target: Vec<Put>, value: &Expr, is_named: bool) {
        let (depth, is_of_elements) = (self.depth(value), self.is_of_elements(value));
        let value = if value.is_cheap() { value.clone() } else { Expr::Column(self.columns.len()) };
        self.columns.push(Known { target, value, is_named, depth, is_of_elements });
    }

    pub fn has_column(&self, first: &Put) -> bool {
        self.columns.iter().any(|column| column.target.first() == Some(first))
    }

    /// Steps from an expression to the message.
    pub fn depth(&self, expr: &Expr) -> usize {
        let mut deepest = match expr {
            Expr::Column(number) => self.columns.get(*number).map_or(0, |column| column.depth),
            Expr::Columns(numbers, _) => {
                numbers.iter().map(|number| self.columns[*number].depth).max().unwrap_or(0)
            }
            Expr::Bound(number) => self.bound_depths.get(*number).copied().unwrap_or(0),
            _ => 0,
        };
        expr.each(&mut |part| deepest = deepest.max(self.depth(part)));
        deepest + 1
    }

    pub fn is_of_elements(&self, expr: &Expr) -> bool {
        let mut is = match expr {
            Expr::Element(_) => true,
            Expr::Column(number) => self.columns.get(*number).is_some_and(|column| column.is_of_elements),
            Expr::Columns(numbers, _) => numbers.iter().any(|number| self.columns[*number].is_of_elements),
            _ => false,
        };
        expr.each(&mut |part| is = is || self.is_of_elements(part));
        is
    }

    /// The value of a name, or of a member of it.
    pub fn resolve(&mut self, name: &Arc<str>, quoted: bool, span: Span, parts: Vec<Part>) -> Lowered<Expr> {
        let given = self.given.iter().rev().find(|(given, _)| given == name).map(|(_, value)| value.clone());
        // Existing statements may have these newer names in double quotes, as strings.
        let is_string = |field: &Field| quoted && matches!(field, Field::Tenant | Field::LocalTopic);
        let field = Field::named(name).filter(|field| !is_string(field));
        let other = given.or_else(|| field.map(of_field));
        let column = self.column(name, &parts, span)?;
        match (column, other) {
            (Some(column), None) => Ok(column),
            (Some(column), Some(other)) => Ok(Expr::Else((column, self.member(other, parts, span)?).into())),
            (None, Some(other)) => {
                self.local = self.local.or(field.and_then(Field::local));
                self.member(other, parts, span)
            }
            (None, None) => {
                let value = self.unknown(name, quoted, span, parts.is_empty());
                self.member(value, parts, span)
            }
        }
    }

    pub fn field(&mut self, field: Field) -> Expr {
        self.local = self.local.or(field.local());
        of_field(field)
    }

    fn unknown(&mut self, name: &Arc<str>, quoted: bool, span: Span, is_alone: bool) -> Expr {
        if super::is_of_events(&self.sources, name) {
            return Expr::Named(name.clone());
        }
        if quoted && is_alone {
            let what = format!("unknown field {name} is treated as a string: write '{name}'");
            self.warnings.push(Warning { at: span.start, what });
            return Expr::Literal(Value::Text((**name).into()));
        }
        let what = format!(
            "unknown field {name} is always null: write payload.{name} for a payload member, or \
             '{name}' for a string"
        );
        self.warnings.push(Warning { at: span.start, what });
        Expr::Named(name.clone())
    }

    /// A member of a value; members of the payload are numbered.
    pub fn member(&mut self, value: Expr, mut parts: Vec<Part>, span: Span) -> Lowered<Expr> {
        if parts.is_empty() {
            return Ok(value);
        }
        let mut way = match &value {
            Expr::Payload => Vec::new(),
            Expr::Member(number) => self.ways[*number].to_vec(),
            Expr::Get(inner, more) => {
                let parts: Box<[Part]> = more.iter().cloned().chain(parts).collect();
                return if parts.len() > STEPS_MAX {
                    Err(too_many(span))
                } else {
                    Ok(Expr::Get(inner.clone(), parts))
                };
            }
            _ => return Ok(Expr::Get(value.into(), parts.into())),
        };
        let fixed = parts.iter().take_while(|part| matches!(part, Part::Fixed(_))).count();
        way.extend(parts.drain(..fixed).filter_map(|part| match part {
            Part::Fixed(step) => Some(step),
            Part::Computed(_) => None,
        }));
        if way.len() > STEPS_MAX {
            return Err(too_many(span));
        }
        let member = self.way(way);
        Ok(if parts.is_empty() { member } else { Expr::Get(member.into(), parts.into()) })
    }

    /// A member of the payload. An empty way: the payload as JSON.
    pub fn way(&mut self, way: Vec<Step>) -> Expr {
        let way: Box<[Step]> = way.into();
        let next = self.ways.len();
        let number = *self.numbers.entry(way.clone()).or_insert(next);
        if number == next {
            self.ways.push(way);
        }
        Expr::Member(number)
    }

    /// What earlier columns make of a name, if AS gave it.
    fn column(&mut self, name: &Arc<str>, parts: &[Part], span: Span) -> Lowered<Option<Expr>> {
        let shares = |column: &Known| shared(&column.target, name, parts);
        let found: Vec<_> =
            self.columns.iter().enumerate().filter(|(_, column)| shares(column).is_some()).collect();
        let Some((_, last)) = found.last().filter(|_| found.iter().any(|(_, column)| column.is_named)) else {
            return Ok(None);
        };
        if shares(last) == Some(true) {
            let (value, rest) = (last.value.clone(), &parts[last.target.len() - 1..]);
            self.keeps_columns |= matches!(value, Expr::Column(_));
            return self.member(value, rest.to_vec(), span).map(Some);
        }
        let numbers = found.iter().map(|(number, _)| *number).collect();
        let fixed = parts.iter().map_while(|part| match part {
            Part::Fixed(step) => Some(step.clone()),
            Part::Computed(_) => None,
        });
        let steps: Box<[Step]> = std::iter::once(Step::Key(name.clone())).chain(fixed).collect();
        let rest = parts[steps.len() - 1..].to_vec();
        self.keeps_columns = true;
        self.member(Expr::Columns(numbers, steps), rest, span).map(Some)
    }
}

fn of_field(field: Field) -> Expr {
    if field == Field::Payload { Expr::Payload } else { Expr::Field(field) }
}

fn too_many(span: Span) -> SyntaxError {
    SyntaxError::new(span.start, format!("a path is nested more than {STEPS_MAX} members deep"))
}

/// Whether a column has to do with a name. True: it holds all of it; false: a part, or it cannot be told.
fn shared(target: &[Put], name: &Arc<str>, parts: &[Part]) -> Option<bool> {
    let mut steps = parts.iter();
    let mut target = target.iter();
    match target.next()? {
        Put::Key(key) if key == name => {}
        _ => return None,
    }
    for put in target {
        match (put, steps.next()) {
            (Put::Key(key), Some(Part::Fixed(Step::Key(step)))) if key == step => {}
            (Put::Key(_), Some(Part::Fixed(Step::Key(_)))) => return None,
            _ => return Some(false),
        }
    }
    Some(true)
}

/// Where a value goes that is selected without AS: to where it came from.
pub fn way(value: &Ast) -> Option<Vec<Put>> {
    let Kind::Member(base, members) = &value.kind else { return None };
    let Kind::Name { name, .. } = &base.kind else { return None };
    let mut target = vec![Put::Key(name.clone())];
    for member in members {
        match member {
            Member::Key(key) => target.push(Put::Key(key.clone())),
            Member::Index(index) => target.push(Put::At(*index)),
            Member::Slice(..) | Member::Computed(_) => break,
        }
    }
    Some(target)
}
