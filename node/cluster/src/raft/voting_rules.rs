//! The rules by which the leader decides who votes. No I/O.

use state::NodeId;

use super::Completeness;
use super::health::{Health, is_alive};
use super::status::Status;

/// Joining nodes do not wait for the vote of a learner that has been missing for this long, milliseconds.
const COMING_MS: u64 = 5_000;
/// A learner that went missing gets a vote only after it has been well for this long, milliseconds, times the number of
/// times that it went missing. So an unstable node changes the voters less and less often.
const MIN_STABLE_MS: u64 = 10_000;
/// Upper limit of that number.
const MAX_STABLE_FACTOR: u32 = 30;
/// With this many voters, the cluster survives the loss of one.
const MIN_SAFE_VOTERS: usize = 3;

/// The configuration.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Learners get a vote while there are fewer voters.
    pub voters: usize,
    /// A voter that has been missing for this long is dead, milliseconds.
    pub dead_after_ms: u64,
}

/// A member, as the rules see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub votes: bool,
    pub leads: bool,
    /// Empty: unknown.
    pub zone: String,
    pub health: Health,
    /// How often it changed from well to missing.
    pub lapses: u32,
    pub completeness: Completeness,
}

/// A change of who votes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reconfiguration {
    pub add: Vec<NodeId>,
    pub remove: Vec<NodeId>,
}

/// The next change that the leader makes; `None`: nothing can be improved.
///
/// Each change lets the cluster survive the loss of more nodes, or of a zone. None lets it survive fewer losses.
pub fn next_change(peers: &[Peer], rules: Rules) -> Option<Reconfiguration> {
    let add = to_promote(peers, rules.voters);
    if !add.is_empty() {
        return Some(Reconfiguration { add, remove: Vec::new() });
    }
    replace_dead(peers, rules).or_else(|| release_dead(peers, rules)).or_else(|| spread_over_zones(peers))
}

/// The learners to promote together.
///
/// The number of voters stays odd, because an even number survives no more failures than the odd one below it, and
/// needs one more answer. So a single voter waits for two learners and promotes both. A cluster of two nodes is one
/// voter and one learner: it survives the loss of the learner, while with two voters the loss of either would stop
/// it. If the number is even, as after a removal, one learner is promoted.
fn to_promote(peers: &[Peer], target: usize) -> Vec<NodeId> {
    let mut voters: Vec<&Peer> = voters(peers).collect();
    let mut ready: Vec<&Peer> = learners(peers).filter(|p| is_ready(p, voters.len())).collect();
    let more = more_voters(voters.len(), ready.len(), target);
    let mut promoted = Vec::new();
    while promoted.len() < more
        && let Some(next) = best_learner(&ready, &voters)
    {
        ready.retain(|p| p.node != next.node);
        voters.push(next);
        promoted.push(next.node);
    }
    promoted
}

/// A learner takes over the vote of the voter that has been dead the longest, which becomes a learner.
fn replace_dead(peers: &[Peer], rules: Rules) -> Option<Reconfiguration> {
    let voters: Vec<&Peer> = voters(peers).collect();
    let living: Vec<&Peer> = voters.iter().copied().filter(|p| p.health.is_well()).collect();
    let ready: Vec<&Peer> = learners(peers).filter(|p| is_ready(p, voters.len())).collect();
    let dead = dead_voters(peers, rules);
    Some(Reconfiguration { add: vec![best_learner(&ready, &living)?.node], remove: vec![dead.first()?.node] })
}

/// If no learner can take over, dead voters lose their votes where that makes the quorum smaller. Of five voters with
/// two dead ones, three are left, which survive the loss of another. A quorum of them must hold the stored messages.
fn release_dead(peers: &[Peer], rules: Rules) -> Option<Reconfiguration> {
    let copies = voters(peers).filter(|p| p.health.is_well() && p.completeness.may_vote()).count();
    let voters = voters(peers).count();
    let fewer = if voters % 2 == 1 { 2 } else { 1 };
    let dead = dead_voters(peers, rules);
    (dead.len() >= fewer && voters - fewer >= MIN_SAFE_VOTERS && copies > (voters - fewer) / 2)
        .then(|| Reconfiguration { add: Vec::new(), remove: dead[..fewer].iter().map(|p| p.node).collect() })
}

