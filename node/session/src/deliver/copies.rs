//! What the deliveries of one message to many clients have in common.

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

use accounting::Reservation;
use mqtt::{Message, Oversize, Publication, PublishOut, QoS, Version, encode};

use super::SharedMessage;
use crate::Context;

/// A larger packet is encoded for each client: that takes no longer than to copy it.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// One for each message, and for each moment at which it is sent.
#[derive(Debug, Default)]
pub struct Copies {
    /// The owned form of the message, which all queues share.
    owned: OnceCell<Arc<Message>>,
    /// `owned` with its charge, once a connection holds it.
    shared: OnceCell<Arc<SharedMessage>>,
    /// The caller has provided `owned`, so other `Copies` may refer to the same allocation.
    is_aliased: bool,
    has_recipient: Cell<bool>,
    packet: RefCell<Packet>,
}

/// The form of a packet's topic. A message belongs to at most one tenant, so it has only one local form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Names {
    Global,
    Local,
}

/// All that differs between the packets of one message, except for the packet id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Form {
    version: Version,
    qos: QoS,
    retain: bool,
    dup: bool,
    names: Names,
}

/// The last packet.
#[derive(Debug, Default)]
struct Packet {
    form: Option<Form>,
    /// Empty until the second packet of the form: most messages have one receiver.
    bytes: Vec<u8>,
    /// Where the packet id stands.
    id_at: Option<usize>,
}

impl Copies {
    pub fn of(message: Arc<Message>) -> Self {
        Self { owned: OnceCell::from(message), is_aliased: true, ..Self::default() }
    }

    pub(super) fn of_shared(shared: Arc<SharedMessage>) -> Self {
        let copies = Self::of(shared.message.clone());
        Self { shared: OnceCell::from(shared), ..copies }
    }

    /// Returns whether the new recipient is the only one so far.
    pub(super) fn add_recipient(&self) -> bool {
        !self.has_recipient.replace(true) && !self.is_aliased
    }

    /// The message, if a connection holds it already.
    pub(crate) fn shared(&self, context: &Context) -> Option<&Arc<SharedMessage>> {
        if self.shared.get().is_some() || !self.is_aliased {
            return self.shared.get();
        }
        let indexed = context.shared_index.get(self.owned.get()?)?;
        Some(self.shared.get_or_init(|| indexed))
    }

    /// Attaches the charge to a message that no connection holds yet.
    pub(crate) fn share(
        &self,
        publication: &Publication<'_>,
        charge: Reservation,
        context: &Context,
    ) -> &Arc<SharedMessage> {
        let index = self.is_aliased.then_some(&context.shared_index);
        self.shared.get_or_init(|| SharedMessage::new(self.owned(publication), charge, index))
    }

    pub fn owned(&self, publication: &Publication<'_>) -> Arc<Message> {
        self.owned.get_or_init(|| publication.to_message()).clone()
    }

    /// Appends a PUBLISH. A packet for many clients is encoded twice, and copied for the others.
    pub(super) fn encode(
        &self,
        out: &mut Vec<u8>,
        publish: &PublishOut<'_>,
        names: Names,
    ) -> Result<(), Oversize> {
        let PublishOut { version, qos, retain, dup, packet_id, .. } = *publish;
        if publish.topic_alias.is_some() || !publish.subscription_ids.is_empty() {
            return encode::publish(out, publish).map(drop);
        }
        let form = Some(Form { version, qos, retain, dup, names });
        let (begin, mut last) = (out.len(), self.packet.borrow_mut());
        if last.form != form {
            *last = Packet { form, ..Packet::default() };
            return encode::publish(out, publish).map(drop);
        }
        if last.bytes.is_empty() {
            let id_at = encode::publish(out, publish)?;
            if out.len() - begin <= COPIED_BYTES_MAX {
                last.id_at = id_at.map(|at| at - begin);
                last.bytes.extend_from_slice(&out[begin..]);
            }
            return Ok(());
        }
        out.extend_from_slice(&last.bytes);
        if let Some(at) = last.id_at {
            out[begin + at..][..2].copy_from_slice(&packet_id.to_be_bytes());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::publication;

    #[test]
    fn packets_are_as_if_encoded_alone() {
        for payload in [vec![b'x'; 10], vec![b'y'; COPIED_BYTES_MAX]] {
            let message = publication("a/b", &payload, QoS::ExactlyOnce, 0);
            let copies = Copies::default();
            let plain = PublishOut::new(Version::V5, &message);
            let forms = [
                plain,
                PublishOut { version: Version::V311, ..plain },
                PublishOut { qos: QoS::AtMostOnce, ..plain },
                PublishOut { retain: true, ..plain },
                PublishOut { dup: true, ..plain },
                PublishOut { subscription_ids: &[7, 8], ..plain },
                PublishOut { topic_alias: Some((3, false)), ..plain },
            ];
            // Once, twice and often in a row, and after others.
            let order = [0, 1, 0, 0, 0, 0, 5, 0, 6, 0, 1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4, 0, 0, 0];
            for (packet_id, form) in (1..).zip(order) {
                let publish = PublishOut { packet_id, ..forms[form] };
                let (mut out, mut alone) = (b"before".to_vec(), b"before".to_vec());
                copies.encode(&mut out, &publish, Names::Global).expect("fits");
                encode::publish(&mut alone, &publish).expect("fits");
                assert_eq!(out, alone, "form {form}, packet id {packet_id}");
            }
        }
    }
}
