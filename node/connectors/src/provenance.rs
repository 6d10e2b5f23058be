//! Separates what is known about the path of a message from what its publisher claims.

use std::collections::BTreeMap;

use ::mqtt::bridge::{ORIGIN_ID, ORIGIN_TIME, user_property};
use ::mqtt::{Properties, Property, encode};
use aws_lc_rs::digest::{SHA256, digest};

use crate::FLOW_HOPS;
use crate::mqtt::form::{HOPS, cluster_of};
use crate::seal::{Content, SEAL, Seal, Sealer};

/// Most flows that may pass a message on, one after the other.
pub const HOPS_MAX: u32 = 8;
/// The part of [`FLOW_HOPS`] that is [unverified](Provenance::unverified_hops).
const UNVERIFIED_HOPS: &str = "flow-hops-unverified";

/// The properties of a message, without the loop-prevention marks that are known to be false.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The flows that are known to have passed the message on. The hop limit applies to these.
    pub hops: u32,
    /// Further flows that a remote broker has reported. They are only passed on: seals do not survive Kafka or Redis, so
    /// a loop through those has to end at their source.
    unverified_hops: u32,
    /// Without the counts.
    properties: Vec<u8>,
}

impl Provenance {
    /// For properties that a flow or a source has written. `default_hops` applies if they have no count.
    pub fn trusted(properties: &[u8], default_hops: u32) -> Self {
        let unverified_hops = count(properties, UNVERIFIED_HOPS).unwrap_or(0);
        let hops = count(properties, FLOW_HOPS).unwrap_or(default_hops).saturating_sub(unverified_hops);
        Self { hops, unverified_hops, properties: retain(properties, |property| !is_count(property)) }
    }

    /// For a message of a client, which may be a bridge.
    pub fn of_client(sealer: Option<&Sealer>, content: Content<'_>, properties: &[u8]) -> Self {
        let mut provenance = Self::of_remote_broker(sealer, content, properties);
        let Some(last) = marks(properties).last() else {
            provenance.unverified_hops = 0;
            return provenance;
        };
        // A bridge would have added a mark behind that of the arrival here, so a local subscriber has copied them.
        let is_copied =
            sealer.is_some_and(|sealer| cluster_of(last) == &*sealer.cluster && last != &*sealer.cluster);
        if is_copied { provenance.derived() } else { provenance }
    }

    /// For a message that a source has received. A cluster's marks are removed if its seal is for other content, and
    /// this cluster's also if its seal is missing or forged. The signatures of other clusters are left to the bridge
    /// that knows their key.
    pub(crate) fn of_remote_broker(sealer: Option<&Sealer>, content: Content<'_>, properties: &[u8]) -> Self {
        let seals = Properties::new(properties).filter_map(|property| Seal::of(&property));
        let mut seals: BTreeMap<&str, Seal<'_>> = seals.map(|seal| (seal.cluster, seal)).collect();
        let here = sealer.map(|sealer| &*sealer.cluster);
        let own = sealer.and_then(|sealer| {
            seals.get(&*sealer.cluster).copied().filter(|seal| seal.is_signed_by(&sealer.public_key))
        });
        if let (Some(here), None) = (here, own) {
            seals.remove(here);
        }
        let digest = if seals.is_empty() { String::new() } else { content.digest() };
        let is_credible = |cluster: &str| match seals.get(cluster) {
            Some(seal) => seal.digest == digest,
            None => here != Some(cluster),
        };
        let kept = retain(properties, |property| match property {
            Property::UserProperty(HOPS, mark) => is_credible(cluster_of(mark)),
            Property::UserProperty(SEAL, _) => {
                Seal::of(property).is_some_and(|seal| seals.contains_key(seal.cluster))
            }
            _ => !is_count(property),
        });
        let unverified_hops = count(properties, FLOW_HOPS).unwrap_or(0).min(HOPS_MAX);
        Self { hops: 0, unverified_hops, properties: kept }.without_inherited_origin()
    }

