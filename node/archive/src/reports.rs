//! What the regions tell each other through the bucket. None of it is needed for a restore.
//!
//! ```text
//! standby/<number>            the latest report of every standby node, as JSON
//! handover/<cluster>-<index>  empty: the flow buffers of that retired cluster were empty
//! ```

use std::cmp::Reverse;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use util::env::{self, Instant};

use crate::{Archive, Error, Result};

const FOLDER: &str = "standby";
/// This version is empty and never deleted, so that one read shows whether a standby has ever reported.
const ANCHOR: u64 = 0;
const VERSIONS_KEPT: u64 = 32;
const REPORTS_MAX: usize = 64;
/// After a longer pause, the versions that follow the known one may have been deleted.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A periodic listing recovers from versions that something else has deleted.
const LISTING_INTERVAL: Duration = Duration::from_secs(3_600);

/// A standby node's heartbeat. Times are its wall clock, in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StandbyReport {
    pub node: u64,
    pub name: String,
    /// The node's peer address.
    pub address: String,
    /// The peer addresses of the standby that the node belongs to.
    pub seeds: Vec<String>,
    pub reported_ms: u64,
    /// The moment up to which the node has replayed the archive.
    pub until_ms: Option<u64>,
    /// Why the node could not be promoted. Free text, because the reader may be an older release.
    pub problems: Vec<String>,
    /// The seeds that do not answer the node.
    pub unreachable: Vec<String>,
    /// The node is in a cluster, or is forming or joining one.
    pub has_left: bool,
}

impl StandbyReport {
    /// A standby that has been silent for this long counts as decommissioned.
    const LIFETIME_MS: u64 = 86_400_000;

    pub fn is_expired(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.reported_ms) > Self::LIFETIME_MS
    }
}

/// The reports of all standby nodes, as a register with numbered versions. Creating the next version is a
/// compare-and-swap, so it needs no overwrite, and polling needs no listing.
pub struct ReportRegister {
    archive: Archive,
    /// [`ANCHOR`]: there is none yet.
    version: u64,
    reports: Vec<StandbyReport>,
    /// When the register was last read, and last listed.
    read_at: Option<Instant>,
    listed_at: Option<Instant>,
}

fn version_name(version: u64) -> String {
    format!("{FOLDER}/{version:012}")
}

impl ReportRegister {
    pub fn new(archive: Archive) -> Self {
        Self { archive, version: ANCHOR, reports: Vec::new(), read_at: None, listed_at: None }
    }

    /// The reports as of the last successful request.
    pub fn reports(&self) -> &[StandbyReport] {
        &self.reports
    }

    /// Reads the newest version.
    pub async fn refresh(&mut self) -> Result<()> {
        let is_recent = self.read_at.is_some_and(|at| at.elapsed() < PAUSE_MAX)
            && self.listed_at.is_some_and(|at| at.elapsed() < LISTING_INTERVAL);
        if !is_recent || !self.advance().await? {
            let newest = self.archive.numbers(FOLDER).await?.into_keys().next_back();
            self.reports = match newest {
                Some(version) => self.read(version).await?.unwrap_or_default(),
                None => Vec::new(),
            };
            self.version = newest.unwrap_or(ANCHOR);
            self.listed_at = Some(env::now());
        }
        self.read_at = Some(env::now());
        Ok(())
    }

    /// Reads the versions after the known one. Returns false if only a listing can find the newest.
    async fn advance(&mut self) -> Result<bool> {
        let known = self.version;
        if known == ANCHOR {
            return Ok(self.read(ANCHOR).await?.is_none());
        }
        while let Some(reports) = self.read(self.version + 1).await? {
            self.version += 1;
            self.reports = reports;
        }
        // Old versions are pruned first, so one that exists without a successor is the newest.
        Ok(self.version > known || self.read(known).await?.is_some())
    }

    /// A damaged version has no reports: each node restores its own with its next one.
    async fn read(&self, version: u64) -> Result<Option<Vec<StandbyReport>>> {
        match self.archive.read(&version_name(version)).await {
            Err(Error::Gap(_)) => Ok(Some(Vec::new())),
            body => Ok(body?.map(|body| serde_json::from_slice(&body).unwrap_or_default())),
        }
    }

    /// Replaces a node's report. Returns false if another node has written since the last [`Self::refresh`].
    pub async fn publish(&mut self, report: &StandbyReport) -> Result<bool> {
        let mut reports = self.reports.clone();
        reports.retain(|other| other.node != report.node && !other.is_expired(report.reported_ms));
        reports.sort_by_key(|other| Reverse(other.reported_ms));
        reports.truncate(REPORTS_MAX - 1);
        reports.push(report.clone());
        let body = serde_json::to_vec(&reports).map_err(io::Error::from)?;
        if self.version == ANCHOR {
            self.archive.create_small(&version_name(ANCHOR), b"[]").await?;
        }
        if !self.archive.create_small(&version_name(self.version + 1), &body).await? {
            return Ok(false);
        }
        self.version += 1;
        self.reports = reports;
        if self.version.is_multiple_of(VERSIONS_KEPT) {
            // An immutable bucket refuses this, and the next attempt covers whatever is left.
            let _ = self.prune().await;
        }
        Ok(true)
    }