/// A learner takes over the vote of a voter whose zone has at least two votes more than the learner's. This happens
/// only if all voters are well and their zones are known.
fn spread_over_zones(peers: &[Peer]) -> Option<Reconfiguration> {
    let voters: Vec<&Peer> = voters(peers).collect();
    if voters.iter().any(|p| p.zone.is_empty() || !p.health.is_well()) {
        return None;
    }
    let ready: Vec<&Peer> =
        learners(peers).filter(|p| is_ready(p, voters.len()) && !p.zone.is_empty()).collect();
    let add = best_learner(&ready, &voters)?;
    let from = voters.iter().filter(|p| !p.leads).max_by_key(|p| (votes_in(&p.zone, &voters), p.node))?;
    (votes_in(&from.zone, &voters) >= votes_in(&add.zone, &voters) + 2)
        .then(|| Reconfiguration { add: vec![add.node], remove: vec![from.node] })
}

/// Of the `ready` learners, the one whose zone has the fewest votes.
fn best_learner<'a>(ready: &[&'a Peer], voters: &[&Peer]) -> Option<&'a Peer> {
    ready.iter().copied().min_by_key(|p| (votes_in(&p.zone, voters), p.lapses, p.node))
}

fn votes_in(zone: &str, voters: &[&Peer]) -> usize {
    voters.iter().filter(|p| !zone.is_empty() && p.zone == zone).count()
}

/// The dead voters; the one that has been dead the longest comes first.
fn dead_voters(peers: &[Peer], rules: Rules) -> Vec<&Peer> {
    let dead_for = |p: &Peer| match p.health {
        Health::Missing(for_ms) if for_ms >= rules.dead_after_ms => Some(for_ms),
        _ => None,
    };
    let mut dead: Vec<(u64, &Peer)> = voters(peers).filter_map(|p| Some((dead_for(p)?, p))).collect();
    dead.sort_by_key(|(for_ms, p)| (std::cmp::Reverse(*for_ms), p.node));
    dead.into_iter().map(|(_, p)| p).collect()
}

/// Whether a learner may get a vote.
fn is_ready(learner: &Peer, voters: usize) -> bool {
    is_stable(learner, voters) && learner.completeness.may_vote()
}

/// With so few voters that the loss of one may stop the cluster, a learner only has to have caught up with the log.
fn is_stable(learner: &Peer, voters: usize) -> bool {
    match learner.health {
        Health::Well(for_ms) => {
            voters < MIN_SAFE_VOTERS
                || for_ms >= MIN_STABLE_MS * u64::from(learner.lapses.min(MAX_STABLE_FACTOR))
        }
        Health::Missing(_) => false,
    }
}

fn voters(peers: &[Peer]) -> impl Iterator<Item = &Peer> {
    peers.iter().filter(|p| p.votes)
}

fn learners(peers: &[Peer]) -> impl Iterator<Item = &Peer> {
    peers.iter().filter(|p| !p.votes)
}

/// How many voters there will be once every learner that is about to get a vote has it. `joining` is the learner that
/// asks. It counts as caught up, even if the leader has not noticed that yet.
pub fn expected_voters(peers: &[Peer], joining: NodeId, target: usize) -> usize {
    let asker_votes = voters(peers).any(|p| p.node == joining);
    let will_be_a_copy = |p: &Peer| match p.completeness {
        Completeness::Unverified | Completeness::Complete | Completeness::Lost(_) => true,
        // Copying a large backlog takes long, and a voter that restarts meanwhile may be the only node that can serve.
        Completeness::Fetching(_) => !asker_votes,
        Completeness::Failing(_) | Completeness::Stranded(_) => false,
    };
    let mut voters = voters(peers).count();
    let is_coming = |p: &&Peer| match p.health {
        Health::Well(_) => is_stable(p, voters) && will_be_a_copy(p),
        Health::Missing(for_ms) => {
            (p.node == joining || for_ms < COMING_MS) && (voters < MIN_SAFE_VOTERS || p.lapses == 0)
        }
    };
    let mut coming = learners(peers).filter(is_coming).count();
    loop {
        match more_voters(voters, coming, target) {
            0 => return voters,
            more => (voters, coming) = (voters + more, coming - more),
        }
    }
}

/// How many of `nodes` vote once all of them have joined.
pub fn voters_among(nodes: usize, target: usize) -> usize {
    match nodes.min(target) {
        0 => 0,
        least => least - (least + 1) % 2,
    }
}

/// How many of the `ready` learners get a vote in one change.
fn more_voters(voters: usize, ready: usize, target: usize) -> usize {
    let more = if voters % 2 == 1 { 2 } else { 1 };
    if ready >= more && voters + more <= target { more } else { 0 }
}

/// Why a voter cannot be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemovalError {
    #[error("the last voter cannot leave the cluster")]
    LastVoter,
    #[error(
        "only {living} of the {staying} remaining voters are reachable, and a quorum requires {quorum}; \
         bring the others back first"
    )]
    NoQuorum { staying: usize, living: usize, quorum: usize },
}

