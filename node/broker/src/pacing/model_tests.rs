//! Checks [`Window`] against a model: the order of each sequence, the bounds of the window, and that nothing starves.

use std::collections::{HashMap, VecDeque};

use accounting::{Owner, Requester};
use proptest::prelude::*;
use state::limits::FAN_OUT_MAX;

use super::window::{Window, permits_min};
use super::{BYTES_MIN, Cost, Lane, Load, Ticket, UNCONFIRMED_MAX};

const USERS: [&str; 4] = ["a", "b", "$tenant/acme/a", "$tenant/acme/b"];
const SMALL: Cost = Cost { fan_out: 1, bytes: 1_100, is_claim: false };
const CLAIM: Cost = Cost { is_claim: true, ..SMALL };
const COSTS: [Cost; 6] = [
    SMALL,
    Cost { fan_out: 60, bytes: 15_000, is_claim: false },
    Cost { fan_out: 80, bytes: 1_200, is_claim: false },
    Cost { fan_out: 3_000, bytes: 1_100, is_claim: false },
    Cost { fan_out: 120, bytes: 500_000, is_claim: false },
    CLAIM,
];

#[derive(Clone, Copy, Debug, Default)]
struct FixedLoad {
    is_slow: bool,
    is_busy: bool,
}

const BUSY: FixedLoad = FixedLoad { is_slow: false, is_busy: true };

impl Load for FixedLoad {
    fn is_slow(&self) -> bool {
        self.is_slow
    }

    fn is_busy(&self, _: Lane) -> bool {
        self.is_busy
    }
}

fn requester(user: usize, client: usize) -> Requester {
    Requester::client(Owner::User(USERS[user].into()), client.to_string().into())
}

/// Drives a window as the pacer does, and checks every admission.
#[derive(Default)]
struct Model {
    window: Window<(usize, Ticket)>,
    load: FixedLoad,
    submitted: usize,
    /// The numbers of the tickets that have not been served, by sequence.
    pending: HashMap<Owner, VecDeque<usize>>,
    served: Vec<usize>,
    in_flight: VecDeque<(usize, Ticket)>,
    unconfirmed: usize,
}

impl Model {
    fn submit(&mut self, ticket: Ticket) -> usize {
        let number = self.submitted;
        self.submitted += 1;
        if let Some(sequence) = &ticket.sequence {
            self.pending.entry(sequence.clone()).or_default().push_back(number);
        }
        if self.window.is_open(ticket.cost, ticket.sequence.as_ref(), &self.load) {
            self.admit(number, ticket);
        } else {
            self.window.enqueue(ticket.clone(), (number, ticket));
        }
        number
    }

    fn admit(&mut self, number: usize, ticket: Ticket) {
        let lane = ticket.cost.lane();
        let costs = || self.in_flight.iter().map(|(_, other)| other.cost).filter(|cost| cost.lane() == lane);
        assert!(costs().map(|cost| cost.fan_out).sum::<usize>() < FAN_OUT_MAX);
        assert!(!self.load.is_busy || costs().map(|cost| cost.bytes).sum::<usize>() < BYTES_MIN);
        assert!(!self.load.is_slow || costs().count() < permits_min(lane));
        assert!(lane != Lane::Heavy || self.unconfirmed < UNCONFIRMED_MAX);
        if let Some(sequence) = &ticket.sequence {
            assert_eq!(self.pending.get_mut(sequence).and_then(VecDeque::pop_front), Some(number));
        }
        self.window.charge(ticket.cost);
        self.served.push(number);
        self.in_flight.push_back((number, ticket));
    }

    fn serve(&mut self, turns: usize) {
        for _ in 0..turns {
            let Some((number, ticket)) = self.window.next(&self.load) else { return };
            self.admit(number, ticket);
        }
    }

    /// The link is FIFO.
    fn complete(&mut self) -> Option<Ticket> {
        let (_, ticket) = self.in_flight.pop_front()?;
        self.window.release(ticket.cost);
        if ticket.cost.lane() == Lane::Heavy {
            self.unconfirmed += ticket.cost.fan_out;
        }
        Some(ticket)
    }

    fn confirm(&mut self) {
        if let Some(fan_out) = self.window.due_confirmation() {
            self.window.confirm(fan_out);
            self.unconfirmed -= fan_out;
        }
    }

