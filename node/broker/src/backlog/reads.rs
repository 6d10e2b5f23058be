//! Runs reads of the message store on blocking threads, in the order that the node's scheduler decides.

use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, LazyLock};

use accounting::{Category, Lane, Owner, Permit, ReadScheduler, Requester, Reservation};
use mqtt::Message;
use state::{FeedId, Record, RecordSource as _};
use tokio::runtime::{Builder, Runtime};
use util::{env, heap};

use super::Backlogs;

/// The allocations of a decoded record, besides the bytes of its message.
pub(crate) const RECORD_OVERHEAD_BYTES: u64 = 320;

/// Only its blocking pool is used. The node's own pool starts a thread whenever the last one is not yet idle, so a stream
/// of short reads would grow it to about a hundred, and the allocator keeps megabytes for each.
static READ_POOL: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = Builder::new_current_thread();
    builder.max_blocking_threads(ReadScheduler::SLOTS).thread_name("store-read");
    builder.build().expect("a runtime without drivers")
});

/// The memory of a message that was read from the store.
pub(crate) fn footprint(message: &Message) -> u64 {
    heap::block(message.size_bytes()) as u64 + RECORD_OVERHEAD_BYTES
}

impl Backlogs {
    /// Runs an indexed read for the node itself. It never waits for memory, because housekeeping is what frees some.
    pub async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        self.read_for(&Owner::Node, read).await
    }

    /// Runs an indexed read without waiting for memory. The caller accounts for what it reads.
    pub(crate) async fn read_for<T: Send + 'static>(
        self: &Arc<Self>,
        requester: impl Into<Requester>,
        read: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        self.run_read(self.reads.acquire(&requester.into(), Lane::Indexed).await, read).await
    }

    /// Runs a read for `requester`, with a reservation of at most `max_bytes`. `read` sizes its page by that, and then resizes
    /// it to what it keeps. A page has at least one record, which may be larger.
    pub(crate) async fn read_page<T: Send + 'static>(
        self: &Arc<Self>,
        requester: impl Into<Requester>,
        lane: Lane,
        max_bytes: u64,
        read: impl FnOnce(&Self, &mut Reservation) -> T + Send + 'static,
    ) -> (T, Reservation) {
        let requester = requester.into();
        let mut memory = self.node.memory.reservation(Category::Replays, &requester.owner);
        let slot = self.reads.acquire_with_memory(&requester, lane, &mut memory, max_bytes).await;
        self.run_read(slot, move |this| (read(this, &mut memory), memory)).await
    }

    /// Reads consecutive records: at least one, and more while they fit in `max_bytes` and in the owner's memory.
    pub(crate) async fn read_run(
        self: &Arc<Self>,
        owner: &Owner,
        feed: FeedId,
        positions: Range<u64>,
        max_bytes: usize,
    ) -> (io::Result<Vec<Arc<Record>>>, Reservation) {
        let overhead = (positions.end - positions.start).saturating_mul(RECORD_OVERHEAD_BYTES);
        let read = move |this: &Self, memory: &mut Reservation| {
            let records = this.store.read(feed, positions, max_bytes.min(memory.bytes() as usize));
            memory.resize(records.iter().flatten().map(|record| footprint(&record.message)).sum());
            records
        };
        self.read_page(owner, Lane::Indexed, overhead.saturating_add(max_bytes as u64), read).await
    }

    /// Like [`Self::read_run`], but continues where the store ends a run: at each index bucket and file. `max_bytes`
    /// includes the overhead of the records.
    pub(crate) async fn read_runs(
        self: &Arc<Self>,
        owner: &Owner,
        feed: FeedId,
        positions: Range<u64>,
        max_bytes: usize,
    ) -> (io::Result<Vec<Arc<Record>>>, Reservation) {
        let read = move |this: &Self, memory: &mut Reservation| -> io::Result<Vec<Arc<Record>>> {
            let (mut records, mut bytes, max_bytes) = (Vec::new(), 0, memory.bytes());
            let end = positions.end.min(positions.start + (max_bytes / RECORD_OVERHEAD_BYTES).max(1));
            let mut run = this.store.read(feed, positions.start..end, max_bytes as usize)?;
            while !run.is_empty() {
                bytes += run.iter().map(|record| footprint(&record.message)).sum::<u64>();
                records.append(&mut run);
                let next = positions.start + records.len() as u64;
                if next < end && bytes < max_bytes {
                    // The next read starts at a damaged record, and reports it.
                    run = this.store.try_read(feed, next..end, max_bytes - bytes).unwrap_or_default();
                }
            }
            memory.resize(bytes);
            Ok(records)
        };
        self.read_page(owner, Lane::Indexed, max_bytes as u64, read).await
    }

    async fn run_read<T: Send + 'static>(
        self: &Arc<Self>,
        slot: Permit,
        read: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        // Unit tests have a store in memory, and order their tasks on one thread.
        if cfg!(test) {
            return read(self);
        }
        let this = self.clone();
        let mut reading = pin!(env::blocking(move || {
            // The thread keeps the slot, since it goes on if the caller is cancelled.
            let (_slot, _runtime) = (slot, this.node.runtime.enter());
            read(&this)
        }));
        poll_fn(|cx| {
            let _pool = READ_POOL.enter();
            reading.as_mut().poll(cx)
        })
        .await
    }
}
