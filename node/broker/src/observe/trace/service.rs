//! The exchange of traces between nodes.

use std::sync::Arc;

use rookery_proto::peer as pb;
use rookery_proto::peer::traces_server::{Traces as Service, TracesServer};
use tonic::{Request, Response, Status};
use util::env;

use super::{KNOWN_MAX, Phase, Target, Trace, Traces, is_name};

/// Lines that are read at a time, bytes: more than the longest one.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The gRPC service for other nodes. Mount it behind [`cluster::peer::Verifier`].
pub fn traces_server(traces: Arc<Traces>) -> TracesServer<TracesService> {
    TracesServer::new(TracesService(traces))
}

pub struct TracesService(Arc<Traces>);

/// Encodes traces for another node. The end is relative, because that node has its own wall clock.
pub fn encode(traces: Vec<Trace>) -> pb::TraceList {
    let now_ms = env::wall_ms();
    let traces = traces.into_iter().map(|trace| pb::Trace {
        name: trace.name,
        target: trace.target.into(),
        payload_bytes: trace.payload_bytes,
        began_ms: trace.began_ms,
        ends_in_ms: trace.ends_ms as i64 - now_ms as i64,
        phase: trace.phase as u32,
    });
    pb::TraceList { traces: traces.collect() }
}

/// Decodes the traces of another node. Leaves out invalid ones, such as targets that this version does not
/// know.
pub fn decode(list: pb::TraceList) -> Vec<Trace> {
    let now_ms = env::wall_ms();
    let decoded = list.traces.into_iter().take(KNOWN_MAX).filter_map(|trace| {
        Some(Trace {
            name: Some(trace.name).filter(|name| is_name(name))?,
            target: Target::try_from(trace.target).ok()?,
            payload_bytes: trace.payload_bytes.min(super::PAYLOAD_MAX_BYTES),
            began_ms: trace.began_ms,
            ends_ms: now_ms.saturating_add_signed(trace.ends_in_ms),
            phase: match trace.phase {
                0 => Phase::Running,
                1 => Phase::Ended,
                _ => Phase::Removed,
            },
        })
    });
    decoded.collect()
}

#[tonic::async_trait]
impl Service for TracesService {
    async fn exchange(&self, request: Request<pb::TraceList>) -> Result<Response<pb::TraceList>, Status> {
        let known = self.0.exchange(decode(request.into_inner())).await;
        Ok(Response::new(encode(known)))
    }

    async fn read(&self, request: Request<pb::TraceRead>) -> Result<Response<pb::TraceLines>, Status> {
        let pb::TraceRead { name, from } = request.into_inner();
        if !is_name(&name) {
            return Err(Status::invalid_argument("invalid trace name"));
        }
        let chunk = self.0.read(&name, from).await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(pb::TraceLines { lines: chunk.lines.into(), left: chunk.left }))
    }
}
