//! Probes other members with the Hello RPC: whether they respond, and what they report about themselves.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures::future::join_all;
use rookery_proto::consensus as pb;
use state::{LogIndex, NodeId};
use util::env;

use super::network;
use super::past::Memory;
use super::wire::{GROUP, WIRE_VERSION};
use crate::peer::{Channels, PeerChannel};

const HELLO_TIMEOUT: Duration = Duration::from_millis(1000);
/// A member counts as missing after it has been silent for this long. A restart is shorter.
const MISSING_TIMEOUT: Duration = Duration::from_secs(2);
const MISSING_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A member's report on itself.
#[derive(Clone, Debug, Default)]
pub struct MemberReport {
    /// What is wrong with it.
    pub trouble: Option<String>,
    /// How far it has applied the log; `None`: its release does not say.
    pub applied: Option<LogIndex>,
}

/// Whether a member is neither up, according to `is_up`, nor responds, for two seconds.
pub async fn is_missing(channels: &Channels, member: NodeId, is_up: impl Fn() -> bool) -> bool {
    let deadline = env::now() + MISSING_TIMEOUT;
    loop {
        if is_up() || responds(channels, member).await {
            return false;
        }
        if env::now() >= deadline {
            return true;
        }
        tokio::time::sleep(MISSING_POLL_INTERVAL).await;
    }
}

async fn responds(channels: &Channels, member: NodeId) -> bool {
    ask_member(channels, member).await.is_some()
}

/// Asks a member over the existing Raft connection. If that fails immediately, the connection may belong to a
/// process that has ended, so the member is asked again over a new one.
pub(super) async fn ask_member(channels: &Channels, member: NodeId) -> Option<pb::HelloResponse> {
    send_to_member(channels, member, request()).await
}

/// As [`ask_member`], and has it check its message files first.
pub(super) async fn ask_copy(channels: &Channels, member: NodeId) -> Option<pb::HelloResponse> {
    send_to_member(channels, member, pb::HelloRequest { recheck: true, ..request() }).await
}

async fn send_to_member(
    channels: &Channels,
    member: NodeId,
    request: pb::HelloRequest,
) -> Option<pb::HelloResponse> {
    match send(channels.consensus(member)?, request.clone()).await {
        Ok(answer) => Some(answer),
        Err(status) if status.code() == tonic::Code::DeadlineExceeded => None,
        Err(_) => send(channels.dial(&channels.address(member)?).ok()?, request).await.ok(),
    }
}

/// Asks all members that `asked` selects, and returns the answers of those that respond.
pub(super) async fn ask_all(
    channels: &Channels,
    asked: impl Fn(NodeId) -> bool,
) -> Vec<(NodeId, pb::HelloResponse)> {
    let known = channels.known().into_iter().filter(|(member, _)| asked(*member));
    let answers = known.map(|(member, _)| async move { Some((member, ask_member(channels, member).await?)) });
    join_all(answers).await.into_iter().flatten().collect()
}

/// For each member that reports its wall clock: bounds on how far this node's is ahead of it, milliseconds. The member
/// read its clock at some point during the round trip.
pub async fn clock_offsets_ms(channels: &Channels) -> Vec<RangeInclusive<i64>> {
    let offsets = channels.known().into_iter().map(|(member, _)| async move {
        let sent_ms = env::wall_ms();
        let theirs_ms = ask(channels.consensus(member)?).await.ok()?.wall_ms?;
        let offset = |own_ms: u64| own_ms.wrapping_sub(theirs_ms) as i64;
        Some(offset(sent_ms)..=offset(env::wall_ms()))
    });
    join_all(offsets).await.into_iter().flatten().collect()
}

/// Asks a node without greeting it.
pub(super) async fn ask(channel: PeerChannel) -> Result<pb::HelloResponse, tonic::Status> {
    send(channel, request()).await
}

/// Sends a hello. It is a greeting if it has `known`, what this node remembers of the other.
pub(super) async fn hello(
    channel: PeerChannel,
    known: Option<Memory>,
    zone: &str,
) -> Result<pb::HelloResponse, tonic::Status> {
    send(channel, pb::HelloRequest { known: known.map(Into::into), zone: zone.to_owned(), ..request() }).await
}

fn request() -> pb::HelloRequest {
    pb::HelloRequest { wire: WIRE_VERSION, group: GROUP, ..pb::HelloRequest::default() }
}

async fn send(channel: PeerChannel, request: pb::HelloRequest) -> Result<pb::HelloResponse, tonic::Status> {
    let mut client = network::client(channel);
    match tokio::time::timeout(HELLO_TIMEOUT, client.hello(request)).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(tonic::Status::deadline_exceeded("timed out")),
    }
}
