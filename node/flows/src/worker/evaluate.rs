//! Makes the rows of a message. Cheap statements run inline; others run on a blocking thread, a few at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use connectors::{HOPS_MAX, Item, Provenance};
use sql::Input;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use util::env;

use super::Failure;
use crate::plan::Plan;
use crate::publish::TOO_MANY_HOPS;
use crate::sparkplug::Candidates;
use crate::{Checked, Waiting};

/// Estimated memory of an expensive evaluation per byte of its message, which is mostly the parsed payload.
const EVALUATION_BYTES_PER_BYTE: usize = 8;
/// Rows of one message beyond this size need a permit for as long as they are held.
const OVERSIZED_BYTES: usize = 8 << 20;
/// What a row takes besides its values and its key.
const ROW_OVERHEAD_BYTES: usize = 256;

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

/// Shared by the flows of a node.
pub(crate) struct Evaluator {
    running: Arc<Semaphore>,
    oversized: Arc<Semaphore>,
    memory_bytes: Arc<AtomicUsize>,
}

impl Evaluator {
    /// `concurrency`: of expensive evaluations. The language bounds the memory of each.
    pub fn new(concurrency: usize) -> Self {
        let permits = || Arc::new(Semaphore::new(concurrency));
        Self { running: permits(), oversized: permits(), memory_bytes: Arc::default() }
    }

    /// An estimate for the evaluations that are running.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes.load(Relaxed)
    }

    /// For a message that is too expensive for [`inline`].
    pub(super) async fn offload(
        &self,
        plan: &Arc<Plan>,
        waiting: &Waiting,
    ) -> (Evaluated, Option<OwnedSemaphorePermit>) {
        let evaluated = self.run(plan, waiting).await;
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
        let permit = self.oversized.clone().acquire_owned().await.ok();
        (self.run(plan, waiting).await, permit)
    }

    async fn run(&self, plan: &Arc<Plan>, waiting: &Waiting) -> Evaluated {
        // The semaphore is fair, so a flow with many expensive messages takes turns with the others.
        let permit = self.running.clone().acquire_owned().await;
        let (plan, waiting) = (plan.clone(), waiting.clone());
        let memory_bytes = self.memory_bytes.clone();
        env::blocking(move || {
            let (_permit, bytes) = (permit, waiting.arrival.size_bytes() * EVALUATION_BYTES_PER_BYTE);
            memory_bytes.fetch_add(bytes, Relaxed);
            let evaluated = plan.sending().and_then(|checked| evaluate(&plan, checked, &waiting, false));
            memory_bytes.fetch_sub(bytes, Relaxed);
            evaluated.expect("a plan that sends, and no inline budget")
        })
        .await
    }
}

/// `None`: too expensive for the async runtime.
pub(super) fn inline(plan: &Plan, checked: &Checked, waiting: &Waiting) -> Option<Evaluated> {
    evaluate(plan, checked, waiting, true)
}

/// Whether this flow is a bridge that the message has passed too often.
fn has_exhausted_seal(plan: &Plan, checked: &Checked, provenance: &Provenance) -> bool {
    let is_source = plan.inlet.is_some();
    // A source has sealed it once more on arrival.
    let limit = HOPS_MAX + u32::from(is_source);
    let sealer = plan.context.sealer.as_deref().filter(|_| is_source || checked.seals_messages());
    sealer.is_some_and(|sealer| provenance.has_passed_bridges(sealer, limit))
}

fn evaluate(plan: &Plan, checked: &Checked, waiting: &Waiting, is_inline: bool) -> Option<Evaluated> {
    let (statement, arrival) = (&checked.statement, &*plan.view(&waiting.arrival));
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
    let mut items = match checked.items_of(&input, rows) {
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
        let properties = provenance.into_next_hop();
        if *properties != *arrival.message.properties() {
            let properties: Arc<[u8]> = properties.into();
            items.iter_mut().flatten().for_each(|item| item.properties = properties.clone());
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
