//! Greetings between members. A node that starts tells every member its current address. While it knows no leader, it
//! asks every address that may be a member's which node runs there and which members that node knows.
//!
//! Two nodes exchange Raft messages only after a greeting. By then each has learned what the other remembers of it
//! (`past.rs`), and that no other process runs under its identity.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use rookery_proto::consensus as pb;
use state::{LogIndex, NodeId};
use tracing::warn;
use util::env;
use util::rate_limit::RateLimit;

use super::network;
use super::node::{Node, WeakNode};
use super::past::{Acknowledged, Memory};
use super::wire::{GROUP, WIRE_VERSION};
use crate::peer::{PeerChannel, Unreachable};

/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1000);
/// A process that has not answered by then no longer runs at its old address. Shorter than [`ANSWER_TIMEOUT`], because
/// the node that greets waits for the result.
const TWIN_TIMEOUT: Duration = Duration::from_millis(500);
/// For this long after its start, a node keeps greeting members that have not answered, even if it knows a leader: that
/// one may look for this node at its old address.
const INTRODUCTION: Duration = Duration::from_secs(60);
/// How often a node without a leader logs the seeds that it cannot reach.
const SEED_LOG_INTERVAL_MS: u64 = 30_000;

pub(super) async fn run(node: WeakNode) {
    let (mut answered, mut failed) = (BTreeSet::new(), BTreeSet::new());
    let seed_log = RateLimit::new(SEED_LOG_INTERVAL_MS);
    let introduced_at = env::now() + INTRODUCTION;
    loop {
        let Some(node) = node.get() else { return };
        let channels = node.channels().clone();
        let (mut leader, mut book) = (node.leader_changes(), channels.changes());
        let lost = leader.borrow_and_update().is_none();
        if lost {
            answered.clear();
        }
        let strangers = channels.introductions().strangers();
        answered.retain(|node| !strangers.contains(node));
        let all_know = node.status().members().all(|m| m.node == node.id() || answered.contains(&m.node));
        if !lost && strangers.is_empty() && (all_know || env::now() >= introduced_at) {
            drop(node);
            tokio::select! {
                changed = leader.changed() => if changed.is_err() { return },
                // There may be a new member.
                _ = book.changed() => {}
                () = channels.introductions().news() => {}
            }
            continue;
        }
        let unreachable = round(&node, &mut answered, &mut failed).await;
        if !unreachable.is_empty() && node.leader().is_none() && seed_log.permit().is_some() {
            warn!("no leader is known, and these cluster.seeds do not answer: {}", unreachable.join(", "));
        }
        drop(node);
        // A change of leader makes the next round urgent or needless.
        tokio::select! {
            _ = leader.changed() => {}
            () = channels.introductions().news() => {}
            () = tokio::time::sleep(ROUND_PAUSE) => {}
        }
    }
}

/// Greets all members that have not answered yet, and looks for members at the seed addresses. `failed`: the members
/// that did not answer in the previous round. Returns the seeds that did not answer, each with the reason.
async fn round(node: &Node, answered: &mut BTreeSet<NodeId>, failed: &mut BTreeSet<NodeId>) -> Vec<String> {
    let channels = node.channels();
    let known = channels.known();
    // Where a member does not answer, another one may: nodes that restart together can swap addresses.
    let is_accounted_for = |seed: &String| {
        *seed == channels.identity().advertised
            || known.iter().any(|(member, addr)| addr == seed && !failed.contains(member))
    };
    let seeds: Vec<&String> = node.config().seeds.iter().filter(|seed| !is_accounted_for(seed)).collect();
    let found = join_all(seeds.iter().map(|seed| node.ask_seed(seed)));
    let asked: Vec<NodeId> =
        known.iter().map(|(member, _)| *member).filter(|member| !answered.contains(member)).collect();
    let greeted = join_all(asked.iter().map(|member| node.greet(*member)));
    let (found, greeted) = futures::future::join(found, greeted).await;
    answered.extend(greeted.into_iter().flatten());
    // A node at a seed address can be greeted once its id is known.
    let members = found.iter().flatten().filter(|member| !answered.contains(*member));
    let greeted = join_all(members.map(|member| node.greet(*member))).await;
    answered.extend(greeted.into_iter().flatten());
    *failed = asked.into_iter().filter(|member| !answered.contains(member)).collect();
    seeds.iter().zip(found).filter_map(|(seed, found)| Some(format!("{seed} ({})", found.err()?))).collect()
}

impl Node {
    /// Learns which member runs at a seed address.
    async fn ask_seed(&self, seed: &str) -> Result<NodeId, Unreachable> {
        let channel = self.channels().dial(seed).map_err(|_| Unreachable::NoAddress)?;
        let answer = ask(channel).await.map_err(|status| Unreachable::from(&status))?;
        let member = answer.me.ok_or_else(|| Unreachable::Failed("the answer names no node".to_owned()))?;
        self.channels().learn(member.node, &member.peer_addr);
        Ok(member.node)
    }

