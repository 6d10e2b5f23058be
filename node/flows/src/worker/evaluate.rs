//! Makes the rows of a message. Cheap statements run inline; others run on a blocking thread, a few at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use accounting::{Gate, Owner, Permit, Requester, Resource, Waits};
use connectors::{HOPS_MAX, Item, Provenance};
use sql::Input;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use util::env;

use super::Failure;
use crate::plan::Plan;
use crate::publish::TOO_MANY_HOPS;
use crate::responses::{BAD_TAG, Misaddressed, ResponseRouter};
use crate::row_id::Numbering;
use crate::sparkplug::Candidates;
use crate::{Arrival, Checked, Waiting};

/// Estimated memory of an expensive evaluation per byte of its message, which is mostly the parsed payload.
const EVALUATION_BYTES_PER_BYTE: usize = 8;
/// Rows of one message beyond this size need a permit for as long as they are held.
const OVERSIZED_BYTES: usize = 8 << 20;
/// What a row takes besides its values and its key.
const ROW_OVERHEAD_BYTES: usize = 256;
/// The charge for a flow's first evaluation. It is high, so that new flows do not overtake cheap ones.
const UNMEASURED_COST: Duration = Duration::from_millis(100);

pub(super) enum Evaluated {
    /// Those that are not delivered yet, each with its index and size, and the elements that have failed.
    Rows(Vec<(Item, u32, usize)>, Vec<Failure>),
    Unmatched,
    /// The condition cannot be evaluated, so nobody knows whether the message is for this flow.
    ConditionFailed(String),
    Failed(String),
    /// Its seal is at the hop limit, and it has no publisher that a dead letter could be charged to.
    Looping,
}

impl Evaluated {
    pub fn bytes(&self) -> usize {
        let Self::Rows(rows, failures) = self else { return 0 };
        let failures = failures.iter().map(|failure| size_of::<Failure>() + failure.why.len());
        rows.iter().map(|(.., bytes)| *bytes).chain(failures).sum()
    }
}

/// A flow's place at the [`Evaluator`]. Evaluation time is known only afterwards, so each turn is charged for the last.
pub(super) struct Turn {
    flow: Requester,
    cost: Duration,
    /// Kept between consecutive messages.
    permit: Option<Permit>,
}

impl Turn {
    pub fn new(flow: &Arc<str>) -> Self {
        Self { flow: Owner::Flow(flow.clone()).into(), cost: UNMEASURED_COST, permit: None }
    }

    /// Call it unless the next message follows at once.
    pub fn release(&mut self) {
        self.permit = None;
    }

    /// Queues before it releases its permit. Otherwise the slot would always pass to another flow, and a cheap flow would
    /// get one message for each expensive one instead of an equal share of time.
    async fn next(&mut self, gate: &Arc<Gate>) -> Permit {
        match self.permit.take() {
            Some(permit) if gate.queued() == 0 => permit,
            previous => {
                let next = gate.acquire(&self.flow, 1, self.cost.as_micros() as u64);
                drop(previous);
                next.await
            }
        }
    }
}

/// Shared by the flows of a node.
pub(crate) struct Evaluator {
    running: Arc<Gate>,
    oversized: Arc<Semaphore>,
    memory_bytes: Arc<AtomicUsize>,
}

impl Evaluator {
    /// `concurrency`: of expensive evaluations. The language bounds the memory of each.
    pub fn new(concurrency: usize, waits: &Arc<Waits>) -> Self {
        Self {
            running: Gate::new(concurrency as u64, Resource::FlowEvaluation, waits),
            oversized: Arc::new(Semaphore::new(concurrency)),
            memory_bytes: Arc::default(),
        }
    }

