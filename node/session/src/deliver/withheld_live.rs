//! Denied deliveries that no replicated queue holds: those of a clean session, and those at QoS 0. They wait in the
//! connection, within the limits of its queue.
//!
//! The ACL cannot be evaluated under the outbox's lock. So a review has two steps, and leaves alone what arrives between them.

use std::collections::BTreeSet;

use accounting::Priority;
use mqtt::{Message, QoS};
use state::AclDigest;
use state::limits::WITHHELD_FOR_S;

use super::sending::Sending;
use super::wait_queue::{Options, WaitQueue};
use super::{Copies, Deliveries, Delivery, Sender, is_expired, record};
use crate::Metric;

/// What the ACL makes of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Send,
    /// It is denied, which may be a mistake.
    Withhold,
    /// It is denied, and its subscription has ended.
    Drop,
}

/// All that the verdict on an unsent delivery depends on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unsent {
    pub topic: Box<str>,
    pub qos: QoS,
    /// See [`GroupDelivery`](super::GroupDelivery).
    pub group: Option<u32>,
}

impl Unsent {
    fn of(message: &Message, options: &Options) -> Self {
        Self {
            topic: message.topic().into(),
            qos: options.qos,
            group: options.share.map(|share| share.group),
        }
    }
}

/// What a connection withholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WithheldLive {
    pub messages: usize,
    /// The ACL that has denied all of them, if it was the same.
    pub acl: Option<AclDigest>,
}

#[derive(Debug)]
pub(super) struct LiveQueue {
    pub queue: WaitQueue,
    acl: Option<AclDigest>,
    since_ms: u64,
}

impl LiveQueue {
    fn has_run_out(&self, now_ms: u64) -> bool {
        now_ms >= self.since_ms + u64::from(WITHHELD_FOR_S) * 1_000
    }
}

impl Sending {
    pub(super) fn withheld_live(&self) -> Option<&LiveQueue> {
        self.withholding.as_ref()?.live.as_ref()
    }

    pub(super) fn take_withheld_live(&mut self) -> Option<LiveQueue> {
        self.withholding.as_mut()?.live.take()
    }
}

impl Deliveries<'_> {
    /// Keeps a delivery that the ACL `acl` denies, or drops it if there is no room. Returns whether it is the first.
    pub fn withhold(self, delivery: &Delivery<'_>, copies: &Copies, acl: AclDigest) -> bool {
        let (conn, now_ms) = (self.conn, self.conn.context().service.monotonic_ms());
        conn.with_memory(|out| {
            if out.is_closing() {
                return false;
            }
            let known = out.sending().take_withheld_live();
            let is_first = known.is_none();
            let mut live = known.unwrap_or_else(|| LiveQueue {
                queue: WaitQueue::default(),
                acl: Some(acl),
                since_ms: now_ms,
            });
            live.acl = live.acl.filter(|known| *known == acl);
            let fits = !live.has_run_out(now_ms)
                && live.queue.has_room(delivery.publication.size_bytes(), conn.limits());
            match fits.then(|| out.hold(conn, delivery.publication, copies, Priority::Low)).flatten() {
                Some(shared) => live.queue.push(delivery, shared),
                None => self.count_denied(delivery.publication),
            }
            out.sending().withholding.get_or_insert_default().live = Some(live);
            is_first
        })
    }

    pub fn withheld(self) -> Option<WithheldLive> {
        let out = self.conn.out.lock();
        let live = out.try_sending()?.withheld_live()?;
        Some(WithheldLive { messages: live.queue.len(), acl: live.acl })
    }

    /// Drops what has been withheld for too long. Later denied deliveries follow it, until the ACL changes.
    pub fn expire_withheld(self) {
        let now_ms = self.conn.context().service.monotonic_ms();
        self.conn.with_memory(|out| {
            let live = out.try_sending_mut().and_then(|sending| sending.withholding.as_mut()?.live.as_mut());
            if let Some(live) = live.filter(|live| live.has_run_out(now_ms)) {
                std::mem::take(&mut live.queue)
                    .iter()
                    .for_each(|(shared, _)| self.count_denied(&shared.message.borrow()));
            }
        });
    }

    /// The first step of a review: the deliveries that are withheld, or wait for the client. `None`: none is due.
    pub fn begin_review(self) -> Option<BTreeSet<Unsent>> {
        let out = self.conn.out.lock();
        let sending =
            out.try_sending().filter(|sending| sending.has_queued() || sending.withheld_live().is_some())?;
        let all = sending
            .queue
            .iter()
            .chain(sending.withheld_live().into_iter().flat_map(|live| live.queue.iter()));
        Some(all.map(|(shared, options)| Unsent::of(&shared.message, options)).collect())
    }

    /// The second step: carries out the verdicts of the ACL `acl`, oldest delivery first.
    pub fn finish_review(self, acl: AclDigest, verdict: impl Fn(&Unsent) -> Option<Verdict>) {
        let (conn, service) = (self.conn, &self.conn.context().service);
        let (clock_ms, now_ms) = (service.clock_ms(), service.monotonic_ms());
        conn.with_out(|out| {
            if out.is_closing() {
                return;
            }
            let waiting = std::mem::take(&mut out.sending().queue);
            let before = out.sending().take_withheld_live();
            let since_ms =
                before.as_ref().filter(|live| !live.queue.is_empty()).map_or(now_ms, |live| live.since_ms);
            let mut live = LiveQueue { queue: WaitQueue::default(), acl: Some(acl), since_ms };
            let withheld = before.iter().flat_map(|before| before.queue.iter());
            let all = waiting.iter().map(|unsent| (unsent, Verdict::Send));
            for ((shared, options), as_it_was) in
                all.chain(withheld.map(|unsent| (unsent, Verdict::Withhold)))
            {
                let publication = shared.message.borrow();
                let delivery = options.delivery(&publication);
                let decided = verdict(&Unsent::of(&shared.message, options));
                if decided.is_none() && as_it_was == Verdict::Withhold {
                    live.acl = None;
                }
                match decided.unwrap_or(as_it_was) {
                    Verdict::Withhold => live.queue.push(&delivery, shared.clone()),
                    Verdict::Drop => self.count_denied(&publication),
                    // Its memory is charged already, so the limits of the queue need not drop it.
                    Verdict::Send if delivery.qos != QoS::AtMostOnce => {
                        out.sending().queue.push(&delivery, shared.clone());
                        Sender::new(conn, out).send_queued();
                    }
                    Verdict::Send if is_expired(publication.expires_at_ms, clock_ms) => {
                        record(conn, &delivery, Err(Metric::DroppedExpired));
                    }
                    Verdict::Send => {
                        let copies = Copies::of_shared(shared.clone());
                        record(conn, &delivery, Sender::new(conn, out).send(&delivery, &copies, clock_ms));
                    }
                }
            }
            if !live.queue.is_empty() {
                out.sending().withholding.get_or_insert_default().live = Some(live);
            }
        });
    }
}
