//! Decides whose work goes next, and when there is room for it. A pure state machine: the load and the time are arguments.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use accounting::{FairQueue, Owner, Requester};
use state::limits::FAN_OUT_MAX;
use util::env::Instant;

use super::cost::{Cost, Lane};

/// The permits that a lane may have outstanding however slow `apply` is. Otherwise commands that never wait could starve it.
pub(crate) const PERMITS_MIN: usize = 128;
/// The bytes that a lane may always have in flight. More may follow until the link is busy.
pub(crate) const BYTES_MIN: usize = 256 << 10;
/// The heavy fan-out by which this node may be ahead of the others. The nodes with the subscribers do most of the work, and
/// would lose their leases if they were outrun.
pub(crate) const UNCONFIRMED_MAX: usize = 2 * FAN_OUT_MAX;
/// See [`Window::write_off_stuck`].
const STUCK_TIMEOUT: Duration = Duration::from_millis(500);

/// Claims get more, because their number per commit decides how long a failover takes.
#[inline]
pub(super) fn permits_min(lane: Lane) -> usize {
    if lane == Lane::Claims { 2 * PERMITS_MIN } else { PERMITS_MIN }
}

/// Backpressure from behind the window. It is read only when a lane has used up its minimum.
pub(crate) trait Load {
    /// Whether the work in flight will take too long, as measured. Costs are only estimates.
    fn is_slow(&self) -> bool;
    /// Whether more bytes from this lane would only queue up.
    fn is_busy(&self, lane: Lane) -> bool;
}

/// Work that asks for a turn.
#[derive(Clone, Debug)]
pub(crate) struct Ticket {
    pub requester: Requester,
    pub cost: Cost,
    /// What the fair queue charges. It exceeds the weight of `cost` if the turn covers further work.
    pub weight: usize,
    /// Tickets with the same sequence are served in the order of their arrival, whatever their costs and owners.
    pub sequence: Option<Owner>,
}

impl Ticket {
    /// Work that other work of its requester may overtake.
    pub fn unordered(requester: impl Into<Requester>, cost: Cost) -> Self {
        Self { requester: requester.into(), cost, weight: cost.weight(), sequence: None }
    }

    /// Work that keeps its order among that of its client ID. Without a client, the order is that of its owner.
    pub fn ordered(requester: impl Into<Requester>, cost: Cost) -> Self {
        let requester = requester.into();
        let sequence = requester.client.clone().map_or_else(|| requester.owner.clone(), Owner::Client);
        Self { requester, cost, weight: cost.weight(), sequence: Some(sequence) }
    }
}

/// While anything waits that [`Self::next`] does not return, a permit is outstanding or a confirmation is due.
pub(super) struct Window<T> {
    lanes: [LaneState<T>; Lane::ALL.len()],
    /// The sequences with a ticket that waits or has its turn. Only the first ticket of each is in a lane.
    sequences: HashMap<Owner, Sequence<T>>,
    /// The sequence of the ticket that has its turn, and may not have proposed its commands yet.
    current: Option<Owner>,
    /// The lanes that have room are served round-robin.
    last_served: Lane,
    /// The heavy fan-out that is applied here, but perhaps not on the other nodes.
    unconfirmed: usize,
    /// The part of the heavy fan-out in flight that no longer counts.
    written_off: usize,
    /// Since when something has been seen waiting, without a permit being returned.
    stuck_since: Option<Instant>,
}

struct LaneState<T> {
    /// Boxed, because the queue's entries for owners and clients have the size of an item.
    waiting: FairQueue<Box<(Ticket, T)>>,
    in_flight: Cost,
    permits: usize,
}

struct Sequence<T> {
    behind: VecDeque<(Ticket, T)>,
    /// The size of the tickets in `behind`.
    bytes: usize,
}

impl<T> Default for Window<T> {
    fn default() -> Self {
        let lane = || LaneState { waiting: FairQueue::default(), in_flight: Cost::default(), permits: 0 };
        Self {
            lanes: Lane::ALL.map(|_| lane()),
            sequences: HashMap::new(),
            current: None,
            last_served: Lane::Claims,
            unconfirmed: 0,
            written_off: 0,
            stuck_since: None,
        }
    }
}

impl<T> Window<T> {
    /// Whether new work may go without waiting.
    #[inline]
    pub fn is_open(&self, cost: Cost, sequence: Option<&Owner>, load: &(impl Load + ?Sized)) -> bool {
        self.lanes[cost.lane() as usize].waiting.is_empty()
            && !sequence.is_some_and(|sequence| self.has_sequence(sequence))
            && self.has_room(cost.lane(), load)
    }

    /// Whether a ticket of this sequence waits or has its turn.
    #[inline]
    pub fn has_sequence(&self, sequence: &Owner) -> bool {
        self.sequences.contains_key(sequence)
    }

    /// Counts work as in flight, whether or not there is room.
    #[inline]
    pub fn charge(&mut self, cost: Cost) {
        let lane = &mut self.lanes[cost.lane() as usize];
        lane.in_flight.fan_out += cost.fan_out;
        lane.in_flight.bytes += cost.bytes;
        lane.permits += 1;
    }

