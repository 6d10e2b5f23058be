//! Messages of a scripted system, in virtual time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use connectors::{Loss, Record, Source, SourceError};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use state::FlowState;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::worker::{plan, services};
use crate::flow::Flow;
use crate::inflow::Inflow;
use crate::testing::{Answer, LIMITS, Target, keeper, number, queue};
use crate::worker::Worker;
use crate::{Claim, StallCause};

/// Another system with one topic, whose records are numbers.
#[derive(Default)]
struct Elsewhere {
    records: u64,
    /// All before it are done.
    position: Mutex<u64>,
    /// Each third call fails.
    calls: Mutex<u64>,
    is_down: Mutex<bool>,
    loss: Mutex<Option<Loss>>,
    /// What the cluster remembers.
    checkpoint: Mutex<Option<Arc<str>>>,
    /// What sources were told of that.
    resumed: Mutex<Vec<String>>,
}

impl Elsewhere {
    fn call(&self) -> Result<(), String> {
        let mut calls = self.calls.lock();
        *calls += 1;
        if calls.is_multiple_of(3) || *self.is_down.lock() {
            Err("the connection is lost".to_owned())
        } else {
            Ok(())
        }
    }

    async fn wait_until_all_is_done(&self) {
        while *self.position.lock() < self.records {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

/// A connection that has begun at a position.
struct Topic {
    system: Arc<Elsewhere>,
    begin: u64,
    next: u64,
}

impl Source for Topic {
    fn check(&mut self) -> BoxFuture<'_, Result<(), SourceError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn take_loss(&mut self) -> Option<Loss> {
        self.system.loss.lock().take()
    }

    fn checkpoint(&self) -> Option<String> {
        Some(self.system.position.lock().to_string())
    }

    fn resume(&mut self, checkpoint: &str) {
        self.system.resumed.lock().push(checkpoint.to_owned());
    }

    fn next(&mut self, max: usize) -> BoxFuture<'_, Result<Vec<Record>, SourceError>> {
        Box::pin(async move {
            sleep(Duration::from_millis(5)).await;
            self.system.call().map_err(SourceError::Read)?;
            let end = self.system.records.min(self.next + max.min(20) as u64);
            let records = (self.next..end).map(|number| Record {
                number: number - self.begin + 1,
                id: number.to_string(),
                topic: "t".to_owned(),
                payload: number.to_string().into_bytes(),
                at_ms: 1_000,
                is_left_out: number % 10 == 9,
                ..Record::default()
            });
            let records = records.collect();
            self.next = end;
            Ok(records)
        })
    }

    fn done(&mut self, upto: u64) -> BoxFuture<'_, Result<(), SourceError>> {
        Box::pin(async move {
            self.system.call().map_err(SourceError::Acknowledge)?;
            let mut position = self.system.position.lock();
            *position = (*position).max(self.begin + upto);
            Ok(())
        })
    }
}

/// The node with this number may read.
struct Office(usize, watch::Receiver<usize>, Arc<Elsewhere>);

impl Claim for Office {
    fn own(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _ = self.1.wait_for(|owner| *owner == self.0).await;
        })
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let _ = self.1.wait_for(|owner| *owner != self.0).await;
        })
    }

    fn remembered(&self) -> FlowState {
        FlowState { checkpoint: self.2.checkpoint.lock().clone(), ..FlowState::default() }
    }

    fn remember(&self, checkpoint: String) {
        *self.2.checkpoint.lock() = Some(checkpoint.into());
    }
}

