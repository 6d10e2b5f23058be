//! Traces of clients, topics and addresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body as Bytes, Bytes as Piece};
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use broker::audit;
use broker::trace::{
    self, Chunk, FOR_MAX_S, KEPT_MS, KNOWN_MAX, Line, PAYLOAD_MAX_BYTES, Phase, RUNNING_MAX, Target, Trace,
};
use futures::stream;
use rookery_proto::peer as pb;
use rookery_proto::peer::traces_client::TracesClient;
use schemars::JsonSchema;
use serde::Deserialize;
use server::traces::{ask, exchange};
use server::{Member, Node};
use state::NodeId;
use util::env;

use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::reply::Text;
use crate::request::{Body, Path, Query, Reply, check_bounds, run_to_completion};
use crate::traces::{TraceInfo, TraceList, TracePage, TraceRequest};

pub async fn list(State(node): State<Arc<Node>>) -> Reply<TraceList> {
    let known = node.traces().exchange(Vec::new()).await;
    let shown = known.into_iter().filter(|trace| trace.phase != Phase::Removed);
    Ok(Json(TraceList { traces: shown.map(|trace| info(trace, Vec::new())).collect() }))
}

/// Returns once every node that answers has started the trace.
pub async fn start(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Body(request): Body<TraceRequest>,
) -> Reply<TraceInfo> {
    run_to_completion(async move {
        let shown = request.clone();
        let started = async {
            let member = member_of(&node)?;
            let trace = trace_of(&node, request).await?;
            let (_, unreached) = exchange(node.traces(), &member, vec![trace.clone()]).await;
            Ok::<_, ApiError>(info(trace, unreached))
        };
        audit::noted(&caller.name, "trace_start", &shown, started.await)
    })
    .await
}

