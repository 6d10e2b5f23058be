//! How a node becomes a member: it founds a cluster, joins one, or resumes its membership.

use std::sync::Arc;
use std::time::Duration;

use cluster::peer::{self, Capacity, ClusterId, JoinToken, Keyring};
use tokio::sync::MutexGuard;
use tracing::{info, warn};
use util::{env, text};

use super::Node;
use super::alone::Replacement;
use crate::archive::FailoverMonitor;
use crate::error::StartError;
use crate::member::Member;
use crate::memory::memory_limit_bytes;
use crate::restore::RestoreSource;
use crate::{capacity, formation, founding, restore, shown};

/// Pause between attempts to join through the configured seeds.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Resumes this node's membership, or joins or forms the configured cluster.
///
/// # Errors
/// The data on disk cannot be used, or the configured token is invalid.
pub(crate) async fn resume(bootstrap: Bootstrap<'_>) -> Result<(), StartError> {
    let node = bootstrap.node;
    // A member keeps the lock until it has started. Any other node releases it here, and locks for each attempt.
    let membership = node.identity.cluster_id().zip(Some(bootstrap));
    if let Some(standby) = node.standby() {
        env::spawn(standby.clone().follow(node.clone()));
        env::spawn(FailoverMonitor::run(standby.clone(), node.clone()));
    }
    if let Some((cluster, _bootstrap)) = membership {
        let keyring = saved_keyring(node, ClusterId(cluster))?;
        let known = node.identity.peers().into_iter().map(|(id, peer)| (id, peer.peer_addr)).collect();
        let member = node.start_member(keyring, known).await?;
        // The process may have ended while it founded the cluster.
        return if node.identity.is_founding() { found(node, &member).await } else { Ok(()) };
    }
    if node.config().cluster.expect > 0 {
        return formation::start_search(node).await;
    }
    let config = node.config();
    let Some(path) = &config.cluster.token_file else {
        if node.is_standby() {
            info!("{}", node.why_not_member());
            return Ok(());
        }
        if !node.configuration.names_a_cluster() {
            return Bootstrap::lock(node).await?.found_alone().await;
        }
        info!("this node is not in a cluster yet: run `rookery cluster init` or `rookery cluster join`");
        return Ok(());
    };
    let file = std::fs::read(path)
        .map(|file| text::secret(&file))
        .map_err(|source| StartError::TokenFile { path: shown(path), source })?;
    let mut token: JoinToken = String::from_utf8_lossy(&file).parse()?;
    let seeds: Vec<String> = config.cluster.seeds.iter().map(ToString::to_string).collect();
    if !seeds.is_empty() {
        token.seeds = seeds;
    }
    env::spawn(join_until_member(node.clone(), token));
    Ok(())
}

async fn join_until_member(node: Arc<Node>, token: JoinToken) {
    let mut stopping = node.lifecycle.stopping();
    loop {
        let attempt = async { Bootstrap::lock(&node).await?.join(&token).await };
        match attempt.await {
            Ok(()) => return,
            Err(error) => warn!(%error, "cannot join yet; retrying"),
        }
        tokio::select! {
            () = tokio::time::sleep(JOIN_RETRY_INTERVAL) => {}
            _ = stopping.wait_for(|stop| *stop) => return,
        }
    }
}

/// Writes the first entry of the new cluster's log, if it has none yet. The disk marks this node as the founder
/// until all expected voters vote.
async fn found(node: &Node, member: &Member) -> Result<(), StartError> {
    member.raft.initialize(node.as_peer()).await.map_err(|e| StartError::Change(e.to_string()))?;
    info!(cluster = member.channels.identity().cluster.to_string(), "formed a new cluster");
    Ok(())
}

fn saved_keyring(node: &Node, cluster: ClusterId) -> Result<Keyring, StartError> {
    let saved = node.identity.keys().map_or_else(Vec::new, |keys| keys.0);
    let damaged = |why| StartError::Keys { path: shown(&node.dir.keys()), why };
    Keyring::load(cluster, node.id(), &saved, founding::saving(&node.identity)).map_err(damaged)
}

impl Node {
    /// The capacity that this node reports when it joins a cluster.
    pub(crate) async fn capacity(&self) -> Result<Capacity, StartError> {
        let (dir, configured_bytes) = (self.dir.clone(), self.config().limits.max_backlog_bytes);
        let standby_bytes = self.standby().map_or(0, |standby| standby.failover().store_bytes());
        let max_memory_bytes = self.config().limits.max_memory_bytes;
        env::blocking(move || {
            let backlog_bytes = capacity::measure(dir.root(), configured_bytes, standby_bytes)
                .map_err(StartError::Runtime)?;
            Ok(Capacity { backlog_bytes, memory_bytes: memory_limit_bytes(max_memory_bytes) })
        })
        .await
    }
}

/// One attempt to form or join a cluster. No other attempt runs while this exists.
pub struct Bootstrap<'a> {
    node: &'a Arc<Node>,
    _forming: MutexGuard<'a, ()>,
}

