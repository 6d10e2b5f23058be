//! The proof that a node may speak for the replicated state.

use std::marker::PhantomData;

/// Decides whether a node is current: it holds a lease, and serves the epoch that its state belongs to.
pub trait FenceSource {
    fn is_current(&self) -> bool;
}

/// Proof that the node was current a moment ago. Everything that sends replicated data to a client takes one.
///
/// Every change that others rely on waits until all lease holders have applied it, so the state of a current node
/// contradicts no operation that has returned. A fence is neither `Send` nor `Clone`, so a task cannot keep one across
/// an await.
#[derive(Debug)]
pub struct Fence(PhantomData<*const ()>);

impl Fence {
    /// `None`: the node may be stale, and must hold back what it was about to send.
    #[inline]
    pub fn check(source: &impl FenceSource) -> Option<Self> {
        source.is_current().then_some(Self(PhantomData))
    }
}
