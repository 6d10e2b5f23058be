//! Who is a member, and who of them votes.

use super::*;
use crate::raft::membership::Removal;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learners_take_over_the_votes_of_the_dead_one_after_the_other() {
    let mut nodes = five([""; 5]).await;
    // The joint configuration still needs the first node.
    until("three vote", || voters(&nodes[0]).len() == 3 && !nodes[0].node.status().changing).await;
    for _ in 0..2 {
        let lead = leader(&nodes).expect("somebody leads");
        nodes[lead].kill();
        until("three that live vote", || {
            leader(&nodes).is_some_and(|now| {
                let votes = voters(&nodes[now]);
                let lives = |id: &NodeId| nodes[*id as usize - 1].runtime.is_some();
                !nodes[now].node.status().changing && votes.len() == 3 && votes.iter().all(lives)
            })
        })
        .await;
    }
    let lead = leader(&nodes).expect("somebody leads");
    assert_eq!(nodes[lead].node.status().members().count(), 5, "the dead are still members");
    nodes[lead].tick(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn votes_move_to_where_there_are_none() {
    let nodes = five(["a", "a", "a", "b", "c"]).await;
    until("one votes in each zone", || {
        let votes = voters(&nodes[0]);
        !nodes[0].node.status().changing && votes.len() == 3 && votes.ends_with(&[4, 5])
    })
    .await;
}

/// As if a leader died while it moved a vote from one node to another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_half_done_membership_change_is_completed() {
    let nodes = five([""; 5]).await;
    until("three vote", || voters(&nodes[0]).len() == 3 && !nodes[0].node.status().changing).await;
    let before = voters(&nodes[0]);
    let other = (2..=5).find(|id| !before.contains(id)).expect("a learner");
    let after = [before[0], before[1], other];
    {
        let lead = &nodes[0].node;
        let _nobody_else = lead.membership().lock().await;
        let members = lead.raft().metrics().borrow_watched().membership_config.membership().clone();
        let members: BTreeMap<_, _> = members.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let sets = [&before[..], &after[..]].map(|ids| ids.iter().copied().collect()).to_vec();
        let joint = codec::Membership::new(sets, members).expect("a membership");
        lead.raft().append_membership(joint, EntryPayload::Blank, []).await.expect("committed");
        assert!(lead.status().half_changed);
    }
    until("the change is made", || {
        nodes.iter().all(|node| voters(node) == after && !node.node.status().changing)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_is_told_so() {
    let nodes = three().await;
    nodes[1].node.change(Change::Remove(3)).await.expect("removed");
    until("two members", || nodes[0].node.status().members().count() == 2).await;
    nodes[0].node.change(Change::Remove(3)).await.expect("removed before");
    let mut told = nodes[2].node.channels().removed();
    let told = tokio::time::timeout(PATIENCE, told.wait_for(Option::is_some));
    let why = told.await.expect("in time").expect("open").clone().unwrap_or_default();
    assert!(why.contains("was removed from this cluster"), "{why}");
    nodes[0].tick(1).await;
    nodes[1].tick(2).await;
    assert!(!nodes[0].node.membership().is_removed(2));
    assert!(nodes[0].node.membership().is_removed(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_that_would_lose_the_quorum_is_refused() {
    let mut nodes = three().await;
    nodes[2].kill();
    until("the silence is noticed", || {
        let followers = nodes[0].node.status().followers;
        followers.iter().any(|f| f.node == 3 && f.answered_ms_ago.is_some_and(|ms| ms > 1100))
    })
    .await;
    let refused = nodes[0].node.membership().remove(2, Removal::KeepingCopies).await;
    assert!(
        matches!(&refused, Err(ChangeError::Refused(why)) if why.contains("only 1 of the 2")),
        "{refused:?}"
    );
    nodes[0].node.membership().remove(3, Removal::KeepingCopies).await.expect("the dead one can go");
    nodes[1].tick(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_join_with_a_token_and_become_voters() {
    let first = TestNode::start(1, NodeConfig::default()).await;
    first.node.initialize(first.member.clone()).await.expect("alone");
    first.up().await;
    let in_an_hour = util::env::wall_ms() / 1000 + 3600;
    let me = first.node.channels().identity();
    let token = |expires_s, seeds: &[&str]| {
        JoinToken::issue(me, expires_s, seeds.iter().map(|&s| s.to_owned()).collect()).expect("randomness")
    };
    let runtime = tokio::runtime::Handle::current();
    let seed = first.member.peer_addr.as_str();

    let second = TestNode::start(2, NodeConfig::default()).await;
    let good: JoinToken = token(in_an_hour, &["127.0.0.1:1", seed]).to_string().parse().expect("a token");
    let joined = peer::join(&good, &second.member, None, &runtime).await.expect("joined");
    assert_eq!((joined.cluster, joined.grant.authority), (me.cluster, authority()));
    assert_eq!(joined.members.iter().map(|m| m.node).collect::<Vec<_>>(), [1, 2]);
    second.up().await;

    // Through a member that does not lead, twice.
    let third = TestNode::start(3, NodeConfig::default()).await;
    let via_second = token(in_an_hour, &[second.member.peer_addr.as_str()]);
    peer::join(&via_second, &third.member, None, &runtime).await.expect("joined");
    peer::join(&via_second, &third.member, None, &runtime).await.expect("joined before");
    third.up().await;
    until("three voters", || first.node.status().voters.len() == 3).await;
    third.tick(1).await;

    let late = Member { node: 4, name: "late".into(), peer_addr: "127.0.0.1:2".into() };
    let refused = peer::join(&token(1, &[seed]), &late, None, &runtime).await.expect_err("refused");
    assert_eq!(refused, JoinError::Expired);
    let mut prolonged = token(1, &[seed]);
    prolonged.expires_s = in_an_hour;
    let refused = peer::join(&prolonged, &late, None, &runtime).await.expect_err("refused");
    assert!(matches!(&refused, JoinError::Refused(why) if why.contains("token is invalid")), "{refused}");
    // A token made by somebody else names another CA. With the right CA, its key is still wrong.
    let strangers = identity_by(Authority::generate(CLUSTER).expect("randomness"), 8, "x:1");
    let mut forged = JoinToken::issue(&strangers, in_an_hour, vec![seed.to_owned()]).expect("randomness");
    let refused = peer::join(&forged, &late, None, &runtime).await.expect_err("refused");
    assert!(matches!(&refused, JoinError::NotAMember(who) if who == seed), "{refused}");
    forged.ca = token(1, &[]).ca;
    let refused = peer::join(&forged, &late, None, &runtime).await.expect_err("refused");
    assert!(matches!(&refused, JoinError::Refused(why) if why.contains("token is invalid")), "{refused}");
    let mut foreign = forged.clone();
    foreign.cluster = ClusterId([1; 16]);
    let refused = peer::join(&foreign, &late, None, &runtime).await.expect_err("refused");
    assert!(matches!(&refused, JoinError::NotAMember(who) if who == seed), "{refused}");
    let nowhere = token(in_an_hour, &["127.0.0.1:1"]);
    let refused = peer::join(&nowhere, &late, None, &runtime).await.expect_err("refused");
    assert!(matches!(refused, JoinError::Unreachable(_)), "{refused}");
    assert!(!first.node.status().is_member(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_allows_a_removal_before_its_first_acknowledgements() {
    let nodes = three().await;
    for round in 0..6 {
        let old = &nodes[round % 3].node;
        let new = &nodes[(round + 1) % 3].node;
        let mut leader = new.leader_changes();
        let check = async {
            leader.wait_for(|leader| *leader == Some(new.id())).await.expect("elected");
            while !new.status().is_leader() {
                tokio::task::yield_now().await;
            }
            new.membership().check_removal(old.id()).await
        };
        let (transferred, checked) =
            tokio::join!(old.leadership().transfer(Some(new.id())), tokio::time::timeout(PATIENCE, check));
        assert_eq!(transferred, Ok(new.id()));
        assert_eq!(checked.expect("in time"), Ok(()), "round {round}");
    }
}
