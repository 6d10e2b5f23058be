//! The client ids that connections of this node own.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::ops::ControlFlow;
use std::sync::Arc;

use accounting::{Owner, Requester};
use auth::{Network, canonical};
use session::Conn;
use smallvec::SmallVec;
use state::Incarnation;
use util::env;
use util::linear::{Bucket, Table};
use util::sharded::ShardedRwLock;
use util::steps::run_steps;

use super::client_index::{Attributes, ClientIndex, ClientKey};

/// Buckets that a scan copies per lock acquisition: up to about 1,000 connections.
const SCAN_BUCKETS: usize = 32;

/// The owner that an accepted connection is charged to.
pub(crate) fn owner_of(conn: &Conn) -> Owner {
    let user = conn.principal().map(|principal| &principal.name);
    conn.claim().map_or(Owner::Node, |(client, _)| Owner::of_client(user, client))
}

/// The connection's place in a fair queue.
pub(crate) fn requester_of(conn: &Conn) -> Requester {
    Requester { owner: owner_of(conn), client: conn.claim().map(|(client, _)| client.clone()) }
}

/// The node's accepted connections.
#[derive(Default)]
pub struct Clients {
    /// Every delivery to a persistent session reads it.
    registry: ShardedRwLock<Registry>,
    /// Clients choose their ids, so the hash must not be predictable.
    hasher: RandomState,
}

#[derive(Default)]
struct Registry {
    /// By client id. The id is stored in the connection, so an entry costs only a pointer.
    connections: Table<Arc<Conn>>,
    /// Client ids may share a key. Its entries stay until the last of them leaves.
    index: ClientIndex,
}

