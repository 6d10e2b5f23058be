//! Deliveries in flight: which packet ids are in use, and what each delivery awaits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use mqtt::{Message, QoS};
use state::limits::PACKET_IDS;
use state::{QueueSeq, packet_id_of};

use super::{GroupDelivery, JobTicket};
use crate::{held_bytes, overhead};

/// With fewer entries than this, finished ones are not worth removing.
const COMPACT_FROM: usize = 64;
const KEPT_UNIT_BYTES: usize = 256;
const QUARTER: u64 = PACKET_IDS / 4;
/// The part of a quarter for the first copies of jobs. The rest is for repeated ones.
const FIRST_COPY_IDS: u64 = 12_288;
/// Scattered ids that are tried for a repeated job, before the next free one.
const SPARE_TRIES: u64 = 16;

/// What a delivery waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaits {
    /// QoS 1: PUBACK.
    Ack,
    /// QoS 2: PUBREC.
    Rec,
    /// QoS 2 of a persistent session: PUBREC arrived, and PUBREL is sent once that is recorded.
    Record,
    /// QoS 2: PUBCOMP.
    Comp,
    /// Finished, but an older one is not.
    Nothing,
}

impl Awaits {
    /// What a PUBLISH awaits when it is sent.
    pub fn first(qos: QoS) -> Self {
        if qos == QoS::ExactlyOnce { Self::Rec } else { Self::Ack }
    }
}

/// A delivery whose message is kept, so that another member of the shared subscription can get it.
#[derive(Clone, Debug)]
pub struct Unacknowledged {
    /// As given in [`Delivery::share`](super::Delivery::share).
    pub share: GroupDelivery,
    pub qos: QoS,
    pub message: Arc<Message>,
    /// False if it waited for room, so that the client has not seen it.
    pub sent: bool,
}

fn units_of(kept: Option<&Unacknowledged>) -> u32 {
    kept.map_or(0, |kept| held_bytes(&kept.message.borrow()).div_ceil(KEPT_UNIT_BYTES) as u32)
}

#[derive(Debug)]
struct Flight {
    seq: QueueSeq,
    awaits: Awaits,
    kept: Option<Box<Unacknowledged>>,
}

/// The in-flight window of one connection, by ascending position. Unfinished entries have different packet
/// ids: the caller skips positions whose id is in use.
#[derive(Debug, Default)]
pub(crate) struct Window {
    flights: VecDeque<Flight>,
    /// Jobs of work queues, by packet id. They have no position.
    jobs: BTreeMap<u16, JobTicket>,
    /// Entries that are not finished, and jobs.
    open: u32,
    /// The memory of the kept messages, in units of [`KEPT_UNIT_BYTES`]; a `usize` would enlarge every persistent connection.
    kept_units: u32,
    /// The first position that has not been handed over.
    next: QueueSeq,
}

impl Drop for Window {
    fn drop(&mut self) {
        overhead::resize(self.flights.capacity() * size_of::<Flight>(), 0);
    }
}

impl Window {
    pub fn starting_at(next: QueueSeq) -> Self {
        Self { flights: VecDeque::new(), jobs: BTreeMap::new(), open: 0, kept_units: 0, next }
    }

    pub fn next(&self) -> QueueSeq {
        self.next
    }

    pub fn is_empty(&self) -> bool {
        self.open == 0
    }

    /// Deliveries that are not finished.
    pub fn open(&self) -> u32 {
        self.open
    }

    /// The memory of the messages that are kept for other members of shared subscriptions.
    pub fn kept_bytes(&self) -> usize {
        self.kept_units as usize * KEPT_UNIT_BYTES
    }

    /// Whether one more may be sent to a client that accepts `maximum` at once [MQTT-4.9.0-2].
    pub fn has_room(&self, maximum: u16) -> bool {
        self.open < u32::from(maximum).min(PACKET_IDS as u32 - 1)
    }

    /// How many more may be sent to such a client.
    pub fn room(&self, maximum: u16) -> u32 {
        u32::from(maximum).min(PACKET_IDS as u32 - 1).saturating_sub(self.open)
    }

    #[inline]
    pub fn has_job(&self, packet_id: u16) -> bool {
        !self.jobs.is_empty() && self.jobs.contains_key(&packet_id)
    }

