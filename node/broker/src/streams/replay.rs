//! The task of one reader: finds its start, replays the store, and then follows its inbox.
//!
//! A reader listens and empties its inbox *before* it looks at the tail. So once it has read up to that tail, the inbox has
//! every later record that matches, and replay runs into live delivery without a gap. Offsets rule out duplicates.
//!
//! A bounded read looks up its end first, and never listens. Notices take the same path as messages, which orders them.

mod commit;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use accounting::{Category, Class, Lane, MemoryAccount, Requester, Reservation};
use mqtt::{Message, Publication, QoS, ReasonCode, SubOptions, Version};
use session::{Cause, Delivery, Reason};
use state::{
    Body, DropReason, End, Filled, Holes, Place, ReadSpan, Record, Seek, Size, Start, StreamCommand,
    reader_topic,
};
use tokio::sync::futures::Notified;
use util::env;

use super::fan_out::delivery;
use super::notice::Notice;
use super::reader_acl::ReaderAcl;
use super::readers::Reader;
use super::scan::{Page, READ_BYTES, Scanner, Search};
use super::{Streams, declared};
use crate::backlog::properties::stream_properties;
use crate::backlog::reads::RECORD_OVERHEAD_BYTES;
use crate::deliver::fanout::ids;

/// What is read at a time for a client that gets its messages from this task.
const PAGE: Size = Size { messages: 2048, bytes: 256 << 10 };
/// A page of this length takes long enough to delay other tasks.
const YIELD_MESSAGES: usize = 64;
/// What a prefetch reads if there is no memory to read ahead.
const PREFETCH_ROOM: Size = Size { messages: 1, ..PAGE };
/// How long the rest of a page is kept for a client that has no room.
const HOLD: Duration = Duration::from_secs(1);
/// Pages are read ahead only while all replays together hold less than this fraction of the buffer budget, and less than
/// the maximum. Otherwise slow clients would tie up the memory that deliveries need.
const READ_AHEAD_DIVISOR: u64 = 8;
const READ_AHEAD_MAX_BYTES: u64 = 32 << 20;
/// A blocked reader tries again after a pause that doubles between these bounds. Nothing wakes it when a record is
/// repaired, or when acknowledgements have passed through the log.
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_secs(1);

enum Step {
    Progress,
    /// It has caught up.
    Idle,
    Blocked,
    /// The ACL denies the whole subscription. It keeps its place, and gets no notices.
    Denied,
    StreamRemoved,
}

/// Whether the client is still to be told that it has caught up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CaughtUp {
    NotOwed,
    /// Once the replay reaches the tail.
    Owed,
    /// Before the next message.
    Due,
}

/// The progress of a bounded read.
#[derive(Default)]
struct Bounded {
    /// `None` until the end has been looked up. `first` is final once the search for the start is.
    span: Option<ReadSpan>,
    /// The search for a matching message before the span.
    older: Option<Search>,
    is_finished: bool,
}

pub(super) struct Replay {
    streams: Arc<Streams>,
    reader: Arc<Reader>,
    scanner: Scanner,
    acl: ReaderAcl,
    /// The next offset to read.
    offset: u64,
    /// [`Stream::trimmed_to`](state::Stream::trimmed_to), as of this step.
    trimmed_to: u64,
    search: Option<Search>,
    /// The place of a persistent session, as the state has it. `offset` is ahead if nothing has matched since.
    committed: Option<Place>,
    is_live: bool,
    /// False once the fan-out is known to skip it.
    may_be_listening: bool,
    /// Whether the last read has passed over messages that are not for this reader.
    is_sparse: bool,
    /// Until then, retention only moves the start.
    has_begun: bool,
    /// Whether a page may be read although the client has no room. The first read then overlaps the wait for SUBACK.
    may_prefetch: bool,
    caught_up: CaughtUp,
    bounded: Bounded,
}

