//! Decides for each new subscription whether it gets its own copy of a message.

use parking_lot::Mutex;
use session::SubscribeItem;
use state::Overlap;

#[derive(Default)]
pub struct OverlapPolicy {
    overlap: Mutex<Overlap>,
}

impl OverlapPolicy {
    /// Applies to subscriptions that are made from now on.
    pub fn set(&self, overlap: Overlap) {
        *self.overlap.lock() = overlap;
    }

    /// The items of a SUBSCRIBE that has a subscription identifier, with the options to store.
    pub(crate) fn mark<'a>(&self, items: &[SubscribeItem<'a>]) -> Vec<SubscribeItem<'a>> {
        let overlap = *self.overlap.lock();
        let mut marked = items.to_vec();
        marked.iter_mut().for_each(|item| item.options.flags.set_overlap(overlap));
        marked
    }
}