/// Ends a trace on every node that answers. Its lines are kept for a day.
pub async fn stop(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Reply<TraceInfo> {
    run_to_completion(async move {
        audit::noted(&caller.name, "trace_stop", &name, change(&node, &name, Phase::Ended).await)
    })
    .await
}

/// Ends a trace and removes its lines.
pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Reply<()> {
    run_to_completion(async move {
        let removed = change(&node, &name, Phase::Removed).await.map(drop);
        audit::noted(&caller.name, "trace_remove", &name, removed)
    })
    .await
}

async fn known(node: &Node, name: &str) -> Result<Trace, ApiError> {
    let known = node.traces().exchange(Vec::new()).await;
    let found = known.into_iter().find(|trace| trace.name == name && trace.phase != Phase::Removed);
    found.ok_or_else(|| ApiError::new(ErrorKind::NotFound, format!("trace {name:?} not found")))
}

/// Checks a request and makes its trace, unless there are too many.
async fn trace_of(node: &Node, request: TraceRequest) -> Result<Trace, ApiError> {
    let TraceRequest { kind, value, name, for_s, payload_bytes } = request;
    let target = Target::parse(&kind, &value).map_err(ApiError::invalid)?;
    check_bounds("for_s", &for_s, &(1..=FOR_MAX_S))?;
    if payload_bytes > PAYLOAD_MAX_BYTES {
        return Err(ApiError::invalid(format!("payload_bytes must be at most {PAYLOAD_MAX_BYTES}")));
    }
    let known = node.traces().exchange(Vec::new()).await;
    let there = |name: &str| known.iter().any(|t| t.name == name && t.phase != Phase::Removed);
    let name = name.unwrap_or_else(|| trace::name_for(&target, there));
    if !trace::is_name(&name) {
        return Err(ApiError::invalid(
            "a trace name must be 1 to 64 letters, digits, '-', '_' or '.', and must not begin with '.'",
        ));
    }
    let conflict = |what: String| Err(ApiError::new(ErrorKind::Conflict, what));
    if there(&name) {
        return conflict(format!("trace {name:?} already exists; choose another name, or remove it"));
    }
    if known.iter().filter(|trace| trace.phase == Phase::Running).count() >= RUNNING_MAX {
        return conflict(format!("{RUNNING_MAX} traces are already running; stop one first"));
    }
    if known.len() >= KNOWN_MAX && known.iter().all(|trace| trace.name != name) {
        return conflict(format!(
            "the maximum of {KNOWN_MAX} traces has been reached; traces are kept for a day after they end"
        ));
    }
    let now_ms = env::wall_ms();
    let before_ms = known.iter().find(|trace| trace.name == name).map_or(0, |trace| trace.began_ms);
    let began_ms = now_ms.max(before_ms + 1);
    let ends_ms = now_ms + for_s * 1_000;
    Ok(Trace { name, target, payload_bytes, began_ms, ends_ms, phase: Phase::Running })
}

async fn change(node: &Node, name: &str, phase: Phase) -> Result<TraceInfo, ApiError> {
    let member = member_of(node)?;
    let trace = known(node, name).await?;
    if trace.phase >= phase {
        return Ok(info(trace, Vec::new()));
    }
    let ends_ms = trace.ends_ms.min(env::wall_ms());
    let trace = Trace { phase, ends_ms, ..trace };
    let (_, unreached) = exchange(node.traces(), &member, vec![trace.clone()]).await;
    Ok(info(trace, unreached))
}

fn info(trace: Trace, unreached: Vec<String>) -> TraceInfo {
    let running = trace.phase == Phase::Running;
    let until_ms = if running { trace.ends_ms } else { trace.ends_ms + KEPT_MS };
    TraceInfo {
        name: trace.name,
        kind: trace.target.kind().to_owned(),
        value: trace.target.value(),
        running,
        left_s: until_ms.saturating_sub(env::wall_ms()).div_ceil(1_000),
        payload_bytes: trace.payload_bytes,
        unreached,
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PageQuery {
    /// The `next` value of the previous page. Omit it to start at the beginning.
    cursor: Option<String>,
}

pub async fn page(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(PageQuery { cursor }): Query<PageQuery>,
) -> Reply<TracePage> {
    let is_first = cursor.is_none();
    let cursor = Cursor::parse(&cursor.unwrap_or_default());
    let mut cursor =
        cursor.ok_or_else(|| ApiError::invalid("cursor: expected a `next` value from this trace"))?;
    let page = page_of(&node, &name, &mut cursor).await;
    // A command that follows a trace asks every second: record only its first request.
    let page = if is_first { audit::noted(&caller.name, "trace_read", &name, page) } else { page };
    page.map(Json)
}

/// All lines so far, as a file.
pub async fn text(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Text, ApiError> {
    let mut cursor = Cursor::default();
    let first = page_of(&node, &name, &mut cursor).await;
    let first = audit::noted(&caller.name, "trace_read", &name, first)?;
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}.txt\"")),
    ];
    let pages = stream::unfold(Some((first, cursor)), move |at| {
        let (node, name) = (node.clone(), name.clone());
        async move {
            let (page, mut cursor) = at?;
            let text: String = page.lines.iter().map(|line| format!("{line}\n")).collect();
            if !page.more {
                return Some((Ok(Piece::from(text)), None));
            }
            match page_of(&node, &name, &mut cursor).await {
                Ok(next) => Some((Ok(Piece::from(text)), Some((next, cursor)))),
                // Abort the response, so that the caller sees that it is incomplete.
                Err(error) => Some((Err(error), None)),
            }
        }
    });
    Ok(Text((headers, Bytes::from_stream(pages)).into_response()))
}

async fn page_of(node: &Node, name: &str, cursor: &mut Cursor) -> Result<TracePage, ApiError> {
    let member = member_of(node)?;
    let running = known(node, name).await?.phase == Phase::Running;
    let mut members = member.others();
    members.push(node.as_peer());
    let asked = members.into_iter().map(|peer| {
        let from = cursor.0.get(&peer.node).copied().unwrap_or_default();
        let member = &member;
        async move { (lines_of(node, member, peer.node, name, from).await, peer) }
    });
    let (mut chunks, mut unreached) = (Vec::new(), Vec::new());
    for (chunk, peer) in futures::future::join_all(asked).await {
        match chunk {
            Some(chunk) => chunks.push((peer.node, chunk)),
            None => unreached.push(peer.name),
        }
    }
    let (lines, more) = merge(chunks, cursor);
    Ok(TracePage { lines, next: cursor.to_string(), more, running, unreached })
}

async fn lines_of(node: &Node, member: &Member, from_node: NodeId, name: &str, from: u64) -> Option<Chunk> {
    if from_node == node.id() {
        return node.traces().read(name, from).await.ok();
    }
    let request = pb::TraceRead { name: name.to_owned(), from };
    let call = async move |mut client: TracesClient<_>| client.read(request).await;
    let pb::TraceLines { lines, left } = ask(member, from_node, call).await?;
    Some(Chunk { lines: lines.into(), left })
}

/// How many bytes of each node's lines have been read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Cursor(BTreeMap<NodeId, u64>);

