//! A statement as it is evaluated: every name is found, every function is known.

use std::sync::Arc;

use crate::fields::Field;
use crate::functions::Function;
use crate::members::Members;
use crate::parse::syntax::{Comparison, Operator, Put, Span};
use crate::protobuf::MessageRef;
use crate::regex::Regex;
use crate::val::Step;
use crate::{Source, Value, Warning};

#[derive(Debug)]
pub struct Plan {
    pub text: Box<str>,
    pub sources: Vec<Source>,
    pub warnings: Vec<Warning>,
    /// The first field that only the publishing node knows.
    pub local: Option<&'static str>,
    /// What the statement needs of a payload.
    pub members: Members,
    /// Values that are computed at most once per message: those that FOREACH names, and decoded payloads.
    pub bound: Vec<Expr>,
    /// Has to be true of the message.
    pub before: Option<Expr>,
    /// Arrays whose elements give rows, the outer one first.
    pub arrays: Vec<Expr>,
    /// Has to be true of the elements.
    pub after: Option<Expr>,
    pub columns: Vec<Column>,
    /// Whether an expression refers to a column.
    pub keeps_columns: bool,
    /// See [`crate::Statement::has_portable_filter`].
    pub has_portable_filter: bool,
    pub message_types: Vec<Arc<MessageRef>>,
    pub decodes_sparkplug: bool,
    /// The call of `sparkplug_decode` whose metrics are the outer array. Each of those can fail by itself.
    pub expanded_metrics: Option<Span>,
}

#[derive(Debug)]
pub enum Column {
    All,
    /// `x.*`: a column for each member of an object.
    Members(Expr, Span),
    One {
        value: Expr,
        target: Vec<Put>,
        /// No column before it can have the same name.
        is_new: bool,
    },
}

#[derive(Clone, Debug)]
pub enum Expr {
    Literal(Value),
    /// As it came.
    Payload,
    /// A member of the payload, by its number.
    Member(usize),
    Field(Field),
    /// A field that only some events have.
    Named(Arc<str>),
    /// An element of an array of the plan, by the number of the array.
    Element(usize),
    Bound(usize),
    Column(usize),
    /// What several columns put together, and the way to the value in it.
    Columns(Box<[usize]>, Box<[Step]>),
    Get(Box<Expr>, Box<[Part]>),
    /// The first, unless it is null.
    Else(Box<(Expr, Expr)>),
    List(Box<[Expr]>),
    /// Built on demand, since a statement could otherwise hold hundreds of megabytes of them.
    Range(i64, i64),
    Negative(Box<Expr>, Span),
    Not(Box<Expr>, Span),
    And(Box<[(Expr, Span)]>),
    Or(Box<[(Expr, Span)]>),
    Compare(Comparison, Box<(Expr, Expr)>),
    In(Box<Expr>, Box<[Expr]>),
    Between(Box<(Expr, Expr, Expr)>),
    Like(Box<(Expr, Expr)>, Option<char>),
    IsNull(Box<Expr>),
    Chain(Box<Expr>, Box<[(Operator, Expr)]>, Span),
    Case(Box<Case>),
    Call(Box<Call>),
    Protobuf(Box<Expr>, Arc<MessageRef>, Span),
    Sparkplug(Box<Expr>, Span),
}

/// A step that may depend on the message.
#[derive(Clone, Debug)]
pub enum Part {
    Fixed(Step),
    Computed(Expr),
}

#[derive(Clone, Debug)]
pub struct Case {
    pub of: Option<Expr>,
    pub arms: Vec<(Expr, Span, Expr)>,
    pub otherwise: Option<Expr>,
}

#[derive(Clone, Debug)]
pub struct Call {
    pub function: &'static Function,
    pub arguments: Box<[Expr]>,
    /// The second argument, if it is a regular expression that is always the same.
    pub regex: Option<Arc<Regex>>,
    pub span: Span,
}

impl Expr {
    /// Whether evaluating it again costs next to nothing.
    pub fn is_cheap(&self) -> bool {
        match self {
            // It would be copied for each reference.
            Self::Literal(Value::Text(text)) => text.len() <= 256,
            Self::Literal(_)
            | Self::Payload
            | Self::Member(_)
            | Self::Field(_)
            | Self::Named(_)
            | Self::Element(_)
            | Self::Bound(_)
            | Self::Column(_) => true,
            Self::Get(value, parts) => {
                value.is_cheap() && parts.iter().all(|part| matches!(part, Part::Fixed(_)))
            }
            _ => false,
        }
    }

    /// Calls `visit` for each expression that it is made of.
    pub fn each<'e>(&'e self, visit: &mut dyn FnMut(&'e Expr)) {
        match self {
            Self::Literal(_)
            | Self::Payload
            | Self::Member(_)
            | Self::Field(_)
            | Self::Named(_)
            | Self::Element(_)
            | Self::Bound(_)
            | Self::Column(_)
            | Self::Range(..)
            | Self::Columns(..) => {}
            Self::Get(value, parts) => {
                visit(value);
                for part in parts {
                    if let Part::Computed(index) = part {
                        visit(index);
                    }
                }
            }
            Self::Else(both) | Self::Compare(_, both) | Self::Like(both, _) => {
                visit(&both.0);
                visit(&both.1);
            }
            Self::List(values) => values.iter().for_each(visit),
            Self::Negative(inner, _)
            | Self::Not(inner, _)
            | Self::IsNull(inner)
            | Self::Sparkplug(inner, _)
            | Self::Protobuf(inner, ..) => visit(inner),
            Self::And(parts) | Self::Or(parts) => parts.iter().for_each(|(part, _)| visit(part)),
            Self::In(value, values) => {
                visit(value);
                values.iter().for_each(visit);
            }
            Self::Between(all) => {
                visit(&all.0);
                visit(&all.1);
                visit(&all.2);
            }
            Self::Chain(first, rest, _) => {
                visit(first);
                rest.iter().for_each(|(_, value)| visit(value));
            }
            Self::Case(case) => {
                case.of.iter().for_each(&mut *visit);
                for (when, _, then) in &case.arms {
                    visit(when);
                    visit(then);
                }
                case.otherwise.iter().for_each(visit);
            }
            Self::Call(call) => call.arguments.iter().for_each(visit),
        }
    }
}
