//! The language of flows: one SELECT over messages and events, and templates over its rows. Pure. `DESIGN.md` has the
//! decisions.

mod budget;
mod error;
mod eval;
mod events;
mod fields;
mod functions;
mod input;
mod json;
mod lower;
mod members;
mod parse;
mod plan;
mod protobuf;
mod regex;
mod sparkplug;
mod statement;
mod template;
#[cfg(test)]
mod tests;
mod val;
mod value;

pub use error::{SyntaxError, Warning};
pub use input::Input;
pub use protobuf::{FieldDescription, Schema};
pub use sparkplug::{Births, metric_table, rebirth_request};
pub use statement::{Failed, OutputRow, Rows, Source, Statement};
pub use template::{Template, TemplateError};
pub use value::{Row, Value};
