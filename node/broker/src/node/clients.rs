//! The client ids that connections of this node own.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use hashbrown::HashTable;
use parking_lot::Mutex;
use session::Conn;
use state::Incarnation;
use util::linear::Tables;

/// Connections of a table on average, at most. All log-ins wait while a table grows.
const TABLE_TARGET: usize = 1024;

/// The node's accepted connections by client id. The id is stored in the connection, so an entry costs only a
/// pointer.
#[derive(Default)]
pub struct Clients {
    connections: Mutex<Tables<HashTable<Arc<Conn>>, TABLE_TARGET>>,
    /// Clients choose their ids, so the hash must not be predictable.
    hasher: RandomState,
}

impl Clients {
    /// Registers a connection as the owner of its client id, unless a newer one is registered. An older connection is not
    /// closed here: its own takeover effect does that.
    pub fn insert(&self, conn: Arc<Conn>) {
        debug_assert!(conn.claim().is_some(), "only accepted connections own a client id");
        let hash = self.hash(conn.client());
        let mut connections = self.connections.lock();
        let replaced = match connections.find_mut(hash, |c| c.client() == conn.client()) {
            Some(newer) if newer.incarnation() > conn.incarnation() => None,
            Some(older) => Some(std::mem::replace(older, conn)),
            None => {
                connections.insert(hash, conn, |c| self.hash(c.client()));
                None
            }
        };
        drop(connections);
        // Outside of the lock, because the last holder of a connection closes its descriptor.
        drop(replaced);
    }

    /// Removes a connection that has ended.
    pub fn leave(&self, conn: &Arc<Conn>) {
        let is_it = |known: &Arc<Conn>| Arc::ptr_eq(known, conn);
        self.connections.lock().remove(self.hash(conn.client()), is_it, |c| self.hash(c.client()));
    }

    /// The connection that owns the client id in exactly this incarnation.
    pub fn owner(&self, client: &str, incarnation: Incarnation) -> Option<Arc<Conn>> {
        self.get(client).filter(|conn| conn.incarnation() == Some(incarnation))
    }

    pub fn get(&self, client: &str) -> Option<Arc<Conn>> {
        self.connections.lock().find(self.hash(client), |conn| conn.client() == client).cloned()
    }

    fn hash(&self, client: &str) -> u64 {
        self.hasher.hash_one(client)
    }

    /// The connections of persistent sessions, the oldest first.
    pub fn persistent(&self) -> Vec<Arc<Conn>> {
        let mut all: Vec<_> =
            self.connections.lock().iter().filter(|conn| conn.is_persistent()).cloned().collect();
        all.sort_unstable_by_key(|conn| conn.id());
        all
    }

    /// Every connection, the oldest first.
    pub fn all(&self) -> Vec<Arc<Conn>> {
        let mut all: Vec<_> = self.connections.lock().iter().cloned().collect();
        all.sort_unstable_by_key(|conn| conn.id());
        all
    }

    /// Every connection, the oldest first; the registry is empty afterwards.
    pub fn drain(&self) -> Vec<Arc<Conn>> {
        let drained = std::mem::take(&mut *self.connections.lock());
        let mut all: Vec<_> = drained.iter().cloned().collect();
        all.sort_unstable_by_key(|conn| conn.id());
        all
    }

    pub fn len(&self) -> usize {
        self.connections.lock().len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
