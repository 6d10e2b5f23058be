//! The fields of a metric, and the table that a birth's metrics declare.

use mqtt::sparkplug::{MetricTable, Scope};

use super::datatype::Raw;
use super::header::Header;
use super::wire::{fields, malformed, repeated};
use crate::budget::Budget;

/// The field of the metrics, in a payload and in a template.
pub const METRICS: u32 = 2;
/// Of templates and property sets.
const DEPTH_MAX: usize = 32;
const TABLE_BYTES_MAX: usize = 4 << 20;
/// A birth is read on its publisher's event loop.
const TABLE_WORK_MAX: usize = 30_000_000;

#[derive(Default)]
pub struct Metric<'a> {
    pub name: Option<&'a str>,
    pub alias: Option<u64>,
    pub timestamp: Option<u64>,
    pub datatype: u64,
    pub is_historical: bool,
    pub is_transient: bool,
    pub is_null: bool,
    pub metadata: Option<&'a [u8]>,
    pub properties: Option<&'a [u8]>,
    pub value: Option<Raw<'a>>,
}

impl<'a> Metric<'a> {
    pub fn read(message: &'a [u8], budget: &Budget) -> Result<Self, String> {
        let mut metric = Self::default();
        for field in fields(message, budget) {
            let field = field?;
            match field.number {
                // Some encoders write an empty name next to an alias.
                1 => metric.name = Some(field.text(budget)?).filter(|name| !name.is_empty()),
                2 => metric.alias = Some(field.uint()?),
                3 => metric.timestamp = Some(field.uint()?),
                4 => metric.datatype = field.uint()?,
                5 => metric.is_historical = field.bool()?,
                6 => metric.is_transient = field.bool()?,
                7 => metric.is_null = field.bool()?,
                8 => metric.metadata = Some(field.bytes()?),
                9 => metric.properties = Some(field.bytes()?),
                // 19 is a vendor's extension.
                16 | 19 => metric.value = Some(Raw::Bytes(field.bytes()?)),
                17 => metric.value = Some(Raw::DataSet(field.bytes()?)),
                18 => metric.value = Some(Raw::Template(field.bytes()?)),
                _ => metric.value = Raw::scalar(field, 10)?.or(metric.value),
            }
        }
        Ok(metric)
    }
}

pub fn deeper(depth: usize) -> Result<usize, String> {
    if depth == DEPTH_MAX {
        return Err(malformed(format_args!("it is nested more than {DEPTH_MAX} levels deep")));
    }
    Ok(depth + 1)
}

/// What a birth declares. `None`: it is malformed or too large.
pub fn metric_table(birth: &[u8]) -> Option<MetricTable> {
    let mut table = MetricTable::default();
    let budget = Budget::new(2 * TABLE_WORK_MAX, 4 * TABLE_BYTES_MAX);
    let inner = Header::read(birth, &budget).unwrap_or_default().decompress(&budget).ok()?;
    declare(
        inner.as_bytes().unwrap_or(birth),
        Scope::PAYLOAD,
        0,
        &mut table,
        &Budget::new(TABLE_WORK_MAX, 0),
    )?;
    Some(table.indexed())
}

fn declare(
    message: &[u8],
    scope: Scope,
    depth: usize,
    table: &mut MetricTable,
    budget: &Budget,
) -> Option<()> {
    for field in repeated(message, METRICS, budget) {
        // A malformed metric stays undeclared, and fails by itself.
        let Ok(metric) = Metric::read(field.ok()?.bytes().ok()?, budget) else { continue };
        let Some(name) = metric.name else { continue };
        if table.size_bytes() + name.len() > TABLE_BYTES_MAX {
            return None;
        }
        // An invalid type fails only the messages that have this metric.
        let datatype = u8::try_from(metric.datatype).unwrap_or(u8::MAX);
        let members = table.declare(scope, name, metric.alias, datatype);
        if let Some(Raw::Template(template)) = metric.value {
            declare(template, members, deeper(depth).ok()?, table, budget)?;
        }
    }
    budget.check().ok()
}
