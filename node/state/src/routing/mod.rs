//! Routing: who gets the messages on a topic, the retained messages, and shared subscriptions.

pub(crate) mod dedup;
pub(crate) mod index;
pub(crate) mod quota;
pub(crate) mod routes;
pub mod shared;
pub(crate) mod sinks;
pub(crate) mod subscribers;
pub(crate) mod usage;

use std::sync::Arc;

use arcstr::ArcStr;
use mqtt::topic::{has_wildcard, parse_share};
use util::heap;

use self::dedup::Dedup;
use self::index::{Matches, TopicIndex};
use self::quota::FilterQuota;
use self::routes::Routes;
use self::shared::Shared;
use self::shared::group::{Group, Member};
use crate::cluster::nodes::{EpochId, Nodes};
use crate::queues::Queue;
use crate::retained::Retained;
use crate::subscription::Sub;
use crate::{NodeId, Streams, WorkQueues};

#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// Derived from `routes`, the subscriptions of persistent sessions, `streams` and `work_queues`.
    pub index: TopicIndex,
    /// Derived from the subscriptions and log-ins of persistent sessions.
    pub quota: FilterQuota,
    pub routes: Routes,
    pub retained: Retained,
    pub shared: Shared,
    pub streams: Streams,
    pub work_queues: WorkQueues,
    pub dedup: Dedup,
    pub sites: crate::Sites,
    /// The sum of [`Self::group_bytes_of`] over all shared subscriptions.
    pub group_bytes: usize,
    pub usage: self::usage::BacklogUsage,
}

impl Routing {
    pub(crate) fn add_route(&mut self, nodes: &mut Nodes, epoch_id: EpochId, filter: &str) {
        if self.routes.add(filter, epoch_id) {
            nodes.route_added(epoch_id);
            if parse_share(filter).is_some() {
                let node = nodes.record(epoch_id).map_or(0, |l| l.node);
                self.counting(filter, |this| {
                    this.index.change_group(filter, |group| group.add_node(epoch_id, node))
                });
            } else if has_wildcard(filter) {
                self.index.add_node(filter, epoch_id);
            }
        }
    }

    pub(crate) fn remove_route(&mut self, nodes: &mut Nodes, epoch_id: EpochId, filter: &str) {
        if self.routes.remove(filter, epoch_id) {
            if parse_share(filter).is_some() {
                self.counting(filter, |this| this.shared.remove_node(&mut this.index, filter, epoch_id));
            } else if has_wildcard(filter) {
                self.index.remove_node(filter, epoch_id);
            }
            nodes.route_removed(epoch_id);
        }
    }

    /// Removes the routes that ended epochs left at this filter.
    pub(crate) fn sweep_routes(&mut self, nodes: &mut Nodes, filter: &str) {
        let Some(epochs) = self.routes.get(filter) else { return };
        let ended: Vec<EpochId> = epochs.iter().copied().filter(|l| !nodes.is_up(*l)).collect();
        for epoch_id in ended {
            self.remove_route(nodes, epoch_id, filter);
        }
    }

    /// Adds a subscription of a session with this `owner` to the index. Returns the text that the session should keep.
    pub(crate) fn link<'a>(
        &'a mut self,
        filter: &'a ArcStr,
        client: &Arc<str>,
        sub: Sub,
        owner: Option<EpochId>,
        is_parked: bool,
    ) -> &'a ArcStr {
        if parse_share(filter).is_none() {
            return self.index.subscribe(filter, client, sub, is_parked);
        }
        self.counting(filter, |this| this.shared.join(&mut this.index, filter, client, sub, owner));
        filter
    }

    pub(crate) fn unlink(&mut self, filter: &str, client: &str) {
        self.quota.release(client, filter);
        match parse_share(filter) {
            Some(_) => self.counting(filter, |this| this.shared.leave(&mut this.index, filter, client)),
            None => self.index.unsubscribe(filter, client),
        }
    }

    /// Changes the members of a shared subscription, and counts their memory.
    fn counting(&mut self, filter: &str, change: impl FnOnce(&mut Self)) {
        let before = self.group_bytes_of(filter);
        change(self);
        self.group_bytes = self.group_bytes + self.group_bytes_of(filter) - before;
    }

    /// What the index allocates for a shared subscription.
    fn group_bytes_of(&self, filter: &str) -> usize {
        self.index.group(filter).map_or(0, |group| {
            // A `Vec` starts with room for four, and doubles.
            let members = group.members().len();
            let capacity = if members > 0 { members.next_power_of_two().max(4) } else { 0 };
            heap::block(size_of::<Group>())
                + heap::arc(filter.len())
                + capacity * size_of::<Member>()
                + size_of_val(group.slots())
        })
    }

    /// Estimated memory of the topic index, the routes and the shared subscriptions.
    pub(crate) fn heap_bytes(&self) -> usize {
        let Self { index, quota, routes, shared, group_bytes, work_queues, .. } = self;
        let of_groups = shared.turns().heap_bytes()
            + shared.counts().heap_bytes()
            + shared.backlogs().heap_bytes()
            + shared.backlogs().len() * heap::arc(size_of::<Queue>());
        index.heap_bytes()
            + quota.heap_bytes()
            + routes.table().heap_bytes()
            + self.streams.heap_bytes()
            + group_bytes
            + of_groups
            + self.dedup.heap_bytes()
            + self.sites.heap_bytes()
            + self.usage.heap_bytes()
            + work_queues.heap_bytes()
    }

    /// The nodes that are up and have clean subscribers of the topic; one may come more than once.
    #[inline]
    pub(crate) fn routed(
        &self,
        nodes: &Nodes,
        topic: &str,
        found: &Matches<'_>,
    ) -> impl Iterator<Item = NodeId> {
        let epochs = self.routes.of_topic(topic).iter().copied().chain(found.epochs());
        epochs.filter_map(|epoch_id| nodes.up(epoch_id)).map(|(node, _)| node)
    }
}