impl Replay {
    /// Serves the reader until it is stopped. `place`: where a clean session begins.
    pub(super) async fn run(
        streams: Arc<Streams>,
        reader: Arc<Reader>,
        place: Option<Place>,
        is_resumed: bool,
    ) {
        let place = match place {
            Some(place) => place,
            None => match declared(&streams, &reader).await {
                Some(place) => place,
                None => return,
            },
        };
        let scanner = streams.scanner(place.feed, reader.filter.clone());
        streams.readers.join(place.feed, &reader);
        let (search, committed) = (None, None);
        let caught_up = if reader.is_tailing() { CaughtUp::Owed } else { CaughtUp::NotOwed };
        let mut this = Self {
            acl: ReaderAcl::new(&streams),
            may_prefetch: !reader.conn.is_persistent(),
            streams,
            reader,
            scanner,
            offset: 0,
            trimmed_to: 0,
            search,
            committed,
            is_live: false,
            may_be_listening: false,
            is_sparse: false,
            has_begun: is_resumed,
            caught_up,
            bounded: Bounded::default(),
        };
        this.move_to(place);
        this.serve().await;
        this.streams.readers.leave(place.feed, &this.reader);
        if this.reader.is_tailing() && this.reader.conn.is_closing() {
            Box::pin(this.last_checkpoint()).await;
        }
    }

    fn move_to(&mut self, Place { offset, seek, .. }: Place) {
        (self.offset, self.is_live) = (offset, false);
        (self.search, self.bounded) = match seek {
            Some(Seek::Done(span)) => (None, Bounded { span: Some(span), ..Bounded::default() }),
            _ => (seek.map(|seek| Search::before(offset, seek)), Bounded::default()),
        };
        if self.caught_up == CaughtUp::Due {
            self.caught_up = CaughtUp::Owed;
        }
        self.reader.mailbox.lock().behind_at = Some(offset);
    }

    async fn serve(&mut self) {
        let (mut pause, throttle) = (PAUSE_MIN, self.reader.throttle.clone());
        loop {
            // The semaphore is never closed.
            let permit = if self.is_live { None } else { throttle.replays.acquire().await.ok() };
            if self.reader.mailbox.lock().is_stopped {
                return;
            }
            // Created before the step, so that it sees a notification during it.
            let has_room = throttle.has_room.notified();
            let step = self.step().await;
            {
                let mut mailbox = self.reader.mailbox.lock();
                mailbox.behind_at = (!self.is_live).then_some(self.offset);
                mailbox.release_taken();
            }
            match step {
                Step::Progress => {
                    pause = PAUSE_MIN;
                    tokio::task::coop::consume_budget().await;
                }
                Step::Idle => {
                    // Or each idle reader would keep an old version of the tombstones alive.
                    self.scanner.holes = Holes::default();
                    // A persistent session has to commit its place before each delivery.
                    if self.is_live && !self.reader.conn.is_persistent() {
                        *self.reader.parked.lock() = self.acl.park(self.offset);
                    }
                    self.reader.wake.notified().await;
                    self.offset =
                        self.reader.parked.lock().take().map_or(self.offset, |parked| parked.offset);
                }
                Step::Blocked => {
                    let is_woken = wait(&self.reader, has_room, pause).await;
                    pause = if is_woken { PAUSE_MIN } else { (2 * pause).min(PAUSE_MAX) };
                }
                Step::Denied => {
                    drop(permit);
                    self.scanner.holes = Holes::default();
                    Box::pin(self.acl.wait(&self.reader)).await;
                }
                // Otherwise the client would wait for ever.
                Step::StreamRemoved => {
                    let why = Reason::new(ReasonCode::AdministrativeAction, "the stream was removed");
                    return self.reader.conn.close(Cause::Server, why);
                }
            }
        }
    }

