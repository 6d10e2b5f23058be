//! Bounds what a tenant's key may create, so that it cannot use up a limit of the cluster. Other callers may exceed this.

use server::Member;
use state::limits::{
    BANS_MAX, FLOWS_MAX, GROUPS_MAX, MEMBERSHIPS_MAX, STREAMS_MAX, USERS_MAX, WORK_QUEUES_MAX,
};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::contents::{Inventory, Kind};
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;

const SHARDS: usize = 64;
/// Serializes a tenant's creating requests on this node. Concurrent ones would all pass the same check, and hash any
/// number of passwords at once.
static PERMITS: [Semaphore; SHARDS] = [const { Semaphore::const_new(1) }; SHARDS];

#[derive(Clone, Copy, Debug)]
pub enum Allowance {
    Users,
    Groups,
    Memberships,
    Streams,
    Queues,
    Bans,
    Flows,
}

impl Allowance {
    /// What is counted, where that is a number of items, and the maximum per tenant.
    fn limit(self) -> (Option<Kind>, usize) {
        match self {
            Self::Users => (Some(Kind::User), USERS_MAX / 100),
            Self::Groups => (Some(Kind::Group), GROUPS_MAX / 10),
            Self::Memberships => (None, MEMBERSHIPS_MAX / 10),
            Self::Streams => (Some(Kind::Stream), STREAMS_MAX / 20),
            Self::Queues => (Some(Kind::Queue), WORK_QUEUES_MAX / 20),
            Self::Bans => (Some(Kind::Ban), BANS_MAX / 100),
            Self::Flows => (Some(Kind::Flow), FLOWS_MAX / 1_000),
        }
    }

    /// Admits a change that creates `added` items. Hold the result until the change is committed.
    pub async fn reserve(
        self,
        member: &Member,
        caller: &Caller,
        added: usize,
    ) -> Result<Option<SemaphorePermit<'static>>, ApiError> {
        let Some(tenant) = caller.admission.tenant() else { return Ok(None) };
        let permit = PERMITS[crc32c::crc32c(tenant.name().as_bytes()) as usize % SHARDS].acquire().await.ok();
        if added == 0 {
            return Ok(permit);
        }
        let ((kind, max), inventory) = (self.limit(), Inventory::new(member, tenant));
        let count = match kind {
            Some(kind) => inventory.count(kind).await,
            None => inventory.memberships().await,
        };
        if count + added <= max {
            return Ok(permit);
        }
        let what = format!(
            "a tenant's key may create up to {max} {}s, and {tenant} has {count}: remove some, or ask an \
             administrator of the cluster to add more",
            kind.map_or("group membership", Kind::name)
        );
        Err(ApiError::new(ErrorKind::Conflict, what))
    }
}
