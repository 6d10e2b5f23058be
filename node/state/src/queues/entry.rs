//! One delivery in a queue.

use std::sync::Arc;

use mqtt::QoS;
use smallvec::SmallVec;

use super::memory::QueuedMessage;
use crate::QueueSeq;

/// One delivery.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(super) queued_message: Arc<QueuedMessage>,
    /// Rarely used fields, kept apart to make entries small.
    extra: Option<Arc<Extra>>,
    /// Effective QoS, 1 or 2.
    pub(super) qos: QoS,
    pub(super) retain: bool,
    /// QoS 2: PUBREC is recorded.
    pub(super) received: bool,
    /// When it was first withheld, in seconds of the session clock; 0: never.
    pub(super) withheld_at_s: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Extra {
    /// Subscription identifiers.
    pub ids: SmallVec<u32, 4>,
    /// The shared subscription (whole filter) that it came through.
    pub group: Option<Arc<str>>,
    /// How many members of it refused the message.
    pub moves: u8,
    /// Of a QoS 2 delivery that lost its position after it may have been sent. The client may hold this ID.
    pub packet_id: Option<u16>,
}

impl Clone for Entry {
    fn clone(&self) -> Self {
        self.queued_message.add_entry(self.extra.is_some());
        Self { queued_message: Arc::clone(&self.queued_message), extra: self.extra.clone(), ..*self }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.queued_message.remove_entry(self.extra.is_some());
    }
}

impl Entry {
    /// A delivery for ordinary subscriptions with these identifiers.
    #[inline]
    pub(crate) fn new(
        queued_message: Arc<QueuedMessage>,
        qos: QoS,
        retain: bool,
        ids: SmallVec<u32, 4>,
    ) -> Self {
        Self::with(queued_message, qos, retain, Extra { ids, ..Extra::default() })
    }

    /// A delivery through the shared subscription `group`, which `moves` members have refused. `id` 0: no identifier.
    pub(crate) fn shared(
        queued_message: &Arc<QueuedMessage>,
        qos: QoS,
        retain: bool,
        id: u32,
        group: &Arc<str>,
        moves: u8,
    ) -> Self {
        let ids = std::iter::once(id).filter(|id| *id != 0).collect();
        Self::with(
            Arc::clone(queued_message),
            qos,
            retain,
            Extra { ids, group: Some(Arc::clone(group)), moves, packet_id: None },
        )
    }

    pub(super) fn with(queued_message: Arc<QueuedMessage>, qos: QoS, retain: bool, extra: Extra) -> Self {
        let extra = (extra != Extra::default()).then(|| Arc::new(extra));
        queued_message.add_entry(extra.is_some());
        Self { queued_message, extra, qos, retain, received: false, withheld_at_s: 0 }
    }

    /// The same delivery, which must be sent with this packet ID.
    pub(super) fn with_packet_id(&self, packet_id: u16) -> Self {
        let extra =
            Extra { packet_id: Some(packet_id), ..self.extra.as_deref().cloned().unwrap_or_default() };
        let mut entry = Self::with(Arc::clone(&self.queued_message), self.qos, self.retain, extra);
        (entry.received, entry.withheld_at_s) = (self.received, self.withheld_at_s);
        entry
    }

    #[inline]
    pub(super) fn packet_id(&self) -> Option<u16> {
        self.extra.as_ref()?.packet_id
    }

    /// Whether an earlier owner may have sent it, if it has position `seq`.
    #[inline]
    pub(super) fn may_have_been_sent(&self, seq: QueueSeq, dup_upto: QueueSeq) -> bool {
        seq < dup_upto || self.packet_id().is_some()
    }

    /// Whether another member of a shared subscription may get an entry that has no position [MQTT-4.8.2-5].
    pub(crate) fn is_reassignable(&self) -> bool {
        self.group().is_some() && self.packet_id().is_none()
    }

    pub(crate) fn message(&self) -> &Arc<QueuedMessage> {
        &self.queued_message
    }

    /// For reports of drops.
    pub(crate) fn topic(&self) -> Option<Box<str>> {
        self.queued_message.inline().map(|message| message.topic().into())
    }

    pub(super) fn ids(&self) -> Vec<u32> {
        self.extra.as_ref().map_or_else(Vec::new, |extra| extra.ids.to_vec())
    }

    pub(crate) fn is_expired(&self, clock_ms: u64) -> bool {
        self.queued_message.is_expired(clock_ms)
    }

    pub(crate) fn group(&self) -> Option<&Arc<str>> {
        self.extra.as_ref()?.group.as_ref()
    }

    pub(crate) fn moves(&self) -> u8 {
        self.extra.as_ref().map_or(0, |extra| extra.moves)
    }
}
