//! A statement as it was written.

use std::sync::Arc;

use crate::Value;

/// SELECT or FOREACH.
#[derive(Debug)]
pub struct Query {
    /// What FOREACH has before DO; the last one is the array.
    pub foreach: Vec<Column>,
    /// What SELECT or DO has; empty: FOREACH without DO.
    pub columns: Vec<Column>,
    pub incase: Option<Ast>,
    /// Topic filters and events, with their places.
    pub sources: Vec<(String, usize)>,
    pub unnest: Vec<Unnest>,
    pub filter: Option<Ast>,
}

#[derive(Debug)]
pub struct Unnest {
    pub array: Ast,
    pub name: Arc<str>,
}

#[derive(Debug)]
pub enum Column {
    /// `*`, and where.
    All(usize),
    /// `x.*`
    Members(Ast),
    One {
        value: Ast,
        name: Option<Vec<Put>>,
    },
}

/// Where a column is put into its row; the first one is a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Put {
    Key(Arc<str>),
    /// Replaces an element.
    At(i64),
    Prepend,
    Append,
}

/// An expression and its place in the statement.
#[derive(Debug)]
pub struct Ast {
    pub kind: Kind,
    pub span: Span,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Span {
    pub start: usize,
    pub end: usize,
}

#[derive(Debug)]
pub enum Kind {
    Literal(Value),
    /// A field, or a name that the statement gives.
    Name {
        name: Arc<str>,
        quoted: bool,
    },
    Member(Box<Ast>, Vec<Member>),
    List(Vec<Ast>),
    Range(i64, i64),
    Negative(Box<Ast>),
    Not(Box<Ast>),
    And(Vec<Ast>),
    Or(Vec<Ast>),
    Compare(Comparison, Box<(Ast, Ast)>),
    In(Box<Ast>, Vec<Ast>),
    Between(Box<(Ast, Ast, Ast)>),
    Like(Box<(Ast, Ast)>, Option<char>),
    IsNull(Box<Ast>),
    /// From left to right; the operators have the same rank.
    Chain(Box<Ast>, Vec<(Operator, Ast)>),
    Case {
        of: Option<Box<Ast>>,
        arms: Vec<(Ast, Ast)>,
        otherwise: Option<Box<Ast>>,
    },
    Call {
        name: String,
        arguments: Vec<Ast>,
    },
}

#[derive(Debug)]
pub enum Member {
    Key(Arc<str>),
    Index(i64),
    Slice(i64, i64),
    Computed(Ast),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// `=~`: the topic on the left matches the filter on the right.
    Matches,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    /// Whole numbers.
    Div,
    Mod,
    /// `||`
    Join,
}

impl Operator {
    pub fn sign(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Div => "div",
            Self::Mod => "mod",
            Self::Join => "||",
        }
    }
}
