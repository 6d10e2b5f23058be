//! A statement that the user wrote, with columns in it as bound parameters.

use std::borrow::Cow;

use sql::{Row, Template, Value};

use super::{Column, Dialect, Kind, Layout};

/// `INSERT INTO log VALUES (${topic}, ${t})`, taken apart.
#[derive(Clone, Debug, PartialEq)]
pub struct Own {
    /// With a parameter in place of each column.
    pub sql: String,
    /// In the order of the parameters.
    pub columns: Vec<Placeholder>,
}

/// A column, a member of it, or the whole row.
#[derive(Clone, Debug, PartialEq)]
pub struct Placeholder {
    /// As written: `${position.lat}`.
    pub name: String,
    /// A placeholder and nothing else.
    pub template: Template,
}

impl Own {
    /// # Errors
    /// It names a column that the SELECT does not have, or has one where no parameter can be.
    pub fn parse(text: &str, dialect: Dialect, columns: Option<&[&str]>) -> Result<Self, String> {
        Self::parse_with(text, dialect, columns, &|number| dialect.parameter(number))
    }

    /// `marker` writes the parameter with this number, from 1.
    ///
    /// # Errors
    /// See [`Self::parse`].
    pub fn parse_with(
        text: &str,
        dialect: Dialect,
        columns: Option<&[&str]>,
        marker: &dyn Fn(usize) -> String,
    ) -> Result<Self, String> {
        let mut own = Self { sql: String::with_capacity(text.len()), columns: Vec::new() };
        let mut rest = text.trim().trim_end_matches(';');
        while let Some(at) = rest.find(['$', '?', '\'', '"', '`', '-', '/', '#']) {
            own.sql.push_str(&rest[..at]);
            rest = &rest[at..];
            if rest.starts_with("${") {
                let end = rest.find('}').ok_or("${COLUMN} is missing a closing brace")?;
                own.column(&rest[..=end], marker, columns)?;
                rest = &rest[end + 1..];
                continue;
            }
            let is_parameter = match dialect {
                Dialect::Postgres => rest.starts_with('$'),
                Dialect::MySql => rest.starts_with('?'),
            };
            if is_parameter {
                return Err("use ${COLUMN} for values: other parameter markers are not bound".to_owned());
            }
            let (part, is_text) = opaque(rest, dialect);
            let inside = part.strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
            match inside.filter(|text| text.starts_with("${") && text.find('}') == Some(text.len() - 1)) {
                // People put quotation marks around values, as where text is pasted into statements.
                Some(name) => own.column(name, marker, columns)?,
                None if is_text && part.contains("${") => {
                    return Err(format!(
                        "{part}: columns inside string literals are not substituted; join them \
                         with concat()"
                    ));
                }
                None => own.sql.push_str(part),
            }
            rest = &rest[part.len()..];
        }
        own.sql.push_str(rest);
        Ok(own)
    }

    /// The parameters for a row.
    pub fn values<'a>(&self, row: &'a Row) -> Vec<Cow<'a, Value>> {
        let value = |column: &Placeholder| column.template.value(row).unwrap_or(Cow::Owned(Value::Null));
        self.columns.iter().map(value).collect()
    }

    /// Whether a parameter is the column of the SELECT that has this name.
    pub fn has(&self, name: &str) -> bool {
        self.columns.iter().any(|column| column.name.eq_ignore_ascii_case(&format!("${{{name}}}")))
    }

    /// The parameters as columns, from the kinds and types that the server gives them.
    ///
    /// # Errors
    /// The server counts another number of parameters.
    pub fn layout(&self, types: Vec<(Kind, String)>) -> Result<Layout, String> {
        if types.len() != self.columns.len() {
            return Err(format!("sql has {} parameters for {} columns", types.len(), self.columns.len()));
        }
        let columns = self.columns.iter().zip(types);
        let columns = columns.map(|(placeholder, (kind, type_name))| Column {
            name: placeholder.name.clone(),
            kind,
            type_name,
        });
        Ok(Layout { columns: columns.collect(), ..Layout::default() })
    }

    fn column(
        &mut self,
        name: &str,
        marker: &dyn Fn(usize) -> String,
        columns: Option<&[&str]>,
    ) -> Result<(), String> {
        let template = Template::checked(name, columns).map_err(|error| error.to_string())?;
        self.columns.push(Placeholder { name: name.to_owned(), template });
        self.sql.push_str(&marker(self.columns.len()));
        Ok(())
    }
}

