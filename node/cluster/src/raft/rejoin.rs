//! The return of a node that has lost a part of its log: the end, or everything since an older copy of its data
//! directory was made.
//!
//! Such a node may have forgotten entries that it acknowledged, and votes that it gave. So it neither votes nor appends
//! until the leader, with a majority of the others, has made it a learner. It then follows, and gets its vote back when
//! it has caught up, as any learner does. `DESIGN.md` says why that is safe.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use state::{Epoch, NodeId};
use tokio::sync::watch;
use tracing::{error, info, warn};
use util::env;

use super::change::{self, Change};
use super::group::Group;
use super::past::{DiskState, Forgotten, Memory};
use super::{Leadership, codec, probe};
use crate::store::{Identity, LogStore};

/// Pause between two attempts to be readmitted.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Why this node neither votes nor appends, and what it waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incomplete {
    /// As recorded on disk.
    pub why: String,
    pub waits_for: String,
}

impl fmt::Display for Incomplete {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.waits_for.as_str() {
            "" => f.write_str(&self.why),
            waits_for => write!(f, "{}; waiting for {waits_for}", self.why),
        }
    }
}

/// Detects that this node's log is incomplete, and has the node readmitted.
pub struct Rejoin {
    group: Arc<Group>,
    leadership: Leadership,
    log: LogStore,
    identity: Arc<Identity>,
    incomplete: watch::Sender<Option<Incomplete>>,
    /// Whether `incomplete` is recorded on disk.
    is_persisted: tokio::sync::Mutex<bool>,
}

