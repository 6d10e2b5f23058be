//! Archives a cluster while this node leads it. Nothing here is on the path of an acknowledgement.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use archive::{Archive, Base, ClockReading, Damage, Error, Head, OBJECT_BYTES, Result, Tip, Verifier};
use bytes::Bytes;
use config::ArchiveConfig;
use parking_lot::Mutex;
use state::{ArchiveCommand, ArchivePosition, ArchiveReport, ArchiveState, IdentityCommand, LogIndex};
use tokio::sync::watch;
use tracing::{error, info, warn};
use util::env::{self, Instant};

use super::shipper::Shipper;
use super::{RETIRED, base};
use crate::Member;

const INTERVAL: Duration = Duration::from_secs(1);
/// How often an idle or a refused writer looks at the archive, and how often a writer looks for a rival.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// A rival that has not reported itself for this long is gone.
const RIVAL_TIMEOUT: Duration = Duration::from_secs(15);
const RIVAL: &str = "a second cluster, which was cloned, restored or recovered from this one's data, is trying to write to the \
                     archive. Only this cluster is archived: stop the other one or give it its own archive.url, or run \
                     `rookery archive claim` there if it is the original";
/// Bounds the backoff of bases and verifications, which are costly to repeat.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// A report is repeated this often, so that its absence shows.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long a new leader's date is not trusted to expire history. A machine can boot with any date, and correct it later.
const CLOCK_PROBATION: Duration = Duration::from_secs(3_600);

/// Runs on every member, and never returns.
pub async fn run(member: Arc<Member>, archive: Archive, config: ArchiveConfig) {
    let lead = async {
        let mut leader = member.raft.leader_changes();
        while leader.wait_for(|leader| *leader == Some(member.id())).await.is_ok() {
            tokio::select! {
                biased;
                _ = leader.changed() => {}
                () = Archiver::lead(&member, &archive, &config) => {}
            }
        }
    };
    tokio::join!(follow_state(&member), announce_location(&member, location_of(&config)), lead);
}

/// Identifies the configured archive among the members.
fn location_of(config: &ArchiveConfig) -> u32 {
    let url = config.url.as_ref().map(ToString::to_string).unwrap_or_default();
    let endpoint = config.endpoint.as_ref().map(ToString::to_string).unwrap_or_default();
    crc32c::crc32c(format!("{url} {endpoint} {}", config.account).as_bytes())
}

/// Lets the leader tell a move of the whole cluster from one node with a wrong setting.
async fn announce_location(member: &Member, location: u32) {
    let mut ticks = env::ticks(INTERVAL);
    while !member.is_retired() {
        let is_due = member.broker.state().cluster().identity().location_of(member.id()) != Some(location);
        if is_due && member.broker.node.may_acknowledge() {
            // The next tick repeats it if it fails.
            let _ = member.broker.node.log.change_identity(IdentityCommand::Locate(location)).await;
        }
        ticks.tick().await;
    }
}

fn state_of(member: &Member) -> ArchiveState {
    member.broker.state().cluster().archive().clone()
}

pub(super) fn read_clocks(member: &Member) -> ClockReading {
    let date_ms = member.broker.node.date_ms();
    let offset_ms = date_ms.wrapping_sub(member.broker.clock().now_ms()).cast_signed();
    ClockReading { run: (member.id(), member.broker.node.epoch()), date_ms, offset_ms }
}

pub(super) fn owner_of(member: &Member) -> String {
    state_of(member).owner.unwrap_or_else(|| member.channels.identity().cluster.to_string())
}

/// Checks that a standby could restore the newest segment. A retired cluster could not replace a damaged base.
pub async fn check_restorable(member: &Member, archive: &Archive) -> Result<()> {
    // An idle cluster may not have noticed an outage yet.
    archive.probe().await?;
    let Tip { number, head } = archive.tip().await?;
    let is_intact = number == head.number && head.owner == owner_of(member);
    let Some(base) = head.current_base().filter(|_| is_intact) else {
        return Err(Error::Gap("the archive has no current base of this cluster".to_owned()));
    };
    let ArchiveReport { verified_segment, verified_ms, .. } = state_of(member).last_report;
    let current = Head { bases: vec![base.clone()], ..head };
    let mut damage =
        Verifier::new(archive, verified_segment, verified_ms).pass(&current, verified_ms).await?;
    damage.pop().map_or(Ok(()), |damage| Err(Error::Gap(damage.what)))
}

/// Whether a retired cluster has nothing left to upload.
pub async fn is_handed_over(member: &Member, archive: &Archive) -> Result<bool> {
    let head = archive.tip().await?.head;
    if head.owner != owner_of(member) {
        return Err(Error::Refused("a standby has already been promoted".to_owned()));
    }
    Ok(head.is_final && head.current_base().is_some())
}

