//! Messages that connections hold by reference. Each is charged once, however many connections hold it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use accounting::Reservation;
use mqtt::Message;
use parking_lot::Mutex;

/// A message with its charge. The first connection's owner pays until the last reference is dropped.
#[derive(Debug)]
pub(crate) struct SharedMessage {
    pub message: Arc<Message>,
    _charge: Reservation,
    index: Option<Arc<SharedIndex>>,
}

/// Finds the charge of a message that is delivered to each client separately, such as a retained one. The key is the
/// message's address, which cannot be reused while its entry exists.
#[derive(Debug, Default)]
pub(crate) struct SharedIndex(Mutex<BTreeMap<usize, Weak<SharedMessage>>>);

impl SharedIndex {
    pub fn get(&self, message: &Arc<Message>) -> Option<Arc<SharedMessage>> {
        self.0.lock().get(&Arc::as_ptr(message).addr())?.upgrade()
    }
}

impl SharedMessage {
    pub fn new(message: Arc<Message>, charge: Reservation, index: Option<&Arc<SharedIndex>>) -> Arc<Self> {
        let shared = Arc::new(Self { message, _charge: charge, index: index.cloned() });
        if let Some(index) = index {
            index.0.lock().insert(Arc::as_ptr(&shared.message).addr(), Arc::downgrade(&shared));
        }
        shared
    }
}

impl Drop for SharedMessage {
    fn drop(&mut self) {
        let Some(index) = &self.index else { return };
        let key = Arc::as_ptr(&self.message).addr();
        let mut entries = index.0.lock();
        // A successor may have taken the entry already.
        if entries.get(&key).is_some_and(|entry| entry.strong_count() == 0) {
            entries.remove(&key);
        }
    }
}
