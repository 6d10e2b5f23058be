//! Streams on this node: their readers, their retention, and the requests of operators.
//!
//! ```text
//! readers    the subscriptions, and their inboxes
//! fan_out    delivers new records to readers that have caught up
//! replay     the task of one subscription
//! reader_acl what the ACL lets it read
//! notice     what a `$reader` is told besides messages
//! scan       searches the store
//! summary    the topics of a range that was scanned;  summary_cache: keeps them for other readers
//! retention  trims streams
//! purge      erases messages for an operator, and revokes them from sessions
//! compaction enforces `max_per_topic`;  topic_table: finds the messages that it supersedes
//! ```

mod compaction;
mod fan_out;
mod notice;
mod purge;
mod reader_acl;
mod readers;
mod replay;
mod retention;
mod scan;
#[cfg(test)]
mod scan_tests;
mod summary;
mod summary_cache;
mod topic_table;

use std::io;
use std::sync::Arc;

use accounting::{Category, Lane, Owner, Requester, Reservation};
use mqtt::topic::{self, filters_overlap};
use mqtt::{Message, ReasonCode, SubOptions};
use session::{Cause, Conn, Reason};
use state::{
    Command, End, FeedId, Holes, Place, Record, Seek, Size, Start, Stream, StreamCommand, StreamConfig,
    StreamFilter, StreamOptions, SyntaxError, Unchanged, check_name, check_tenant_filters,
};
use util::env;

pub use self::purge::Selector;
use self::readers::{Mailbox, Reader, Readers};
use self::replay::Replay;
use self::scan::{READ_BYTES, Scanner, Search};
use self::summary_cache::SummaryCache;
use crate::SinkError;
use crate::access::Acl;
use crate::backlog::Backlogs;
use crate::backlog::oldest::OldestRecords;
use crate::node::LocalNode;
use crate::node::clients::owner_of;

/// A reader's entries in the maps, and the header of its task.
const READER_OVERHEAD_BYTES: usize = 512;
/// Readers that a connection may start on a node that has no room for lasting state.
const READERS_WHEN_FULL: usize = 16;
/// What [`Streams::read`] returns at most, unless a single message is larger.
const SLICE_BYTES: u64 = 4 << 20;
/// Pages that it scans before it returns what it has.
const SLICE_SCANS: usize = 64;
/// A start time that is at most this far ahead means `latest`.
const CLOCK_SKEW_MS: u64 = 60_000;

