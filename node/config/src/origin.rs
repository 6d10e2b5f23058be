//! The effective configuration, and the source of each value.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use util::settings::{Applies, Section};

use super::Config;
use super::check::check;
use super::error::{ConfigError, Location, Problem};

/// Where each key was last set, by dotted path; absent keys have their defaults.
pub(super) type Origins = BTreeMap<String, Location>;

/// Setting any of these keys means that the node is to be in a cluster with others.
const CLUSTER_KEYS: [&str; 7] = [
    "cluster.bind",
    "cluster.advertise",
    "cluster.seeds",
    "cluster.expect",
    "cluster.join_secret_file",
    "cluster.join_secret",
    "cluster.token_file",
];

/// The sources of a configuration besides the environment.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    pub file: Option<PathBuf>,
    /// Of the form `key=value`.
    pub assignments: Vec<String>,
}

impl Sources {
    /// Reads them, and the environment of this process. Blocks.
    ///
    /// # Errors
    /// As [`Config::read`].
    pub fn read(&self) -> Result<Effective, ConfigError> {
        // Other variables need not be text. `Reader` reports those of ours that are not.
        let environment = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.to_string_lossy().into_owned()))
        });
        Config::read(self.file.as_deref(), environment, &self.assignments)
    }
}

/// The combined sources. A node may refuse to start with them: see [`Self::check`].
#[derive(Clone, Debug)]
pub struct Effective {
    pub(super) config: Arc<Config>,
    pub(super) origins: Origins,
}

/// A key with its value.
#[derive(Debug)]
pub struct EffectiveKey<'a> {
    /// The dotted path of its section.
    pub section: &'static str,
    pub name: &'static str,
    /// The value as TOML; `None` if it is a secret.
    pub value: Option<String>,
    /// `None` if it is the default.
    pub origin: Option<&'a Location>,
    pub applies: Applies,
}

impl EffectiveKey<'_> {
    /// The dotted path of the key.
    pub fn path(&self) -> String {
        format!("{}.{}", self.section, self.name)
    }
}

impl Effective {
    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// Whether any source sets a key that is about a cluster, even to its default.
    pub fn configures_cluster(&self) -> bool {
        CLUSTER_KEYS.iter().any(|key| self.origins.contains_key(*key))
    }

    /// Checks that a node can start with it. Blocks, since it reads the files that are named.
    ///
    /// # Errors
    /// All values that do not go together.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.check_except_files_in(&[])
    }

    /// As [`Self::check`], on a machine that lacks the directories `absent`: keys that name a file in one of them are
    /// taken to be valid.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn check_except_files_in(&self, absent: &[PathBuf]) -> Result<(), ConfigError> {
        let keys = self.keys();
        let path_of = |key: &EffectiveKey<'_>| {
            PathBuf::from(key.value.as_deref().unwrap_or_default().trim_matches(['"', '\'']))
        };
        let is_absent = |key: &EffectiveKey<'_>| absent.iter().any(|dir| path_of(key).starts_with(dir));
        let mut found = Vec::new();
        check(&self.config, &mut found);
        let mut problems = Vec::new();
        for problem in found {
            let Some(skipped) =
                keys.iter().find(|key| is_absent(key) && key.path() == problem.place.to_string())
            else {
                problems.push(problem);
                continue;
            };
            // Loading a section stops at its first unreadable file, so its other files have not been opened.
            for key in keys.iter().filter(|key| key.section == skipped.section && key.name.ends_with("_file"))
            {
                let path = path_of(key);
                if path != Path::new("") && !is_absent(key) && !path.exists() {
                    let place = Location::KeyOf { section: key.section, key: key.name };
                    problems.push(Problem::new(place, format!("{} does not exist", path.display())));
                }
            }
        }
        if problems.is_empty() { Ok(()) } else { Err(ConfigError { problems }) }
    }

    /// The effective configuration after a reload of `new`: see [`Config::reloaded`].
    #[must_use]
    pub fn reloaded(&self, new: &Self) -> Self {
        let config = self.config.reloaded(&new.config);
        // Keys that keep their values keep their origins, too.
        let mut origins = new.origins.clone();
        for path in config.changed(&new.config) {
            match self.origins.get(&path) {
                Some(place) => origins.insert(path, place.clone()),
                None => origins.remove(&path),
            };
        }
        Self { config: Arc::new(config), origins }
    }

    /// This configuration with a disabled listener for each named one that only `other` has. Two configurations that
    /// are padded for each other have the same [keys](Self::keys), in the same order.
    #[must_use]
    pub fn padded(&self, other: &Self) -> Self {
        let mut config = Config::clone(&self.config);
        config.listeners.named = config.listeners.named.padded(&other.config.listeners.named);
        Self { config: Arc::new(config), origins: self.origins.clone() }
    }

    /// Every key, in the order of the example file.
    pub fn keys(&self) -> Vec<EffectiveKey<'_>> {
        let mut keys = Vec::new();
        for section in self.config.section_paths() {
            for key in self.config.section(section).map(Section::keys).unwrap_or_default() {
                let origin = self.origins.get(&format!("{section}.{}", key.name));
                // An empty secret need not be hidden.
                let is_hidden = key.secret && key.value != "\"\"";
                let value = (!is_hidden).then_some(key.value);
                keys.push(EffectiveKey { section, name: key.name, value, origin, applies: key.applies });
            }
        }
        keys
    }
}
