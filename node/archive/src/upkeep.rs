//! Verifies the objects that a catalog lists, and deletes the others.

use std::collections::{BTreeMap, BTreeSet};

use crate::layout::{FOLDER_SEGMENTS, base_folder, log_folder, missing, part_name, segment_name};
use crate::{Archive, Base, Damage, Error, Head, Result};

/// What a pass rereads of the objects that it has no reason to doubt. Each counts at least `SCRUB_OBJECT_BYTES`.
const SCRUB_BYTES: usize = 32 << 20;
const SCRUB_OBJECT_BYTES: usize = 128 << 10;
/// How many folders without new objects a pass lists. A listing costs as much as an upload, and a week of log has 600 folders.
const RELISTED_FOLDERS: usize = 16;

/// A pass reads the objects that are new or modified, and scrubs some of the others in rotation.
///
/// The first pass lists every folder, and so does the one after damage was found. The others list the folders with new
/// objects, the newest base, the newest segments, and the [`RELISTED_FOLDERS`] that were listed longest ago.
pub struct Verifier<'a> {
    archive: &'a Archive,
    /// The last segment of the previous pass, and when that began.
    verified: (u64, u64),
    /// The last successful pass that listed each folder.
    listed: BTreeMap<String, Pass>,
    passes: u64,
    needs_full_listing: bool,
    /// The folders that this pass lists.
    due: BTreeSet<String>,
    /// Where the scrub continues, and how far this pass has come, in the order in which it visits objects.
    scrub_from: u64,
    visited: u64,
    scrub_bytes: usize,
}

#[derive(Clone, Copy)]
struct Pass {
    /// Orders the rotation, which a clock step must not disturb.
    number: u64,
    began_ms: u64,
}

/// The objects of one folder.
struct FolderListing {
    modified_ms: BTreeMap<u64, u64>,
    previous_listing_ms: u64,
}

impl FolderListing {
    /// An object that is not listed is doubtful rather than missing, in case the listing lags.
    fn casts_doubt_on(&self, number: u64) -> bool {
        self.modified_ms.get(&number).is_none_or(|ms| *ms > self.previous_listing_ms)
    }
}

/// The folders of a base and its log, each with the newest segment that has added an object there to the catalog.
fn folders_of(base: &Base) -> impl Iterator<Item = (String, u64)> {
    let log =
        (base.first_segment / FOLDER_SEGMENTS..=base.last_segment / FOLDER_SEGMENTS).map(move |folder| {
            let last_segment = base.last_segment.min((folder + 1) * FOLDER_SEGMENTS - 1);
            (log_folder(folder), last_segment.max(base.listed_in))
        });
    std::iter::once((base_folder(base), base.listed_in)).chain(log)
}

impl<'a> Verifier<'a> {
    pub fn new(archive: &'a Archive, verified_segment: u64, verified_ms: u64) -> Self {
        Self {
            archive,
            verified: (verified_segment, verified_ms),
            listed: BTreeMap::new(),
            passes: 0,
            needs_full_listing: true,
            due: BTreeSet::new(),
            scrub_from: 0,
            visited: 0,
            scrub_bytes: 0,
        }
    }

    /// A pass that finds damage does not count, so the next one finds it too.
    pub async fn pass(&mut self, head: &Head, now_ms: u64) -> Result<Vec<Damage>> {
        self.plan(head);
        let (mut found, scrub_from) = (Vec::new(), self.scrub_from);
        for base in &head.bases {
            let mut intact = None;
            match self.check_base(base, &mut intact).await {
                Err(Error::Gap(what)) => found.push(self.damage(base, intact, what).await?),
                checked => checked?,
            }
        }
        self.needs_full_listing = !found.is_empty();
        if !found.is_empty() {
            self.scrub_from = scrub_from;
            return Ok(found);
        }
        if self.scrub_bytes > 0 {
            self.scrub_from = 0;
        }
        self.verified = (head.number, now_ms);
        self.passes += 1;
        let pass = Pass { number: self.passes, began_ms: now_ms };
        self.listed.extend(std::mem::take(&mut self.due).into_iter().map(|folder| (folder, pass)));
        Ok(found)
    }

