//! The result of reading another broker's files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use auth::{PasswordHash, Rule, prepare};

use crate::source::Source;
use crate::{Location, Notes};

/// Longest user name that the API accepts, bytes.
const USER_NAME_MAX_BYTES: usize = 1024;
/// Leaves room for a suffix within the 63 bytes of a flow's name.
const FLOW_STEM_MAX_BYTES: usize = 52;

// Not `Debug`: it holds passwords.
#[derive(Default)]
pub struct Plan {
    /// The files that were read.
    pub files: Vec<PathBuf>,
    /// By their normalized name.
    pub users: BTreeMap<String, User>,
    /// `None`: the files say nothing about authorization.
    pub rules: Option<Vec<Rule>>,
    pub flows: BTreeMap<String, Flow>,
    /// For `rookery.toml`.
    config: toml::Table,
    pub notes: Notes,
}

pub struct User {
    pub at: Location,
    pub credential: Credential,
}

#[derive(PartialEq, Eq)]
pub enum Credential {
    Hash(PasswordHash),
    Password(String),
}

/// The parts of a flow's definition. The caller validates them.
#[derive(Clone, Debug)]
pub struct Flow {
    pub at: Location,
    pub sql: String,
    pub to: String,
    pub with: BTreeMap<String, String>,
    pub from: Option<String>,
    pub from_with: BTreeMap<String, String>,
    pub paused: bool,
}

impl Plan {
    /// The configuration as TOML; empty if the files have none.
    pub fn config(&self) -> String {
        self.config.to_string()
    }

    /// Reads a file. A failure is an error at `named_at`.
    pub(crate) fn read(&mut self, path: &Path, named_at: &Location) -> Option<Source> {
        self.files.push(path.to_owned());
        let read = Source::read(path, &mut self.notes);
        read.map_err(|error| self.notes.error(named_at, format!("cannot read {}: {error}", path.display())))
            .ok()
    }

    /// Sets a configuration key, given as a dotted path.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<toml::Value>) {
        let (sections, name) = key.rsplit_once('.').expect("every key is in a section");
        let table = sections.split('.').fold(&mut self.config, |table, section| {
            let entry = table.entry(section).or_insert_with(|| toml::Table::new().into());
            entry.as_table_mut().expect("no section is named like a key")
        });
        table.insert(name.to_owned(), value.into());
    }

    /// Returns whether the user is in the plan.
    pub(crate) fn add_user(&mut self, at: &Location, name: &str, credential: Credential) -> bool {
        let prepared = match prepare(name) {
            Ok(prepared) if prepared.len() <= USER_NAME_MAX_BYTES => prepared,
            Ok(_) => {
                self.notes.skipped(
                    at,
                    format!("the user name exceeds {USER_NAME_MAX_BYTES} bytes: rename the user"),
                );
                return false;
            }
            Err(error) => {
                self.notes.skipped(at, format!("the user name {name:?} {error}: rename the user"));
                return false;
            }
        };
        match self.users.get(&prepared) {
            Some(first) if first.credential == credential => {}
            Some(first) => {
                let what =
                    format!("the user {name:?} has a different password at {}: remove one of them", first.at);
                self.notes.error(at, what);
            }
            None => drop(self.users.insert(prepared, User { at: at.clone(), credential })),
        }
        true
    }

    /// Adds a flow under a name that is derived from `name`, and returns that.
    pub(crate) fn add_flow(&mut self, name: &str, flow: Flow) -> String {
        let stem = identifier(name);
        let mut name = stem.clone();
        for number in 2.. {
            if !self.flows.contains_key(&name) {
                break;
            }
            name = format!("{stem}-{number}");
        }
        self.flows.insert(name.clone(), flow);
        name
    }
}

/// Makes a name valid for a flow or a secret.
pub(crate) fn identifier(name: &str) -> String {
    let chars = name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' });
    let name: String = chars.skip_while(|c| !c.is_ascii_alphanumeric()).take(FLOW_STEM_MAX_BYTES).collect();
    if name.is_empty() { "imported".to_owned() } else { name }
}
