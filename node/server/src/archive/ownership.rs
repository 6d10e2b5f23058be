//! Finds where the leader may append, and refuses an archive that is not its cluster's.

use archive::{Error, Head, Result, Tip};
use config::ArchiveUrl;
use crc32c::crc32c;
use state::{ArchiveCommand, ClusterIdentity, ClusterRole, IdentityCommand};
use tracing::warn;
use util::env;

use super::RETIRED;
use super::archiver::{Archiver, owner_of};
use super::history::{Evidence, Location, LogMatch, Verdict};

const DRILL: &str = "this cluster is a drill of another cluster, so it is not archived; to keep it, run `rookery archive \
                     end-drill` and set a new archive.url";
const FOREIGN: &str =
    "the archive belongs to another cluster, so this one is not archived; set a new archive.url";
const RELATED: &str = "the archive belongs to another cluster with this one's identity, so this one is not archived. If a \
                       standby has been promoted, stop this cluster. If this cluster replaces that one after a restore or \
                       a recovery, run `rookery archive claim`, which retires it. Otherwise set a new archive.url";
const DIVERGED: &str = "the archive has a history that this cluster lacks, so this one is not archived: one of them runs on a \
                        copy of the other's disks, or the disks were rolled back. Give the copy its own archive.url, and \
                        run `rookery archive claim` on the original if it still shows this error";

/// The right of one leader to append.
pub(super) struct Ownership<'a> {
    archiver: &'a Archiver<'a>,
    /// Signs the segments. 0: none is registered.
    pub token: u64,
    /// The last segment that this leader has appended.
    pub written: Option<Head>,
}

/// Where the next segment goes.
pub(super) enum Opening {
    Continue(Tip),
    /// A new chain follows this header. The text is the cause of the gap, if it is one.
    NewChain(Head, Option<String>),
}

impl<'a> Ownership<'a> {
    pub fn new(archiver: &'a Archiver<'a>) -> Self {
        Self { archiver, token: 0, written: None }
    }

    fn identity(&self) -> ClusterIdentity {
        self.archiver.member.broker.state().cluster().identity().clone()
    }

    /// Commits this leader's token, once.
    pub async fn register(&mut self) -> Result<()> {
        let member = self.archiver.member;
        let role = member.role();
        if role == ClusterRole::Drill {
            return Err(self.refuse(DRILL));
        }
        if self.token != 0 {
            return Ok(());
        }
        if role == ClusterRole::Retired {
            // A retired cluster applies no commands, but still has to upload the rest of its log.
            self.token = self.identity().last_writer().unwrap_or(0);
            return Ok(());
        }
        let token = env::random_u64().max(1);
        for command in
            [IdentityCommand::Locate(self.archiver.location), IdentityCommand::RegisterWriter(token)]
        {
            let committed = member.broker.node.log.change_identity(command).await;
            committed.map_err(|error| {
                Error::Refused(format!("the leader cannot register as the writer: {error}"))
            })?;
        }
        self.token = token;
        Ok(())
    }

    /// Reads the end of the archive, and compares it with what the cluster has written.
    pub async fn open(&self) -> Result<Opening> {
        let Archiver { member, archive, .. } = self.archiver;
        // Before the listing, so that a concurrent upload is not taken for a loss.
        let recorded = self.identity().position.map_or(0, |position| position.segment);
        let expected = recorded.max(self.written.as_ref().map_or(0, |head| head.number));
        let tip = self.owned_tip().await?;
        let mut verdict = self.judge(&tip, expected).await?;
        if verdict != Verdict::Own {
            // A stale or lagging leader must not take the work of its successor for that of a copy.
            if !member.broker.node.log.barrier().await {
                return Err(Error::Refused("the leader's log does not continue the archive".to_owned()));
            }
            verdict = self.judge(&tip, expected).await?;
        }
        if tip.number < expected && archive.try_segment(expected).await?.is_some() {
            return Err(Error::Unavailable(format!("the listing omits segment {expected}")));
        }

        let is_claimed = self.identity().is_claim_pending;
        let cause = match verdict {
            Verdict::Own if tip.number > tip.head.number => {
                Some(format!("segment {} of the log is damaged", tip.number))
            }
            Verdict::Own if tip.head.last_entry.is_some() => return Ok(Opening::Continue(tip)),
            // Release 0.3 recorded no position, so a move cannot be told from a loss.
            Verdict::Own if tip.number == 0 && self.archiver.state().last_report.index > 0 => {
                Some("the archive was empty".to_owned())
            }
            Verdict::Own | Verdict::Moved => None,
            Verdict::Truncated => Some(format!("the segments {} to {expected} are missing", tip.number + 1)),
            Verdict::Emptied => Some("the bucket was emptied".to_owned()),
            Verdict::Lost if is_claimed => {
                Some("the archive was lost, and an operator began a new one".to_owned())
            }
            Verdict::Lost => {
                return Err(self.refuse(&format!(
                    "the archive on {} lacks what this cluster has written, up to segment {expected}: check that node's \
                     mount, and that archive.url is the same on all nodes. If the archive is gone for good, begin a new \
                     one with `rookery archive claim`",
                    member.info().name
                )));
            }
            Verdict::Diverged if is_claimed => {
                // This cluster has reported itself, and is about to read that as the writer.
                let _ = archive.clear_rival().await;
                Some("an operator claimed the archive from a copy of this cluster".to_owned())
            }
            Verdict::Diverged => return self.contest(&tip).await,
        };
        // Numbers are never reused, so a standby cannot take a new segment for the continuation of its own.
        Ok(Opening::NewChain(Head { number: tip.number.max(expected), ..tip.head }, cause))
    }

