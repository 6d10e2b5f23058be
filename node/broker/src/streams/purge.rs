//! Purges streams, wholly or selectively, and revokes erased messages from the queues of persistent sessions.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Lane, Owner, Reservation};
use cluster::raft::Abandoned;
use mqtt::topic;
use state::limits::{REVOKED_ENTRIES_PER_COMMAND, TOMBSTONES_PER_COMMAND};
use state::{
    Command, Erase, FeedId, Outcome, Record, Size, Stream, StreamCommand, SyntaxError, Tombstone, Unchanged,
};
use util::env;

use super::Streams;
use super::scan::{Page, Scanner};
use crate::SinkError;
use crate::log::{Log, Sponsor};

/// What is read at a time.
const PAGE: Size = Size { messages: TOMBSTONES_PER_COMMAND as u64, bytes: 2 << 20 };
/// A purge takes as long as its stream needs, so the timeout applies to each of its commands.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Selects the messages that meet all given conditions.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Selector {
    filter: Option<Arc<str>>,
    publisher: Option<Arc<str>>,
    offset: Option<u64>,
}

impl Selector {
    /// # Errors
    /// The filter is invalid, or there is no condition. An unset shell variable must not select everything.
    pub fn new(
        filter: Option<&str>,
        publisher: Option<&str>,
        offset: Option<u64>,
    ) -> Result<Self, SinkError> {
        if (filter.or(publisher).is_none() && offset.is_none()) || [filter, publisher].contains(&Some("")) {
            return Err(SinkError::EmptySelector);
        }
        if let Some(filter) = filter {
            topic::valid_filter(filter, usize::MAX)
                .map_err(|why| SyntaxError::Filter(filter.to_owned(), why))?;
        }
        // As for readers, `#` is the whole stream, including topics that start with `$`.
        let filter = filter.filter(|filter| *filter != "#");
        Ok(Self { filter: filter.map(Arc::from), publisher: publisher.map(Arc::from), offset })
    }
}

/// One selective purge.
struct Purge<'a> {
    streams: &'a Streams,
    name: Arc<str>,
    scanner: Scanner,
    batch: Vec<Tombstone>,
    purged: u64,
}

