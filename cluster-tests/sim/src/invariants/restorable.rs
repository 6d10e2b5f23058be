//! **A restore at any index equals the live state at that index.**
//!
//! Each base of the archive is loaded, and the archived log is replayed on it. At the indexes where a node was sampled, the
//! two states must write the same snapshot. After each segment the replay must have every stored message, and once the faults
//! have ended the archive must be current.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};

use backlog::{Compaction, MessageStore};
use futures_util::FutureExt as _;
use server::archive::{Error, Replay};
use state::{LogIndex, State};

use super::Invariant;
use crate::history::{Entry, Event};
use crate::now_ms;
use crate::world::World;

/// A snapshot at every index would take most of the time of a seed.
const SAMPLE_MS: u64 = 130;

#[derive(Default)]
pub struct Restorable {
    live: BTreeMap<LogIndex, u64>,
    /// The ID of its base, the next segment, and the replay.
    restoring: Option<(u64, u64, Replay)>,
    compared: usize,
}

fn digest(state: &State) -> u64 {
    let (mut snapshot, mut hasher) = (Vec::new(), DefaultHasher::new());
    state.freeze().write(&mut snapshot).expect("written to memory");
    hasher.write(&snapshot);
    hasher.finish()
}

impl Restorable {
    async fn restore(&mut self, world: &World) -> Result<(), Error> {
        let archive = world.archive();
        let head = archive.tip().await?.head;
        // Nothing damages this bucket. A leader that has received a snapshot may lack the log, though.
        if let Some((_, what)) = head.gap.filter(|(_, what)| !what.contains("purged")) {
            return Err(Error::Gap(what));
        }
        let Some(base) = head.bases.last() else { return Ok(()) };
        if self.restoring.as_ref().is_none_or(|(id, ..)| *id != base.id) {
            let replay =
                Replay::load(&mut &*archive.part(base, 0).await?, base.index, MessageStore::default())?;
            self.restoring = Some((base.id, base.first_segment, replay));
        }
        while let Some((_, next, replay)) = self.restoring.as_mut().filter(|it| it.1 <= base.last_segment) {
            for entry in archive.segment(*next).await?.entries {
                replay.apply(entry, u64::MAX)?;
                let Some(live) = self.live.get(&replay.index) else { continue };
                self.compared += 1;
                if *live != digest(&replay.state) {
                    return Err(Error::Refused(format!("the state differs after entry {}", replay.index)));
                }
            }
            replay.collect(Compaction::Thorough)?;
            if replay.messages.missing(&replay.state.freeze().needed())?.records() > 0 {
                return Err(Error::Refused(format!(
                    "stored messages are missing after entry {}",
                    replay.index
                )));
            }
            *next += 1;
        }
        Ok(())
    }
}

impl Invariant for Restorable {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if matches!(entry.event, Event::Refounded) {
            *self = Self::default();
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        if !now_ms().is_multiple_of(SAMPLE_MS) {
            return None;
        }
        for member in world.members().filter_map(|machine| machine.member()) {
            let (state, index) = (member.broker.state(), *member.lease.applied_watch().borrow());
            if index > 0 && !state.is_placeholder() {
                self.live.entry(index).or_insert_with(|| digest(&state));
            }
        }
        let restored = self.restore(world).now_or_never().expect("a bucket in memory never waits");
        restored.err().map(|error| format!("restorable: {error}"))
    }

    fn owed(&self, world: &World) -> Vec<String> {
        let tip = world.archive().tip().now_or_never().and_then(Result::ok).unwrap_or_default();
        let is_current = self.compared > 0 && tip.head.current_base().is_some();
        (!is_current)
            .then(|| format!("restorable: {} comparisons, and {tip:?}", self.compared))
            .into_iter()
            .collect()
    }
}
