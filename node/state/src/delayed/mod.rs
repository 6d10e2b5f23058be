//! Messages that wait for their time. The leader names those that are due, and `apply` publishes them.

pub(crate) mod usage;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use accounting::Owner;
use mqtt::Message;
use serde::{Deserialize, Serialize};
use util::heap;

use self::usage::DelayedUsage;
use crate::cow::CowMap;
use crate::limits::{DelayedLimit, DelayedLimits, DelayedQuota};
use crate::memory::message_bytes;
use crate::{Cluster, DelayedId, Incarnation};

/// A message that waits for its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delayed {
    /// As it will be published. Its expiry counts from `due_ms` on.
    pub message: Arc<Message>,
    /// When it is due, by the replicated clock.
    pub due_ms: u64,
    /// `None`: an operator or a flow, for whom there are no rules.
    pub sender: Option<Sender>,
}

/// The client that sent a delayed message, as the rules see it. Its client id is in the message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// The user as whom it was authenticated.
    pub user: Option<Arc<str>>,
    pub common_name: Option<Arc<str>>,
    pub address: Option<IpAddr>,
    pub own_rule: OwnRule,
}

/// Whether one of the client's own rules allowed a delayed message. They come before those of the cluster, and never
/// change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnRule {
    #[default]
    None,
    Allows,
    /// As long as the user is a member of these groups.
    AllowsMembers(Box<[Arc<str>]>),
}

impl Delayed {
    /// Bytes that it holds, for limits.
    pub fn size_bytes(&self) -> usize {
        let names = self.sender.iter().flat_map(|sender| [&sender.user, &sender.common_name]);
        self.message.size_bytes() + names.flatten().map(|name| name.len()).sum::<usize>()
    }

    fn heap_bytes(&self) -> usize {
        let names = self.sender.iter().flat_map(|sender| [&sender.user, &sender.common_name]);
        heap::arc(size_of::<Self>())
            + message_bytes(&self.message.borrow())
            + names.flatten().map(|name| heap::arc(name.len())).sum::<usize>()
    }

    /// How long it may live once it is published, milliseconds; `None`: for ever.
    pub fn lifetime_ms(&self) -> Option<u64> {
        let expires_at_ms = self.message.expires_at_ms;
        (expires_at_ms != 0).then(|| expires_at_ms.saturating_sub(self.due_ms))
    }
}

/// A change of the delayed messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DelayedChange {
    Add {
        delayed: Arc<Delayed>,
        /// As in [`Command::Publish`](crate::Command::Publish).
        exactly_once: Option<(Incarnation, u16)>,
        /// If there is no room, refuses the message, so that the publisher can be told, instead of dropping it.
        or_refuse: bool,
        /// Those of the proposing node.
        limits: DelayedLimits,
        /// `None`: publishers have no quotas.
        quota: Option<DelayedQuota>,
    },
    /// The leader names messages that are due, in their order, and those that must not be published any more.
    /// Void if the rules have another revision by now.
    Deliver { rules: u64, due: Vec<DelayedId>, forbidden: Vec<DelayedId> },
    /// An operator does not want the message to be published.
    Cancel { id: DelayedId },
}

/// The delayed messages of the cluster.
#[derive(Debug, Default)]
pub struct DelayedMessages {
    /// By id, in decimal digits.
    messages: CowMap<Arc<Delayed>>,
    order: BTreeSet<(u64, DelayedId)>,
    usage: DelayedUsage,
    /// What the messages allocate.
    message_bytes: usize,
}

impl DelayedMessages {
    pub(crate) fn insert(&mut self, id: DelayedId, delayed: &Arc<Delayed>) {
        self.remove(id);
        self.usage.add(delayed);
        self.message_bytes += delayed.heap_bytes();
        self.order.insert((delayed.due_ms, id));
        self.messages.insert(id.to_string().into(), Arc::clone(delayed));
    }

    pub(crate) fn remove(&mut self, id: DelayedId) -> Option<Arc<Delayed>> {
        let delayed = self.messages.remove(&id.to_string())?;
        self.usage.remove(&delayed);
        self.message_bytes -= delayed.heap_bytes();
        self.order.remove(&(delayed.due_ms, id));
        Some(delayed)
    }

    /// Removes the messages that a user has published, and returns them.
    pub(crate) fn remove_of_user(&mut self, user: &Arc<str>) -> Vec<Arc<Delayed>> {
        if self.charged_bytes(&Owner::User(Arc::clone(user))) == 0 {
            return Vec::new();
        }
        let is_own =
            |delayed: &Delayed| delayed.sender.as_ref().is_some_and(|by| by.user.as_ref() == Some(user));
        let all = (0..CowMap::<()>::shards()).flat_map(|shard| self.messages.shard(shard));
        let ids: Vec<DelayedId> =
            all.filter(|(_, delayed)| is_own(delayed)).filter_map(|(id, _)| id.parse().ok()).collect();
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }

    /// Whether one more message fits within the limits and its publisher's quota.
    pub(crate) fn check_room(
        &self,
        delayed: &Delayed,
        limits: &DelayedLimits,
        quota: Option<&DelayedQuota>,
        cluster: &Cluster,
    ) -> Result<(), DelayedLimit> {
        self.usage.check(delayed, limits, quota, cluster)
    }

    /// Removes it if it is due.
    pub(crate) fn take(&mut self, id: DelayedId, clock_ms: u64) -> Option<Arc<Delayed>> {
        self.get(id).filter(|delayed| delayed.due_ms <= clock_ms)?;
        self.remove(id)
    }

    pub fn get(&self, id: DelayedId) -> Option<&Arc<Delayed>> {
        self.messages.get(&id.to_string())
    }

    /// Up to `max` delayed messages in the order in which they are due. `after`: the due time and the id of the one
    /// before them.
    pub fn after(&self, after: Option<(u64, DelayedId)>, max: usize) -> Vec<(DelayedId, Arc<Delayed>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let page = self.order.range((from, Bound::Unbounded)).take(max);
        page.filter_map(|(_, id)| Some((*id, Arc::clone(self.get(*id)?)))).collect()
    }

    /// Up to `max` delayed messages that were due when the clock showed `until_ms`, in their order.
    pub fn due(&self, until_ms: u64, max: usize) -> Vec<(DelayedId, Arc<Delayed>)> {
        let due = self.order.iter().take_while(|(due_ms, _)| *due_ms <= until_ms).take(max);
        due.filter_map(|(_, id)| Some((*id, Arc::clone(self.get(*id)?)))).collect()
    }

    pub(crate) fn check_invariants(&self) {
        debug_assert_eq!(self.order.len(), self.messages.len(), "every delayed message has one due time");
        debug_assert!(!self.order.is_empty() || self.bytes() == 0);
    }

    pub(crate) fn all(&self) -> &CowMap<Arc<Delayed>> {
        &self.messages
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.messages.heap_bytes() + heap::btree::<(u64, DelayedId)>(self.order.len()) + self.message_bytes
    }

    /// The memory that `owner` is charged.
    pub(crate) fn charged_bytes(&self, owner: &Owner) -> usize {
        self.usage.charged_bytes(owner)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.usage.bytes() as usize
    }
}