    /// An estimate for the evaluations that are running.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Relaxed)
    }

    /// For a message that is too expensive for [`inline`].
    pub(super) async fn offload(
        &self,
        turn: &mut Turn,
        plan: &Arc<Plan>,
        waiting: &Waiting,
        numbering: Numbering,
    ) -> (Evaluated, Option<OwnedSemaphorePermit>) {
        let evaluated = self.run(turn, plan, waiting, numbering).await;
        if evaluated.bytes() <= OVERSIZED_BYTES {
            return (evaluated, None);
        }
        if plan.tenant.is_some() {
            // At its quota, a tenant could hold the permits indefinitely.
            let why = format!("in a tenant's flow, the rows of one message may take {OVERSIZED_BYTES} bytes");
            return (Evaluated::Failed(why), None);
        }
        if let Ok(permit) = self.oversized.clone().try_acquire_owned() {
            return (evaluated, Some(permit));
        }
        // Otherwise each flow that waits here would hold its rows.
        drop(evaluated);
        turn.release();
        let permit = self.oversized.clone().acquire_owned().await.ok();
        (self.run(turn, plan, waiting, numbering).await, permit)
    }

    async fn run(
        &self,
        turn: &mut Turn,
        plan: &Arc<Plan>,
        waiting: &Waiting,
        numbering: Numbering,
    ) -> Evaluated {
        let permit = turn.next(&self.running).await;
        let (plan, waiting) = (plan.clone(), waiting.clone());
        let memory_bytes = self.memory_bytes.clone();
        // The thread has the permit, since it goes on if the caller is cancelled.
        let (evaluated, took, permit) = env::blocking(move || {
            let began = env::now();
            let bytes = waiting.arrival.size_bytes() * EVALUATION_BYTES_PER_BYTE;
            memory_bytes.fetch_add(bytes, Relaxed);
            let evaluated =
                plan.sending().and_then(|checked| evaluate(&plan, checked, &waiting, numbering, false));
            memory_bytes.fetch_sub(bytes, Relaxed);
            (evaluated.expect("a plan that sends, and no inline budget"), began.elapsed(), permit)
        })
        .await;
        turn.cost = took;
        turn.permit = Some(permit);
        evaluated
    }
}

/// `None`: too expensive for the async runtime.
pub(super) fn inline(
    plan: &Plan,
    checked: &Checked,
    waiting: &Waiting,
    numbering: Numbering,
) -> Option<Evaluated> {
    evaluate(plan, checked, waiting, numbering, true)
}

/// Whether this flow is a bridge that the message has passed too often.
fn has_exhausted_seal(plan: &Plan, checked: &Checked, provenance: &Provenance) -> bool {
    let is_source = plan.inlet.is_some();
    // A source has sealed it once more on arrival.
    let limit = HOPS_MAX + u32::from(is_source);
    let sealer = plan.context.sealer.as_deref().filter(|_| is_source || checked.seals_messages());
    sealer.is_some_and(|sealer| provenance.has_passed_bridges(sealer, limit))
}

/// Gives the rows their properties. Only those that forward the message keep its path.
fn pass_on<'a>(
    provenance: Provenance,
    plan: &Plan,
    checked: &Checked,
    arrival: &Arrival,
    items: impl Iterator<Item = &'a mut Item>,
) {
    // Within the cluster, a message that is made from a reading may still tell when the site received that.
    let keeps_origin = arrival.event.is_none() && !checked.seals_messages();
    let finish = |provenance: Provenance| {
        if keeps_origin { provenance } else { provenance.without_inherited_origin() }.into_next_hop()
    };
    let derived: Option<Arc<[u8]>> = provenance.is_bridged().then(|| finish(provenance.derived()).into());
    let forwarded = finish(provenance);
    if derived.is_none() && *forwarded == *arrival.message.properties() {
        return;
    }
    let forwarded: Arc<[u8]> = forwarded.into();
    for item in items {
        item.properties = match &derived {
            Some(derived)
                if arrival.event.is_some()
                    || checked.derives(item, arrival.message.payload(), |topic| {
                        plan.is_mirrored(&item.topic, topic)
                    }) =>
            {
                derived.clone()
            }
            _ => forwarded.clone(),
        };
    }
}

