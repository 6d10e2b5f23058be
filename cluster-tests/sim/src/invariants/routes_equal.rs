//! **When all is quiet, every node has exactly the routes of the existing clean subscribers.**
//!
//! A missing route loses messages; a route left behind by a closed connection or a dead node causes useless forwards
//! for ever.
//! Seen to fail when `Command::RouteRemove` is ignored (state/machine/mod.rs): seeds 4 and 6; when `sweep_routes`
//! (state/routing/mod.rs) does nothing: seeds 1, 2 and 3.

use std::collections::{BTreeMap, BTreeSet};

use state::SweepCursor;

use super::Invariant;
use crate::actors::cast::{self, MEMBERS, RETAINING_PUBLISHER, SHARED_FILTER, WATCHERS};
use crate::history::{ConnId, Entry, Event};
use crate::world::World;

/// How many filters with stale routes to look for.
const SWEPT_AT_ONCE: usize = 16;

#[derive(Default)]
pub struct RoutesEqual {
    /// Connections of clean subscribers, with their node and filter.
    subscribed: BTreeMap<ConnId, (usize, String)>,
    nodes: BTreeMap<ConnId, usize>,
}

impl RoutesEqual {
    fn subscribe(&mut self, conn: ConnId, filter: String) {
        let node = self.nodes.get(&conn).copied().unwrap_or_default();
        self.subscribed.insert(conn, (node, filter));
    }
}

impl Invariant for RoutesEqual {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        let clean = MEMBERS[1..].contains(&entry.client)
            || [cast::EDGE_WATCHER, cast::PRESENCE_WATCHER].contains(&entry.client)
            || [cast::CLEAN_READERS, cast::CLEAN_WORKERS].as_flattened().contains(&entry.client)
            || WATCHERS.iter().any(|(name, _)| *name == entry.client);
        match entry.event {
            Event::Connected { node, .. } if clean => {
                self.nodes.insert(entry.conn, node);
            }
            Event::Subscribed { filter } if clean => {
                self.subscribe(entry.conn, filter.to_owned());
            }
            Event::Opened { reading, .. } if clean => self.subscribe(entry.conn, reading.to_string()),
            Event::Closed { .. } => {
                self.subscribed.remove(&entry.conn);
            }
            _ => {}
        }
        None
    }

    fn owed(&self, world: &World) -> Vec<String> {
        let mut wanted: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
        for (node, filter) in self.subscribed.values() {
            wanted.entry(filter).or_default().insert(world.machine(*node).id);
        }
        let reader = cast::topic_of(RETAINING_PUBLISHER);
        let filters: BTreeSet<_> = WATCHERS
            .iter()
            .map(|(_, filter)| *filter)
            .chain([SHARED_FILTER, cast::EDGE_FILTER])
            .chain(cast::PRESENCE_FILTERS)
            .collect();
        let mut owed = Vec::new();
        for machine in world.members() {
            let Some(member) = machine.member() else { continue };
            let state = member.broker.state();
            for filter in &filters {
                let have: BTreeSet<u64> = state.routing().route_nodes(filter).into_iter().collect();
                let want = wanted.get(filter).cloned().unwrap_or_default();
                if have != want {
                    let name = machine.host();
                    owed.push(format!(
                        "routes equal: {name} routes {filter} to {have:x?} instead of {want:x?}"
                    ));
                }
            }
            let left = state
                .due(state.cluster().session_clock_ms(), &mut SweepCursor::default(), SWEPT_AT_ONCE)
                .routes;
            if !left.is_empty() {
                owed.push(format!("routes equal: {} has routes of ended epochs: {left:?}", machine.host()));
            }
            // The reader connects and disconnects. Any other route was left behind.
            let known = wanted.len() + usize::from(!state.routing().route_nodes(&reader).is_empty());
            let routes = state.counts().routes;
            if routes > known {
                owed.push(format!("routes equal: {} has {routes} routes instead of {known}", machine.host()));
            }
        }
        owed
    }
}