/// The hash in the table. It derives from the key, so that the index can find a connection.
fn spread(key: ClientKey) -> u64 {
    u64::from(key).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn oldest_first(connections: impl IntoIterator<Item = Arc<Conn>>) -> Vec<Arc<Conn>> {
    // Reading the ID from the connection would cost a cache miss per comparison.
    let mut all: Vec<_> = connections.into_iter().map(|conn| (conn.id(), conn)).collect();
    all.sort_unstable_by_key(|(id, _)| *id);
    all.dedup_by_key(|(id, _)| *id);
    all.into_iter().map(|(_, conn)| conn).collect()
}

impl Clients {
    /// Registers a connection as the owner of its client id, unless a newer one is registered. An older connection is not
    /// closed here: its own takeover effect does that.
    pub fn insert(&self, conn: Arc<Conn>) {
        debug_assert!(conn.claim().is_some(), "only accepted connections own a client id");
        let (key, attributes) = (self.key(conn.client()), self.attributes(&conn));
        let mut registry = self.registry.write();
        let replaced = match registry.connections.find_mut(spread(key), |c| c.client() == conn.client()) {
            Some(newer) if newer.incarnation() > conn.incarnation() => return,
            Some(older) => Some(std::mem::replace(older, conn)),
            None => {
                registry.connections.insert(spread(key), conn);
                None
            }
        };
        if replaced.is_some() && self.with_key(&registry, key).len() == 1 {
            registry.index.remove(key);
        }
        registry.index.insert(key, &attributes);
        drop(registry);
        // Outside of the lock, because the last holder of a connection closes its descriptor.
        drop(replaced);
    }

    /// Removes a connection that has ended.
    pub fn leave(&self, conn: &Arc<Conn>) {
        let (key, is_it) = (self.key(conn.client()), |known: &Arc<Conn>| Arc::ptr_eq(known, conn));
        let mut registry = self.registry.write();
        let removed = registry.connections.remove(spread(key), is_it);
        if removed.is_some() && self.with_key(&registry, key).is_empty() {
            registry.index.remove(key);
        }
    }

    /// May make a system call.
    fn attributes(&self, conn: &Conn) -> Attributes {
        let user = conn.principal().map(|principal| canonical(&principal.name));
        let client = Some(canonical(conn.client())).filter(|client| client != conn.client());
        let names = [user, client].map(|name| name.map(|name| self.key(&name)));
        Attributes { address: conn.address().map(|address| address.ip()), names }
    }

    /// The connections whose user name or client id is `name` in any Unicode form, and rarely others. The oldest first.
    pub(crate) fn named(&self, name: &str) -> Vec<Arc<Conn>> {
        let name = self.key(&canonical(name));
        self.candidates(|index| [index.named(name), vec![name]].concat())
    }

    /// The connections from a network, and rarely others. The oldest first.
    pub(crate) fn within(&self, network: &Network) -> Vec<Arc<Conn>> {
        self.candidates(|index| index.within(network.addresses()))
    }

    fn candidates(&self, keys: impl FnOnce(&ClientIndex) -> Vec<ClientKey>) -> Vec<Arc<Conn>> {
        let registry = self.registry.read();
        let keys = keys(&registry.index);
        let found: Vec<_> = keys.into_iter().flat_map(|key| self.with_key(&registry, key)).collect();
        drop(registry);
        oldest_first(found)
    }

    fn with_key(&self, registry: &Registry, key: ClientKey) -> SmallVec<Arc<Conn>, 1> {
        let mut found = SmallVec::new();
        // A search that accepts nothing sees every entry with this hash.
        registry.connections.find(spread(key), |conn| {
            if self.key(conn.client()) == key {
                found.push(conn.clone());
            }
            false
        });
        found
    }

    /// The connection that owns the client id in exactly this incarnation.
    pub fn owner(&self, client: &str, incarnation: Incarnation) -> Option<Arc<Conn>> {
        self.get(client).filter(|conn| conn.incarnation() == Some(incarnation))
    }

    pub fn get(&self, client: &str) -> Option<Arc<Conn>> {
        self.registry.read().connections.find(self.hash(client), |conn| conn.client() == client).cloned()
    }

    fn key(&self, name: &str) -> ClientKey {
        self.hasher.hash_one(name) as ClientKey
    }

    fn hash(&self, client: &str) -> u64 {
        spread(self.key(client))
    }

    /// The connections of persistent sessions, the oldest first. Not for `apply`.
    pub fn persistent(&self) -> Vec<Arc<Conn>> {
        let mut all = self.all();
        all.retain(|conn| conn.is_persistent());
        all
    }

    /// Every connection, the oldest first. Not for `apply`.
    pub fn all(&self) -> Vec<Arc<Conn>> {
        let all: Vec<_> = self.registry.read().connections.iter().cloned().collect();
        oldest_first(all)
    }

    /// Visits every connection, the oldest first. If that takes long, the runtime's other tasks move to another thread.
    pub(crate) fn visit_all(&self, mut visit: impl FnMut(&Arc<Conn>)) {
        let began = env::now();
        let mut all = self.all().into_iter();
        run_steps(began, || {
            let Some(conn) = all.next() else { return ControlFlow::Break(()) };
            visit(&conn);
            ControlFlow::Continue(())
        });
    }

    /// As [`Self::all`], but never blocks connects for long. It may miss a few connections if the table shrinks meanwhile.
    pub(crate) fn scan(&self) -> Vec<Arc<Conn>> {
        let mut found = Vec::with_capacity(self.len());
        for page in 0.. {
            let registry = self.registry.read();
            let Some(buckets) = registry.connections.slots().chunks(SCAN_BUCKETS).nth(page) else { break };
            found.extend(buckets.iter().flat_map(Bucket::entries).cloned());
        }
        oldest_first(found)
    }

    /// Every connection, the oldest first; the registry is empty afterwards.
    pub fn drain(&self) -> Vec<Arc<Conn>> {
        let drained = std::mem::take(&mut *self.registry.write());
        oldest_first(drained.connections.iter().cloned())
    }

    pub fn len(&self) -> usize {
        self.registry.read().connections.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
