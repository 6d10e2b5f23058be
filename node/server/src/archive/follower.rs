//! Fetches a base and the segments after it for a [`Replay`].

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use archive::{Archive, Base, ClockDoubt, Error, Head, RestorePoint, Result, Segment, Timeline};
use backlog::MessageStore;
use futures::StreamExt as _;
use tracing::{info, warn};
use util::env::{self, Instant};

use super::{Replay, base, shown_date};

/// Most segments are small, so latency limits a restore.
const FETCHES: usize = 8;
/// An entry is dated by the tick of the clock before it.
const TICK_MS: u64 = 250;

pub(super) struct Follower {
    archive: Archive,
    /// For the message store.
    pub dir: PathBuf,
    pub replay: Option<Replay>,
    chain: u64,
    next_segment: u64,
    /// See [`Head::foreign`].
    foreign: Vec<RangeInclusive<u64>>,
    /// The first segment of the newest base that was tried.
    newest_base: u64,
    /// The replay has what the cluster had applied by then.
    pub until_ms: u64,
    /// It has the whole log of a cluster that has handed over, and nobody else has continued that.
    pub is_final: bool,
    /// Why the date that it was last asked for may be unreliable.
    pub clock_warning: Option<String>,
    /// When a poll last found no segment.
    missed_at: Option<Instant>,
    /// The date of the last segment that was seen to appear, and when that was.
    sighting: Option<(u64, Instant)>,
}

impl Follower {
    pub fn new(archive: Archive, dir: PathBuf) -> Self {
        Self {
            archive,
            dir,
            replay: None,
            chain: 0,
            next_segment: 0,
            foreign: Vec::new(),
            newest_base: 0,
            until_ms: 0,
            is_final: false,
            clock_warning: None,
            missed_at: None,
            sighting: None,
        }
    }

    /// Frees the state, and deletes its messages.
    pub async fn clear(&mut self) -> io::Result<()> {
        let (replay, dir) = (self.replay.take(), self.dir.clone());
        env::blocking(move || {
            replay.inspect(|replay| replay.messages.close());
            if dir.exists() { std::fs::remove_dir_all(dir) } else { Ok(()) }
        })
        .await
    }

    /// Applies the next segment without a listing. Returns false if there is none, or if it was deleted.
    pub async fn poll(&mut self) -> Result<bool> {
        let Some(segment) = self.archive.try_segment(self.next_segment).await? else {
            self.missed_at = Some(env::now());
            return Ok(false);
        };
        let timeline = segment.timeline();
        let before_ms = self.until_ms;
        let missed_at = self.missed_at.take();
        let is_applied = self.apply(segment, &timeline, &RestorePoint::END).await?;
        // The segment is younger than that poll, so this errs toward a later date.
        if let Some(at) = missed_at
            && self.until_ms != before_ms
        {
            self.sighting = Some((self.until_ms, at));
        }
        Ok(is_applied)
    }

    /// What the archived cluster's clock shows now, regardless of this node's.
    pub fn cluster_date_ms(&self) -> Option<u64> {
        self.sighting.map(|(date_ms, at)| date_ms + at.elapsed().as_millis() as u64)
    }

    /// Replays up to a date, or to the end of the archive. After a gap, the replay has what precedes it.
    pub async fn catch_up(&mut self, until_ms: Option<u64>) -> Result<()> {
        let mut tip = self.archive.tip().await?;
        let point = match until_ms {
            None => RestorePoint::END,
            Some(date_ms) => {
                tip.head.revert_step_into_future(env::wall_ms());
                tip.head.locate(date_ms).ok_or_else(|| out_of_range(&tip.head, date_ms))?
            }
        };
        self.clock_warning = point.doubt.map(clock_warning);
        let bases: Vec<&Base> = tip.head.bases.iter().filter(|base| point.follows(base)).collect();
        self.foreign.clone_from(&tip.head.foreign);
        // The owner disowns the segments of a copy only after they were written, so the replay may include some.
        if self.foreign.iter().any(|segments| (self.chain..self.next_segment).contains(segments.start())) {
            self.clear().await?;
        }
        // Another cluster starts an emptied archive over at the first number.
        if until_ms.is_some() || self.replay.is_none() || tip.number + 1 < self.next_segment {
            if bases.is_empty() {
                return Err(out_of_range(&tip.head, point.date_ms));
            }
            self.load(&bases).await?;
        }
        let mut replayed = self.replay_to(tip.number, &tip.head.timeline, &point).await;
        if matches!(replayed, Err(Error::Gap(_)))
            && bases.last().is_some_and(|it| it.first_segment > self.newest_base.max(self.next_segment))
        {
            self.load(&bases).await?;
            replayed = self.replay_to(tip.number, &tip.head.timeline, &point).await;
        }
        replayed.map_err(|error| match error {
            Error::Gap(what) => {
                Error::Gap(format!("the archive has a gap after {}: {what}", shown_date(self.until_ms)))
            }
            error => error,
        })
    }