    /// Starts a pass, and chooses the folders that it lists.
    fn plan(&mut self, head: &Head) {
        self.visited = 0;
        self.scrub_bytes = SCRUB_BYTES;
        self.due.clear();
        let mut all = BTreeSet::new();
        for (folder, listed_in) in head.bases.iter().flat_map(folders_of) {
            if self.needs_full_listing || listed_in > self.verified.0 {
                self.due.insert(folder.clone());
            }
            all.insert(folder);
        }
        if let Some(newest) = head.bases.last() {
            self.due.extend([base_folder(newest), log_folder(newest.last_segment / FOLDER_SEGMENTS)]);
        }
        self.listed.retain(|folder, _| all.contains(folder));
        // Newest first among equals, since a promotion needs those.
        let mut others: Vec<String> = all.into_iter().rev().filter(|it| !self.due.contains(it)).collect();
        others.sort_by_key(|folder| self.listed.get(folder).map(|pass| pass.number));
        self.due.extend(others.into_iter().take(RELISTED_FOLDERS));
    }

    async fn list_if_due(&self, folder: &str) -> Result<Option<FolderListing>> {
        if !self.due.contains(folder) {
            return Ok(None);
        }
        let previous_listing_ms = self.listed.get(folder).map_or(self.verified.1, |pass| pass.began_ms);
        Ok(Some(FolderListing { modified_ms: self.archive.numbers(folder).await?, previous_listing_ms }))
    }

    /// Advances `intact` to the last good segment, once the parts are checked.
    async fn check_base(&mut self, base: &Base, intact: &mut Option<u64>) -> Result<()> {
        let mut listing = self.list_if_due(&base_folder(base)).await?;
        for part in 0..base.parts {
            let is_new = base.listed_in > self.verified.0;
            let is_doubtful = is_new || listing.as_ref().is_some_and(|it| it.casts_doubt_on(part));
            self.check(|| part_name(base, part), is_doubtful).await?;
        }
        for number in base.first_segment..=base.last_segment {
            if intact.replace(number - 1).is_none() || number % FOLDER_SEGMENTS == 0 {
                listing = self.list_if_due(&log_folder(number / FOLDER_SEGMENTS)).await?;
            }
            let is_new = number.max(base.listed_in) > self.verified.0;
            let is_doubtful = is_new || listing.as_ref().is_some_and(|it| it.casts_doubt_on(number));
            self.check(|| segment_name(number), is_doubtful).await?;
        }
        Ok(())
    }

    /// The name is lazy because most objects are skipped, in a loop that does not yield.
    async fn check(&mut self, name: impl FnOnce() -> String, is_doubtful: bool) -> Result<()> {
        self.visited += 1;
        if is_doubtful || (self.scrub_bytes > 0 && self.visited > self.scrub_from) {
            let name = name();
            let body = self.archive.read(&name).await?.ok_or_else(|| missing(&name))?;
            if !is_doubtful {
                self.scrub_bytes = self.scrub_bytes.saturating_sub(body.len().max(SCRUB_OBJECT_BYTES));
                self.scrub_from = self.visited;
            }
        }
        Ok(())
    }

    async fn damage(&self, base: &Base, intact: Option<u64>, what: String) -> Result<Damage> {
        let mut until_ms = base.from_ms;
        if let Some(number) = intact.filter(|number| *number >= base.first_segment) {
            match self.archive.segment(number).await {
                Err(Error::Gap(_)) => {}
                segment => until_ms = segment?.progress.until_ms,
            }
        }
        Ok(Damage { base: base.id, intact: intact.map(|number| (number, until_ms)), what })
    }
}

impl Archive {
    /// Deletes only what is older than a listed base, so a stale `head` does no harm.
    pub async fn prune(&self, head: &Head) -> Result<()> {
        let (Some(oldest), Some(newest)) = (head.bases.first(), head.bases.last()) else { return Ok(()) };
        for name in self.store.list("base").await?.folders {
            let first_segment = name.split_once('-').and_then(|(number, _)| number.parse::<u64>().ok());
            let folder = format!("base/{name}");
            if first_segment.is_some_and(|number| number <= newest.first_segment)
                && head.bases.iter().all(|base| base_folder(base) != folder)
            {
                self.delete_where(&folder, |_| true).await?;
            }
        }
        for folder in self.log_folders().await? {
            if folder <= oldest.first_segment / FOLDER_SEGMENTS {
                let is_spent = |number| number < oldest.first_segment && !head.fences.contains_key(&number);
                self.delete_where(&log_folder(folder), is_spent).await?;
            }
        }
        Ok(())
    }

