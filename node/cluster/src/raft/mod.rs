//! Raft. Only this module uses openraft.

mod answers;
mod append_pipeline;
mod apply_time;
mod candidacy;
mod catch_up;
mod change;
#[cfg(test)]
mod cluster_tests;
pub mod codec;
mod committed;
mod compaction;
mod completeness;
mod copies;
mod decoder;
mod deferred_answers;
mod discovery;
mod erasure;
mod group;
mod growth;
mod health;
mod heard;
mod install_progress;
mod leadership;
mod log;
mod machine;
mod membership;
mod network;
mod node;
mod past;
mod prefetch;
mod probe;
mod proposal_queue;
mod proposer;
#[cfg(test)]
mod quorum_tests;
mod rejoin;
mod replica;
mod rotate;
mod scope;
mod server_watch;
mod service;
pub mod snapshot;
mod stagger;
mod status;
mod stopped;
#[cfg(test)]
mod storage_tests;
mod tasks;
mod transfer;
pub mod types;
mod voters;
mod voting_rules;
mod watchdog;
mod window;
pub mod wire;

pub use change::Change;
pub use committed::{CommittedEntry, CommittedLog};
pub use completeness::Completeness;
pub use discovery::Discovery;
pub use erasure::ErasureMark;
pub use growth::SnapshotStats;
pub use install_progress::{InstallProgress, InstallStage, InstallStatus};
pub use leadership::Leadership;
pub use log::RaftLog;
pub use machine::{Builder, Machine, Observer};
pub use membership::name_is_taken;
pub use node::{ChangeError, Node, NodeConfig, StartError};
pub use probe::{MemberReport, clock_offsets_ms, is_missing};
pub use proposal_queue::{MAX_PACK_BYTES, MAX_PACK_COMMANDS, MAX_WAITING_BYTES, MAX_WAITING_COMMANDS};
pub use proposer::{Proposer, Route, RunPersisted};
pub use rejoin::{Incomplete, Rejoin};
pub use replica::*;
pub use rotate::trust_states;
pub use scope::scoped;
pub use service::routes;
pub use snapshot::Snapshots;
pub use status::{FollowerStatus, Role, Status};
pub use stopped::Stopped;
pub use voters::VoterTracker;
pub use voting_rules::voters_among;
pub use watchdog::{Delay, PendingWrite, Stage, Watchdog};

/// openraft with this broker's types.
pub(crate) type Consensus = openraft::Raft<types::TypeConfig, Machine>;
