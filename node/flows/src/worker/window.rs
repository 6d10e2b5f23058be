//! The messages that a worker has read and not acknowledged yet. They finish in any order, and leave in order.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use connectors::Batching;
use tokio::sync::OwnedSemaphorePermit;

use super::scheduler::{Failure, Settled};
use crate::{Id, Waiting};

/// What a window may hold however many flows are stuck, so that it can still get past a bad row.
const SHARE_MIN_BYTES: usize = 64 << 10;
/// A window may hold this fraction of what is left of the budget.
const SHARE_OF_REST: usize = 8;
/// What a small message and its row take in a window.
pub(super) const ROW_BYTES_ESTIMATE: usize = 1 << 10;
/// What a message that is done takes here and in its queue's reader.
const DONE_BYTES: usize = 32;

/// The memory of all windows of a node. Each can always hold one message.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
}

impl Budget {
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, used: AtomicUsize::new(0) })
    }

    pub fn used_bytes(&self) -> usize {
        self.used.load(Relaxed)
    }

    fn share(&self) -> usize {
        (self.limit.saturating_sub(self.used.load(Relaxed)) / SHARE_OF_REST).max(SHARE_MIN_BYTES)
    }

    /// What a window that holds `own` bytes may grow to for large batches. Only the first half of the budget is used for
    /// that, so flows that are stuck with such windows leave the others their shares of the second.
    fn spare(&self, own: usize) -> usize {
        (self.limit / 2).saturating_sub(self.used.load(Relaxed).saturating_sub(own))
    }
}

enum Entry {
    Open(Box<Slot>),
    /// A message that waits only for its predecessors, and what it is charged until then.
    Done {
        bytes: usize,
    },
}

impl Entry {
    fn slot(&self) -> Option<&Slot> {
        if let Self::Open(slot) = self { Some(slot) } else { None }
    }
}

struct Slot {
    waiting: Waiting,
    /// Its rows that are not settled.
    open: usize,
    /// It has several rows, so those that were delivered must be remembered.
    has_several_rows: bool,
    failures: Vec<Failure>,
    /// Of its open and failed rows.
    row_bytes: usize,
    permit: Option<OwnedSemaphorePermit>,
}

impl Slot {
    fn new(waiting: Waiting) -> Self {
        Self { waiting, open: 0, has_several_rows: false, failures: Vec::new(), row_bytes: 0, permit: None }
    }
}

/// A message whose rows are all settled, and not all delivered.
pub(super) struct Failed {
    pub number: u64,
    pub waiting: Waiting,
    pub failures: Vec<Failure>,
}

pub(super) struct Window {
    slots: VecDeque<Entry>,
    /// Whether a message that is done makes room at once. Otherwise it stays charged, which bounds what a crash repeats.
    pub frees_done: bool,
    /// The messages that have made room at once, and that the queue has not been told of.
    overtaking: Vec<u64>,
    /// The number of the first slot.
    first: u64,
    /// Messages before this one have been evaluated.
    evaluated: u64,
    /// Messages that wait for their dead letter.
    failed: VecDeque<u64>,
    /// The matched messages that [`Self::clear`] has forgotten. They may be read again, and must not be counted twice.
    forgotten: HashSet<Id>,
    message_bytes: usize,
    row_bytes: usize,
    /// What the budget knows of these.
    charged: usize,
    /// Two batches for each lane: one in flight, and the next.
    wanted_bytes: usize,
    /// How much of that it holds. It does not grow while keys are parked.
    granted_bytes: usize,
    budget: Arc<Budget>,
}

impl Window {
    pub fn new(budget: &Arc<Budget>) -> Self {
        let (slots, failed, budget) = (VecDeque::new(), VecDeque::new(), budget.clone());
        Self {
            slots,
            frees_done: false,
            overtaking: Vec::new(),
            first: 0,
            evaluated: 0,
            failed,
            forgotten: HashSet::new(),
            message_bytes: 0,
            row_bytes: 0,
            charged: 0,
            wanted_bytes: 0,
            granted_bytes: 0,
            budget,
        }
    }