/// Checks whether a node can be removed. Returns the learner that takes over its vote, if it has one and a learner has
/// caught up.
///
/// # Errors
/// See [`RemovalError`].
pub fn check_removal(status: &Status, peers: &[Peer], node: NodeId) -> Result<Option<NodeId>, RemovalError> {
    if !status.is_voter(node) {
        return Ok(None);
    }
    let ready: Vec<&Peer> =
        learners(peers).filter(|p| p.health.is_well() && p.completeness.may_vote()).collect();
    let others: Vec<&Peer> = voters(peers).filter(|p| p.node != node).collect();
    let replacement = best_learner(&ready, &others).map(|p| p.node);
    let staying: Vec<NodeId> =
        status.voters.iter().map(|m| m.node).filter(|n| *n != node).chain(replacement).collect();
    if staying.is_empty() {
        return Err(RemovalError::LastVoter);
    }
    let living = staying
        .iter()
        .filter(|n| **n == status.node || status.followers.iter().any(|f| f.node == **n && is_alive(f)))
        .count();
    let quorum = staying.len() / 2 + 1;
    if living < quorum {
        return Err(RemovalError::NoQuorum { staying: staying.len(), living, quorum });
    }
    Ok(replacement)
}

/// The voter that can best take over from this leader.
pub fn successor(status: &Status) -> Option<NodeId> {
    status
        .followers
        .iter()
        .filter(|f| status.is_voter(f.node) && is_alive(f))
        .min_by_key(|f| (f.lag, f.node))
        .map(|f| f.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: Rules = Rules { voters: 3, dead_after_ms: 10_000 };

    /// Node 1 leads. Each word is a member: `v` for a voter or `l` for a learner, its number, and the letter of its
    /// zone, if it has one. Then `-`: missing for 10 s; `.`: missing since now; `~`: went missing once, and has been
    /// well again for 5 s; `?`: is fetching stored messages.
    fn peers(text: &str) -> Vec<Peer> {
        text.split_whitespace().map(peer).collect()
    }

    fn peer(word: &str) -> Peer {
        let node = word[1..2].parse().expect("a digit");
        let has = |c: char| word[2..].contains(c);
        let health = match (has('-'), has('.'), has('~')) {
            (true, _, _) => Health::Missing(10_000),
            (_, true, _) => Health::Missing(0),
            (_, _, true) => Health::Well(5_000),
            _ => Health::Well(60_000),
        };
        Peer {
            node,
            votes: word.starts_with('v'),
            leads: node == 1,
            completeness: if has('?') { Completeness::Fetching(1) } else { Completeness::Complete },
            zone: word[2..].matches(char::is_alphabetic).collect(),
            health,
            lapses: has('~').into(),
        }
    }

    fn reconfiguration(add: &[NodeId], remove: &[NodeId]) -> Option<Reconfiguration> {
        (add.len() + remove.len() > 0).then(|| Reconfiguration { add: add.to_vec(), remove: remove.to_vec() })
    }

    #[track_caller]
    fn check(cases: &[(&str, usize, &[NodeId], &[NodeId])]) {
        for (text, voters, add, remove) in cases {
            let rules = Rules { voters: *voters, ..RULES };
            assert_eq!(
                next_change(&peers(text), rules),
                reconfiguration(add, remove),
                "{text}, {voters} are to vote"
            );
        }
    }

    #[test]
    fn the_number_of_voters_becomes_odd_and_stays_within_the_target() {
        check(&[
            ("v1", 3, &[], &[]),
            ("v1 l2", 3, &[], &[]),
            ("v1 l2 l3", 3, &[2, 3], &[]),
            ("v1 l2 l3 l4", 3, &[2, 3], &[]),
            ("v1 l2- l3 l4", 3, &[3, 4], &[]),
            ("v1 l2 l3-", 3, &[], &[]),
            ("v1 l2 l3.", 3, &[], &[]),
            ("v1 v2 l3 l4", 3, &[3], &[]),
            ("v1 v2 v3 l4 l5", 3, &[], &[]),
            ("v1 v2 v3 l4 l5", 5, &[4, 5], &[]),
            ("v1 v2 v3 l4", 5, &[], &[]),
            ("v1 v2 v3 v4 l5", 5, &[5], &[]),
        ]);
    }

    #[test]
    fn a_learner_takes_over_from_a_dead_voter() {
        check(&[
            ("v1 v2 v3- l4 l5", 3, &[4], &[3]),
            ("v1 v2 v3. l4 l5", 3, &[], &[]),
            ("v1 v2 v3- l4- l5", 3, &[5], &[3]),
            ("v1 v2 v3- l4-", 3, &[], &[]),
            ("v1 v2 v3-", 3, &[], &[]),
            // The old voter returns and stays a learner.
            ("v1 v2 l3~ v4 l5", 3, &[], &[]),
            ("v1 v2 v3- v4 v5 l6", 5, &[6], &[3]),
        ]);
    }

    #[test]
    fn of_five_voters_three_stay_when_two_are_dead() {
        check(&[
            ("v1 v2 v3 v4 v5-", 5, &[], &[]),
            ("v1 v2 v3 v4- v5-", 5, &[], &[4, 5]),
            ("v1 v2 v3 v4-", 5, &[], &[4]),
            ("v1 v2 v3 l4- l5-", 5, &[], &[]),
            ("v1 v2 v3 l4 l5", 5, &[4, 5], &[]),
        ]);
    }

    #[test]
    fn a_learner_that_went_missing_must_be_well_for_a_while() {
        check(&[
            ("v1 v2 v3- l4~ l5", 3, &[5], &[3]),
            ("v1 v2 v3- l4~", 3, &[], &[]),
            ("v1 v2 v3 l4~ l5", 5, &[], &[]),
            // But not where the loss of one node may stop the cluster.
            ("v1 l2~ l3", 3, &[3, 2], &[]),
            ("v1 v2 l3~", 3, &[3], &[]),
        ]);
        let flapping = |lapses, for_ms| Peer { lapses, health: Health::Well(for_ms), ..peer("l4") };
        let with = |learner: Peer| peers("v1 v2 v3-").into_iter().chain([learner]).collect::<Vec<_>>();
        for (lapses, ms) in [(1, 10_000), (5, 50_000), (30, 300_000), (1_000, 300_000)] {
            assert_eq!(next_change(&with(flapping(lapses, ms - 1)), RULES), None);
            assert_eq!(next_change(&with(flapping(lapses, ms)), RULES), reconfiguration(&[4], &[3]));
        }
    }

    #[test]
    fn votes_spread_over_zones() {
        check(&[
            ("v1a l2a l3b l4c", 3, &[3, 4], &[]),
            ("v1a l2a l3a", 3, &[2, 3], &[]),
            ("v1a v2b v3c- l4a l5b l6c", 3, &[6], &[3]),
            // A zone is lost, and returns.
            ("v1a v2b v3c- l4a l5b l6c-", 3, &[4], &[3]),
            ("v1a v2b l3c v4a l5b l6c", 3, &[3], &[4]),
            ("v1a v2b v3c l4a l5b l6c", 3, &[], &[]),
            ("v1a v2a v3b l4b", 3, &[], &[]),
            ("v1a v2b v3b l4c", 3, &[4], &[3]),
            ("v1a v2a v3b l4c~", 3, &[], &[]),
            ("v1a v2a v3b. l4c", 3, &[], &[]),
            // A node without a zone might be anywhere.
            ("v1a v2a v3 l4c", 3, &[], &[]),
            ("v1a v2a v3b l4", 3, &[], &[]),
        ]);
    }

    /// How many more nodes may be lost before the quorum is; `None`: it is lost already.
    fn survives(peers: &[Peer]) -> Option<usize> {
        let living = voters(peers).filter(|p| p.health.is_well()).count();
        living.checked_sub(voters(peers).count() / 2 + 1)
    }

    #[test]
    fn no_change_lowers_how_many_losses_are_survived_and_changes_end() {
        const KINDS: [&str; 4] = ["v", "v-", "l", "l-"];
        for others in 0..KINDS.len().pow(6) {
            let mut peers = vec![peer("v1a")];
            for i in 0..6_usize {
                let kind = KINDS[others / KINDS.len().pow(i as u32) % KINDS.len()];
                let (role, health) = kind.split_at(1);
                peers.push(peer(&format!("{role}{}{}{health}", i + 2, ["a", "b", "c"][i % 3])));
            }
            for voters in [3, 5] {
                let (mut peers, mut changes) = (peers.clone(), 0);
                while let Some(before) = survives(&peers)
                    && let Some(Reconfiguration { add, remove }) =
                        next_change(&peers, Rules { voters, ..RULES })
                {
                    for p in &mut peers {
                        p.votes = add.contains(&p.node) || (p.votes && !remove.contains(&p.node));
                    }
                    assert!(survives(&peers) >= Some(before), "{peers:?}");
                    changes += 1;
                    assert!(changes < 10, "the changes do not end: {peers:?}");
                }
            }
        }
    }

    #[test]
    fn no_change_relies_on_a_node_that_lacks_stored_messages() {
        for text in [
            "v1 l2? l3?",
            "v1 l2 l3?",
            "v1 v2 l3?",
            "v1 v2 v3- l4?",
            "v1a v2a v3b l4c?",
            "v1 v2? v3? v4- v5-",
        ] {
            assert!(next_change(&peers(&text.replace('?', "")), RULES).is_some(), "{text}");
            assert_eq!(next_change(&peers(text), RULES), None, "{text}");
        }
        let lost = |word| Peer { completeness: Completeness::Lost(1), ..peer(word) };
        assert!(next_change(&["v1", "l2", "l3"].map(lost), RULES).is_some(), "no member has more");
    }

    #[test]
    fn only_learners_wait_for_the_vote_of_one_that_fetches_stored_messages() {
        let restored = peers("v1 l2 l3?");
        assert_eq!([1, 2, 3].map(|asker| expected_voters(&restored, asker, 3)), [1, 3, 3]);
    }

    #[test]
    fn a_joining_node_waits_for_learners_that_are_about_to_get_a_vote() {
        for (text, joining, target, expected) in [
            ("v1", 1, 3, 1),
            ("v1 l2.", 2, 3, 1),
            ("v1 l2 l3.", 3, 3, 3),
            ("v1 l2. l3.", 3, 3, 3),
            ("v1 l2- l3.", 3, 3, 1),
            ("v1 v2 l3.", 3, 3, 3),
            ("v1 v2 l3~", 3, 3, 3),
            ("v1 v2 v3- l4", 4, 3, 3),
            ("v1 v2 v3 l4.", 4, 5, 3),
            ("v1 v2 v3 l4 l5.", 5, 5, 5),
            // 5 still receives a large state, and 4 must not wait for that.
            ("v1 v2 v3 l4 l5-", 4, 5, 3),
            ("v1 v2 v3 l4 l5-", 5, 5, 5),
            // It gets its vote later.
            ("v1 v2 v3 l4 l5~", 5, 5, 3),
            ("v1 l2 l3 l4 l5", 5, 5, 5),
            ("v1 v2 v3 v4", 4, 5, 4),
        ] {
            assert_eq!(expected_voters(&peers(text), joining, target), expected, "{text}, {joining} asks");
        }
    }

    #[test]
    fn an_odd_number_of_nodes_votes() {
        let among = |target| (0..8).map(|nodes| voters_among(nodes, target)).collect::<Vec<_>>();
        assert_eq!(among(3), [0, 1, 1, 3, 3, 3, 3, 3]);
        assert_eq!(among(5), [0, 1, 1, 3, 3, 5, 5, 5]);
    }

    #[test]
    fn removal_keeps_a_quorum() {
        let check = |text, voters: &[NodeId], learners: &[NodeId], followers: &[(NodeId, u64, u64)], node| {
            check_removal(&Status::led_by_1(voters, learners, followers), &peers(text), node)
                .map_err(|e| e.to_string())
        };
        let all = [(2, 0, 1), (3, 0, 1)];
        let without_3 = [(2, 0, 1), (3, 0, 9000)];
        assert_eq!(check("v1 v2 v3", &[1, 2, 3], &[], &all, 3), Ok(None));
        assert_eq!(check("v1 v2 v3-", &[1, 2, 3], &[], &without_3, 3), Ok(None));
        assert!(check("v1 v2 v3-", &[1, 2, 3], &[], &without_3, 2).is_err());
        assert!(check("v1", &[1], &[], &[], 1).is_err());
        assert_eq!(check("v1 l2-", &[1], &[2], &[(2, 0, 9000)], 2), Ok(None), "a learner");
        // A learner takes over the vote, preferably in a zone without one.
        let followers = [(2, 0, 1), (3, 0, 9000), (4, 3, 1), (5, 3, 1)];
        let replacement = |text| check(text, &[1, 2, 3], &[4, 5], &followers, 3);
        assert_eq!(replacement("v1 v2 v3- l4 l5"), Ok(Some(4)));
        assert_eq!(replacement("v1a v2b v3c- l4b l5c"), Ok(Some(5)));
        assert_eq!(replacement("v1 v2 v3- l4- l5-"), Ok(None));
    }

    #[test]
    fn the_most_advanced_living_voter_succeeds() {
        let followers = [(2, 5, 1), (3, 0, 9000), (4, 0, 1), (5, 1, 1)];
        assert_eq!(successor(&Status::led_by_1(&[1, 2, 3, 5], &[4], &followers)), Some(5));
        assert_eq!(successor(&Status::led_by_1(&[1], &[4], &followers)), None);
    }
}
