//! Queued deliveries: from the replicated queue of a persistent session to its connection here.

use std::sync::Arc;

use auth::Ask;
use mqtt::{QoS, ReasonCode};
use session::{Cause, Conn, Fence, Verdict};
use state::{
    AclDigest, Command, ConsumerId, DeliveryPage, DeliveryStep, Loaded, Outcome, QueueSeq, QueuedDelivery,
    ReaderDelivery, reader_topic,
};
use util::env;

use super::progress::{Progress, SessionProgress};
use super::suspension::Suspensions;
use super::withholding::Withholding;
use crate::access::Acl;
use crate::access::delivery::LastStream;
use crate::backlog::Backlogs;
use crate::index::IndexLock;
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
        index: &Arc<IndexLock>,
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
            withholding: Withholding::new(node, acl, index),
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
            self.propose_withholding(conn, &page);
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
        let (mut last_stream, mut last_allowed) = (LastStream::default(), None::<&QueuedDelivery>);
        let _batch = session::WriteBatch::begin();
        let is_unrestricted = items.is_empty() || access.is_unrestricted();
        let mut rest = items;
        while let Some(first) = rest.first() {
            let withheld_under = conn.queued().withheld_under();
            // The ACL is not evaluated for deliveries that the window has no room for.
            let room = if is_unrestricted { usize::MAX } else { conn.queued().room().max(1) };
            let allowed = rest.iter().take(room).take_while(|item| {
                let is_allowed = is_unrestricted
                    || item.received
                    || last_allowed.is_some_and(|last| is_judged_alike(last, item))
                    || access.judge_queued(item, &mut last_stream) == Verdict::Send;
                last_allowed = (is_allowed && !item.received).then_some(*item);
                is_allowed
            });
            let count = allowed.count();
            let is_taken = match count {
                0 => self.deny(fence, conn, first),
                // Older deliveries that were withheld may be allowed by now, and go first.
                _ => {
                    !self.is_outdated(conn, page) && send(fence, conn, &rest[..count], withheld_under, now_ms)
                }
            };
            if !is_taken {
                return false;
            }
            rest = &rest[count.max(1)..];
        }
        true
    }

    /// Withholds or drops a delivery. Returns whether its position was taken.
    fn deny(self: &Arc<Self>, fence: &Fence, conn: &Arc<Conn>, item: &QueuedDelivery) -> bool {
        let access = self.acl.read_access(conn);
        let (verdict, acl) = access.with_digest(|| access.judge_queued(item, &mut LastStream::default()));
        if verdict == Verdict::Send {
            // The ACL has just changed, which calls for another attempt.
            self.withholding.review_soon(std::slice::from_ref(conn));
            return false;
        }
        let holds_packet_id = item.dup && item.qos == QoS::ExactlyOnce;
        let share = item.share.as_deref().filter(|_| !holds_packet_id);
        let returns_to_group = share.is_some_and(|share| self.suspensions.denied(conn, share));
        if verdict == Verdict::Withhold && !returns_to_group {
            let (is_full, is_lossless) = {
                let state = self.node.state();
                (
                    state.sessions().is_withholding_full(conn.client()),
                    state.cluster().withholds_without_loss(),
                )
            };
            // Release 0.4 would forget the packet ID, so the delivery waits for the end of the upgrade.
            if is_full || (holds_packet_id && !is_lossless) {
                self.withholding.watch(conn);
                return false;
            }
            if conn.queued().withhold(item.seq, acl) {
                self.acl.note_denied(conn, Ask::Subscribe { filter: item.message.topic(), qos: item.qos });
            }
        } else if holds_packet_id {
            // Only a PUBREL releases a packet id that the client may hold.
            let is_new = item.seq >= conn.queued().next_seq();
            let pubrel = QueuedDelivery { received: true, ..item.clone() };
            if conn.queued().deliver(
                fence,
                &[pubrel],
                conn.queued().withheld_under(),
                self.node.clock.now_ms(),
            ) == 0
            {
                return false;
            }
            if is_new {
                conn.deliveries().count_denied(&item.message.borrow());
            }
        } else if conn.queued().skip(item.seq) {
            if !returns_to_group {
                conn.deliveries().count_denied(&item.message.borrow());
            }
            // `Refused` hands a message of a shared subscription to another member.
            self.note_progress(conn, &[(item.seq, DeliveryStep::Refused)]);
        }
        item.seq < conn.queued().next_seq()
    }

    /// Whether the session has deliveries that were withheld under another ACL than the current one.
    fn is_outdated(&self, conn: &Arc<Conn>, page: &DeliveryPage) -> bool {
        let mut digests = page.withheld_under.into_iter().chain(conn.queued().withheld_under()).peekable();
        if digests.peek().is_none() {
            return false;
        }
        let current = self.acl.read_access(conn).digest();
        digests.any(|digest| digest != current)
    }

    /// Proposes the withholding or the readmission that is due after a page. Delivery continues once it is applied.
    fn propose_withholding(self: &Arc<Self>, conn: &Arc<Conn>, page: &DeliveryPage) {
        if page.withheld_under.is_none() && conn.queued().withheld_under().is_none() {
            return;
        }
        let Some((client, incarnation)) = conn.claim() else { return };
        // Before the ACL is read, so that either this call or the task sees a change.
        self.withholding.watch(conn);
        let (this, client, conn) = (self.clone(), client.clone(), conn.clone());
        // A command fails only if the epoch has ended, and with it the connection.
        if let Some((positions, acl)) = conn.queued().begin_report() {
            let command = Command::Withhold { client, incarnation, positions, acl };
            self.node.log.submit(Proposal::of_node(command), move |result| {
                if result.is_ok() {
                    conn.queued().finish_report();
                    this.deliver_queued(&conn);
                }
            });
        } else if self.is_outdated(&conn, page)
            && let Some(sent) = conn.queued().begin_readmit()
        {
            let command = Command::Readmit { client, incarnation, sent };
            self.node.log.submit(Proposal::of_node(command), move |result| {
                let next = this.node.state().sessions().position_from(conn.client(), sent);
                if let (Ok(_), Some(next)) = (result, next) {
                    conn.queued().finish_readmit(next);
                    this.deliver_queued(&conn);
                }
            });
        }
    }

    /// Reports the last withheld positions of a connection that has ended. Its successor would take them for sent.
    pub(crate) fn flush_withheld(&self, conn: &Arc<Conn>) {
        if let Some((client, incarnation)) = conn.claim()
            && let Some((positions, acl)) = conn.queued().last_report()
        {
            let command = Command::Withhold { client: client.clone(), incarnation, positions, acl };
            self.node.log.submit(Proposal::of_node(command), drop);
        }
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

/// Returns whether there was room for all.
fn send(
    fence: &Fence,
    conn: &Arc<Conn>,
    items: &[QueuedDelivery],
    withheld_under: Option<AclDigest>,
    now_ms: u64,
) -> bool {
    let send =
        |items: &[QueuedDelivery]| conn.queued().deliver(fence, items, withheld_under, now_ms) == items.len();
    if items.iter().all(|item| item.reader.is_none()) {
        return send(items);
    }
    items.iter().all(|item| send(std::slice::from_ref(with_reader_topic(item).as_ref().unwrap_or(item))))
}

fn is_judged_alike(one: &QueuedDelivery, other: &QueuedDelivery) -> bool {
    (one.qos, one.stream, &one.share, one.reader.is_some(), one.message.topic())
        == (other.qos, other.stream, &other.share, other.reader.is_some(), other.message.topic())
}

/// The delivery as a `$reader` gets it. `None`: its topic stays as it is.
fn with_reader_topic(item: &QueuedDelivery) -> Option<QueuedDelivery> {
    let ReaderDelivery { tag, offset } = item.reader.as_ref()?;
    let topic = reader_topic(&tag.prefix, (*offset)?, item.message.topic());
    Some(QueuedDelivery { message: Arc::new(item.message.with_topic(&topic)), ..item.clone() })
}