    /// Whether this cluster's bridges have sealed the message, or those that it was made from, at least `limit` times.
    ///
    /// That ends a loop that transforms messages. But any recipient can copy a seal, so only a bridge may act on this.
    pub fn has_passed_bridges(&self, sealer: &Sealer, limit: u32) -> bool {
        Seal::last(&self.properties, &sealer.cluster)
            .is_some_and(|seal| seal.count >= limit && seal.is_signed_by(&sealer.public_key))
    }

    /// Whether the last mark is that of leaving `cluster`. The message is an echo, unless a client has copied the mark.
    pub fn is_apparent_echo(properties: &[u8], cluster: &str) -> bool {
        marks(properties).last() == Some(cluster)
    }

    pub(crate) fn mark_apparent_echo(mut properties: Vec<u8>, cluster: &str) -> Vec<u8> {
        // Both strings are short.
        let _ = encode::user_property(&mut properties, HOPS, cluster);
        properties
    }

    /// Removes the mark of an [apparent echo](Self::is_apparent_echo) that has turned out to be a new message.
    #[must_use]
    pub fn without_echo_mark(self, cluster: &str) -> Self {
        let is_kept = |property: &Property<'_>| !matches!(property, Property::UserProperty(HOPS, mark) if *mark == cluster);
        Self { properties: retain(&self.properties, is_kept), ..self }
    }

    /// Whether the message has crossed a bridge.
    pub fn is_bridged(&self) -> bool {
        marks(&self.properties).next().is_some()
    }

    /// The provenance of a new message made from this one, which has been nowhere yet. The seals stay, because their
    /// counts end a loop of derived messages.
    #[must_use]
    pub fn derived(&self) -> Self {
        let properties =
            retain(&self.properties, |property| !matches!(property, Property::UserProperty(HOPS, _)));
        Self { properties, ..*self }
    }

    /// Removes the origin that a derived message has inherited, so that a bridge gives it its own. Such a message has
    /// seals but no marks.
    #[must_use]
    pub fn without_inherited_origin(mut self) -> Self {
        let has = |name| user_property(&self.properties, name).is_some();
        if has(ORIGIN_ID) && has(SEAL) && !self.is_bridged() {
            self.properties = retain(&self.properties, |property| {
                !matches!(property, Property::UserProperty(ORIGIN_ID | ORIGIN_TIME, _))
            });
        }
        self
    }

    /// For a new message about this one, such as its dead letter: only what ends loops is kept.
    #[must_use]
    pub fn for_notification(&self) -> Self {
        let is_seal = |property: &Property<'_>| matches!(property, Property::UserProperty(SEAL, _));
        Self { properties: retain(&self.properties, is_seal), ..*self }
    }

    /// The properties of what a flow makes of the message. The first flow leaves the count out.
    pub fn into_next_hop(mut self) -> Vec<u8> {
        if self.hops == 0 && self.unverified_hops == 0 {
            return self.properties;
        }
        self.hops = self.hops.saturating_add(1);
        self.into_properties()
    }

    /// The inverse of [`Self::trusted`].
    pub(crate) fn into_properties(self) -> Vec<u8> {
        let Self { hops, unverified_hops, mut properties } = self;
        let counts = [(FLOW_HOPS, hops.saturating_add(unverified_hops)), (UNVERIFIED_HOPS, unverified_hops)];
        for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            // Both strings are short.
            let _ = encode::user_property(&mut properties, name, &count.to_string());
        }
        properties
    }
}

/// Sixteen hex digits that only this cluster can compute for `text`.
pub fn authentication_tag(sealer: &Sealer, text: &str) -> String {
    // Ed25519 is deterministic. No topic contains NUL, so no message ever carries this seal.
    let seal = sealer.seal(Content { topic: "\0", payload: text.as_bytes() }, &[]);
    let tag = digest(&SHA256, &seal).as_ref().iter().take(8).fold(0, |tag, byte| tag << 8 | u64::from(*byte));
    format!("{tag:016x}")
}

