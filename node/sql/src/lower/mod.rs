//! Makes a plan of a statement: finds what each name means, and refuses what cannot be.

mod decode_once;
mod expression;
mod names;
mod portable;
mod protobuf;
mod sparkplug;

use std::sync::Arc;

use names::Names;

use crate::events::{self, EVENTS};
use crate::parse::ITEM;
use crate::parse::syntax::{Ast, Column as Written, Kind, Put, Query, Span};
use crate::plan::{Column, Expr, Plan};
use crate::{Source, SyntaxError, Value, Warning};

/// Most steps from a column to those that it is made of, brackets included.
const DEPTH_MAX: usize = 200;

type Lowered<T> = Result<T, SyntaxError>;

/// # Errors
/// Points at the first mistake.
pub fn lower(text: &str, query: Query, mut warnings: Vec<Warning>) -> Lowered<Plan> {
    let mut sources = Vec::new();
    for (source, at) in &query.sources {
        sources.extend(events::sources(source, *at)?);
    }
    let mut names = Names::new(&sources);
    let is_foreach = !query.foreach.is_empty();
    names.has_elements = is_foreach || !query.unnest.is_empty();
    let (mut arrays, mut filter) = (Vec::new(), None);
    if is_foreach {
        let last = names.bind(query.foreach)?;
        // WHERE is about the message: its names mean whole arrays.
        filter = query.filter.as_ref().map(|filter| names.expression(filter)).transpose()?;
        names.element(0, last.name.unwrap_or_else(|| Arc::from(ITEM)));
        arrays.push(last.value);
    }
    for (number, unnest) in query.unnest.into_iter().enumerate() {
        let number = number + usize::from(is_foreach);
        arrays.push(names.expression(&unnest.array)?);
        names.element(number, unnest.name);
    }
    let columns = if query.columns.is_empty() { names.everything() } else { names.columns(query.columns)? };
    let (before, after) = if is_foreach {
        (filter, query.incase.as_ref().map(|incase| names.expression(incase)).transpose()?)
    } else {
        let filter = query.filter.as_ref().map(|filter| names.expression(filter)).transpose()?;
        if arrays.is_empty() { (filter, None) } else { names.split(filter) }
    };
    let deep =
        [&before, &after].into_iter().flatten().chain(&arrays).any(|expr| names.depth(expr) > DEPTH_MAX);
    if deep {
        return Err(too_deep(0));
    }
    warnings.extend(names.warnings);
    warnings.sort_by_key(|warning| warning.at);
    let filter = before.iter().chain(&arrays).chain(&after);
    let has_portable_filter = portable::are_portable(filter, &names.bound, &columns);
    Ok(Plan {
        text: text.into(),
        sources,
        warnings,
        local: names.local,
        members: crate::members::Members::new(names.ways),
        expanded_metrics: arrays.first().and_then(|array| sparkplug::metrics_call(array, &names.bound)),
        bound: names.bound,
        before,
        arrays,
        after,
        columns,
        keeps_columns: names.keeps_columns,
        has_portable_filter,
        message_types: names.message_types,
        decodes_sparkplug: names.decodes_sparkplug,
    })
}

fn too_deep(at: usize) -> SyntaxError {
    SyntaxError::new(at, "too many columns derived from other columns")
}

/// The last item of FOREACH.
struct Last {
    name: Option<Arc<str>>,
    value: Expr,
}

impl Names {
    /// Names what FOREACH has before DO.
    fn bind(&mut self, items: Vec<Written>) -> Lowered<Last> {
        let mut last = Last { name: None, value: Expr::Literal(Value::Null) };
        for item in items {
            let (value, name) = match item {
                Written::Members(Ast { span: Span { start: at, .. }, .. }) | Written::All(at) => {
                    return Err(SyntaxError::new(at, "FOREACH requires an array, not *"));
                }
                Written::One { value, name } => (value, name),
            };
            let name = match name.as_deref() {
                None => None,
                Some([Put::Key(name)]) => Some(name.clone()),
                Some(_) => {
                    let what = "an alias in FOREACH cannot contain dots or brackets";
                    return Err(SyntaxError::new(value.span.end, what));
                }
            };
            let lowered = self.expression(&value)?;
            if self.depth(&lowered) > DEPTH_MAX {
                return Err(too_deep(value.span.start));
            }
            if let Some(name) = &name {
                self.name(name.clone(), lowered.clone());
            }
            last = Last { name, value: lowered };
        }
        Ok(last)
    }

