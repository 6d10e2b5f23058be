//! Looks up SCRAM verifiers, in a file and in the cluster.

use std::collections::HashMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use util::text;

use super::scram::{self, BadVerifier, Shapes, Verifier};
use super::username::checkable;
use super::{Directory, FormerCredentials, NotPrepared, User, prepare_username};

/// Largest file of users that is read, bytes.
const FILE_MAX_BYTES: u64 = 256 << 20;

/// The interface by which mechanisms find users. Called on event loops: must not block.
pub trait Users: Send + Sync + 'static {
    /// The verifier of a user; `name` must be prepared.
    fn find(&self, name: &str) -> Option<Arc<Verifier>>;

    /// Those of [`Directory::candidates`] that have a verifier.
    fn candidates(&self, name: &str) -> Vec<(Arc<str>, Arc<Verifier>)> {
        self.find(name).map(|verifier| (name.into(), verifier)).into_iter().collect()
    }

    /// See [`Directory::former_credentials`].
    fn former_credentials(&self, _name: &str) -> Vec<FormerCredentials> {
        Vec::new()
    }

    /// Whether a `$tenant/…` prefix assigns this user to a tenant.
    fn assigns_tenant(&self, _name: &str) -> bool {
        true
    }

    /// Whether the cluster stores this user's verifier, so that an operator can change it during a login.
    fn is_replicated(&self, _name: &str) -> bool {
        false
    }

    /// There are no users, so the method need not be offered.
    fn is_empty(&self) -> bool {
        false
    }

    /// The shapes of all verifiers, which those of unknown users imitate.
    fn shapes(&self) -> Shapes;
}

/// The users of a file and of the cluster. A name in the file hides the same name in the cluster.
pub struct FileAndClusterUsers {
    file: Option<UserTable>,
    directory: Arc<dyn Directory>,
}

impl FileAndClusterUsers {
    pub fn new(file: Option<UserTable>, directory: Arc<dyn Directory>) -> Self {
        Self { file, directory }
    }
}

impl Users for FileAndClusterUsers {
    fn find(&self, name: &str) -> Option<Arc<Verifier>> {
        let in_file = self.file.as_ref().and_then(|file| file.find(name));
        in_file.or_else(|| self.directory.find(name)?.scram?.parse().ok().map(Arc::new))
    }

    fn candidates(&self, name: &str) -> Vec<(Arc<str>, Arc<Verifier>)> {
        let in_file = |name: &str| self.file.as_ref()?.find(name);
        let exact = in_file(name).map(|verifier| (Arc::from(name), verifier));
        let is_hidden = exact.is_some();
        let others = checkable(name, self.directory.candidates(name))
            .into_iter()
            .filter(|(stored, _)| !is_hidden || **stored != *name);
        let with_verifier = |(stored, user): (Arc<str>, User)| {
            let verifier = in_file(&stored).or_else(|| user.scram?.parse().ok().map(Arc::new))?;
            Some((stored, verifier))
        };
        exact.into_iter().chain(others.filter_map(with_verifier)).collect()
    }

    fn former_credentials(&self, name: &str) -> Vec<FormerCredentials> {
        self.directory.former_credentials(name)
    }

    /// A file's users outlive their tenant, and must not end up outside tenants when the last one is removed.
    fn assigns_tenant(&self, name: &str) -> bool {
        self.directory.has_tenants() || self.file.as_ref().is_some_and(|file| file.find(name).is_some())
    }

    fn is_replicated(&self, name: &str) -> bool {
        self.file.as_ref().is_none_or(|file| file.find(name).is_none())
    }

    fn shapes(&self) -> Shapes {
        let of_cluster = self.directory.shapes();
        self.file.as_ref().map_or_else(|| of_cluster.clone(), |file| file.shapes().and(&of_cluster))
    }

    fn is_empty(&self) -> bool {
        self.file.is_none() && self.directory.is_empty()
    }
}

/// The users of a file when it was read.
#[derive(Debug)]
pub struct UserTable {
    users: HashMap<Box<str>, Arc<Verifier>>,
    shapes: Shapes,
}

/// What is wrong with a file of users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{}: {what}", path.display(), line.map_or(String::new(), |line| format!(":{line}")))]
pub struct UsersFileError {
    pub path: PathBuf,
    /// From 1; `None`: it could not be read.
    pub line: Option<usize>,
    pub what: String,
}

/// Why a line of a users file is invalid. Never contains the verifier.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserLineError {
    #[error("expected NAME:{}$ITERATIONS:SALT$STOREDKEY:SERVERKEY", scram::NAME)]
    Syntax,
    #[error("the username {0}")]
    Name(NotPrepared),
    #[error("a username cannot begin with '#', which makes the line a comment")]
    NameIsComment,
    #[error("user {name:?}: {error}")]
    Verifier { name: String, error: BadVerifier },
    #[error("user {name:?} is already defined on line {first}")]
    Duplicate { name: String, first: usize },
}

