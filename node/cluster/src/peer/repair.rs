//! Copies stored messages between members: to a new node, and to one whose files are damaged.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use backlog::{Export, MessageStore};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use rookery_proto::repair as pb;
use rookery_proto::repair::repair_client::RepairClient;
use rookery_proto::repair::repair_server::{Repair, RepairServer};
use state::{FeedRange, Needed};
use tonic::{Request, Response, Status};
use util::env;

use super::PeerChannel;

/// Small enough not to hold up forwarded messages on the same connection.
const CHUNK_BYTES: usize = 256 << 10;
/// Ranges in one request.
const RANGES_MAX: usize = 65_536;
/// How long a peer may be silent.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// A slow peer sends smaller batches. If a full one took longer than [`STALL_TIMEOUT`], every retry would fail the same way.
const BATCH_TIME_MAX: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The peer does not answer, or sends damaged records.
    #[error(transparent)]
    Peer(#[from] Status),
    /// This node cannot write them.
    #[error(transparent)]
    Store(io::Error),
}

/// The service of a member. Mount it for members only.
pub fn repair_server(store: Arc<MessageStore>) -> RepairServer<impl Repair> {
    RepairServer::new(Handler(store))
}

struct Handler(Arc<MessageStore>);

#[tonic::async_trait]
impl Repair for Handler {
    type FetchStream = BoxStream<'static, Result<pb::RecordsChunk, Status>>;

    async fn fetch(&self, request: Request<pb::FetchRequest>) -> Result<Response<Self::FetchStream>, Status> {
        let ranges = request.into_inner().ranges.into_iter();
        let ranges = ranges.map(|range| FeedRange { feed: range.feed, positions: range.start..range.end });
        let export = Export::available(self.0.clone(), Needed::new(ranges.collect(), 0));
        let batches = stream::unfold(export, |mut export| {
            let deadline = env::now() + BATCH_TIME_MAX;
            env::blocking(move || Some((export.next_until(|| env::now() >= deadline)?, export)))
        });
        let chunks = batches.flat_map(|batch| {
            stream::iter(match batch {
                Ok(batch) => chunks(batch.into()).map(Ok).collect(),
                Err(error) => vec![Err(Status::data_loss(error.to_string()))],
            })
        });
        Ok(Response::new(chunks.boxed()))
    }
}

fn chunks(batch: Bytes) -> impl Iterator<Item = pb::RecordsChunk> {
    (0..batch.len()).step_by(CHUNK_BYTES).map(move |start| {
        let end = batch.len().min(start + CHUNK_BYTES);
        pb::RecordsChunk { data: batch.slice(start..end), ends_batch: end == batch.len() }
    })
}

/// Whether the peer answers a request for no records.
pub async fn serves_records(peer: PeerChannel) -> bool {
    let mut client = RepairClient::new(peer);
    let answer = tokio::time::timeout(PROBE_TIMEOUT, client.fetch(pb::FetchRequest::default())).await;
    matches!(answer, Ok(Ok(_)))
}

/// Adds to `store` what the peer has of the `missing` records. `imported` is called with the number in each batch.
///
/// # Errors
/// See [`FetchError`]. Earlier batches stay.
pub async fn fetch_records(
    peer: PeerChannel,
    missing: &Needed,
    store: &Arc<MessageStore>,
    mut imported: impl FnMut(u64),
) -> Result<(), FetchError> {
    let stalled = |_| Status::deadline_exceeded("timed out");
    let mut client = RepairClient::new(peer);
    for ranges in missing.ranges().chunks(RANGES_MAX) {
        let range =
            |r: &FeedRange| pb::FeedRange { feed: r.feed, start: r.positions.start, end: r.positions.end };
        let request = pb::FetchRequest { ranges: ranges.iter().map(range).collect() };
        let answer = tokio::time::timeout(STALL_TIMEOUT, client.fetch(request)).await.map_err(stalled)??;
        let (mut chunks, mut batch) = (answer.into_inner(), Vec::new());
        while let Some(chunk) =
            tokio::time::timeout(STALL_TIMEOUT, chunks.message()).await.map_err(stalled)??
        {
            batch.extend_from_slice(&chunk.data);
            if chunk.ends_batch {
                let (store, batch) = (store.clone(), std::mem::take(&mut batch));
                let count = env::blocking(move || store.import(&batch)).await;
                imported(count.map_err(|error| match error.kind() {
                    io::ErrorKind::InvalidData => FetchError::Peer(Status::data_loss(error.to_string())),
                    _ => FetchError::Store(error),
                })?);
            }
        }
    }
    Ok(())
}
