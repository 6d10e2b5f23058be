//! Decides what a node outside a cluster does next, from the answers of the seeds. Pure: no I/O.

use cluster::peer::{Found, JoinToken, Member, SeekError};
use state::NodeId;

/// The answer of one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// It is not in a cluster either.
    Alone,
    /// It is in a cluster, which this node can join with the token.
    Cluster(JoinToken),
    /// The seed may be in a cluster, or is misconfigured. The reason continues a sentence that begins with its address.
    Unclear(String),
    /// No node with the join secret has answered. The reason has the same form.
    Unreachable(String),
}

impl Answer {
    /// The result of asking `seed`, for the node `me`. If `seed` is `me`, it counts as alone, unless another node
    /// answers there: two nodes may have been given the same address.
    pub(super) fn of(seed: &str, outcome: Result<(NodeId, Found), SeekError>, me: &Member) -> Self {
        let is_own = seed == me.peer_addr;
        match outcome {
            Ok((node, _)) if is_own && node != me.node => {
                Self::Unclear("is this node's address, but another node responds there".to_owned())
            }
            // In some networks, a node cannot reach itself by the address that others use.
            _ if is_own => Self::Alone,
            Ok((node, _)) if node == me.node => Self::Unclear(format!(
                "is this node, which advertises {}: cluster.advertise must match its entry in cluster.seeds",
                me.peer_addr
            )),
            Ok((_, Found::Alone)) => Self::Alone,
            Ok((_, Found::Cluster(token))) => Self::Cluster(token),
            Ok((_, Found::Refused(why))) => Self::Unclear(why),
            Err(error) => Self::Unreachable(error.to_string()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Join(JoinToken),
    Found,
    /// What it waits for, for people.
    Wait(String),
}

/// The next step of a node that has asked all `seeds`, itself included. `seeds` has their answers in the order of the
/// configuration. The first seed founds a cluster once at least `expected` seeds are alone.
///
/// This cannot create two clusters. Only the first seed founds one, and only if all seeds say that they are alone,
/// which none says that is in a cluster or may be joining one.
pub(super) fn next(seeds: &[(String, Answer)], is_first: bool, expected: usize) -> Step {
    let joinable = seeds.iter().find_map(|(_, answer)| match answer {
        Answer::Cluster(token) => Some(token.clone()),
        _ => None,
    });
    if let Some(token) = joinable {
        return Step::Join(token);
    }
    let unclear: Vec<String> = seeds
        .iter()
        .filter_map(|(seed, answer)| match answer {
            Answer::Unclear(why) | Answer::Unreachable(why) => Some(format!("{seed} {why}")),
            _ => None,
        })
        .collect();
    if !unclear.is_empty() {
        return Step::Wait(format!(
            "waiting for {} of {} seeds: {}",
            unclear.len(),
            seeds.len(),
            unclear.join("; ")
        ));
    }
    if seeds.len() < expected {
        return Step::Wait(format!("waiting for {expected} seeds, but found only {}", seeds.len()));
    }
    match seeds.first() {
        Some(_) if is_first => Step::Found,
        Some((first, _)) => {
            Step::Wait(format!("waiting for the first seed, {first}, to initialize the cluster"))
        }
        None => Step::Wait("no seeds found".to_owned()),
    }
}

/// What the answers of the seeds mean for a standby. A standby never founds a cluster by itself, so a majority suffices
/// where [`next`] needs all: a seed that returns can only join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SeedSurvey {
    seeds: usize,
    /// The address of each seed that has not answered, and the reason.
    pub unreachable: Vec<(String, String)>,
    /// A seed has answered that it is not alone.
    pub objection: Option<String>,
}

impl SeedSurvey {
    pub(super) fn new(answers: &[(String, Answer)]) -> Self {
        let mut survey = Self { seeds: answers.len(), unreachable: Vec::new(), objection: None };
        for (seed, answer) in answers {
            match answer {
                Answer::Alone => {}
                Answer::Cluster(_) => survey.objection = Some(format!("{seed} is in a cluster already")),
                Answer::Unclear(why) => survey.objection = Some(format!("{seed} {why}")),
                Answer::Unreachable(why) => survey.unreachable.push((seed.clone(), why.clone())),
            }
        }
        survey
    }

    pub fn has_quorum(&self) -> bool {
        self.seeds - self.unreachable.len() > self.seeds / 2
    }

    pub fn describe_unreachable(&self) -> String {
        let reasons: Vec<_> = self.unreachable.iter().map(|(seed, why)| format!("{seed} {why}")).collect();
        reasons.join("; ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::peer::testing::identity;

    fn token() -> JoinToken {
        JoinToken::issue(&identity(1, "a:1"), 1, vec!["a:1".to_owned()]).expect("randomness")
    }

    fn answered(answers: [Answer; 3]) -> Vec<(String, Answer)> {
        ["a:1", "b:1", "c:1"].map(str::to_owned).into_iter().zip(answers).collect()
    }

    fn unclear() -> Answer {
        Answer::Unreachable("does not resolve".to_owned())
    }

    #[test]
    fn only_the_first_founds_and_only_when_all_are_alone() {
        use Answer::Alone;
        let all = answered([Alone, Alone, Alone]);
        assert_eq!(next(&all, true, 3), Step::Found);
        assert_eq!(
            next(&all, false, 3),
            Step::Wait("waiting for the first seed, a:1, to initialize the cluster".to_owned())
        );
        let text = "waiting for 1 of 3 seeds: c:1 does not resolve";
        for is_first in [true, false] {
            assert_eq!(next(&answered([Alone, Alone, unclear()]), is_first, 3), Step::Wait(text.to_owned()));
        }
        let two = answered([Alone, unclear(), unclear()]);
        let text = "waiting for 2 of 3 seeds: b:1 does not resolve; c:1 does not resolve";
        assert_eq!(next(&two, true, 3), Step::Wait(text.to_owned()));
        assert!(matches!(next(&all[..2], true, 3), Step::Wait(_)));
        assert!(matches!(next(&[], true, 0), Step::Wait(_)));
    }

    #[test]
    fn a_standby_needs_a_majority_of_the_seeds_and_no_objection() {
        let survey = |second, third| {
            let survey = SeedSurvey::new(&answered([Answer::Alone, second, third]));
            (survey.has_quorum(), survey.objection.is_some())
        };
        assert_eq!(survey(Answer::Alone, unclear()), (true, false));
        assert_eq!(survey(unclear(), unclear()), (false, false));
        assert_eq!(survey(Answer::Alone, Answer::Cluster(token())), (true, true));
        assert_eq!(survey(Answer::Unclear("is joining a cluster".to_owned()), Answer::Alone), (true, true));
        assert!(!SeedSurvey::new(&answered([Answer::Alone, Answer::Alone, unclear()])[1..]).has_quorum());
    }

    /// Whichever seed asks, and whatever the others answer.
    #[test]
    fn a_node_joins_any_cluster_that_it_finds() {
        for others in [Answer::Alone, unclear(), Answer::Cluster(token())] {
            for at in 0..3 {
                let mut answers = [others.clone(), others.clone(), others.clone()];
                let token = token();
                answers[at] = Answer::Cluster(token.clone());
                if let Answer::Cluster(first) = &others
                    && at > 0
                {
                    assert_eq!(next(&answered(answers), true, 3), Step::Join(first.clone()));
                    continue;
                }
                for is_first in [true, false] {
                    assert_eq!(next(&answered(answers.clone()), is_first, 3), Step::Join(token.clone()));
                }
            }
        }
    }

    #[test]
    fn a_node_counts_itself_unless_another_is_at_its_address() {
        let me = Member { node: 1, name: "a".into(), peer_addr: "a:1".into() };
        let of = |seed: &str, outcome| Answer::of(seed, outcome, &me);
        assert_eq!(of("a:1", Ok((1, Found::Refused("busy".into())))), Answer::Alone);
        assert_eq!(of("a:1", Err(SeekError::Unresolved)), Answer::Alone);
        assert!(
            matches!(of("a:1", Ok((2, Found::Alone))), Answer::Unclear(why) if why.contains("another node"))
        );
        assert_eq!(of("b:1", Ok((2, Found::Alone))), Answer::Alone);
        assert_eq!(of("b:1", Err(SeekError::Unresolved)), unclear());
        assert!(
            matches!(of("b:1", Ok((1, Found::Alone))), Answer::Unclear(why) if why.contains("cluster.advertise"))
        );
    }
}
