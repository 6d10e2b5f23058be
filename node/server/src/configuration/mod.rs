//! The configuration that a node runs with. Code reads it here whenever it needs a value. Only values that every packet
//! needs have copies, which `reload.rs` replaces.

mod check;
#[cfg(test)]
mod tests;

use std::mem;
use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use config::{Config, ConfigError, Effective, Sources};
use parking_lot::Mutex;
use util::env;

pub use check::{check_config, check_config_except_files_in};

use super::access::Authenticators;

/// The configuration of a node, and where it comes from.
pub struct Configuration {
    sources: Sources,
    now: ArcSwap<Config>,
    told: Mutex<LoadedConfig>,
    /// Held while something is built from the configuration, so that a reload waits.
    pub(super) turn: tokio::sync::Mutex<Authenticators>,
}

#[derive(Clone)]
pub struct LoadedConfig {
    pub in_force: Effective,
    /// What the sources last said without an error.
    pub read: Effective,
    /// Unix time in seconds.
    pub read_at_s: u64,
    /// Why a later reload failed.
    pub error: Option<String>,
}

/// What a reload has changed: from `before` to `in_force` at once. After a restart, `read` will be in force.
pub struct Reload {
    pub before: Effective,
    pub in_force: Effective,
    pub read: Effective,
}

impl Configuration {
    /// `read`: what the sources say, without an error.
    pub fn new(sources: Sources, read: Effective) -> Self {
        let now = ArcSwap::new(read.config().clone());
        let told =
            LoadedConfig { in_force: read.clone(), read, read_at_s: env::wall_ms() / 1_000, error: None };
        Self { sources, now, told: Mutex::new(told), turn: tokio::sync::Mutex::default() }
    }

    /// What is in force.
    pub fn now(&self) -> Arc<Config> {
        self.now.load_full()
    }

    /// Whether the configuration has any setting for a cluster; if not, the node may form its own.
    pub(super) fn names_a_cluster(&self) -> bool {
        self.told.lock().in_force.configures_cluster()
    }

    /// The configuration file, if there is one.
    pub fn file(&self) -> Option<&Path> {
        self.sources.file.as_deref()
    }

    pub fn loaded(&self) -> LoadedConfig {
        self.told.lock().clone()
    }

    /// Reads the sources again. Returns what they say, and what would be in force. Blocks.
    ///
    /// # Errors
    /// Everything that is wrong.
    pub(super) fn read(&self) -> Result<(Effective, Effective), ConfigError> {
        let read = self.sources.read()?;
        check_config(&read)?;
        let next = self.told.lock().in_force.reloaded(&read);
        // Old and new values may each be valid, but not together.
        check_config(&next).map_err(|error| error.until_restart())?;
        Ok((read, next))
    }

    /// Puts `next` in force.
    pub(super) fn put(&self, read: Effective, next: Effective) -> Reload {
        let mut told = self.told.lock();
        self.now.store(next.config().clone());
        let (in_force, read_at_s) = (next.clone(), env::wall_ms() / 1_000);
        let before =
            mem::replace(&mut *told, LoadedConfig { in_force, read: read.clone(), read_at_s, error: None });
        Reload { before: before.in_force, in_force: next, read }
    }

    pub(super) fn note_failure(&self, error: String) {
        self.told.lock().error = Some(error);
    }

    /// When the sources were last read without an error, Unix time in seconds, and whether no later reload failed.
    pub fn last_read(&self) -> (u64, bool) {
        let told = self.told.lock();
        (told.read_at_s, told.error.is_none())
    }
}
