//! Finds connections by user name and by address, so that a ban or a changed user visits only those that it may concern.
//!
//! It stores 32-bit hashes instead of pointers and names, to keep idle connections small. So a lookup yields candidates,
//! which the caller has to check.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// The hash of a client ID.
pub(super) type ClientKey = u32;

/// What a connection is found by.
pub(super) struct Attributes {
    pub address: Option<IpAddr>,
    /// The hashes of its canonical user name, and of its canonical client ID if that differs from the ID.
    pub names: [Option<u32>; 2],
}

#[derive(Default)]
pub(super) struct ClientIndex {
    names: Relation<u32>,
    v4: Relation<[u8; 4]>,
    v6: Relation<[u8; 16]>,
}

impl ClientIndex {
    pub(super) fn insert(&mut self, client: ClientKey, attributes: &Attributes) {
        attributes.names.iter().flatten().for_each(|name| self.names.insert(client, *name));
        match attributes.address.map(|address| address.to_canonical()) {
            Some(IpAddr::V4(address)) => self.v4.insert(client, address.octets()),
            Some(IpAddr::V6(address)) => self.v6.insert(client, address.octets()),
            None => {}
        }
    }

    /// Needs no attributes, because a closed socket may not know its peer's address.
    pub(super) fn remove(&mut self, client: ClientKey) {
        self.names.remove(client);
        self.v4.remove(client);
        self.v6.remove(client);
    }

    pub(super) fn named(&self, name: u32) -> Vec<ClientKey> {
        self.names.between(name, name)
    }

    pub(super) fn within(&self, addresses: RangeInclusive<IpAddr>) -> Vec<ClientKey> {
        match addresses.into_inner() {
            (IpAddr::V4(first), IpAddr::V4(last)) => self.v4.between(first.octets(), last.octets()),
            (IpAddr::V6(first), IpAddr::V6(last)) => self.v6.between(first.octets(), last.octets()),
            _ => Vec::new(),
        }
    }
}

/// Pairs of a client and a value, ordered both ways. The default value is the least.
#[derive(Default)]
struct Relation<V> {
    by_value: BTreeSet<(V, ClientKey)>,
    by_client: BTreeSet<(ClientKey, V)>,
}

impl<V: Copy + Default + Ord> Relation<V> {
    fn insert(&mut self, client: ClientKey, value: V) {
        self.by_value.insert((value, client));
        self.by_client.insert((client, value));
    }

    fn remove(&mut self, client: ClientKey) {
        while let Some(&(next, value)) = self.by_client.range((client, V::default())..).next()
            && next == client
        {
            self.by_client.remove(&(client, value));
            self.by_value.remove(&(value, client));
        }
    }

    fn between(&self, first: V, last: V) -> Vec<ClientKey> {
        self.by_value.range((first, 0)..=(last, ClientKey::MAX)).map(|(_, client)| *client).collect()
    }
}

#[cfg(test)]
mod tests {
    use auth::Network;

    use super::*;

    #[test]
    fn a_network_finds_only_its_own_clients() {
        let mut index = ClientIndex::default();
        let addresses =
            ["10.0.0.0", "10.0.0.255", "10.0.1.0", "::ffff:10.0.0.7", "2001:db8::1", "2001:db8::2"];
        for (client, address) in (0..).zip(addresses) {
            index.insert(
                client,
                &Attributes { address: address.parse().ok(), names: [Some(7), Some(client)] },
            );
        }
        let within = |index: &ClientIndex, address: &str, bits| {
            index.within(Network::of(address.parse().unwrap(), bits).unwrap().addresses())
        };
        assert_eq!(within(&index, "10.0.0.9", 24), [0, 3, 1]);
        assert_eq!(within(&index, "2001:db8::2", 128), [5]);
        assert_eq!(within(&index, "::", 0), [4, 5]);
        assert!(within(&index, "10.0.2.0", 24).is_empty());
        [0, 3, 5].into_iter().for_each(|client| index.remove(client));
        assert_eq!((within(&index, "0.0.0.0", 0), within(&index, "::", 0)), (vec![1, 2], vec![4]));
        assert_eq!((index.named(7), index.named(3)), (vec![1, 2, 4], vec![]));
    }
}
