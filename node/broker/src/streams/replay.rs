//! The task of one reader: finds its start, replays the store, and then follows its inbox.
//!
//! A reader empties its inbox *before* it looks at the tail. So once it has read up to that tail, the inbox has every later
//! record that matches, and replay runs into live delivery without a gap. Offsets rule out duplicates.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use auth::Ask;
use mqtt::{Publication, QoS, ReasonCode, SubOptions, Version};
use session::{Cause, Delivery, Reason};
use state::{
    Address, Body, Command, DropReason, Filled, Holes, Outcome, Place, Record, Size, Start, StreamCommand,
    StreamPage,
};

use super::Streams;
use super::readers::Reader;
use super::scan::{Page, Scanner, Search};
use crate::access::subscription_acl::SubscriptionAcl;
use crate::backlog::properties::stream_properties;
use crate::deliver::fanout::ids;

/// What is read at a time for a client that gets its messages from this task.
const PAGE: Size = Size { messages: 2048, bytes: 256 << 10 };
/// How long the rest of a page is kept for a client that has no room.
const HOLD: Duration = Duration::from_secs(1);
/// A blocked reader tries again after a pause that doubles between these bounds. Nothing wakes it when a record is
/// repaired, or when acknowledgements have passed through the log.
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_secs(1);

enum Step {
    Progress,
    /// It has caught up.
    Idle,
    Blocked,
    StreamRemoved,
}