/// A subscription to a stream on this node.
#[derive(Clone, Debug)]
pub struct ReaderInfo {
    pub client: Arc<str>,
    /// The filter as subscribed.
    pub filter: Box<str>,
    pub is_persistent: bool,
    /// The next offset to read, or the first that a persistent session has not acknowledged. `None`: it has caught up.
    pub behind_at: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct StreamMessage {
    pub offset: u64,
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    pub message: Arc<Message>,
}

/// Consecutive matching messages of a stream.
#[derive(Clone, Debug)]
pub struct StreamSlice {
    pub messages: Vec<StreamMessage>,
    /// Where the next slice begins.
    pub next_offset: u64,
    /// Whether that is the end of the stream, or the requested end. A slice may be short or empty before.
    pub is_end: bool,
}

pub struct Streams {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    backlogs: Arc<Backlogs>,
    readers: Readers,
    oldest: OldestRecords,
    summaries: Arc<SummaryCache>,
}

impl Streams {
    pub(crate) fn new(node: &Arc<LocalNode>, acl: &Arc<Acl>, backlogs: &Arc<Backlogs>) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            acl: acl.clone(),
            backlogs: backlogs.clone(),
            readers: Readers::default(),
            oldest: OldestRecords::default(),
            summaries: SummaryCache::new(&node.memory),
        })
    }

    /// The background work. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(
            self.fan_out(),
            self.readers.wake_overflowed(),
            self.readers.request_checkpoints(),
            self.enforce_retention(),
            self.compact(),
            self.summaries.expire()
        );
    }

    /// Creates a stream. With `replace`, an existing one gets this configuration and keeps its messages. When it returns,
    /// every node records publishes.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn declare(&self, name: &str, config: StreamConfig, replace: bool) -> Result<(), SinkError> {
        self.declare_with(name, config, StreamOptions::default(), replace).await
    }

    /// As [`Self::declare`], with options.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn declare_with(
        &self,
        name: &str,
        config: StreamConfig,
        options: StreamOptions,
        replace: bool,
    ) -> Result<(), SinkError> {
        check_name(name)?;
        config.check()?;
        check_tenant_filters(name, &config.filters)?;
        options.check()?;
        let config = Arc::new(config);
        let declare = StreamCommand::Declare { name: name.into(), config, options, replace };
        self.node.declare_sink(name, Command::Stream(declare)).await
    }

    /// Removes a stream and disconnects its readers. Returns how many messages it had.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn remove(&self, name: &str) -> Result<u64, SinkError> {
        let removed =
            self.node.change_sink(Command::Stream(StreamCommand::Remove { name: name.into() })).await?;
        self.revoke_everywhere().await?;
        Ok(removed)
    }

    /// Reads up to `max` messages. No ACL applies, and expired messages are left out. The caller has confirmed that
    /// this node is current.
    ///
    /// # Errors
    /// See [`SinkError`].
    pub async fn read(
        &self,
        name: &str,
        start: Start,
        end: End,
        filter: Option<&str>,
        max: u64,
    ) -> Result<StreamSlice, SinkError> {
        if let Some(filter) = filter {
            topic::valid_filter(filter, usize::MAX)
                .map_err(|why| SyntaxError::Filter(filter.to_owned(), why))?;
        }
        let (stream, filter) = (self.get(name)?, filter.filter(|filter| *filter != "#"));
        let date_ms = self.node.date_ms();
        check_reading(&stream, start, filter, date_ms)?;
        let mut scanner = self.scanner(stream.feed, filter.map(Arc::from));
        scanner.follow(&stream);
        let head = || self.get(name).map(|stream| stream.head.messages);
        let place = stream.place(start, date_ms);
        let End { before, until_ms } = end;
        let mut end = stream.tail.messages.min(before.unwrap_or(u64::MAX));
        if let Some(ms) = until_ms {
            end = self.locate(name, &scanner, Seek::Time(ms), end).await?;
        }
        let mut next = match place.seek {
            Some(seek) => self.locate(name, &scanner, seek, end).await?,
            None => place.offset,
        };
        let now_ms = self.node.clock.now_ms();
        let (mut messages, mut room) = (Vec::new(), Size { messages: max, bytes: SLICE_BYTES });
        scanner.accepts =
            Some(Arc::new(move |record: &Record| !(1..=now_ms).contains(&record.message.expires_at_ms)));
        let mut is_sparse = false;
        for _ in 0..SLICE_SCANS {
            next = next.max(head()?);
            if next >= end || room.messages == 0 || room.bytes == 0 {
                break;
            }
            let scanner = Scanner { lane: scanner.page_lane(is_sparse), ..scanner.clone() };
            let read = move |scanner: &Scanner, _: &mut Reservation| scanner.page(next..end, room);
            let (page, _) =
                self.scan(name, Owner::Stream(name.into()), next, scanner, SLICE_BYTES, read).await?;
            is_sparse = page.is_sparse(next);
            for (offset, record) in page.records {
                room = room - Size::of(record.message.size_bytes());
                messages.push(StreamMessage {
                    offset,
                    timestamp_ms: record.timestamp_ms(),
                    message: record.message.clone(),
                });
            }
            next = page.next;
        }
        Ok(StreamSlice { messages, next_offset: next, is_end: next >= end })
    }

    /// Looks up a position among the offsets before `end`.
    async fn locate(&self, name: &str, scanner: &Scanner, seek: Seek, end: u64) -> Result<u64, SinkError> {
        let mut search = Search::before(end, seek);
        loop {
            let head = self.get(name)?.head.messages;
            let scanner = Scanner { lane: scanner.search_lane(search, false), ..scanner.clone() };
            let read = move |scanner: &Scanner, _: &mut Reservation| scanner.search(search, head);
            (search, _) =
                self.scan(name, Owner::Stream(name.into()), head, scanner, READ_BYTES, read).await?;
            if search.end <= head {
                return Ok(search.found);
            }
        }
    }

    /// The age of the stream's oldest message. It lags by up to a second.
    pub fn oldest_age_ms(&self, stream: &Stream) -> Option<u64> {
        let oldest = self.oldest.get(stream.feed).filter(|_| !stream.offsets().is_empty())?;
        Some(self.node.clock.now_ms().saturating_sub(oldest.received_ms))
    }

    /// The stream's readers on this node. [`State::places`](state::State::places) has those that are offline.
    pub fn local_readers(&self, stream: &Stream) -> Vec<ReaderInfo> {
        let info = |reader: Arc<Reader>| {
            let (client, is_persistent) = (reader.conn.client(), reader.conn.is_persistent());
            let queued = is_persistent.then(|| self.node.state().first_queued_offset(client, stream.feed));
            let behind_at = queued.flatten().or_else(|| reader.mailbox.lock().behind_at);
            ReaderInfo { client: client.into(), filter: reader.whole.clone(), is_persistent, behind_at }
        };
        self.readers.of_stream(stream.feed).into_iter().map(info).collect()
    }

    fn get(&self, name: &str) -> Result<Stream, Unchanged> {
        self.node.state().streams().get(name).cloned().ok_or(Unchanged::NotFound)
    }

    /// How many of `records`, from the first on, may still be sent. `version`: of the erasures that they were checked against.
    fn count_sendable(
        &self,
        name: &str,
        feed: FeedId,
        records: &[(u64, Arc<Record>)],
        version: &mut u64,
    ) -> usize {
        let state = self.node.state();
        let stream = match state.streams().get(name).filter(|stream| stream.feed == feed) {
            None => return 0,
            Some(stream) if stream.erasures.version == *version => return records.len(),
            Some(stream) => stream.clone(),
        };
        drop(state);
        *version = stream.erasures.version;
        stream.count_retained(records.iter().map(|(offset, _)| *offset))
    }

    fn scanner(&self, feed: FeedId, filter: Option<Arc<str>>) -> Scanner {
        Scanner {
            store: self.backlogs.store().clone(),
            summaries: self.summaries.clone(),
            feed,
            holes: Holes::default(),
            mean_bytes: 0,
            filter,
            permits: None,
            accepts: None,
            lane: Lane::Indexed,
            memory_bytes: 0,
        }
    }

    /// Runs a read of the offsets from `from` on, in the scanner's lane. See [`Backlogs::read_page`].
    async fn scan<T: Send + 'static>(
        &self,
        name: &str,
        requester: impl Into<Requester>,
        from: u64,
        scanner: Scanner,
        max_bytes: u64,
        read: impl FnOnce(&Scanner, &mut Reservation) -> io::Result<T> + Send + 'static,
    ) -> io::Result<(T, Reservation)> {
        let page = self.backlogs.read_page(requester, scanner.lane, max_bytes, move |_, memory| {
            read(&Scanner { memory_bytes: memory.bytes(), ..scanner }, memory)
        });
        let (result, memory) = page.await;
        result.map(|output| (output, memory)).inspect_err(|_| {
            // Otherwise retention has deleted the record meanwhile, which is no damage.
            if self.get(name).is_ok_and(|stream| stream.head.messages <= from) {
                self.backlogs.store().suspect();
            }
        })
    }

    /// Begins to serve a subscription; an existing one keeps its place. `start` applies to a clean session whose filter
    /// names none.
    pub(crate) fn attach(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        whole: &str,
        (options, id): (SubOptions, u32),
        start: Start,
        is_resumed: bool,
    ) {
        let Some(Ok(parsed)) = StreamFilter::parse(whole) else { return };
        let owner = owner_of(conn);
        let mailbox = Mailbox::new(options, id, self.node.memory.reservation(Category::Replays, &owner));
        let Some(reader) = self.readers.insert(conn, owner, (whole, &parsed), mailbox) else { return };
        if conn.is_closing() {
            // Its end may have been handled already.
            return self.detach(conn, None);
        }
        // The task places a bounded read that may reach beyond what this node has applied.
        let is_applied = |stream: &Stream| {
            !parsed.end.is_set() || parsed.end.before.is_some_and(|before| before <= stream.tail.messages)
        };
        let stream = self.get(parsed.name).ok().filter(|stream| !conn.is_persistent() && is_applied(stream));
        let place = stream.map(|stream| stream.place_of(&parsed, start, self.node.date_ms()));
        let task = Replay::run(self.clone(), reader.clone(), place, is_resumed);
        // The filter is in the reader twice, in its key, and in the index of listeners.
        let bytes = size_of_val(&task) + size_of::<Reader>() + 4 * whole.len() + READER_OVERHEAD_BYTES;
        let Some(footprint) = self.reserve_reader(&reader, bytes as u64, is_resumed) else {
            let why = "no memory for another stream subscription: use fewer, or connect to another node";
            conn.close(Cause::Server, Reason::new(ReasonCode::QuotaExceeded, why));
            return self.detach(conn, None);
        };
        reader.mailbox.lock().footprint = Some(footprint);
        env::spawn_on(&self.node.runtime, task);
    }

    /// A reader lasts as long as its subscription, so it competes with subscriptions and not with buffers. On a full node,
    /// sessions can still resume and ordinary clients can still read.
    fn reserve_reader(&self, reader: &Reader, bytes: u64, is_resumed: bool) -> Option<Reservation> {
        let reserve = |category| {
            let mut memory = self.node.memory.reservation(category, &reader.owner);
            memory.try_grow(bytes).is_ok().then_some(memory)
        };
        reserve(Category::Sessions).or_else(|| {
            let is_admitted = is_resumed || !self.readers.has_more_than(&reader.conn, READERS_WHEN_FULL);
            reserve(is_admitted.then_some(Category::Connections)?)
        })
    }

    /// The filter of the connection's reader that a subscription to `whole` would repeat or replace.
    pub(crate) fn occupant(&self, conn: &Conn, whole: &str) -> Option<Box<str>> {
        self.readers.occupant(conn, whole)
    }

    /// The number of the connection's bounded reads that are in progress.
    pub(crate) fn bounded_reads(&self, conn: &Conn) -> usize {
        self.readers.bounded_reads(conn)
    }

    /// Ends one subscription of the connection, or all.
    pub(crate) fn detach(&self, conn: &Conn, whole: Option<&str>) {
        if !self.readers.is_empty() {
            self.readers.remove(conn, whole);
        }
    }

    /// The connection has room again.
    #[inline]
    pub(crate) fn resume(&self, conn: &Conn) {
        if !self.readers.is_empty() {
            self.readers.wake(conn);
        }
    }

    /// `apply` has stored a record.
    #[inline]
    pub(crate) fn appended(&self, record: &Arc<Record>) {
        self.readers.appended(record);
    }

    pub(crate) fn removed(&self, feed: FeedId) {
        self.readers.of_stream(feed).iter().for_each(|reader| reader.wake.notify_one());
    }
}