/// The text, name or comment at the start, or one character. True: it is text or a name.
pub fn opaque(rest: &str, dialect: Dialect) -> (&str, bool) {
    let until = |end: &str| rest.find(end).map_or(rest, |at| &rest[..at + end.len()]);
    let Some(mark @ ('\'' | '"' | '`')) = rest.chars().next() else {
        let is_comment = rest.starts_with("--") || (dialect == Dialect::MySql && rest.starts_with('#'));
        let part = if is_comment {
            until("\n")
        } else if rest.starts_with("/*") {
            until("*/")
        } else {
            &rest[..1]
        };
        return (part, false);
    };
    let mut end = 1;
    while let Some(at) = rest[end..].find([mark, '\\']) {
        end += at + 1;
        let escapes = dialect == Dialect::MySql && mark != '`';
        if rest[..end].ends_with('\\') {
            // Also a character of several bytes may be escaped.
            end += if escapes { rest[end..].chars().next().map_or(0, char::len_utf8) } else { 0 };
        } else if rest[end..].starts_with(mark) {
            end += 1;
        } else {
            return (&rest[..end], true);
        }
    }
    (rest, true)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in r#"[${}?'"`\#*/ .aö-]{0,40}"#) {
            for dialect in [Dialect::Postgres, Dialect::MySql] {
                if let Ok(own) = Own::parse(&text, dialect, None) {
                    prop_assert!(own.sql.len() <= text.len() + own.columns.len());
                }
                drop(dialect.table(&text));
            }
        }
    }

    #[test]
    fn columns_become_parameters() {
        use Dialect::{MySql, Postgres};
        for (dialect, text, sql, columns) in [
            (
                Postgres,
                "INSERT INTO a VALUES (${t}, ${p.x});",
                "INSERT INTO a VALUES ($1, $2)",
                "${t} ${p.x}",
            ),
            (
                Postgres,
                "SELECT f('${t}', 'a''$1', a ? 'b', 1-2/3)",
                "SELECT f($1, 'a''$1', a ? 'b', 1-2/3)",
                "${t}",
            ),
            (Postgres, "SELECT '\\', ${t} -- ${no\n, \"a$1\"", "SELECT '\\', $1 -- ${no\n, \"a$1\"", "${t}"),
            (MySql, "SELECT '\\'?', ${t}, ${t} /* ? */ # ?", "SELECT '\\'?', ?, ? /* ? */ # ?", "${t} ${t}"),
            (MySql, "INSERT INTO `a?` VALUES (${.})", "INSERT INTO `a?` VALUES (?)", "${.}"),
        ] {
            let own = Own::parse(text, dialect, None).expect(text);
            let names: Vec<_> = own.columns.iter().map(|column| column.name.as_str()).collect();
            assert_eq!((own.sql.as_str(), names.join(" ").as_str()), (sql, columns));
        }
        for (dialect, text, named) in [
            (Postgres, "VALUES (${t", "closing brace"),
            (Postgres, "VALUES ($1)", "${COLUMN}"),
            (Postgres, "DO $$ BEGIN END $$", "${COLUMN}"),
            (MySql, "VALUES (?)", "${COLUMN}"),
            (MySql, "VALUES ('at ${t}')", "'at ${t}'"),
            (Postgres, "VALUES ('${a}${b}')", "'${a}${b}'"),
            (Postgres, "INSERT INTO \"${t}\" VALUES (1)", "\"${t}\""),
            (Postgres, "VALUES (${})", "${}"),
        ] {
            let error = Own::parse(text, dialect, None).expect_err(text);
            assert!(error.contains(named), "{error}");
        }
    }
}
