//! Retained messages to clients whose queue is not replicated, sent as there is room. They leave room for
//! live messages: they may fill only a small part of the outbox, and none of them waits in the queue for the
//! window.

use std::sync::Arc;

use mqtt::QoS;
use state::{Replay, Replayed, Replays, Resumed};

use super::{Copies, Delivered, Delivery, Sender, record};
use crate::outbound::Outbound;
use crate::{Conn, Fence, Limits, Metric};

/// Unsent bytes above which no retained messages are appended for now.
const BACKLOG_BYTES: usize = 32 << 10;

/// Takes a retained message, or returns false if there is no room.
pub type Take<'a> = &'a mut dyn FnMut(Replayed<'_>) -> bool;

/// Replays the retained messages of a client's new subscriptions.
#[derive(Clone, Copy, Debug)]
pub struct RetainedDeliveries<'a> {
    pub(crate) conn: &'a Arc<Conn>,
}

impl RetainedDeliveries<'_> {
    /// Starts to send the subscription's retained messages, by [`Self::send`]; `None` ends it.
    pub fn set_replay(self, filter: &str, replay: Option<Replay>) {
        let mut out = self.conn.out.lock();
        if out.is_closing() || (replay.is_none() && out.replays().is_none()) {
            return;
        }
        let cold = out.cold();
        let replays = cold.replays.get_or_insert_default();
        replays.set(filter, replay);
        if replays.is_empty() {
            cold.replays = None;
        }
    }

    /// Whether retained messages are still to be sent.
    pub fn is_replaying(self) -> bool {
        self.conn.out.lock().replays().is_some()
    }

    /// The filter and the QoS of each subscription that has some left.
    pub fn subscriptions(self) -> Vec<(Box<str>, QoS)> {
        let out = self.conn.out.lock();
        out.replays()
            .into_iter()
            .flat_map(Replays::subscriptions)
            .map(|(filter, qos)| (filter.into(), qos))
            .collect()
    }

    /// Appends retained messages while there is room. `resume` is [`RetainedView::resume`]. The state stays locked
    /// until this returns, so that nothing newer is delivered before. If some are left,
    /// [`Service::wants_more`] follows.
    ///
    /// [`RetainedView::resume`]: state::RetainedView::resume
    /// [`Service::wants_more`]: crate::Service::wants_more
    pub fn send(self, _: &Fence, now_ms: u64, resume: impl FnOnce(&mut Replays, Take<'_>) -> Resumed) {
        let resumed = self.conn.with_out(|out| {
            let mut replays = out.take_replays()?;
            let resumed = resume(&mut replays, &mut |replayed| {
                has_room(out, self.conn.limits())
                    && append(self.conn, replayed, |delivery, copies| {
                        Sender::new(self.conn, out).try_send(delivery, copies, now_ms)
                    })
                    .is_some()
            });
            if resumed != Resumed::Finished {
                out.cold().replays = Some(replays);
                out.cold().wants_more = true;
            }
            Some(resumed)
        });
        if resumed == Some(Resumed::Paused) {
            // Writing would continue it, but there may be nothing to write.
            self.conn.wake();
        }
    }

    /// Makes a delivery that was [`Delivered::TooEarly`], after the retained messages of its topic.
    /// `catch_up` is [`RetainedView::catch_up`](state::RetainedView::catch_up). It takes no [`Fence`]: the live
    /// message cannot wait, and the retained one can neither be dropped nor follow it.
    pub fn deliver_after(
        self,
        delivery: &Delivery<'_>,
        copies: &Copies,
        now_ms: u64,
        catch_up: impl FnOnce(&mut Replays, Take<'_>),
    ) -> Delivered {
        let delivered = self.conn.with_out(|out| {
            if let Some(mut replays) = out.take_replays() {
                catch_up(&mut replays, &mut |replayed| {
                    let delivered = append(self.conn, replayed, |delivery, copies| {
                        Some(Sender::new(self.conn, out).send(delivery, copies, now_ms))
                    });
                    delivered != Some(Delivered::Dropped)
                });
                out.cold().replays = Some(replays);
            }
            Sender::new(self.conn, out).send(delivery, copies, now_ms)
        });
        record(self.conn, delivery, delivered)
    }
}

fn has_room(out: &Outbound, limits: &Limits) -> bool {
    out.backlog_bytes() < BACKLOG_BYTES.min(limits.outbox_max_bytes as usize)
}

/// Passes a retained message to `send`, and records the result. `None`: there is no room.
fn append(
    conn: &Conn,
    replayed: Replayed<'_>,
    send: impl FnOnce(&Delivery<'_>, &Copies) -> Option<Result<Delivered, Metric>>,
) -> Option<Delivered> {
    let Replayed { message, qos, subscription_id } = replayed;
    let ids = if subscription_id == 0 { &[][..] } else { std::slice::from_ref(&subscription_id) };
    let publication = message.borrow();
    let delivery =
        Delivery { publication: &publication, qos, retain: true, subscription_ids: ids, share: None };
    let delivered = send(&delivery, &Copies::of(Arc::clone(message)))?;
    Some(record(conn, &delivery, delivered))
}
