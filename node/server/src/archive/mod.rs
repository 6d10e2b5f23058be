//! Continuous backup. `node/archive/DESIGN.md` has the decisions.
//!
//! ```text
//! archiver  the leader's tasks;  shipper: uploads the log;  base: streams a backup to and from the archive
//! ownership finds where the leader may append;  history: tells its archive from a lost or a copy's one
//! replay    applies archived entries outside Raft;  follower: fetches them;  poll_schedule: says when
//! standby   keeps a follower current, and turns it into the first state of a cluster
//! failover  whether a standby could take over now
//! ```

mod archiver;
mod base;
mod failover;
mod follower;
mod history;
mod ownership;
mod poll_schedule;
mod replay;
mod shipper;
mod standby;

use std::os::unix::fs::DirBuilderExt as _;
use std::time::Duration;

pub use ::archive::{Archive, Error, HandoverId, MemoryStore};
use config::{ArchiveConfig, ArchiveUrl};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use util::env;

pub use self::archiver::{check_restorable, is_handed_over, run};
pub use self::failover::{FailoverMonitor, NodeHealth, StandbyHealth};
pub use self::replay::Replay;
pub use self::standby::{Restore, RestoreOptions, Restored, Standby, StandbyProgress};
use crate::StartError;

/// Why a retired cluster does not serve.
pub const RETIRED: &str =
    "this cluster is retired: it has handed over, or a standby was promoted from its archive";
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Opens the configured archive. One that is merely unreachable must not keep a node from starting.
pub(crate) async fn open(config: &ArchiveConfig) -> Result<Option<Archive>, StartError> {
    let (url, config) = (config.url.clone(), config.clone());
    let archive = env::blocking(move || Archive::configured(&config)).await;
    let Some(archive) = archive.map_err(|error| StartError::Change(format!("archive.{error}")))? else {
        return Ok(None);
    };
    let probe = async {
        if let Some(ArchiveUrl::Directory(path)) = url {
            env::blocking(move || std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path))
                .await?;
        }
        archive.probe().await
    };
    match tokio::time::timeout(PROBE_TIMEOUT, probe).await {
        Ok(Err(error @ Error::Overwrites)) => Err(StartError::Change(format!("archive.url: {error}"))),
        _ => Ok(Some(archive)),
    }
}

/// As RFC 3339, with the milliseconds, so that `--until` accepts the bounds of a period.
pub fn shown_date(ms: u64) -> String {
    let date = OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok();
    date.and_then(|date| date.format(&Rfc3339).ok()).unwrap_or_default()
}
