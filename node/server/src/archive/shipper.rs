//! Uploads the committed log, one numbered segment after the other.

use std::time::Duration;

use accounting::{Category, Owner};
use archive::{Appender, ClockReading, Error, Head, Result, Tip};
use bytes::Bytes;
use cluster::raft::CommittedEntry;
use crc32c::crc32c;
use state::{Command, LogIndex};
use tracing::warn;
use util::env::{self, Instant};

use super::archiver::{Archiver, CHECK_INTERVAL, read_clocks};
use super::ownership::{Opening, Ownership};

/// How long housekeeping alone waits. An idle cluster would otherwise upload 86,400 objects a day.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// A larger entry is not decoded to see whether it is housekeeping.
const HOUSEKEEPING_BYTES_MAX: usize = 4 << 10;

pub(super) struct Shipper<'a> {
    archiver: &'a Archiver<'a>,
    ownership: Ownership<'a>,
    /// `None`: it has to be read from the archive.
    tip: Option<Tip>,
    appender: Appender,
    next_idle_upload: Instant,
    next_check: Instant,
    /// When the log last had nothing new but housekeeping.
    idle_ms: u64,
}

fn is_housekeeping(entry: &Bytes) -> bool {
    entry.len() <= HOUSEKEEPING_BYTES_MAX
        && CommittedEntry::decode(entry.clone()).is_ok_and(|entry| {
            entry.pack.is_none_or(|pack| pack.commands.iter().all(Command::is_housekeeping))
        })
}

impl<'a> Shipper<'a> {
    pub fn new(archiver: &'a Archiver<'a>) -> Self {
        let (last, now_ms) = (archiver.state().last_report, archiver.date_ms());
        // The previous leader would have reported a change within a second.
        let is_recent = Duration::from_millis(now_ms.saturating_sub(last.reported_ms)) < 2 * IDLE_INTERVAL;
        let idle_ms = last.behind_since_ms.unwrap_or(if is_recent { now_ms } else { 0 });
        Self {
            archiver,
            ownership: Ownership::new(archiver),
            tip: None,
            appender: Appender::default(),
            next_idle_upload: env::now(),
            next_check: env::now(),
            idle_ms,
        }
    }

    /// Uploads the log up to the applied index. After an error or a conflict, the next round resumes from the archive's
    /// tip. This is safe even if another leader wrote it, because committed entries are identical on all nodes.
    pub async fn round(&mut self) -> Result<()> {
        let Archiver { member, amendments, .. } = self.archiver;
        self.ownership.register().await?;
        let tip = match self.tip.take() {
            Some(tip) => tip,
            None => match self.open().await? {
                Opening::Continue(tip) => tip,
                Opening::NewChain(before, cause) => return self.begin_chain(before, cause).await,
            },
        };
        let Tip { number, mut head } = tip;
        // In this order, so that the entries up to the target cover the other three.
        let (amended, state, clocks) = (amendments.lock().clone(), self.archiver.state(), self.clocks(&head));
        let now_ms = clocks.date_ms;
        self.idle_ms = self.idle_ms.min(now_ms);
        // Without a lease, another leader may have committed more by now.
        let is_current = state.is_retired || member.broker.node.may_acknowledge();
        // The state shows a request before its entry counts as applied.
        let target = member.raft.applied_index().max(state.requested_at);
        let mut may_wait = amended.base.is_none()
            && amended.damage.is_empty()
            && !head.is_clock_stepped(&clocks)
            && (state.is_retired, state.reset_ms.max(head.reset_ms)) == (head.is_final, head.reset_ms)
            && (head.is_final || !is_current || env::now() < self.next_idle_upload)
            // An erasure pass waits for the archive before it purges the log.
            && member.raft.pending_erasures() == 0;
        loop {
            let Some((last, entries)) = self.entries_after(&head, target).await? else {
                return self.break_chain(head, target).await;
            };
            let is_complete = last.0 == target;
            if std::mem::take(&mut may_wait) && is_complete && entries.iter().all(is_housekeeping) {
                if !self.is_undisturbed(&head).await? {
                    return self.reopen().await;
                }
                if is_current && head.current_base().is_some() {
                    self.idle_ms = now_ms;
                    self.archiver.report(|report| report.behind_since_ms = None);
                }
                self.tip = Some(Tip { number, head });
                return Ok(());
            }
            self.archiver.report(|report| _ = report.behind_since_ms.get_or_insert(self.idle_ms));
            (head.number, head.last_entry) = (head.number + 1, Some(last));
            head.observe(&clocks);
            if is_complete {
                head.until_ms = if is_current { now_ms } else { head.until_ms };
                head.is_final = state.is_retired;
                head.reset_ms = head.reset_ms.max(state.reset_ms);
                amended.damage.iter().for_each(|damage| head.note_damage(damage, now_ms));
            }
            head.extend_current_base();
            amended.base.iter().filter(|_| is_complete).for_each(|base| head.add_base(base));
            if !self.append(&mut head, entries).await? {
                return Ok(());
            }
            if is_complete {
                self.next_idle_upload = env::now() + if is_current { IDLE_INTERVAL } else { Duration::ZERO };
                let mut waiting = amendments.lock();
                waiting.base.take_if(|_| amended.base.is_some());
                waiting.damage.retain(|damage| amended.damage.iter().all(|done| done.base != damage.base));
                self.tip = Some(Tip { number: head.number, head });
                return Ok(());
            }
        }
    }

    /// The replicated clock may be behind after a restart, so until it is known, entries keep the offset of `previous`.
    fn clocks(&self, previous: &Head) -> ClockReading {
        let member = self.archiver.member;
        let is_known = member.broker.node.is_clock_known();
        let reading = read_clocks(member);
        if is_known { reading } else { ClockReading { offset_ms: previous.clock_offset_ms, ..reading } }
    }