    /// The columns of FOREACH without DO.
    fn everything(&mut self) -> Vec<Column> {
        let mut columns = vec![Column::All];
        for (name, value) in self.given() {
            columns.push(Column::One { value, target: vec![Put::Key(name)], is_new: false });
        }
        columns
    }

    fn columns(&mut self, written: Vec<Written>) -> Lowered<Vec<Column>> {
        let mut columns = Vec::new();
        let mut has_all = false;
        for (place, column) in written.into_iter().enumerate() {
            let (value, name) = match column {
                Written::One { value, name } => (value, name),
                Written::All(_) | Written::Members(_) => {
                    has_all = true;
                    columns.push(self.wildcard(&column)?);
                    self.add_column(Vec::new(), &Expr::Literal(Value::Null), false);
                    continue;
                }
            };
            let lowered = self.expression(&value)?;
            let is_named = name.is_some();
            let target = name.unwrap_or_else(|| self.unnamed(&value, place + 1));
            let is_new = !has_all && !self.has_column(&target[0]);
            self.add_column(target.clone(), &lowered, is_named);
            if self.depth(&lowered) > DEPTH_MAX {
                return Err(too_deep(value.span.start));
            }
            columns.push(Column::One { value: lowered, target, is_new });
        }
        Ok(columns)
    }

    /// `*` or `x.*`.
    fn wildcard(&mut self, column: &Written) -> Lowered<Column> {
        let Written::Members(object) = column else { return Ok(Column::All) };
        let lowered = match self.expression(object)? {
            // Shares the single pass over the payload, and its error message.
            Expr::Payload => self.way(Vec::new()),
            other => other,
        };
        if self.depth(&lowered) > DEPTH_MAX {
            return Err(too_deep(object.span.start));
        }
        Ok(Column::Members(lowered, object.span))
    }

    /// The name of a column without AS.
    fn unnamed(&self, value: &Ast, place: usize) -> Vec<Put> {
        let name = match &value.kind {
            Kind::Name { name, .. } => return vec![Put::Key(name.clone())],
            Kind::Literal(Value::Text(text)) if !text.is_empty() => {
                return vec![Put::Key(Arc::from(&**text))];
            }
            Kind::Member(..) => match names::way(value) {
                Some(target) => return target,
                None => format!("column{place}"),
            },
            Kind::Call { name, .. } => name.clone(),
            Kind::Case { .. } => "case".to_owned(),
            _ => format!("column{place}"),
        };
        let key = Put::Key(Arc::from(&*name));
        if self.has_column(&key) { vec![Put::Key(format!("{name}{place}").into())] } else { vec![key] }
    }

    /// Parts a condition into what is known before elements are looked at, and the rest.
    fn split(&self, filter: Option<Expr>) -> (Option<Expr>, Option<Expr>) {
        match filter {
            Some(Expr::And(parts)) => {
                let (after, before): (Vec<_>, Vec<_>) =
                    parts.into_iter().partition(|(part, _)| self.is_of_elements(part));
                let all = |parts: Vec<_>| (!parts.is_empty()).then(|| Expr::And(parts.into()));
                (all(before), all(after))
            }
            Some(other) if self.is_of_elements(&other) => (None, Some(other)),
            other => (other, None),
        }
    }
}

/// Whether an event of the sources has this field.
fn is_of_events(sources: &[Source], name: &str) -> bool {
    sources.iter().any(|source| match source {
        Source::Messages(_) => false,
        Source::Event(event) => {
            EVENTS.iter().any(|known| known.name == *event && known.fields.contains(&name))
        }
    })
}
