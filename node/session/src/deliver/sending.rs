//! The QoS 1 and 2 deliveries to one client: those in flight, and those queued for its window.

use std::sync::Arc;

use mqtt::{Message, QoS, ReasonCode};
use state::{DeliveryStep, QueueSeq};

use super::JobTicket;
use super::aliases::Aliases;
use super::tracker::DeliveryTracker;
use super::wait_queue::WaitQueue;
use super::window::{Awaits, Unacknowledged, Window};
use super::withheld::Withholding;
use crate::Service;
use crate::outbound::Outbound;
use crate::overhead::Counted;

/// How much a client has not yet received or acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outstanding {
    pub outbox_bytes: usize,
    pub in_flight: u32,
    /// How many deliveries may be in flight.
    pub window: u16,
    pub queued: usize,
    /// Deliveries that the connection keeps because the ACL denies them.
    pub withheld: usize,
    /// For how long something has waited because the client does not read or acknowledge.
    pub behind_for_ms: u64,
}

impl Outstanding {
    pub(crate) fn of(out: &Outbound, service: &dyn Service) -> Self {
        let since_ms = out.cold.as_ref().and_then(|cold| cold.behind_since_ms);
        Self {
            outbox_bytes: out.backlog_bytes(),
            in_flight: out.try_sending().map_or(0, |sending| sending.window.open()),
            window: out.receive_maximum,
            queued: out.try_sending().map_or(0, |sending| sending.queue.len()),
            withheld: out.try_sending().and_then(Sending::withheld_live).map_or(0, |live| live.queue.len()),
            behind_for_ms: since_ms
                .map_or(0, |since_ms| service.monotonic_ms().saturating_sub(since_ms.get())),
        }
    }
}

/// A delivery at QoS 1 or 2 that a client has not acknowledged.
#[derive(Clone, Debug)]
pub struct Unsettled {
    /// The position for [`packet_id_of`](state::packet_id_of). A queued delivery gets it if nothing is sent before.
    pub position: QueueSeq,
    pub sent: bool,
    pub qos: QoS,
    /// `None` for most deliveries that were sent.
    pub message: Option<Arc<Message>>,
}

/// An acknowledgement by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientAck {
    Ack,
    Rec,
    Comp,
}

/// What a [`ClientAck`] has done to its delivery.
pub(super) enum Acked {
    UnknownPacketId,
    /// PUBREL follows once the cluster has recorded the PUBREC.
    Recording,
    Job(Box<JobTicket>),
    /// PUBREL is due.
    Received,
    /// The delivery has left the window. A refused message is returned if it was kept for a shared subscription.
    Finished {
        refused: Option<Box<Unacknowledged>>,
    },
}

/// State of the deliveries to one client.
#[derive(Debug, Default)]
pub(crate) struct Sending {
    pub window: Window,
    pub(super) queue: WaitQueue,
    pub(super) aliases: Option<Box<Aliases>>,
    pub tracker: Option<Box<DeliveryTracker>>,
    /// Queued deliveries that were skipped, and are not reported yet.
    pub(super) skipped: Vec<QueueSeq>,
    pub(super) withholding: Option<Box<Withholding>>,
    /// The window's positions are those of the replicated queue.
    stored: bool,
    _counted: Counted<Self>,
}

impl Sending {
    pub fn queued_from(head: QueueSeq) -> Self {
        Self { window: Window::starting_at(head), stored: true, ..Self::default() }
    }

    pub fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether a delivery could be sent without waiting for others.
    pub fn has_room_at_once(&self, maximum: u16) -> bool {
        self.queue.is_empty() && self.window.has_room(maximum)
    }

    pub fn is_idle(&self) -> bool {
        !self.stored
            && self.window.is_empty()
            && self.queue.is_empty()
            && self.withheld_live().is_none()
            && self.aliases.is_none()
            && self.tracker.as_ref().is_none_or(|tracker| tracker.is_empty())
    }

    /// The messages in the queue, and those that are kept for delivery events.
    pub fn held_bytes(&self) -> usize {
        self.queue.bytes() + self.tracker.as_ref().map_or(0, |tracker| tracker.bytes())
    }