    /// Greets a member: tells it this node's address, and learns what it knows. Returns the member's id if it answered.
    async fn greet(&self, member: NodeId) -> Option<NodeId> {
        let channels = self.channels();
        let answer =
            match hello(channels.consensus(member)?, Some(self.remembers(member)), &self.config().zone).await
            {
                Ok(answer) => answer,
                Err(status) => {
                    channels.note_refusal(member, &status);
                    return None;
                }
            };
        for other in answer.members {
            channels.learn_from_other(other.node, &other.peer_addr);
        }
        for other in answer.ips.iter().filter(|other| other.node != self.id()) {
            if let Ok(ip) = other.ip.parse() {
                channels.recent_ips().add(other.node, ip);
            }
        }
        if !answer.twin.is_empty() {
            self.note_twin(answer.twin);
            return None;
        }
        let me = answer.me?;
        self.compare(answer.known.unwrap_or_default().into()).await;
        channels.learn(me.node, &me.peer_addr);
        self.zones().lock().insert(me.node, me.zone);
        channels.introductions().introduce(me.node, answer.run);
        Some(me.node)
    }

    /// Handles a member's greeting; `known` is what it remembers of this node. Returns what this node remembers of the
    /// member, or the address at which another process runs under the member's identity.
    pub(super) async fn greeted_by(
        &self,
        member: NodeId,
        run: u64,
        addr: &str,
        known: Memory,
    ) -> Result<Memory, String> {
        let channels = self.channels();
        if !channels.introductions().knows(member, run)
            && let Some(twin) = self.finds_twin(member, run).await
        {
            return Err(twin);
        }
        self.compare(known).await;
        channels.introductions().introduce(member, run);
        channels.learn(member, addr);
        Ok(self.remembers(member))
    }

    /// The address at which a process other than `run` answers as that member.
    async fn finds_twin(&self, member: NodeId, run: u64) -> Option<String> {
        let address = self.channels().address(member)?;
        let answer = tokio::time::timeout(TWIN_TIMEOUT, self.ask_member(member)).await.ok()??;
        let is_twin = answer.me?.node == member && answer.run != 0 && answer.run != run;
        is_twin.then_some(address)
    }

    fn remembers(&self, member: NodeId) -> Memory {
        let status = self.status();
        let follower = status.followers.iter().find(|f| f.node == member);
        let matched =
            follower.filter(|_| status.is_leader() && status.is_voter(member)).and_then(|f| f.matched);
        Memory {
            epoch: self.epoch_of(member),
            acknowledged: matched.map(|index| Acknowledged { term: status.term, index }),
        }
    }

    /// Whether a member answers this node.
    pub async fn answers(&self, member: NodeId) -> bool {
        self.ask_member(member).await.is_some()
    }

    /// Asks a member over the existing Raft connection. If that fails immediately, the connection may belong to a
    /// process that has ended, so the member is asked again over a new one.
    async fn ask_member(&self, member: NodeId) -> Option<pb::HelloResponse> {
        let channels = self.channels();
        match ask(channels.consensus(member)?).await {
            Ok(answer) => Some(answer),
            Err(status) if status.code() == tonic::Code::DeadlineExceeded => None,
            Err(_) => ask(channels.dial(&channels.address(member)?).ok()?).await.ok(),
        }
    }

    /// Asks all members that `asked` selects, and returns the answers of those that respond.
    pub(super) async fn ask_all(&self, asked: impl Fn(NodeId) -> bool) -> Vec<(NodeId, pb::HelloResponse)> {
        let known = self.channels().known().into_iter().filter(|(member, _)| asked(*member));
        let answers = known.map(|(member, _)| async move { Some((member, self.ask_member(member).await?)) });
        join_all(answers).await.into_iter().flatten().collect()
    }

    /// The reports of this node and of all members that `asked` selects and that answer in time.
    pub async fn member_reports(&self, asked: impl Fn(NodeId) -> bool) -> BTreeMap<NodeId, MemberReport> {
        let answers = self.ask_all(asked).await.into_iter().map(|(member, answer)| {
            let trouble = Some(answer.trouble).filter(|trouble| !trouble.is_empty());
            (member, MemberReport { trouble, applied: answer.applied })
        });
        let own = MemberReport { trouble: self.trouble(), applied: Some(self.applied_index()) };
        answers.chain([(self.id(), own)]).collect()
    }
}

/// A member's report on itself.
#[derive(Clone, Debug, Default)]
pub struct MemberReport {
    /// What is wrong with it.
    pub trouble: Option<String>,
    /// How far it has applied the log; `None`: its release does not say.
    pub applied: Option<LogIndex>,
}

/// Asks a node without greeting it.
pub(super) async fn ask(channel: PeerChannel) -> Result<pb::HelloResponse, tonic::Status> {
    hello(channel, None, "").await
}

/// Sends a hello. It is a greeting if it has `known`, what this node remembers of the other.
async fn hello(
    channel: PeerChannel,
    known: Option<Memory>,
    zone: &str,
) -> Result<pb::HelloResponse, tonic::Status> {
    let mut client = network::client(channel);
    let request = pb::HelloRequest {
        wire: WIRE_VERSION,
        group: GROUP,
        known: known.map(Into::into),
        zone: zone.to_owned(),
    };
    match tokio::time::timeout(ANSWER_TIMEOUT, client.hello(request)).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(tonic::Status::deadline_exceeded("no answer in time")),
    }
}
