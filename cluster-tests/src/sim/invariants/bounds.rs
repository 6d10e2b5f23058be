//! **Limits are kept.**
//!
//! The length of a node's log, the queue of a persistent session and the backlog of a clean connection stay within
//! their limits, whatever is down.
//! Seen to fail when the log is never purged (`max_in_snapshot_log_to_keep` in raft/node.rs): seeds 1 and 5; when
//! `push` (state/queues/queue.rs) drops nothing: seed 18.

use std::collections::BTreeMap;

use session::Limits;

use super::Invariant;
use crate::sim::actors::cast::WATCHERS;
use crate::sim::node::{Machine, QUEUE_MESSAGES};
use crate::sim::world::World;

/// Entries that may be added while a snapshot is written and the log is purged.
const PURGE_LAG: u64 = 1_000;

#[derive(Default)]
pub struct Bounds {
    /// The lengths of queues beyond their limit, by node and client.
    full: BTreeMap<(usize, String), usize>,
}

fn log(machine: &Machine) -> Option<String> {
    let member = machine.member()?;
    let (status, config) = (member.raft.status(), member.raft.config().clone());
    // Only committed entries can be in a snapshot.
    let kept = status.applied.unwrap_or(0).saturating_sub(status.purged.unwrap_or(0));
    let most = config.snapshot_every + config.keep_log + PURGE_LAG;
    (kept > most)
        .then(|| format!("bounds: {} keeps {kept} entries, and not {most}: {status:?}", machine.host()))
}

impl Bounds {
    fn queues(&mut self, machine: &Machine) -> Option<String> {
        let member = machine.member()?;
        let state = member.broker.state();
        state.sessions().clients(None, usize::MAX).into_iter().filter(|info| info.persistent).find_map(
            |info| {
                // Messages that may have been sent are never dropped.
                let sent =
                    state.sessions().sent_upto(&info.client)? - state.sessions().queue_head(&info.client)?;
                let most = (QUEUE_MESSAGES as usize).max(sent as usize + 1);
                let queue = (machine.number, info.client.to_string());
                if info.queued <= most {
                    self.full.remove(&queue);
                    return None;
                }
                // When an owner is gone, the messages that it had not sent wait again. The queue may then be too long until
                // the next message drops some, but it must not grow.
                let before = *self.full.entry(queue).or_insert(info.queued);
                (info.queued > before).then(|| {
                    format!(
                        "bounds: {} queues {} for {}, and not {most}",
                        machine.host(),
                        info.queued,
                        info.client
                    )
                })
            },
        )
    }
}

fn connections(machine: &Machine) -> Option<String> {
    let (member, limits) = (machine.member()?, Limits::default());
    WATCHERS.iter().find_map(|(name, _)| {
        let backlog = member.broker.clients().get(name)?.backlog();
        let over = backlog.in_flight > u32::from(limits.inflight_max)
            || backlog.queued > limits.queue_max as usize
            || backlog.outbox_bytes > 4 * limits.outbox_max_bytes as usize;
        over.then(|| format!("bounds: {} holds {backlog:?} for {name}", machine.host()))
    })
}

impl Invariant for Bounds {
    fn look(&mut self, world: &World) -> Option<String> {
        world.members().find_map(|machine| {
            log(machine).or_else(|| self.queues(machine)).or_else(|| connections(machine))
        })
    }
}
