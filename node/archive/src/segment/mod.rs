//! The format of a segment: frames of `length u32 │ bytes`, with a JSON header first and then Raft log entries.
//!
//! The header of a *checkpoint* is a whole [`Head`]. That of a *delta* has only the [`Progress`], and names two checkpoints
//! with its catalog. Release 0.3 writes only checkpoints, and takes a delta for a damaged segment.

#[cfg(test)]
mod tests;

use std::io;

use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};

use crate::envelope::damaged;
use crate::layout::{missing, segment_name};
use crate::{Archive, Error, Head, Result, Timeline};

/// An unchanged catalog is repeated after this many segments, which bounds how far release 0.3 searches for it.
const CHECKPOINT_INTERVAL_SEGMENTS: u64 = 1_000;

/// The fields of a [`Head`] that every segment has. A replay needs no others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub number: u64,
    pub owner: String,
    pub writer: u64,
    pub chain: u64,
    pub last_entry: Option<(u64, u32)>,
    pub until_ms: u64,
    pub clock_offset_ms: i64,
    pub log_bytes: u64,
    pub is_final: bool,
}

#[derive(Serialize, Deserialize)]
struct Delta {
    progress: Progress,
    /// Newest first. Either one is enough, so the loss of one object never loses the catalog.
    checkpoints: [u64; 2],
}

pub(crate) enum Catalog {
    Inline(Box<Head>),
    InCheckpoints([u64; 2]),
}

pub struct Segment {
    pub progress: Progress,
    pub(crate) catalog: Catalog,
    pub entries: Vec<Bytes>,
}

impl Segment {
    /// A timeline that is valid for this segment alone. A delta needs none, since an era begins with a checkpoint.
    pub fn timeline(&self) -> Timeline {
        match &self.catalog {
            Catalog::Inline(head) => head.timeline.clone(),
            Catalog::InCheckpoints(_) => Timeline::default(),
        }
    }

    /// `None`: the body has no valid header.
    fn decode(mut body: Bytes, envelope_bytes: usize) -> Option<Self> {
        let object_bytes = (body.len() + envelope_bytes) as u64;
        let mut frames = std::iter::from_fn(|| {
            let len = body.try_get_u32_le().ok()? as usize;
            (len <= body.len()).then(|| body.split_to(len))
        });
        let header = frames.next()?;
        let entries: Vec<Bytes> = frames.collect();
        // A header cannot state its own size, so the stored `log_bytes` includes only the entries of its segment.
        let overhead_bytes = object_bytes - total_bytes(&entries);
        if let Ok(Delta { mut progress, checkpoints }) = serde_json::from_slice(&header) {
            progress.log_bytes += overhead_bytes;
            return Some(Self { progress, catalog: Catalog::InCheckpoints(checkpoints), entries });
        }
        let mut head: Box<Head> = serde_json::from_slice(&header).ok()?;
        head.log_bytes += overhead_bytes;
        Some(Self { progress: head.progress(), catalog: Catalog::Inline(head), entries })
    }
}

fn total_bytes(entries: &[Bytes]) -> u64 {
    entries.iter().map(|entry| entry.len() as u64).sum()
}

impl Head {
    fn progress(&self) -> Progress {
        let &Self {
            number, writer, chain, last_entry, until_ms, clock_offset_ms, log_bytes, is_final, ..
        } = self;
        let owner = self.owner.clone();
        Progress { number, owner, writer, chain, last_entry, until_ms, clock_offset_ms, log_bytes, is_final }
    }

    /// The head of a later segment, provided that only entries were appended since this one.
    fn advanced_to(&self, progress: &Progress) -> Self {
        let &Progress { number, last_entry, until_ms, clock_offset_ms, log_bytes, .. } = progress;
        let mut head = Self { number, last_entry, until_ms, clock_offset_ms, log_bytes, ..self.clone() };
        head.timeline.extend_to(until_ms);
        head.extend_current_base();
        head
    }
}