    async fn step(&mut self) -> Step {
        self.follow_state();
        let (inbox, options, wants_checkpoint) = {
            let mut mailbox = self.reader.mailbox.lock();
            if std::mem::take(&mut mailbox.is_repeated) && self.reader.is_tailing() {
                self.caught_up = CaughtUp::Owed;
            }
            (mailbox.take_inbox(), mailbox.options, std::mem::take(&mut mailbox.wants_checkpoint))
        };
        let Some(offsets) = self.offsets() else { return Step::StreamRemoved };
        // After the inbox and the tail were read, so the decision is no older than any message.
        if !self.acl.refresh(&self.streams, &self.reader, options.qos) {
            self.streams.readers.stop_listening(self.scanner.feed, &self.reader);
            (self.is_live, self.may_be_listening) = (false, false);
            return Step::Denied;
        }
        if self.is_live {
            self.is_live = !inbox.has_overflowed;
            let step = self.follow(inbox.records, options).await;
            if !self.is_live {
                return step;
            }
            self.offset = self.offset.max(inbox.complete_to);
            if wants_checkpoint {
                Box::pin(self.checkpoint()).await;
            }
            // Only a replay compares the offset with the tail.
            self.is_live = self.caught_up == CaughtUp::NotOwed;
            return if self.is_live { step } else { Step::Progress };
        }
        drop(inbox);
        self.reader.mailbox.lock().release_taken();
        if self.caught_up == CaughtUp::Due {
            return Box::pin(self.notify(Notice::CaughtUp { next_offset: self.offset }, options)).await;
        }
        if self.reader.end.is_set() && self.bounded.span.is_none() {
            return Box::pin(self.find_end(offsets, options)).await;
        }
        if let Some(search) = self.search {
            return Box::pin(self.seek(search, offsets.start, options)).await;
        }
        let end = self.bounded.span.map_or(offsets.end, |span| span.end);
        // The offsets between the two were erased, which overtakes nobody.
        let (trimmed_to, head) = (self.trimmed_to.min(end), offsets.start.min(end));
        if self.offset < trimmed_to && self.is_told_of_gaps() {
            return Box::pin(
                self.notify(Notice::Overtaken { from: self.offset, next_offset: trimmed_to }, options),
            )
            .await;
        }
        self.skip_to(trimmed_to);
        self.offset = self.offset.max(head);
        if let Some(span) = self.bounded.span.filter(|_| self.offset >= end) {
            return Box::pin(self.finish(span, offsets.start, options)).await;
        }
        let step = if self.offset >= end {
            Step::Progress
        } else if let Some(room) = self.room(options.qos).or(self.may_prefetch.then_some(PREFETCH_ROOM)) {
            self.may_prefetch = false;
            // Not a buffer: readers that wait for one must not use up its budget.
            let mut memory = self.streams.node.memory.reservation(Category::Connections, &self.reader.owner);
            // Boxed, because an idle reader's task is as large as its largest state.
            let page = Box::pin(self.replay_page(end, room, options));
            memory.resize(size_of_val(&*page) as u64);
            page.await
        } else {
            Step::Blocked
        };
        // Compared with the tail from before the read: a busy stream grows during every read.
        let is_at_tail = self.offset >= end && self.bounded.span.is_none();
        if is_at_tail && self.caught_up == CaughtUp::Owed {
            (self.caught_up, self.has_begun) = (CaughtUp::Due, true);
        } else if is_at_tail {
            // If it starts listening only now, the next step looks at the tail again.
            self.is_live = self.streams.readers.listen(self.scanner.feed, &self.reader);
            (self.may_be_listening, self.has_begun) = (true, true);
        } else if std::mem::take(&mut self.may_be_listening) {
            self.streams.readers.stop_listening(self.scanner.feed, &self.reader);
        }
        step
    }

