//! The leader's part in replacing the cluster's authority (CA and secret).
//!
//! There are three rounds: trust the new authority as well; use it; forget the old one. All members complete a round
//! before the next begins, so any two members accept each other at any time. Each member keeps its progress on disk,
//! and the leader asks the members for it to find the next step. So a rotation that loses its leader does no harm,
//! and can be continued under the next one. Members promise not to obey leaders of earlier terms, which stops a
//! leader that does not know that it was replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_proto::consensus as pb;
use rookery_proto::consensus::keys_client::KeysClient;
use state::NodeId;
use tracing::{info, warn};

use super::group::Group;
use super::membership::Membership;
use super::wire::{GROUP, WIRE_VERSION};
use super::{ChangeError, Leadership, Node};
use crate::peer::{Authority, Fingerprint, Keyring, Member, PeerChannel, Step, TrustState, rotation};

/// Time limit for a member to report which authorities it trusts.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for a member to take a step and renew all its connections.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// Attempts at one step. The connection that carries the request may be renewed meanwhile.
const ATTEMPTS: usize = 5;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A member's answer to [`query`].
struct TrustReport {
    standing: TrustState,
    target: Option<Authority>,
}

/// Which authorities each member trusts and uses; `None`: it does not answer.
pub async fn trust_states(node: &Node) -> Vec<(Member, Option<TrustState>)> {
    let members: Vec<Member> = node.status().members().cloned().collect();
    let asked = members.into_iter().map(|member| async move {
        let standing = query(node.group(), member.node, 0).await.ok().map(|report| report.standing);
        (member, standing)
    });
    futures::future::join_all(asked).await
}

/// Replaces the authority `from`, or completes an unfinished rotation. Does nothing if `from` was already replaced.
pub(super) async fn rotate(
    group: &Group,
    membership: &Membership,
    leadership: &Leadership,
    from: Fingerprint,
    force: bool,
) -> Result<(), ChangeError> {
    // A node that joined now would not learn both authorities.
    let _no_joins = membership.lock().await;
    let status = group.leading()?;
    let term = status.term;
    let keyring = group.channels.identity().keyring.clone();
    keyring.promise_soon(term).await.map_err(|e| ChangeError::Refused(e.to_string()))?;
    let mut rotation = Rotation { group, keyring, term, force, behind: BTreeMap::new() };

    let reports = rotation.query_all().await?;
    let Some(target) = rotation.target(&reports, from)? else { return Ok(()) };
    let new = target.fingerprint();
    info!(ca = %new, "rotating the cluster's CA");
    let mut told: Vec<NodeId> = Vec::new();
    loop {
        let members = rotation.others();
        let untold: Vec<Member> = members.into_iter().filter(|m| !told.contains(&m.node)).collect();
        told.extend(untold.iter().map(|member| member.node));
        rotation.step(Step::Trust(target.clone()), untold).await?;
        // Nodes that joined through another leader meanwhile are among the members by now. No node joins from now
        // on, because members refuse joins while they trust two authorities.
        leadership.quorum_round().await?;
        if rotation.others().iter().all(|member| told.contains(&member.node)) {
            break;
        }
    }
    for step in [Step::Use(new), Step::KeepOnly(new)] {
        rotation.step(step, rotation.others()).await?;
    }
    info!(ca = %new, "CA rotation complete");
    Ok(())
}

async fn query(group: &Group, node: NodeId, term: u64) -> Result<TrustReport, String> {
    if node == group.me {
        let keyring = &group.channels.identity().keyring;
        return Ok(TrustReport { standing: keyring.standing(), target: keyring.target() });
    }
    let request = pb::KeysLook { wire: WIRE_VERSION, group: GROUP, term };
    let mut client = keys_client(group, node)?;
    let answer = match tokio::time::timeout(QUERY_TIMEOUT, client.look(request)).await {
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) => return Err(status.message().to_owned()),
        Err(_) => return Err("timed out".to_owned()),
    };
    let standing = rotation::standing_in(&answer).ok_or("malformed response")?;
    Ok(TrustReport { standing, target: Authority::decode(&answer.target) })
}

fn keys_client(group: &Group, node: NodeId) -> Result<KeysClient<PeerChannel>, String> {
    let channel = group.channels.consensus(node).ok_or("its address is unknown")?;
    Ok(KeysClient::new(channel))
}

struct Rotation<'a> {
    group: &'a Group,
    keyring: Keyring,
    term: u64,
    /// Members that do not answer are left behind.
    force: bool,
    /// The members that were left behind, and why.
    behind: BTreeMap<NodeId, String>,
}

