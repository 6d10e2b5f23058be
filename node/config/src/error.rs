//! Problems of a configuration, described so that users can fix them without a manual.

use std::path::{Path, PathBuf};

/// Why a configuration was refused. `Display` has one problem per line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct ConfigError {
    /// At least one.
    pub problems: Vec<Problem>,
}

impl ConfigError {
    /// Adds that a restart helps: a reload combines new values with old ones that only a restart changes.
    #[must_use]
    pub fn until_restart(mut self) -> Self {
        for problem in &mut self.problems {
            problem.what.push_str(
                " (the file is valid, but conflicts with running values that cannot be reloaded: restart the node)",
            );
        }
        self
    }
}

/// A problem, and where the value was given.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {what}")]
pub struct Problem {
    pub place: Location,
    pub what: String,
}

/// Where a value was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    /// Line numbers start at 1.
    File { path: PathBuf, line: usize },
    /// The whole file, when it could not be read.
    WholeFile(PathBuf),
    /// The name of the variable.
    Environment(String),
    /// The key named by `--set`.
    Set(String),
    /// A key, whatever its source: it is wrong only in combination with others.
    Key(&'static str),
    /// A key of one of several sections with the same keys.
    KeyOf { section: &'static str, key: &'static str },
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File { path, line } => write!(f, "{}:{line}", path.display()),
            Self::WholeFile(path) => write!(f, "{}", path.display()),
            Self::Environment(name) => write!(f, "environment variable {name}"),
            Self::Set(key) => write!(f, "--set {key}"),
            Self::Key(key) => write!(f, "{key}"),
            Self::KeyOf { section, key } => write!(f, "{section}.{key}"),
        }
    }
}

impl Problem {
    pub fn new(place: Location, what: impl Into<String>) -> Self {
        Self { place, what: what.into() }
    }

    pub fn in_file(path: &Path, line: usize, what: impl Into<String>) -> Self {
        Self::new(Location::File { path: path.to_owned(), line }, what)
    }
}

/// The candidate most similar to `word`, if any is similar enough to be a typo.
pub(super) fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    candidates
        .map(|candidate| (distance(word, candidate), candidate))
        .min()
        .filter(|(distance, candidate)| *distance <= (candidate.len().max(word.len()) / 2).max(2))
        .map(|(_, candidate)| candidate)
}

/// Levenshtein distance in bytes.
fn distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.bytes().enumerate() {
            let replaced = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}