    /// A packet id for a job; there must be room. It is in the quarter of all ids that is opposite the positions, because
    /// those of a persistent session cannot skip it.
    ///
    /// Some libraries send the PUBACK for a job of an earlier connection on the next one. So the id depends on the job
    /// alone, and a second copy on one connection gets an id that no first copy of any job has.
    pub fn free_job_id(&self, ticket: JobTicket) -> u16 {
        let quarter = (self.next % PACKET_IDS / QUARTER + 2) % 4 * QUARTER;
        let job = ticket.job.wrapping_add(ticket.feed.wrapping_mul(7919));
        let spare = |copy: u64| {
            let scattered = job.wrapping_add(copy << 48).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
            FIRST_COPY_IDS + scattered % (QUARTER - FIRST_COPY_IDS)
        };
        let offsets = std::iter::once(job % FIRST_COPY_IDS).chain((0..SPARE_TRIES).map(spare));
        let mut ids = offsets.chain(FIRST_COPY_IDS..).map(|offset| packet_id_of(quarter + offset));
        ids.find(|id| !self.is_in_use(*id)).unwrap_or_default()
    }

    pub fn push_job(&mut self, packet_id: u16, ticket: JobTicket) {
        self.jobs.insert(packet_id, ticket);
        self.open += 1;
    }

    pub fn take_job(&mut self, packet_id: u16) -> Option<JobTicket> {
        self.jobs.remove(&packet_id).inspect(|_| self.open -= 1)
    }

    #[inline]
    fn is_in_use(&self, packet_id: u16) -> bool {
        self.find(packet_id).is_some() || self.has_job(packet_id)
    }

    /// The first position from [`Window::next`] on whose packet id is not in use.
    pub fn next_free(&self) -> QueueSeq {
        let mut seq = self.next;
        while self.is_in_use(packet_id_of(seq)) {
            seq += 1;
        }
        seq
    }

    /// Puts `seq` in flight. It must not be below [`Window::next`].
    pub fn push(&mut self, seq: QueueSeq, awaits: Awaits, kept: Option<Box<Unacknowledged>>) {
        debug_assert!(seq >= self.next);
        self.kept_units += units_of(kept.as_deref());
        let capacity = self.flights.capacity();
        self.flights.push_back(Flight { seq, awaits, kept });
        if self.flights.capacity() > capacity {
            overhead::resize(capacity * size_of::<Flight>(), self.flights.capacity() * size_of::<Flight>());
        }
        self.open += 1;
        self.next = seq + 1;
    }

    /// Skips `seq` without sending it.
    pub fn skip(&mut self, seq: QueueSeq) {
        self.next = self.next.max(seq + 1);
    }

    /// The position in flight under `packet_id`, and what it awaits.
    pub fn find(&self, packet_id: u16) -> Option<(QueueSeq, Awaits)> {
        let (first, last) = (self.flights.front()?.seq, self.flights.back()?.seq);
        let offset = (u64::from(packet_id) + PACKET_IDS - 1 - first % PACKET_IDS) % PACKET_IDS;
        let positions = (first + offset..=last).step_by(PACKET_IDS as usize);
        positions
            .filter_map(|seq| Some((seq, self.awaits(seq)?)))
            .find(|(_, awaits)| *awaits != Awaits::Nothing)
    }

    /// What `seq` awaits, if it is in flight.
    pub fn awaits(&self, seq: QueueSeq) -> Option<Awaits> {
        self.index(seq).map(|i| self.flights[i].awaits)
    }

    /// Changes what a position in flight awaits; `Nothing` ends it and makes room.
    pub fn advance(&mut self, seq: QueueSeq, awaits: Awaits) {
        let Some(index) = self.index(seq) else { return };
        let flight = &mut self.flights[index];
        if flight.awaits == Awaits::Nothing {
            return;
        }
        flight.awaits = awaits;
        // The client has the message now, so no other member may get it [MQTT-4.8.2-6].
        self.kept_units -= units_of(flight.kept.take().as_deref());
        if awaits == Awaits::Nothing {
            self.open -= 1;
            while self.flights.front().is_some_and(|f| f.awaits == Awaits::Nothing) {
                self.flights.pop_front();
            }
            // One old entry at the front must not keep all finished ones behind it.
            if self.flights.len() > COMPACT_FROM && self.flights.len() > 2 * self.open as usize {
                self.flights.retain(|f| f.awaits != Awaits::Nothing);
            }
        }
    }

    /// The unfinished positions from `from` on, what they await, and their message if it is kept.
    pub fn open_from(
        &self,
        from: QueueSeq,
    ) -> impl Iterator<Item = (QueueSeq, Awaits, Option<&Arc<Message>>)> {
        let open = self.flights.iter().filter(move |f| f.seq >= from && f.awaits != Awaits::Nothing);
        open.map(|f| (f.seq, f.awaits, f.kept.as_ref().map(|kept| &kept.message)))
    }

