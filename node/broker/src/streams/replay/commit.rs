//! Moves a persistent session's place through the log, with the pages that go into its queue.

use std::sync::Arc;

use mqtt::SubOptions;
use state::limits::UNDER_PRESSURE;
use state::{Address, Body, Command, Filled, Outcome, Place, Record, Seek, StreamCommand, StreamPage};
use tokio::sync::oneshot;

use super::Replay;
use crate::deliver::fanout::ids;
use crate::log::Sponsor;
use crate::node::clients::requester_of;
use crate::pacing::{Cost, Ticket};
use crate::streams::readers::Reader;
use crate::streams::scan::Page;

impl Replay {
    /// What the page adds to a persistent session's queue: nothing at QoS 0.
    pub(super) fn entries(&self, page: &Page, options: SubOptions, id: u32) -> Vec<Filled> {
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
        page.records.iter().filter(|_| self.is_queued(options.qos)).map(entry).collect()
    }

    /// Moves a persistent session's place to `offset`, and appends `entries` to its queue.
    pub(super) async fn commit(
        &mut self,
        entries: Vec<Filled>,
        offset: u64,
        command: fn(Box<StreamPage>) -> StreamCommand,
    ) -> bool {
        let Some((client, incarnation)) = self.reader.conn.claim() else { return false };
        let (client, filter) = (client.clone(), self.reader.whole.clone());
        let to = Place { feed: self.scanner.feed, offset, seek: self.bounded.span.map(Seek::Done) };
        // The page has no payloads. Bytes close the window by saturating the log, so they could not be sent after their turn.
        let ticket = Ticket::unordered(requester_of(&self.reader.conn), Cost::of_page(entries.len(), 0));
        let (grant, granted) = oneshot::channel();
        self.streams.node.log.pacer.pace(ticket, move |permit| drop(grant.send(permit)));
        let Ok(permit) = granted.await else { return false };
        // Memory may have become short while the page waited. It is read again, smaller.
        if entries.len() as u64 > UNDER_PRESSURE.messages
            && self.streams.node.state().cluster().pressure().memory
        {
            return false;
        }
        let read = StreamPage { client, incarnation, filter, from: self.committed, to, entries };
        let applied = self
            .streams
            .node
            .log
            .submit_and_wait(Sponsor::Paid(permit), Command::Stream(command(Box::new(read))));
        let is_committed = applied.await.is_ok_and(|applied| applied.outcome == Outcome::Ok);
        if is_committed {
            self.committed = Some(to);
        }
        is_committed
    }

    /// Commits the offsets that a persistent session has passed since its last message. If it did not, retention would
    /// overtake its place although it has read everything.
    pub(super) async fn checkpoint(&mut self) {
        let Reader { conn, whole, .. } = &*self.reader;
        let is_ahead =
            self.committed.is_some_and(|place| place.feed == self.scanner.feed && place.offset < self.offset);
        if is_ahead
            && self.search.is_none()
            && self.streams.node.may_acknowledge()
            && self.streams.node.state().places().get(conn.client(), whole) == self.committed
        {
            self.commit(Vec::new(), self.offset, StreamCommand::Read).await;
        }
    }

    /// The connection has ended. The command is void if the session has been resumed by then.
    pub(super) async fn last_checkpoint(&mut self) {
        let inbox = self.reader.mailbox.lock().take_inbox();
        if self.is_live && !inbox.has_overflowed {
            let unsent = inbox.records.iter().find_map(|record| record.target(self.scanner.feed));
            self.offset =
                self.offset.max(inbox.complete_to.min(unsent.map_or(u64::MAX, |target| target.at.messages)));
        }
        drop(inbox);
        let throttle = self.reader.throttle.clone();
        let _permit = throttle.replays.acquire().await;
        self.checkpoint().await;
    }
}