fn retain_unarchived_log(member: &Member) {
    let index = state_of(member).last_report.index;
    member.raft.committed_log().retain_from((index > 0).then_some(index));
}

async fn follow_state(member: &Member) {
    let (mut ticks, mut has_caught_up) = (env::ticks(INTERVAL), false);
    loop {
        // The report in a snapshot can predate the log, and would then retain nothing.
        has_caught_up |= member.broker.node.may_acknowledge();
        if has_caught_up {
            retain_unarchived_log(member);
        }
        if state_of(member).is_retired {
            error!("{RETIRED}");
            // A node that has restarted would otherwise propose its epoch forever.
            return member.raft.proposer().close();
        }
        ticks.tick().await;
    }
}

#[derive(Clone, Copy)]
enum Task {
    Log,
    Base,
    Upkeep,
    Rival,
}

/// Changes of the catalog that wait for the next segment.
#[derive(Clone, Default)]
pub(super) struct Amendments {
    pub base: Option<Base>,
    pub damage: Vec<Damage>,
}

/// What the tasks of one term share.
pub(super) struct Archiver<'a> {
    pub member: &'a Member,
    pub archive: &'a Archive,
    pub config: &'a ArchiveConfig,
    /// See [`ArchivePosition::location`].
    pub location: u32,
    /// Of the newest segment, while it is known to be this cluster's.
    pub head: Mutex<Option<Head>>,
    pub amendments: Mutex<Amendments>,
    report: watch::Sender<ArchiveReport>,
    /// By [`Task`].
    errors: Mutex<[Option<String>; 4]>,
    began: Instant,
    /// The date of the previous leader's last report; 0: there is none.
    inherited_date_ms: u64,
}

impl<'a> Archiver<'a> {
    async fn lead(member: &'a Member, archive: &'a Archive, config: &'a ArchiveConfig) {
        // Until then the date is unknown.
        while !(state_of(member).is_retired || member.broker.node.may_acknowledge()) {
            tokio::time::sleep(INTERVAL / 10).await;
        }
        let this = Self {
            member,
            archive,
            config,
            location: location_of(config),
            head: Mutex::default(),
            amendments: Mutex::default(),
            report: watch::Sender::new(state_of(member).last_report),
            errors: Mutex::default(),
            began: env::now(),
            inherited_date_ms: state_of(member).last_report.reported_ms,
        };
        // Before the first round, which can finish in its first poll.
        let reports = this.report.subscribe();
        tokio::join!(
            this.ship_log(),
            this.write_bases(),
            this.maintain(),
            this.watch_for_rival(),
            this.publish_reports(reports)
        );
    }

    pub fn state(&self) -> ArchiveState {
        state_of(self.member)
    }

    pub fn date_ms(&self) -> u64 {
        self.member.broker.node.date_ms()
    }

    /// Committed entries from the start of `range`, as many as fit into a segment. None if the first was purged.
    pub async fn read_log(&self, range: RangeInclusive<LogIndex>) -> Result<Vec<Bytes>> {
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let log = self.member.raft.committed_log().clone();
        Ok(env::blocking(move || log.read(range, OBJECT_BYTES)).await?)
    }

    /// The oldest moment that has to stay restorable, on the timeline of `head`, which may not have seen a clock step yet.
    pub fn cutoff_ms(&self, head: &Head) -> u64 {
        let retention = Duration::from_secs(self.config.retention_s);
        let mut now_ms = self.member.broker.clock().now_ms().saturating_add_signed(head.clock_offset_ms);
        let tenure = env::now() - self.began;
        if self.inherited_date_ms > 0 && tenure < CLOCK_PROBATION.min(retention) {
            now_ms = now_ms.min(self.inherited_date_ms + tenure.as_millis() as u64);
        }
        now_ms.min(self.date_ms()).saturating_sub(retention.as_millis() as u64)
    }

    pub fn report(&self, change: impl FnOnce(&mut ArchiveReport)) {
        self.report.send_if_modified(|report| {
            let before = report.clone();
            change(report);
            *report != before
        });
    }

    /// Reports the result of a round, and returns the pause before the next.
    fn note(&self, task: Task, result: Result<()>, pause: Duration) -> Duration {
        let error = result.err().map(|error| error.to_string());
        let before = std::mem::replace(&mut self.errors.lock()[task as usize], error.clone());
        match (&error, before) {
            (Some(error), None) => warn!(error, "archiving failed; retrying"),
            (None, Some(_)) => info!("archiving has recovered"),
            _ => {}
        }
        self.report(|report| report.error = self.errors.lock().iter().flatten().next().cloned());
        if error.is_some() { BACKOFF_MAX.min(pause * 2) } else { INTERVAL }
    }

