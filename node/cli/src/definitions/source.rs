//! Parses a definitions file, and reports problems with their line numbers.

use std::path::{Path, PathBuf};

use mqtt::Tenant;
use toml::de::DeTable;
use util::text;

use super::model::{Definitions, Section};
use super::validate;
use crate::exit::{Exit, Failure};
use crate::{input, out};

const PROBLEMS_SHOWN_MAX: usize = 20;

/// The text of a definitions file.
pub struct Source {
    pub(super) path: PathBuf,
    pub(super) text: String,
}

/// Invalid entries, collected so that one run reports all of them.
#[derive(Default)]
pub(super) struct Problems(Vec<(Section, String, String)>);

impl Problems {
    pub fn add(&mut self, section: Section, name: &str, message: impl ToString) {
        self.0.push((section, name.to_owned(), message.to_string()));
    }
}

impl Source {
    pub fn read(path: &Path) -> Result<Self, Failure> {
        Ok(Self { path: path.to_owned(), text: input::text(path)? })
    }

    /// Returns the validated definitions in canonical form. `scope` is the tenant that they are applied to.
    pub fn parse(&self, scope: Option<Tenant>) -> Result<Definitions, Failure> {
        let invalid = |offset, message: &str| Failure::new(Exit::Usage, self.locate(offset, message));
        // The parser's own rendering quotes the line, which may contain a password by mistake.
        let mut definitions: Definitions = toml::from_str(&self.text).map_err(|error| {
            let offset = error.span().map(|span| span.start);
            let mut message = text::without_values(error.message());
            // Text copied from a web page has them, and they are invisible in an editor.
            let line = offset.and_then(|offset| self.text.lines().nth(self.line_index(offset)));
            if line.is_some_and(|line| line.contains('\u{a0}')) {
                message.push_str("; the line has a no-break space (U+00A0): replace it with a space");
            }
            invalid(offset, &message)
        })?;
        if definitions.outline().is_empty() {
            return Err(invalid(None, "has no definitions; `rookery export` prints a file to start from"));
        }
        if let Some(tenant) = &definitions.tenant
            && scope.as_ref() != Some(tenant)
        {
            let message =
                format!("is for the tenant {tenant}: pass --tenant {tenant}, or change its key `tenant`");
            return Err(invalid(None, &message));
        }
        definitions.tenant = scope;
        // Never empty, so that a password file named `-` does not mean stdin.
        let directory = Path::new(".").join(self.path.parent().unwrap_or(Path::new("")));
        self.report(validate::canonicalize(&mut definitions, &directory))?;
        Ok(definitions)
    }

    /// Fails if there are any problems.
    pub(super) fn report(&self, Problems(problems): Problems) -> Result<(), Failure> {
        if problems.is_empty() {
            return Ok(());
        }
        let (document, _) = DeTable::parse_recoverable(&self.text);
        let mut lines = Vec::new();
        for (section, name, message) in problems.iter().take(PROBLEMS_SHOWN_MAX) {
            let offset = entry_offset(document.get_ref(), *section, name);
            lines.push(self.locate(offset, &format!("{}: {message}", section.label(name))));
        }
        if problems.len() > PROBLEMS_SHOWN_MAX {
            lines.push(format!("and {} more", problems.len() - PROBLEMS_SHOWN_MAX));
        }
        lines.push("nothing was changed".to_owned());
        Err(Failure::new(Exit::Usage, lines.join("\n")))
    }

    fn line_index(&self, offset: usize) -> usize {
        self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
    }

    fn locate(&self, offset: Option<usize>, message: &str) -> String {
        let line = offset.map(|offset| format!(":{}", self.line_index(offset) + 1)).unwrap_or_default();
        format!("{}{line}: {}", self.path.display(), out::escaped(message))
    }
}

fn entry_offset(document: &DeTable<'_>, section: Section, name: &str) -> Option<usize> {
    let (header, entries) = document.iter().find(|(key, _)| key.get_ref() == section.key())?;
    if name.is_empty() {
        return Some(header.span().start);
    }
    let key = entries.get_ref().as_table()?.keys().find(|key| key.get_ref() == name)?;
    Some(key.span().start)
}