    pub fn slot_bytes(&self) -> usize {
        self.queue.allocated_bytes() + self.withheld_live().map_or(0, |live| live.queue.allocated_bytes())
    }

    /// Advances a delivery, and adds to `steps` what the cluster has to record.
    ///
    /// # Errors
    /// The delivery does not await this packet.
    #[inline]
    pub(super) fn acknowledge(
        &mut self,
        ack: ClientAck,
        packet_id: u16,
        code: ReasonCode,
        steps: &mut Vec<(QueueSeq, DeliveryStep)>,
    ) -> Result<Acked, ReasonCode> {
        let Some((seq, awaits)) = self.window.find(packet_id) else {
            return self.acknowledge_job(ack, packet_id);
        };
        let (next, step, acked) = match (ack, awaits) {
            // An error acknowledgement ends the delivery [MQTT-4.4.0-2].
            (ClientAck::Ack, Awaits::Ack) | (ClientAck::Rec, Awaits::Rec) if code.is_error() => (
                Awaits::Nothing,
                DeliveryStep::Refused,
                Acked::Finished { refused: self.window.take_kept_of(seq) },
            ),
            (ClientAck::Ack, Awaits::Ack) | (ClientAck::Comp, Awaits::Comp) => {
                (Awaits::Nothing, DeliveryStep::Done, Acked::Finished { refused: None })
            }
            (ClientAck::Rec, Awaits::Rec) if self.stored => {
                (Awaits::Record, DeliveryStep::Received, Acked::Recording)
            }
            (ClientAck::Rec, Awaits::Rec | Awaits::Comp) => {
                self.window.advance(seq, Awaits::Comp);
                return Ok(Acked::Received);
            }
            (ClientAck::Rec, Awaits::Record) => return Ok(Acked::Recording),
            _ => return Err(ReasonCode::ProtocolError),
        };
        self.window.advance(seq, next);
        if self.stored {
            steps.push((seq, step));
        }
        Ok(acked)
    }

    #[cold]
    fn acknowledge_job(&mut self, ack: ClientAck, packet_id: u16) -> Result<Acked, ReasonCode> {
        if ack != ClientAck::Ack && self.window.has_job(packet_id) {
            return Err(ReasonCode::ProtocolError);
        }
        Ok(self
            .window
            .take_job(packet_id)
            .map_or(Acked::UnknownPacketId, |ticket| Acked::Job(Box::new(ticket))))
    }

    pub(super) fn unsent(&self) -> Option<(usize, Arc<Message>)> {
        let withheld = self.withheld_live().into_iter().flat_map(|live| live.queue.iter());
        let own = self.queue.iter().chain(withheld).filter(|(_, options)| options.share.is_none());
        let (index, (newest, _)) = own.enumerate().last()?;
        Some((index + 1, newest.message.clone()))
    }

    pub(super) fn take_unacknowledged(&mut self) -> Vec<Unacknowledged> {
        let queue = std::mem::take(&mut self.queue);
        let withheld = self.take_withheld_live().map(|live| live.queue).unwrap_or_default();
        let queued = queue.iter().chain(withheld.iter()).filter_map(|(shared, options)| {
            Some(Unacknowledged {
                share: options.share?,
                qos: options.qos,
                message: shared.message.clone(),
                sent: false,
            })
        });
        self.window.take_kept().chain(queued).collect()
    }

    pub(super) fn unsettled(&self, from: QueueSeq) -> impl Iterator<Item = Unsettled> {
        let Self { window, queue, .. } = self;
        let sent = window.open_from(from).map(|(position, awaits, message)| Unsettled {
            position,
            sent: true,
            qos: if awaits == Awaits::Ack { QoS::AtLeastOnce } else { QoS::ExactlyOnce },
            message: message.cloned(),
        });
        let skipped = usize::try_from(from.saturating_sub(window.next())).unwrap_or(usize::MAX);
        let queued =
            (window.next()..).zip(queue.iter()).skip(skipped).map(|(position, (shared, options))| {
                Unsettled {
                    position,
                    sent: false,
                    qos: options.qos,
                    message: Some(Arc::clone(&shared.message)),
                }
            });
        sent.chain(queued)
    }
}
