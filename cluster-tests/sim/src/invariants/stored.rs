//! **Every node stores the same backlogs, streams and jobs, and no garbage.**
//!
//! Once nothing happens any more, no node lacks a record that its state refers to, all nodes read the same message at
//! each address, and a store is empty if no backlog needs it. This is checked twice: with the absentee's backlog in the
//! stores, and after it has been delivered.
//! Seen to fail when nothing is fetched (broker/backlog/repair.rs) after a snapshot is installed: seed 50; and when the
//! janitor (broker/backlog/janitor.rs) never collects: seed 26.

use std::sync::Arc;

use state::{Address, Record};

use super::Invariant;
use crate::node::Machine;
use crate::world::World;

pub struct SameStores;

type Contents = Vec<(Address, Arc<Record>)>;

fn contents(machine: &Machine) -> Result<Contents, String> {
    let store = machine.store().ok_or("has no epoch")?;
    if store.needed.records() == 0 {
        let (bytes, files) = (store.bytes(), machine.volume().files());
        let is_empty = bytes == 0 && files.is_empty();
        return is_empty
            .then(Vec::new)
            .ok_or(format!("has no backlog, but {bytes} bytes and the files {files:?}"));
    }
    store.check_complete()?;
    store.read_needed()
}

/// Ignores the targets of the records: each node's compaction removes those that are no longer needed.
fn difference(ours: &Contents, theirs: &Contents) -> Option<String> {
    let key = |(address, record): &(Address, Arc<Record>)| {
        (*address, record.offset, record.received_ms, record.message.clone(), record.annotation.clone())
    };
    let at =
        (0..ours.len().max(theirs.len())).find(|at| ours.get(*at).map(key) != theirs.get(*at).map(key))?;
    Some(format!("{:?} instead of {:?}", ours.get(at), theirs.get(at)))
}

pub fn owed(world: &World) -> Vec<String> {
    let (mut owed, mut first) = (Vec::new(), None);
    for machine in world.members() {
        let host = machine.host();
        match (contents(machine), &first) {
            (Err(wrong), _) => owed.push(format!("stored: {host} {wrong}")),
            (Ok(ours), None) => first = Some((host, ours)),
            (Ok(ours), Some((other, theirs))) => {
                owed.extend(
                    difference(&ours, theirs).map(|what| format!("stored: {host} has {what} on {other}")),
                );
            }
        }
    }
    owed
}

impl Invariant for SameStores {
    fn owed(&self, world: &World) -> Vec<String> {
        owed(world)
    }
}
