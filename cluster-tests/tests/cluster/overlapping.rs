//! Overlapping subscriptions with subscription identifiers, across a backlog and a failover.

use cluster_tests::backlog::{TIMEOUT, connect, resume};
use cluster_tests::cluster::{Cluster, PATIENT};
use cluster_tests::mqtt::{Client, Options, Prop, Props, prop};

fn subscribe_twice(client: &mut Client) {
    for (id, filter) in [(1, "home/lamp"), (2, "home/#")] {
        let props = Props::default().with(prop::SUBSCRIPTION_ID, Prop::Varint(id));
        assert_eq!(client.subscribe_with(&[(filter, 2)], &props).expect("SUBACK"), [2]);
    }
}

#[test]
fn qos_2_stays_exactly_once_per_subscription_when_the_node_dies() {
    const MESSAGES: usize = 40;
    let mut cluster = Cluster::start_with(3, PATIENT);
    let session = Options::v5("node-red").persistent().prop(prop::RECEIVE_MAXIMUM, Prop::U16(5));
    let mut client = connect(cluster.mqtt(3), &session);
    subscribe_twice(&mut client);
    let mut lamp = connect(cluster.mqtt(1), &Options::v5("lamp"));
    let mut publish = |numbers: std::ops::Range<usize>| {
        numbers.for_each(|n| assert_eq!(lamp.publish("home/lamp", n.to_string(), 2).expect("published"), 0));
    };
    publish(0..MESSAGES / 2);
    // An odd number, so that the node dies between the two copies of a message.
    let mut got: Vec<_> = (0..7).map(|_| client.recv(TIMEOUT).expect("a message")).collect();
    cluster.kill9(3);
    cluster.wait_up(3, false);
    let received = client.crash();
    publish(MESSAGES / 2..MESSAGES);

    let mut client = resume(cluster.mqtt(2), &session);
    client.received = received;
    got.extend((7..2 * MESSAGES).map(|_| client.recv(TIMEOUT).expect("a message")));
    assert!(client.quiet().expect("connected"));
    let got: Vec<_> =
        got.iter().map(|copy| (copy.text(), copy.props.numbers(prop::SUBSCRIPTION_ID))).collect();
    let expected: Vec<_> = (0..MESSAGES).flat_map(|n| [1, 2].map(|id| (n.to_string(), vec![id]))).collect();
    assert_eq!(got, expected);
}

#[test]
fn a_subscription_keeps_the_setting_of_the_node_that_made_it() {
    let mut cluster =
        Cluster::start_with(1, &format!("{PATIENT}\n[mqtt]\noverlapping_subscriptions = \"merged\"\n"));
    let copies = |cluster: &Cluster, client: &mut Client| {
        connect(cluster.mqtt(1), &Options::v5("lamp")).publish("home/lamp", "on", 1).expect("published");
        client.publish("home/end", "", 1).expect("published");
        let all = std::iter::repeat_with(|| client.recv(TIMEOUT).expect("a message"));
        let copies = all.take_while(|copy| copy.topic == "home/lamp");
        copies.map(|copy| copy.props.numbers(prop::SUBSCRIPTION_ID)).collect::<Vec<_>>()
    };
    let stored = Options::v5("stored").persistent();
    for options in [&Options::v5("clean"), &stored] {
        let mut client = connect(cluster.mqtt(1), options);
        subscribe_twice(&mut client);
        assert_eq!(copies(&cluster, &mut client), [[1, 2]]);
        client.disconnect().expect("disconnects");
    }

    cluster.stop_all();
    cluster.node(1).set_variable("ROOKERY__MQTT__OVERLAPPING_SUBSCRIPTIONS", "per_identifier");
    cluster.start_all();
    let mut client = resume(cluster.mqtt(1), &stored);
    assert_eq!(copies(&cluster, &mut client), [[1, 2]]);
    subscribe_twice(&mut client);
    assert_eq!(copies(&cluster, &mut client), [[1], [2]]);
}