    /// Deletes the parts of a base whose upload has failed.
    pub async fn abandon(&self, base: &Base) -> Result<()> {
        self.delete_where(&base_folder(base), |_| true).await
    }

    async fn delete_where(&self, folder: &str, is_spent: impl Fn(u64) -> bool) -> Result<()> {
        let mut objects = self.store.list(folder).await?.objects;
        objects.retain(|(name, _)| name.parse().is_ok_and(&is_spent));
        self.store.delete(objects.iter().map(|(name, _)| format!("{folder}/{name}")).collect()).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use async_trait::async_trait;
    use bytes::Bytes;
    use parking_lot::Mutex;

    use super::*;
    use crate::MemoryStore;
    use crate::store::{Listing, Store};

    const FOLDERS: u64 = 3 * RELISTED_FOLDERS as u64 + 1;

    /// A log that is too long to store: its segments exist only as names.
    #[derive(Default)]
    struct LongLog {
        listings: Mutex<usize>,
        /// The segment that was overwritten, and when.
        damaged: Mutex<Option<(u64, u64)>>,
    }

    #[async_trait]
    impl Store for LongLog {
        async fn create(&self, _: &str, _: Bytes) -> Result<bool> {
            Ok(false)
        }

        async fn get(&self, name: &str) -> Result<Option<Bytes>> {
            if self.damaged.lock().is_some_and(|(number, _)| segment_name(number) == name) {
                return Ok(Some(Bytes::new()));
            }
            crate::envelope::Envelope::default().seal(name, 0, |_| {}).map(Some)
        }

        async fn list(&self, folder: &str) -> Result<Listing> {
            *self.listings.lock() += 1;
            let Some(folder) = folder.strip_prefix("log/") else { return Ok(Listing::default()) };
            let first = folder.parse::<u64>().unwrap() * FOLDER_SEGMENTS;
            let damaged = *self.damaged.lock();
            let modified_ms = |number| damaged.filter(|it| it.0 == number).map_or(0, |it| it.1);
            let objects = (first..first + FOLDER_SEGMENTS).map(|n| (n.to_string(), modified_ms(n))).collect();
            Ok(Listing { folders: Vec::new(), objects })
        }

        async fn delete(&self, _: Vec<String>) -> Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn later_passes_list_few_folders_and_find_damage_within_one_rotation() {
        let number = FOLDERS * FOLDER_SEGMENTS - 1;
        let base = Base { first_segment: 1, listed_in: 1, last_segment: number, ..Base::default() };
        let head = Head { number, bases: vec![base], ..Head::default() };
        // The scrub reaches none of these.
        for (segment, passes_until_found) in [(number, 1), (40_500, 1), (20_500, 2), (5_500, 3)] {
            let log = Arc::new(LongLog::default());
            let mut archive = Archive::in_memory(MemoryStore::default());
            archive.store = log.clone();
            let take_listings = || std::mem::take(&mut *log.listings.lock());
            let mut verifier = Verifier::new(&archive, number, 0);
            assert!(verifier.pass(&head, 10).await.unwrap().is_empty());
            assert_eq!(take_listings(), FOLDERS as usize + 1);

            *log.damaged.lock() = Some((segment, 15));
            for pass in 1..=passes_until_found {
                let damage = verifier.pass(&head, 10 + 10 * pass).await.unwrap();
                assert_eq!(damage.len(), usize::from(pass == passes_until_found), "{segment}, {pass}");
                assert!(take_listings() <= RELISTED_FOLDERS + 2);
            }

            *log.damaged.lock() = None;
            assert!(verifier.pass(&head, 100).await.unwrap().is_empty());
            assert_eq!(take_listings(), FOLDERS as usize + 1);
        }
    }
}
