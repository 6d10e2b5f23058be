//! An SQL query of `auth.database`, with a bound parameter for each placeholder.

use auth_backends::database::{Parameters, Placeholder};

use crate::table::{Dialect, Own};

pub struct Statement {
    pub sql: String,
    /// In the order of the parameters.
    pub placeholders: Vec<Placeholder>,
}

impl Statement {
    /// `marker` writes the parameter with this number, from 1.
    ///
    /// # Errors
    /// A placeholder is unknown, or is where no parameter can be.
    pub fn parse(text: &str, dialect: Dialect, marker: &dyn Fn(usize) -> String) -> Result<Self, String> {
        // As literals these would match no row, and the denials among the rows would be lost.
        if let Some(legacy) = ["'%u'", "'%c'", "'%a'", "'%C'"].iter().find(|legacy| text.contains(**legacy)) {
            return Err(format!("{legacy} is not replaced: {}", known()));
        }
        let own =
            Own::parse_with(text, dialect, None, marker).map_err(|why| format!("{why}; {}", known()))?;
        let placeholders =
            own.columns.iter().map(|column| placeholder(&column.name)).collect::<Result<_, _>>()?;
        Ok(Self { sql: own.sql, placeholders })
    }

    /// `None` is NULL.
    pub fn values<'a>(&self, parameters: &'a Parameters) -> Vec<Option<&'a str>> {
        self.placeholders.iter().map(|placeholder| parameters.get(*placeholder)).collect()
    }
}

/// # Errors
/// `text` is not one of the placeholders.
pub fn placeholder(text: &str) -> Result<Placeholder, String> {
    let found = Placeholder::ALL.into_iter().find(|placeholder| placeholder.text() == text);
    found.ok_or_else(|| format!("{text} is unknown: {}", known()))
}

fn known() -> String {
    format!("the placeholders are {}", Placeholder::ALL.map(Placeholder::text).join(", "))
}
