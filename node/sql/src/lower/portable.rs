//! Finds out whether expressions depend on the message's id, on the node or on the time.

use crate::fields::Field;
use crate::plan::{Call, Column, Expr};

/// Whether none of `roots` does, directly or through the bound values and columns that it refers to.
pub fn are_portable<'e>(
    mut roots: impl Iterator<Item = &'e Expr>,
    bound: &[Expr],
    columns: &[Column],
) -> bool {
    // Each refers only to earlier ones, so one pass in order suffices.
    let mut known = Known::default();
    for value in bound {
        known.bound.push(known.is_portable(value));
    }
    for column in columns {
        known.columns.push(matches!(column, Column::One { value, .. } if known.is_portable(value)));
    }
    roots.all(|root| known.is_portable(root))
}

#[derive(Default)]
struct Known {
    bound: Vec<bool>,
    columns: Vec<bool>,
}

impl Known {
    fn is_portable(&self, expr: &Expr) -> bool {
        let column = |number: &usize| self.columns.get(*number) == Some(&true);
        let mut is = match expr {
            Expr::Field(field) => {
                !matches!(field, Field::Id | Field::Node | Field::Timestamp | Field::Received)
            }
            Expr::Bound(number) => self.bound.get(*number) == Some(&true),
            Expr::Column(number) => column(number),
            Expr::Columns(numbers, _) => numbers.iter().all(column),
            Expr::Call(call) => !is_volatile(call),
            // It depends on the births before the message.
            Expr::Sparkplug(..) => false,
            _ => true,
        };
        expr.each(&mut |part| is = is && self.is_portable(part));
        is
    }
}

pub fn is_volatile(call: &Call) -> bool {
    let name = call.function.name;
    name == "random"
        || name.starts_with("now_")
        || name.starts_with("uuid_")
        || (name == "format_date" && call.arguments.len() == 3)
}
