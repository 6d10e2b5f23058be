//! Nodes authenticate each other with certificates of the cluster's CA. An operator can rotate that CA.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use cluster_tests::cluster::{AGREE_TIMEOUT, Cluster, CommandOutput, cli};
use cluster_tests::fresh;
use cluster_tests::http::document;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::traffic::{Collector, Traffic};
use cluster_tests::wait::eventually;
use serde_json::Value;

use crate::peer_callers::{Stolen, call_without_certificate, keys_file};

const DRAIN: Duration = Duration::from_secs(60);
const SOON: Duration = Duration::from_secs(20);
/// Without renewal, a lease expires after this time. Acknowledgements must not pause for so long.
const LEASE: Duration = Duration::from_millis(1400);
/// Exit code of a command that would lock out a member.
const UNSAFE: Option<i32> = Some(5);

/// The fingerprint of the CA that the node at `api` uses.
fn ca(api: SocketAddr) -> String {
    document(api, "/api/v1/cluster")["ca"].as_str().expect("a fingerprint").to_owned()
}

/// The CA state and fingerprint of each member, as the node at `api` knows them.
fn states(api: SocketAddr) -> Vec<(String, String)> {
    let answer = document(api, "/api/v1/cluster/ca");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let members = answer["members"].as_array().expect("members").iter();
    members.map(|m| (text(&m["state"]), text(&m["fingerprint"]))).collect()
}

#[track_caller]
fn done(said: &CommandOutput) {
    assert_eq!(said.code, Some(0), "{said:?}");
}

/// Asserts that all nodes use the same CA and trust no other; returns its fingerprint.
#[track_caller]
fn settled(cluster: &Cluster) -> String {
    let one = ca(cluster.api(1));
    for i in 1..=cluster.len() {
        for (state, fingerprint) in states(cluster.api(i)) {
            assert_eq!((state.as_str(), &fingerprint), ("settled", &one), "as n{i} sees it");
        }
    }
    one
}

#[test]
fn the_peer_port_requires_a_certificate() {
    let mut cluster = Cluster::start(3);
    for i in 1..=3 {
        let peer = cluster.node(i).ports.peer;
        let refused = call_without_certificate(peer).expect_err("refused");
        assert!(refused.message().contains("no cluster certificate"), "{refused:?}");

        // Unencrypted HTTP/2 is refused too.
        let mut plain = TcpStream::connect(peer).expect("connects");
        plain.set_read_timeout(Some(SOON)).expect("set");
        plain.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").expect("sent");
        let mut answer = Vec::new();
        let _ = plain.read_to_end(&mut answer);
        assert!(answer.first().is_none_or(|kind| *kind == 21), "neither an alert nor a close: {answer:?}");
    }
    // The keys of a member are accepted, so the certificate makes the difference.
    let member = Stolen::from(&mut cluster, 2);
    for i in [1, 3] {
        assert!(member.is_accepted(cluster.node(i).ports.peer));
    }
    // The keys of a member of another cluster are refused.
    let mut other = Cluster::start(1);
    let stranger = Stolen::from(&mut other, 1);
    assert!(!stranger.is_accepted(cluster.node(1).ports.peer));
}

/// Starts a rotation, kills the leader once some member is in `state`, and completes the rotation later.
fn killed_in_the_middle(state: &str) {
    let mut cluster = Cluster::start(3);
    let addresses = cluster.mqtt_all();
    let prefix = fresh("load");
    let mut collector = Collector::subscribe(cluster.mqtt(1), &prefix);
    let traffic = Traffic::start(&prefix, &addresses, 4);
    traffic.wait_more(100);
    let before = settled(&cluster);
    let leader = cluster.leader();
    let asked = cluster.follower(&[]);
    let api = cluster.api(asked);
    let rotating = std::thread::spawn(move || cli::rotate_ca(api, &[]));
    eventually("the middle of a rotation", SOON, || {
        states(api).iter().any(|(now, _)| now == state).then_some(())
    });
    cluster.kill9(leader);
    let left: Vec<String> = states(api).into_iter().map(|(state, _)| state).collect();
    let said = rotating.join().expect("no panic");
    // The next leader cannot complete the rotation without the dead node, unless it was complete already.
    assert!(matches!(said.code, Some(0 | 4 | 5 | 6)), "{said:?}");
    eprintln!("killed in the middle: the members were {left:?}; the command ended with {:?}", said.code);
    traffic.wait_more(100);
    cluster.restart(leader);
    cluster.wait_up(leader, true);
    done(&cli::rotate_ca(api, &[]));
    assert_ne!(settled(&cluster), before);
    traffic.wait_more(100);
    let acked = traffic.stop();
    collector.expect_all(&acked, &addresses, DRAIN);
}

