//! Forms a cluster automatically (`cluster.expect`). A node outside a cluster asks the seeds until it is in one, and
//! answers other nodes that ask. `peer/seek.rs` has how they authenticate each other.

mod receive;
mod search;
mod step;

use std::os::fd::AsFd;
use std::sync::Arc;

use cluster::peer::{
    self, Authority, Backoff, ClusterId, Found, JoinSecret, Keyring, Sought, StepError, formation_server,
};
use tokio::net::TcpListener;
use tonic::service::Routes;
use tracing::{debug, error, info};
use util::env;

use self::step::{Answer, Step};
use super::error::StartError;
use super::node::{Ended, Node};

pub(super) use receive::receive;
pub(super) use search::Search;

/// Bounds for the pause between two rounds of questions.
const FIRST_PAUSE_MS: u64 = 100;
const LAST_PAUSE_MS: u64 = 2_000;

/// The configuration was checked, but the file may have gone since.
fn no_join_secret() -> StartError {
    StartError::Change("cluster.expect needs a join secret".to_owned())
}

impl Node {
    /// The secret with which nodes may join, if one is configured.
    pub(super) async fn join_secret(&self) -> Result<Option<JoinSecret>, StartError> {
        let config = self.config().cluster.clone();
        env::blocking(move || {
            JoinSecret::configured(config.join_secret_file.as_deref(), config.join_secret.as_ref())
        })
        .await
        .map_err(StartError::JoinSecret)
    }

    /// Searches in the background for the cluster of the seeds, and joins or founds it.
    ///
    /// # Errors
    /// The join secret cannot be read.
    pub(super) async fn form(self: &Arc<Self>) -> Result<(), StartError> {
        let secret = self.join_secret().await?.ok_or_else(no_join_secret)?;
        info!("this node is not in a cluster yet: it asks the seeds for one, or forms one with them");
        self.search.note("asking the seeds for a cluster");
        env::spawn(self.clone().search_until_member(secret));
        Ok(())
    }

    async fn search_until_member(self: Arc<Self>, secret: JoinSecret) {
        let mut stopping = self.stopping();
        let mut backoff = Backoff::new(FIRST_PAUSE_MS, LAST_PAUSE_MS);
        while self.cluster_id().is_none() {
            let why = match self.next_step(&secret).await {
                Ok(None) => return,
                Ok(Some(why)) => why,
                Err(error) if self.cluster_id().is_some() => {
                    // The disk already has the membership, and the next start continues from there.
                    error!(%error, "cannot take part in the cluster");
                    return self.end(Ended::Failed(error.to_string()));
                }
                Err(error) => error.to_string(),
            };
            if self.search.note(&why) {
                info!("not in a cluster yet: {why}");
                backoff.reset();
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next_pause()) => {}
                _ = stopping.wait_for(|stop| *stop) => return,
            }
        }
    }

    /// What this node waits for; `None`: it is in a cluster now.
    async fn next_step(self: &Arc<Self>, secret: &JoinSecret) -> Result<Option<String>, StartError> {
        // A restore stops the answering. Resuming it meanwhile would take connections from the new member.
        if !self.search.is_answering() {
            let Some(answering) = self.while_outside(|| self.answer_others(secret.clone())) else {
                return Ok(Some("forms or joins a cluster".to_owned()));
            };
            answering?;
        }
        match self.ask_all(secret).await {
            Step::Join(token) => self.join(&token).await.map(|()| None),
            Step::Found if self.config().cluster.wait_for_restore => {
                Ok(Some("waits for `rookery cluster init --restore` (cluster.wait_for_restore)".to_owned()))
            }
            Step::Found => self.init(None).await.map(|_| None),
            Step::Wait(why) => Ok(Some(why)),
        }
    }

    /// Why a backup must not be restored on this node now; `None`: it may. The conditions are those for founding an
    /// empty cluster, so the seeds never end up in two.
    ///
    /// # Errors
    /// The join secret cannot be read.
    pub async fn why_not_restore(&self) -> Result<Option<String>, StartError> {
        let secret = self.join_secret().await?.ok_or_else(no_join_secret)?;
        Ok(match self.ask_all(&secret).await {
            Step::Found => None,
            Step::Join(_) => Some("has a seed that is in a cluster, and joins that".to_owned()),
            Step::Wait(why) => Some(why),
        })
    }

    async fn ask_all(&self, secret: &JoinSecret) -> Step {
        let me = self.as_peer();
        let seeds = self.seeds();
        let asked = Sought { seeker: me.clone(), seeds: seeds.clone() };
        let answers = seeds.iter().map(|seed| {
            let (secret, asked, seed) = (secret.clone(), asked.clone(), seed.clone());
            let asking = self.runtime().spawn(async move {
                let answer = Answer::of(&seed, peer::seek(&secret, &asked, &seed).await, &asked.seeker);
                (seed, answer)
            });
            async move { asking.await.ok() }
        });
        let answers: Vec<_> = futures::future::join_all(answers).await.into_iter().flatten().collect();
        debug!(?answers, "asked the seeds");
        step::next(&answers, seeds.first() == Some(&me.peer_addr), self.config().cluster.expect as usize)
    }

    fn seeds(&self) -> Vec<String> {
        self.config().cluster.seeds.iter().map(ToString::to_string).collect()
    }

    /// While this node searches for a cluster, its peer port answers only other nodes that search. Its certificate is
    /// temporary and proves nothing.
    fn answer_others(self: &Arc<Self>, secret: JoinSecret) -> Result<(), StartError> {
        let cluster = ClusterId::generate().map_err(StepError::from)?;
        let authority = Authority::generate(cluster).map_err(StepError::from)?;
        let keyring = Keyring::in_memory(cluster, self.id(), authority)?;
        let listener = self.with_peer_listener(|listener| listener.as_fd().try_clone_to_owned());
        let listener = std::net::TcpListener::from(listener.map_err(StartError::Runtime)?);
        let node = Arc::downgrade(self);
        let routes = Routes::new(formation_server(
            self.id(),
            secret,
            Arc::new(move |sought| {
                let answer = match node.upgrade() {
                    Some(node) => node.answer_alone(&sought),
                    None => Found::Refused("is stopping".to_owned()),
                };
                Box::pin(std::future::ready(answer))
            }),
        ));
        self.search.answers_by(self.runtime().spawn(async move {
            let served = match TcpListener::from_std(listener) {
                Ok(listener) => {
                    let incoming = peer::incoming(listener, keyring);
                    peer::serve(routes, incoming, std::future::pending()).await.map_err(|e| e.to_string())
                }
                Err(error) => Err(error.to_string()),
            };
            if let Err(error) = served {
                error!(error, "the peer listener ended");
            }
        }));
        Ok(())
    }

    /// The answer while this node is not in a cluster. A node that may be in one in a moment must not say that it is
    /// alone: the first seed founds a cluster when all seeds say so.
    fn answer_alone(&self, sought: &Sought) -> Found {
        if self.cluster_id().is_some() || self.is_forming() {
            return Found::Refused("is just joining a cluster".to_owned());
        }
        let seeds = self.seeds();
        if sought.seeds != seeds {
            return Found::Refused(format!(
                "has other cluster.seeds ({}): they must be the same, in the same order, on all nodes",
                seeds.join(", ")
            ));
        }
        Found::Alone
    }
}