/// Refuses a reader that could never get a message, or would silently skip some.
pub(crate) fn check_reading(
    stream: &Stream,
    start: Start,
    filter: Option<&str>,
    date_ms: u64,
) -> Result<(), SinkError> {
    let (own, next) = (&stream.config.filters, stream.tail.messages);
    match (start, filter) {
        (Start::Offset(offset), _) if offset > next => Err(SinkError::BeyondEnd { offset, next }),
        (Start::Time(ms), _) if ms > date_ms + CLOCK_SKEW_MS => Err(SyntaxError::Future.into()),
        (_, Some(filter)) if !own.iter().any(|own| filters_overlap(own, filter)) => Err(SinkError::Disjoint(
            filter.to_owned(),
            own.first().map(ToString::to_string).unwrap_or_default(),
        )),
        _ => Ok(()),
    }
}

/// The beginning of the reader's stream, once that exists. The server may have made the subscription, or the stream was
/// removed while the session was offline. A bounded read gets its own start. `None`: the reader was stopped.
async fn declared(streams: &Streams, reader: &Reader) -> Option<Place> {
    let bounded = StreamFilter::parse(&reader.whole)?.ok().filter(|parsed| parsed.end.is_set());
    if bounded.is_some() && !reader.conn.is_persistent() {
        // Its SUBSCRIBE has not passed through the log, and its `end` must not come early on a node that lags.
        let mut confirmed = Box::pin(streams.node.confirm_current());
        while !reader.mailbox.lock().is_stopped {
            tokio::select! {
                biased;
                () = &mut confirmed => break,
                () = reader.wake.notified() => {}
            }
        }
    }
    let mut changes = streams.node.changes();
    while !reader.mailbox.lock().is_stopped {
        let date_ms = streams.node.date_ms();
        if let Some(stream) = streams.node.state().streams().get(&reader.stream) {
            return Some(match &bounded {
                Some(parsed) => stream.place_of(parsed, Start::Earliest, date_ms),
                None => stream.place(Start::Earliest, 0),
            });
        }
        tokio::select! {
            biased;
            () = reader.wake.notified() => {}
            changed = changes.changed() => changed.ok()?,
        }
    }
    None
}
