//! Backups of the cluster, and restoring them.

use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use broker::{Broker, Inspection, UNREADABLE_REMEDY, audit, list_consumers};
use bytes::Bytes;
use futures::StreamExt as _;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use server::backup::{self, Header};
use server::{Node, RestoreSource};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use util::env;

use super::cluster::form;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{COMMIT_TIMEOUT, member_of};
use crate::reply::Octets;
use crate::request::{Query, Reply, run_to_completion};
use crate::{ClusterStatus, ErrorKind};

/// How long the rest of a refused backup is read.
const REST: Duration = Duration::from_secs(5);
/// A caller that reads nothing for this long is disconnected: while a backup is written, the node keeps the old version
/// of everything that changes.
const STALL: Duration = Duration::from_secs(60);
/// Size of a chunk, and how many chunks may wait to be sent.
const PIECE_BYTES: usize = 256 << 10;
const PIECES: usize = 4;
const BLOATED: &str =
    "too much changed during the backup for this node's memory; repeat it at a quieter time, or add memory";

/// Sends the replicated state as of one moment after the request.
pub async fn make(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Result<Octets, ApiError> {
    let member = member_of(&node)?;
    let turn = node.backup_turn().ok_or_else(|| {
        ApiError::new(ErrorKind::Conflict, "a backup is already in progress on this node; try another node")
    })?;
    let frozen = tokio::time::timeout(COMMIT_TIMEOUT, member.broker.backlogs.freeze()).await;
    let (state, pin) = frozen.ok().and_then(Result::ok).ok_or_else(|| {
        let what = "timed out committing the start of the backup; check that the cluster has a quorum";
        ApiError::new(ErrorKind::Unavailable, what)
    })?;
    // Once the body has begun, the response can only be aborted, without a reason.
    let (unreadable, state, pin) = env::blocking(move || {
        let found = Inspection::of(&state, &pin).map(|found| {
            (found.missing.records() > 0).then(|| list_consumers(&found.consumers_of(&found.missing)))
        });
        (found, state, pin)
    })
    .await;
    if let Some(error) =
        refusal(&node.info().name, unreadable, pin.store().fault().map(|f| (f.to_string(), f.remedy())))
    {
        return audit::noted(&caller.name, "backup", &json!({ "bytes": 0 }), Err(error));
    }
    let header = Header::new(&member, &state);
    let (sender, pieces) = mpsc::channel(PIECES);
    let mut outgoing =
        Outgoing { to: sender, broker: member.broker.clone(), runtime: Handle::current(), bytes: 0 };
    env::spawn(env::blocking(move || {
        let mut to = BufWriter::with_capacity(PIECE_BYTES, &mut outgoing);
        let written = backup::write(&header, state, pin.store(), &mut to).and_then(|()| to.flush());
        // Dropping the writer would flush it, even after a failure.
        drop(to.into_parts());
        audit::operator(
            &caller.name,
            "backup",
            &json!({ "bytes": outgoing.bytes }),
            written.as_ref().copied().map_err(|e| e as _),
        );
        // Before the caller learns of a failure, since it then repeats the request to get the reason.
        drop(turn);
        if let Err(error) = written {
            // Abort the response, so that the caller sees that the backup is incomplete.
            let _ = outgoing.runtime.block_on(outgoing.to.send(Err(error)));
        }
    }));
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok(Octets((kind, Body::from_stream(ReceiverStream::new(pieces))).into_response()))
}

/// `unreadable`: the consumers whose messages this node lacks, if any. `fault`: the store's I/O error, and its remedy.
fn refusal(
    name: &str,
    unreadable: io::Result<Option<String>>,
    fault: Option<(String, &str)>,
) -> Option<ApiError> {
    let what = match unreadable {
        Ok(affected) => format!("{name} cannot read stored messages of {}", affected?),
        Err(error) => format!("{name} cannot check its message store: {error}"),
    };
    let remedy = match fault {
        Some((fault, remedy)) => format!("{fault}; {remedy}"),
        None => format!("back up another node, {UNREADABLE_REMEDY}"),
    };
    Some(ApiError::new(ErrorKind::Unavailable, format!("the backup would be incomplete: {what}; {remedy}")))
}

#[derive(Deserialize, JsonSchema)]
pub struct RestoreQuery {
    /// Start a drill, with flows paused and an identity of its own. Otherwise the cluster succeeds that of the backup.
    #[serde(default)]
    drill: bool,
}

/// Forms a new cluster of this node alone, with the content of the backup.
pub async fn restore(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<RestoreQuery>,
    body: Body,
) -> Reply<ClusterStatus> {
    let body = Arc::new(tokio::sync::Mutex::new(body.into_data_stream()));
    let backup = futures::stream::unfold(body.clone(), |body| async move {
        let piece = body.lock().await.next().await?;
        Some((piece.map_err(io::Error::other), body))
    });
    run_to_completion(async move {
        let source = RestoreSource::Backup { upload: backup.boxed(), is_drill: query.drill };
        let formed = form(&node, Some(source)).await;
        if formed.is_err() {
            // The caller reads the answer when it has sent everything.
            let rest = async { while let Some(Ok(_)) = body.lock().await.next().await {} };
            let _ = tokio::time::timeout(REST, rest).await;
        }
        audit::noted(&caller.name, "restore", &node.info().name, formed)
    })
    .await
}

/// Sends a backup to the caller. Blocks while the caller is slower.
struct Outgoing {
    to: mpsc::Sender<io::Result<Bytes>>,
    broker: Arc<Broker>,
    runtime: Handle,
    bytes: u64,
}

impl Write for Outgoing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sending = tokio::time::timeout(STALL, self.to.send(Ok(Bytes::copy_from_slice(bytes))));
        let sent = self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.broker.node.views_bloated() => Err(io::Error::new(io::ErrorKind::OutOfMemory, BLOATED)),
                sent = sending => Ok(sent),
            }
        });
        match sent? {
            Ok(Ok(())) => {
                self.bytes += bytes.len() as u64;
                Ok(bytes.len())
            }
            Ok(Err(_)) => Err(io::Error::new(io::ErrorKind::BrokenPipe, "the caller has disconnected")),
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the caller stopped reading the backup")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
