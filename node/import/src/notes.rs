//! What an import reports about the lines of its files.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use schemars::JsonSchema;
use serde::Serialize;

/// A file, or a line of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub struct Location {
    pub file: String,
    /// 1-based line number; `null` for the whole file.
    pub line: Option<usize>,
}

impl Location {
    pub(crate) fn of(path: &Path) -> Self {
        Self { file: path.display().to_string(), line: None }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        self.line.map_or(Ok(()), |line| write!(f, ":{line}"))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NoteKind {
    /// Nothing can be imported until it is fixed.
    Error,
    /// Not imported.
    Skipped,
    /// Imported, but more restrictive than the original.
    Stricter,
    /// An assumption, or a step that is left to the operator.
    Note,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub struct Note {
    #[serde(flatten)]
    pub at: Location,
    pub kind: NoteKind,
    /// The problem and how to fix it.
    pub message: String,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            NoteKind::Error => "error",
            NoteKind::Skipped => "skipped",
            NoteKind::Stricter => "stricter",
            NoteKind::Note => "note",
        };
        write!(f, "{}: {kind}: {}", self.at, self.message)
    }
}

/// Notes, sorted by location and without repetitions: a role's ACL is translated once for each of its users.
#[derive(Debug, Default)]
pub struct Notes(BTreeSet<Note>);

impl Notes {
    pub fn iter(&self) -> impl Iterator<Item = &Note> {
        self.0.iter()
    }

    pub fn has_errors(&self) -> bool {
        self.iter().any(|note| note.kind == NoteKind::Error)
    }

    pub fn add(&mut self, kind: NoteKind, at: &Location, message: impl Into<String>) {
        self.0.insert(Note { at: at.clone(), kind, message: message.into() });
    }

    pub(crate) fn error(&mut self, at: &Location, message: impl Into<String>) {
        self.add(NoteKind::Error, at, message);
    }

    pub(crate) fn skipped(&mut self, at: &Location, message: impl Into<String>) {
        self.add(NoteKind::Skipped, at, message);
    }

    pub(crate) fn stricter(&mut self, at: &Location, message: impl Into<String>) {
        self.add(NoteKind::Stricter, at, message);
    }

    pub(crate) fn note(&mut self, at: &Location, message: impl Into<String>) {
        self.add(NoteKind::Note, at, message);
    }
}