impl Streams {
    /// Erases all messages, and returns how many. Offsets continue.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn purge(&self, name: &str) -> Result<u64, SinkError> {
        let (name, feed) = (Arc::from(name), self.get(name)?.feed);
        let purge = StreamCommand::Purge { name, feed };
        let purged = self.node.change_sink(Command::Stream(purge)).await?;
        self.revoke_everywhere().await?;
        Ok(purged)
    }

    /// As [`Self::purge_selected`], for a topic filter.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn purge_matching(&self, name: &str, filter: &str) -> Result<u64, SinkError> {
        self.purge_selected(name, &Selector::new(Some(filter), None, None)?).await
    }

    /// Erases the selected messages that were recorded before the call, and returns how many. When it returns, no node
    /// delivers any of them.
    ///
    /// # Errors
    /// See [`SinkError`]. Repeating the call completes a purge that has failed.
    pub async fn purge_selected(&self, name: &str, selector: &Selector) -> Result<u64, SinkError> {
        let (mut purge, offsets) = self.begin_purge(name, selector).await?;
        match purge.run(offsets).await {
            Ok(()) => Ok(purge.purged),
            Err(cause) if purge.purged == 0 => Err(cause),
            Err(cause) => Err(SinkError::Incomplete { purged: purge.purged, cause: Box::new(cause) }),
        }
    }

    /// How many messages [`Self::purge_selected`] would erase.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn count_selected(&self, name: &str, selector: &Selector) -> Result<u64, SinkError> {
        let ((purge, mut offsets), mut count) = (self.begin_purge(name, selector).await?, 0);
        while !offsets.is_empty() {
            let (page, _) = self.scan_retained(&purge.name, &purge.scanner, offsets.clone()).await?;
            (offsets.start, count) = (page.next, count + page.records.len() as u64);
        }
        Ok(count)
    }

    async fn begin_purge(
        &self,
        name: &str,
        selector: &Selector,
    ) -> Result<(Purge<'_>, Range<u64>), SinkError> {
        // This fails rather than miss a message that another node has acknowledged.
        self.commit(Log::no_op()).await?;
        let stream = self.get(name)?;
        let mut scanner = self.scanner(stream.feed, selector.filter.clone());
        if let Some(publisher) = selector.publisher.clone() {
            scanner.accepts =
                Some(Arc::new(move |record: &Record| *record.message.publisher() == *publisher));
        }
        let purge = Purge { streams: self, name: name.into(), scanner, batch: Vec::new(), purged: 0 };
        // From 0, because sessions may have read ahead what retention has removed.
        let end = stream.offsets().end;
        Ok((
            purge,
            selector.offset.map_or(0..end, |offset| offset.min(end)..offset.saturating_add(1).min(end)),
        ))
    }

    /// Proposes a command, and waits until this node has applied it.
    async fn commit(&self, command: Command) -> Result<Outcome, Abandoned> {
        let applied =
            tokio::time::timeout(COMMIT_TIMEOUT, self.node.log.submit_and_wait(Sponsor::Operator, command))
                .await;
        applied.unwrap_or(Err(Abandoned)).map(|applied| applied.outcome)
    }

    /// Returns how many messages the stream has lost.
    pub(super) async fn erase(&self, erase: Erase) -> Result<u64, SinkError> {
        match self.commit(Command::Stream(StreamCommand::Erase(Box::new(erase)))).await? {
            Outcome::Counted(count) => Ok(count),
            Outcome::Unchanged(Unchanged::Full) => Err(SinkError::TooFragmented),
            Outcome::Unchanged(why) => Err(why.into()),
            _ => Err(Abandoned.into()),
        }
    }

    fn get_with_feed(&self, name: &str, feed: FeedId) -> Result<Stream, Unchanged> {
        Some(self.get(name)?).filter(|stream| stream.feed == feed).ok_or(Unchanged::NotFound)
    }

    /// The next page of the messages among `offsets` that the stream still has. It may be empty although more follow.
    pub(super) async fn scan_retained(
        &self,
        name: &Arc<str>,
        scanner: &Scanner,
        Range { start, end }: Range<u64>,
    ) -> Result<(Page, Option<Reservation>), SinkError> {
        let stream = self.get_with_feed(name, scanner.feed)?;
        let from = stream.holes.first_run(start.max(stream.head.messages).min(end)..end).start;
        let mut scanner = Scanner { lane: Lane::Scan, ..scanner.clone() };
        scanner.follow(&stream);
        let read = move |scanner: &Scanner, memory: &mut Reservation| {
            scanner.page(from..end, PAGE).inspect(|page| memory.resize(page.footprint_bytes()))
        };
        match self.scan(name, &Owner::Stream(name.clone()), from, scanner, PAGE.bytes, read).await {
            Ok((page, memory)) => Ok((page, Some(memory))),
            Err(error) => {
                let now = self.get_with_feed(name, stream.feed)?;
                // The record may have been removed and collected during the read.
                let has_changed = !now.contains(from) || now.erasures.version != stream.erasures.version;
                has_changed.then(|| (Page { next: from, ..Page::default() }, None)).ok_or(error.into())
            }
        }
    }

    /// Drops erased messages from the queues of all sessions.
    pub(super) async fn revoke(&self) -> Result<(), Abandoned> {
        let (frozen, references) = {
            let state = self.node.loaded_state().await;
            (self.node.view(&state, state::State::freeze_backlogs), self.node.queue_memory.references())
        };
        let swept = frozen.swept();
        let sessions = if references == 0 {
            drop(frozen);
            Vec::new()
        } else {
            env::blocking(move || frozen.sessions_to_revoke()).await
        };
        let mut sessions = sessions.into_iter().peekable();
        while sessions.peek().is_some() {
            let (mut clients, mut entries) = (Vec::new(), 0);
            while let Some((client, len)) = sessions.next_if(|_| entries < REVOKED_ENTRIES_PER_COMMAND) {
                clients.push(client);
                // Visiting a session costs as much as several entries.
                entries += len + 16;
            }
            self.commit(Command::Stream(StreamCommand::Revoke { clients })).await?;
        }
        if !swept.is_empty() {
            self.commit(Command::Stream(StreamCommand::Swept(swept))).await?;
        }
        Ok(())
    }

    /// As [`Self::revoke`], and waits until every live node has applied the result.
    pub(super) async fn revoke_everywhere(&self) -> Result<(), SinkError> {
        self.revoke().await?;
        // Nodes report their progress at once after a stream's command, even an empty one.
        let barrier = self.node.change_sink(Command::Stream(StreamCommand::Swept(Vec::new())));
        tokio::time::timeout(COMMIT_TIMEOUT, barrier).await.map_err(|_| Abandoned)??;
        Ok(())
    }
}

