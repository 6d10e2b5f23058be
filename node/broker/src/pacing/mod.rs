//! Shares a FIFO link between requesters, by limiting the work that this node has in flight on it.
//!
//! On the log and on the forward streams, everything waits for the work ahead of it. So work needs a permit, and without
//! one it waits in a fair queue instead. `window.rs` makes the decisions; this file has the lock and the tasks.

mod cost;
#[cfg(test)]
mod model_tests;
mod window;

use std::sync::Arc;

use accounting::{Owner, Resource, Wait, Waits};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use util::batch::{Flush, flush_later};
use util::env;

pub(crate) use self::cost::{Cost, HEAVY_BYTES, HEAVY_FAN_OUT, Lane};
use self::window::Window;
#[cfg(test)]
pub(crate) use self::window::{BYTES_MIN, PERMITS_MIN, UNCONFIRMED_MAX};
pub(crate) use self::window::{Load, Ticket};

/// Waiters that one task resumes.
const TURNS_PER_TASK: usize = 256;

/// What is behind a [`Pacer`].
pub(crate) trait Link: Load + Send + Sync {
    /// Completes when the other nodes have caught up with the work that this one has done.
    fn confirmation(self: Arc<Self>) -> BoxFuture<'static, ()>;
}

pub(crate) struct Pacer {
    link: Arc<dyn Link>,
    resource: Resource,
    waits: Arc<Waits>,
    runtime: Handle,
    /// Taken before the link's locks.
    shared: Mutex<Shared>,
}

#[derive(Default)]
struct Shared {
    window: Window<Waiter>,
    is_resuming: bool,
    is_confirming: bool,
}

struct Waiter {
    wait: Wait,
    resume: Box<dyn FnOnce() + Send>,
}

/// A share of the window. Drop it when the work is done, refused or abandoned.
pub(crate) struct Permit(Option<(Arc<Pacer>, Cost)>);

impl Permit {
    /// The permit of work that the window does not count.
    pub(crate) const FREE: Self = Self(None);

    #[inline]
    pub(crate) fn is_heavy(&self) -> bool {
        self.0.as_ref().is_some_and(|(_, cost)| cost.lane() == Lane::Heavy)
    }

    /// Keeps the permit until this thread has written its deliveries, and all clones are dropped.
    #[inline]
    pub(crate) fn until_written(self) -> Option<Arc<Self>> {
        self.0.is_some().then(|| Arc::new(self)).inspect(flush_later)
    }
}

impl Flush for Permit {
    fn flush(&self) {}
}

impl Drop for Permit {
    #[inline]
    fn drop(&mut self) {
        if let Some((pacer, cost)) = self.0.take() {
            let mut shared = pacer.shared.lock();
            shared.window.release(cost);
            pacer.proceed(shared);
        }
    }
}

impl Pacer {
    pub(crate) fn new(
        link: Arc<dyn Link>,
        resource: Resource,
        waits: &Arc<Waits>,
        runtime: &Handle,
    ) -> Arc<Self> {
        Arc::new(Self {
            link,
            resource,
            waits: waits.clone(),
            runtime: runtime.clone(),
            shared: Mutex::default(),
        })
    }

    /// A permit, unless the work has to wait. `sequence`: see [`Ticket::sequence`].
    pub(crate) fn try_permit(self: &Arc<Self>, cost: Cost, sequence: Option<&Owner>) -> Option<Permit> {
        let mut shared = self.shared.lock();
        if !shared.window.is_open(cost, sequence, &*self.link) {
            return None;
        }
        shared.window.charge(cost);
        Some(Permit(Some((self.clone(), cost))))
    }

    /// A permit for work that has its turn, or that must not wait.
    pub(crate) fn charge(self: &Arc<Self>, cost: Cost) -> Permit {
        self.shared.lock().window.charge(cost);
        Permit(Some((self.clone(), cost)))
    }

    /// Calls `resume` from a task, in the ticket's turn. It must [charge](Self::charge) what it sends.
    pub(crate) fn enqueue(self: &Arc<Self>, ticket: Ticket, resume: impl FnOnce() + Send + 'static) {
        let waiter =
            Waiter { wait: self.waits.begin(self.resource, &ticket.requester), resume: Box::new(resume) };
        let mut shared = self.shared.lock();
        shared.window.enqueue(ticket, waiter);
        self.proceed(shared);
    }

    /// Calls `work` now, or in the ticket's turn.
    pub(crate) fn pace(self: &Arc<Self>, ticket: Ticket, work: impl FnOnce(Permit) + Send + 'static) {
        let cost = ticket.cost;
        if let Some(permit) = self.try_permit(cost, ticket.sequence.as_ref()) {
            return work(permit);
        }
        let this = self.clone();
        self.enqueue(ticket, move || work(this.charge(cost)));
    }

    /// Whether earlier work of the ticket's sequence still waits.
    pub(crate) fn would_overtake(&self, ticket: &Ticket) -> bool {
        ticket.sequence.as_ref().is_some_and(|sequence| self.shared.lock().window.has_sequence(sequence))
    }

    /// See [`Window::queued_bytes`].
    pub(crate) fn queued_bytes(&self, sequence: &Owner) -> usize {
        self.shared.lock().window.queued_bytes(sequence)
    }

    /// Whether nothing waits or has its turn.
    pub(crate) fn is_drained(&self) -> bool {
        let shared = self.shared.lock();
        shared.window.is_empty() && !shared.is_resuming
    }

    pub(crate) fn has_permits_out(&self) -> bool {
        self.shared.lock().window.has_permits_out()
    }

    /// See [`Window::write_off_stuck`]. Call this regularly.
    pub(crate) fn write_off_stuck(self: &Arc<Self>) {
        let now = env::now();
        let mut shared = self.shared.lock();
        shared.window.write_off_stuck(now);
        self.proceed(shared);
    }

    /// Works in tasks, because the caller may hold the lock of a publisher's order.
    fn proceed(self: &Arc<Self>, mut shared: MutexGuard<'_, Shared>) {
        let resumes = !shared.is_resuming && shared.window.has_next(&*self.link);
        let unconfirmed = if shared.is_confirming { None } else { shared.window.due_confirmation() };
        shared.is_resuming |= resumes;
        shared.is_confirming |= unconfirmed.is_some();
        drop(shared);
        if let Some(fan_out) = unconfirmed {
            env::spawn_on(&self.runtime, self.clone().confirm(fan_out));
        }
        if resumes {
            self.spawn_turns();
        }
    }

    async fn confirm(self: Arc<Self>, fan_out: usize) {
        self.link.clone().confirmation().await;
        let mut shared = self.shared.lock();
        shared.window.confirm(fan_out);
        shared.is_confirming = false;
        self.proceed(shared);
    }

    fn spawn_turns(self: &Arc<Self>) {
        let this = self.clone();
        env::spawn_on(&self.runtime, async move { session::batch_writes(|| this.serve_turns()) });
    }

    fn serve_turns(self: &Arc<Self>) {
        for _ in 0..TURNS_PER_TASK {
            let mut shared = self.shared.lock();
            let Some(Waiter { wait, resume }) = shared.window.next(&*self.link) else {
                shared.is_resuming = false;
                return;
            };
            drop(shared);
            drop(wait);
            resume();
        }
        self.spawn_turns();
    }
}
