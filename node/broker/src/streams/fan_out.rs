//! Hands new records to the readers that have caught up.
//!
//! The task of an idle reader with a clean session *parks*: it lends its position to the fan-out, which then delivers like
//! a plain publish, with shared encodings and batched writes. A record that cannot be sent at once goes to the reader's
//! inbox and wakes the task. Later records follow it there until the task parks again, which preserves their order.

use std::sync::Arc;

use mqtt::{Publication, SubOptions, Version};
use session::{Copies, Delivery, Fence};
use state::{Record, reader_topic};
use util::batch::{flush_writes, hold_writes};

use super::Streams;
use super::readers::{Listener, Reader};
use crate::access::read::StreamGrant;
use crate::backlog::properties::stream_properties;
use crate::backlog::reads::footprint;
use crate::deliver::fanout::ids;

/// The work after which the fan-out flushes its writes and yields, in direct deliveries.
const BUDGET: usize = 8192;
/// The work of filling an inbox. It includes a part of the woken task's, which must get its turn before the inbox overflows.
const ENQUEUE_COST: usize = 8;
/// Direct deliveries between two checks for erasures and ACL changes.
const CHUNK_LEN: usize = 1024;

/// What a reader's task lends to the fan-out while it is idle.
pub(super) struct Parked {
    /// The next offset to deliver.
    pub offset: u64,
    pub grant: StreamGrant,
    /// The value of [`LocalNode::changes`](crate::node::LocalNode::changes) that `grant` is valid for.
    pub acl_version: u64,
}

#[derive(Default)]
struct Budget {
    spent: usize,
}

impl Budget {
    async fn spend(&mut self, work: usize) {
        self.spent += work;
        if self.spent >= BUDGET {
            self.spent = 0;
            flush_writes();
            tokio::task::yield_now().await;
        }
    }
}

impl Streams {
    /// Never returns.
    pub(super) async fn fan_out(&self) {
        // The budget spans batches: under sustained load, `next_pending` is always ready and never yields.
        let (changes, mut budget) = (self.node.changes(), Budget::default());
        loop {
            let pending = self.readers.next_pending().await;
            for record in &pending.records {
                let (listeners, mut unsent) = (self.readers.listeners(record), Vec::new());
                for chunk in listeners.chunk_by(|a, b| a.feed == b.feed).flat_map(|of| of.chunks(CHUNK_LEN)) {
                    // Read after the record was taken, so no grant that passes is older than the record.
                    let acl_version = *changes.borrow();
                    hold_writes(|| {
                        let mut live = LiveRecord::new(self, record, &chunk[0], acl_version);
                        unsent.extend(chunk.iter().filter(|listener| {
                            listener.is_surplus
                                || !live.as_mut().is_some_and(|live| live.offer(&listener.reader))
                        }));
                    });
                    budget.spend(chunk.len()).await;
                }
                // The inboxes share the record, so each is charged a part of it.
                let bytes =
                    footprint(&record.message) / unsent.len().max(1) as u64 + size_of_val(record) as u64;
                for listener in unsent {
                    self.readers.enqueue(listener, record, bytes);
                    budget.spend(ENQUEUE_COST).await;
                }
            }
            flush_writes();
            self.readers.note_fanned_out(&pending);
        }
    }
}

/// One record on its way to the parked readers of one stream.
struct LiveRecord<'a> {
    streams: &'a Streams,
    fence: Fence,
    record: &'a Record,
    offset: u64,
    acl_version: u64,
    now_ms: u64,
    properties: Vec<u8>,
    /// The most recent one for MQTT 3.1.1, and for MQTT 5.
    encodings: [Encoding<'a>; 2],
}

/// What the deliveries to readers with the same [`Reader::prefix`] share.
#[derive(Default)]
struct Encoding<'a> {
    prefix: Option<&'a str>,
    /// `None`: the message's own.
    topic: Option<String>,
    copies: Copies,
}

impl<'a> LiveRecord<'a> {
    /// `None`: the record was erased, the stream of `listener` was removed, or this node cannot rule that out.
    fn new(
        streams: &'a Streams,
        record: &'a Arc<Record>,
        listener: &Listener,
        acl_version: u64,
    ) -> Option<Self> {
        let offset = record.target(listener.feed)?.at.messages;
        let fence = streams.node.fence()?;
        let placed = [(offset, record.clone())];
        (streams.count_sendable(&listener.reader.stream, listener.feed, &placed, &mut 0) > 0).then(|| Self {
            streams,
            fence,
            record,
            offset,
            acl_version,
            now_ms: streams.node.clock.now_ms(),
            properties: stream_properties(record, offset),
            encodings: Default::default(),
        })
    }

    /// Returns false if the record is left to the reader's task.
    fn offer(&mut self, reader: &'a Reader) -> bool {
        let mut parked = reader.parked.lock();
        let Some(parked) = parked.as_mut().filter(|parked| parked.acl_version == self.acl_version) else {
            return false;
        };
        let Some((options, id)) = reader.mailbox.lock().subscription_if_idle() else { return false };
        let (conn, message) = (&reader.conn, &*self.record.message);
        let access = self.streams.acl.read_access(conn);
        // The reader may have got the record from the store already.
        let is_wanted = self.offset >= parked.offset
            && !(options.no_local && *message.publisher() == *conn.client())
            && (access.is_unrestricted() || access.permits_record(&parked.grant, message.topic()));
        if is_wanted {
            let (is_v5, prefix) = (conn.version() == Version::V5, reader.prefix.as_deref());
            let encoding = &mut self.encodings[usize::from(is_v5)];
            if encoding.prefix != prefix {
                let topic = prefix.map(|prefix| reader_topic(prefix, self.offset, message.topic()));
                *encoding = Encoding { prefix, topic, copies: Copies::default() };
            }
            let publication = &Publication {
                topic: encoding.topic.as_deref().unwrap_or(message.topic()),
                properties: if is_v5 { &self.properties } else { &[] },
                ..message.borrow()
            };
            let delivery = delivery(publication, options, &id);
            if !conn.paced().send_shared(&self.fence, &delivery, &encoding.copies, self.now_ms) {
                return false;
            }
        }
        parked.offset = parked.offset.max(self.offset + 1);
        true
    }
}

/// A stream's message as a subscription with these options and this identifier gets it.
pub(super) fn delivery<'a>(
    publication: &'a Publication<'a>,
    options: SubOptions,
    id: &'a u32,
) -> Delivery<'a> {
    Delivery {
        publication,
        // Not the lower of both: messages at QoS 0 would overtake the others, and could be lost.
        qos: options.qos,
        retain: publication.retain && options.retain_as_published,
        subscription_ids: ids(id),
        share: None,
    }
}
