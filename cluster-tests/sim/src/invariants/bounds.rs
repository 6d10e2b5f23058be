//! **Limits are kept.**
//!
//! The length of a node's log, the queue of a persistent session and the backlog of a clean connection stay within
//! their limits, whatever is down. The part of a queue that is in the message store is trimmed in the background, so it
//! may exceed the limit during a fault and for a few seconds after it. A node with a full or hung disk cannot write a
//! snapshot, and a leader retains the log for a follower that catches up from one, so the entries up to then do not count.
//! Seen to fail when the log is never purged (raft/compaction.rs): seeds 1 and 5; when
//! `push` (state/queues/queue.rs) drops nothing: seed 18.

use std::collections::{BTreeMap, VecDeque};

use session::Limits;
use state::ConsumerId;

use super::Invariant;
use crate::actors::cast::WATCHERS;
use crate::history::{Entry, Event};
use crate::node::{Machine, QUEUE_MESSAGES};
use crate::now_ms;
use crate::world::World;

/// Entries that may be added while a snapshot is written and the log is purged.
const PURGE_LAG: u64 = 1_000;
/// A node retains the log for the archive, and looks up its progress once a second.
const ARCHIVE_LAG_MS: u64 = 2_000;
/// Time without faults in which a stored backlog must be trimmed, milliseconds.
const TRIM_MS: u64 = 5_000;

#[derive(Default)]
pub struct Bounds {
    /// The lengths of queues beyond their limit, by node and client.
    full: BTreeMap<(usize, String), usize>,
    /// Stored backlogs beyond their limit, by node and client: their last length, and since when they have not shrunk.
    untrimmed: BTreeMap<(usize, String), (usize, u64)>,
    /// By node: the last entry that it applied while its disk was full or hung, or while it retained log for a follower.
    applied_while_full: BTreeMap<usize, u64>,
    /// By node: recent times, and the last archived entry that it knew then.
    archived: BTreeMap<usize, VecDeque<(u64, u64)>>,
    has_faults: bool,
}

impl Bounds {
    fn log(&mut self, machine: &Machine, latest: u64) -> Option<String> {
        let member = machine.member()?;
        let (status, config) = (member.raft.status(), member.raft.config().clone());
        // Only committed entries can be in a snapshot.
        let applied = status.applied.unwrap_or(0);
        let excused = self.applied_while_full.entry(machine.number).or_default();
        if machine.is_disk_hung() {
            // It applies these in one burst afterwards.
            *excused = latest;
        } else if machine.volume().is_full() || member.raft.has_catch_ups() {
            *excused = applied.max(*excused);
        }
        let reports = self.archived.entry(machine.number).or_default();
        reports.push_back((now_ms(), member.broker.state().cluster().archive().last_report.index));
        while reports.get(1).is_some_and(|(at_ms, _)| at_ms + ARCHIVE_LAG_MS <= now_ms()) {
            reports.pop_front();
        }
        let purgeable = if machine.is_archived { reports[0].1.min(applied) } else { applied };
        let kept = purgeable.saturating_sub(status.purged.unwrap_or(0).max(*excused));
        let most = config.snapshot_every + config.keep_log + PURGE_LAG;
        (kept > most)
            .then(|| format!("bounds: {} keeps {kept} entries, and not {most}: {status:?}", machine.host()))
    }

    fn check_trimmed(&mut self, queue: (usize, String), queued: usize) -> Option<String> {
        let (last, since_ms) = self.untrimmed.entry(queue.clone()).or_insert((queued, now_ms()));
        if queued < std::mem::replace(last, queued) || self.has_faults {
            *since_ms = now_ms();
        }
        let (node, client) = queue;
        (now_ms() > *since_ms + TRIM_MS)
            .then(|| format!("bounds: n{node} stores {queued} for {client}, untrimmed since {since_ms} ms"))
    }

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
                    self.untrimmed.remove(&queue);
                    return None;
                }
                if state.backlog(&ConsumerId::Session(info.client.clone())).is_some() {
                    self.full.remove(&queue);
                    return self.check_trimmed(queue, info.queued);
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
        let backlog = member.broker.clients().get(name)?.outstanding();
        let over = backlog.in_flight > u32::from(limits.inflight_max)
            || backlog.queued > limits.queue_max as usize
            || backlog.outbox_bytes > 4 * limits.outbox_max_bytes as usize;
        over.then(|| format!("bounds: {} holds {backlog:?} for {name}", machine.host()))
    })
}

impl Invariant for Bounds {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        if let Event::Faults { active } = entry.event {
            self.has_faults = active > 0;
        }
        None
    }

    fn look(&mut self, world: &World) -> Option<String> {
        let latest = world.members().filter_map(|machine| machine.member()?.raft.status().applied).max();
        world.members().find_map(|machine| {
            self.log(machine, latest.unwrap_or(0))
                .or_else(|| self.queues(machine))
                .or_else(|| connections(machine))
        })
    }
}