    /// Completes one ticket, which its requester replaces at once. Returns it.
    fn step_closed_loop(&mut self) -> Ticket {
        let ticket = self.complete().expect("something is in flight while anything waits");
        self.confirm();
        self.submit(ticket.clone());
        self.serve(usize::MAX);
        ticket
    }
}

#[derive(Clone, Debug)]
enum Step {
    Submit { user: usize, client: usize, cost: usize, is_ordered: bool, times: usize },
    Serve(usize),
    Complete(usize),
    Confirm,
    SetLoad(FixedLoad),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..USERS.len(), 0..3usize, 0..COSTS.len(), any::<bool>(), prop_oneof![4 => 1..4usize, 1 => Just(150)])
            .prop_map(|(user, client, cost, is_ordered, times)| Step::Submit { user, client, cost, is_ordered, times }),
        2 => (1..20usize).prop_map(Step::Serve),
        2 => (1..20usize).prop_map(Step::Complete),
        1 => Just(Step::Confirm),
        1 => any::<(bool, bool)>().prop_map(|(is_slow, is_busy)| Step::SetLoad(FixedLoad { is_slow, is_busy })),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_ticket_is_served_once_in_order_and_within_the_window(steps in proptest::collection::vec(step(), 0..50)) {
        let mut model = Model::default();
        for step in steps {
            match step {
                Step::Submit { user, client, cost, is_ordered, times } => {
                    let ticket = if is_ordered { Ticket::ordered } else { Ticket::unordered };
                    (0..times).for_each(|_| _ = model.submit(ticket(requester(user, client), COSTS[cost])));
                }
                Step::Serve(turns) => model.serve(turns),
                Step::Complete(count) => (0..count).for_each(|_| _ = model.complete()),
                Step::Confirm => model.confirm(),
                Step::SetLoad(load) => model.load = load,
            }
        }
        // Only returned permits and confirmations wake the pacer, so they must suffice whatever the load is.
        loop {
            model.confirm();
            model.serve(usize::MAX);
            if model.complete().is_none() {
                break;
            }
        }
        model.served.sort_unstable();
        prop_assert_eq!(model.served, Vec::from_iter(0..model.submitted));
        prop_assert!(model.window.is_empty() && !model.window.has_permits_out());
    }
}

#[test]
fn a_flood_of_any_cost_starves_no_other_work() {
    for flood in COSTS {
        for cost in COSTS {
            for user in [0, 1] {
                let mut model = Model { load: BUSY, ..Model::default() };
                (0..400).for_each(|client| _ = model.submit(Ticket::ordered(requester(0, client), flood)));
                let number = model.submit(Ticket::ordered(requester(user, 400), cost));
                let mut overtaken = 0;
                while !model.served.contains(&number) {
                    overtaken += model.step_closed_loop().cost.weight();
                    // Each competitor gets the same share, to within one ticket.
                    let competitors = if user == 0 { 400 } else { 1 };
                    assert!(
                        overtaken <= competitors * (cost.weight() + flood.weight()),
                        "{cost:?} behind {flood:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn cheap_work_overtakes_the_expensive_work_of_its_own_user() {
    for cost in [SMALL, COSTS[2]] {
        let mut model = Model { load: BUSY, ..Model::default() };
        (0..400).for_each(|client| _ = model.submit(Ticket::unordered(requester(0, client), COSTS[4])));
        (0..1_000).for_each(|_| _ = model.step_closed_loop());
        let before = model.served.len();
        let number = model.submit(Ticket::ordered(requester(0, 400), cost));
        while !model.served[before..].contains(&number) {
            model.step_closed_loop();
        }
        let ahead = model.served[before..].iter().position(|served| *served == number);
        assert!(ahead <= Some(4), "{cost:?} waited for {ahead:?} pictures");
    }
}

#[test]
fn light_work_does_not_wait_for_a_node_that_lags() {
    let mut model = Model::default();
    (0..100).for_each(|_| _ = model.submit(Ticket::unordered(requester(0, 0), COSTS[3])));
    while model.complete().is_some() {
        model.serve(usize::MAX);
    }
    assert!(!model.window.is_empty());
    assert!(model.window.is_open(SMALL, None, &model.load));
}
