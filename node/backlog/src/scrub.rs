//! Reads all files and the index of positions at a bounded rate, to find damage before a consumer does.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, ControlFlow};

use crate::MessageStore;
use crate::disk::FileId;
use crate::format::{self, FILE_HEADER, damaged};
use crate::index::{Cell, FileInfo};
use crate::usage::Charge;

/// A scan of the index in steps, which checks that it has as many slots for each file as that file needs.
pub(crate) struct IndexScrub {
    next: Cell,
    /// The files at its start, each with the slots that were found so far.
    files: BTreeMap<FileId, (FileInfo, u64)>,
}

impl MessageStore {
    /// Checks every checksum of the file that follows `after`, and as much of the index as that file takes. Returns the
    /// file's id. `None`: there is no such file, and the index has been checked to its end.
    pub fn scrub(&self, after: Option<FileId>) -> Option<FileId> {
        let later = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let next = self.files.lock().range(later).next().map(|(file, info)| (*file, *info));
        if let Some((file, info)) = next
            && let Err(error) = self.scrub_file(file, info)
        {
            self.note_damage(file, &error);
        }
        let mut scan = self.index_scrub.lock();
        if after.is_none() {
            let _no_flush = self.writer.lock();
            let files = self.files.lock().iter().map(|(file, info)| (*file, (*info, 0))).collect();
            *scan = Some(IndexScrub { next: Cell::ALL.start, files });
        }
        let slots = next.map_or(u64::MAX, |(_, info)| info.slots);
        *scan = scan.take().and_then(|scrub| self.scrub_index(scrub, slots));
        next.map(|(file, _)| file)
    }

    fn scrub_file(&self, file: FileId, info: FileInfo) -> io::Result<()> {
        let _memory = Charge::new(&self.usage.working, info.bytes);
        let bytes = self.disk.read(file, 0, info.bytes as usize)?;
        match bytes.strip_prefix(&FILE_HEADER) {
            Some(frames) if bytes.len() as u64 == info.bytes => format::check_frames(frames),
            _ => Err(damaged("its length or its header has changed")),
        }
    }

    /// Visits at least `slots` slots. Returns the scan unless it has ended.
    fn scrub_index(&self, mut scrub: IndexScrub, slots: u64) -> Option<IndexScrub> {
        let mut visited = 0;
        let scanned = self.index().for_each_cell(scrub.next..Cell::ALL.end, |cell, runs| {
            for run in runs {
                if let Some((_, found)) = scrub.files.get_mut(&run.file) {
                    *found += run.slots.len() as u64;
                    visited += run.slots.len() as u64;
                }
            }
            scrub.next = cell.next();
            if visited < slots { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        // After a transient error, the next step resumes at the same cell.
        if !matches!(self.check_index(scanned), Ok(ControlFlow::Continue(()))) {
            return Some(scrub);
        }
        let is_incomplete = {
            let files = self.files.lock();
            scrub
                .files
                .iter()
                .any(|(file, (info, found))| *found != info.slots && files.get(file) == Some(info))
        };
        if is_incomplete {
            // The index may have been rebuilt meanwhile, so a check decides.
            self.liveness.invalidate();
            self.suspect();
        }
        None
    }
}
