//! The clean subscribers of one filter on this node.

use std::sync::Arc;

use session::Conn;
use state::StoredOptions;
use state::limits::ONLINE_MAX;

/// Most subscribers in a chunk of a long list.
const CHUNK_MAX: usize = 512;
/// A list with more chunks has very many subscribers: about as many as persistent sessions with which a message is a
/// broadcast.
const CHUNKS_MANY: usize = ONLINE_MAX / CHUNK_MAX;

/// One clean subscriber of a filter.
#[derive(Clone)]
pub struct Subscriber {
    pub conn: Arc<Conn>,
    pub options: StoredOptions,
    /// Subscription identifier; 0: none.
    pub id: u32,
}

/// The subscribers of one filter, ordered by connection. Publishers clone the `Arc` under the lock and
/// deliver after it. A change copies what a publisher has meanwhile, which is little: one chunk, and the list of chunks.
#[derive(Default)]
pub enum Subscribers {
    #[default]
    None,
    One(Subscriber),
    Many(Arc<Vec<Chunk>>),
}

/// Never empty.
type Chunk = Arc<Vec<Subscriber>>;

/// The subscribers of one filter, to deliver to without the index's lock.
pub enum Recipients {
    One(Subscriber),
    Many(Arc<Vec<Chunk>>),
}

