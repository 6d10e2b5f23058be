//! Feeds a leader's append stream to openraft without waiting for this node's disk.
//!
//! openraft answers a request when its entries are synced, and stops reading a stream at 64 unanswered requests. On a
//! slow disk, later entries and commit indexes would wait in the network. The node would apply them late, and delay every
//! SUBACK in the cluster. So the requests are split into consecutive streams that stay within that limit.

use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::errors::Fatal;
use openraft::raft::AppendResult;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use util::env;

use super::types::TypeConfig;
use super::wire::AppendRequest;
use super::{Consensus, codec, scoped};

/// openraft's limit of unanswered requests in one stream.
const BATCH_REQUESTS: usize = 64;
/// A batch also ends at this many bytes of entries.
const BATCH_BYTES: usize = 512 << 10;
/// Batches that may wait for the disk. This bounds the memory of unsynced entries.
const MAX_BATCHES: usize = 64;

pub(super) type Requests = BoxStream<'static, AppendRequest>;
pub(super) type Answer = Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>;

/// Submits the requests in order, and yields one answer for each, up to the first failure.
pub(super) fn append_all(raft: Consensus, mut requests: Requests) -> impl Stream<Item = Answer> {
    let (batches, answers) = mpsc::channel(MAX_BATCHES);
    env::spawn(async move {
        while let Ok(room) = batches.reserve().await {
            let (batch, rest) = split_batch(requests);
            room.send(scoped(async { raft.stream_append(batch).boxed() }).await);
            // openraft asks for a request only after it has submitted the one before, so batches stay in order.
            let Ok(rest) = rest.await else { return };
            requests = rest;
        }
    });
    stream::unfold(Some(ReceiverStream::new(answers).flatten()), |answers| async move {
        let mut answers = answers?;
        let answer: Answer = answers.next().await?;
        let rest = matches!(answer, Ok(Ok(_))).then_some(answers);
        Some((answer, rest))
    })
}

/// The next batch, and the requests after it. These are handed over only if the batch is full and read to its end.
fn split_batch(requests: Requests) -> (Requests, oneshot::Receiver<Requests>) {
    let (hand_over, rest) = oneshot::channel();
    let batch =
        stream::unfold((requests, hand_over, 0, 0), |(mut requests, hand_over, count, bytes)| async move {
            if count == BATCH_REQUESTS || bytes >= BATCH_BYTES {
                // The receiver is gone only if the runtime is shutting down.
                drop(hand_over.send(requests));
                return None;
            }
            let request = requests.next().await?;
            let bytes = bytes + request.entries.iter().map(codec::entry_len).sum::<usize>();
            Some((request, (requests, hand_over, count + 1, bytes)))
        });
    (batch.boxed(), rest)
}
