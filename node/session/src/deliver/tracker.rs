//! Remembers sent messages for delivery events. A connection has a tracker only while somebody wants these events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use mqtt::{Message, QoS};

use super::SharedMessage;

/// Bookkeeping per tracked message, bytes.
const OVERHEAD_BYTES: usize = size_of::<Message>() + size_of::<SentMessage>();

/// A step of a delivery that can be reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryStage {
    /// The PUBLISH is being written to the client's socket.
    Delivered = 1,
    /// The client has accepted it with PUBACK or PUBREC.
    Acked = 2,
}

/// The stages that the broker wants reported. It is read for every delivery.
#[derive(Debug, Default)]
pub struct DeliveryInterest(AtomicU8);

impl DeliveryInterest {
    pub fn set(&self, stages: impl IntoIterator<Item = DeliveryStage>) {
        self.0.store(stages.into_iter().fold(0, |all, stage| all | stage as u8), Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }

    pub(crate) fn contains(&self, stage: DeliveryStage) -> bool {
        self.0.load(Ordering::Relaxed) & stage as u8 != 0
    }
}

/// A message, and the flags of the PUBLISH that carried it to a client.
#[derive(Clone, Debug)]
pub struct SentMessage {
    pub message: Arc<Message>,
    pub qos: QoS,
    pub retain: bool,
    pub dup: bool,
}

impl SentMessage {
    fn size_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.message.size_bytes()
    }
}

/// A message with the charge for its memory.
pub(crate) type Tracked = (SentMessage, Arc<SharedMessage>);

#[derive(Debug, Default)]
pub(crate) struct DeliveryTracker {
    /// In the outbox. The writer reports them, because it holds no lock.
    unwritten: Vec<Tracked>,
    unwritten_bytes: usize,
    /// By packet id.
    unacked: BTreeMap<u16, Tracked>,
    unacked_bytes: usize,
}

impl DeliveryTracker {
    pub fn is_empty(&self) -> bool {
        self.unwritten.is_empty() && self.unacked.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.unwritten_bytes + self.unacked_bytes
    }

    pub fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// Keeps a message until it reaches `stage`. Returns false if those that wait for that stage would exceed `max_bytes`:
    /// a client that does not read or acknowledge must not pin messages without limit.
    pub fn track(
        &mut self,
        stage: DeliveryStage,
        packet_id: u16,
        (sent, charge): Tracked,
        max_bytes: usize,
    ) -> bool {
        let bytes = match stage {
            DeliveryStage::Delivered => &mut self.unwritten_bytes,
            DeliveryStage::Acked => &mut self.unacked_bytes,
        };
        if *bytes > 0 && *bytes + sent.size_bytes() > max_bytes {
            return false;
        }
        *bytes += sent.size_bytes();
        match stage {
            DeliveryStage::Delivered => self.unwritten.push((sent, charge)),
            DeliveryStage::Acked => {
                let replaced = self.unacked.insert(packet_id, (sent, charge));
                debug_assert!(replaced.is_none(), "packet id {packet_id} is in use");
            }
        }
        true
    }

    pub fn take_unwritten(&mut self) -> Vec<Tracked> {
        self.unwritten_bytes = 0;
        std::mem::take(&mut self.unwritten)
    }

    pub fn take_unacked(&mut self, packet_id: u16) -> Option<SentMessage> {
        let (sent, _) = self.unacked.remove(&packet_id)?;
        self.unacked_bytes -= sent.size_bytes();
        Some(sent)
    }
}