    async fn ship_log(&self) {
        let (mut shipper, mut ticks) = (Shipper::new(self), env::ticks(INTERVAL));
        loop {
            let shipped = shipper.round().await;
            let is_refused = matches!(shipped, Err(Error::Refused(_)));
            self.note(Task::Log, shipped, INTERVAL);
            if is_refused {
                // Each attempt lists the bucket, and a refusal lasts until an operator acts.
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            ticks.tick().await;
        }
    }

    async fn watch_for_rival(&self) {
        let mut seen: Option<Instant> = None;
        // An immutable bucket keeps the marker, which then says nothing about the present.
        let mut is_undeletable = false;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let is_writer = self.head.lock().is_some();
            // The other tasks report an outage.
            if is_writer && matches!(self.archive.has_rival().await, Ok(true)) {
                if !is_undeletable {
                    seen = Some(env::now());
                }
                is_undeletable = self.archive.clear_rival().await.is_err();
            }
            let is_contested = seen.is_some_and(|seen| env::now() - seen < RIVAL_TIMEOUT);
            let result = if is_contested { Err(Error::Refused(RIVAL.to_owned())) } else { Ok(()) };
            self.note(Task::Rival, result, INTERVAL);
        }
    }

    /// Commits the newest segment's number. The next report repeats it if it fails.
    async fn record_position(&self) {
        let newest = self.head.lock().as_ref().map(|head| (head.number, head.writer));
        let Some((segment, writer)) = newest else { return };
        let position = ArchivePosition { location: self.location, segment, writer };
        let is_due = self.member.broker.state().cluster().identity().position != Some(position);
        if is_due {
            let _ = self.member.broker.node.log.change_identity(IdentityCommand::Advance(position)).await;
        }
    }

    async fn write_bases(&self) {
        let mut pause = INTERVAL / 2;
        loop {
            tokio::time::sleep(pause).await;
            let Some(head) = self.head.lock().clone() else { continue };
            // While the log cannot be uploaded, a base would fail too, or belong to a chain that is about to break.
            let is_due = head.is_base_due(self.config.retention_s * 1_000)
                && self.amendments.lock().base.is_none()
                && self.errors.lock()[Task::Log as usize].is_none();
            let mut written = Ok(());
            if is_due {
                let base = base::upload(self.member, self.archive, &head).await;
                written = base.map(|base| self.amendments.lock().base = Some(base));
            }
            pause = self.note(Task::Base, written, pause);
        }
    }

    async fn maintain(&self) {
        let ArchiveReport { verified_segment, verified_ms, .. } = self.state().last_report;
        let (mut verifier, mut pause) =
            (Verifier::new(self.archive, verified_segment, verified_ms), INTERVAL);
        loop {
            tokio::time::sleep(pause).await;
            pause = self.note(Task::Upkeep, self.prune_and_verify(&mut verifier).await, pause);
        }
    }

    async fn prune_and_verify(&self, verifier: &mut Verifier<'_>) -> Result<()> {
        let Some(mut head) = self.head.lock().clone() else { return Ok(()) };
        let Some(&Base { listed_in, reset_ms, .. }) = head.bases.last() else { return Ok(()) };
        let (last, now_ms) = (self.report.borrow().clone(), self.date_ms());
        if (listed_in..=head.number).contains(&last.verified_segment)
            && now_ms.abs_diff(last.verified_ms) < self.config.verify_interval_s * 1_000
        {
            return Ok(());
        }
        // Without waiting for a segment to record it: a full bucket takes none until something is deleted.
        head.expire(self.cutoff_ms(&head));
        let pruned = self.archive.prune(&head).await;
        let damage = verifier.pass(&head, now_ms).await?;
        for Damage { what, .. } in &damage {
            error!("the archive has a gap: {what}");
            self.report(|report| report.gap = Some((now_ms, what.clone())));
        }
        // Until a segment has recorded the damage, the next pass or the next leader has to find it again.
        let intact = damage.first().map_or(Ok(()), |first| Err(Error::Gap(first.what.clone())));
        self.amendments.lock().damage = damage;
        intact.and(pruned)?;
        self.report(|report| {
            (report.verified_segment, report.verified_ms, report.reset_ms) = (head.number, now_ms, reset_ms);
        });
        Ok(())
    }

    /// A task of its own, so that the lag shows while an upload hangs.
    async fn publish_reports(&self, mut reports: watch::Receiver<ArchiveReport>) {
        while !self.state().is_retired {
            let _ = tokio::time::timeout(REPORT_INTERVAL, reports.changed()).await;
            let report = ArchiveReport { reported_ms: self.date_ms(), ..reports.borrow_and_update().clone() };
            let command = ArchiveCommand::Report(Box::new(report));
            let log = &self.member.broker.node.log;
            let ((), reported) = tokio::join!(self.record_position(), log.change_archive(command));
            if reported.is_ok() {
                // Nothing is retained before the first report, and an erasure can purge the log within a tick.
                retain_unarchived_log(self.member);
            } else {
                reports.mark_changed();
                tokio::time::sleep(INTERVAL).await;
            }
        }
    }
}
