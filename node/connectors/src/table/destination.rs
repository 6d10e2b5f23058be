//! Finds the columns that the parameters of a plain `INSERT … VALUES` go to. MySQL and MariaDB do not reliably describe
//! parameters, and would round or guess where the column's type calls for a conversion.

use super::own::opaque;
use super::{Column, Dialect, Layout, Table};

const MODIFIERS: [&str; 5] = ["low_priority", "delayed", "high_priority", "ignore", "into"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    pub table: Table,
    /// The statement's column list; `None`: all columns, in the table's order.
    names: Option<Vec<String>>,
    /// For each parameter in VALUES, its position in the row; `None`: it is part of an expression.
    positions: Vec<Option<usize>>,
    /// Values in the row.
    width: usize,
}

impl Destination {
    /// `None`: it is some other statement.
    pub fn of(sql: &str) -> Option<Self> {
        let is_any = |token: &str, words: &[&str]| words.iter().any(|word| token.eq_ignore_ascii_case(word));
        let mut tokens = tokens(sql).into_iter().peekable();
        tokens.next_if(|token| is_any(token, &["insert", "replace"]))?;
        while tokens.next_if(|token| is_any(token, &MODIFIERS)).is_some() {}
        let mut table = tokens.next()?.to_owned();
        if tokens.next_if_eq(&".").is_some() {
            table = format!("{table}.{}", tokens.next()?);
        }
        let names = match tokens.next_if_eq(&"(") {
            Some(_) => Some(list(&mut tokens)?.iter().map(|name| name.concat().replace('`', "")).collect()),
            None => None,
        };
        tokens.next_if(|token| is_any(token, &["values", "value"]))?;
        tokens.next_if_eq(&"(")?;
        let values = list(&mut tokens)?;
        let positions = values.iter().enumerate().flat_map(|(position, value)| {
            value.iter().filter(|token| **token == "?").map(move |_| (value.len() == 1).then_some(position))
        });
        let table = Dialect::MySql.table(&table).ok()?;
        Some(Self { table, names, positions: positions.collect(), width: values.len() })
    }

    /// The column that a parameter is stored in as it is.
    pub fn column<'a>(&self, parameter: usize, layout: &'a Layout) -> Option<&'a Column> {
        let position = (*self.positions.get(parameter)?)?;
        match &self.names {
            Some(names) => layout.column(names.get(position)?),
            // With invisible columns the positions would be off.
            None => layout.columns.get(position).filter(|_| layout.columns.len() == self.width),
        }
    }
}

/// Words, quoted text and punctuation, without comments.
fn tokens(sql: &str) -> Vec<&str> {
    let is_word = |c: char| !c.is_ascii() || c.is_ascii_alphanumeric() || matches!(c, '_' | '$');
    let (mut tokens, mut rest) = (Vec::new(), sql.trim_start());
    while !rest.is_empty() {
        let (token, is_comment) = match rest.find(|c| !is_word(c)).unwrap_or(rest.len()) {
            0 => {
                let (token, is_quoted) = opaque(rest, Dialect::MySql);
                (token, !is_quoted && token.len() > 1)
            }
            end => (&rest[..end], false),
        };
        tokens.extend((!is_comment).then_some(token));
        rest = rest[token.len()..].trim_start();
    }
    tokens
}

/// The comma-separated items up to the closing parenthesis.
fn list<'a>(tokens: &mut impl Iterator<Item = &'a str>) -> Option<Vec<Vec<&'a str>>> {
    let (mut items, mut depth) = (vec![Vec::new()], 0_usize);
    loop {
        match (tokens.next()?, depth) {
            (")", 0) => return Some(items),
            (",", 0) => items.push(Vec::new()),
            (token, _) => {
                depth = depth + usize::from(token == "(") - usize::from(token == ")");
                items.last_mut()?.push(token);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Kind;

    #[test]
    fn parameters_find_their_columns() {
        let column =
            |name: &str| Column { name: name.to_owned(), kind: Kind::Text, type_name: String::new() };
        let layout = Layout { columns: ["a", "b", "c"].map(column).into(), ..Layout::default() };
        for (sql, expected) in [
            ("INSERT INTO t VALUES (?, 'x,?', ?)", "a c -"),
            ("insert ignore d.`t` (`C`, b, a) /* ( */ value (?, f(?, 1), ?)", "c - a"),
            ("REPLACE INTO t (b) VALUES (?) ON DUPLICATE KEY UPDATE a = ?", "b - -"),
            ("INSERT INTO t VALUES (?, ?)", "- - -"),
            ("INSERT INTO t (a) SELECT ?", "- - -"),
            ("INSERT INTO t (a) VALUES (?", "- - -"),
            ("CALL take(?)", "- - -"),
        ] {
            let destination = Destination::of(sql);
            let name = |at| Some(&*destination.as_ref()?.column(at, &layout)?.name);
            assert_eq!([0, 1, 2].map(|at| name(at).unwrap_or("-")).join(" "), expected, "{sql}");
        }
    }
}
