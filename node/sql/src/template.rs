//! Text with columns of a row in it: `${name}`, `${name.member}`, `${.}` for the whole row.

use std::borrow::Cow;

use super::budget::{Budget, Exceeded};
use super::val::{Step, Val};
use super::{Row, SyntaxError, Value, json};

/// Most members that a placeholder goes down.
const STEPS_MAX: usize = 50;
/// Placeholders times the size of the row up to which rendering cannot exceed the budget.
const SMALL: usize = 1 << 20;

/// A checked template.
#[derive(Clone, Debug, PartialEq)]
pub struct Template(Vec<Segment>);

#[derive(Clone, Debug, PartialEq)]
enum Segment {
    Text(Box<str>),
    /// The path to a value, beginning with its column. Empty: the whole row.
    Path(Vec<Step>),
}

/// Why a template does not fit a statement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error(transparent)]
    Syntax(#[from] SyntaxError),
    #[error("unknown column {name}: the SELECT has {}", columns.join(", "))]
    UnknownColumn { name: String, columns: Vec<String> },
}

impl Template {
    /// Reads a template. `${$}` stands for a dollar sign.
    ///
    /// # Errors
    /// A placeholder has no end or no name.
    pub fn parse(text: &str) -> Result<Self, SyntaxError> {
        let mut segments = Vec::new();
        let mut literal = String::new();
        let mut rest = text;
        while let Some(at) = rest.find("${") {
            literal.push_str(&rest[..at]);
            let start = text.len() - rest.len() + at;
            let inside = &rest[at + 2..];
            let Some(end) = end(inside) else {
                return Err(SyntaxError::new(start, "unterminated placeholder: write ${NAME}"));
            };
            rest = &inside[end + 1..];
            match inside[..end].trim() {
                "$" => literal.push('$'),
                name => {
                    if !literal.is_empty() {
                        segments.push(Segment::Text(std::mem::take(&mut literal).into()));
                    }
                    let steps = steps(name).ok_or_else(|| {
                        let what = format!(
                            "${{{name}}} is not a column reference: write ${{NAME}} or ${{NAME.MEMBER}}"
                        );
                        SyntaxError::new(start, what)
                    })?;
                    segments.push(Segment::Path(steps));
                }
            }
        }
        literal.push_str(rest);
        if !literal.is_empty() {
            segments.push(Segment::Text(literal.into()));
        }
        Ok(Self(segments))
    }

    /// Parses a template for rows with these columns. `None`: they depend on the message.
    ///
    /// # Errors
    /// It cannot be parsed, or names another column.
    pub fn checked(text: &str, columns: Option<&[&str]>) -> Result<Self, TemplateError> {
        let template = Self::parse(text)?;
        let Some(columns) = columns else { return Ok(template) };
        for segment in &template.0 {
            if let Segment::Path(steps) = segment
                && let Some(Step::Key(name)) = steps.first()
                && !columns.contains(&&**name)
            {
                let columns = columns.iter().map(ToString::to_string).collect();
                return Err(TemplateError::UnknownColumn { name: name.to_string(), columns });
            }
        }
        Ok(template)
    }

    /// Checks that rendering this row stays within the memory and the work that one message may use. The methods that
    /// cannot fail do not enforce that, so call this first. It is cheap for small rows.
    ///
    /// # Errors
    /// The template repeats large values too often, or looks into JSON text that is too large.
    pub fn check_size(&self, row: &Row) -> Result<(), String> {
        let mut paths = self.0.iter().filter_map(|segment| match segment {
            Segment::Path(steps) => Some(steps),
            Segment::Text(_) => None,
        });
        let bytes = row.size_bytes();
        if paths.clone().count().saturating_mul(bytes) <= SMALL {
            return Ok(());
        }
        let budget = Budget::full(bytes);
        let charged = paths.try_for_each(|steps| {
            let mark = budget.mark();
            let value = Val::Map(row.0.as_slice().into()).walk(steps, &budget);
            budget.settle(mark, &value)?;
            match value.as_bytes() {
                Some(bytes) => budget.allocate(bytes.len()),
                None => json::charge(&value, &budget),
            }
        });
        charged.map_err(|exceeded| {
            match exceeded {
                Exceeded::Memory => {
                    "the template needs more than 64 MiB for this row: use fewer or smaller columns in it"
                }
                Exceeded::Work => {
                    "the template takes too much work for this row: select its members as columns"
                }
            }
            .to_owned()
        })
    }

    /// The text for a row. Missing values and null are `null`.
    pub fn render(&self, row: &Row) -> String {
        self.render_with(row, |text| Cow::Borrowed(text))
    }

