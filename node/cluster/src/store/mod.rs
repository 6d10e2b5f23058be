//! A node's data directory. Only this module uses sled.
//!
//! ```text
//! <data>/lock, format        the process lock; the version of the directory's format
//! <data>/meta/               the node's identity
//! <data>/cluster.keys        the CA, the cluster secret, and this node's key and certificate
//! <data>/clock               the last saved readings of the machine's clocks
//! <data>/api.sock            the HTTP API for administrators of this machine
//! <data>/raft/               the Raft log: numbered segment files
//! <data>/raft.mark           how far the log was written
//! <data>/log.incomplete      exists while the node must not vote because its log is incomplete; says why
//! <data>/snapshot/           snapshots of the replicated state, and a note of the last erasure pass
//! <data>/messages/           the message store: backlogs of offline and slow consumers
//! <data>/messages.budget     the disk budget of the last start
//! <data>/flows/              messages that wait for the targets of flows on this node
//! <data>/traces/             the output of operators' traces; not needed to recover the node
//! <data>/history             24 hours of samples for the dashboard; not needed to recover the node
//! <data>/reserve             disk space that the node releases when its volume is full
//! <data>/restore             the backup for a new cluster, while it is uploaded
//! <data>/successor/          new content that is about to replace this directory's (see `successor.rs`)
//! ```

mod error;
mod files;
mod flusher;
mod identity;
mod log;
mod mark;
mod memory;
mod pool;
mod reader;
pub mod record;
pub mod segment;
mod segments;
mod snapshot;
mod successor;
mod view;

#[cfg(test)]
mod log_tests;

use std::path::{Path, PathBuf};

pub use error::OpenError;
pub use files::{create_private_dir, remove_if_present, replace_private};
pub use identity::{ClusterKeys, Identity, KnownPeer};
pub use log::{Flushed, LogOptions, LogStats, LogStore, Missing, ignore_flushed};
pub use memory::{MemoryDisk, MemorySync};
pub use snapshot::{SnapshotFolder, SnapshotReader, SnapshotWriter, StateFile};

/// The paths in a node's data directory.
#[derive(Clone, Debug)]
pub struct DataDir(PathBuf);

impl DataDir {
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self(root.into())
    }

    pub fn root(&self) -> &Path {
        &self.0
    }

    pub fn meta(&self) -> PathBuf {
        self.0.join("meta")
    }

    pub fn log(&self) -> PathBuf {
        self.0.join("raft")
    }

    /// The note of how far the log was written.
    pub fn log_mark(&self) -> PathBuf {
        self.0.join("raft.mark")
    }

    pub fn snapshots(&self) -> PathBuf {
        self.0.join("snapshot")
    }

    pub fn messages(&self) -> PathBuf {
        self.0.join("messages")
    }

    /// The largest disk budget that the node may have had since its last start.
    pub fn messages_budget(&self) -> PathBuf {
        self.0.join("messages.budget")
    }

    /// The spill files of earlier releases. Snapshots and the log have all that was in them.
    pub fn obsolete_spill(&self) -> PathBuf {
        self.0.join("queues")
    }

    /// Messages of flows with the guarantee of the node.
    pub fn flows(&self) -> PathBuf {
        self.0.join("flows")
    }

    /// The messages that were replayed from an archive, until a cluster is founded with them.
    pub fn standby(&self) -> PathBuf {
        self.0.join("standby")
    }

    pub fn traces(&self) -> PathBuf {
        self.0.join("traces")
    }

    pub fn history(&self) -> PathBuf {
        self.0.join("history")
    }

    /// Recent alarms and administrative actions.
    pub fn events(&self) -> PathBuf {
        self.0.join("events.json")
    }

    /// The client certificates that the cluster has seen in handshakes.
    pub fn client_certificates(&self) -> PathBuf {
        self.0.join("client-certificates.jsonl")
    }

    pub fn reserve(&self) -> PathBuf {
        self.0.join("reserve")
    }

    pub fn restore(&self) -> PathBuf {
        self.0.join("restore")
    }

    /// The note that the node's log is incomplete, and why. Exists only while it is.
    pub fn incomplete(&self) -> PathBuf {
        self.0.join("log.incomplete")
    }

    fn lock(&self) -> PathBuf {
        self.0.join("lock")
    }

    fn format(&self) -> PathBuf {
        self.0.join("format")
    }

    fn clock(&self) -> PathBuf {
        self.0.join("clock")
    }

    /// The keyring, see `peer/keyring.rs`.
    pub fn keys(&self) -> PathBuf {
        self.0.join("cluster.keys")
    }
}
