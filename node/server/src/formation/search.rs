//! With `cluster.expect`, a node outside a cluster asks the seeds until it is in one, and answers other nodes that ask.
//! `peer/seek.rs` has how they authenticate each other.

use std::os::fd::AsFd;
use std::sync::Arc;

use cluster::peer::{
    self, Authority, Backoff, ClusterId, Found, JoinSecret, Keyring, Sought, StepError, formation_server,
};
use tokio::net::TcpListener;
use tonic::service::Routes;
use tracing::{debug, error, info};
use util::env;

use super::join_secret;
use super::step::{self, Answer, SeedSurvey, Step};
use crate::error::StartError;
use crate::node::{Bootstrap, Ended, Node};

/// Bounds for the pause between two rounds of questions.
const MIN_BACKOFF_MS: u64 = 100;
const MAX_BACKOFF_MS: u64 = 2_000;

/// Searches in the background for the cluster of the seeds, and joins or founds it.
///
/// # Errors
/// The join secret cannot be read.
pub(crate) async fn start_search(node: &Arc<Node>) -> Result<(), StartError> {
    let search = Search::new(node).await?;
    info!("this node is not in a cluster yet: contacting the seeds to join or form one");
    node.formation.set_waits_for("contacting the seeds");
    env::spawn(search.run());
    Ok(())
}

/// Why a backup must not be restored on this node now; `None`: it may. The conditions are those for founding an
/// empty cluster, so the seeds never end up in two.
///
/// # Errors
/// The join secret cannot be read.
pub async fn why_not_restore(node: &Arc<Node>) -> Result<Option<String>, StartError> {
    let search = Search::new(node).await?;
    Ok(match search.step(&search.ask_seeds().await?) {
        Step::Found => None,
        Step::Join(_) => Some("joining the existing cluster of a seed".to_owned()),
        Step::Wait(why) => Some(why),
    })
}

/// Asks the seeds now.
///
/// # Errors
/// The join secret cannot be read.
pub(crate) async fn survey_seeds(node: &Arc<Node>) -> Result<SeedSurvey, StartError> {
    Ok(SeedSurvey::new(&Search::new(node).await?.ask_seeds().await?))
}

struct Search {
    node: Arc<Node>,
    secret: JoinSecret,
}

impl Search {
    async fn new(node: &Arc<Node>) -> Result<Self, StartError> {
        // The configuration was checked, but the file may have gone since.
        let missing = || StartError::Change("cluster.expect requires a join secret".to_owned());
        let secret = join_secret(&node.config()).await?.ok_or_else(missing)?;
        Ok(Self { node: node.clone(), secret })
    }

