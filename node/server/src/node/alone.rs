//! A node that formed a cluster of its own because none was configured. While it stores nothing, it can move to another
//! cluster: it prepares a successor of its data directory, and the next [`Node`] of the process starts with that.
//! Whenever the process ends, the disk has either the old cluster or the new one.

use std::sync::Arc;
use std::time::Duration;

use cluster::peer::{self, JoinToken};
use cluster::raft::{Snapshots, Stopped};
use cluster::store::{ClusterKeys, DataDir, Identity, KnownPeer, LogOptions, LogStore};
use config::Config;
use state::{Holding, State};
use tracing::{error, info, warn};
use util::env;

use super::{Ended, Node};
use crate::error::StartError;
use crate::member::Member;
use crate::restore::RestoreSource;
use crate::{founding, restore};

/// How long a request to leave the cluster waits for a node that is starting.
const EPOCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Lists what would be lost with a cluster that has this state and so many `others` as members; `None`: nothing. Clean
/// sessions do not count, since any restart ends them. A flow's backlog on disk exists only as long as the flow does.
fn held(state: &State, others: usize) -> Option<String> {
    let members = (others > 0).then(|| Holding::new(others, "other member"));
    let named: Vec<String> = state.holdings().iter().chain(&members).map(Holding::to_string).collect();
    (!named.is_empty()).then(|| named.join(", "))
}

fn refusal(held: &str) -> String {
    format!(
        "this node already has its own cluster, with {held}, which would be lost. To keep the data, join \
         the other nodes to this one with a token from `rookery cluster token`; to discard it, stop this \
         node, empty its data directory and restart it"
    )
}

/// Replaces a node whose own cluster is empty by one in another cluster.
pub(super) struct Replacement<'a> {
    node: &'a Node,
    member: Arc<Member>,
}

impl<'a> Replacement<'a> {
    /// Fails if the node's own cluster holds anything.
    pub(super) async fn of(node: &'a Node) -> Result<Self, StartError> {
        let starting = || StartError::Change("this node is still starting".to_owned());
        let member = node.member().ok_or_else(starting)?;
        // Refuse early: with other members, the epoch may need a quorum that is gone.
        check_is_empty(&member)?;
        // After a crash, the last acknowledged entries may not be applied yet. They precede the start of the epoch. A
        // retired cluster starts no epoch, and has acknowledged nothing since it retired.
        if !member.is_retired() {
            let begun = tokio::time::timeout(EPOCH_TIMEOUT, member.broker.node.epoch_begun());
            begun.await.map_err(|_| starting())?;
        }
        check_is_empty(&member).map(|()| Self { node, member })
    }

    /// Moves from the node's own cluster to that of the token.
    pub(super) async fn join(&self, token: &JoinToken) -> Result<(), StartError> {
        // The members of the other cluster connect as soon as this node has joined. They must reach the next `Node`.
        self.node.formation.peers_paused.send_replace(true);
        let moved = self.join_and_restart(token).await;
        self.node.formation.peers_paused.send_replace(false);
        moved
    }

    async fn join_and_restart(&self, token: &JoinToken) -> Result<(), StartError> {
        let capacity = self.node.capacity().await?;
        let joined = peer::join(token, &self.node.as_peer(), Some(capacity), &self.node.runtime).await?;
        let (dir, me) = (self.node.dir.clone(), self.node.id());
        env::blocking(move || {
            let identity = successor(&dir, me)?;
            let others = joined.members.into_iter().filter(|member| member.node != me);
            let others = others
                .map(|member| (member.node, KnownPeer { name: member.name, peer_addr: member.peer_addr }));
            identity.set_peers(&others.collect()).map_err(StartError::Runtime)?;
            founding::enter(&identity, joined.cluster, joined.grant).map(drop)
        })
        .await?;
        self.restart_with_successor().await.map_err(|error| {
            let name = &self.node.info.name;
            StartError::Change(format!(
                "{error}. The other cluster has already admitted it: remove it there with `rookery cluster \
                 forget {name}`"
            ))
        })
    }

