//! The packet IDs of a client's own QoS 2 publishes whose PUBREL has not arrived.

use std::collections::BTreeMap;

/// A checksum of the topic and payload of a publish.
pub(crate) type Digest = u32;

/// The digest of a publish that was applied before the cluster kept digests. No publish has it.
pub(crate) const NO_DIGEST: Digest = 0;

pub(crate) fn digest(topic: &str, payload: &[u8]) -> Digest {
    crc32c::crc32c_append(crc32c::crc32c(topic.as_bytes()), payload).max(1)
}

#[derive(Clone, Copy, Debug)]
struct Receipt {
    digest: Digest,
    /// The publish was unreleased where a restored log ends. The client may have released and reused the ID since, so the
    /// ID alone does not identify a duplicate.
    is_in_doubt: bool,
}

/// Either all receipts are in doubt, or none is. The size of this type is part of a session's replicated cost.
#[derive(Clone, Debug)]
pub(crate) struct Receipts(BTreeMap<u16, Receipt>);

impl Receipts {
    pub(crate) const EMPTY: Self = Self(BTreeMap::new());

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn contains(&self, packet_id: u16) -> bool {
        self.0.get(&packet_id).is_some_and(|receipt| !receipt.is_in_doubt)
    }

    pub(crate) fn insert(&mut self, packet_id: u16, digest: Digest) {
        // A client retransmits in the original order [MQTT-4.6.0-1], so no older publish can follow this one.
        if self.0.first_key_value().is_some_and(|(_, receipt)| receipt.is_in_doubt) {
            self.0.clear();
        }
        self.0.insert(packet_id, Receipt { digest, is_in_doubt: false });
    }

    /// Returns false if the ID is unknown.
    pub(crate) fn release(&mut self, packet_id: u16) -> bool {
        self.0.remove(&packet_id).is_some()
    }

    /// The digest of the publish that had this ID before a restore.
    pub(crate) fn doubted(&self, packet_id: u16) -> Option<Digest> {
        self.0.get(&packet_id).filter(|receipt| receipt.is_in_doubt).map(|receipt| receipt.digest)
    }

    /// Puts all IDs in doubt. An ID without a digest is forgotten, because a duplicate is better than a loss.
    pub(crate) fn doubt(&mut self) {
        self.0.retain(|_, receipt| {
            receipt.is_in_doubt = true;
            receipt.digest != NO_DIGEST
        });
    }

    fn select(&self, is_in_doubt: bool) -> impl Iterator<Item = (u16, Digest)> {
        let selected = self.0.iter().filter(move |(_, receipt)| receipt.is_in_doubt == is_in_doubt);
        selected.map(|(id, receipt)| (*id, receipt.digest))
    }

    pub(super) fn packet_ids(&self) -> Vec<u16> {
        self.select(false).map(|(id, _)| id).collect()
    }

    pub(super) fn digests(&self) -> Vec<(u16, Digest)> {
        self.select(false).filter(|(_, digest)| *digest != NO_DIGEST).collect()
    }

    pub(super) fn in_doubt(&self) -> Vec<(u16, Digest)> {
        self.select(true).collect()
    }

    pub(super) fn from_snapshot(
        packet_ids: Vec<u16>,
        digests: Vec<(u16, Digest)>,
        in_doubt: Vec<(u16, Digest)>,
    ) -> Self {
        let receipt = |is_in_doubt| move |(id, digest)| (id, Receipt { digest, is_in_doubt });
        let unreleased = packet_ids.into_iter().map(|id| (id, NO_DIGEST)).chain(digests);
        let mut receipts = BTreeMap::new();
        receipts.extend(unreleased.map(receipt(false)));
        receipts.extend(in_doubt.into_iter().map(receipt(true)));
        Self(receipts)
    }
}
