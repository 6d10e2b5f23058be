//! Builds the value of a payload. Everything is charged before it is allocated.

use std::cell::Cell;
use std::sync::Arc;

use mqtt::sparkplug::{DeclaredMetric, MetricTable, Scope, Topic};

use super::Births;
use super::datatype::{self, DataType, Encoding, Number, Raw, list, text};
use super::header::Header;
use super::metric::{METRICS, Metric, deeper};
use super::wire::{fields, malformed, repeated, utf8, varint};
use crate::Value;
use crate::budget::Budget;
use crate::eval::slot;
use crate::value::ALLOCATION;

/// The work of a lookup in the birth, besides comparing names.
const LOOKUP_WORK: usize = 300;
/// A binary search of the largest table compares this many names.
const LOOKUP_STEPS: usize = 17;
const NAME_SHOWN_BYTES: usize = 100;

type Decoded = Result<Value, String>;
type Members = Vec<(Arc<str>, Value)>;

pub struct Decoder<'a> {
    pub budget: &'a Budget,
    pub header: Header<'a>,
    pub topic: Option<Topic<'a>>,
    pub births: Births<'a>,
    /// Whether an error has blamed the birth.
    pub lacks_birth: Cell<bool>,
}

/// What a metric or a value inherits from those around it.
#[derive(Clone, Copy)]
struct Enclosing<'a> {
    declared: Option<(&'a MetricTable, Scope)>,
    timestamp: Option<u64>,
    depth: usize,
}

impl<'a> Enclosing<'a> {
    fn payload(table: Option<&'a MetricTable>, timestamp: Option<u64>) -> Self {
        Self { declared: table.map(|table| (table, Scope::PAYLOAD)), timestamp, depth: 0 }
    }

    fn deeper(self) -> Result<Self, String> {
        Ok(Self { depth: deeper(self.depth)?, ..self })
    }
}

fn uint(number: Option<u64>) -> Value {
    number.map_or(Value::Null, |number| Value::Int(number.into()))
}