    /// As [`Self::render`], with each value encoded for the place where it stands, such as a URL.
    pub fn render_with(&self, row: &Row, encode: impl Fn(&str) -> Cow<'_, str>) -> String {
        let mut out = String::new();
        for segment in &self.0 {
            match segment {
                Segment::Text(text) => out.push_str(text),
                Segment::Path(steps) => out.push_str(&encode(&find(row, steps).to_text())),
            }
        }
        out
    }

    /// Like [`Self::render`], but calls `check` with the text of each substituted value.
    ///
    /// # Errors
    /// The first error of `check`, or that of [`Self::check_size`].
    pub fn render_each(
        &self,
        row: &Row,
        mut check: impl FnMut(&str) -> Result<(), String>,
    ) -> Result<String, String> {
        self.check_size(row)?;
        let mut out = String::new();
        for segment in &self.0 {
            match segment {
                Segment::Text(text) => out.push_str(text),
                Segment::Path(steps) => {
                    let value = find(row, steps);
                    let text = value.to_text();
                    check(&text)?;
                    out.push_str(&text);
                }
            }
        }
        Ok(out)
    }

    /// Whether it is a single placeholder without literal text.
    pub fn is_one_column(&self) -> bool {
        matches!(*self.0, [Segment::Path(_)])
    }

    /// The literal text before the first placeholder.
    pub fn literal_prefix(&self) -> &str {
        match self.0.first() {
            Some(Segment::Text(text)) => text,
            _ => "",
        }
    }

    /// As [`Self::render`], with bytes as they are, not in base64.
    pub fn render_bytes(&self, row: &Row) -> Vec<u8> {
        let mut out = Vec::new();
        for segment in &self.0 {
            match segment {
                Segment::Text(text) => out.extend_from_slice(text.as_bytes()),
                Segment::Path(steps) => out.extend_from_slice(&find(row, steps).to_bytes()),
            }
        }
        out
    }

    /// The value itself, if the template is a single placeholder.
    pub fn value<'a>(&self, row: &'a Row) -> Option<Cow<'a, Value>> {
        match &*self.0 {
            [Segment::Path(steps)] => Some(find(row, steps)),
            _ => None,
        }
    }

    /// Whether it has a placeholder.
    pub fn has_columns(&self) -> bool {
        self.0.iter().any(|segment| matches!(segment, Segment::Path(_)))
    }
}

fn find<'a>(row: &'a Row, steps: &[Step]) -> Cow<'a, Value> {
    match steps {
        [] => Cow::Owned(Value::Map(row.0.clone())),
        [Step::Key(column)] => row.get(column).map_or(Cow::Owned(Value::Null), Cow::Borrowed),
        [Step::Key(column), members @ ..] => {
            let value = row.get(column).map_or(Val::Null, Val::from);
            let budget = Budget::full(value.as_bytes().map_or(0, <[u8]>::len));
            Cow::Owned(value.walk(members, &budget).into_value())
        }
        _ => Cow::Owned(Value::Null),
    }
}

/// Where the closing brace is that is not within quotes.
fn end(inside: &str) -> Option<usize> {
    let mut quote = None;
    inside.bytes().position(|byte| match (quote, byte) {
        (None, b'}') => true,
        (None, b'"' | b'\'') => {
            quote = Some(byte);
            false
        }
        (Some(open), _) if open == byte => {
            quote = None;
            false
        }
        _ => false,
    })
}

/// `a.b[1]."my key"`; a dot at the start is for templates from elsewhere. `None`: it cannot be read.
fn steps(name: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    let mut rest = name.strip_prefix('.').unwrap_or(name).trim();
    if rest.is_empty() {
        return (!name.is_empty()).then_some(steps);
    }
    loop {
        if steps.len() == STEPS_MAX {
            return None;
        }
        let quote = rest.chars().next().filter(|first| matches!(first, '"' | '\''));
        let key = match quote {
            Some(quote) => {
                let (key, after) = rest[1..].split_once(quote)?;
                rest = after;
                key
            }
            None => {
                let end = rest.find(['.', '[']).unwrap_or(rest.len());
                let (key, after) = rest.split_at(end);
                rest = after;
                if key.is_empty() || key.contains(['$', '{', '"', '\'']) {
                    return None;
                }
                key
            }
        };
        steps.push(Step::Key(key.into()));
        while let Some(inside) = rest.strip_prefix('[') {
            let (index, after) = inside.split_once(']')?;
            steps.push(Step::Index(index.trim().parse().ok()?));
            rest = after;
        }
        if rest.is_empty() {
            return Some(steps);
        }
        rest = rest.strip_prefix('.')?;
    }
}
