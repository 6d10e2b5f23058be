//! The identity of a message: its `msg-id`, within the scope of its publisher.

use aws_lc_rs::digest::{Context, SHA256};
use mqtt::bridge::{HOPS, ORIGIN_ID, user_property};
use mqtt::{Publication, tenant};
use site_link::seal::SEAL;

use crate::{CONSUMER_PREFIX, Cluster};

/// 128 bits of SHA-256. A collision would lose a message, so the hash must withstand chosen input.
pub(super) type Digest = [u8; 16];

/// The value of the first `msg-id` user property, unless it is empty.
fn message_id(properties: &[u8]) -> Option<&str> {
    user_property(properties, "msg-id")
}

/// Whether a message may be deduplicated, so that the log must name its user.
#[inline]
pub fn has_message_id(properties: &[u8]) -> bool {
    !properties.is_empty()
        && message_id(properties).or_else(|| user_property(properties, ORIGIN_ID)).is_some()
}

/// A scoped `msg-id`. Snapshots store both hashes, so their input can change only with a feature level.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScopedId {
    /// Only decides whose IDs are evicted, so a collision loses no message.
    pub owner: u64,
    /// The owner before [`Cluster::has_tenant_shares`].
    pub legacy_owner: u64,
    pub digest: Digest,
}

/// An owner within a tenant consists of this byte, 32 bits of the tenant's hash, and 24 bits of its own.
const TENANT_MARK: u64 = 0xff << 56;
const OWN_BITS: u32 = 24;

/// The hash of an owner's tenant. One in 256 other owners gets one by chance, and has that tenant to itself.
pub(super) fn tenant_of(owner: u64) -> Option<u32> {
    (owner >= TENANT_MARK).then_some((owner >> OWN_BITS) as u32)
}

/// Whose message it is.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    user: Option<&'a str>,
    /// The declared tenant of the client ID.
    of_client: Option<&'a str>,
    /// The tenant that holds the ID. It follows from the input of the digest, so an ID always has the same owner.
    tenant: Option<&'a str>,
    /// Keeps its IDs apart from those of an earlier tenant of that name, in a sink that has outlived that one.
    retired_ms: u64,
    knows_bridges: bool,
    /// A flow has made the message from a bridged one, whose retries it repeats.
    is_derived: bool,
}

impl<'a> Scope<'a> {
    #[inline]
    pub(super) fn of(message: &Publication<'a>, user: Option<&'a str>, cluster: &Cluster) -> Self {
        let Publication { topic, publisher, properties, .. } = *message;
        if properties.is_empty() {
            return Self::default();
        }
        let of_client = cluster.settings.tenant_of(publisher).map(|(tenant, _)| tenant);
        let tenant = match user {
            _ if !cluster.has_tenant_shares() => None,
            Some(user) => tenant::split_name(user).map(|(tenant, _)| tenant),
            None if publisher.is_empty() || publisher.starts_with(CONSUMER_PREFIX) => tenant::of_topic(topic),
            None => of_client,
        };
        let retired_ms = tenant.map_or(0, |tenant| cluster.settings.tenant_retired_ms(tenant));
        let is_derived = publisher.starts_with(CONSUMER_PREFIX)
            && cluster.deduplicates_derived_messages()
            && user_property(properties, SEAL).is_some();
        Self { user, of_client, tenant, retired_ms, is_derived, knows_bridges: cluster.has_bridges() }
    }
}

impl ScopedId {
    /// The client ID is not part of the scope, because a retry may come from a new one.
    pub(super) fn of(message: &Publication<'_>, scope: Scope<'_>) -> Option<Self> {
        let Scope { user, of_client, tenant, retired_ms, knows_bridges, is_derived } = scope;
        let is_bridged = is_derived || (knows_bridges && user_property(message.properties, HOPS).is_some());
        let origin_id = is_bridged.then(|| user_property(message.properties, ORIGIN_ID)).flatten();
        let id = origin_id.or_else(|| message_id(message.properties))?.as_bytes();
        let Publication { topic, payload, publisher, .. } = *message;
        let (kind, name, topic, payload) = match user {
            Some(user) => ("user", user, "", &[][..]),
            // The log does not name the API key, but a key cannot publish outside its topics.
            None if publisher.is_empty() => ("api", "", topic, &[][..]),
            // A flow copies the property from any user's message, and to every row that it derives from it.
            None if publisher.starts_with(CONSUMER_PREFIX) => ("flow", publisher, topic, payload),
            // A sink outside tenants may take the messages of several.
            None => ("anonymous", of_client.unwrap_or_default(), "", &[][..]),
        };
        // A bridge is one user for all users of its site.
        let (topic, payload) = if is_bridged { (message.topic, message.payload) } else { (topic, payload) };
        let (kind, name) = (kind.as_bytes(), name.as_bytes());
        let legacy_owner = u64::from_le_bytes(hash(&[kind, name]));
        let owner = tenant.map_or(legacy_owner, |tenant| {
            let tenant = u64::from(u32::from_le_bytes(hash(&[tenant.as_bytes()])));
            TENANT_MARK | tenant << OWN_BITS | legacy_owner >> (u64::BITS - OWN_BITS)
        });
        let mut digest: Digest = hash(&[kind, name, topic.as_bytes(), payload, id]);
        if retired_ms > 0 {
            digest = hash(&[&digest, &retired_ms.to_le_bytes()]);
        }
        Some(Self { owner, legacy_owner, digest })
    }
}

/// The first `N` bytes of the SHA-256 of the length-prefixed parts.
fn hash<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_le_bytes());
        context.update(part);
    }
    let mut prefix = [0; N];
    prefix.copy_from_slice(&context.finish().as_ref()[..N]);
    prefix
}
