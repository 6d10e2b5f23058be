//! Maps a row to one line of line protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use sql::{Row, Template, Value};

use super::ties::Ties;
use super::timestamp;
use crate::table::{Cell, Kind, quoted};
use crate::{BadTarget, Item, Options};

pub const KNOWN: [&str; 6] = ["measurement", "tags", "fields", "time", "exact_time", "type.COLUMN"];
const TYPE: &str = "type.";
/// InfluxDB drops fields with these keys without an error, and refuses such tags.
const RESERVED: [&str; 3] = ["time", "_measurement", "_field"];

/// Which columns become which parts of a point.
pub struct Mapping {
    measurement: Template,
    /// Sorted, which saves the server from sorting them.
    tags: BTreeSet<String>,
    /// `None`: all other columns.
    fields: Option<BTreeSet<String>>,
    time: String,
    is_time_exact: bool,
    types: BTreeMap<String, Type>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Float,
    Integer,
    Unsigned,
    Boolean,
    String,
    /// Each type of value has a field of its own.
    Mixed,
}

impl Type {
    const NAMES: [(&str, Self); 6] = [
        ("float", Self::Float),
        ("integer", Self::Integer),
        ("unsigned", Self::Unsigned),
        ("boolean", Self::Boolean),
        ("string", Self::String),
        ("mixed", Self::Mixed),
    ];

    /// A field keeps the type of its first value, and a sensor that sends 30 goes on to send 30.5.
    fn infer(value: &Value) -> Self {
        match value {
            Value::Int(_) | Value::Float(_) => Self::Float,
            Value::Bool(_) => Self::Boolean,
            _ => Self::String,
        }
    }

    fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, kind)| *kind == self).map_or("", |(name, _)| name)
    }

    /// The field value; `None`: this type cannot hold it unchanged.
    fn literal(self, value: &Value) -> Option<String> {
        let converted = |kind: Kind| match kind.cell(value) {
            Ok(Cell::Text(text)) => Some(text),
            _ => None,
        };
        // Parsing normalizes numeric strings such as "+1" and ".5".
        Some(match self {
            Self::Float => converted(Kind::Double)?.parse::<f64>().ok()?.to_string(),
            Self::Integer => format!("{}i", converted(Kind::Whole)?.parse::<i64>().ok()?),
            Self::Unsigned => format!("{}u", converted(Kind::Whole)?.parse::<u64>().ok()?),
            Self::Boolean => converted(Kind::Bool)?.into_owned(),
            // A newline has no escape, but does not end the line within quotes.
            Self::String | Self::Mixed => {
                format!("\"{}\"", value.to_text().replace('\\', "\\\\").replace('"', "\\\""))
            }
        })
    }
}

impl Mapping {
    /// # Errors
    /// An option is invalid, or names a column that the SELECT does not have.
    pub fn take(options: &mut Options, flow: &str, columns: Option<&[&str]>) -> Result<Self, BadTarget> {
        let selected = |option: &str, column: &str| match columns {
            Some(columns) if !columns.contains(&column) => {
                let what = format!("the SELECT has no column {column:?}, only {}", columns.join(", "));
                Err(BadTarget::option(option, what))
            }
            _ => Ok(column.to_owned()),
        };
        let mut list = |option: &str| -> Result<Option<BTreeSet<String>>, BadTarget> {
            let Some(text) = options.text(option) else { return Ok(None) };
            let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
            names.map(|name| selected(option, name)).collect::<Result<_, _>>().map(Some)
        };
        let (tags, fields) = (list("tags")?.unwrap_or_default(), list("fields")?);
        let time = options.text("time").map(|column| selected("time", &column)).transpose()?;
        let mut types = BTreeMap::new();
        for (option, name) in options.beginning_with(TYPE) {
            let (_, kind) = Type::NAMES.into_iter().find(|(known, _)| *known == name).ok_or_else(|| {
                BadTarget::option(&option, "expected float, integer, unsigned, boolean, string or mixed")
            })?;
            types.insert(selected(&option, &option[TYPE.len()..])?, kind);
        }
        let mapping = Self {
            measurement: measurement(options.text("measurement").as_deref().unwrap_or(flow), columns)
                .map_err(|why| BadTarget::option("measurement", why))?,
            tags,
            fields,
            time: time.unwrap_or_else(|| "time".to_owned()),
            is_time_exact: options.parsed("exact_time")?.unwrap_or(false),
            types,
        };
        mapping.check(columns)?;
        Ok(mapping)
    }

    /// Refuses a mapping that would reject every row, or ignore an option.
    fn check(&self, columns: Option<&[&str]>) -> Result<(), BadTarget> {
        let bad_key = |option: &str, key: &str| {
            push_key(&mut String::new(), key).map_err(|why| BadTarget::option(option, why))
        };
        for tag in &self.tags {
            bad_key("tags", tag)?;
            if self.is_field(tag) {
                return Err(BadTarget::option("fields", format!("{tag:?} is already a tag")));
            }
        }
        if let Some(column) = self.types.keys().find(|column| !self.is_field(column)) {
            return Err(BadTarget::option(&format!("{TYPE}{column}"), "only fields have types"));
        }
        let fields: Vec<&str> = match (&self.fields, columns) {
            (Some(fields), _) => fields.iter().map(String::as_str).collect(),
            (None, Some(columns)) => columns.iter().copied().filter(|column| self.is_field(column)).collect(),
            (None, None) => return Ok(()),
        };
        if fields.is_empty() {
            return Err(BadTarget::option(
                "fields",
                "a point needs a field: select a column that is not a tag",
            ));
        }
        fields.into_iter().try_for_each(|field| bad_key("fields", field))
    }

