//! Simulates one node of a very large cluster whose log is divided into Raft groups. No node works like that. The
//! commands and the states are the real ones; Raft and the network are left out.

use std::time::Duration;

use cluster::raft::MAX_PACK_COMMANDS;
use state::Command;
use state::shared::key_of;

use super::rig::{Rig, claims, client, filter, subscribe};
use crate::attack::Process;

const GROUPS: usize = 256;
const REPLICAS: usize = 3;

/// What decides the group of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Split {
    /// There is one log.
    Not,
    /// The client id. A publish may reach any node, so routes stay in a log that all nodes apply.
    ByClient,
    /// The client id, and the filter for a route.
    ByClientAndFilter,
}

/// What the node has to do when all clients of the cluster connect, and subscribe to a topic each.
pub struct Share {
    pub commands: usize,
    pub cpu: Duration,
    pub memory_bytes: u64,
    /// Memory that is freed would make the next measurement too small.
    _groups: Vec<Option<Rig>>,
}

fn group_of(key: &str) -> usize {
    (key_of(key) % GROUPS as u64) as usize
}

/// The share of the first node. Groups are dealt out in turn, so no node has more of them.
pub fn share(split: Split, nodes: usize, clients: usize, is_persistent: bool) -> Share {
    let own = Process(std::process::id());
    let before_kb = own.memory_kb();
    let is_here =
        |group: usize| (0..REPLICAS).any(|replica| (group * REPLICAS + replica).is_multiple_of(nodes));
    // The last one is the log of all nodes.
    let mut groups: Vec<_> =
        (0..=GROUPS).map(|group| (group == GROUPS || is_here(group)).then(|| Rig::new(0))).collect();
    let mut commands = 0;
    for first in (0..clients).step_by(MAX_PACK_COMMANDS) {
        let mut sessions = vec![Vec::new(); groups.len()];
        let mut routes = vec![Vec::new(); groups.len()];
        for number in first..clients.min(first + MAX_PACK_COMMANDS) {
            let (of_client, of_route) = match split {
                Split::Not => (GROUPS, GROUPS),
                Split::ByClient => (group_of(&client(number)), GROUPS),
                Split::ByClientAndFilter => (group_of(&client(number)), group_of(&filter(number))),
            };
            sessions[of_client].push(number);
            // In one log, the subscription of a persistent session is its route as well.
            if split != Split::Not || !is_persistent {
                routes[of_route].push(Command::RouteAdd { filter: filter(number) });
            }
        }
        for ((rig, numbers), mut more) in groups.iter_mut().zip(sessions).zip(routes) {
            let Some(rig) = rig else { continue };
            let claimed = rig.apply(claims(numbers.iter().copied(), is_persistent));
            if is_persistent {
                more.extend(
                    numbers.iter().zip(&claimed).map(|(number, claimed)| subscribe(*number, claimed)),
                );
            }
            commands += claimed.len() + rig.apply(more).len();
        }
    }
    let cpu = groups.iter_mut().flatten().flat_map(|rig| rig.take_applied().cpu).sum();
    let memory_bytes = own.memory_kb().saturating_sub(before_kb) * 1024;
    Share { commands, cpu, memory_bytes, _groups: groups }
}
