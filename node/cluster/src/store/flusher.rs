//! The one thread that writes the log: everything queued goes out with one write and one sync.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use util::env::{self, Instant};

use super::log::{Job, LogOptions, Shared, ignore_flushed};
use super::mark::{Mark, Reached};
use super::record::Record;
use super::segments::{Segments, Written};

/// Pause before a write to a full disk is tried again.
const RETRY: Duration = Duration::from_millis(500);

pub(super) struct Flusher {
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Flusher {
    pub fn start(
        shared: Arc<Shared>,
        segments: Segments,
        mark: Arc<Mark>,
        options: LogOptions,
    ) -> io::Result<Self> {
        let worker = Worker { shared, segments, mark, is_marked: true, options, looked: (env::now(), 0) };
        let thread = std::thread::Builder::new().name("log-flush".into()).spawn(move || worker.run())?;
        Ok(Self { thread: Mutex::new(Some(thread)) })
    }

    /// Waits until everything queued is written; the log must be marked closed before.
    pub fn join(&self) {
        let Some(thread) = self.thread.lock().take() else { return };
        // The last user of the log may be a callback, which runs on the thread itself.
        if thread.thread().id() != std::thread::current().id() {
            // Its only failure is a panic, which the panic hook has reported.
            let _ = thread.join();
        }
    }
}

/// Waits before a write to a full disk is tried again. Returns false if the log is being closed. Meanwhile changes stay
/// in the queue, and none is reported as durable.
fn wait_for_room(shared: &Shared, error: &io::Error) -> bool {
    if !shared.waiting.swap(true, Ordering::Relaxed) {
        tracing::error!(%error, "the disk is full; Raft log writes are blocked");
    }
    let until = env::now() + RETRY;
    let mut state = shared.state.lock();
    while !state.closed && env::now() < until {
        shared.wake.wait_for(&mut state, until.saturating_duration_since(env::now()));
    }
    !state.closed
}

/// What is written with one sync.
struct Batch {
    jobs: Vec<Job>,
    hint: Option<Bytes>,
    is_roll_requested: bool,
}

struct Worker {
    shared: Arc<Shared>,
    segments: Segments,
    mark: Arc<Mark>,
    /// The last write was noted in `mark`.
    is_marked: bool,
    options: LogOptions,
    /// The last look at the entries in memory, and how many were durable then.
    looked: (Instant, u64),
}

impl Worker {
    fn run(mut self) {
        while let Some(Batch { jobs, hint, is_roll_requested }) = self.next_group() {
            let result = self.write(&jobs, hint);
            let result = result.and_then(|()| if is_roll_requested { self.roll() } else { Ok(()) });
            if let Err(error) = &result {
                tracing::error!(%error, "cannot write the Raft log; this node can no longer acknowledge writes");
            }
            for job in jobs {
                // In a statement of its own, so that the lock is not held during the callback.
                let result = self.shared.state.lock().failed();
                (job.done)(result);
            }
        }
        if let Err(error) = self.mark.sync() {
            tracing::warn!(%error, "cannot sync the Raft log's high-water mark");
        }
    }

    /// Waits for work; `None`: the log is closed and nothing is left.
    fn next_group(&self) -> Option<Batch> {
        let mut state = self.shared.state.lock();
        while state.queue.is_empty() && !state.closed {
            self.shared.wake.wait(&mut state);
        }
        let hint = state.committed_hint.take();
        if state.queue.is_empty() && (hint.is_none() || state.failure.is_some()) {
            return None;
        }
        let is_roll_requested = std::mem::take(&mut state.is_roll_requested);
        Some(Batch { jobs: std::mem::take(&mut state.queue), hint, is_roll_requested })
    }

