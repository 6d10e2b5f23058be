//! Starts and stops a node: wires together all parts below the HTTP API.

// Unit tests run in real time and order their own tasks.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "the bans are for what a simulation runs"))]

mod access;
mod allocator;
pub mod archive;
pub mod backup;
mod capacity;
pub mod client_certificates;
mod client_id_conflicts;
mod clock_skew;
mod configuration;
mod descriptors;
mod disk;
mod drain;
mod error;
mod floor;
pub mod flows;
mod formation;
mod founding;
mod frontend;
mod host;
mod listeners;
pub mod logging;
mod logins;
mod member;
mod memory;
mod node;
mod overload;
mod process;
mod reach;
mod recover;
mod reload;
mod reserve;
mod restore;
mod revalidation;
mod service_manager;
mod steady_clock;
mod survey;
mod sys;
mod system_memory;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod ticket_exchange;
pub mod traces;
mod trends;
mod volume;

use std::path::Path;

pub use allocator::Allocator;
pub use clock_skew::ClockSkew;
pub use configuration::{Configuration, LoadedConfig, Reload, check_config, check_config_except_files_in};
pub use descriptors::raise_limit as raise_descriptors;
pub use disk::Disk;
pub use error::StartError;
pub use floor::NEGOTIATING;
pub use formation::why_not_restore;
pub use frontend::{Frontend, Inquiries};
pub use logins::LoginCaches;
pub use member::{Member, Parts};
pub use memory::{memory_budget, resident_bytes};
pub use node::{Bootstrap, Ended, Lifecycle, MqttEndpoint, Node};
pub use overload::Overload;
pub use process::{ApiListener, Process, REMOVED};
pub use reach::{Heard, Reach};
pub use recover::Survivor;
pub use reload::{ReloadError, reload};
pub use restore::{BackupStream, RestoreSource};
pub use steady_clock::{Doubt, DowntimePolicy};
pub use survey::{Lag, Laggard, Surveys};
pub use trends::{TrendSample, Trends};

/// The path as text, for messages.
fn shown(path: &Path) -> String {
    path.display().to_string()
}
