//! The retained messages of each owner. Derived: snapshots have only the owner of each message.

use std::sync::Arc;

use accounting::Owner;
use mqtt::Message;
use util::heap;
use util::linear::LinearMap;

use crate::memory::stored_message_cost;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RetainedUsage {
    pub messages: usize,
    /// As `max_retained_bytes` counts them.
    pub bytes: usize,
    /// Memory, including the overhead.
    pub charged: usize,
}

/// Interns the owners, so that a message grows by one pointer. An owner without messages has no entry.
#[derive(Debug, Default)]
pub(super) struct RetainedOwners {
    usage: LinearMap<Arc<Owner>, RetainedUsage>,
    /// What the keys allocate.
    key_bytes: usize,
}

impl RetainedOwners {
    pub(super) fn usage(&self, owner: &Owner) -> RetainedUsage {
        self.usage.get(owner).copied().unwrap_or_default()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.usage.is_empty()
    }

    /// Returns the interned owner.
    pub(super) fn charge(&mut self, owner: Owner, message: &Message) -> Arc<Owner> {
        let owner = self.usage.key_mut(&owner).cloned().unwrap_or_else(|| Arc::new(owner));
        let usage = self.usage.get_or_insert_with(&*owner, || {
            self.key_bytes += key_bytes(&owner);
            (Arc::clone(&owner), RetainedUsage::default())
        });
        usage.messages += 1;
        usage.bytes += message.size_bytes();
        usage.charged += stored_message_cost(&message.borrow());
        owner
    }

    pub(super) fn release(&mut self, owner: &Owner, message: &Message) {
        let Some(usage) = self.usage.get_mut(owner) else {
            debug_assert!(false, "{owner} was never charged");
            return;
        };
        usage.messages -= 1;
        usage.bytes -= message.size_bytes();
        usage.charged -= stored_message_cost(&message.borrow());
        if usage.messages == 0 {
            self.usage.remove(owner);
            self.key_bytes -= key_bytes(owner);
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        heap::table::<(Arc<Owner>, RetainedUsage)>(self.usage.len()) + self.key_bytes
    }
}

fn key_bytes(owner: &Owner) -> usize {
    let name_bytes = match owner {
        Owner::User(name) | Owner::Client(name) | Owner::Tenant(name) => heap::arc(name.len()),
        _ => 0,
    };
    heap::arc(size_of::<Owner>()) + name_bytes
}
