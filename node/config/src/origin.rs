//! The effective configuration, and the source of each value.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use util::settings::{Applies, Section};

use super::Config;
use super::error::{ConfigError, Location};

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

/// The combined sources. A node may refuse to start with them: see `server::check_config`.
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