/// Appends consecutive segments, and chooses which of them are checkpoints. A new one begins with two checkpoints.
#[derive(Default)]
pub struct Appender {
    checkpoint: Option<Head>,
    /// The number of the checkpoint before `checkpoint`, if it has the same catalog.
    replica: Option<u64>,
}

impl Appender {
    /// Adds the size of the segment to [`Head::log_bytes`]. Returns false if its number is taken. After that or an error,
    /// discard `head` and this appender.
    pub async fn append(&mut self, archive: &Archive, head: &mut Head, entries: Vec<Bytes>) -> Result<bool> {
        let entry_bytes = total_bytes(&entries);
        head.log_bytes += entry_bytes;
        let progress = head.progress();
        // Comparing with what a reader would reconstruct catches every change of the catalog, including future fields.
        let unchanged = self.checkpoint.as_ref().filter(|it| it.advanced_to(&progress) == *head);
        let unchanged_since = unchanged.map(|checkpoint| checkpoint.number);
        // A leader has a token only from feature level 18 on. Until then, release 0.3 may write the next segment.
        let is_delta_allowed = head.writer != 0;
        let written = match (unchanged_since, self.replica) {
            (Some(newest), Some(replica))
                if is_delta_allowed && head.number < newest + CHECKPOINT_INTERVAL_SEGMENTS =>
            {
                let delta = Delta { progress, checkpoints: [newest, replica] };
                archive.create_segment(head.number, &delta, entries).await?
            }
            _ => {
                self.checkpoint = Some(head.clone());
                self.replica = unchanged_since;
                archive.create_segment(head.number, &*head, entries).await?
            }
        };
        let Some(object_bytes) = written else { return Ok(false) };
        head.log_bytes += object_bytes - entry_bytes;
        Ok(true)
    }
}

impl Archive {
    /// Returns the size of the object. `None`: that number is taken.
    async fn create_segment(
        &self,
        number: u64,
        header: &impl Serialize,
        mut frames: Vec<Bytes>,
    ) -> Result<Option<u64>> {
        frames.insert(0, serde_json::to_vec(header).map_err(io::Error::from)?.into());
        let len = frames.iter().map(|frame| size_of::<u32>() + frame.len()).sum();
        let write = |to: &mut Vec<u8>| {
            for frame in frames {
                to.extend((frame.len() as u32).to_le_bytes());
                to.extend_from_slice(&frame);
            }
        };
        let is_created = self.create(segment_name(number), len, write).await?;
        Ok(is_created.then_some((len + self.envelope.overhead_bytes()) as u64))
    }

    /// `None`: it does not exist, or not yet.
    pub async fn try_segment(&self, number: u64) -> Result<Option<Segment>> {
        let name = segment_name(number);
        let Some(body) = self.read(&name).await? else { return Ok(None) };
        Segment::decode(body, self.envelope.overhead_bytes()).map(Some).ok_or_else(|| damaged(&name))
    }

    pub async fn segment(&self, number: u64) -> Result<Segment> {
        self.try_segment(number).await?.ok_or_else(|| missing(&segment_name(number)))
    }

    /// Reconstructs the head of a delta. `None`: both checkpoints are lost. `cached` keeps the last one that was read.
    pub(crate) async fn resolve(
        &self,
        progress: &Progress,
        checkpoints: [u64; 2],
        cached: &mut Option<Head>,
    ) -> Result<Option<Head>> {
        for number in checkpoints {
            if cached.as_ref().is_none_or(|checkpoint| checkpoint.number != number) {
                match self.segment(number).await.map(|segment| segment.catalog) {
                    Ok(Catalog::Inline(checkpoint)) => *cached = Some(*checkpoint),
                    Ok(Catalog::InCheckpoints(_)) | Err(Error::Gap(_)) => continue,
                    Err(error) => return Err(error),
                }
            }
            // Another cluster reuses the numbers of an emptied archive, so the owner, writer and chain have to match.
            if let Some(head) = cached.as_ref().map(|checkpoint| checkpoint.advanced_to(progress))
                && head.progress() == *progress
            {
                return Ok(Some(head));
            }
        }
        Ok(None)
    }
}