    /// Replaces the node's own cluster by a new one from the backup.
    pub(super) async fn restore(&self, backup: RestoreSource) -> Result<(), StartError> {
        let dir = self.node.dir.clone();
        // The node gets a new id, since the backup may contain the present one.
        let identity = env::blocking(move || successor(&dir, env::random_u64().max(1))).await?;
        let founder = peer::Member { node: identity.node_id(), ..self.node.as_peer() };
        let budget_bytes = self.node.config().limits.max_backlog_bytes;
        let restored =
            restore::begin_with(&self.node.dir.successor(), founder, Some(backup), budget_bytes).await;
        let ancestor = restored.map_err(StartError::Backup)?;
        env::blocking(move || founding::found(&identity, false, ancestor).map(drop)).await?;
        self.restart_with_successor().await
    }

    /// Replaces this node by one that starts with the successor of its data, unless this one holds acknowledged data.
    /// Returns once that node exists.
    async fn restart_with_successor(&self) -> Result<(), StartError> {
        let member = &self.member;
        // From here on, nothing is acknowledged and no node can join.
        let paused = member.raft.pause_commands().await;
        let sealed = match &paused {
            Err(error) => Err(StartError::Change(error.to_string())),
            Ok(_) => match check_is_empty(member) {
                Ok(()) => self.seal().await,
                refused => refused,
            },
        };
        if let Err(error) = sealed {
            drop(paused);
            if self.node.lifecycle.end_reason().is_none() {
                member.raft.resume_commands();
                member.broker.restart_epoch();
            }
            return Err(error);
        }
        info!("leaving the standalone cluster and restarting");
        self.node.lifecycle.end(Ended::Replaced);
        let mut next = self.node.next.subscribe();
        // This cannot fail: the node holds the sender.
        let _ = next.wait_for(Option::is_some).await;
        Ok(())
    }

    async fn seal(&self) -> Result<(), StartError> {
        let dir = self.node.dir.clone();
        let sealed =
            env::blocking(move || dir.seal_replacement().map_err(|error| (error, dir.unseal_replacement())));
        sealed.await.map_err(|(error, unsealed)| {
            if let Err(why) = unsealed {
                // The next start may use the successor, and would lose what is acknowledged from now on.
                self.node.lifecycle.end(Ended::Failed(format!("{}: {why}", self.node.dir.root().display())));
            }
            StartError::Runtime(error)
        })
    }
}

fn check_is_empty(member: &Member) -> Result<(), StartError> {
    let held = held(&member.broker.state(), others(member));
    held.map_or(Ok(()), |held| Err(StartError::Change(refusal(&held))))
}

pub(super) fn others(member: &Member) -> usize {
    member.raft.status().members().filter(|other| other.node != member.id()).count()
}

/// Creates an empty successor of the data directory and returns its identity.
fn successor(dir: &DataDir, id: u64) -> Result<Arc<Identity>, StartError> {
    dir.clear_successor().map_err(StartError::Runtime)?;
    Identity::open_as(&dir.successor(), id).map(Arc::new).map_err(StartError::Open)
}

/// Commits to replacing the data directory by that of a node `id` that is in no cluster.
pub(super) fn seal_empty_successor(dir: &DataDir, id: u64) -> Result<(), StartError> {
    // An empty key file replaces the old one.
    successor(dir, id)?.set_keys(ClusterKeys(Vec::new())).map_err(StartError::Runtime)?;
    dir.seal_replacement().map_err(StartError::Runtime)
}

/// Runs before a node starts. If the node has a cluster of its own and the configuration now has it join or form
/// another, it leaves its own, unless that holds something. It then continues as a new node.
pub(crate) async fn leave_for_configured_cluster(
    identity: Arc<Identity>,
    dir: &DataDir,
    config: &Config,
) -> Result<Arc<Identity>, StartError> {
    let cluster = &config.cluster;
    if !identity.is_alone() || (cluster.expect == 0 && cluster.token_file.is_none()) {
        return Ok(identity);
    }
    let dir = dir.clone();
    env::blocking(move || match held_by_stopped(&dir, &identity) {
        Ok(None) => {
            info!("leaving the empty standalone cluster to join the configured one");
            seal_empty_successor(&dir, identity.node_id())?;
            identity.open_successor(&dir).map(Arc::new).map_err(StartError::Open)
        }
        Ok(Some(held)) => {
            error!("not joining another cluster; continuing to serve: {}", refusal(&held));
            Ok(identity)
        }
        Err(why) => {
            warn!("not joining another cluster: cannot read this node's data: {why}");
            Ok(identity)
        }
    })
    .await
}

