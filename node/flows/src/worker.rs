//! Sends the messages of one flow in rounds. A round takes what waits, makes rows, sends them in lanes at the same time,
//! and is done when the target has taken all.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use connectors::Item;
use futures::future::{join_all, pending};
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::flow::Flow;
use super::lane::{Lane, Route, batching};
use super::plan::Plan;
use super::publish::{Publish, next_hop};
use super::republish::properties;
use super::{Backlog, Checked, Destination, Waiting};

/// Connections are closed when there was nothing to send for so long.
const IDLE: Duration = Duration::from_secs(60);
/// Messages of a round: so many batches for each lane, because some lanes get more than others,
const BATCHES: usize = 8;
/// but no more than this, unless one batch for each lane is more.
const ROUND_MAX: usize = 4_096;
/// Other tasks have their turn after so many messages.
const YIELD_EVERY: usize = 256;
/// How long a batch may go on when the definition changes or the node stops.
const GRACE: Duration = Duration::from_secs(1);

pub(crate) struct Worker {
    pub flow: Arc<Flow>,
    pub backlog: Box<dyn Backlog>,
    /// Nobody has looked at the messages before.
    pub counts: bool,
    /// The worker ends with its sender.
    pub plan: watch::Receiver<Arc<Plan>>,
    pub publish: Arc<dyn Publish>,
}

/// Messages under way.
#[derive(Default)]
struct Round {
    messages: Vec<Waiting>,
    /// Which of them the target has taken.
    done: Vec<bool>,
    is_counted: bool,
}

/// Open connections, and the plan that they belong to.
#[derive(Default)]
struct Lanes {
    plan: Option<Arc<Plan>>,
    lanes: Vec<Lane>,
}

impl Lanes {
    fn close(&mut self) {
        *self = Self::default();
    }

    fn prepare(&mut self, plan: &Arc<Plan>, count: usize) {
        if !self.plan.as_ref().is_some_and(|old| Arc::ptr_eq(old, plan)) {
            self.close();
            self.plan = Some(plan.clone());
            self.lanes.resize_with(count, Lane::default);
        }
        self.lanes.iter_mut().for_each(Lane::clear);
    }
}

impl Worker {
    pub async fn run(mut self) {
        let (mut round, mut lanes) = (Round::default(), Lanes::default());
        while self.plan.has_changed().is_ok() {
            let plan = self.plan.borrow_and_update().clone();
            let Some(checked) = plan.sending() else {
                lanes.close();
                let Self { backlog, plan, .. } = &mut self;
                let taking = async {
                    backlog.begin().await;
                    pending::<()>().await;
                };
                tokio::select! {
                    biased;
                    changed = plan.changed() => if changed.is_err() { return },
                    () = taking => {}
                }
                continue;
            };
            if round.messages.is_empty() {
                let Some(messages) = self.next(round_size(checked), &mut lanes).await else { return };
                round = Round { done: vec![false; messages.len()], messages, is_counted: false };
                // The plan may have changed meanwhile.
                continue;
            }
            // Boxed, so that an idle flow takes little memory.
            if Box::pin(self.send(&plan, checked, &mut round, &mut lanes)).await {
                let done = round.done.iter().take_while(|done| **done).count();
                round.done.drain(..done);
                round.messages.drain(..done);
                self.backlog.done(done).await;
            } else {
                round = Round::default();
            }
        }
    }

    /// Waits for messages; `None`: the worker ends.
    async fn next(&mut self, max: usize, lanes: &mut Lanes) -> Option<Vec<Waiting>> {
        let mut next = pin!(self.backlog.next(max));
        loop {
            tokio::select! {
                biased;
                messages = &mut next => return Some(messages),
                changed = self.plan.changed() => {
                    changed.ok()?;
                    lanes.close();
                }
                () = sleep(IDLE), if lanes.plan.is_some() => lanes.close(),
            }
        }
    }

    /// Sends what is not done. Returns early when the definition changes. Returns false if the messages belong to another
    /// node now.
    async fn send(
        &mut self,
        plan: &Arc<Plan>,
        checked: &Checked,
        round: &mut Round,
        lanes: &mut Lanes,
    ) -> bool {
        let Self { flow, backlog, counts, plan: plans, publish } = self;
        let Round { messages, done, is_counted } = round;
        let route = Route { flow, plan, checked, publish: &**publish, messages };
        lanes.prepare(plan, batching(checked).1);
        let lanes = &mut lanes.lanes;
        let mut refused = VecDeque::new();
        for (at, waiting) in messages.iter().enumerate().filter(|(at, _)| !done[*at]) {
            match rows(&route, waiting, *counts && !*is_counted) {
                Ok(rows) => {
                    for row in rows {
                        let lane = crc32c::crc32c(row.key.as_bytes()) as usize % lanes.len();
                        lanes[lane].push(row, at);
                    }
                }
                Err(why) => refused.push_back((at, why)),
            }
            if at % YIELD_EVERY == YIELD_EVERY - 1 {
                yield_now().await;
            }
        }
        *is_counted = true;
        let mut changes = plans.clone();
        let all = async {
            while let Some((at, why)) = refused.front() {
                route.refuse(*at, None, why).await;
                refused.pop_front();
            }
            join_all(lanes.iter_mut().map(|lane| lane.run(&route, plans.clone()))).await;
        };
        let patience = async {
            // An error is a change too: the worker ends.
            let _ = changes.changed().await;
            sleep(GRACE).await;
        };
        tokio::select! {
            biased;
            () = all => {}
            () = backlog.lost() => return false,
            () = patience => {}
        }
        done.fill(true);
        let unsent = lanes.iter().flat_map(Lane::unsent).copied();
        unsent.chain(refused.into_iter().map(|(at, _)| at)).for_each(|at| done[at] = false);
        true
    }
}

fn round_size(checked: &Checked) -> usize {
    let (rows, lanes) = batching(checked);
    (rows * lanes).max((rows * lanes * BATCHES).min(ROUND_MAX))
}

/// The rows of a message. `is_new`: nobody has looked at it, so it may not match.
fn rows(route: &Route<'_>, Waiting { id, arrival }: &Waiting, is_new: bool) -> Result<Vec<Item>, String> {
    let (checked, counters) = (route.checked, &route.flow.counters);
    let (id, fields) = (id.to_string(), arrival.fields());
    let input = arrival.input(&id, &route.plan.context.node, fields.as_ref());
    if is_new {
        counters.received(1);
        match checked.statement.matches(&input) {
            Ok(true) => counters.matched(1),
            Ok(false) => return Ok(Vec::new()),
            Err(failed) => {
                counters.failed(&failed.to_string());
                return Ok(Vec::new());
            }
        }
    }
    let mut rows = checked.items(&input).map_err(|failed| failed.to_string())?;
    let hops = arrival.hops();
    let can_loop = match &checked.destination {
        Destination::Outside(connector) => connector.carries_hop_count(),
        Destination::Topic(_) => true,
    };
    if can_loop && hops > 0 && !rows.is_empty() {
        // Other systems may send it back.
        let properties: Arc<[u8]> = properties(&arrival.message.properties, true, next_hop(hops)?).into();
        rows.iter_mut().for_each(|row| row.properties = properties.clone());
    }
    Ok(rows)
}
