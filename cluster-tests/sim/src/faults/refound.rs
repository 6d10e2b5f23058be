//! Replaces the cluster by a new one with the same data, as `cluster init --restore` and `cluster recover` do.
//!
//! All machines lose power. The one with the most advanced log founds the new cluster, so no acknowledged message may
//! be lost. The others are wiped and join it. Machines keep their ids and count their epochs on, by which the invariants
//! tell processes apart.

use std::io;
use std::sync::Arc;

use backlog::{MemoryVolume, MessageStore};
use cluster::raft::{Snapshots, Stopped};
use cluster::store::{LogStore, MemorySync};
use server::backup::{self, Backup, Header};
use state::{FEATURE_LEVEL, State, Succession};
use turmoil::Sim;

use super::{Action, Faults};
use crate::history::Event;
use crate::node::Machine;

/// The time until a machine starts again, milliseconds.
const START_MS: (u64, u64) = (50, 800);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refounding {
    Restore,
    Recover,
}

impl Faults {
    /// Returns false if it has to wait: an operator would choose a node that lacks nothing.
    pub(super) fn refound(&mut self, sim: &mut Sim<'_>, how: Refounding, now_ms: u64) -> bool {
        let world = self.world.clone();
        if !world.members().all(|machine| machine.store().is_some_and(|store| store.check_complete().is_ok()))
        {
            return false;
        }
        // Also removed nodes that still run: they have the old cluster's log.
        for machine in world.machines().iter().filter(|machine| machine.is_admitted()) {
            self.stop(sim, machine.number);
        }
        let survivors = world.members().map(|machine| (machine, read(machine).expect("a readable log")));
        let (founder, stopped) =
            survivors.max_by_key(|(_, stopped)| (stopped.term, stopped.index)).expect("a member");
        crate::trace(&format!("{how:?} from entry {} of {}", stopped.index, founder.host()));
        let (mut state, volume) = carry_over(founder, stopped, how).expect("the founder has every message");
        let ancestor = Some(world.cluster_id().to_string());
        state.succeed(Succession { ancestor, is_drill: false, is_complete: false });
        for machine in world.members() {
            machine.wipe(if machine.number == founder.number {
                volume.clone()
            } else {
                MemoryVolume::default()
            });
            self.later
                .push((now_ms + self.rng.between(START_MS.0, START_MS.1), Action::Start(machine.number)));
        }
        let snapshots = Snapshots::in_memory(&founder.disk);
        snapshots.write_founding(&founder.as_peer(), &state.freeze()).expect("a disk in memory");
        world.refound(founder.number);
        self.history.world(Event::Refounded);
        true
    }
}

fn read(machine: &Machine) -> io::Result<Stopped> {
    Stopped::read(
        LogStore::in_memory(&machine.disk, MemorySync::AtOnce),
        &Snapshots::in_memory(&machine.disk),
    )
}

/// The first state of the new cluster, and the volume with its messages.
fn carry_over(founder: &Machine, stopped: Stopped, how: Refounding) -> io::Result<(State, MemoryVolume)> {
    let Stopped { mut state, records, .. } = stopped;
    let messages = Arc::new(MessageStore::in_memory(&founder.volume(), founder.file_bytes)?);
    records.into_iter().for_each(|record| messages.append(record));
    match how {
        Refounding::Recover => {
            state.prepare_for_new_cluster(0).into_iter().for_each(|will| messages.append(will));
            messages.flush()?;
            Ok((state, founder.volume()))
        }
        Refounding::Restore => {
            let (cluster, version) = (String::new(), String::new());
            let header =
                Header { cluster, made_at_ms: util::env::wall_ms(), version, feature_level: FEATURE_LEVEL };
            let (mut file, volume) = (Vec::new(), MemoryVolume::default());
            backup::write(&header, &state.freeze(), &messages, &mut file)?;
            let restored = MessageStore::in_memory(&volume, founder.file_bytes)?;
            Ok((Backup::open(file.as_slice())?.restore(&restored)?, volume))
        }
    }
}