impl Purge<'_> {
    async fn run(&mut self, selected: Range<u64>) -> Result<(), SinkError> {
        let mut offsets = selected.clone();
        while !offsets.is_empty() {
            let (page, _memory) =
                self.streams.scan_retained(&self.name, &self.scanner, offsets.clone()).await?;
            offsets.start = page.next;
            for (_, record) in page.records {
                self.add(&record).await?;
            }
        }
        // Even if it is empty: matching messages that retention has removed may still be on disk.
        self.flush().await?;
        // After the scan, because retention may have overtaken that.
        self.erase_queued(selected).await?;
        self.streams.revoke_everywhere().await
    }

    /// Erases the selected messages that retention has removed, but that sessions have read ahead.
    async fn erase_queued(&mut self, Range { start, end }: Range<u64>) -> Result<(), SinkError> {
        let (owner, feed) = (Owner::Stream(self.name.clone()), self.scanner.feed);
        let mut queued = self.queued(start..end).await;
        let mut done = 0;
        while let Some(&first) = queued.get(done) {
            let run = (first..).zip(&queued[done..]).take_while(|(offset, queued)| offset == *queued);
            let offsets = first..first + run.take(TOMBSTONES_PER_COMMAND).count() as u64;
            let (records, _memory) =
                self.streams.backlogs.read_run(&owner, feed, offsets, PAGE.bytes as usize).await;
            match records {
                Ok(records) => {
                    done += records.len();
                    for record in records {
                        if self.scanner.selects(&record) {
                            self.add(&record).await?;
                        }
                    }
                }
                // It may have been acknowledged and collected meanwhile.
                Err(error) => {
                    (queued, done) = (self.queued(first..end).await, 0);
                    if queued.first() == Some(&first) {
                        return Err(error.into());
                    }
                }
            }
        }
        if self.batch.is_empty() { Ok(()) } else { self.flush().await }
    }

    /// Those of `offsets` that are before the stream's head and in a session's queue.
    async fn queued(&self, offsets: Range<u64>) -> Vec<u64> {
        let (node, name) = (&self.streams.node, self.name.clone());
        node.walk_backlogs(move |frozen| frozen.queued_before_head(&name).range(offsets).copied().collect())
            .await
    }

    /// Records come in ascending order.
    async fn add(&mut self, record: &Record) -> Result<(), SinkError> {
        let Some(tombstone) = Tombstone::of(record, self.scanner.feed) else { return Ok(()) };
        match self.batch.last_mut() {
            Some(last) if last.end == tombstone.start => last.end = tombstone.end,
            _ => self.batch.push(tombstone),
        }
        if self.batch.len() >= TOMBSTONES_PER_COMMAND {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), SinkError> {
        let (name, tombstones) = (self.name.clone(), std::mem::take(&mut self.batch));
        let erase = Erase { name, feed: self.scanner.feed, tombstones, max_per_topic: None };
        self.purged += self.streams.erase(erase).await?;
        Ok(())
    }
}
