//! The result of reading another broker's files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use auth::{PasswordHash, Rule, prepare};
use mqtt::tenant::{self, Tenant};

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
    pub tenants: BTreeSet<String>,
    /// By their normalized global name.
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
    /// The local name as the file has it, before normalization.
    pub(crate) spelling: String,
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
        if self.files.iter().all(|file| file != path) {
            self.files.push(path.to_owned());
        }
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

    /// A node refuses to take passwords on a public listener without TLS, unless its configuration says so.
    pub(crate) fn keep_plaintext_logins(&mut self, at: &Location) {
        fn is_public(listener: &toml::Value) -> bool {
            let bind = listener.get("bind").and_then(|bind| bind.as_str()?.parse::<SocketAddr>().ok());
            bind.is_some_and(|bind| !bind.ip().is_loopback())
                || listener.as_table().is_some_and(|named| named.values().any(is_public))
        }
        let get = |section: &str, key: &str| self.config.get(section)?.get(key);
        let is_exposed = ["tcp", "ws"].into_iter().filter_map(|kind| get("listeners", kind)).any(is_public);
        if is_exposed && get("auth", "required").is_some() {
            self.set("auth.allow_plaintext", true);
            let what = "clients send their passwords to a listener without TLS, so the configuration has \
                        auth.allow_plaintext = true: remove it once they use TLS";
            self.notes.note(at, what);
        }
    }

    /// mosquitto and EMQX authorize a will only when it is due.
    pub(crate) fn drop_denied_wills(&mut self, at: &Location) {
        self.set("auth.drop_denied_wills", true);
        let what = "a client whose will topic is denied is refused until the nodes have auth.drop_denied_wills = true, \
                    from the configuration; then it connects without its will";
        self.notes.note(at, what);
    }

    /// Returns whether the tenant is in the plan.
    pub(crate) fn add_tenant(&mut self, at: &Location, name: &str) -> bool {
        if let Err(error) = name.parse::<Tenant>() {
            self.notes.skipped(at, format!("its namespace cannot be imported: {error}"));
            return false;
        }
        self.tenants.insert(name.to_owned());
        true
    }

    /// Returns the user's global name if it is in the plan.
    pub(crate) fn add_user(
        &mut self,
        at: &Location,
        tenant: Option<&str>,
        name: &str,
        credential: Credential,
    ) -> Option<String> {
        let global = prepare(name).map_err(|error| error.to_string()).and_then(|local| {
            if local.starts_with(tenant::PREFIX) {
                return Err("would name the user of a tenant".to_owned());
            }
            let global =
                tenant.map_or_else(|| local.clone(), |name| format!("{}{name}/{local}", tenant::PREFIX));
            if global.len() > USER_NAME_MAX_BYTES {
                return Err(format!("exceeds {USER_NAME_MAX_BYTES} bytes"));
            }
            Ok(global)
        });
        let skip = |why| self.notes.skipped(at, format!("the user name {name:?} {why}: rename the user"));
        let prepared = global.map_err(skip).ok()?;
        match self.users.get(&prepared) {
            Some(first) if first.spelling != name => {
                let what = format!(
                    "the user {name:?} is the same as {:?} at {} here: rename one",
                    first.spelling, first.at
                );
                self.notes.error(at, what);
            }
            Some(first) if first.credential == credential => {}
            Some(first) => {
                let what =
                    format!("the user {name:?} has a different password at {}: remove one of them", first.at);
                self.notes.error(at, what);
            }
            None => drop(
                self.users
                    .insert(prepared.clone(), User { at: at.clone(), credential, spelling: name.to_owned() }),
            ),
        }
        Some(prepared)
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

/// Makes a name valid for a flow, a secret or a tenant.
pub(crate) fn identifier(name: &str) -> String {
    let chars = name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' });
    let name: String = chars.skip_while(|c| !c.is_ascii_alphanumeric()).take(FLOW_STEM_MAX_BYTES).collect();
    if name.is_empty() { "imported".to_owned() } else { name }
}