impl Cursor {
    fn parse(text: &str) -> Option<Self> {
        let places = text.split(',').filter(|place| !place.is_empty()).map(|place| {
            let (node, at) = place.split_once(':')?;
            Some((NodeId::from_str_radix(node, 16).ok()?, at.parse().ok()?))
        });
        places.collect::<Option<_>>().map(Self)
    }
}

impl std::fmt::Display for Cursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let places: Vec<String> = self.0.iter().map(|(node, at)| format!("{node:016x}:{at}")).collect();
        f.write_str(&places.join(","))
    }
}

/// A line with what is needed to merge it.
struct Placed {
    /// The latest time in the node's lines up to here. It never decreases, even if the clock was set back.
    time: String,
    bytes: usize,
    /// `None`: it cannot be parsed.
    line: Option<Line>,
}

fn placed(lines: &[u8]) -> Vec<Placed> {
    let mut latest = String::new();
    let place = |text: &[u8]| {
        let line: Option<Line> = serde_json::from_slice(text).ok();
        if let Some(line) = line.as_ref().filter(|line| line.time > latest) {
            latest.clone_from(&line.time);
        }
        Placed { time: latest.clone(), bytes: text.len(), line }
    };
    lines.split_inclusive(|byte| *byte == b'\n').map(place).collect()
}

/// Merges the nodes' lines by time, up to the point from which a node may still have earlier lines.
fn merge(chunks: Vec<(NodeId, Chunk)>, cursor: &mut Cursor) -> (Vec<Line>, bool) {
    let written: Vec<_> =
        chunks.into_iter().map(|(node, chunk)| (node, placed(&chunk.lines), chunk.left > 0)).collect();
    let unfinished = written.iter().filter(|(_, _, more)| *more);
    let until = unfinished.filter_map(|(_, lines, _)| lines.last()).map(|last| last.time.clone()).min();
    let (mut merged, mut more) = (Vec::new(), false);
    for (node, lines, follows) in written {
        more |= follows;
        let at = cursor.0.entry(node).or_default();
        for placed in lines {
            if until.as_ref().is_some_and(|until| placed.time > *until) {
                more = true;
                break;
            }
            *at += placed.bytes as u64;
            merged.push(placed);
        }
    }
    merged.sort_by(|a, b| a.time.cmp(&b.time));
    (merged.into_iter().filter_map(|placed| placed.line).collect(), more)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(node: NodeId, seconds: &[u64], left: u64) -> (NodeId, Chunk) {
        let line =
            |second: &u64| Line { time: format!("{second:02}"), node: node.to_string(), ..Line::default() };
        let texts = seconds.iter().map(|s| serde_json::to_string(&line(s)).expect("JSON") + "\n");
        (node, Chunk { lines: texts.collect::<String>().into_bytes(), left })
    }

    #[test]
    fn lines_of_all_nodes_are_merged_in_order() {
        let mut cursor = Cursor::default();
        let times =
            |lines: Vec<Line>| lines.into_iter().map(|line| line.time + &line.node).collect::<Vec<_>>();
        // Node 2 has more lines, which may follow its line of second 4.
        let (lines, more) = merge(vec![chunk(1, &[1, 3, 5], 0), chunk(2, &[2, 4], 100)], &mut cursor);
        assert_eq!(
            (times(lines), more),
            (vec!["011".into(), "022".into(), "031".into(), "042".into()], true)
        );
        let text = cursor.to_string();
        let mut cursor = Cursor::parse(&text).expect("its own");
        let (_, all) = chunk(1, &[1, 3], 0);
        assert_eq!(cursor.0[&1], all.lines.len() as u64);
        let (lines, more) = merge(vec![chunk(1, &[5], 0), chunk(2, &[4, 6], 0)], &mut cursor);
        assert_eq!((times(lines), more), (vec!["042".into(), "051".into(), "062".into()], false));
        // A clock that was set back does not delay the other nodes.
        let (lines, more) = merge(vec![chunk(1, &[9, 2, 3], 100), chunk(2, &[8], 100)], &mut cursor);
        assert_eq!((times(lines), more), (vec!["082".into()], true));
        let (lines, more) = merge(vec![chunk(1, &[9, 2, 3], 100), chunk(2, &[], 0)], &mut cursor);
        assert_eq!((times(lines), more), (vec!["091".into(), "021".into(), "031".into()], true));
        assert_eq!(Cursor::parse("1:x"), None);
        assert_eq!(Cursor::parse(""), Some(Cursor::default()));
    }
}
