//! Random lives of a queue, compared with a plain list.

use std::collections::VecDeque;

use futures::FutureExt as _;
use proptest::prelude::*;

use super::*;

/// A step of a queue's life.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Push(u8),
    Take(u8),
    Done(u8),
    Look,
    LookSeldom,
    Crash,
}

/// The keeper looks at least after so many messages, as it does in time.
const UNSEEN_MAX: u32 = 60;
/// The worker has about so many at most.
const TAKEN_MAX: usize = 80;

fn with_looks(steps: Vec<Step>) -> Vec<Step> {
    let (mut unseen, mut all) = (0, Vec::new());
    for step in steps {
        all.push(step);
        match step {
            Step::Push(count) => unseen += u32::from(count),
            Step::Look | Step::LookSeldom | Step::Crash => unseen = 0,
            Step::Take(_) | Step::Done(_) => {}
        }
        if unseen > UNSEEN_MAX {
            all.push(Step::Look);
            unseen = 0;
        }
    }
    all
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1..60u8).prop_map(Step::Push),
        3 => (1..80u8).prop_map(Step::Take),
        3 => (1..80u8).prop_map(Step::Done),
        4 => Just(Step::Look),
        1 => Just(Step::LookSeldom),
        1 => Just(Step::Crash),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    /// Messages come in order. After a crash, all that were written and are not done come again, and perhaps some that
    /// are done.
    #[test]
    fn a_queue_is_like_a_list(steps in prop::collection::vec(step(), 1..150)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let dir = tempfile::tempdir().expect("a folder");
            let folder = dir.path().join("f");
            // Small enough that messages leave the memory, and fill several files.
            let limits = Limits { memory_bytes: 512 << 10, disk_bytes: 128 << 10 };
            let mut keeper = keeper(1, limits);
            let (mut queue, mut counters) = crate::testing::queue(&folder, &keeper);
            // Not done, oldest first; how many of them the worker has; and how many were certainly written.
            let (mut list, mut taken, mut next) = (VecDeque::new(), 0, 0);
            let (mut looks_ago, mut epoch) = (VecDeque::from([0, 0]), 1);
            for step in with_looks(steps) {
                match step {
                    Step::Push(count) => {
                        list.extend(push(&queue, &keeper, next..next + u64::from(count)));
                        next += u64::from(count);
                    }
                    Step::Take(_) if taken > TAKEN_MAX => {}
                    Step::Take(max) if list.len() > taken => {
                        let messages = queue.take(max.into()).await;
                        prop_assert!(!messages.is_empty() && messages.len() <= max.into());
                        for waiting in messages {
                            index(&waiting);
                            prop_assert_eq!(Some(&waiting.id), list.get(taken));
                            taken += 1;
                        }
                    }
                    Step::Take(_) => prop_assert!(queue.take(1).now_or_never().is_none()),
                    Step::Done(count) => {
                        let count = taken.min(count.into());
                        queue.finish(count);
                        list.drain(..count);
                        taken -= count;
                    }
                    Step::Look | Step::LookSeldom => {
                        let all = step == Step::LookSeldom;
                        keeper.look_after_all(all);
                        looks_ago.pop_front();
                        looks_ago.push_back(next);
                        if all {
                            looks_ago = VecDeque::from([next, next]);
                        }
                    }
                    Step::Crash => {
                        drop(queue);
                        epoch += 1;
                        keeper = crate::testing::keeper(epoch, limits);
                        (queue, counters) = crate::testing::queue(&folder, &keeper);
                        let waiting = queue.amount().messages as usize;
                        let mut again = Vec::new();
                        if waiting > 0 {
                            again = take_all(&queue, waiting).await;
                        }
                        // Those that are not done and were written before come, in order.
                        let written = looks_ago[0];
                        let due = list.iter().filter(|id| id.epoch < epoch - 1 || id.index < written);
                        let due: Vec<_> = due.copied().collect();
                        let from = again.iter().position(|id| Some(id) == due.first()).unwrap_or(again.len());
                        prop_assert!(again[from..].starts_with(&due), "{again:?} {due:?}");
                        let done = waiting.saturating_sub(TAKEN_MAX);
                        queue.finish(done);
                        again.drain(..done);
                        (taken, list, next) = (again.len(), again.into(), 0);
                        looks_ago = VecDeque::from([0, 0]);
                    }
                }
                prop_assert_eq!(queue.amount().messages as usize, list.len());
                prop_assert_eq!(counters.status().with(queue.amount()).dropped, 0);
            }
            Ok(())
        })?;
    }
}