    async fn open(&mut self) -> Result<Opening> {
        // The last checkpoints may have failed to upload, or have been deleted.
        self.appender = Appender::default();
        self.archiver.report(|report| {
            report.behind_since_ms =
                report.behind_since_ms.or(report.periods.last().map(|last| self.idle_ms.max(*last.end())));
        });
        let opening = self.ownership.open().await?;
        if let Opening::Continue(tip) = &opening {
            self.publish(&tip.head);
        }
        self.archiver.archive.probe().await?;
        self.archiver.archive.mark_in_use().await?;
        Ok(opening)
    }

    /// Reads the tip again without waiting for the next round. It may be a promotion, and whatever this cluster
    /// acknowledges until it retires is lost to its successor.
    async fn reopen(&mut self) -> Result<()> {
        // A new chain is left to the next round, which reads the tip again just before it appends.
        if let Opening::Continue(tip) = self.open().await? {
            self.tip = Some(tip);
        }
        Ok(())
    }

    /// False if the bucket was emptied, or the directory unmounted.
    async fn is_in_place(&self) -> Result<bool> {
        let is_in_use = self.archiver.archive.is_in_use().await?;
        if !is_in_use {
            // The deletion may have spared the newest segment, so have the rest verified at once.
            self.archiver.report(|report| report.verified_segment = 0);
        }
        Ok(is_in_use)
    }

    /// Whether the archive still ends with `head`. Without uploads, no collision would reveal a second writer.
    async fn is_undisturbed(&mut self, head: &Head) -> Result<bool> {
        if head.is_final || env::now() < self.next_check {
            return Ok(true);
        }
        self.next_check = env::now() + CHECK_INTERVAL;
        Ok(self.is_in_place().await? && self.archiver.archive.try_segment(head.number + 1).await?.is_none())
    }

    /// The entries of the next segment, and its [`Head::last_entry`]. `None`: this node's log does not continue the chain.
    async fn entries_after(&self, head: &Head, target: LogIndex) -> Result<Option<((u64, u32), Vec<Bytes>)>> {
        let Some((index, checksum)) = head.last_entry.filter(|(index, _)| *index <= target) else {
            return Ok(None);
        };
        let entries = self.archiver.read_log(index + 1..=target).await?;
        // Read second, so that a purge in between is noticed.
        let is_continued = self
            .archiver
            .read_log(index..=index)
            .await?
            .first()
            .is_some_and(|entry| crc32c(entry) == checksum);
        let last = (index + entries.len() as u64, entries.last().map_or(checksum, |entry| crc32c(entry)));
        Ok(is_continued.then_some((last, entries)))
    }

    async fn break_chain(&mut self, head: Head, target: LogIndex) -> Result<()> {
        // A stale or lagging leader must not take the work of its successor for a divergence.
        let member = self.archiver.member;
        if !member.broker.node.log.barrier().await {
            return Err(Error::Refused("the leader's log does not continue the archive".to_owned()));
        }
        let index = head.last_entry.map_or(0, |(index, _)| index);
        if (target + 1..=member.raft.applied_index()).contains(&index) {
            return Ok(());
        }
        let cause = format!("the Raft log after entry {index} was purged before it was uploaded");
        self.begin_chain(head, Some(cause)).await
    }

    /// Nothing in the new chain is restorable until it has a base.
    async fn begin_chain(&mut self, before: Head, cause: Option<String>) -> Result<()> {
        let (clocks, index) = (self.clocks(&before), self.archiver.member.raft.applied_index());
        let Some(entry) = self.archiver.read_log(index..=index).await?.pop() else { return Ok(()) };
        let mut head = Head {
            number: before.number + 1,
            chain: before.number + 1,
            last_entry: Some((index, crc32c(&entry))),
            is_final: false,
            ..before
        };
        head.observe(&clocks);
        head.until_ms = clocks.date_ms;
        if let Some(cause) = &cause {
            head.gap = Some((clocks.date_ms, cause.clone()));
        }
        if self.append(&mut head, Vec::new()).await? {
            cause.inspect(|cause| warn!("the archive has a gap, and needs a new base: {cause}"));
            self.tip = Some(Tip { number: head.number, head });
        }
        Ok(())
    }

    async fn append(&mut self, head: &mut Head, entries: Vec<Bytes>) -> Result<bool> {
        let broker = &self.archiver.member.broker;
        let bytes: u64 = entries.iter().map(|entry| entry.len() as u64).sum();
        let mut memory = broker.node.memory.reservation(Category::Log, &Owner::Node);
        memory.resize(bytes);
        let cutoff_ms = self.archiver.cutoff_ms(head);
        head.expire(cutoff_ms);
        head.writer = self.ownership.token;
        head.lasting_id = self.archiver.member.lasting_id();
        if !(self.is_in_place().await? && self.appender.append(self.archiver.archive, head, entries).await?) {
            self.reopen().await?;
            return Ok(false);
        }
        self.ownership.written = Some(head.clone());
        self.publish(head);
        Ok(true)
    }

    fn publish(&self, head: &Head) {
        *self.archiver.head.lock() = Some(head.clone());
        let idle_ms = head.current_base().map_or(0, |_| self.idle_ms);
        self.archiver.report(|report| {
            report.index = head.last_entry.map_or(0, |(index, _)| index);
            (report.periods, report.bytes, report.gap) = (head.periods(), head.bytes(), head.gap.clone());
            report.behind_since_ms = report.periods.last().map(|last| idle_ms.max(*last.end()));
        });
    }
}