    async fn replay_page(&mut self, end: u64, room: Size, options: SubOptions) -> Step {
        let (start, account) = (self.offset, self.streams.node.memory.clone());
        let is_queued = self.is_queued(options.qos);
        let most = if is_queued { room } else { PAGE };
        let max_bytes = most.bytes + most.messages.min(end - start) * RECORD_OVERHEAD_BYTES;
        let read = move |scanner: &Scanner, memory: &mut Reservation| {
            // Reading only what the window takes would cost a lookup for each acknowledgement.
            let may_hold = !is_queued && may_read_ahead(&account);
            let page = scanner.page(start..end, if may_hold { PAGE } else { room })?;
            memory.resize(page.footprint_bytes());
            Ok((page, may_hold))
        };
        let lane = self.scanner.page_lane(self.is_sparse);
        let Some(((page, may_hold), _memory)) = self.read(start, options, lane, max_bytes, read).await else {
            return Step::Blocked;
        };
        self.is_sparse = page.is_sparse(start);
        if page.records.len() >= YIELD_MESSAGES {
            // Raft shares this runtime, and a round trip passes through a dozen tasks. Yielding lets them all run first,
            // instead of each queuing behind the pages of a crowd.
            tokio::task::yield_now().await;
        }
        self.deliver(page, options, may_hold).await
    }

    /// The stream's current offsets. Also updates the scanner.
    fn offsets(&mut self) -> Option<Range<u64>> {
        let state = self.streams.node.state();
        let stream = state.streams().get(&self.reader.stream)?;
        self.scanner.follow(stream);
        self.trimmed_to = stream.trimmed_to();
        (stream.feed == self.scanner.feed).then(|| stream.offsets())
    }

    /// Adopts a persistent session's place, if it is not the one that this task has committed.
    fn follow_state(&mut self) {
        let Reader { conn, whole, .. } = &*self.reader;
        if !conn.is_persistent() {
            return;
        }
        let place = self.streams.node.state().places().get(conn.client(), whole);
        if std::mem::replace(&mut self.committed, place) != place
            && let Some(place) = place.filter(|place| place.feed == self.scanner.feed)
        {
            self.move_to(place);
        }
    }

    /// Accounts for what retention has removed before the reader got it. With a filter or an ACL, it is unknown whether
    /// any of that was meant for it.
    fn skip_to(&mut self, head: u64) {
        let (Reader { conn, filter, .. }, node) = (&*self.reader, &self.streams.node);
        if head > self.offset && self.has_begun && filter.is_none() && self.is_unrestricted() {
            let missed = node.state().cluster().archive().count_used(self.scanner.feed, self.offset..head);
            if missed > 0 {
                node.drops.local(conn.client(), DropReason::SlowSubscriber, missed as usize, None);
            }
        }
        self.offset = self.offset.max(head);
    }

    /// Whether the reader gets `overtaken`. Retention silently moves a start that only means "the oldest of these".
    fn is_told_of_gaps(&self) -> bool {
        let is_exact = matches!(self.reader.start, None | Some(Start::Offset(_) | Start::Latest));
        self.reader.prefix.is_some() && (self.has_begun || is_exact)
    }

    /// Runs one step of a search. It is complete once its `end` is at most `head`.
    async fn advance(&mut self, search: Search, head: u64, options: SubOptions) -> Option<Search> {
        let lane = self.scanner.search_lane(search, self.is_sparse);
        let searched =
            self.read(head, options, lane, READ_BYTES, move |scanner, _| scanner.search(search, head));
        let (search, _) = searched.await?;
        self.is_sparse |= search.end > head;
        Some(search)
    }

    async fn seek(&mut self, search: Search, head: u64, options: SubOptions) -> Step {
        let Some(search) = self.advance(search, head, options).await else { return Step::Blocked };
        self.search = (search.end > head).then_some(search);
        self.offset = search.found;
        if let Some(span) = &mut self.bounded.span {
            span.first = search.found;
            // A `last:N` that falls short has seen that there is nothing older.
            self.bounded.older = matches!(search.seek, Seek::Last(1..)).then_some(search);
        }
        Step::Progress
    }