/// Has this node readmitted whenever its log is incomplete.
pub(super) async fn run(rejoin: Weak<Rejoin>) {
    loop {
        let Some(rejoin) = rejoin.upgrade() else { return };
        let mut incomplete = rejoin.incomplete.subscribe();
        if incomplete.borrow_and_update().is_none() {
            drop(rejoin);
            if incomplete.changed().await.is_err() {
                return;
            }
            continue;
        }
        if let Err(why) = rejoin.attempt().await {
            rejoin.set_waits_for(why);
        }
        drop(rejoin);
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

impl Rejoin {
    /// `incomplete`: the reason that is recorded on disk, if there is one.
    pub(super) fn new(
        group: Arc<Group>,
        leadership: Leadership,
        log: LogStore,
        identity: Arc<Identity>,
        incomplete: Option<String>,
    ) -> Self {
        let incomplete = incomplete.map(|why| Incomplete { why, waits_for: String::new() });
        let is_persisted = tokio::sync::Mutex::new(incomplete.is_some());
        Self { group, leadership, log, identity, incomplete: watch::channel(incomplete).0, is_persisted }
    }

    /// Why this node neither votes nor appends; `None` if it does.
    pub fn incomplete(&self) -> Option<Incomplete> {
        self.incomplete.borrow().clone()
    }

    pub(super) fn is_incomplete(&self) -> bool {
        self.incomplete.borrow().is_some()
    }

    /// Completes when this node leads, or follows a leader that it has greeted. By then it has learned what others
    /// remember of it.
    pub async fn takes_part(&self) {
        let (mut leader, mut incomplete) = (self.group.leader.clone(), self.incomplete.subscribe());
        let mut introductions = self.group.channels.introductions().changes();
        loop {
            introductions.borrow_and_update();
            let is_incomplete = incomplete.borrow_and_update().is_some();
            let met = |leader| leader == self.group.me || self.group.channels.introductions().has_met(leader);
            if leader.borrow_and_update().is_some_and(met) && !is_incomplete {
                return;
            }
            let changed = tokio::select! {
                changed = leader.changed() => changed,
                changed = incomplete.changed() => changed,
                changed = introductions.changed() => changed,
            };
            if changed.is_err() {
                // Raft has stopped.
                std::future::pending::<()>().await;
            }
        }
    }

    /// Compares what another member remembers of this node with what is on this node's disk.
    pub(super) async fn compare(&self, known: Memory) {
        if let Some(forgotten) = self.disk_state().lacks(&known) {
            self.withdraw(forgotten).await;
        }
    }

    fn disk_state(&self) -> DiskState {
        // Read the log before the vote: the vote for a new leader is saved before that leader removes entries.
        let next = self.log.range().end;
        let vote = self.log.vote().and_then(|vote| codec::decode_vote(vote).ok());
        DiskState {
            epoch: self.identity.epoch(),
            is_taken: self.identity.has_taken_epoch(),
            next,
            term: vote.map_or(0, |vote| vote.leader_id.term),
        }
    }

    /// From now on this node neither votes nor appends.
    async fn withdraw(&self, forgotten: Forgotten) {
        let reason = Incomplete { why: forgotten.to_string(), waits_for: String::new() };
        let is_first = self.incomplete.send_if_modified(|incomplete| {
            let is_first = incomplete.is_none();
            incomplete.get_or_insert(reason);
            is_first
        });
        self.group.candidacy.set_log_incomplete(true);
        if is_first {
            error!("{forgotten}: it cannot vote or acknowledge until the cluster readmits it");
        }
        let epoch = match forgotten {
            Forgotten::LaterEpoch(epoch) => Some(epoch),
            Forgotten::Entries { .. } => None,
        };
        // `run` tries this again.
        if let Err(why) = self.persist_incomplete(epoch).await {
            warn!("this node is waiting for {why}");
        }
        if is_first
            && self.group.is_leader()
            && let Err(error) = self.leadership.transfer(None).await
        {
            warn!("cannot transfer leadership: {error}");
        }
    }

    /// Records on disk that the log is incomplete, and the latest epoch of this node that others know.
    async fn persist_incomplete(&self, epoch: Option<Epoch>) -> Result<(), String> {
        let mut is_persisted = self.is_persisted.lock().await;
        let why = self.incomplete().map(|incomplete| incomplete.why).filter(|_| !*is_persisted);
        let (identity, is_new) = (self.identity.clone(), why.is_some());
        let written = env::blocking(move || {
            if let Some(why) = why {
                identity.set_incomplete(Some(&why))?;
            }
            // This comes last, because the next start then has a new epoch, by which others cannot recognise the old
            // copy.
            epoch.map_or(Ok(()), |epoch| identity.skip_epoch(epoch))
        });
        written.await.map_err(|error| format!("its disk, which cannot be written: {error}"))?;
        *is_persisted |= is_new;
        Ok(())
    }

    /// # Errors
    /// What this node waits for.
    async fn attempt(&self) -> Result<(), String> {
        self.persist_incomplete(None).await?;
        let identity = self.identity.clone();
        let read = identity.clone();
        if env::blocking(move || read.incomplete().is_some()).await {
            self.request_readmission().await?;
            info!("the cluster has readmitted this node: it is a learner until it has caught up");
        } else {
            warn!("log.incomplete was removed: continuing with the remaining Raft log");
        }
        let mut is_persisted = self.is_persisted.lock().await;
        env::blocking(move || identity.set_incomplete(None)).await.map_err(|e| format!("its disk: {e}"))?;
        *is_persisted = false;
        self.incomplete.send_replace(None);
        self.group.candidacy.set_log_incomplete(false);
        Ok(())
    }

    async fn request_readmission(&self) -> Result<(), String> {
        let answers = probe::ask_all(&self.group.channels, |_| true).await;
        let leaders: BTreeSet<NodeId> = answers.iter().map(|(_, answer)| answer.leader).collect();
        let named = |id: NodeId| {
            let status = self.group.status();
            let name = status.members().find(|m| m.node == id).map(|m| m.name.clone());
            name.unwrap_or_else(|| format!("{id:016x}"))
        };
        let mut waits_for =
            "a leader: a majority of the voters must be running, not counting this node".to_owned();
        for leader in leaders.into_iter().filter(|leader| *leader != 0 && *leader != self.group.me) {
            match answers.iter().find(|(member, _)| *member == leader) {
                Some((_, answer)) if answer.run == 0 => {
                    waits_for = format!("the leader {} to be upgraded", named(leader));
                }
                Some(_) => {
                    match change::forward(&self.group.channels, leader, Change::Readmit(self.group.me)).await
                    {
                        Ok(()) => return Ok(()),
                        Err(error) => waits_for = format!("the leader {}: {error}", named(leader)),
                    }
                }
                None => waits_for = format!("the leader {} to respond", named(leader)),
            }
        }
        Err(waits_for)
    }

    fn set_waits_for(&self, waits_for: String) {
        self.incomplete.send_if_modified(|incomplete| match incomplete {
            Some(incomplete) if incomplete.waits_for != waits_for => {
                incomplete.waits_for = waits_for;
                warn!("{incomplete}");
                true
            }
            _ => false,
        });
    }
}
