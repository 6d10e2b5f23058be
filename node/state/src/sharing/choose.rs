//! Chooses a receiver.

use super::hash::Bid;
use super::{Memory, Strategy};

/// A possible receiver: one member, or a node with `weight` members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    /// Identifies the slot; the same on every node and at any time.
    pub key: u64,
    /// At least 1.
    pub weight: u32,
}

/// Random draws before all slots are checked for being able.
const DRAWS: usize = 4;

/// Chooses the slot for a message with this key, among those that are `able`; `None`: none is. For
/// `Strategy::Local` the caller decides which slots are near and `able`; they take turns.
pub fn choose(
    strategy: Strategy,
    slots: &[Slot],
    key: u64,
    memory: &mut impl Memory,
    able: impl FnMut(usize) -> bool,
) -> Option<usize> {
    match strategy {
        _ if slots.is_empty() => None,
        Strategy::RoundRobin | Strategy::Local => round_robin(slots, memory, able),
        Strategy::Random => at_random(slots, memory, able),
        Strategy::HashClientId | Strategy::HashTopic => by_hash(slots, key, able),
        Strategy::Sticky => sticky(slots, key, memory, able),
    }
}

fn total(slots: &[Slot]) -> u64 {
    slots.iter().map(|slot| u64::from(slot.weight)).sum()
}

/// The slot at the weighted position `at`, which is below the sum of the weights.
fn slot_at(slots: impl Iterator<Item = (usize, u32)>, mut at: u64) -> Option<usize> {
    let mut last = None;
    for (index, weight) in slots {
        last = Some(index);
        match at.checked_sub(u64::from(weight)) {
            Some(rest) => at = rest,
            None => break,
        }
    }
    last
}

fn weights(slots: &[Slot]) -> impl Iterator<Item = (usize, u32)> {
    slots.iter().map(|slot| slot.weight).enumerate()
}

fn round_robin(
    slots: &[Slot],
    memory: &mut impl Memory,
    mut able: impl FnMut(usize) -> bool,
) -> Option<usize> {
    let of = u32::try_from(total(slots)).unwrap_or(u32::MAX);
    let turn = memory.next_turn(of);
    let first = slot_at(weights(slots), turn.into())?;
    if able(first) {
        return Some(first);
    }
    let found = (first + 1..slots.len()).chain(0..first).find(|slot| able(*slot));
    // The slots in between lose their turns. If none is able, that is a whole round.
    memory.set_turn(found.map_or(turn, |slot| ((total(&slots[..slot]) + 1) % u64::from(of)) as u32));
    found
}

/// A number below `bound`; no value is likelier than another by more than 2⁻³².
fn below(random: u64, bound: u64) -> u64 {
    ((u128::from(random) * u128::from(bound)) >> 64) as u64
}

fn at_random(slots: &[Slot], memory: &mut impl Memory, mut able: impl FnMut(usize) -> bool) -> Option<usize> {
    let total = total(slots);
    for _ in 0..DRAWS {
        let slot = slot_at(weights(slots), below(memory.random(), total))?;
        if able(slot) {
            return Some(slot);
        }
    }
    let left: Vec<(usize, u32)> = weights(slots).filter(|(slot, _)| able(*slot)).collect();
    let total = left.iter().map(|(_, weight)| u64::from(*weight)).sum();
    slot_at(left.into_iter(), below(memory.random(), total))
}

/// Rendezvous hashing: the able slot with the highest bid. When members change, only messages to or from the
/// changed ones move.
fn by_hash(slots: &[Slot], key: u64, mut able: impl FnMut(usize) -> bool) -> Option<usize> {
    let weighted = slots.iter().any(|slot| slot.weight != 1);
    let bid = |slot: &Slot| Bid::new(key, slot.key, slot.weight, weighted);
    let bids = || slots.iter().map(bid).enumerate();
    let (first, _) = bids().min_by(|(_, a), (_, b)| a.cmp(b))?;
    if able(first) {
        return Some(first);
    }
    let mut best: Option<(usize, Bid)> = None;
    for (index, bid) in bids().filter(|(index, _)| *index != first) {
        if best.as_ref().is_none_or(|(_, best)| bid.cmp(best).is_lt()) && able(index) {
            best = Some((index, bid));
        }
    }
    best.map(|(index, _)| index)
}

fn sticky(
    slots: &[Slot],
    key: u64,
    memory: &mut impl Memory,
    mut able: impl FnMut(usize) -> bool,
) -> Option<usize> {
    let stuck = memory.stuck();
    if let Some(slot) = slots.iter().position(|slot| slot.key == stuck)
        && able(slot)
    {
        return Some(slot);
    }
    let slot = by_hash(slots, key, able)?;
    memory.stick(slots[slot].key);
    Some(slot)
}
