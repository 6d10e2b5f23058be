//! The rules of the memory account.

use std::sync::Arc;

use proptest::prelude::*;

use crate::{Category, Class, Exhausted, MemoryAccount, Owner, Priority, Reservation};

const MB: u64 = 1_000_000;
const LIMIT: u64 = 400 * MB;
/// The budget of buffers on an otherwise empty node.
const BUDGET: u64 = LIMIT / 4;

fn outbound(account: &Arc<MemoryAccount>, user: impl ToString) -> Reservation {
    account.reservation(Category::Outbound, &Owner::User(user.to_string().into()))
}

/// Adds reservations of `bytes` for the users that `user` names, until one is refused.
fn fill(
    account: &Arc<MemoryAccount>,
    priority: Priority,
    bytes: u64,
    user: impl Fn(usize) -> usize,
) -> Vec<Reservation> {
    let grown = |n| {
        let mut reservation = outbound(account, user(n));
        reservation.try_grow_at(priority, bytes).ok().map(|()| reservation)
    };
    (0..).map_while(grown).collect()
}

#[test]
fn an_account_without_a_limit_counts_and_refuses_nothing() {
    let account = MemoryAccount::new(0);
    let mut reservation = outbound(&account, "a");
    for priority in [Priority::Low, Priority::Normal, Priority::High] {
        assert_eq!(reservation.try_grow_at(priority, 1 << 40), Ok(()));
    }
    assert_eq!(account.usage().of(Category::Outbound), 3 << 40);
}

#[test]
fn one_owner_leaves_room_for_the_next() {
    let account = MemoryAccount::new(LIMIT);
    let held = fill(&account, Priority::High, MB / 10, |_| 0).len() as u64 * MB / 10;
    assert!((BUDGET * 85 / 100..=BUDGET * 8 / 9).contains(&held), "{held}");
    let _held = fill(&account, Priority::High, MB / 10, |_| 0);
    assert!(outbound(&account, "other").room() > 4 * MB);
}

#[test]
fn one_reservation_leaves_room_for_its_owner() {
    let account = MemoryAccount::new(LIMIT);
    let mut greedy = outbound(&account, "a");
    while greedy.try_grow(MB).is_ok() {}
    assert!(greedy.sibling().room() > BUDGET / 8);
}

#[test]
fn each_priority_leaves_room_for_the_next() {
    let account = MemoryAccount::new(LIMIT);
    let mut held = Vec::new();
    for (priority, bound) in [(Priority::Low, 4), (Priority::Normal, 7), (Priority::High, 8)] {
        held.extend(fill(&account, priority, MB / 10, |n| n + 10_000 * bound as usize));
        let (used, bound) = (account.usage().of_class(Class::Buffer), BUDGET / 8 * bound);
        assert!((bound - MB..=bound).contains(&used), "{priority:?}: {used}");
    }
}

#[test]
fn buffers_keep_a_minimum_on_a_full_node_and_state_does_not() {
    let account = MemoryAccount::new(LIMIT);
    account.set(Category::Log, LIMIT / 2);
    account.set_resident(LIMIT);
    let usage = account.usage();
    assert_eq!(usage.unaccounted, LIMIT / 2);
    assert!((1..BUDGET).contains(&usage.budget(Class::Buffer)));
    assert_eq!((usage.budget(Class::State), usage.budget(Class::System)), (0, u64::MAX));
}

#[test]
fn a_buffer_larger_than_the_budget_is_granted_while_the_class_is_unused() {
    let account = MemoryAccount::new(LIMIT);
    let (mut first, mut second) = (outbound(&account, "a"), outbound(&account, "b"));
    assert_eq!((first.try_grow(2 * BUDGET), second.try_grow(2 * BUDGET)), (Ok(()), Err(Exhausted)));
    drop(first);
    assert_eq!(second.try_grow(2 * BUDGET), Ok(()));
}

#[test]
fn one_reservation_per_category_may_overdraw() {
    let account = MemoryAccount::new(LIMIT);
    let (mut first, mut second) = (outbound(&account, "a"), outbound(&account, "b"));
    assert_eq!((first.overdraw(BUDGET), second.overdraw(1)), (Ok(()), Err(Exhausted)));
    assert_eq!(account.reservation(Category::Inbound, &Owner::Node).overdraw(1), Ok(()));
    second.repay();
    assert_eq!(second.overdraw(1), Err(Exhausted), "only the holder repays");
    first.repay();
    assert_eq!(second.overdraw(1), Ok(()));
    drop(second);
    assert_eq!(first.overdraw(1), Ok(()));
}

