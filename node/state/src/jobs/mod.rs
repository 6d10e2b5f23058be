//! How nodes and workers refer to the jobs of work queues.

pub(crate) mod ids;
pub(crate) mod tokens;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::ids::IdRanges;
use crate::{Epoch, FeedId, NodeId};

/// The position of a job in the feed of its queue. Workers see [`IdRanges::job_id`] instead.
pub type JobId = u64;

/// One attempt at a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lease {
    pub job: JobId,
    /// Counts from 1.
    pub attempt: u32,
}

/// Jobs that are leased to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub node: NodeId,
    pub epoch: Epoch,
    pub name: Arc<str>,
    pub feed: FeedId,
    pub leases: Vec<Lease>,
    /// Those of them that may have crashed their workers, and so run alone.
    pub isolated: Vec<JobId>,
    pub ids: IdRanges,
    /// Leases of this queue to this epoch so far, these included.
    pub total: u64,
    /// The fencing token of the first lease; the others follow it. `None`: some member is too old to count them.
    pub first_token: Option<u64>,
}