impl Recipients {
    /// Whether there are so many that one turn of an event loop is too short for them.
    pub fn are_many(&self) -> bool {
        matches!(self, Self::Many(chunks) if chunks.len() > CHUNKS_MANY)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Subscriber> {
        let (one, chunks): (_, &[Chunk]) = match self {
            Self::One(only) => (Some(only), &[]),
            Self::Many(chunks) => (None, chunks.as_slice()),
        };
        one.into_iter().chain(chunks.iter().flat_map(|chunk| chunk.iter()))
    }
}

/// The position of a connection in an ordered list of subscribers.
pub fn find(list: &[Subscriber], conn_id: u64) -> Result<usize, usize> {
    // Most that subscribe have connected last. A search would read many connections.
    if list.last().is_none_or(|last| last.conn.id() < conn_id) {
        return Err(list.len());
    }
    list.binary_search_by_key(&conn_id, |subscriber| subscriber.conn.id())
}

/// The chunk that has the connection, if any has.
fn chunk_of(chunks: &[Chunk], conn_id: u64) -> usize {
    let begins_before = |chunk: &Chunk| chunk[0].conn.id() <= conn_id;
    match chunks.split_last() {
        Some((last, others)) if begins_before(last) => others.len(),
        _ => chunks.partition_point(begins_before).saturating_sub(1),
    }
}

impl Subscribers {
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::None)
    }

    pub fn len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::Many(chunks) => chunks.iter().map(|chunk| chunk.len()).sum(),
        }
    }

    pub fn get(&self, conn_id: u64) -> Option<&Subscriber> {
        match self {
            Self::None => None,
            Self::One(only) => Some(only).filter(|only| only.conn.id() == conn_id),
            Self::Many(chunks) => {
                let chunk = &chunks[chunk_of(chunks, conn_id)];
                find(chunk, conn_id).ok().map(|at| &chunk[at])
            }
        }
    }

    /// `None`: there are none.
    pub fn recipients(&self) -> Option<Recipients> {
        match self {
            Self::None => None,
            Self::One(only) => Some(Recipients::One(only.clone())),
            Self::Many(chunks) => Some(Recipients::Many(chunks.clone())),
        }
    }

    /// Adds a subscriber or replaces its subscription. True if it is new.
    pub fn put(&mut self, subscriber: Subscriber) -> bool {
        match self {
            Self::None => {
                *self = Self::One(subscriber);
                true
            }
            Self::One(only) if only.conn.id() == subscriber.conn.id() => {
                *only = subscriber;
                false
            }
            Self::One(only) => {
                let mut both = vec![only.clone(), subscriber];
                both.sort_unstable_by_key(|subscriber| subscriber.conn.id());
                *self = Self::Many(Arc::new(vec![Arc::new(both)]));
                true
            }
            Self::Many(chunks) => put(Arc::make_mut(chunks), subscriber),
        }
    }

    pub fn take(&mut self, conn_id: u64) {
        match self {
            Self::One(only) if only.conn.id() == conn_id => *self = Self::None,
            Self::Many(chunks) => {
                let chunks = Arc::make_mut(chunks);
                let at = chunk_of(chunks, conn_id);
                let chunk = Arc::make_mut(&mut chunks[at]);
                if let Ok(at) = find(chunk, conn_id) {
                    chunk.remove(at);
                }
                if chunk.len() < chunk.capacity() / 4 {
                    chunk.shrink_to(2 * chunk.len());
                }
                if chunk.is_empty() {
                    chunks.remove(at);
                }
                match chunks.as_slice() {
                    [] => *self = Self::None,
                    [chunk] if chunk.len() == 1 => *self = Self::One(chunk[0].clone()),
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

fn put(chunks: &mut Vec<Chunk>, subscriber: Subscriber) -> bool {
    let (conn_id, last) = (subscriber.conn.id(), chunks.len() - 1);
    let number = chunk_of(chunks, conn_id);
    let chunk = Arc::make_mut(&mut chunks[number]);
    match find(chunk, conn_id) {
        Ok(at) => {
            chunk[at] = subscriber;
            return false;
        }
        Err(at) if chunk.len() < CHUNK_MAX => chunk.insert(at, subscriber),
        // New connections come last, so most chunks stay full.
        Err(CHUNK_MAX) if number == last => chunks.push(Arc::new(vec![subscriber])),
        Err(at) => {
            let mut upper = chunk.split_off(CHUNK_MAX / 2);
            match at.checked_sub(CHUNK_MAX / 2) {
                Some(at) => upper.insert(at, subscriber),
                None => chunk.insert(at, subscriber),
            }
            chunks.insert(number + 1, Arc::new(upper));
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use rustix::time::{ClockId, clock_gettime};
    use session::Limits;
    use session::testing::Harness;

    use super::*;

    fn conns(count: usize) -> Vec<Arc<Conn>> {
        let transport = Harness::new(Limits::default()).transport;
        (0..count).map(|_| Conn::new(transport.clone())).collect()
    }

    fn subscriber(conn: &Arc<Conn>, id: u32) -> Subscriber {
        Subscriber { conn: conn.clone(), options: StoredOptions::default(), id }
    }

    #[test]
    fn a_change_beside_a_publisher_copies_little() {
        const SUBSCRIBERS: usize = 50_000;
        /// Far above what it takes, and far below what it would if each change copied them all.
        const SECONDS: i64 = 5;
        let (conns, mut all) = (conns(SUBSCRIBERS), Subscribers::default());
        let begun = clock_gettime(ClockId::ThreadCPUTime).tv_sec;
        for conn in &conns {
            let publisher = all.recipients();
            assert!(all.put(subscriber(conn, 0)));
            drop(publisher);
        }
        for conn in &conns {
            let publisher = all.recipients();
            all.take(conn.id());
            drop(publisher);
        }
        assert!(all.is_empty());
        assert!(clock_gettime(ClockId::ThreadCPUTime).tv_sec - begun < SECONDS);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn a_long_list_keeps_its_order(steps in prop::collection::vec((0..3u8, 0..2_000usize), 0..6_000)) {
            let (conns, mut all, mut model) = (conns(2_000), Subscribers::default(), BTreeMap::new());
            // In order first, as clients connect.
            let begin = (0..1_500).map(|n| (1, n));
            for (id, (kind, n)) in (0..).zip(begin.chain(steps)) {
                let conn = &conns[n];
                let publisher = all.recipients();
                if kind == 0 {
                    all.take(conn.id());
                    model.remove(&conn.id());
                } else {
                    let is_new = model.insert(conn.id(), id).is_none();
                    prop_assert_eq!(all.put(subscriber(conn, id)), is_new);
                }
                drop(publisher);
                prop_assert_eq!(all.get(conn.id()).map(|s| s.id), model.get(&conn.id()).copied());
            }
            let found = all.recipients();
            let found: Vec<_> = found.iter().flat_map(Recipients::iter).map(|s| (s.conn.id(), s.id)).collect();
            prop_assert_eq!(all.len(), model.len());
            prop_assert_eq!(found, model.into_iter().collect::<Vec<_>>());
        }
    }
}