impl UserTable {
    /// Reads a file; see [`UserTable::parse`]. Blocks.
    ///
    /// # Errors
    /// It cannot be read, or the first line that is wrong.
    pub fn load(path: &Path) -> Result<Self, UsersFileError> {
        let error = |line, what| UsersFileError { path: path.to_owned(), line, what };
        let read = || {
            let mut file = Vec::new();
            std::fs::File::open(path)?.take(FILE_MAX_BYTES + 1).read_to_end(&mut file)?;
            Ok(file)
        };
        let file = read().map_err(|e: std::io::Error| error(None, e.to_string()))?;
        if file.len() as u64 > FILE_MAX_BYTES {
            return Err(error(None, format!("is larger than {FILE_MAX_BYTES} bytes")));
        }
        let text = text::decode_lines(&file).map_err(|e| error(None, e.to_string()))?;
        Self::parse(&text).map_err(|(line, what)| error(Some(line), what.to_string()))
    }

    /// One user per line: the name, a colon and the [`Verifier`]. Empty lines and those that begin with `#`
    /// are ignored.
    ///
    /// # Errors
    /// The number of the first line that is wrong, from 1, and what is wrong with it.
    pub fn parse(text: &str) -> Result<Self, (usize, UserLineError)> {
        let mut users: HashMap<Box<str>, (usize, Arc<Verifier>)> = HashMap::new();
        for (number, line) in text::lines(text) {
            let (name, verifier) = user(line).map_err(|what| (number, what))?;
            if let Some(&(first, _)) = users.get(&*name) {
                return Err((number, UserLineError::Duplicate { name, first }));
            }
            users.insert(name.into(), (number, Arc::new(verifier)));
        }
        let users: HashMap<_, _> = users.into_iter().map(|(name, (_, verifier))| (name, verifier)).collect();
        let mut shapes = Shapes::default();
        users.values().for_each(|verifier| shapes.add(verifier.shape()));
        Ok(Self { users, shapes })
    }

    pub fn len(&self) -> usize {
        self.users.len()
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    /// The line of a user.
    ///
    /// # Errors
    /// It is not a valid user name.
    pub fn line(name: &str, verifier: &Verifier) -> Result<String, UserLineError> {
        let name = prepare_username(name).map_err(UserLineError::Name)?;
        if name.starts_with('#') {
            return Err(UserLineError::NameIsComment);
        }
        Ok(format!("{name}:{verifier}"))
    }
}

fn user(line: &str) -> Result<(String, Verifier), UserLineError> {
    // The name may hold colons, the verifier begins with its mechanism.
    let (name, _) = line.rsplit_once(&format!(":{}$", scram::NAME)).ok_or(UserLineError::Syntax)?;
    let prepared = prepare_username(name).map_err(UserLineError::Name)?;
    let verifier = line[name.len() + 1..].parse();
    Ok((prepared, verifier.map_err(|error| UserLineError::Verifier { name: name.into(), error })?))
}

impl Users for UserTable {
    fn find(&self, name: &str) -> Option<Arc<Verifier>> {
        self.users.get(name).cloned()
    }

    fn shapes(&self) -> Shapes {
        self.shapes.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    const VERIFIER: &str = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$\
        WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=";

    #[test]
    fn users_are_found_by_their_prepared_names() {
        let text = format!("  # people\n\n\u{2168}:{VERIFIER} \r\n  a:b c:{VERIFIER}");
        let table = UserTable::parse(&text).unwrap();
        assert_eq!(table.len(), 2);
        assert!(table.find("IX").is_some() && table.find("a:b c").is_some());
        assert!(table.find("\u{2168}").is_none() && table.find("people").is_none());
    }

    #[test]
    fn errors_name_the_line_but_no_secret() {
        let weak = VERIFIER.replace("$4096:", "$1000:");
        for (text, line, what) in [
            (format!("a:{VERIFIER}\n#\na:{VERIFIER}"), 3, "is already defined on line 1"),
            (format!("a:{VERIFIER}\nWG5d8oPm"), 2, "expected NAME:SCRAM-SHA-256$"),
            (format!("a:{weak}"), 1, "iterations must be from 4096"),
            (format!(":{VERIFIER}"), 1, "the username is empty"),
            (format!("\u{7}:{VERIFIER}"), 1, "the username has characters"),
            (format!("a:{VERIFIER}="), 1, "ServerKey must"),
        ] {
            let (number, said) = UserTable::parse(&text).expect_err(&text);
            let said = format!("{said} {said:?}");
            assert_eq!(number, line, "{said}");
            assert!(said.contains(what) && !said.contains("WG5d"), "{said}");
        }
    }

    #[test]
    fn files() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        writeln!(file, "a:{VERIFIER}\nb").unwrap();
        let path = file.path().to_owned();
        let error = UserTable::load(&path).expect_err("line 2").to_string();
        assert!(error.starts_with(&format!("{}:2: expected NAME:", path.display())), "{error}");
        drop(file);
        let error = UserTable::load(&path).expect_err("gone").to_string();
        assert!(error.starts_with(&format!("{}: ", path.display())), "{error}");
    }

    #[test]
    fn written_lines_can_be_read() {
        let verifier: Verifier = VERIFIER.parse().unwrap();
        let line = UserTable::line("I\u{AD}X", &verifier).unwrap();
        assert_eq!(line, format!("IX:{VERIFIER}"));
        assert_eq!(UserTable::parse(&line).unwrap().find("IX").as_deref(), Some(&verifier));
        assert!(UserTable::line("#a", &verifier).is_err());
        assert!(UserTable::line("", &verifier).is_err());
    }
}
