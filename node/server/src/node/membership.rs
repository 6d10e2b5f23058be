//! How a node becomes a member: it founds a cluster, joins one, or resumes its membership.

use std::sync::Arc;
use std::time::Duration;

use cluster::peer::{self, ClusterId, JoinToken, Keyring};
use tracing::{info, warn};
use util::{env, text};

use super::Node;
use crate::error::StartError;
use crate::member::Member;
use crate::restore::BackupStream;
use crate::{founding, restore, shown};

/// Pause between attempts to join through the configured seeds.
const JOIN_RETRY: Duration = Duration::from_secs(1);

impl Node {
    /// Resumes this node's membership, or joins or forms the configured cluster.
    ///
    /// # Errors
    /// The data on disk cannot be used, or the configured token is invalid.
    pub async fn resume(self: &Arc<Self>) -> Result<(), StartError> {
        if let Some(cluster) = self.identity.cluster_id() {
            let keyring = self.saved_keyring(ClusterId(cluster))?;
            let known = self.identity.peers().into_iter().map(|(id, peer)| (id, peer.peer_addr)).collect();
            let member = self.start_member(keyring, known).await?;
            // The process may have ended while it founded the cluster.
            return if self.identity.is_founding() { self.found(&member).await } else { Ok(()) };
        }
        if self.config().cluster.expect > 0 {
            return self.form().await;
        }
        let config = self.config();
        let Some(path) = &config.cluster.token_file else {
            if !self.configuration.names_a_cluster() {
                return self.found_alone().await;
            }
            info!("this node is not in a cluster yet: `rookery cluster init` or `rookery cluster join`");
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
        let node = self.clone();
        env::spawn(async move { node.join_until_member(token).await });
        Ok(())
    }

    async fn join_until_member(self: Arc<Self>, token: JoinToken) {
        let mut stopping = self.stopping.subscribe();
        loop {
            match self.join(&token).await {
                Ok(()) => return,
                Err(error) => warn!(%error, "cannot join yet; trying again"),
            }
            tokio::select! {
                () = tokio::time::sleep(JOIN_RETRY) => {}
                _ = stopping.wait_for(|stop| *stop) => return,
            }
        }
    }

    /// Forms a cluster with this node as its only member, from the `backup` if there is one. `false`: the node is
    /// already in a cluster that an operator or the configuration asked for.
    ///
    /// # Errors
    /// A disk or system error; the backup cannot be used; data of this node would be lost.
    pub async fn init(self: &Arc<Self>, backup: Option<BackupStream>) -> Result<bool, StartError> {
        let _one_at_a_time = self.turn_to_form().await?;
        if self.identity.cluster_id().is_none() {
            self.begin_cluster_of_one(backup, false).await?;
        } else if !self.is_alone() {
            return Ok(false);
        } else if let Some(backup) = backup {
            self.restore(backup).await?;
        } else {
            self.keep_own_cluster().await?;
        }
        Ok(true)
    }

    /// Forms a cluster of this node alone: without cluster settings, it should serve at once.
    async fn found_alone(self: &Arc<Self>) -> Result<(), StartError> {
        let _one_at_a_time = self.turn_to_form().await?;
        // An operator may have formed or joined a cluster meanwhile.
        if self.identity.cluster_id().is_none() {
            self.begin_cluster_of_one(None, true).await?;
            info!(
                "no cluster is configured: this node has formed its own; while that is empty, `rookery cluster join` \
                 can move the node to another one"
            );
        }
        Ok(())
    }

    /// Waits until no other attempt to form or join a cluster is running. Fails if the node has ended.
    async fn turn_to_form(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, StartError> {
        let turn = self.forming.lock().await;
        if self.ended.borrow().is_some() {
            return Err(StartError::Change("this node is stopping or restarting".to_owned()));
        }
        Ok(turn)
    }

    async fn begin_cluster_of_one(
        self: &Arc<Self>,
        backup: Option<BackupStream>,
        is_alone: bool,
    ) -> Result<(), StartError> {
        self.search.stop_answering().await;
        let ancestor = self.begin_with(backup).await?;
        let identity = self.identity.clone();
        let keyring = env::blocking(move || founding::found(&identity, is_alone, ancestor)).await?;
        let member = self.start_member(keyring, Vec::new()).await?;
        self.found(&member).await
    }

    /// Writes the first entry of the new cluster's log, if it has none yet. The disk marks this node as the founder
    /// until all expected voters vote.
    async fn found(&self, member: &Member) -> Result<(), StartError> {
        member.raft.initialize(self.as_peer()).await.map_err(|e| StartError::Change(e.to_string()))?;
        info!(cluster = member.channels.identity().cluster.to_string(), "formed a new cluster");
        Ok(())
    }

    pub(super) async fn note_founded(&self) -> Result<(), StartError> {
        let identity = self.identity.clone();
        env::blocking(move || identity.set_founding(None)).await.map_err(StartError::Runtime)
    }

    /// Joins the cluster that the token is for.
    ///
    /// # Errors
    /// The cluster refuses this node or cannot be reached; a disk error; data of this node would be lost.
    pub async fn join(self: &Arc<Self>, token: &JoinToken) -> Result<(), StartError> {
        let _one_at_a_time = self.turn_to_form().await?;
        match self.identity.cluster_id() {
            None => {}
            Some(cluster) if cluster == token.cluster.0 => return self.join_again(token).await,
            Some(_) if self.identity.is_alone() => return self.move_to(token).await,
            Some(cluster) => {
                return Err(StartError::Change(format!(
                    "this node is in cluster {}, but the token is for {}; empty its data directory to move it",
                    ClusterId(cluster),
                    token.cluster
                )));
            }
        }
        self.search.stop_answering().await;
        let joined = peer::join(token, &self.as_peer(), &self.runtime).await?;
        self.begin_with(None).await?;
        let (identity, grant) = (self.identity.clone(), joined.grant);
        let keyring = env::blocking(move || founding::enter(&identity, joined.cluster, grant)).await?;
        let known = joined
            .members
            .into_iter()
            .filter(|member| member.node != self.id())
            .map(|member| (member.node, member.peer_addr))
            .collect();
        self.start_member(keyring, known).await?;
        info!(cluster = joined.cluster.to_string(), "joined");
        Ok(())
    }

    /// Readmits a member that was away while the cluster's CA was replaced.
    async fn join_again(&self, token: &JoinToken) -> Result<(), StartError> {
        let Some(member) = self.member() else { return Ok(()) };
        let keyring = member.channels.identity().keyring.clone();
        if keyring.authority(token.ca).is_some() {
            return Ok(());
        }
        let joined = peer::join(token, &self.as_peer(), &self.runtime).await?;
        let replaced = keyring.clone();
        env::blocking(move || replaced.replace(joined.grant)).await?;
        keyring.renew_connections().await;
        info!(ca = %token.ca, "joined again, with the cluster's new CA");
        Ok(())
    }

    async fn begin_with(&self, backup: Option<BackupStream>) -> Result<Option<ClusterId>, StartError> {
        let wrong = if backup.is_some() { StartError::Backup } else { StartError::Runtime };
        let memory_bytes = self.config().limits.max_queue_memory_bytes;
        restore::begin_with(&self.dir, self.as_peer(), memory_bytes, backup).await.map_err(wrong)
    }

    pub fn as_peer(&self) -> peer::Member {
        peer::Member { node: self.id(), name: self.info.name.clone(), peer_addr: self.info.peer_addr.clone() }
    }

    fn saved_keyring(&self, cluster: ClusterId) -> Result<Keyring, StartError> {
        let saved = self.identity.keys().map_or_else(Vec::new, |keys| keys.0);
        let damaged = |why| StartError::Keys { path: shown(&self.dir.keys()), why };
        Keyring::load(cluster, self.id(), &saved, founding::saving(&self.identity)).map_err(damaged)
    }
}
