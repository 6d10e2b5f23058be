//! Sends a follower's answer to a commit-only request together with its next answer.
//!
//! Such an answer repeats the previous one, so the leader does not need it, but it matches answers to requests by their
//! order. Heartbeats look the same and must be answered at once. They have a stream of their own, on which the leader
//! awaits each answer (`Exchange` in `network.rs`), so nothing is deferred until two requests have overlapped.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;

use super::append_pipeline::{Answer, Requests};

/// Most answers that are sent together.
const MAX_BATCH: usize = 16;

#[derive(Default)]
struct Unanswered {
    /// For each request, whether it had no entries.
    commit_only: VecDeque<bool>,
    is_pipelined: bool,
}

/// The answers of `append` to `requests`, in the same order.
pub(super) fn defer_answers(
    requests: Requests,
    append: impl FnOnce(Requests) -> BoxStream<'static, Answer>,
) -> BoxStream<'static, Answer> {
    let unanswered = Arc::new(Mutex::new(Unanswered::default()));
    let received = unanswered.clone();
    let requests = requests.inspect(move |request| {
        let mut unanswered = received.lock();
        unanswered.is_pipelined |= !unanswered.commit_only.is_empty();
        unanswered.commit_only.push_back(request.entries.is_empty());
    });
    let answers = append(requests.boxed()).fuse();
    let batches = stream::unfold((answers, unanswered), |(mut answers, unanswered)| async move {
        let mut batch = Vec::new();
        while let Some(answer) = answers.next().await {
            let may_wait = unanswered.lock().answered() && matches!(answer, Ok(Ok(_)));
            batch.push(answer);
            if !may_wait || batch.len() == MAX_BATCH {
                break;
            }
        }
        (!batch.is_empty()).then(|| (stream::iter(batch), (answers, unanswered)))
    });
    batches.flatten().boxed()
}

impl Unanswered {
    /// Removes the oldest request. Returns whether the leader can do without its answer for now.
    fn answered(&mut self) -> bool {
        self.commit_only.pop_front() == Some(true) && self.is_pipelined
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::channel::mpsc::{UnboundedSender, unbounded};
    use openraft::EntryPayload;
    use openraft::raft::AppendError;

    use super::*;
    use crate::raft::codec::{Entry, LogId, Vote};
    use crate::raft::wire::AppendRequest;

    const ENTRY: bool = true;
    const COMMIT: bool = false;

    /// An append stream, with the test in place of the leader and of openraft.
    struct Follower {
        requests: UnboundedSender<AppendRequest>,
        received: Requests,
        answers: UnboundedSender<Answer>,
        sent: BoxStream<'static, Answer>,
        answered: u64,
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(*Vote::new_committed(1, 1).leader_id(), index)
    }

    impl Follower {
        fn new() -> Self {
            let ((requests, incoming), (answers, outgoing)) = (unbounded(), unbounded());
            let mut received = None;
            let sent = defer_answers(incoming.boxed(), |requests| {
                received = Some(requests);
                outgoing.boxed()
            });
            Self { requests, received: received.unwrap(), answers, sent: sent.fuse().boxed(), answered: 0 }
        }

        fn pipelined() -> Self {
            let mut follower = Self::new();
            follower.receive(ENTRY).receive(ENTRY);
            assert_eq!((follower.answer(), follower.answer()), (vec![1], vec![2]));
            follower
        }

        fn receive(&mut self, has_entry: bool) -> &mut Self {
            let entry = has_entry.then(|| Entry { log_id: log_id(1), payload: EntryPayload::Blank });
            let (vote, entries) = (Vote::new_committed(1, 1), entry.into_iter().collect());
            let request = AppendRequest { vote, prev_log_id: None, entries, leader_commit: None };
            self.requests.unbounded_send(request).unwrap();
            assert!(self.received.next().now_or_never().is_some());
            self
        }

        /// Answers the oldest request with its number. Returns what is sent to the leader.
        fn answer(&mut self) -> Vec<u64> {
            self.answered += 1;
            self.answers.unbounded_send(Ok(Ok(Some(log_id(self.answered))))).unwrap();
            self.take_sent()
        }

        /// 0 stands for a rejection.
        fn take_sent(&mut self) -> Vec<u64> {
            let sent = std::iter::from_fn(|| self.sent.next().now_or_never().flatten().map(Result::unwrap));
            sent.map(|answer| answer.map_or(0, |matched| matched.unwrap().index)).collect()
        }
    }

    #[test]
    fn a_leader_that_awaits_each_answer_gets_it_at_once() {
        let mut follower = Follower::new();
        for (request, number) in [COMMIT, COMMIT, ENTRY, COMMIT, COMMIT].into_iter().zip(1..) {
            assert_eq!(follower.receive(request).answer(), [number]);
        }
    }

    #[test]
    fn in_a_pipeline_the_answer_to_a_commit_is_sent_with_the_next() {
        let mut follower = Follower::pipelined();
        assert!(follower.receive(COMMIT).answer().is_empty());
        assert_eq!(follower.receive(ENTRY).receive(COMMIT).answer(), [3, 4]);
        assert!(follower.answer().is_empty());
    }

    #[test]
    fn deferred_answers_are_sent_at_a_rejection_the_limit_and_the_end_of_the_stream() {
        let mut follower = Follower::pipelined();
        assert!(follower.receive(COMMIT).answer().is_empty());
        let rejection = AppendError::HigherVote(Vote::new_committed(2, 2));
        follower.receive(COMMIT).answers.unbounded_send(Ok(Err(rejection))).unwrap();
        assert_eq!(follower.take_sent(), [3, 0]);

        let mut follower = Follower::pipelined();
        let sent: usize = (0..=MAX_BATCH).map(|_| follower.receive(COMMIT).answer().len()).sum();
        assert_eq!(sent, MAX_BATCH);
        follower.answers.close_channel();
        assert_eq!(follower.take_sent(), [follower.answered]);
    }
}