    /// Loads the newest of these bases that is intact.
    async fn load(&mut self, bases: &[&Base]) -> Result<()> {
        let mut result = Ok(());
        self.newest_base = bases.last().map_or(0, |base| base.first_segment);
        for base in bases.iter().rev() {
            self.clear().await?;
            info!(bytes = base.bytes, "loading the archived base of {}", shown_date(base.from_ms));
            let (dir, index) = (self.dir.clone(), base.index);
            match base::download(&self.archive, base, move |from| {
                Replay::load(from, index, MessageStore::open(&dir)?)
            })
            .await
            {
                Err(error @ Error::Gap(_)) => {
                    warn!(%error, "cannot load this base");
                    result = result.and(Err(error));
                }
                replay => {
                    (self.replay, self.is_final) = (Some(replay?), false);
                    (self.chain, self.next_segment, self.until_ms) =
                        (base.chain, base.first_segment, base.from_ms);
                    return Ok(());
                }
            }
        }
        result
    }

    async fn replay_to(
        &mut self,
        last_segment: u64,
        timeline: &Timeline,
        point: &RestorePoint,
    ) -> Result<()> {
        let last_segment = last_segment.min(point.segments.end - 1);
        let archive = self.archive.clone();
        // Spawned, so that they neither pause nor time out while a segment is applied.
        let fetch = move |number| {
            let archive = archive.clone();
            env::spawn(async move { archive.segment(number).await })
        };
        let mut segments =
            futures::stream::iter(self.next_segment..=last_segment).map(fetch).buffered(FETCHES);
        while (self.next_segment <= point.segments.start || self.until_ms < point.date_ms)
            && let Some(segment) = segments.next().await
        {
            if !self.apply(segment.map_err(io::Error::other)??, timeline, point).await? {
                self.until_ms = point.date_ms;
                break;
            }
        }
        self.until_ms = self.until_ms.min(point.date_ms);
        Ok(())
    }

    /// Returns false if it has stopped at `point`.
    async fn apply(
        &mut self,
        Segment { progress, entries, .. }: Segment,
        timeline: &Timeline,
        point: &RestorePoint,
    ) -> Result<bool> {
        if progress.chain != self.chain {
            return Err(Error::Gap(format!(
                "the log continues at {}, from a new base",
                shown_date(progress.until_ms)
            )));
        }
        let owner = self.replay.as_ref().and_then(Replay::archive_owner);
        // A promotion's segment has a new owner, and no entries.
        let is_stranger = progress.last_entry.is_some() && owner.is_some_and(|owner| owner != progress.owner);
        if is_stranger || self.foreign.iter().any(|segments| segments.contains(&progress.number)) {
            return Err(Error::Gap(format!("another cluster wrote segment {}", progress.number)));
        }
        let Some(mut replay) = self.replay.take() else { return Ok(false) };
        let correction_ms = timeline.correction_ms(progress.number);
        let until_ms = progress.until_ms.saturating_add_signed(correction_ms);
        let is_within =
            progress.number < point.segments.start || (until_ms > self.until_ms && until_ms <= point.date_ms);
        let offset_ms = progress.clock_offset_ms.saturating_add(correction_ms);
        let clock_ms = point.date_ms.saturating_sub_signed(offset_ms).saturating_sub(TICK_MS);
        let (replay, applied) = env::blocking(move || {
            let each = |entry| replay.apply(entry, if is_within { u64::MAX } else { clock_ms });
            let applied =
                entries.into_iter().map(each).find(|it| !matches!(it, Ok(true))).unwrap_or(Ok(true));
            let applied = applied.and_then(|all| Ok(replay.collect_if_due().map(|()| all)?));
            (matches!(applied, Ok(_) | Err(Error::Gap(_) | Error::Refused(_))).then_some(replay), applied)
        })
        .await;
        self.replay = replay;
        if matches!(applied, Ok(true)) {
            self.next_segment = progress.number + 1;
            self.is_final = progress.is_final;
            let may_go_back = timeline.is_discontinuous_at(progress.number);
            self.until_ms = if may_go_back { until_ms } else { self.until_ms.max(until_ms) };
        }
        applied
    }
}

fn clock_warning(doubt: ClockDoubt) -> String {
    match doubt {
        ClockDoubt::Corrected { recorded_ms } => format!(
            "the cluster's clock showed {} at this moment and was stepped later; the restore assumes that the step \
             corrected it, so check that the data is what you expect",
            shown_date(recorded_ms)
        ),
        ClockDoubt::Ambiguous => {
            "the cluster's clock was wrong across a restart or a leader change, so this may be an \
             earlier or later moment than requested; check that the data is what you expect"
                .to_owned()
        }
    }
}

fn out_of_range(head: &Head, until_ms: u64) -> Error {
    let periods: Vec<_> = head
        .periods()
        .iter()
        .map(|it| format!("{} to {}", shown_date(*it.start()), shown_date(*it.end())))
        .collect();
    let hint = if until_ms > head.until_ms { "; omit --until to restore all of it" } else { "" };
    Error::Refused(match (periods.is_empty(), &head.gap) {
        (true, None) => "the archive has nothing to restore yet; check archive.url".to_owned(),
        (true, Some((_, what))) => format!("the archive has no intact base: {what}"),
        _ => format!(
            "{} is not restorable: the archive covers {}{hint}",
            shown_date(until_ms),
            periods.join(", ")
        ),
    })
}
