//! Tracks who is waiting for a node's shared resources, and for how long.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use util::durations::Durations;
use util::env::{self, Instant};

use crate::{Owner, Requester};

/// A resource with a fair queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Resource {
    Log,
    /// The forward streams to other nodes.
    Forward,
    StoreRead,
    FlowEvaluation,
    /// Memory for the requests and responses of the HTTP API.
    ApiMemory,
}

impl Resource {
    pub const ALL: [Self; 5] =
        [Self::Log, Self::Forward, Self::StoreRead, Self::FlowEvaluation, Self::ApiMemory];

    /// The value of the metric label `resource`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Forward => "forward",
            Self::StoreRead => "store_read",
            Self::FlowEvaluation => "flow_evaluation",
            Self::ApiMemory => "api_memory",
        }
    }

    /// Completes "waiting for".
    pub const fn description(self) -> &'static str {
        match self {
            Self::Log => "the Raft log",
            Self::Forward => "the forward streams to other nodes",
            Self::StoreRead => "reads of the message store",
            Self::FlowEvaluation => "flow evaluation",
            Self::ApiMemory => "memory for API requests",
        }
    }
}

/// The waits of one node. Its locks are leaves, so a queue may begin and end a wait under its own lock.
///
/// It keeps nothing about a requester that is not waiting, so the queues bound its size.
#[derive(Debug, Default)]
pub struct Waits([PerResource; Resource::ALL.len()]);

#[derive(Debug, Default)]
struct PerResource {
    stalls: Mutex<HashMap<Owner, StallsByClient>>,
    durations: Durations,
}

type StallsByClient = HashMap<Option<Arc<str>>, Stall>;

/// A period in which a requester always has work in a queue.
#[derive(Debug)]
struct Stall {
    since: Instant,
    waits: usize,
}

/// A wait in progress. Dropping it ends the wait.
#[derive(Debug)]
#[must_use = "the wait ends when it is dropped"]
pub struct Wait {
    waits: Arc<Waits>,
    resource: Resource,
    requester: Requester,
    since: Instant,
}

/// An owner that is waiting for a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Throttled {
    /// The owner, with its client that has been stalled longest.
    pub requester: Requester,
    pub stalled_for: Duration,
    /// The number of the owner's clients that are waiting.
    pub clients: usize,
}

impl Waits {
    /// Records that work of `requester` was queued. Do not call it for work that starts at once.
    pub fn begin(self: &Arc<Self>, resource: Resource, requester: &Requester) -> Wait {
        let since = env::now();
        let mut stalls = self.0[resource as usize].stalls.lock();
        let clients = stalls.entry(requester.owner.clone()).or_default();
        clients.entry(requester.client.clone()).or_insert(Stall { since, waits: 0 }).waits += 1;
        Wait { waits: self.clone(), resource, requester: requester.clone(), since }
    }

    /// The durations of the waits that have ended.
    pub fn durations(&self, resource: Resource) -> &Durations {
        &self.0[resource as usize].durations
    }

    /// The number of requesters that are waiting.
    pub fn requesters(&self, resource: Resource) -> usize {
        self.0[resource as usize].stalls.lock().values().map(HashMap::len).sum()
    }

    /// The resource on which `requester` has been stalled longest, and for how long. `None`: it is not waiting.
    pub fn longest_stall(&self, requester: &Requester) -> Option<(Resource, Duration)> {
        let stalls = Resource::ALL.into_iter().filter_map(|resource| {
            let stalls = self.0[resource as usize].stalls.lock();
            Some((resource, stalls.get(&requester.owner)?.get(&requester.client)?.since))
        });
        let (resource, since) = stalls.min_by_key(|(_, since)| *since)?;
        Some((resource, env::now().saturating_duration_since(since)))
    }

    /// Samples up to `limit` owners that have been stalled for at least `threshold`, in no particular order.
    pub fn throttled(&self, resource: Resource, threshold: Duration, limit: usize) -> Vec<Throttled> {
        let now = env::now();
        let stalls = self.0[resource as usize].stalls.lock();
        let throttled = stalls.iter().filter_map(|(owner, clients)| {
            let (client, longest) = clients.iter().min_by_key(|(_, stall)| stall.since)?;
            let stalled_for = now.saturating_duration_since(longest.since);
            (stalled_for >= threshold).then(|| Throttled {
                requester: Requester { owner: owner.clone(), client: client.clone() },
                stalled_for,
                clients: clients.len() - usize::from(clients.contains_key(&None)),
            })
        });
        throttled.take(limit).collect()
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let PerResource { stalls, durations } = &self.waits.0[self.resource as usize];
        durations.observe(env::now().saturating_duration_since(self.since));
        let Requester { owner, client } = &self.requester;
        let mut stalls = stalls.lock();
        let clients = stalls.get_mut(owner).expect("an owner is listed while it waits");
        let stall = clients.get_mut(client).expect("a requester is listed while it waits");
        stall.waits -= 1;
        if stall.waits == 0 {
            clients.remove(client);
        }
        if clients.is_empty() {
            stalls.remove(owner);
        }
        if stalls.is_empty() {
            // Frees the table that a reconnect storm has grown.
            stalls.shrink_to(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn client(user: &str, id: &str) -> Requester {
        Requester::client(Owner::User(user.into()), id.into())
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_lasts_until_the_last_of_its_overlapping_waits_ends() {
        let waits = Arc::<Waits>::default();
        let camera = client("fleet", "camera");
        let first = waits.begin(Resource::Log, &camera);
        advance(SECOND).await;
        let others = [Resource::Log, Resource::StoreRead].map(|resource| waits.begin(resource, &camera));
        drop(first);
        advance(SECOND).await;
        assert_eq!(waits.longest_stall(&camera), Some((Resource::Log, 2 * SECOND)));
        assert_eq!(waits.longest_stall(&client("fleet", "alarm")), None);
        assert_eq!(Resource::ALL.map(|resource| waits.requesters(resource)), [1, 0, 1, 0, 0]);
        drop(others);
        assert!(waits.0.iter().all(|resource| resource.stalls.lock().is_empty()));
        let histogram = waits.durations(Resource::Log).histogram();
        assert_eq!((histogram.get_sample_count(), histogram.get_sample_sum()), (2, 2.0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_sample_has_one_entry_per_owner_and_omits_short_stalls() {
        let waits = Arc::<Waits>::default();
        let _oldest = waits.begin(Resource::Log, &client("fleet", "oldest"));
        advance(SECOND).await;
        let _recent = [client("fleet", "recent"), client("other", "recent")]
            .map(|requester| waits.begin(Resource::Log, &requester));
        let fleet = Throttled { requester: client("fleet", "oldest"), stalled_for: SECOND, clients: 2 };
        assert_eq!(waits.throttled(Resource::Log, SECOND, 10), [fleet]);
        assert_eq!(waits.throttled(Resource::Log, Duration::ZERO, 1).len(), 1);
    }
}