pub(super) struct Replay {
    streams: Arc<Streams>,
    reader: Arc<Reader>,
    scanner: Scanner,
    /// The next offset to read.
    offset: u64,
    search: Option<Search>,
    /// The place of a persistent session, as the state has it. `offset` is ahead if nothing has matched since.
    committed: Option<Place>,
    is_live: bool,
    /// Until then, retention only moves the start.
    has_begun: bool,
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
        let (store, filter) = (streams.backlogs.store().clone(), reader.filter.clone());
        let scanner = Scanner { store, feed: place.feed, filter, holes: Holes::default() };
        streams.readers.listen(place.feed, &reader);
        let (search, committed) = (None, None);
        let mut this = Self {
            streams,
            reader,
            scanner,
            offset: 0,
            search,
            committed,
            is_live: false,
            has_begun: is_resumed,
        };
        this.move_to(place);
        this.serve().await;
        this.streams.readers.stop_listening(place.feed, &this.reader);
    }

    fn move_to(&mut self, Place { offset, seek, .. }: Place) {
        (self.offset, self.is_live) = (offset, false);
        self.search = seek.map(|seek| Search { seek, end: offset, found: offset });
    }

    async fn serve(&mut self) {
        let mut pause = PAUSE_MIN;
        while !self.reader.mailbox.lock().is_stopped {
            let step = self.step().await;
            self.reader.mailbox.lock().behind_at = (!self.is_live).then_some(self.offset);
            match step {
                Step::Progress => {
                    pause = PAUSE_MIN;
                    tokio::task::coop::consume_budget().await;
                }
                Step::Idle => self.reader.wake.notified().await,
                Step::Blocked => {
                    let is_woken = tokio::time::timeout(pause, self.reader.wake.notified()).await.is_ok();
                    pause = if is_woken { PAUSE_MIN } else { (2 * pause).min(PAUSE_MAX) };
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
        let (inbox, options) = {
            let mut mailbox = self.reader.mailbox.lock();
            (std::mem::take(&mut mailbox.inbox), mailbox.options)
        };
        let Some(offsets) = self.offsets() else { return Step::StreamRemoved };
        if self.is_live {
            self.is_live = !inbox.has_overflowed;
            return self.follow(inbox.records, options).await;
        }
        if let Some(search) = self.search {
            return self.seek(search, offsets.start, options).await;
        }
        self.skip_to(offsets.start);
        if self.offset >= offsets.end {
            (self.is_live, self.has_begun) = (true, true);
            return Step::Progress;
        }
        let Some(room) = self.room(options.qos) else { return Step::Blocked };
        // Reading only what the window takes would cost a lookup for each acknowledgement.
        let permit = self.streams.held_pages.clone().try_acquire_owned().ok();
        let permit = permit.filter(|_| !self.is_queued(options.qos));
        let (max, offsets) = (if permit.is_some() { PAGE } else { room }, self.offset..offsets.end);
        match self
            .read(offsets.start, options, move |scanner, accept| scanner.page(offsets, max, accept))
            .await
        {
            Some(page) => self.deliver(page, options, permit.is_some()).await,
            None => Step::Blocked,
        }
    }

    /// The stream's current offsets. Also updates the scanner's holes.
    fn offsets(&mut self) -> Option<Range<u64>> {
        let state = self.streams.node.state();
        let stream = state.streams().get(&self.reader.stream)?;
        self.scanner.holes = stream.holes.clone();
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
        let (Reader { conn, filter, .. }, missed) = (&*self.reader, head.saturating_sub(self.offset));
        if missed > 0 && self.has_begun && filter.is_none() && self.is_unrestricted() {
            self.streams.node.drops.local(conn.client(), DropReason::SlowSubscriber, missed as usize, None);
        }
        self.offset = self.offset.max(head);
    }

    async fn seek(&mut self, search: Search, head: u64, options: SubOptions) -> Step {
        let searched = self.read(head, options, move |scanner, accept| scanner.search(search, head, accept));
        let Some(search) = searched.await else { return Step::Blocked };
        self.search = (search.end > head).then_some(search);
        self.offset = search.found;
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
        if let Some(accept) = self.acceptor(options) {
            records.retain(|(_, record)| accept(record));
        }
        let has_room = self
            .room(options.qos)
            .is_some_and(|room| !self.is_queued(options.qos) || records.len() as u64 <= room.messages);
        let step = match has_room {
            true => self.deliver(Page { records, next: last + 1 }, options, false).await,
            false => Step::Blocked,
        };
        self.is_live &= self.offset > last;
        step
    }

    fn is_unrestricted(&self) -> bool {
        SubscriptionAcl::new(&self.streams.acl, &self.reader.conn).is_unrestricted()
    }

    /// Applies the ACL to each message's own topic, and No Local. `None`: every message passes.
    fn acceptor(&self, options: SubOptions) -> Option<impl Fn(&Record) -> bool + Send + use<>> {
        let (acl, conn) = (self.streams.acl.clone(), self.reader.conn.clone());
        (options.no_local || !self.is_unrestricted()).then_some(move |record: &Record| {
            !(options.no_local && *record.message.publisher == *conn.client())
                && acl.permits(&conn, Ask::Subscribe { filter: &record.message.topic, qos: options.qos })
        })
    }

    /// Runs a read of the offsets from `from` on.
    async fn read<T: Send + 'static>(
        &self,
        from: u64,
        options: SubOptions,
        read: impl FnOnce(&Scanner, Option<super::scan::Accept<'_>>) -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let (scanner, accept) = (self.scanner.clone(), self.acceptor(options));
        let read = move || read(&scanner, accept.as_ref().map(|accept| accept as super::scan::Accept<'_>));
        self.streams.scan(&self.reader.stream, from, read).await.ok()
    }

    /// Whether messages reach the client through its replicated queue.
    fn is_queued(&self, qos: QoS) -> bool {
        self.reader.conn.is_persistent() && qos != QoS::AtMostOnce
    }

    fn room(&self, qos: QoS) -> Option<Size> {
        let (node, conn) = (&self.streams.node, &self.reader.conn);
        if conn.is_persistent() && !node.may_acknowledge() {
            return None;
        }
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
            && !self.commit(&page, options, id).await
        {
            return Step::Blocked;
        }
        let sent = match self.is_queued(options.qos) {
            true => page.records.len(),
            false => self.send(&page, options, id, may_hold).await,
        };
        self.offset = page.records.get(sent).map_or(page.next, |(offset, _)| *offset);
        self.has_begun = true;
        Step::Progress
    }

    /// Moves a persistent session's place past the page, whose messages join its queue at QoS 1 and 2.
    async fn commit(&mut self, page: &Page, options: SubOptions, id: u32) -> bool {
        let Some((client, incarnation)) = self.reader.conn.claim() else { return false };
        let feed = self.scanner.feed;
        let entry = |(position, record): &(u64, Arc<Record>)| Filled {
            offset: record.offset,
            received_ms: record.received_ms,
            qos: options.qos,
            retain: record.message.retain && options.retain_as_published,
            ids: ids(&id).to_vec(),
            body: Body::Stored {
                address: Address { feed, position: *position },
                size_bytes: record.message.size_bytes() as u32,
                expires_at_ms: record.message.expires_at_ms,
            },
        };
        let entries = page.records.iter().filter(|_| self.is_queued(options.qos)).map(entry).collect();
        let (client, filter) = (client.clone(), self.reader.whole.clone());
        let to = Place { feed, offset: page.next, seek: None };
        let read = StreamPage { client, incarnation, filter, from: self.committed, to, entries };
        let applied =
            self.streams.node.log.propose_and_wait(Command::Stream(StreamCommand::Read(Box::new(read))));
        let is_committed = applied.await.is_ok_and(|applied| applied.outcome == Outcome::Ok);
        if is_committed {
            self.committed = Some(to);
        }
        is_committed
    }

    /// Returns how many of the page's messages the client has taken.
    async fn send(&self, page: &Page, options: SubOptions, id: u32, may_hold: bool) -> usize {
        let Reader { conn, mailbox, wake, .. } = &*self.reader;
        let of_v5 = page.records.iter().filter(|_| conn.version() == Version::V5);
        let properties: Vec<Vec<u8>> =
            of_v5.map(|(offset, record)| stream_properties(record, *offset)).collect();
        let publications: Vec<Publication<'_>> = (page.records.iter().enumerate())
            .map(|(index, (_, record))| {
                let properties = properties.get(index).map_or(&[][..], Vec::as_slice);
                Publication { properties, ..record.message.borrow() }
            })
            .collect();
        let mut sent = 0;
        loop {
            let deliveries = publications[sent..].iter().map(|publication| Delivery {
                publication,
                // Not the lower of both: messages at QoS 0 would overtake the others, and could be lost.
                qos: options.qos,
                retain: publication.retain && options.retain_as_published,
                subscription_ids: ids(&id),
                share: None,
            });
            sent += conn.paced().send(deliveries, self.streams.node.clock.now_ms());
            if sent == publications.len() || !may_hold {
                return sent;
            }
            let has_room = conn.paced().room_or_wait(options.qos) > 0
                || tokio::time::timeout(HOLD, wake.notified()).await.is_ok();
            if !has_room || mailbox.lock().is_stopped {
                return sent;
            }
        }
    }
}

/// The beginning of the reader's stream, once that exists. The server may have made the subscription, or the stream was
/// removed while the session was offline. `None`: the reader was stopped.
async fn declared(streams: &Streams, reader: &Reader) -> Option<Place> {
    let mut changes = streams.node.changes();
    while !reader.mailbox.lock().is_stopped {
        if let Some(stream) = streams.node.state().streams().get(&reader.stream) {
            return Some(stream.place(Start::Earliest, 0));
        }
        tokio::select! {
            biased;
            () = reader.wake.notified() => {}
            changed = changes.changed() => changed.ok()?,
        }
    }
    None
}