fn held_by_stopped(dir: &DataDir, identity: &Identity) -> Result<Option<String>, StartError> {
    let options = LogOptions::new(identity.node_id());
    let log = LogStore::open(&dir.log(), &dir.log_mark(), options).map_err(StartError::Open)?;
    if let Some(missing) = log.missing() {
        return Err(StartError::Change(missing.to_string()));
    }
    let snapshots = Snapshots::in_folder(&dir.snapshots()).map_err(StartError::Open)?;
    let stopped = Stopped::read(log, &snapshots).map_err(StartError::Runtime)?;
    // The node itself is one of them, unless its log is empty.
    let members = stopped.voters.len() + stopped.learners.len();
    Ok(held(&stopped.state, members.saturating_sub(1)))
}

#[cfg(test)]
mod tests {
    use auth::{Banned, Role, Rules, SecretHash, User};
    use mqtt::{Message, QoS};
    use state::{Change, Claim, Claimant, Command, NodeInfo, Pack, Publish};

    use super::*;

    fn state(commands: Vec<Command>) -> State {
        let mut state = State::default();
        let up = Command::NodeUp { info: NodeInfo::default() };
        let pack = Pack { origin: 1, epoch: 1, seq: 0, commands: [vec![up], commands].concat() };
        state.apply(1, 1, &pack, &mut Vec::new()).expect("known commands").expect("in sequence");
        state
    }

    fn claim(client: &str, expiry_s: u32) -> Command {
        let client = client.into();
        Command::Claim(Claim { expiry_s, ..Claim::new(client, Claimant::client(1)) })
    }

    #[test]
    fn everything_that_would_be_lost_is_listed() {
        let retained = Message {
            content: mqtt::Content::new("a", b"b", &[], "p"),
            qos: QoS::AtLeastOnce,
            retain: true,
            expires_at_ms: 0,
        };
        let publish = Command::Publish(Publish::new(Arc::new(retained)));
        let user = User { password: None, scram: Some("scram".into()) };
        let rules = Rules(Arc::new(["allow any #".parse().expect("a rule")]));
        let ban = |name: &str| {
            let banned = Banned::parse("client", name).expect("a ban");
            Command::Settings(Change::Ban { banned, reason: "".into(), for_ms: None })
        };
        let key = Change::AddApiKey {
            name: "k".into(),
            role: Role::Viewer,
            hash: SecretHash::of(b"secret"),
            for_ms: None,
            scope: None,
            tenant: None,
        };
        let flow = Change::SetFlow { name: "f".into(), text: "{}".into(), expected: None };
        let group = Change::SetGroup { name: "g".into(), subscriptions: Arc::new([]) };
        let table = [
            (vec![], 0, None),
            (vec![claim("clean", 0)], 0, None),
            (vec![claim("a", 60)], 0, Some("1 persistent session")),
            (vec![publish.clone()], 0, Some("1 retained message")),
            (vec![Command::Settings(Change::SetUser { name: "u".into(), user })], 0, Some("1 user")),
            (vec![Command::Settings(Change::SetRules { rules, expected: None })], 0, Some("1 rule")),
            (vec![ban("a"), ban("b")], 0, Some("2 bans")),
            (vec![Command::Settings(key)], 0, Some("1 API key")),
            (vec![Command::Settings(flow), Command::Settings(group)], 0, Some("1 group, 1 flow")),
            (vec![], 2, Some("2 other members")),
            (
                vec![claim("a", 60), publish],
                1,
                Some("1 persistent session, 1 retained message, 1 other member"),
            ),
        ];
        for (commands, others, expected) in table {
            assert_eq!(held(&state(commands), others).as_deref(), expected);
        }
    }
}
