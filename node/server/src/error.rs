//! Why a node does not start, or cannot continue.

use std::io;
use std::net::SocketAddr;

use auth::{BadSetting, UsersFileError};
use cluster::peer::{AuthorityError, BadToken, JoinError, StepError};
use cluster::raft;
use cluster::store::OpenError;
use net::{BindError, TlsFileError};
use state::NodeId;

/// Why a node does not start, or cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(
        "{key}: cannot listen on {address}: {source}; stop the process that is using it, or choose another \
         address"
    )]
    Bind { address: SocketAddr, key: &'static str, source: io::Error },
    #[error(transparent)]
    Mqtt(#[from] BindError),
    #[error(transparent)]
    Certificate(#[from] TlsFileError),
    #[error(transparent)]
    Open(OpenError),
    #[error("{path}: {why}; restore the file, or empty the data directory and let the node join again")]
    Keys { path: String, why: AuthorityError },
    #[error("cannot create this node's keys: {0}")]
    NewKeys(#[from] StepError),
    #[error(transparent)]
    Consensus(#[from] raft::StartError),
    #[error("cannot run: {0}")]
    Runtime(io::Error),
    #[error("cluster.token_file: {path}: {source}")]
    TokenFile { path: String, source: io::Error },
    #[error("cluster.token_file: {0}")]
    Token(#[from] BadToken),
    #[error("auth.scram_users_file: {0}")]
    Users(#[from] UsersFileError),
    #[error("auth: {0}")]
    Authenticator(#[from] BadSetting),
    #[error("cluster.{0}")]
    JoinSecret(BadSetting),
    #[error("telemetry.otlp_endpoint: {0}")]
    Telemetry(broker::telemetry::SpansError),
    #[error("cannot join the cluster: {0}")]
    Join(#[from] JoinError),
    #[error("cannot restore this backup: {0}")]
    Backup(io::Error),
    #[error(
        "another process is running as this node ({id:016x}), at {at}: {dir} is a copy of its data \
         directory, or this machine is a clone of its machine. To run this one as a separate node, empty \
         the directory, set another node.name and cluster.advertise, and join it with a new token. To \
         replace the other process, stop that one first"
    )]
    Twin { id: NodeId, at: String, dir: String },
    #[error("{0}")]
    Change(String),
    #[error("this node was removed from its cluster: {0}")]
    Removed(String),
}