    /// Fixes the end of a bounded read: its bound, or the tail if that comes first.
    async fn find_end(&mut self, offsets: Range<u64>, options: SubOptions) -> Step {
        let End { before, until_ms } = self.reader.end;
        let mut end = self.search.map_or(offsets.end, |search| search.end).min(before.unwrap_or(u64::MAX));
        if let Some(ms) = until_ms {
            let search = self.advance(Search::before(end, Seek::Time(ms)), offsets.start, options).await;
            let Some(search) = search else { return Step::Blocked };
            end = search.found;
        }
        self.offset = self.offset.min(end);
        self.search = self.search.map(|search| Search::before(end, search.seek));
        self.bounded.span = Some(ReadSpan { first: self.offset, end });
        Step::Progress
    }

    /// Finds out whether there is an older page, and then ends the read.
    async fn finish(&mut self, span: ReadSpan, head: u64, options: SubOptions) -> Step {
        if self.bounded.is_finished {
            // Not the end of the task: a repeated SUBSCRIBE may give it a new place before it is stopped.
            return Step::Idle;
        }
        let older = self.bounded.older.unwrap_or(Search::before(span.first, Seek::Last(1)));
        if older.end <= head {
            let has_older = (head..span.first).contains(&older.found);
            return self.notify(Notice::End { span, has_older }, options).await;
        }
        let Some(older) = self.advance(older, head, options).await else { return Step::Blocked };
        self.bounded.older = Some(older);
        Step::Progress
    }

    async fn follow(&mut self, records: Vec<Arc<Record>>, options: SubOptions) -> Step {
        let placed = records.into_iter().filter_map(|r| Some((r.target(self.scanner.feed)?.at.messages, r)));
        let mut records: Vec<_> = placed.filter(|(offset, _)| *offset >= self.offset).collect();
        let (Some(&(first, _)), Some(&(last, _))) = (records.first(), records.last()) else {
            return if self.is_live { Step::Idle } else { Step::Progress };
        };
        // Nothing before it has matched.
        self.offset = first;
        if options.no_local || !self.is_unrestricted() {
            let scanner = self.scanner(options);
            records.retain(|(_, record)| scanner.selects(record));
        }
        let (page, throttle) = (Page { records, next: last + 1 }, self.reader.throttle.clone());
        // Waiting out a burst is much cheaper than reading its records from the store again.
        let hold =
            self.reserve_hold(&page).and_then(|memory| Some((memory, throttle.replays.try_acquire().ok()?)));
        let fits = |room: Size| !self.is_queued(options.qos) || page.records.len() as u64 <= room.messages;
        let step = match hold.is_some() || self.room(options.qos).is_some_and(fits) {
            true => self.deliver(page, options, hold.is_some()).await,
            false => Step::Blocked,
        };
        self.is_live &= self.offset > last;
        step
    }

    /// Charges live records in full, as a page that was read ahead: the other inboxes release their shares meanwhile.
    fn reserve_hold(&self, page: &Page) -> Option<Reservation> {
        let (Reader { conn, owner, .. }, account) = (&*self.reader, &self.streams.node.memory);
        let may_hold = !conn.is_persistent() && may_read_ahead(account);
        let mut memory = may_hold.then(|| account.reservation(Category::Replays, owner))?;
        memory.try_grow(page.footprint_bytes()).is_ok().then_some(memory)
    }

    fn is_unrestricted(&self) -> bool {
        self.streams.acl.read_access(&self.reader.conn).is_unrestricted()
    }

    /// A scanner that applies the ACL to each message's own topic, and No Local.
    fn scanner(&self, SubOptions { no_local, .. }: SubOptions) -> Scanner {
        let mut scanner = self.scanner.clone();
        if !self.is_unrestricted() {
            let (acl, conn, grant) =
                (self.streams.acl.clone(), self.reader.conn.clone(), self.acl.grant.clone());
            scanner.permits = Some(Arc::new(move |topic: &str| {
                grant.as_ref().is_some_and(|grant| acl.read_access(&conn).permits_record(grant, topic))
            }));
        }
        if no_local {
            let conn = self.reader.conn.clone();
            scanner.accepts =
                Some(Arc::new(move |record: &Record| *record.message.publisher() != *conn.client()));
        }
        scanner
    }

