//! When a node wrote each byte of a client's connection. That tells a packet that was already in flight at some moment
//! from one that the node sent afterwards.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use crate::now_ms;

thread_local! {
    /// By the address of the client.
    static ACCEPTED: RefCell<BTreeMap<SocketAddr, WriteLog>> = RefCell::default();
}

#[derive(Clone, Default)]
pub struct WriteLog(Arc<Mutex<Vec<Write>>>);

struct Write {
    /// The offset in the byte stream at which it ends.
    end: usize,
    at_ms: u64,
}

impl WriteLog {
    /// Starts the log of a connection that a node has accepted.
    pub fn open(client: SocketAddr) -> Self {
        let log = Self::default();
        ACCEPTED.with_borrow_mut(|accepted| accepted.insert(client, log.clone()));
        log
    }

    /// The client's handle on that log.
    pub fn take(client: SocketAddr) -> Option<Self> {
        ACCEPTED.with_borrow_mut(|accepted| accepted.remove(&client))
    }

    pub fn record(&self, bytes: usize) {
        let mut writes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let end = writes.last().map_or(0, |last| last.end) + bytes;
        writes.push(Write { end, at_ms: now_ms() });
    }

    /// When the byte at `offset` was written. The client must have received it.
    pub fn written_ms(&self, offset: usize) -> u64 {
        let writes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        writes[writes.partition_point(|write| write.end <= offset)].at_ms
    }
}