    async fn run(self) {
        let mut stopping = self.node.lifecycle().stopping();
        let mut backoff = Backoff::new(MIN_BACKOFF_MS, MAX_BACKOFF_MS);
        while self.node.cluster_id().is_none() {
            let why = match self.next_step().await {
                Ok(None) => return,
                Ok(Some(why)) => why,
                Err(error) if self.node.cluster_id().is_some() => {
                    // The disk already has the membership, and the next start continues from there.
                    error!(%error, "cannot join or form the cluster");
                    return self.node.lifecycle().end(Ended::Failed(error.to_string()));
                }
                Err(error) => error.to_string(),
            };
            if self.node.formation.set_waits_for(&why) {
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
    async fn next_step(&self) -> Result<Option<String>, StartError> {
        // A restore stops the answering. Resuming it meanwhile would take connections from the new member.
        if !self.node.formation.is_answering() {
            let Some(answering) = self.while_outside(|| self.answer_others()) else {
                return Ok(Some("forming or joining a cluster".to_owned()));
            };
            answering?;
        }
        let answers = self.ask_seeds().await?;
        let step = self.step(&answers);
        let survey = SeedSurvey::new(&answers);
        let is_promotable = self.node.is_standby() && survey.has_quorum() && survey.objection.is_none();
        if !matches!(step, Step::Join(_)) || self.node.formation.survey().is_some() {
            *self.node.formation.survey.lock() = Some(survey);
        }
        match step {
            Step::Join(token) => Bootstrap::lock(&self.node).await?.join(&token).await.map(|()| None),
            Step::Found | Step::Wait(_) if is_promotable => {
                Ok(Some("waiting for `rookery archive promote`".to_owned()))
            }
            Step::Found if self.node.config().cluster.wait_for_restore => {
                Ok(Some("waiting for `rookery cluster init --restore` (cluster.wait_for_restore)".to_owned()))
            }
            Step::Found => Bootstrap::lock(&self.node).await?.init(None).await.map(|_| None),
            Step::Wait(why) => Ok(Some(why)),
        }
    }

    fn step(&self, answers: &[(String, Answer)]) -> Step {
        let is_first = seeds(&self.node).first() == Some(&self.node.info().peer_addr);
        step::next(answers, is_first, self.node.config().cluster.expect as usize)
    }

    /// The answer of each seed, in the order of the configuration.
    async fn ask_seeds(&self) -> Result<Vec<(String, Answer)>, StartError> {
        let seeds = seeds(&self.node);
        let capacity = Some(self.node.capacity().await?);
        let asked = Sought { seeker: self.node.as_peer(), seeds: seeds.clone(), capacity };
        let answers = seeds.iter().map(|seed| {
            let (secret, asked, seed) = (self.secret.clone(), asked.clone(), seed.clone());
            let asking = env::spawn_on(self.node.runtime(), async move {
                let answer = Answer::of(&seed, peer::seek(&secret, &asked, &seed).await, &asked.seeker);
                (seed, answer)
            });
            async move { asking.await.ok() }
        });
        let answers: Vec<_> = futures::future::join_all(answers).await.into_iter().flatten().collect();
        debug!(?answers, "queried the seeds");
        Ok(answers)
    }

    /// While this node searches for a cluster, its peer port answers only other nodes that search. Its certificate is
    /// temporary and proves nothing.
    fn answer_others(&self) -> Result<(), StartError> {
        let cluster = ClusterId::generate().map_err(StepError::from)?;
        let authority = Authority::generate(cluster).map_err(StepError::from)?;
        let keyring = Keyring::in_memory(cluster, self.node.id(), authority)?;
        let listener = self.node.with_peer_listener(|listener| listener.as_fd().try_clone_to_owned());
        let listener = std::net::TcpListener::from(listener.map_err(StartError::Runtime)?);
        let node = Arc::downgrade(&self.node);
        let routes = Routes::new(formation_server(
            self.node.id(),
            self.secret.clone(),
            Arc::new(move |sought| {
                let answer = match node.upgrade() {
                    Some(node) => answer_alone(&node, &sought),
                    None => Found::Refused("is stopping".to_owned()),
                };
                Box::pin(std::future::ready(answer))
            }),
        ));
        self.node.formation.set_answering(env::spawn_on(self.node.runtime(), async move {
            let served = match TcpListener::from_std(listener) {
                Ok(listener) => {
                    let incoming = peer::incoming(listener, keyring);
                    peer::serve(routes, incoming, std::future::pending()).await.map_err(|e| e.to_string())
                }
                Err(error) => Err(error.to_string()),
            };
            if let Err(error) = served {
                error!(error, "the peer listener stopped");
            }
        }));
        Ok(())
    }

    /// Runs `work` unless the node is in a cluster, or is forming or joining one.
    fn while_outside<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        let _not_forming = self.node.formation.forming.try_lock().ok()?;
        self.node.cluster_id().is_none().then(work)
    }
}

fn seeds(node: &Node) -> Vec<String> {
    node.config().cluster.seeds.iter().map(ToString::to_string).collect()
}

/// The answer while this node is not in a cluster. A node that may be in one in a moment must not say that it is
/// alone: the first seed founds a cluster when all seeds say so.
fn answer_alone(node: &Node, sought: &Sought) -> Found {
    if node.cluster_id().is_some() || node.formation.is_forming() {
        return Found::Refused("is joining a cluster".to_owned());
    }
    let seeds = seeds(node);
    if sought.seeds != seeds {
        return Found::Refused(format!(
            "has different cluster.seeds ({}): they must be the same, in the same order, on all nodes",
            seeds.join(", ")
        ));
    }
    Found::Alone
}
