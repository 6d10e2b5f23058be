//! Starts and stops a node: wires together all parts below the HTTP API.

mod access;
mod client_id_conflicts;
mod configuration;
mod descriptors;
mod disk;
mod drain;
mod error;
pub mod flows;
mod formation;
mod founding;
mod frontend;
mod host;
mod listeners;
mod member;
mod memory;
mod node;
mod overload;
mod process;
mod reach;
mod recover;
mod reload;
mod restore;
mod service_manager;
mod steady_clock;
mod survey;
mod sys;
#[cfg(test)]
pub mod testing;
pub mod traces;

use std::path::Path;

pub use configuration::{Configuration, LoadedConfig, Reload};
pub use descriptors::raise_limit as raise_descriptors;
pub use disk::Disk;
pub use error::StartError;
pub use frontend::{Frontend, Inquiries};
pub use member::{Member, Parts};
pub use memory::resident_bytes;
pub use node::{Ended, Node};
pub use overload::Overload;
pub use process::{ApiListener, Process, REMOVED};
pub use reach::{Heard, Reach};
pub use recover::Survivor;
pub use reload::ReloadError;
pub use restore::BackupStream;
pub use survey::{Lag, Laggard, Surveys};

/// The path as text, for messages.
fn shown(path: &Path) -> String {
    path.display().to_string()
}