#[test]
fn a_rotation_continues_if_the_leader_dies_in_the_first_round() {
    killed_in_the_middle("trusts_next");
}

#[test]
fn a_rotation_continues_if_the_leader_dies_in_the_second_round() {
    killed_in_the_middle("trusts_old");
}

#[test]
fn rotating_without_a_dead_member_needs_force_and_it_rejoins_by_token() {
    let mut cluster = Cluster::start(3);
    let before = settled(&cluster);
    let away = cluster.follower(&[]);
    let via = cluster.leader();
    let name = cluster.node(away).name.clone();
    cluster.kill9(away);
    let said = cli::rotate_ca(cluster.api(via), &[]);
    assert_eq!(said.code, UNSAFE, "{said:?}");
    assert!(said.stderr.contains(&name), "{said:?}");
    let (peer, old) = (cluster.node(via).ports.peer, keys_file(&cluster.node(away).data_dir()));
    assert_eq!(ca(cluster.api(via)), before, "nothing was changed");

    done(&cli::rotate_ca(cluster.api(via), &["--force"]));
    let after = ca(cluster.api(via));
    assert_ne!(after, before);
    // With the old keys, the returning node is refused and logs what to do.
    cluster.node(away).spawn();
    cluster.node(away).wait_live();
    eventually("it logs that it was left behind", SOON, || {
        cluster.node(away).log().contains("`rookery cluster join` on this node").then_some(())
    });
    assert!(!cluster.node(away).answers("/readyz"));
    let stale = std::fs::read(&old).expect("its keys");
    let token = cli::token(cluster.api(via));
    cli::join(cluster.api(away), peer, &token);
    assert_ne!(std::fs::read(&old).expect("its keys"), stale);
    cluster.node(away).wait_ready();
    cluster.wait_up(away, true);
    assert_eq!(settled(&cluster), after);

    // It is a full member: together with it, the cluster survives the loss of another node.
    let lost = cluster.follower(&[away]);
    cluster.kill9(lost);
    let topic = fresh("t");
    eventually("the other two acknowledge", AGREE_TIMEOUT, || {
        let mut client = Client::connect(cluster.mqtt(away), &Options::v5(&fresh("c"))).ok()?;
        client.subscribe(&[(&topic, 1)]).ok()?;
        (client.publish(&topic, "on", 1).ok()? == 0).then_some(())
    });
}

#[test]
fn a_token_from_before_a_rotation_is_refused() {
    let mut cluster = Cluster::start(1);
    let token = cli::token(cluster.api(1));
    done(&cli::rotate_ca(cluster.api(1), &[]));
    let newcomer = cluster.spawn_another();
    let peer = cluster.node(1).ports.peer;
    let said = cli::try_join(cluster.api(newcomer), peer, &token);
    assert_eq!(said.code, Some(7), "{said:?}");
    assert!(said.stderr.contains("not a member of the cluster that issued the token"), "{said:?}");
    cli::join(cluster.api(newcomer), peer, &cli::token(cluster.api(1)));
    assert_eq!(ca(cluster.api(newcomer)), settled(&cluster));
}

mod timing {
    use super::*;

    #[test]
    fn the_ca_is_rotated_under_load_and_stolen_keys_are_refused() {
        let mut cluster = Cluster::start(3);
        let before = settled(&cluster);
        let addresses = cluster.mqtt_all();
        let prefix = fresh("load");
        let mut collector = Collector::subscribe(cluster.mqtt(1), &prefix);
        let traffic = Traffic::start(&prefix, &addresses, 4);
        traffic.wait_more(200);

        let stolen = Stolen::from(&mut cluster, 3);
        assert!(stolen.is_accepted(cluster.node(1).ports.peer));
        // Also ask a node that is not the leader.
        let follower = cluster.follower(&[]);
        let leader = cluster.leader();
        for asked in [follower, leader] {
            done(&cli::rotate_ca(cluster.api(asked), &[]));
            traffic.wait_more(200);
            collector.collect(Duration::from_millis(200));
        }
        let silence = traffic.longest_silence();
        assert!(silence < LEASE, "nothing was acknowledged for {silence:?}");
        let after = settled(&cluster);
        assert_ne!(after, before);
        for i in 1..=3 {
            let peer = cluster.node(i).ports.peer;
            assert!(!stolen.is_accepted(peer), "n{i}");
        }
        // After a restart, the node uses the new CA from its disk.
        cluster.node(follower).stop();
        cluster.restart(follower);
        assert_eq!(ca(cluster.api(follower)), after);
        traffic.wait_more(200);
        let acked = traffic.stop();
        collector.expect_all(&acked, &addresses, DRAIN);

        // A new node can join with a new token.
        assert_eq!(cluster.add(1), 4);
    }
}