fn evaluate(
    plan: &Plan,
    checked: &Checked,
    waiting: &Waiting,
    numbering: Numbering,
    is_inline: bool,
) -> Option<Evaluated> {
    let (statement, arrival) = (&checked.statement, &*plan.view(&waiting.arrival));
    if plan.is_echo(arrival) {
        return Some(Evaluated::Unmatched);
    }
    let (id, fields) = (waiting.id.to_string(), arrival.fields());
    let candidates = plan.births.as_deref().map(|store| Candidates::find(store, &plan.context.flow, waiting));
    let births = candidates.as_ref().map(Candidates::births).unwrap_or_default();
    let input = Input { births, ..arrival.input(&id, &plan.context.node, fields.as_ref()) };
    let rows = match if is_inline { statement.try_evaluate(&input)? } else { statement.evaluate(&input) } {
        Ok(rows) if rows.is_empty() => return Some(Evaluated::Unmatched),
        Ok(rows) => rows,
        Err(failed) if waiting.is_matched || statement.decodes() => {
            return Some(Evaluated::Failed(failed.to_string()));
        }
        Err(failed) => {
            let matches = if is_inline { statement.try_matches(&input)? } else { statement.matches(&input) };
            let why = failed.to_string();
            return Some(if matches.is_ok() {
                Evaluated::Failed(why)
            } else {
                Evaluated::ConditionFailed(why)
            });
        }
    };
    let mut items = match checked.items_of(&input, rows, numbering) {
        Ok(items) => items,
        Err(failed) => return Some(Evaluated::Failed(failed.to_string())),
    };
    if checked.can_loop() {
        let provenance = plan.provenance(waiting, arrival, fields.as_ref());
        if provenance.hops >= HOPS_MAX {
            return Some(Evaluated::Failed(TOO_MANY_HOPS.to_owned()));
        }
        if has_exhausted_seal(plan, checked, &provenance) {
            let is_of_client = plan.inlet.is_none() && arrival.client().is_some();
            return Some(if is_of_client {
                Evaluated::Failed(TOO_MANY_HOPS.to_owned())
            } else {
                Evaluated::Looping
            });
        }
        pass_on(provenance, plan, checked, arrival, items.iter_mut().flatten());
    }
    if let Some(router) = ResponseRouter::new(plan) {
        match items.iter_mut().flatten().try_for_each(|item| router.translate(item)) {
            Ok(()) => {}
            Err(Misaddressed::OtherSite) => return Some(Evaluated::Unmatched),
            Err(Misaddressed::BadTag) => return Some(Evaluated::Failed(BAD_TAG.to_owned())),
        }
    }
    // The rows share one copy of these.
    let mut shared_bytes = arrival.message.size_bytes() - arrival.message.payload().len();
    let undelivered = (0..).zip(items).filter(|(index, _)| !waiting.was_delivered(plan.checksum, *index));
    let mut failures = Vec::new();
    let sized = undelivered.filter_map(|(index, item)| {
        let item =
            item.map_err(|failed| failures.push(Failure { row: None, why: failed.0, attempts: 1 })).ok()?;
        let bytes =
            item.row.size_bytes() + item.key.len() + ROW_OVERHEAD_BYTES + std::mem::take(&mut shared_bytes);
        Some((item, index, bytes))
    });
    Some(Evaluated::Rows(sized.collect(), failures))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::future::{join, join_all};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_tenant_with_one_cheap_flow_gets_as_much_time_as_one_with_ten_expensive_flows() {
        let gate = Gate::new(1, Resource::FlowEvaluation, &Arc::default());
        let end = env::now() + Duration::from_secs(60);
        let flow = async |name: String, cost: Duration, spent: &Cell<Duration>| {
            let mut turn = Turn::new(&name.into());
            while env::now() < end {
                turn.permit = Some(turn.next(&gate).await);
                tokio::time::sleep(cost).await;
                turn.cost = cost;
                spent.set(spent.get() + cost);
            }
        };
        let [acme, globex] = [(); 2].map(|()| Cell::new(Duration::ZERO));
        let expensive = (0..10).map(|n| flow(format!("$tenant/acme/{n}"), Duration::from_millis(200), &acme));
        let cheap = flow("$tenant/globex/only".to_owned(), Duration::from_millis(10), &globex);
        join(join_all(expensive), cheap).await;
        let ratio = globex.get().div_duration_f64(acme.get());
        assert!((0.8..=2.0).contains(&ratio), "{globex:?} against {acme:?}");
    }
}
