//! **With any one node hung, slow or reachable in one direction only, the others serve every kind of request within 5 s.
//! A slow disk on all nodes causes no election.**
//!
//! Checked only for the single impairments of an otherwise healthy cluster. The wait is the time between two successes
//! of a prober, less what the prober itself adds.

use std::collections::BTreeMap;

use super::Invariant;
use crate::actors::prober::{DELAY_S, PACE_MS};
use crate::history::{Entry, Event, Probe};
use crate::node::FOUNDERS;
use crate::now_ms;
use crate::world::World;

const DEADLINE_MS: u64 = 5_000;
/// Time for a prober to retry, reconnect and make its request on a healthy cluster.
const RETRY_MS: u64 = 500;
/// A delayed message is documented to be up to this late.
const LATE_MS: u64 = 1_000;

#[derive(Default)]
pub struct Available {
    impaired: Option<usize>,
    are_all_disks_slow: bool,
    /// By healthy node and probe: its last success, or else the start of the impairment.
    waiting_since_ms: BTreeMap<(usize, Probe), u64>,
}

fn allowed_ms(probe: Probe) -> u64 {
    let delay_ms = if probe == Probe::Delay { DELAY_S * 1_000 + LATE_MS } else { 0 };
    DEADLINE_MS + PACE_MS.1 + RETRY_MS + delay_ms
}

impl Invariant for Available {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Impaired { node } => {
                self.impaired = Some(node);
                for healthy in (1..=FOUNDERS).filter(|other| *other != node) {
                    self.waiting_since_ms.extend(Probe::ALL.map(|probe| ((healthy, probe), entry.at_ms)));
                }
            }
            Event::AllDisksSlow => self.are_all_disks_slow = true,
            Event::ImpairmentEnded => *self = Self::default(),
            Event::Served { node, probe } => *self.waiting_since_ms.get_mut(&(node, probe))? = entry.at_ms,
            Event::Leads { node } if self.are_all_disks_slow => {
                return Some(format!("available (election): n{node} was elected while all disks were slow"));
            }
            _ => {}
        }
        None
    }

    fn look(&mut self, _: &World) -> Option<String> {
        let impaired = self.impaired?;
        let mut waiting = self.waiting_since_ms.iter();
        let (&(node, probe), &since_ms) =
            waiting.find(|((_, probe), since_ms)| now_ms() > **since_ms + allowed_ms(*probe))?;
        self.waiting_since_ms.remove(&(node, probe));
        Some(format!(
            "available ({probe:?}): not served on n{node} since {since_ms} ms, with n{impaired} impaired"
        ))
    }
}