    pub fn size_for(&mut self, batching: Batching) {
        self.wanted_bytes = (2 * batching.lanes * ROW_BYTES_ESTIMATE).saturating_mul(batching.rows);
    }

    fn charge(&mut self) {
        let bytes = self.message_bytes + self.row_bytes;
        // Wraps around to subtract.
        self.budget.used.fetch_add(bytes.wrapping_sub(self.charged), Relaxed);
        self.charged = bytes;
    }

    fn slot(&mut self, number: u64) -> &mut Slot {
        match &mut self.slots[(number - self.first) as usize] {
            Entry::Open(slot) => slot,
            Entry::Done { .. } => unreachable!("a message that is done has no rows"),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The bytes that it may hold. With parked keys it is more, so that other keys can show whether the target works even
    /// if the window was full.
    pub fn limit(&mut self, has_parked_keys: bool) -> usize {
        if has_parked_keys {
            self.granted_bytes = self.granted_bytes.min(self.charged);
            return self.granted_bytes + 4 * self.budget.share();
        }
        let for_batches = self.wanted_bytes.min(self.budget.spare(self.charged));
        self.granted_bytes = for_batches.min(self.charged);
        for_batches.max(self.budget.share())
    }

    pub fn has_room_for_messages(&self, limit: usize) -> bool {
        self.charged < limit && self.evaluated == self.first + self.slots.len() as u64
    }

    pub fn free_bytes(&self, limit: usize) -> usize {
        limit.saturating_sub(self.charged)
    }

    pub fn extend(&mut self, mut messages: Vec<Waiting>) {
        if !self.forgotten.is_empty() && !messages.is_empty() {
            let before = self.forgotten.len();
            messages.iter_mut().for_each(|waiting| waiting.is_matched |= self.forgotten.remove(&waiting.id));
            if self.forgotten.len() == before {
                self.forgotten = HashSet::new();
            }
        }
        self.message_bytes += messages.iter().map(|waiting| waiting.arrival.size_bytes()).sum::<usize>();
        self.slots.extend(messages.into_iter().map(|waiting| Entry::Open(Box::new(Slot::new(waiting)))));
        self.charge();
    }

    /// The next message to make rows of, with its number, if there is room for rows.
    pub fn unevaluated(&mut self, limit: usize) -> Option<(u64, Waiting)> {
        while self.slots.get((self.evaluated - self.first) as usize)?.slot().is_none() {
            self.evaluated += 1;
        }
        (self.row_bytes < limit).then(|| (self.evaluated, self.slot(self.evaluated).waiting.clone()))
    }

    /// The message that [`Self::unevaluated`] returned has so many rows to send. `permit` is held until it is done.
    pub fn evaluated(
        &mut self,
        rows: usize,
        failures: Vec<Failure>,
        bytes: usize,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        if rows == 0 && !failures.is_empty() {
            self.failed.push_back(self.evaluated);
        }
        let slot = self.slot(self.evaluated);
        slot.waiting.is_matched = true;
        (slot.open, slot.row_bytes, slot.permit) = (rows, bytes, permit);
        let outcomes = rows + failures.len();
        slot.has_several_rows = outcomes > 1;
        slot.failures = failures;
        self.row_bytes += bytes;
        if outcomes == 0 {
            self.finish(self.evaluated);
        }
        self.evaluated += 1;
        self.charge();
    }

    /// `statement`: the checksum of the one that has made the rows.
    pub fn settle(&mut self, rows: Vec<Settled>, statement: u32) {
        for (ticket, result) in rows {
            let slot = self.slot(ticket.message);
            slot.open -= 1;
            let freed = match result {
                Ok(()) if slot.has_several_rows => {
                    slot.waiting.note_delivered(statement, ticket.index);
                    ticket.bytes
                }
                Ok(()) => ticket.bytes,
                Err(failure) => {
                    slot.failures.push(failure);
                    0
                }
            };
            slot.row_bytes -= freed;
            let (is_settled, has_failed) = (slot.open == 0, !slot.failures.is_empty());
            self.row_bytes -= freed;
            match (is_settled, has_failed) {
                (true, true) => self.failed.push_back(ticket.message),
                (true, false) => self.finish(ticket.message),
                (false, _) => {}
            }
        }
        self.charge();
    }

    /// Messages that need a dead letter, up to about `max_bytes`. [`Self::finish`] must follow.
    pub fn take_failed(&mut self, max_bytes: usize) -> Vec<Failed> {
        let (mut all, mut bytes) = (Vec::new(), 0);
        while let Some(number) = self.failed.pop_front_if(|_| bytes < max_bytes) {
            let slot = self.slot(number);
            bytes += slot.waiting.arrival.size_bytes();
            all.push(Failed {
                number,
                waiting: slot.waiting.clone(),
                failures: std::mem::take(&mut slot.failures),
            });
        }
        all
    }

    /// The oldest messages that are not done, up to about `max_bytes`.
    pub fn unfinished(&self, max_bytes: usize) -> Vec<(u64, Waiting)> {
        let mut bytes = 0;
        let open =
            (self.first..).zip(&self.slots).filter_map(|(number, entry)| Some((number, entry.slot()?)));
        let some = open.take_while(|(_, slot)| {
            let fits = bytes < max_bytes;
            bytes += slot.waiting.arrival.size_bytes();
            fits
        });
        some.map(|(number, slot)| (number, slot.waiting.clone())).collect()
    }

    pub fn finish(&mut self, number: u64) {
        let entry = &mut self.slots[(number - self.first) as usize];
        let Entry::Open(slot) = entry else { return };
        let size_bytes = slot.waiting.arrival.size_bytes();
        let bytes = if self.frees_done { DONE_BYTES } else { size_bytes };
        self.row_bytes -= slot.row_bytes;
        self.message_bytes -= size_bytes - bytes;
        *entry = Entry::Done { bytes };
        if self.frees_done {
            self.overtaking.push(number);
        }
        self.charge();
    }

    pub fn has_done(&self) -> bool {
        !self.overtaking.is_empty() || self.slots.front().is_some_and(|entry| entry.slot().is_none())
    }

    /// The sorted offsets of the messages that have finished behind a held one since the last call.
    pub fn take_overtaking(&mut self) -> Vec<usize> {
        self.overtaking.sort_unstable();
        self.overtaking
            .drain(..)
            .filter_map(|number| Some(number.checked_sub(self.first)? as usize))
            .collect()
    }

    /// Removes the oldest messages as far as they are done, and returns how many.
    pub fn pop_done(&mut self) -> usize {
        let mut count = 0;
        while let Some(&Entry::Done { bytes }) = self.slots.front() {
            self.slots.pop_front();
            self.message_bytes -= bytes;
            count += 1;
        }
        self.first += count as u64;
        self.evaluated = self.evaluated.max(self.first);
        self.charge();
        count
    }

    /// Forgets all rows. What is not done is evaluated again.
    pub fn rewind(&mut self) {
        for entry in &mut self.slots {
            if let Entry::Open(slot) = entry {
                **slot = Slot::new(slot.waiting.clone());
            }
        }
        self.slots.shrink_to_fit();
        self.failed.clear();
        self.overtaking.clear();
        self.frees_done = false;
        (self.evaluated, self.row_bytes) = (self.first, 0);
        self.charge();
    }

    /// Forgets all messages.
    pub fn clear(&mut self) {
        let matched = self.slots.iter().filter_map(Entry::slot).filter(|slot| slot.waiting.is_matched);
        self.forgotten = matched.map(|slot| slot.waiting.id).collect();
        self.slots.clear();
        self.message_bytes = 0;
        self.rewind();
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.charged, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{arrival, message};

    #[test]
    fn messages_that_are_read_again_stay_matched() {
        let read =
            |index| Waiting::unfiltered(Id { index, ..Id::default() }, Arc::new(arrival(message("t", "p"))));
        let mut window = Window::new(&Budget::new(1 << 20));
        window.extend((0..3).map(read).collect());
        (0..2).for_each(|_| window.evaluated(1, Vec::new(), 1, None));
        window.clear();
        window.extend((1..4).map(read).collect());
        assert!(
            window
                .slots
                .iter()
                .filter_map(Entry::slot)
                .map(|slot| slot.waiting.is_matched)
                .eq([true, false, false])
        );
    }
}