fn marks(properties: &[u8]) -> impl Iterator<Item = &str> {
    Properties::new(properties).filter_map(|property| match property {
        Property::UserProperty(HOPS, mark) => Some(mark),
        _ => None,
    })
}

fn is_count(property: &Property<'_>) -> bool {
    matches!(property, Property::UserProperty(FLOW_HOPS | UNVERIFIED_HOPS, _))
}

fn count(properties: &[u8], wanted: &str) -> Option<u32> {
    Properties::new(properties).find_map(|property| match property {
        Property::UserProperty(name, count) if name == wanted => count.parse().ok(),
        _ => None,
    })
}

fn retain(properties: &[u8], keep: impl Fn(&Property<'_>) -> bool) -> Vec<u8> {
    let mut kept = Vec::with_capacity(properties.len());
    for property in Properties::new(properties).filter(|property| keep(property)) {
        // It was decoded from this form, so it fits.
        let _ = encode::property(&mut kept, property);
    }
    kept
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const CONTENT: Content<'static> = Content { topic: "plant/valve", payload: b"open" };

    fn sealer(cluster: &str, secret: &str) -> Arc<Sealer> {
        Sealer::new(cluster.into(), secret.as_bytes())
    }

    fn wire(pairs: &[(&str, &str)]) -> Vec<u8> {
        let mut wire = Vec::new();
        pairs.iter().for_each(|(name, value)| encode::user_property(&mut wire, name, value).expect("short"));
        wire
    }

    #[test]
    fn a_mark_needs_an_authentic_seal_for_the_same_content() {
        let here = sealer("a", "secret");
        let marks = wire(&[(HOPS, "a<00ff"), (HOPS, "a")]);
        let (sealed, forged) = (here.seal(CONTENT, &marks), sealer("a", "guess").seal(CONTENT, &marks));
        for (properties, content, expected) in [
            (&sealed, CONTENT, (true, true)),
            (&sealed, Content { topic: "site/plant/valve", ..CONTENT }, (true, true)),
            (&sealed, Content { topic: "plant/door", ..CONTENT }, (false, true)),
            (&sealed, Content { payload: b"shut", ..CONTENT }, (false, true)),
            (&forged, CONTENT, (false, false)),
            (&marks, CONTENT, (false, false)),
        ] {
            let provenance = Provenance::of_client(Some(&here), content, properties);
            assert_eq!(
                (provenance.is_bridged(), provenance.has_passed_bridges(&here, 1)),
                expected,
                "{content:?}"
            );
        }
    }

    #[test]
    fn an_unsealed_mark_of_another_cluster_stays() {
        let here = sealer("a", "secret");
        assert!(Provenance::of_client(Some(&here), CONTENT, &wire(&[(HOPS, "b")])).is_bridged());
    }

    #[test]
    fn a_loop_that_transforms_messages_is_counted_for_bridges_only() {
        let (here, mut properties) = (sealer("a", "secret"), Vec::new());
        for round in 0..=HOPS_MAX {
            let provenance = Provenance::of_client(Some(&here), CONTENT, &properties);
            assert_eq!(
                (provenance.hops, provenance.has_passed_bridges(&here, HOPS_MAX)),
                (0, round == HOPS_MAX)
            );
            let sent = Content { payload: b"other", ..CONTENT };
            properties = here.seal(sent, &provenance.for_notification().into_next_hop());
        }
    }

    #[test]
    fn a_count_of_a_client_is_never_enforced() {
        let plain = Provenance::of_client(None, CONTENT, &wire(&[(FLOW_HOPS, "8"), ("k", "v")]));
        assert_eq!(plain.into_next_hop(), wire(&[("k", "v")]));

        let bridged = wire(&[(HOPS, "b"), (FLOW_HOPS, "4294967295"), (UNVERIFIED_HOPS, "0")]);
        let next = Provenance::of_client(None, CONTENT, &bridged).into_next_hop();
        assert_eq!(next, wire(&[(HOPS, "b"), (FLOW_HOPS, "9"), (UNVERIFIED_HOPS, "8")]));
        assert_eq!(Provenance::trusted(&next, 1).hops, 1);
    }
}