#[test]
fn contention_is_visible_to_the_reservations_that_cause_it() {
    let account = MemoryAccount::new(LIMIT);
    let (same_owner, other_owner) = (outbound(&account, 0), outbound(&account, "other"));
    let _lagging = fill(&account, Priority::Low, MB, |_| 0);
    assert_eq!((same_owner.contention(), other_owner.contention()), (0, 0));
    assert_eq!(other_owner.low_contention(), 0, "the refused owner holds its share");
    assert_eq!(other_owner.sibling().try_grow_at(Priority::Low, BUDGET / 8), Err(Exhausted));
    assert_eq!((same_owner.low_contention(), same_owner.contention()), (1, 0));
    let _own_share = fill(&account, Priority::High, MB, |_| 0);
    assert_eq!((same_owner.contention(), other_owner.contention()), (1, 0));
    let _whole_budget = fill(&account, Priority::High, MB, |n| n + 1);
    assert_eq!((same_owner.contention(), other_owner.contention()), (2, 1));
}

#[derive(Clone, Debug)]
enum Step {
    Grow(Priority, u64),
    Shrink,
    Drop,
}

fn steps() -> impl Strategy<Value = Vec<(usize, Step)>> {
    let priority = prop_oneof![Just(Priority::Low), Just(Priority::Normal), Just(Priority::High)];
    let step = prop_oneof![
        8 => (priority, 1..BUDGET / 8).prop_map(|(priority, bytes)| Step::Grow(priority, bytes)),
        1 => Just(Step::Shrink),
        1 => Just(Step::Drop),
    ];
    proptest::collection::vec((0..12usize, step), 0..100)
}

proptest! {
    #[test]
    fn the_account_is_the_sum_of_its_reservations_and_stays_within_the_budget(steps in steps()) {
        let account = MemoryAccount::new(LIMIT);
        let open = |slot: usize| outbound(&account, slot % 4);
        let mut reservations: Vec<_> = (0..12).map(open).collect();
        for (slot, step) in steps {
            let reservation = &mut reservations[slot];
            let before = reservation.bytes();
            match step {
                Step::Grow(priority, bytes) => {
                    let fits = bytes <= reservation.room_at(priority);
                    let granted = reservation.try_grow_at(priority, bytes).map_or(0, |()| bytes);
                    prop_assert!(!fits || granted == bytes);
                    prop_assert_eq!(reservation.bytes(), before + granted);
                }
                Step::Shrink => reservation.resize(before / 2),
                Step::Drop => *reservation = open(slot),
            }
            let usage = account.usage();
            prop_assert_eq!(usage.accounted(), reservations.iter().map(Reservation::bytes).sum::<u64>());
            prop_assert!(usage.accounted() <= usage.budget(Class::Buffer));
        }
        drop(reservations);
        prop_assert_eq!(account.usage().accounted(), 0);
        prop_assert!(account.holders.lock().is_empty());
    }
}

#[test]
fn any_number_of_a_tenants_clients_leave_room_for_other_tenants() {
    let account = MemoryAccount::new(100 << 20);
    let budget = account.usage().budget(Class::Buffer);
    let fill = |owner: Owner| {
        let mut reservation = account.reservation(Category::Outbound, &owner);
        while reservation.try_grow(1_024).is_ok() {}
        reservation
    };
    let held: Vec<_> = (0..200).map(|n| fill(Owner::Client(format!("$tenant/acme/{n}").into()))).collect();
    let free = account.usage().free(Class::Buffer);
    assert!((budget / 18..budget / 16).contains(&free), "{free} of {budget} bytes");
    assert!(fill(Owner::Client("$tenant/other/0".into())).bytes() > free / 4);
    drop(held);
    assert!(account.holders.lock().is_empty());
}

#[test]
fn state_gets_two_thirds_of_a_container_unless_that_is_small() {
    for (container_mib, percent) in [(128_u64, 44), (512, 55), (1_024, 65), (65_536, 65)] {
        let account = MemoryAccount::new((container_mib << 20) / 5 * 4);
        account.set_resident(20 << 20);
        let budget = account.usage().budget(Class::State);
        assert_eq!((budget + 1_000) * 100 / (container_mib << 20), percent);
    }
}
