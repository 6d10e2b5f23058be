//! Nodes that cannot reach each other say so, and find each other at new addresses.

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster};
use cluster_tests::wait::eventually;

/// Waits for a line with all `words` in the log of node `i`, after its first `skipped` bytes.
#[track_caller]
fn logs(cluster: &mut Cluster, i: usize, skipped: usize, words: &[&str]) {
    eventually(&format!("n{i} logs {words:?}"), AGREE_TIMEOUT, || {
        let log = cluster.node(i).log();
        log[skipped..].lines().any(|line| words.iter().all(|word| line.contains(word))).then_some(())
    });
}

#[test]
fn leader_and_follower_log_an_unreachable_peer_and_its_return() {
    let mut cluster = Cluster::start(3);
    let gone = cluster.follower(&[]);
    let (name, address) = (format!("node n{gone} "), format!("at {}", cluster.node(gone).peer()));
    let others: Vec<usize> = (1..=3).filter(|i| *i != gone).collect();
    let logged = |cluster: &mut Cluster| others.iter().map(|&i| (i, cluster.node(i).log().len())).collect();

    let before: Vec<(usize, usize)> = logged(&mut cluster);
    cluster.kill9(gone);
    for (i, skipped) in before {
        logs(&mut cluster, i, skipped, &["WARN", "cannot reach", &name, &address]);
    }
    let before: Vec<(usize, usize)> = logged(&mut cluster);
    cluster.restart(gone);
    for (i, skipped) in before {
        logs(&mut cluster, i, skipped, &[&name, &address, "is reachable again"]);
    }
}