    /// Takes the kept message of one position.
    pub fn take_kept_of(&mut self, seq: QueueSeq) -> Option<Box<Unacknowledged>> {
        let index = self.index(seq)?;
        let kept = self.flights[index].kept.take();
        self.kept_units -= units_of(kept.as_deref());
        kept
    }

    /// Takes the kept messages that the client has not acknowledged, oldest first.
    pub fn take_kept(&mut self) -> impl Iterator<Item = Unacknowledged> + '_ {
        self.flights.iter_mut().filter_map(|flight| flight.kept.take()).map(|kept| {
            self.kept_units -= units_of(Some(&kept));
            *kept
        })
    }

    fn index(&self, seq: QueueSeq) -> Option<usize> {
        // Positions are mostly dense, so the guess is mostly right.
        let first = self.flights.front()?.seq;
        let guess = usize::try_from(seq.checked_sub(first)?).ok()?;
        match self.flights.get(guess) {
            Some(flight) if flight.seq == seq => Some(guess),
            _ => self.flights.binary_search_by_key(&seq, |f| f.seq).ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_ids_identify_positions_across_the_wrap() {
        let mut window = Window::starting_at(PACKET_IDS * 3 - 2);
        for _ in 0..4 {
            let seq = window.next();
            window.push(seq, Awaits::Ack, None);
        }
        assert_eq!(packet_id_of(PACKET_IDS * 3 - 1), 65_535);
        assert_eq!(packet_id_of(PACKET_IDS * 3), 1);
        for seq in PACKET_IDS * 3 - 2..PACKET_IDS * 3 + 2 {
            assert_eq!(window.find(packet_id_of(seq)), Some((seq, Awaits::Ack)));
        }
        assert_eq!(window.find(3), None);
        assert_eq!(window.find(65_533), None);
    }

    #[test]
    fn an_old_delivery_keeps_its_id_and_does_not_block_others() {
        let mut window = Window::starting_at(0);
        window.push(0, Awaits::Ack, None);
        let mut ids = std::collections::BTreeSet::new();
        for _ in 0..3 * PACKET_IDS {
            let seq = window.next_free();
            window.push(seq, Awaits::Ack, None);
            assert_eq!(window.find(packet_id_of(seq)), Some((seq, Awaits::Ack)));
            ids.insert(packet_id_of(seq));
            window.advance(seq, Awaits::Nothing);
        }
        assert_eq!(window.find(1), Some((0, Awaits::Ack)));
        assert!(!ids.contains(&1) && ids.len() as u64 == PACKET_IDS - 1);
        assert!(window.flights.len() <= COMPACT_FROM + 1, "{} kept", window.flights.len());
        window.advance(0, Awaits::Nothing);
        assert!(window.is_empty());
    }

    #[test]
    fn no_copy_of_a_job_has_the_packet_id_of_a_nearby_job_on_another_connection() {
        let ticket = |job| JobTicket { feed: 3, job, serial: 0 };
        let mut old = Window::starting_at(0);
        let copies = [(); 40].map(|()| {
            let id = old.free_job_id(ticket(6_000));
            old.push_job(id, ticket(6_000));
            id
        });
        for position in [0, 1, 5_000] {
            let new = Window::starting_at(position);
            assert_eq!(new.free_job_id(ticket(6_000)), copies[0]);
            assert!(
                (0..FIRST_COPY_IDS)
                    .all(|job| job == 6_000 || !copies.contains(&new.free_job_id(ticket(job))))
            );
        }
    }

    #[test]
    fn gaps_and_acknowledgements_out_of_order() {
        let mut window = Window::starting_at(10);
        for seq in [10, 13, 14, 20] {
            window.push(seq, Awaits::Ack, None);
        }
        assert!(!window.has_room(4));
        window.advance(14, Awaits::Nothing);
        assert!(window.has_room(4));
        assert_eq!(window.find(packet_id_of(14)), None);
        window.advance(14, Awaits::Nothing);
        window.advance(13, Awaits::Nothing);
        window.advance(10, Awaits::Nothing);
        assert_eq!(window.find(packet_id_of(20)), Some((20, Awaits::Ack)));
        assert_eq!(window.next(), 21);
        window.advance(20, Awaits::Nothing);
        assert!(window.is_empty());
    }
}