    /// Runs a read of the offsets from `from` on. `None`: it has failed, or the reader was stopped while it waited.
    async fn read<T: Send + 'static>(
        &self,
        from: u64,
        options: SubOptions,
        lane: Lane,
        max_bytes: u64,
        read: impl FnOnce(&Scanner, &mut Reservation) -> io::Result<T> + Send + 'static,
    ) -> Option<(T, Reservation)> {
        let (scanner, reader) = (Scanner { lane, ..self.scanner(options) }, self.reader.clone());
        let read = move |scanner: &Scanner, memory: &mut Reservation| {
            let is_stopped = reader.mailbox.lock().is_stopped;
            (!is_stopped).then(|| read(scanner, memory)).transpose()
        };
        let Reader { stream, owner, conn, .. } = &*self.reader;
        let requester = Requester::client(owner.clone(), conn.client().into());
        let (output, memory) =
            self.streams.scan(stream, requester, from, scanner, max_bytes, read).await.ok()?;
        Some((output?, memory))
    }

    /// Whether messages reach the client through its replicated queue.
    fn is_queued(&self, qos: QoS) -> bool {
        self.reader.conn.is_persistent() && qos != QoS::AtMostOnce
    }

    fn room(&self, qos: QoS) -> Option<Size> {
        let (node, conn) = (&self.streams.node, &self.reader.conn);
        // Nothing is read that could not be sent.
        node.fence()?;
        if self.is_queued(qos) {
            // The queue has its own flow control, but must wait for SUBACK too.
            let is_open = conn.paced().room_or_wait(QoS::AtMostOnce) > 0;
            return node.state().stream_room(conn.client(), node.me).filter(|_| is_open);
        }
        let room = conn.paced().room_or_wait(qos);
        (room > 0).then(|| Size { messages: PAGE.messages.min(room.into()), ..PAGE })
    }

    /// Moves `offset` past what the client has got.
    async fn deliver(&mut self, page: Page, options: SubOptions, may_hold: bool) -> Step {
        let id = self.reader.mailbox.lock().id;
        if self.reader.conn.is_persistent()
            && !page.records.is_empty()
            && !self.commit(self.entries(&page, options, id), page.next, StreamCommand::Read).await
        {
            return Step::Blocked;
        }
        let sent = match self.is_queued(options.qos) {
            true => page.records.len(),
            false => self.send(&page, options, id, may_hold).await,
        };
        self.offset = page.records.get(sent).map_or(page.next, |(offset, _)| *offset);
        self.has_begun |= sent > 0 || page.records.is_empty();
        Step::Progress
    }

    /// Sends or queues a notice, and moves on to its offset.
    async fn notify(&mut self, notice: Notice, options: SubOptions) -> Step {
        let (reader, qos) = (self.reader.clone(), options.qos);
        if self.room(qos).is_none() {
            return Step::Blocked;
        }
        let (id, is_last) = (reader.mailbox.lock().id, matches!(notice, Notice::End { .. }));
        let message =
            Arc::new(notice.message(reader.prefix.as_deref().unwrap_or_default(), &reader.whole, qos));
        // The subscription ends before its last notice is sent, so the client can repeat it at once.
        if reader.conn.is_persistent() {
            let entry = self.is_queued(qos).then(|| Filled {
                offset: 0,
                received_ms: self.streams.node.clock.now_ms(),
                qos,
                retain: false,
                ids: ids(&id).to_vec(),
                body: Body::Inline(message.clone()),
            });
            let command = if is_last { StreamCommand::Finish } else { StreamCommand::Read };
            if !self.commit(entry.into_iter().collect(), notice.next_offset(), command).await {
                return Step::Blocked;
            }
        } else if is_last {
            self.streams.readers.finish(&reader);
        }
        if !self.is_queued(qos) {
            self.send_notice(&message, id).await;
        }
        match notice {
            Notice::CaughtUp { .. } => self.caught_up = CaughtUp::NotOwed,
            Notice::End { .. } => (self.committed, self.bounded.is_finished) = (None, true),
            Notice::Overtaken { next_offset, .. } => {
                self.skip_to(next_offset);
                if reader.is_tailing() {
                    self.caught_up = CaughtUp::Owed;
                }
            }
        }
        Step::Progress
    }

    /// Another subscription may have taken the room since it was checked, and the notice cannot be read again later.
    async fn send_notice(&self, message: &Message, id: u32) {
        let (conn, publication, mut pause) = (&self.reader.conn, &message.borrow(), PAUSE_MIN);
        let delivery = || Delivery {
            publication,
            qos: message.qos,
            retain: false,
            subscription_ids: ids(&id),
            share: None,
        };
        while self.send_fenced(std::iter::once(delivery())).unwrap_or(0) == 0 && !conn.is_closing() {
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// Returns how many deliveries the client has taken. `None`: this node may have missed an erasure.
    fn send_fenced<'m>(&self, deliveries: impl Iterator<Item = Delivery<'m>>) -> Option<usize> {
        let node = &self.streams.node;
        Some(self.reader.conn.paced().send(&node.fence()?, deliveries, node.clock.now_ms()))
    }

    /// Returns how many of the page's messages the client has taken.
    async fn send(&self, page: &Page, options: SubOptions, id: u32, may_hold: bool) -> usize {
        let Reader { conn, mailbox, throttle, prefix, stream, .. } = &*self.reader;
        if mailbox.lock().is_stopped {
            return 0;
        }
        let topic = |(offset, record): &(u64, Arc<Record>)| {
            Some(reader_topic(prefix.as_deref()?, *offset, record.message.topic()))
        };
        let topics: Vec<String> = page.records.iter().map_while(topic).collect();
        let of_v5 = page.records.iter().filter(|_| conn.version() == Version::V5);
        let properties: Vec<Vec<u8>> =
            of_v5.map(|(offset, record)| stream_properties(record, *offset)).collect();
        let publications: Vec<Publication<'_>> = (page.records.iter().enumerate())
            .map(|(index, (_, record))| {
                let properties = properties.get(index).map_or(&[][..], Vec::as_slice);
                let topic = topics.get(index).map_or(record.message.topic(), String::as_str);
                Publication { topic, properties, ..record.message.borrow() }
            })
            .collect();
        let (mut sent, mut end, mut version) = (0, publications.len(), 0);
        // Only progress extends the hold. Checkpoint requests wake a live reader every second.
        let mut progressed_at = env::now();
        loop {
            // The page may be older than an erasure. The next step reads the rest from the store again.
            let unsent = &page.records[sent..end];
            end = sent + self.streams.count_sendable(stream, self.scanner.feed, unsent, &mut version);
            let deliveries =
                publications[sent..end].iter().map(|publication| delivery(publication, options, &id));
            let Some(taken) = self.send_fenced(deliveries) else { return sent };
            sent += taken;
            if !may_hold || sent == end {
                return sent;
            }
            progressed_at = if taken > 0 { env::now() } else { progressed_at };
            let left = HOLD.saturating_sub(env::now() - progressed_at);
            let notified = throttle.has_room.notified();
            let has_room =
                conn.paced().room_or_wait(options.qos) > 0 || wait(&self.reader, notified, left).await;
            if !has_room || mailbox.lock().has_changed() || self.acl.is_stale() {
                return sent;
            }
        }
    }
}

/// Waits until the client has room or the reader is woken. Returns false after `timeout`.
async fn wait(reader: &Reader, has_room: Notified<'_>, timeout: Duration) -> bool {
    tokio::select! {
        biased;
        () = has_room => true,
        () = reader.wake.notified() => true,
        () = tokio::time::sleep(timeout) => false,
    }
}

fn may_read_ahead(account: &MemoryAccount) -> bool {
    let usage = account.usage();
    usage.of(Category::Replays) < READ_AHEAD_MAX_BYTES.min(usage.budget(Class::Buffer) / READ_AHEAD_DIVISOR)
}