impl Decoder<'_> {
    pub fn payload(&self, message: &[u8], table: Option<&MetricTable>) -> Decoded {
        self.with_header(self.metrics(message, Enclosing::payload(table, self.header.timestamp))?)
    }

    /// A metric that the first table cannot decode is null. If a later table can, the metric is appended, so that a redrive
    /// does not renumber the rows that were delivered. Otherwise its error goes to `failures`.
    pub fn payload_by_metric(
        &self,
        message: &[u8],
        tables: &[Arc<MetricTable>],
        failures: &mut Vec<String>,
    ) -> Decoded {
        let (budget, timestamp) = (self.budget, self.header.timestamp);
        let decode = |metric: &[u8], table: Option<&Arc<MetricTable>>| {
            self.metric(
                &Metric::read(metric, budget)?,
                Enclosing::payload(table.map(|table| &**table), timestamp),
            )
        };
        let (mut metrics, mut failed) = (Vec::new(), Vec::new());
        for field in repeated(message, METRICS, budget) {
            let metric = field?.bytes()?;
            let decoded = decode(metric, tables.first()).or_else(|error| {
                // A redrive gives the message its first birth, which can change every row.
                if tables.is_empty() && self.lacks_birth.get() {
                    return Err(error);
                }
                budget.allocate(ALLOCATION + error.capacity())?;
                budget.push(&mut failed, (metric, error))?;
                Ok(Value::Null)
            })?;
            budget.push(&mut metrics, decoded)?;
        }
        for table in tables.iter().skip(1) {
            failed.retain(|(metric, _)| {
                !decode(metric, Some(table)).is_ok_and(|decoded| budget.push(&mut metrics, decoded).is_ok())
            });
        }
        failures.extend(failed.into_iter().map(|(_, error)| error));
        budget.shrink(&mut metrics);
        self.with_header(Value::List(metrics))
    }

    fn with_header(&self, metrics: Value) -> Decoded {
        let Header { timestamp, seq, uuid, body } = self.header;
        self.object([
            ("timestamp", Some(uint(timestamp))),
            ("seq", Some(uint(seq))),
            ("metrics", Some(metrics)),
            ("uuid", uuid.map(|uuid| text(uuid, self.budget)).transpose()?),
            ("body", body.map(|body| self.bytes(body)).transpose()?),
        ])
    }

    fn metrics(&self, message: &[u8], around: Enclosing<'_>) -> Decoded {
        let metrics = repeated(message, METRICS, self.budget);
        list(
            metrics.map(|field| self.metric(&Metric::read(field?.bytes()?, self.budget)?, around)),
            self.budget,
        )
    }

    fn metric(&self, metric: &Metric<'_>, around: Enclosing<'_>) -> Decoded {
        self.budget.spend(LOOKUP_WORK + metric.name.map_or(0, str::len) * LOOKUP_STEPS / 8)?;
        let declared = match (metric.name, metric.alias) {
            (Some(name), _) => around.declared.and_then(|(table, scope)| table.by_name(scope, name)),
            (None, Some(alias)) => {
                let declared = around.declared.and_then(|(table, scope)| table.by_alias(scope, alias));
                Some(declared.ok_or_else(|| format!("unknown alias {alias}: {}", self.missing_birth()))?)
            }
            (None, None) => None,
        };
        let name = metric.name.or(declared.map(|declared| declared.name));
        let inner = Enclosing {
            declared: around.declared.zip(declared).map(|((table, _), declared)| (table, declared.members)),
            timestamp: metric.timestamp.or(around.timestamp),
            depth: around.depth,
        };
        self.named_metric(metric, name, declared, inner).map_err(|error| match name {
            Some(name) => {
                format!("metric {:?}: {error}", &name[..name.floor_char_boundary(NAME_SHOWN_BYTES)])
            }
            None => error,
        })
    }

    fn named_metric(
        &self,
        metric: &Metric<'_>,
        name: Option<&str>,
        declared: Option<DeclaredMetric<'_>>,
        inner: Enclosing<'_>,
    ) -> Decoded {
        let sent = DataType::new(metric.datatype)?;
        let declared = DataType::new(declared.map_or(0, |declared| declared.datatype.into()))?;
        // The alias probably belongs to a birth that never arrived.
        if let (None, Some(sent), Some(declared)) = (metric.name, sent, declared)
            && !sent.resembles(declared)
        {
            return Err(format!("its type is {}, but its birth declares {}", sent.name(), declared.name()));
        }
        let datatype = sent.or(declared);
        let flag = |is_set: bool| is_set.then_some(Value::Bool(true));
        self.object([
            ("name", Some(self.optional_text(name)?)),
            ("alias", Some(uint(metric.alias))),
            ("timestamp", Some(uint(inner.timestamp))),
            ("datatype", Some(self.optional_text(datatype.map(DataType::name))?)),
            ("value", Some(self.value(metric.value.filter(|_| !metric.is_null), datatype, inner)?)),
            ("is_historical", flag(metric.is_historical)),
            ("is_transient", flag(metric.is_transient)),
            ("is_null", flag(metric.is_null)),
            ("metadata", metric.metadata.map(|metadata| self.metadata(metadata)).transpose()?),
            ("properties", metric.properties.map(|set| self.properties(set, inner)).transpose()?),
        ])
    }

    /// Why the birth does not help, and what to do.
    fn missing_birth(&self) -> String {
        self.lacks_birth.set(true);
        let Some(birth) = self.topic.map(|topic| topic.birth()) else {
            return "births are known only for topics of the form spBv1.0/GROUP/TYPE/NODE[/DEVICE]"
                .to_owned();
        };
        let cause = match self.births {
            Births::Evicted => return format!("its birth on {birth} was replaced, and has been evicted"),
            Births::Unknown => format!("no usable birth on {birth} preceded this message"),
            Births::Candidates(_) => format!("the birth on {birth} does not declare it, or does so twice"),
        };
        format!(
            "{cause}. Restart the edge node or send it Node Control/Rebirth; then redrive this message, unless the \
             aliases have changed"
        )
    }

    fn value(&self, raw: Option<Raw<'_>>, datatype: Option<DataType>, around: Enclosing<'_>) -> Decoded {
        let Some(raw) = raw else { return Ok(Value::Null) };
        let budget = self.budget;
        let mismatch =
            || malformed(format_args!("a value is not a valid {}", datatype.map_or("", DataType::name)));
        let field_bytes = if matches!(raw, Raw::Int(_)) { 4 } else { 8 };
        match (raw, datatype.map(DataType::encoding)) {
            (Raw::Int(raw) | Raw::Long(raw), None) if raw >> (8 * field_bytes - 1) != 0 => {
                Err(format!("an integer without a data type may be negative: {}", self.missing_birth()))
            }
            (Raw::Int(raw) | Raw::Long(raw), None) => Ok(Value::Int(raw.into())),
            (Raw::Int(raw) | Raw::Long(raw), Some(Encoding::Number(Number::Signed(bytes)))) => {
                datatype::integer(raw, field_bytes, bytes, true).ok_or_else(mismatch)
            }
            (Raw::Int(raw) | Raw::Long(raw), Some(Encoding::Number(Number::Unsigned(bytes)))) => {
                datatype::integer(raw, field_bytes, bytes, false).ok_or_else(mismatch)
            }
            (Raw::Float(value), None | Some(Encoding::Number(Number::Float(_)))) => {
                datatype::float(value, budget)
            }
            (Raw::Double(value), None | Some(Encoding::Number(Number::Float(_)))) => {
                Ok(datatype::double(value))
            }
            (Raw::Boolean(value), None | Some(Encoding::Boolean)) => Ok(Value::Bool(value)),
            (Raw::String(bytes), None | Some(Encoding::String)) => text(utf8(bytes, budget)?, budget),
            (Raw::Bytes(bytes), None | Some(Encoding::Bytes)) => self.bytes(bytes),
            (Raw::Bytes(bytes), Some(Encoding::NumberArray(number))) => {
                datatype::number_array(bytes, number, budget)
            }
            (Raw::Bytes(bytes), Some(Encoding::BooleanArray)) => datatype::boolean_array(bytes, budget),
            (Raw::Bytes(bytes), Some(Encoding::StringArray)) => datatype::string_array(bytes, budget),
            (Raw::DataSet(message), None | Some(Encoding::DataSet)) => self.data_set(message, around),
            (Raw::Template(message), None | Some(Encoding::Template)) => {
                self.template(message, around.deeper()?)
            }
            (Raw::PropertySet(message), None | Some(Encoding::PropertySet)) => {
                self.properties(message, around)
            }
            (Raw::PropertySetList(message), None | Some(Encoding::PropertySetList)) => {
                list(repeated(message, 1, budget).map(|set| self.properties(set?.bytes()?, around)), budget)
            }
            _ => Err(mismatch()),
        }
    }

    fn data_set(&self, message: &[u8], around: Enclosing<'_>) -> Decoded {
        let (budget, mut types) = (self.budget, Vec::new());
        for field in repeated(message, 3, budget) {
            let field = field?;
            let Ok(mut packed) = field.bytes() else {
                budget.push(&mut types, DataType::new(field.uint()?)?)?;
                continue;
            };
            budget.spend(10 * packed.len())?;
            while !packed.is_empty() {
                budget.push(&mut types, DataType::new(varint(&mut packed)?)?)?;
            }
        }
        let row = |row: &[u8]| {
            let cells = repeated(row, 1, budget).enumerate().map(|(column, cell)| {
                let mut raw = None;
                for field in fields(cell?.bytes()?, budget) {
                    raw = Raw::scalar(field?, 1)?.or(raw);
                }
                self.value(raw, types.get(column).copied().flatten(), around)
            });
            list(cells, budget)
        };
        let columns = repeated(message, 2, budget).map(|name| text(name?.text(budget)?, budget));
        let type_names = types.iter().map(|datatype| self.optional_text(datatype.map(DataType::name)));
        let rows = repeated(message, 4, budget).map(|field| row(field?.bytes()?));
        self.object([
            ("columns", Some(list(columns, budget)?)),
            ("types", Some(list(type_names, budget)?)),
            ("rows", Some(list(rows, budget)?)),
        ])
    }

    fn template(&self, message: &[u8], around: Enclosing<'_>) -> Decoded {
        let (mut version, mut reference, mut is_definition, mut parameters) = (None, None, false, Vec::new());
        for field in fields(message, self.budget) {
            let field = field?;
            match field.number {
                1 => version = Some(field.text(self.budget)?),
                3 => self.parameter(field.bytes()?, &mut parameters, around)?,
                4 => reference = Some(field.text(self.budget)?),
                5 => is_definition = field.bool()?,
                _ => {}
            }
        }
        self.object([
            ("template_ref", Some(self.optional_text(reference)?)),
            ("version", Some(self.optional_text(version)?)),
            ("is_definition", Some(Value::Bool(is_definition))),
            ("parameters", Some(Value::Map(parameters))),
            ("metrics", Some(self.metrics(message, around)?)),
        ])
    }

    fn parameter(
        &self,
        message: &[u8],
        parameters: &mut Members,
        around: Enclosing<'_>,
    ) -> Result<(), String> {
        let (mut name, mut datatype, mut raw) = ("", None, None);
        for field in fields(message, self.budget) {
            let field = field?;
            match field.number {
                1 => name = field.text(self.budget)?,
                2 => datatype = DataType::new(field.uint()?)?,
                _ => raw = Raw::scalar(field, 3)?.or(raw),
            }
        }
        self.insert(parameters, name, self.value(raw, datatype, around)?)
    }

    fn properties(&self, message: &[u8], around: Enclosing<'_>) -> Decoded {
        let (around, mut properties) = (around.deeper()?, Vec::new());
        let (mut keys, mut values) = (repeated(message, 1, self.budget), repeated(message, 2, self.budget));
        loop {
            match (keys.next().transpose()?, values.next().transpose()?) {
                (Some(key), Some(value)) => {
                    self.insert(
                        &mut properties,
                        key.text(self.budget)?,
                        self.property(value.bytes()?, around)?,
                    )?;
                }
                (None, None) => return Ok(Value::Map(properties)),
                _ => return Err(malformed("a property set has different numbers of keys and values")),
            }
        }
    }

    fn property(&self, message: &[u8], around: Enclosing<'_>) -> Decoded {
        let (mut datatype, mut is_null, mut raw) = (None, false, None);
        for field in fields(message, self.budget) {
            let field = field?;
            match field.number {
                1 => datatype = DataType::new(field.uint()?)?,
                2 => is_null = field.bool()?,
                9 => raw = Some(Raw::PropertySet(field.bytes()?)),
                10 => raw = Some(Raw::PropertySetList(field.bytes()?)),
                _ => raw = Raw::scalar(field, 3)?.or(raw),
            }
        }
        self.value(raw.filter(|_| !is_null), datatype, around)
    }

    fn metadata(&self, message: &[u8]) -> Decoded {
        let mut members = Vec::new();
        for field in fields(message, self.budget) {
            let field = field?;
            let string = || text(field.text(self.budget)?, self.budget);
            let (key, value) = match field.number {
                1 => ("is_multi_part", Value::Bool(field.bool()?)),
                2 => ("content_type", string()?),
                3 => ("size", Value::Int(field.uint()?.into())),
                4 => ("seq", Value::Int(field.uint()?.into())),
                5 => ("file_name", string()?),
                6 => ("file_type", string()?),
                7 => ("md5", string()?),
                8 => ("description", string()?),
                _ => continue,
            };
            self.insert(&mut members, key, value)?;
        }
        Ok(Value::Map(members))
    }

    fn optional_text(&self, content: Option<&str>) -> Decoded {
        content.map_or(Ok(Value::Null), |content| text(content, self.budget))
    }

    fn bytes(&self, bytes: &[u8]) -> Decoded {
        self.budget.allocate(ALLOCATION + bytes.len())?;
        Ok(Value::Bytes(bytes.into()))
    }

    fn key(&self, key: &str) -> Result<Arc<str>, String> {
        self.budget.allocate(2 * ALLOCATION + key.len())?;
        Ok(key.into())
    }

    /// With duplicate keys, the last wins.
    fn insert(&self, members: &mut Members, key: &str, value: Value) -> Result<(), String> {
        *slot(members, &self.key(key)?, self.budget)? = value;
        Ok(())
    }

    /// An object of the members that are present.
    fn object<const N: usize>(&self, members: [(&str, Option<Value>); N]) -> Decoded {
        let count = members.iter().filter(|(_, value)| value.is_some()).count();
        self.budget.allocate(ALLOCATION + count * size_of::<(Arc<str>, Value)>())?;
        let mut object = Vec::with_capacity(count);
        for (key, value) in members {
            if let Some(value) = value {
                object.push((self.key(key)?, value));
            }
        }
        Ok(Value::Map(object))
    }
}
