//! Measures the queued bytes of tenants and users on a frozen state, to correct the estimates of `routing/usage.rs`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use accounting::Owner;
use smallvec::SmallVec;

use super::FrozenBacklogs;
use crate::cluster::settings::tenants::Tenants;
use crate::queues::Queue;
use crate::record::{Address, Body, FeedId, Size};
use crate::routing::usage::QueuedBytes;
use crate::sessions::logins::user_of;
use crate::{QuotaKey, QuotaScope, Resource, UsageReport};

/// Bounds the size of a report, and its time in `apply`. The longest user name fits. The largest corrections go first.
const REPORT_BYTES_MAX: usize = 128 << 10;
/// What a correction adds to a report besides its name, at most.
const CORRECTION_BYTES: usize = 16;

#[derive(Clone, Debug)]
pub struct FrozenUsage {
    pub(super) backlogs: FrozenBacklogs,
    pub(super) tenants: Tenants,
    pub(super) estimates: QueuedBytes,
}

/// A message that is in several queues of a tenant or a user counts once.
#[derive(PartialEq, Eq, Hash)]
enum Identity {
    InMemory(usize),
    Stored(Address),
}

#[derive(Default)]
struct Tally {
    entry_bytes: u64,
    entries: HashSet<Identity>,
    /// Byte ranges of feeds.
    spans: Vec<(FeedId, u64, u64)>,
}

impl Tally {
    fn add(&mut self, queue: &Queue, frozen: &FrozenBacklogs) {
        for body in queue.bodies() {
            let identity = match body {
                Body::Inline(message) => Identity::InMemory(Arc::as_ptr(message).addr()),
                Body::Stored { address, .. } => Identity::Stored(*address),
            };
            if self.entries.insert(identity) {
                self.entry_bytes += Size::of(body.size_bytes()).on_disk();
            }
        }
        let spans = queue.cursors().into_iter().flat_map(|cursors| cursors.spans(&frozen.feeds));
        let spans = spans.map(|span| (span.feed, span.next.on_disk(), span.end.on_disk()));
        self.spans.extend(spans.filter(|(_, start, end)| start < end));
    }

    fn into_bytes(self) -> u64 {
        self.entry_bytes + super::frozen::union_of_spans(self.spans)
    }
}

impl FrozenUsage {
    /// `None`: the estimates are exact. Takes time in proportion to the number of sessions, and blocks.
    pub fn measure(&self) -> Option<UsageReport> {
        let (frozen, members) = (&self.backlogs, self.backlogs.group_members());
        let mut tallies = BTreeMap::<QuotaKey<'_>, Tally>::new();
        for (name, is_group, queue) in
            frozen.queues().filter(|(.., queue)| queue.len() > 0 || queue.cursors().is_some())
        {
            let keys: SmallVec<QuotaKey<'_>, 2> = match is_group {
                true => members.get(&**name).map(common_keys).unwrap_or_default(),
                false => QuotaKey::of_client(name, user_of(&frozen.logins, name)).collect(),
            };
            for key in keys.into_iter().filter(|key| self.is_measured(*key)) {
                tallies.entry(key).or_default().add(queue, frozen);
            }
        }
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let mut deltas: BTreeMap<_, _> =
            tallies.into_iter().map(|(key, tally)| (key, signed(tally.into_bytes()))).collect();
        for (key, bytes) in self.estimates.iter() {
            *deltas.entry(key).or_default() -= signed(bytes);
        }
        let mut deltas: Vec<_> = deltas.into_iter().filter(|(_, delta)| *delta != 0).collect();
        deltas.sort_by_key(|(_, delta)| Reverse(delta.unsigned_abs()));
        let mut bytes = 0;
        let fitting = deltas.into_iter().take_while(|(key, _)| {
            bytes += key.name.len() + CORRECTION_BYTES;
            bytes <= REPORT_BYTES_MAX
        });
        let corrections: Vec<_> = fitting.map(|(key, delta)| (key.scope, key.name.into(), delta)).collect();
        (!corrections.is_empty())
            .then_some(UsageReport::Backlogs { version: self.estimates.version, corrections })
    }

    fn is_measured(&self, key: QuotaKey<'_>) -> bool {
        match key.scope {
            QuotaScope::Tenant => self.tenants.declared.get(key.name).is_some(),
            QuotaScope::User => self.tenants.quota(key, Resource::BacklogBytes).is_some(),
        }
    }
}

/// The user and the tenant that all members of a shared subscription have in common.
fn common_keys(members: &BTreeSet<Owner>) -> SmallVec<QuotaKey<'_>, 2> {
    let user = match members.first() {
        Some(Owner::User(user)) if members.len() == 1 => Some(QuotaKey::user(user)),
        _ => None,
    };
    let tenant = members.first().and_then(Owner::tenant);
    let tenant = tenant.filter(|tenant| members.iter().all(|member| member.tenant() == Some(*tenant)));
    user.into_iter().chain(tenant.map(QuotaKey::tenant)).collect()
}