    async fn prune(&self) -> Result<()> {
        let versions = self.archive.numbers(FOLDER).await?.into_keys();
        let spent = versions.filter(|it| *it != ANCHOR && it + VERSIONS_KEPT <= self.version);
        self.archive.store.delete(spent.map(version_name).collect()).await
    }
}

/// Identifies a handover: the retired cluster's ID, and the log entry that retired it.
#[derive(Clone, Debug)]
pub struct HandoverId {
    pub cluster: String,
    pub index: u64,
}

impl HandoverId {
    fn receipt_name(&self) -> String {
        format!("handover/{}-{}", self.cluster, self.index)
    }
}

impl Archive {
    /// Records that no flow buffer of the retired cluster holds a message.
    pub async fn write_receipt(&self, handover: &HandoverId) -> Result<()> {
        self.create_small(&handover.receipt_name(), &[]).await.map(drop)
    }

    pub async fn has_receipt(&self, handover: &HandoverId) -> Result<bool> {
        Ok(self.read(&handover.receipt_name()).await?.is_some())
    }

    /// Creates an object that is small enough to seal without a blocking thread.
    async fn create_small(&self, name: &str, body: &[u8]) -> Result<bool> {
        let object = self.envelope.seal(name, body.len(), |to| to.extend_from_slice(body))?;
        self.store.create(name, object).await
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::MemoryStore;

    fn report(node: u64, reported_ms: u64) -> StandbyReport {
        StandbyReport { node, reported_ms, ..StandbyReport::default() }
    }

    async fn register(store: &MemoryStore) -> ReportRegister {
        let mut register = ReportRegister::new(Archive::in_memory(store.clone()));
        register.refresh().await.unwrap();
        register
    }

    #[tokio::test]
    async fn concurrent_writers_keep_each_others_reports() {
        let store = MemoryStore::default();
        let mut first = register(&store).await;
        let mut second = register(&store).await;
        assert!(first.publish(&report(1, 10)).await.unwrap());
        assert!(!second.publish(&report(2, 20)).await.unwrap());
        second.refresh().await.unwrap();
        assert!(second.publish(&report(2, 20)).await.unwrap());
        first.refresh().await.unwrap();
        assert_eq!(first.reports(), [report(1, 10), report(2, 20)]);

        let next_day = report(2, 11 + StandbyReport::LIFETIME_MS);
        assert!(first.publish(&next_day).await.unwrap());
        assert_eq!(first.reports(), [next_day]);
    }

    #[tokio::test]
    async fn a_reader_finds_the_newest_version_however_many_were_pruned() {
        for known in [0, 1, 2, VERSIONS_KEPT + 1] {
            let store = MemoryStore::default();
            let mut writer = register(&store).await;
            for at_ms in 0..known {
                assert!(writer.publish(&report(1, at_ms)).await.unwrap());
            }
            let mut reader = register(&store).await;
            for at_ms in known..=200 {
                assert!(writer.publish(&report(1, at_ms)).await.unwrap());
            }
            reader.refresh().await.unwrap();
            assert_eq!(reader.reports(), [report(1, 200)], "{known}");
            assert!(store.0.lock().len() as u64 <= 2 * VERSIONS_KEPT);
        }
    }

    #[tokio::test]
    async fn damage_or_an_emptied_bucket_removes_the_reports_until_the_next_one() {
        let faults: [fn(&MemoryStore); 2] = [
            |store| store.0.lock().clear(),
            |store| _ = store.0.lock().insert(version_name(4), Bytes::new()),
        ];
        for fault in faults {
            let store = MemoryStore::default();
            let mut writer = register(&store).await;
            for at_ms in 0..3 {
                assert!(writer.publish(&report(1, at_ms)).await.unwrap());
            }
            let mut reader = register(&store).await;
            fault(&store);
            reader.refresh().await.unwrap();
            assert!(reader.reports().is_empty());
            writer.refresh().await.unwrap();
            assert!(writer.publish(&report(1, 9)).await.unwrap());
            reader.refresh().await.unwrap();
            assert_eq!(reader.reports(), [report(1, 9)]);
        }
    }

    #[tokio::test]
    async fn a_receipt_counts_only_for_its_own_handover() {
        let archive = Archive::in_memory(MemoryStore::default());
        let handover = |cluster: &str, index| HandoverId { cluster: cluster.to_owned(), index };
        archive.write_receipt(&handover("a", 7)).await.unwrap();
        for (cluster, index, exists) in [("a", 7, true), ("a", 8, false), ("b", 7, false)] {
            assert_eq!(archive.has_receipt(&handover(cluster, index)).await.unwrap(), exists);
        }
    }
}