    fn roll(&mut self) -> io::Result<()> {
        let (entries, purged) = {
            let state = self.shared.state.lock();
            (state.durable.locations.range(), state.view.purged().map(|(upto, _)| *upto))
        };
        let last_entry = entries.last();
        match self.segments.prepare_roll(last_entry) {
            Ok(Some(records)) => {
                self.write(&[Job { records, done: ignore_flushed() }], None)?;
                self.shared.state.lock().rolled_at = Some(last_entry.or(purged).map_or(0, |last| last + 1));
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "cannot delete a spare log segment"),
        }
        Ok(())
    }

    /// Writes the group, and tells readers where it is on disk.
    fn write(&mut self, jobs: &[Job], hint: Option<Bytes>) -> io::Result<()> {
        if self.shared.state.lock().failure.is_some() {
            return Ok(());
        }
        let records = jobs.iter().flat_map(|job| job.records.iter().cloned());
        // The hint follows the entries that it covers, so a torn write loses the hint first.
        let records = records.chain(hint.map(Record::Committed)).collect::<Vec<_>>();
        if records.is_empty() {
            return Ok(());
        }
        let shared = &self.shared;
        let begun = env::now();
        let outcome = self.segments.write(&records, &|error| wait_for_room(shared, error));
        shared.stats.writes.observe(begun.elapsed());
        if shared.waiting.swap(false, Ordering::Relaxed) && outcome.is_ok() {
            tracing::info!("disk space is available again; resuming Raft log writes");
        }
        match outcome {
            Ok(written) => {
                let begins_file = !written.opened.is_empty();
                let purged = self.publish(&records, written);
                self.note(begins_file);
                purged.map_or(Ok(()), |number| self.segments.drop_below(number)).inspect_err(|e| self.fail(e))
            }
            Err(error) => {
                self.fail(&error);
                Err(error)
            }
        }
    }

    /// Notes how far the log is written. A failure is not fatal: without the note, only a later loss goes unnoticed.
    fn note(&mut self, durably: bool) {
        let next = self.shared.state.lock().durable.next();
        let noted = self.mark.note(Reached { group: self.segments.last_whole(), next });
        let noted = if durably { noted.and_then(|()| self.mark.sync()) } else { noted };
        if let Err(error) = &noted
            && self.is_marked
        {
            tracing::warn!(%error, "cannot record the Raft log's high-water mark");
        }
        self.is_marked = noted.is_ok();
    }

    fn fail(&self, error: &io::Error) {
        self.shared.state.lock().failure = Some((error.kind(), error.to_string().into()));
    }

    /// Makes the written records visible as durable. Returns the number below which files are not needed any more.
    fn publish(&mut self, records: &[Record], written: Written) -> Option<u32> {
        let stats = &self.shared.stats;
        stats.groups.fetch_add(1, Ordering::Relaxed);
        stats.syncs.fetch_add(written.syncs, Ordering::Relaxed);
        stats.written_bytes.fetch_add(written.bytes, Ordering::Relaxed);
        let mut purged = None;
        let mut locations = written.locations.into_iter();
        let mut entries = 0;
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        state.durable.files.extend(written.opened);
        for record in records {
            match record {
                Record::Entry { index, .. } => {
                    entries += 1;
                    let pushed =
                        locations.next().map(|location| state.durable.locations.push(*index, location));
                    debug_assert!(matches!(pushed, Some(Ok(()))), "the Raft log has a gap");
                }
                Record::Truncate { from } => state.durable.locations.truncate(*from),
                Record::Purge { upto, .. } => {
                    state.durable.locations.purge(*upto);
                    purged = Some(*upto);
                }
                Record::Vote(_) | Record::Committed(_) => {}
            }
        }
        state.durable.serial += entries;
        state.view.evict(state.durable.serial, self.options.cache_bytes, self.options.cache_min_entries);
        let now = env::now();
        if now.saturating_duration_since(self.looked.0) >= self.options.cached_for {
            state.view.evict(self.looked.1, 0, self.options.cache_min_entries);
            self.looked = (now, state.durable.serial);
        }
        let droppable = self.segments.droppable(purged?);
        for number in &droppable {
            state.durable.files.remove(number);
        }
        droppable.last().map(|number| number + 1)
    }
}