impl<'a> Bootstrap<'a> {
    /// Waits until no other attempt is running.
    ///
    /// # Errors
    /// The node has ended.
    pub async fn lock(node: &'a Arc<Node>) -> Result<Self, StartError> {
        let forming = node.formation.forming.lock().await;
        if node.lifecycle.end_reason().is_some() {
            return Err(StartError::Change("this node is stopping or restarting".to_owned()));
        }
        Ok(Self { node, _forming: forming })
    }

    /// Forms a cluster with this node as its only member, from the `backup` if there is one. `false`: the node is
    /// already in a cluster that an operator or the configuration asked for.
    ///
    /// # Errors
    /// A disk or system error; the backup cannot be used; data of this node would be lost.
    pub async fn init(self, backup: Option<RestoreSource>) -> Result<bool, StartError> {
        if self.node.identity.cluster_id().is_none() {
            self.begin_cluster_of_one(backup, false).await?;
        } else if !self.node.is_alone() {
            return Ok(false);
        } else if let Some(backup) = backup {
            Replacement::of(self.node).await?.restore(backup).await?;
        } else {
            self.keep_own_cluster().await?;
        }
        Ok(true)
    }

    /// Keeps the cluster, as an operator has asked: the node no longer moves to another one.
    async fn keep_own_cluster(&self) -> Result<(), StartError> {
        let identity = self.node.identity.clone();
        env::blocking(move || identity.set_alone(None)).await.map_err(StartError::Runtime)
    }

    /// Forms a cluster of this node alone: without cluster settings, it should serve at once.
    async fn found_alone(self) -> Result<(), StartError> {
        // An operator may have formed or joined a cluster meanwhile.
        if self.node.identity.cluster_id().is_none() {
            self.begin_cluster_of_one(None, true).await?;
            info!(
                "no cluster is configured: formed a standalone cluster; while it is empty, `rookery cluster \
                 join` can move this node to another cluster"
            );
        }
        Ok(())
    }

    async fn begin_cluster_of_one(
        &self,
        backup: Option<RestoreSource>,
        is_alone: bool,
    ) -> Result<(), StartError> {
        // A restore can take hours. The other seeds must not take this node for dead meanwhile.
        let ancestor = self.begin_with(backup).await?;
        self.node.formation.stop_answering().await;
        let identity = self.node.identity.clone();
        let keyring = env::blocking(move || founding::found(&identity, is_alone, ancestor)).await?;
        let member = self.node.start_member(keyring, Vec::new()).await?;
        found(self.node, &member).await
    }

    /// Joins the cluster that the token is for.
    ///
    /// # Errors
    /// The cluster refuses this node or cannot be reached; a disk error; data of this node would be lost.
    pub async fn join(self, token: &JoinToken) -> Result<(), StartError> {
        match self.node.identity.cluster_id() {
            None => {}
            Some(cluster) if cluster == token.cluster.0 => return self.join_again(token).await,
            Some(_) if self.node.identity.is_alone() => {
                return Replacement::of(self.node).await?.join(token).await;
            }
            Some(cluster) => {
                return Err(StartError::Change(format!(
                    "this node is in cluster {}, but the token is for {}; empty its data directory to move it",
                    ClusterId(cluster),
                    token.cluster
                )));
            }
        }
        let capacity = self.node.capacity().await?;
        self.node.formation.stop_answering().await;
        let joined = peer::join(token, &self.node.as_peer(), Some(capacity), &self.node.runtime).await?;
        if let Some(standby) = self.node.standby() {
            standby.discard_replay().await;
        }
        self.begin_with(None).await?;
        let (identity, grant) = (self.node.identity.clone(), joined.grant);
        let keyring = env::blocking(move || founding::enter(&identity, joined.cluster, grant)).await?;
        let known = joined
            .members
            .into_iter()
            .filter(|member| member.node != self.node.id())
            .map(|member| (member.node, member.peer_addr))
            .collect();
        self.node.start_member(keyring, known).await?;
        info!(cluster = joined.cluster.to_string(), "joined");
        Ok(())
    }

    /// Readmits a member that was away while the cluster's CA was replaced.
    async fn join_again(&self, token: &JoinToken) -> Result<(), StartError> {
        let Some(member) = self.node.member() else { return Ok(()) };
        let keyring = member.channels.identity().keyring.clone();
        if keyring.authority(token.ca).is_some() {
            return Ok(());
        }
        let joined = peer::join(token, &self.node.as_peer(), None, &self.node.runtime).await?;
        let replaced = keyring.clone();
        env::blocking(move || replaced.replace(joined.grant)).await?;
        keyring.renew_connections().await;
        info!(ca = %token.ca, "rejoined with the cluster's new CA");
        Ok(())
    }

    async fn begin_with(&self, backup: Option<RestoreSource>) -> Result<Option<ClusterId>, StartError> {
        let wrong = if backup.is_some() { StartError::Backup } else { StartError::Runtime };
        let budget_bytes = self.node.config().limits.max_backlog_bytes;
        restore::begin_with(&self.node.dir, self.node.as_peer(), backup, budget_bytes).await.map_err(wrong)
    }
}
