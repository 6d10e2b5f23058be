//! Copies the messages of a stream without displacing those that it has.

use std::sync::Arc;

use api::streams::{StreamInfo, StreamMessagePage};
use state::{Command, Sink, Stream};

use super::guard::{Candidate, Guard};
use super::{Copy, incomplete};
use crate::client::escape;
use crate::exit::{Exit, Failure};
use crate::listing::PAGE;
use crate::out;

/// How often one batch may lose the race against the stream's publishers.
const ATTEMPTS_MAX: u32 = 200;

#[derive(Default)]
pub(super) struct Counts {
    pub copied: u64,
    pub superseded: u64,
}

struct GuardedCopy<'a> {
    copy: &'a Copy,
    name: &'a Arc<str>,
    guard: Guard,
    /// The guard knows the stream up to here.
    next_offset: u64,
}

fn path(name: &str) -> String {
    format!("/api/v1/streams/{}", escape(name))
}

/// Appends the messages of `saved` to the live stream of that name.
pub(super) async fn append(copy: &Copy, name: &Arc<str>, saved: &Stream) -> Result<Counts, Failure> {
    let offsets = || saved.holes.runs(saved.offsets()).flatten();
    let live: StreamInfo = copy.api.get(&path(name)).await?;
    let Some(mut guard) = Guard::of(&live) else {
        let copied = copy.append(Sink::Stream(name.clone()), saved.feed, offsets()).await?;
        return Ok(Counts { copied, superseded: 0 });
    };
    for batch in copy.batches(saved.feed, offsets()) {
        batch?.iter().for_each(|message| guard.note_pending(message));
    }
    let mut guarded = GuardedCopy { copy, name, guard, next_offset: live.first_offset };
    guarded.catch_up().await?;
    let mut counts = Counts::default();
    for batch in copy.batches(saved.feed, offsets()) {
        let candidates = guarded.guard.begin(batch?);
        let copied = guarded.send(&candidates).await.map_err(incomplete)?;
        guarded.guard.finish(&candidates);
        counts.copied += copied;
        counts.superseded += candidates.len() as u64 - copied;
    }
    Ok(counts)
}

impl GuardedCopy<'_> {
    /// Tells the guard what others have appended since `next_offset`.
    async fn catch_up(&mut self) -> Result<(), Failure> {
        let path = path(self.name);
        let mut is_at_end = !self.guard.is_compacted();
        while !is_at_end {
            let query = format!("{path}/messages?start=offset:{}&limit={PAGE}", self.next_offset);
            let page: StreamMessagePage = self.copy.api.get(&query).await?;
            page.messages.iter().for_each(|message| self.guard.note_live(&message.topic));
            self.next_offset = page.next_offset;
            is_at_end = page.end;
        }
        if self.guard.is_size_settled() {
            return Ok(());
        }
        let live: StreamInfo = self.copy.api.get(&path).await?;
        if !self.guard.is_compacted() {
            self.next_offset = live.next_offset;
        }
        if live.messages == 0 {
            return Ok(());
        }
        let excess_bytes = self.guard.settle_size(live.bytes);
        if excess_bytes == 0 {
            return Ok(());
        }
        let loss = format!(
            "the copy exceeds the size limit of the stream {:?} by {excess_bytes} bytes, so retention would discard \
             its newer messages (up to {})",
            self.name, live.messages
        );
        if !self.copy.may_discard {
            let what =
                format!("{loss}; raise the stream's --max-bytes, or accept that with --discard-messages");
            return Err(Failure::new(Exit::Unsafe, what));
        }
        out::say(&format!("warning: {loss}"));
        Ok(())
    }

    /// Returns how many of the candidates it has appended.
    async fn send(&mut self, candidates: &[Candidate]) -> Result<u64, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            let messages = self.guard.select(candidates);
            let count = messages.len() as u64;
            if count == 0 {
                return Ok(0);
            }
            let is_conditional = self.guard.is_exposed_to_races() && !self.copy.may_discard;
            let expected_offset = is_conditional.then_some(self.next_offset);
            let append = Command::Append { sink: Sink::Stream(self.name.clone()), messages, expected_offset };
            match self.copy.post([append]).await {
                Ok(()) => {
                    self.next_offset += count;
                    return Ok(count);
                }
                Err(failure) if is_conditional && failure.exit == Exit::Unsafe => self.catch_up().await?,
                Err(failure) => return Err(failure),
            }
        }
        let what = format!(
            "the stream {:?} receives messages too fast to rule out that a copy replaces one; pause its publishers, \
             or accept that risk with --discard-messages",
            self.name
        );
        Err(Failure::new(Exit::Unsafe, what))
    }
}
