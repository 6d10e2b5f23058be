//! Queued deliveries: from the replicated queue of a persistent session to its connection here.

use std::sync::Arc;

use mqtt::{QoS, ReasonCode};
use session::{Cause, Conn, Fence};
use state::{
    Command, ConsumerId, DeliveryPage, DeliveryStep, Loaded, Outcome, QueueSeq, QueuedDelivery,
    ReaderDelivery, reader_topic,
};
use util::env;

use super::progress::{Progress, SessionProgress};
use super::suspension::Suspensions;
use super::withholding::Withholding;
use crate::access::Acl;
use crate::access::delivery::LastStream;
use crate::backlog::Backlogs;
use crate::log::Proposal;
use crate::node::LocalNode;

/// Queued deliveries that are read from the state at a time.
const PAGE: usize = 64;

/// Moves the queues of persistent sessions to their connections, and their acknowledgements to the log.
pub(crate) struct SessionQueues {
    node: Arc<LocalNode>,
    acl: Arc<Acl>,
    backlogs: Arc<Backlogs>,
    /// Whether a refused message of a shared subscription goes to another member.
    redeliver_refused: bool,
    progress: Progress,
    pub suspensions: Arc<Suspensions>,
    pub withholding: Arc<Withholding>,
}

impl SessionQueues {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        acl: &Arc<Acl>,
        backlogs: &Arc<Backlogs>,
        redeliver_refused: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            acl: acl.clone(),
            backlogs: backlogs.clone(),
            redeliver_refused,
            progress: Progress::default(),
            suspensions: Suspensions::new(node, acl),
            withholding: Withholding::new(node, acl),
        })
    }

    /// Hands the connection its session's queue, as far as the client's window has room. Called whenever
    /// something was queued or there is room again; concurrent calls do no harm.
    pub(crate) fn deliver_queued(self: &Arc<Self>, conn: &Arc<Conn>) {
        if let Some(from) = self.deliver_with(conn, &Loaded::new()) {
            self.load(conn, from);
        }
    }

    /// Returns the position at which it has stopped, if that message has to be read from the store.
    fn deliver_with(self: &Arc<Self>, conn: &Arc<Conn>, loaded: &Loaded) -> Option<QueueSeq> {
        let (client, incarnation) = conn.claim()?;
        // Another node may own the session by now.
        let fence = self.node.fence()?;
        let first = conn.queued().next_seq();
        let mut from = first;
        loop {
            let page = self.node.state().sessions().deliveries_with(client, incarnation, from, PAGE, loaded);
            if page.has_backlog && from == first {
                self.backlogs.fill(ConsumerId::Session(client.clone()));
            }
            let had_room = self.deliver_page(&fence, conn, &page);
            self.withholding.propose(self, conn, &page);
            if !had_room {
                return None;
            }
            if page.needs_load {
                return Some(page.next);
            }
            if page.next == from {
                return None;
            }
            from = page.next;
        }
    }

    /// Reserves room for messages from position `from` on, then reads and delivers them. Nothing is cached, so a slow
    /// client holds no payloads. Does nothing while a read is under way for the connection.
    fn load(self: &Arc<Self>, conn: &Arc<Conn>, from: QueueSeq) {
        let Some((client, incarnation)) = conn.claim() else { return };
        let Some(max_bytes) = conn.queued().load_limit() else { return };
        // One more: a connection asks for more only after it has had to refuse a delivery.
        let room = conn.deliveries().room(QoS::AtLeastOnce) as usize + 1;
        let (addresses, bytes) =
            self.node.state().sessions().to_load_within(client, incarnation, from, room, max_bytes);
        if !conn.queued().begin_load(addresses.len(), bytes) {
            return;
        }
        let (this, conn, client) = (self.clone(), conn.clone(), client.clone());
        env::spawn_on(&self.node.runtime, async move {
            let (loaded, _memory) = this.backlogs.load(&client, addresses).await;
            let deliver = || session::batch_writes(|| this.deliver_with(&conn, &loaded));
            // After the write, which shows whether the socket takes more.
            if let Some(from) = conn.queued().finish_load(deliver) {
                this.load(&conn, from);
            }
        });
    }

    /// Sends a page, and drops its expired messages when it is their turn. Returns whether there was room for all.
    fn deliver_page(self: &Arc<Self>, fence: &Fence, conn: &Arc<Conn>, page: &DeliveryPage) -> bool {
        let mut items = page.items.as_slice();
        for seq in &page.expired {
            let (before, after) = items.split_at(items.partition_point(|item| item.seq < *seq));
            if !self.deliver_items(fence, conn, page, before) {
                return false;
            }
            if conn.queued().skip(*seq) {
                if !page.revoked.contains(seq) {
                    self.node.drops.expired_in_queue(conn.client(), 1);
                }
                self.note_progress(conn, &[(*seq, DeliveryStep::Done)]);
            }
            items = after;
        }
        self.deliver_items(fence, conn, page, items)
    }

    /// Sends the deliveries that the client's ACL allows, and withholds or drops the others. Returns whether all were taken.
    fn deliver_items(
        self: &Arc<Self>,
        fence: &Fence,
        conn: &Arc<Conn>,
        page: &DeliveryPage,
        items: &[QueuedDelivery],
    ) -> bool {
        let (access, now_ms) = (self.acl.read_access(conn), self.node.clock.now_ms());
        let is_unrestricted = items.is_empty() || access.is_unrestricted();
        let is_plain = is_unrestricted && items.iter().all(|item| item.reader.is_none());
        if is_plain && !self.withholding.is_outdated(conn, page) {
            return conn.queued().deliver(fence, items, now_ms) == items.len();
        }
        let _batch = session::WriteBatch::begin();
        let send =
            |item: &QueuedDelivery| conn.queued().deliver(fence, std::slice::from_ref(item), now_ms) == 1;
        let send_permitted = |item: &QueuedDelivery| {
            !self.withholding.would_overtake(conn, page, item.seq)
                && send(with_reader_topic(item).as_ref().unwrap_or(item))
        };
        let (mut last_stream, mut last_share) = (LastStream::default(), None::<(&str, bool)>);
        // One at a time, so that the ACL is not evaluated for deliveries that the window has no room for.
        items.iter().all(|item| {
            if is_unrestricted || item.received || access.permits_queued(item, &mut last_stream) {
                return send_permitted(item);
            }
            if item.dup && item.qos == QoS::ExactlyOnce && item.share.is_none() {
                if access.withholds(item) && self.withholding.can_pin(conn, item) {
                    // It must keep its packet ID, so it stays in the window for the next connection.
                    conn.queued().skip(item.seq);
                    return true;
                }
                // Only a PUBREL releases a packet id that the client may hold.
                let is_new = item.seq >= conn.queued().next_seq();
                let is_sent = send(&QueuedDelivery { received: true, ..item.clone() });
                if is_new && is_sent {
                    conn.deliveries().count_denied(&item.message.borrow());
                }
                return is_sent;
            }
            if access.withholds(item) {
                // The digest must not be newer than the decision, or a change in between would go unnoticed.
                let acl = access.digest();
                if access.permits_queued(item, &mut LastStream::default()) {
                    return send_permitted(item);
                }
                self.withholding.withhold(conn, item, acl);
                return true;
            }
            if conn.queued().skip(item.seq) {
                let returns_to_group = item.share.as_deref().is_some_and(|share| {
                    last_share.take_if(|(known, _)| *known != share);
                    last_share.get_or_insert_with(|| (share, self.suspensions.denied(conn, share))).1
                });
                if !returns_to_group {
                    conn.deliveries().count_denied(&item.message.borrow());
                }
                // `Refused` hands a message of a shared subscription to another member.
                self.note_progress(conn, &[(item.seq, DeliveryStep::Refused)]);
            }
            true
        })
    }

    /// As [`Self::deliver_queued`], for all persistent sessions of this node.
    pub(crate) fn deliver_all_queued(self: &Arc<Self>) {
        for conn in self.node.clients.persistent() {
            session::batch_writes(|| self.deliver_queued(&conn));
        }
    }

    /// The client acknowledged queued deliveries.
    pub(crate) fn acknowledged(self: &Arc<Self>, conn: &Arc<Conn>, steps: &[(QueueSeq, DeliveryStep)]) {
        if !self.redeliver_refused && steps.iter().any(|(_, step)| *step == DeliveryStep::Refused) {
            // By the standard, the message is discarded [MQTT-4.8.2-6].
            let discarded = |step| if step == DeliveryStep::Refused { DeliveryStep::Done } else { step };
            let steps: Vec<_> = steps.iter().map(|(seq, step)| (*seq, discarded(*step))).collect();
            self.note_progress(conn, &steps);
        } else {
            self.note_progress(conn, steps);
        }
        // PUBREL waits until PUBREC is recorded, so these steps are proposed at once.
        if steps.iter().any(|(_, step)| *step == DeliveryStep::Received) {
            self.flush_session(conn);
        }
    }

    fn note_progress(self: &Arc<Self>, conn: &Conn, steps: &[(QueueSeq, DeliveryStep)]) {
        if let Some(command) = self.progress.add(conn, steps) {
            return self.propose_progress(command);
        }
        // A member of a shared subscription with a full window gets its next message only after these are applied.
        let full_window = self.node.state().sessions().full_shared_window(conn.client());
        if full_window.is_some_and(|window| self.progress.refills(conn, window)) {
            self.flush_session(conn);
        }
    }

    /// Proposes the acknowledgements of one session without waiting for more.
    pub fn flush_session(self: &Arc<Self>, conn: &Conn) {
        if let Some(progress) = self.progress.take(conn) {
            self.propose_progress(progress);
        }
    }

    /// Proposes all acknowledgements that wait for others.
    pub fn flush_progress(self: &Arc<Self>) {
        for command in self.progress.take_all() {
            self.propose_progress(command);
        }
    }

    /// Drops the acknowledgements of an epoch that has ended. Their clients get the messages again.
    pub fn clear(&self) {
        self.progress.take_all();
    }

    /// Proposes acknowledgements. Once they are applied, sends PUBRELs, and what was queued meanwhile.
    fn propose_progress(self: &Arc<Self>, progress: SessionProgress) {
        let SessionProgress { client, incarnation, steps } = progress;
        let received: Vec<QueueSeq> = steps
            .iter()
            .filter_map(|(seq, step)| (*step == DeliveryStep::Received).then_some(*seq))
            .collect();
        let (this, owner) = (self.clone(), client.clone());
        self.node.log.submit(
            Proposal::of_node(Command::Progress { client, incarnation, steps }),
            move |result| {
                let Ok(applied) = result else { return };
                let Some(conn) = this.node.clients.owner(&owner, incarnation) else { return };
                if applied.outcome == Outcome::Stale {
                    return conn.close(Cause::TakenOver, ReasonCode::SessionTakenOver);
                }
                conn.queued().pubrel(&received);
                this.deliver_queued(&conn);
            },
        );
    }
}

/// The delivery as a `$reader` gets it. `None`: its topic stays as it is.
fn with_reader_topic(item: &QueuedDelivery) -> Option<QueuedDelivery> {
    let ReaderDelivery { tag, offset } = item.reader.as_ref()?;
    let topic = reader_topic(&tag.prefix, (*offset)?, item.message.topic());
    Some(QueuedDelivery { message: Arc::new(item.message.with_topic(&topic)), ..item.clone() })
}