    /// Undoes [`Self::charge`], once the work is done on this node.
    #[inline]
    pub fn release(&mut self, cost: Cost) {
        let lane = &mut self.lanes[cost.lane() as usize];
        lane.in_flight.fan_out -= cost.fan_out;
        lane.in_flight.bytes -= cost.bytes;
        lane.permits -= 1;
        if cost.lane() == Lane::Heavy {
            self.written_off = self.written_off.min(lane.in_flight.fan_out);
            self.unconfirmed += cost.fan_out;
            self.stuck_since = None;
        }
    }

    pub fn enqueue(&mut self, ticket: Ticket, item: T) {
        match ticket.sequence.clone().map(|sequence| self.sequences.entry(sequence)) {
            Some(Entry::Occupied(mut sequence)) => {
                sequence.get_mut().bytes += ticket.cost.bytes;
                return sequence.get_mut().behind.push_back((ticket, item));
            }
            Some(Entry::Vacant(sequence)) => {
                _ = sequence.insert(Sequence { behind: VecDeque::new(), bytes: 0 })
            }
            None => {}
        }
        self.enter_lane(ticket, item);
    }

    /// Ends the last turn, and begins the next if there is room. The caller charges what it sends in that turn.
    pub fn next(&mut self, load: &(impl Load + ?Sized)) -> Option<T> {
        self.end_turn();
        let lane = self.next_lane(load)?;
        let (ticket, item) = *self.lanes[lane as usize].waiting.pop()?.1;
        self.last_served = lane;
        self.current = ticket.sequence;
        Some(item)
    }

    #[inline]
    pub fn has_next(&self, load: &(impl Load + ?Sized)) -> bool {
        self.next_lane(load).is_some()
    }

    /// Whether no ticket waits, and no ordered one has its turn.
    pub fn is_empty(&self) -> bool {
        self.sequences.is_empty() && self.lanes.iter().all(|lane| lane.waiting.is_empty())
    }

    pub fn has_permits_out(&self) -> bool {
        self.lanes.iter().any(|lane| lane.permits > 0)
    }

    /// The size of the tickets that wait behind the first of a sequence.
    pub fn queued_bytes(&self, sequence: &Owner) -> usize {
        self.sequences.get(sequence).map_or(0, |sequence| sequence.bytes)
    }

    /// The fan-out that the other nodes should confirm now. Pass it to [`Self::confirm`] when they have.
    #[inline]
    pub fn due_confirmation(&self) -> Option<usize> {
        (self.unconfirmed >= FAN_OUT_MAX).then_some(self.unconfirmed)
    }

    pub fn confirm(&mut self, fan_out: usize) {
        self.unconfirmed -= fan_out;
    }

    /// Opens the heavy lane if it has not moved for a while. A stream to one node can be down for long, and its permits must
    /// not stop the messages for all others.
    pub fn write_off_stuck(&mut self, now: Instant) {
        let lane = &self.lanes[Lane::Heavy as usize];
        if !lane.waiting.is_empty() && now >= *self.stuck_since.get_or_insert(now) + STUCK_TIMEOUT {
            self.written_off = lane.in_flight.fan_out;
            self.stuck_since = None;
        }
    }

    fn enter_lane(&mut self, ticket: Ticket, item: T) {
        let waiting = &mut self.lanes[ticket.cost.lane() as usize].waiting;
        waiting.push(ticket.requester.clone(), ticket.weight as u64, Box::new((ticket, item)));
    }

    fn end_turn(&mut self) {
        let Some(key) = self.current.take() else { return };
        let Entry::Occupied(mut sequence) = self.sequences.entry(key) else { return };
        let Some((ticket, item)) = sequence.get_mut().behind.pop_front() else {
            sequence.remove();
            return;
        };
        sequence.get_mut().bytes -= ticket.cost.bytes;
        self.enter_lane(ticket, item);
    }

    #[inline]
    fn next_lane(&self, load: &(impl Load + ?Sized)) -> Option<Lane> {
        let preferred = match self.last_served {
            Lane::Light => [Lane::Heavy, Lane::Claims, Lane::Light],
            Lane::Heavy => [Lane::Claims, Lane::Light, Lane::Heavy],
            Lane::Claims => Lane::ALL,
        };
        let is_ready =
            |lane: &Lane| !self.lanes[*lane as usize].waiting.is_empty() && self.has_room(*lane, load);
        preferred.into_iter().find(is_ready)
    }

    #[inline]
    fn has_room(&self, lane: Lane, load: &(impl Load + ?Sized)) -> bool {
        let LaneState { in_flight, permits, .. } = self.lanes[lane as usize];
        let has_fan_out = match lane {
            Lane::Light | Lane::Claims => in_flight.fan_out < FAN_OUT_MAX,
            Lane::Heavy => {
                in_flight.fan_out - self.written_off < FAN_OUT_MAX && self.unconfirmed < UNCONFIRMED_MAX
            }
        };
        has_fan_out
            && (in_flight.bytes < BYTES_MIN || !load.is_busy(lane))
            && (permits < permits_min(lane) || !load.is_slow())
    }
}
