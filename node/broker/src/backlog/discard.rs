//! Finds the stored messages that this node cannot read, and discards them at an operator's request.

use std::io;
use std::sync::Arc;

use backlog::{Pin, Probe};
use state::{Command, ConsumerId, Discard, Frozen, FrozenBacklogs, Needed, Outcome};
use util::env;

use super::Backlogs;
use crate::{SinkError, View};

/// The size of one command.
const GAPS_MAX: usize = 128;
const CONSUMERS_MAX: usize = 128;

/// A state, and what this node lacks of it.
pub struct Inspection {
    state: View<FrozenBacklogs>,
    needed: Needed,
    pub missing: Needed,
}

impl Inspection {
    /// `pin` was taken before `state` was frozen, and keeps only the records of that state from now on. Blocks.
    ///
    /// # Errors
    /// The store cannot be checked.
    pub fn of(state: &View<Frozen>, pin: &Pin) -> io::Result<Self> {
        let state = state.project(Frozen::backlogs);
        let needed = state.survey().needed;
        pin.narrow(&needed);
        let missing = pin.store().missing(&needed)?;
        if missing.records() > 0 {
            pin.store().suspect();
        }
        Ok(Self { state, needed, missing })
    }

    /// Walks all sessions.
    pub fn consumers_of(&self, records: &Needed) -> Vec<(ConsumerId, u64)> {
        self.state.consumers_of(records)
    }
}

impl Backlogs {
    /// Which of the records that another node lacks are missing here too.
    pub async fn probe(&self, wanted: Needed) -> Probe {
        self.node.log.catch_up().await;
        // The log may have them, although the store does not yet.
        let is_behind = self.node.state().backlog_changes().0 < wanted.next_offset;
        let store = self.store.clone();
        let mut probe = env::blocking(move || store.probe(&wanted)).await;
        if is_behind {
            probe.doubt = Some("it has not caught up with the Raft log".to_owned());
        }
        probe
    }

    /// Discards the `lost` records, and returns how many messages their consumers lose. The inspection's pin must still
    /// exist.
    ///
    /// # Errors
    /// See [`SinkError`]. Some may have been discarded.
    pub async fn discard(&self, inspection: Arc<Inspection>, lost: Needed) -> Result<u64, SinkError> {
        let store = self.store.clone();
        let plan = env::blocking(move || -> io::Result<_> {
            let gaps = inspection.state.gaps(&lost, &inspection.needed, &*store)?;
            let chunks = gaps.chunks(GAPS_MAX).zip(lost.ranges().chunks(GAPS_MAX)).map(|(gaps, ranges)| {
                let consumers = inspection.consumers_of(&Needed::new(ranges.to_vec(), 0));
                (gaps.to_vec(), consumers.into_iter().map(|(consumer, _)| consumer).collect::<Vec<_>>())
            });
            Ok(chunks.collect::<Vec<_>>())
        });
        let mut total = 0;
        for (gaps, consumers) in plan.await? {
            for consumers in consumers.chunks(CONSUMERS_MAX).map(<[_]>::to_vec) {
                let command = Command::Discard(Discard { gaps: gaps.clone(), consumers });
                match self.node.log.change(command).await? {
                    Outcome::Counted(count) => total += count,
                    _ => return Err(cluster::raft::Abandoned.into()),
                }
            }
        }
        Ok(total)
    }
}
