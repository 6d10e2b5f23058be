//! A flow leaves a node that cannot reach its target.

use std::collections::BTreeMap;

use cluster_tests::cluster::Cluster;
use cluster_tests::fresh;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::servers::Hook;
use cluster_tests::wait::eventually;

use crate::flows::{ARRIVES, Secrets, flow};

/// Enough for some to start on a node without the secret.
const FLOWS: usize = 8;
const ROWS: usize = 5;

#[test]
fn flows_move_to_the_only_node_that_has_their_secret() {
    let hook = Hook::start();
    let secrets = Secrets::new();
    let mut cluster = Cluster::start_with(3, &secrets.config());
    let able = cluster.follower(&[]);
    cluster.node(able).stop();
    cluster.node(able).set_variable("ROOKERY_SECRET_HOOK", "a-token");
    cluster.restart(able);

    let topic = fresh("orders");
    let sql = format!("SELECT payload FROM \"{topic}\"");
    for number in 0..FLOWS {
        let name = format!("f{number}");
        let options = ["--with", "header.Authorization=${secret.hook}", "--with", "body=${payload}"];
        let add = ["add", &name, &sql, "--to", &hook.url(&name), "--guarantee", "cluster"];
        flow(cluster.api(able), &[&add[..], &options[..]].concat());
    }
    let mut client = Client::connect(cluster.mqtt(able), &Options::v5(&fresh("shop"))).expect("connects");
    let expected: Vec<String> = (0..ROWS).map(|row| row.to_string()).collect();
    for payload in &expected {
        assert_eq!(client.publish(&topic, payload.clone(), 1).expect("acknowledged"), 0);
    }

    eventually("all flows deliver", ARRIVES, || (hook.requests().len() >= FLOWS * ROWS).then_some(()));
    let mut by_flow = BTreeMap::<String, Vec<String>>::new();
    for request in hook.requests() {
        by_flow.entry(request.path).or_default().push(request.body);
    }
    assert!(by_flow.values().all(|rows| *rows == expected), "{by_flow:?}");
}
