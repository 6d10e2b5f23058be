//! How much memory the queues of persistent sessions and shared subscriptions may take on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use accounting::{Category, MemoryAccount};
use state::limits::UNDER_PRESSURE;
use state::{QueueMemory, Size};

/// Queues spill to disk before the node's usage passes this percentage of its limit.
const CEILING_PERCENT: u64 = 75;
/// What queues keep on a full node, so that consumers that keep up still bypass the store.
const MIN_PERCENT: u64 = 2;
/// Messages that nobody can consume yet are read while queues take less than this fraction of their budget.
const PREFETCH_DIVISOR: u64 = 8;
/// How far queues may overshoot their budget, and the node its ceiling, in percent of the limit.
const OVERDRAFT_PERCENT: u64 = 10;

/// Reports the queues to the node's account, and derives their budget from it.
pub(crate) struct QueueBudget {
    queues: Arc<QueueMemory>,
    account: Arc<MemoryAccount>,
    configured_bytes: u64,
    bytes: AtomicU64,
}

impl QueueBudget {
    pub fn new(queues: Arc<QueueMemory>, account: Arc<MemoryAccount>, configured_bytes: u64) -> Self {
        Self { queues, account, configured_bytes, bytes: AtomicU64::new(configured_bytes) }
    }

    /// As of the last [`Self::update`].
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reports the size of the queues, and returns whether they have reached the budget.
    pub fn is_exhausted(&self) -> bool {
        let used = self.queues.footprint_bytes();
        self.account.set(Category::Queues, used);
        used >= self.bytes()
    }

    /// Sharing a payload does not help here: each copy still goes through the log.
    pub fn may_prefetch(&self) -> bool {
        self.queues.footprint_bytes() + self.queues.saved_bytes() < self.bytes() / PREFETCH_DIVISOR
    }

    /// Whether the queues endanger the node. Each may hold one message of any size beyond the budget, and those add up.
    pub fn is_overdrawn(&self) -> bool {
        let (used, usage) = (self.queues.footprint_bytes(), self.account.usage());
        let total = usage.total() - usage.of(Category::Queues) + used;
        let part = |percent: u64| usage.limit / 100 * percent;
        usage.limit > 0
            && used.saturating_sub(self.bytes()) > part(OVERDRAFT_PERCENT)
            && total > part(CEILING_PERCENT + OVERDRAFT_PERCENT)
    }

    /// Adjusts the budget to what the rest of the node uses.
    pub fn update(&self) {
        self.account.set(Category::Queues, self.queues.footprint_bytes());
        let usage = self.account.usage();
        let others = usage.total() - usage.of(Category::Queues);
        let part = |percent: u64| usage.limit / 100 * percent;
        let available = match usage.limit {
            0 => u64::MAX,
            _ => part(CEILING_PERCENT).saturating_sub(others).max(part(MIN_PERCENT)),
        };
        self.bytes.store(available.min(self.configured_bytes), Ordering::Relaxed);
    }

    /// Shrinks a page so that those of all `readers` fit into the budget. A page counts only once it is applied, and
    /// thousands of sessions may read theirs before the first one is.
    pub fn fit(&self, page: Size, readers: usize) -> Size {
        let free = self.bytes().saturating_sub(self.queues.footprint_bytes());
        let messages = free / readers.max(1) as u64 / QueueMemory::STORED_ENTRY_BYTES;
        Size { messages: messages.max(UNDER_PRESSURE.messages).min(page.messages), ..page }
    }
}

#[cfg(test)]
mod tests {
    use state::limits::SESSION_PAGE;

    use super::*;

    const MB: u64 = 1_000_000;

    #[test]
    fn the_budget_shrinks_as_the_node_fills() {
        let account = MemoryAccount::new(100 * MB);
        let budget = QueueBudget::new(Arc::default(), account.clone(), 20 * MB);
        for (sessions, expected) in [(0, 20), (65, 10), (99, 2), (10, 20)] {
            account.set(Category::Sessions, sessions * MB);
            budget.update();
            assert_eq!(budget.bytes(), expected * MB);
        }
    }

    #[test]
    fn the_pages_of_concurrent_readers_fit_into_the_budget() {
        let budget = QueueBudget::new(Arc::default(), Arc::default(), 20 * MB);
        assert_eq!(budget.fit(SESSION_PAGE, 1), SESSION_PAGE);
        let page = budget.fit(SESSION_PAGE, 1_000);
        assert!(1_000 * page.messages * QueueMemory::STORED_ENTRY_BYTES <= 20 * MB, "{page:?}");
        assert_eq!(budget.fit(SESSION_PAGE, 1_000_000).messages, UNDER_PRESSURE.messages);
    }
}