    fn is_field(&self, column: &str) -> bool {
        match &self.fields {
            Some(fields) => fields.contains(column),
            None => column != self.time && !self.tags.contains(column),
        }
    }

    /// # Errors
    /// The row cannot be written without changing a value.
    pub fn line(&self, item: &Item, ties: &mut Ties) -> Result<String, String> {
        let (row, mut line) = (&item.row, String::new());
        push_measurement(&mut line, &self.measurement.render_each(row, |_| Ok(()))?)?;
        for tag in &self.tags {
            // InfluxDB has no empty tags, and treats a missing one as empty.
            let value = row.get(tag).filter(|value| **value != Value::Null).map(Value::to_text);
            let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
            line.push(',');
            push_key(&mut line, tag)?;
            line.push('=');
            push_escaped(&mut line, &value, &[' ', ',', '='])
                .map_err(|why| format!("tag {tag}: {why}; only a string field can hold it"))?;
        }
        let series_bytes = line.len();
        self.push_fields(&mut line, row)?;
        let place = |time, own| ties.offset(&line[..series_bytes], time, &item.id, own);
        let time = row.get(&self.time).unwrap_or(&Value::Null);
        let nanos = timestamp::of(item, time, self.is_time_exact, place)
            .map_err(|hint| format!("column {}: {} is not a timestamp{hint}", self.time, quoted(time)))?;
        let _ = write!(line, " {nanos}");
        Ok(line)
    }

    fn push_fields(&self, line: &mut String, row: &Row) -> Result<(), String> {
        let mut separator = ' ';
        for (name, value) in row.0.iter().filter(|(name, value)| *value != Value::Null && self.is_field(name))
        {
            let (suffix, kind) = match (self.types.get(&**name), Type::infer(value)) {
                (Some(Type::Mixed), Type::Float) if Kind::Double.cell(value).is_ok() => ("", Type::Float),
                (Some(Type::Mixed), Type::Boolean) => ("_boolean", Type::Boolean),
                (Some(Type::Mixed), _) => ("_string", Type::String),
                (declared, inferred) => ("", declared.copied().unwrap_or(inferred)),
            };
            if !suffix.is_empty() {
                let field = format!("{name}{suffix}");
                if self.is_field(&field) && row.get(&field).is_some_and(|other| *other != Value::Null) {
                    return Err(format!("type.{name}=mixed needs the field {field}: rename that column"));
                }
            }
            let literal = kind.literal(value).ok_or_else(|| {
                let (kind, value) = (kind.name(), quoted(value));
                format!(
                    "field {name} has the type {kind}, which cannot hold {value}: see the option type.{name}"
                )
            })?;
            line.push(std::mem::replace(&mut separator, ','));
            push_key(line, name)?;
            line.extend([suffix, "=", &literal]);
        }
        if separator == ' ' {
            return Err("a point needs a field that is not null: exclude such rows with WHERE".to_owned());
        }
        Ok(())
    }
}

fn measurement(text: &str, columns: Option<&[&str]>) -> Result<Template, String> {
    if text.contains("${secret.") {
        return Err("cannot contain secrets".to_owned());
    }
    let template = Template::checked(text, columns).map_err(|error| error.to_string())?;
    push_measurement(&mut String::new(), &template.render(&Row::default()))?;
    Ok(template)
}

fn push_measurement(line: &mut String, name: &str) -> Result<(), String> {
    if name.starts_with('#') {
        return Err("a measurement cannot start with #, which makes the line a comment".to_owned());
    }
    push_escaped(line, name, &[' ', ',']).map_err(|why| format!("measurement: {why}"))
}

fn push_key(line: &mut String, key: &str) -> Result<(), String> {
    if RESERVED.contains(&key) {
        return Err(format!("InfluxDB reserves the name {key}: rename the column"));
    }
    push_escaped(line, key, &[' ', ',', '=']).map_err(|why| format!("column name: {why}"))
}

/// Appends unquoted text. A backslash is literal before an ordinary character. Anywhere else, InfluxDB 1 and 2 read it
/// differently from InfluxDB 3, which also serves their APIs, and one of them would take the next delimiter for data.
fn push_escaped(line: &mut String, text: &str, delimiters: &[char]) -> Result<(), String> {
    let refuse = |what: &str| {
        Err(format!("line protocol cannot represent {what} in {}", quoted(&Value::Text(text.into()))))
    };
    if text.is_empty() {
        return Err("it cannot be empty".to_owned());
    }
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        if char.is_ascii_control() {
            return refuse("a newline or another control character");
        }
        if char == '\\' && matches!(chars.peek(), None | Some('\\' | ' ' | ',' | '=' | '"')) {
            return refuse("a backslash at the end or before a special character");
        }
        if delimiters.contains(&char) {
            line.push('\\');
        }
        line.push(char);
    }
    Ok(())
}
