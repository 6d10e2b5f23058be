//! Verifies the objects that a catalog lists, and deletes the others.

use crate::layout::{FOLDER_SEGMENTS, base_folder, log_folder, missing, part_name, segment_name};
use crate::{Archive, Base, Damage, Error, Head, Result};

/// What a pass rereads of the objects that it has no reason to doubt. Each counts at least `SCRUB_OBJECT_BYTES`.
const SCRUB_BYTES: usize = 32 << 20;
const SCRUB_OBJECT_BYTES: usize = 128 << 10;

/// A pass lists every object, reads those that are new or modified, and scrubs some of the others in rotation.
pub struct Verifier<'a> {
    archive: &'a Archive,
    /// The last segment of the previous pass, and when that began.
    verified: (u64, u64),
    /// Where the scrub continues, and how far this pass has come, in the order in which it visits objects.
    scrub_from: u64,
    visited: u64,
    scrub_bytes: usize,
}

impl<'a> Verifier<'a> {
    pub fn new(archive: &'a Archive, verified_segment: u64, verified_ms: u64) -> Self {
        Self { archive, verified: (verified_segment, verified_ms), scrub_from: 0, visited: 0, scrub_bytes: 0 }
    }

    /// A pass that finds damage does not count, so the next one finds it too.
    pub async fn pass(&mut self, head: &Head, now_ms: u64) -> Result<Vec<Damage>> {
        (self.visited, self.scrub_bytes) = (0, SCRUB_BYTES);
        let (mut found, scrub_from) = (Vec::new(), self.scrub_from);
        for base in &head.bases {
            let mut intact = None;
            match self.check_base(base, &mut intact).await {
                Err(Error::Gap(what)) => found.push(self.damage(base, intact, what).await?),
                checked => checked?,
            }
        }
        if !found.is_empty() {
            self.scrub_from = scrub_from;
            return Ok(found);
        }
        if self.scrub_bytes > 0 {
            self.scrub_from = 0;
        }
        self.verified = (head.number, now_ms);
        Ok(found)
    }

    /// Advances `intact` to the last good segment, once the parts are checked.
    async fn check_base(&mut self, base: &Base, intact: &mut Option<u64>) -> Result<()> {
        let mut listed = self.archive.numbers(&base_folder(base)).await?;
        for part in 0..base.parts {
            self.check(&part_name(base, part), base.listed_in, listed.get(&part)).await?;
        }
        for number in base.first_segment..=base.last_segment {
            if intact.replace(number - 1).is_none() || number % FOLDER_SEGMENTS == 0 {
                listed = self.archive.numbers(&log_folder(number / FOLDER_SEGMENTS)).await?;
            }
            self.check(&segment_name(number), number.max(base.listed_in), listed.get(&number)).await?;
        }
        Ok(())
    }

    async fn check(&mut self, name: &str, listed_in: u64, modified_ms: Option<&u64>) -> Result<()> {
        self.visited += 1;
        // An object that is not listed is read too, in case the listing lags.
        let is_doubtful = listed_in > self.verified.0 || modified_ms.is_none_or(|ms| *ms > self.verified.1);
        if is_doubtful || (self.scrub_bytes > 0 && self.visited > self.scrub_from) {
            let body = self.archive.read(name).await?.ok_or_else(|| missing(name))?;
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
                segment => until_ms = segment?.head.until_ms,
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