fn start(
    node: usize,
    system: &Arc<Elsewhere>,
    owner: &watch::Sender<usize>,
    target: &Arc<Target>,
) -> (Arc<Flow>, JoinHandle<()>) {
    // Nothing waits on the node.
    let (queue, counters) = queue(Path::new("nowhere"), &keeper(1, LIMITS));
    let flow = Flow::new("in".into(), crate::FlowIdentity::default(), counters, queue);
    let claim = Box::new(Office(node, owner.subscribe(), system.clone()));
    let system = system.clone();
    let open = move |_| {
        let begin = *system.position.lock();
        Ok(Box::new(Topic { system: system.clone(), begin, next: begin }) as Box<dyn Source>)
    };
    let backlog = Box::new(Inflow::reading(flow.clone(), "h".into(), Box::new(open), claim));
    let plan = plan(target, |_, _| {});
    let (running, plans) = watch::channel(plan);
    let worker = Worker { flow: flow.clone(), backlog, is_local: false, plan: plans, services: services() };
    let worker = tokio::spawn(async move {
        worker.run().await;
        drop(running);
    });
    (flow, worker)
}

#[tokio::test(start_paused = true)]
async fn the_position_moves_when_the_target_has_taken_the_messages() {
    let system = Arc::new(Elsewhere {
        records: 200,
        loss: Some(Loss { records: 3, why: "trimmed".into() }).into(),
        ..Elsewhere::default()
    });
    // The target is away at first.
    let target = Target::new(1, 10, std::iter::repeat_n(Answer::TakeSome(0), 8));
    let (owner, _) = watch::channel(1);
    let (flow, worker) = start(1, &system, &owner, &target);
    while target.script.lock().len() > 1 {
        assert_eq!(*system.position.lock(), 0, "nothing was taken");
        sleep(Duration::from_millis(50)).await;
    }
    system.wait_until_all_is_done().await;
    // What has been in this cluster before is left out.
    let expected: Vec<_> =
        (0..200).filter(|number| number % 10 != 9).map(|number| number.to_string()).collect();
    assert_eq!(target.taken.lock().iter().map(number).collect::<Vec<_>>(), expected);
    let status = flow.status();
    assert_eq!((status.received, status.matched, status.sent, status.dropped), (200, 180, 180, 3));
    worker.abort();
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_goes_on_without_a_gap() {
    let system = Arc::new(Elsewhere { records: 5_000, ..Elsewhere::default() });
    let target =
        Target::new(2, 7, (0..400).map(|n| if n % 50 == 49 { Answer::TakeAndHang } else { Answer::Take }));
    let (owner, _) = watch::channel(0);
    let nodes: Vec<_> = (1..=3).map(|node| start(node, &system, &owner, &target)).collect();
    for turn in 0.. {
        if *system.position.lock() == system.records {
            break;
        }
        owner.send_replace(1 + turn % 3);
        sleep(Duration::from_millis(700)).await;
    }
    let mut ids = BTreeMap::new();
    for item in target.taken.lock().iter() {
        assert_eq!(*ids.entry(item.id.clone()).or_insert_with(|| number(item)), number(item));
    }
    assert_eq!(ids.len(), 4_500, "each message has arrived, and has one id");
    let resumed: Vec<u64> =
        system.resumed.lock().iter().map(|text| text.parse().expect("a position")).collect();
    assert!(resumed.is_sorted() && resumed.last() > Some(&0), "later owners get the checkpoint: {resumed:?}");
    nodes.iter().for_each(|(_, worker)| worker.abort());
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_source_or_target_stalls_a_flow_until_it_moves() {
    for (is_source_down, answer, expected) in [
        (false, Answer::Take, None),
        (true, Answer::Take, Some(StallCause::Unavailable)),
        (false, Answer::TakeSome(0), Some(StallCause::Unavailable)),
        (false, Answer::Fail, Some(StallCause::Failed)),
        (false, Answer::Hang, Some(StallCause::Unanswered)),
    ] {
        let system =
            Arc::new(Elsewhere { records: 5, is_down: is_source_down.into(), ..Elsewhere::default() });
        let target = Target::new(1, 10, vec![answer.clone(); 1_000]);
        let (owner, _) = watch::channel(1);
        let (flow, worker) = start(1, &system, &owner, &target);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(flow.stall().map(|stall| stall.cause), expected, "{answer:?}");
        owner.send_replace(2);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(flow.stall(), None, "{answer:?}");
        worker.abort();
    }
}