    /// The tip, if the archive is empty or names this cluster. Retires the cluster if a standby has replaced it.
    async fn owned_tip(&self) -> Result<Tip> {
        let Archiver { member, archive, .. } = self.archiver;
        let owner = owner_of(member);
        let mut tip = archive.tip().await?;
        if tip.head.number == 0 {
            tip.head.owner.clone_from(&owner);
        }
        if tip.head.owner == owner {
            return Ok(tip);
        }
        if tip.head.fences.values().any(|former| *former == owner) {
            let refusal = self.refuse(RETIRED);
            if !member.is_retired() {
                // The next round repeats it if it fails.
                let _ = member.broker.node.log.change_archive(ArchiveCommand::Retire).await;
            }
            return Err(refusal);
        }
        let id = member.lasting_id();
        let is_related = tip.head.lasting_id == id || tip.head.owner == id;
        if !is_related {
            return Err(self.refuse(FOREIGN));
        }
        if !self.identity().is_claim_pending {
            return Err(self.yield_to_rival(RELATED).await);
        }
        archive.take_over(&owner).await?;
        // This cluster has reported itself, and is about to read that as the writer.
        let _ = archive.clear_rival().await;
        let tip = archive.tip().await?;
        if tip.head.owner == owner { Ok(tip) } else { Err(self.refuse(FOREIGN)) }
    }

    async fn judge(&self, tip: &Tip, expected: u64) -> Result<Verdict> {
        let log = self.compare_log(&tip.head).await?;
        let identity = self.identity();
        let here = self.archiver.location;
        let location = if identity.position.is_none_or(|position| position.location == here) {
            Location::Same
        } else if self.archiver.member.broker.state().cluster().agrees_on_archive(here) {
            Location::Moved
        } else {
            Location::Disputed
        };
        let is_directory = matches!(self.archiver.config.url, Some(ArchiveUrl::Directory(_)));
        Ok(Evidence { tip, expected, identity: &identity, location, log, is_directory }.verdict())
    }

    async fn compare_log(&self, head: &Head) -> Result<LogMatch> {
        let Some((index, checksum)) = head.last_entry else { return Ok(LogMatch::Continues) };
        if index > self.archiver.member.raft.applied_index().max(self.archiver.state().requested_at) {
            return Ok(LogMatch::Differs);
        }
        Ok(match self.archiver.read_log(index..=index).await?.first() {
            Some(entry) if crc32c(entry) == checksum => LogMatch::Continues,
            Some(_) => LogMatch::Differs,
            None => LogMatch::Purged,
        })
    }

    /// A leader that was running when a copy appended to its own segment is the original, and disowns what the copy wrote.
    /// Any other yields. The copy then finds a new chain, so it yields too, and the two cannot alternate.
    async fn contest(&self, tip: &Tip) -> Result<Opening> {
        let archive = self.archiver.archive;
        if let Some(own) = &self.written
            && own.chain == tip.head.chain
            && let Some(next) = archive.try_segment(own.number + 1).await?
            && next.progress.writer != 0
            && !self.identity().knows_writer(next.progress.writer)
        {
            let mut head = Head { number: tip.number, ..own.clone() };
            head.foreign.push(own.number + 1..=tip.number);
            let cause = "a copy of this cluster has written to the archive; its segments are ignored";
            return Ok(Opening::NewChain(head, Some(cause.to_owned())));
        }
        Err(self.yield_to_rival(DIVERGED).await)
    }

    /// As [`Self::refuse`], and tells the writer and the standbys that two clusters share one identity.
    async fn yield_to_rival(&self, why: &str) -> Error {
        let refusal = self.refuse(why);
        if let Err(error) = self.archiver.archive.report_rival().await {
            warn!(%error, "cannot tell the archive's writer about this cluster");
        }
        refusal
    }

    /// Stops bases and retention, and withdraws the restorable periods.
    fn refuse(&self, why: &str) -> Error {
        *self.archiver.head.lock() = None;
        self.archiver.report(|report| report.periods.clear());
        Error::Refused(why.to_owned())
    }
}