impl Rotation<'_> {
    /// The other members, without those left behind.
    fn others(&self) -> Vec<Member> {
        let status = self.group.status();
        let there = |m: &&Member| m.node != self.group.me && !self.behind.contains_key(&m.node);
        status.members().filter(there).cloned().collect()
    }

    /// The answers of all members, this node first.
    async fn query_all(&mut self) -> Result<Vec<TrustReport>, ChangeError> {
        let own = TrustReport { standing: self.keyring.standing(), target: self.keyring.target() };
        let others = self.others();
        let asked = others.iter().map(|member| query(self.group, member.node, self.term));
        let mut reports = vec![own];
        let answers = futures::future::join_all(asked).await;
        for (member, answer) in others.iter().zip(answers) {
            match answer {
                Ok(report) => reports.push(report),
                Err(why) if self.force => self.leave_behind(member, why),
                Err(why) => {
                    return Err(ChangeError::Refused(format!(
                        "{} is unreachable ({why}) and would be left behind: start it, or forget it if it \
                         is permanently lost; nothing was changed",
                        member.name
                    )));
                }
            }
        }
        Ok(reports)
    }

    fn leave_behind(&mut self, member: &Member, why: String) {
        warn!("{} is left behind by the CA rotation: {why}", member.name);
        self.behind.insert(member.node, why);
    }

    /// The authority that the rotation installs; `None`: it is already complete.
    fn target(&self, reports: &[TrustReport], from: Fingerprint) -> Result<Option<Authority>, ChangeError> {
        match unfinished(reports.iter().map(|report| report.standing)) {
            Some(wanted) => {
                let own = self.keyring.authority(wanted);
                let known = reports.iter().filter_map(|report| report.target.clone());
                let found = own.or_else(|| known.into_iter().find(|target| target.fingerprint() == wanted));
                let lost = || ChangeError::Refused(format!("no reachable member has the CA {wanted}"));
                found.map(Some).ok_or_else(lost)
            }
            None if self.keyring.standing().current != from => Ok(None),
            None => Authority::generate(self.keyring.cluster())
                .map(Some)
                .map_err(|e| ChangeError::Refused(e.to_string())),
        }
    }

    /// Has `others` take a step, and then this node.
    async fn step(&mut self, step: Step, others: Vec<Member>) -> Result<(), ChangeError> {
        let asked = others.iter().map(|member| self.ask(member.node, &step));
        let answers = futures::future::join_all(asked).await;
        for (member, answer) in others.iter().zip(answers) {
            match answer {
                Ok(()) => {}
                Err(why) if self.force => self.leave_behind(member, why),
                Err(why) => return Err(unfinished_by(&member.name, &why)),
            }
        }
        let own = self.keyring.carry_out(step, self.term).await;
        own.map_err(|e| unfinished_by("the leader", &e.to_string()))
    }

    async fn ask(&self, node: NodeId, step: &Step) -> Result<(), String> {
        let request = pb::KeysStep {
            wire: WIRE_VERSION,
            group: GROUP,
            term: self.term,
            step: Some(rotation::step_out(step)),
        };
        let mut last = String::new();
        for _ in 0..ATTEMPTS {
            let mut client = keys_client(self.group, node)?;
            match tokio::time::timeout(STEP_TIMEOUT, client.step(request.clone())).await {
                Ok(Ok(_)) => return Ok(()),
                // The member refuses the step.
                Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
                    return Err(status.message().to_owned());
                }
                Ok(Err(status)) => last = status.message().to_owned(),
                Err(_) => last = "timed out".to_owned(),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Err(last)
    }
}

fn unfinished_by(name: &str, why: &str) -> ChangeError {
    ChangeError::Unfinished(format!(
        "{name} did not take part ({why}). The cluster trusts both CAs until the rotation is complete; run \
         the command again to resume"
    ))
}

/// The authority that an unfinished rotation has to install.
fn unfinished(standings: impl Iterator<Item = TrustState> + Clone) -> Option<Fingerprint> {
    // An authority that one member uses must be used by all. One that is only trusted can be dropped, so any of them
    // will do, unless one is in use somewhere.
    let used = standings.clone().find(|s| s.old.is_some()).map(|s| s.current);
    let believed = || {
        let nexts = standings.clone().filter_map(|s| s.next);
        nexts.max_by_key(|next| (standings.clone().any(|s| s.current == *next), *next))
    };
    used.or_else(believed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn f(byte: u8) -> Fingerprint {
        Fingerprint([byte; 32])
    }

    #[test]
    fn an_unfinished_rotation_is_recognised_from_the_members_answers() {
        let stable = |current| TrustState { current: f(current), next: None, old: None };
        let trusts = |current, next| TrustState { next: Some(f(next)), ..stable(current) };
        let uses = |current, old| TrustState { old: Some(f(old)), ..stable(current) };
        let ends_with = |standings: &[TrustState]| unfinished(standings.iter().copied()).map(|f| f.0[0]);
        assert_eq!(ends_with(&[stable(1), stable(1)]), None);
        assert_eq!(ends_with(&[stable(1), trusts(1, 2), stable(1)]), Some(2), "the first round");
        assert_eq!(ends_with(&[trusts(1, 2), uses(2, 1)]), Some(2), "the second");
        assert_eq!(ends_with(&[uses(2, 1), stable(2)]), Some(2), "the third");
        assert_eq!(ends_with(&[trusts(1, 2), trusts(1, 3)]), Some(3), "begun twice, used by nobody");
        assert_eq!(ends_with(&[trusts(1, 3), trusts(1, 2), uses(2, 1)]), Some(2), "used by one");
        assert_eq!(ends_with(&[trusts(1, 3), stable(2), trusts(1, 2)]), Some(2), "one was left behind");
    }
}
