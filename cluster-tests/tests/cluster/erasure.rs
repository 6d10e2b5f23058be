//! Erased messages reach no reader afterwards, and all others still do.

use std::net::SocketAddr;

use cluster_tests::backlog::{TIMEOUT, connect, resume};
use cluster_tests::cluster::{Cluster, PATIENT, rookery};
use cluster_tests::http;
use cluster_tests::mqtt::{AckKind, Client, Options, Prop, Version, prop};
use cluster_tests::wait::eventually;
use serde_json::json;

use crate::streams::{get, put, subscriber};

/// Publishes each number to `chat/NUMBER % 3`.
fn chat(at: SocketAddr, publisher: &str, numbers: impl IntoIterator<Item = u64>) {
    let mut client = connect(at, &Options::v5(publisher));
    for n in numbers {
        assert_eq!(client.publish(&format!("chat/{}", n % 3), format!("{n:02}"), 1).expect("PUBACK"), 0);
    }
}

fn offsets(api: SocketAddr, query: &str) -> Vec<u64> {
    let page = get(api, &format!("streams/chat/messages?{query}"));
    assert_eq!(page["end"], true, "{query}");
    let messages = page["messages"].as_array().expect("messages");
    messages.iter().map(|message| message["offset"].as_u64().expect("an offset")).collect()
}

/// A session that has acknowledged nothing, is offline, and has `queued` messages of the stream in its queue.
fn offline_reader(cluster: &Cluster, i: usize, options: Options, qos: u8, queued: u64, id: &str) -> Options {
    let options = options.persistent();
    let mut client = connect(cluster.mqtt(i), &options);
    client.auto_ack = false;
    assert_eq!(client.subscribe(&[("$stream/chat@earliest", qos)]).expect("SUBACK"), [qos]);
    eventually("the session has read ahead", TIMEOUT, || {
        (get(cluster.api(i), &format!("clients/{id}"))["queued"] == queued).then_some(())
    });
    client.crash();
    options
}

#[track_caller]
fn assert_receives(client: &mut Client, numbers: &[u64]) {
    let wanted: Vec<String> = numbers.iter().map(|n| format!("{n:02}")).collect();
    assert_eq!(client.texts(wanted.len(), TIMEOUT).expect("messages"), wanted);
    assert!(client.quiet().expect("connected"));
}

#[test]
fn a_single_message_is_erased_only_if_it_meets_the_other_conditions() {
    let cluster = Cluster::start_with(1, PATIENT);
    let api = cluster.api(1);
    put(api, "streams/chat", &json!({ "filters": ["chat/#"] }));
    chat(cluster.mqtt(1), "ann", 0..6);
    for (offset, filter) in [(1, "chat/0"), (3, "chat/0"), (5, "#"), (u64::MAX, "#")] {
        let body = json!({ "offset": offset, "filter": filter }).to_string();
        assert_eq!(http::post(api, "/api/v1/streams/chat/purge", &body).expect("a response").0, 200);
    }
    assert_eq!(offsets(api, "start=earliest"), [0, 1, 2, 4]);
}

#[test]
fn a_purge_erases_exactly_the_selected_messages_for_every_kind_of_reader() {
    let cluster = Cluster::start_with(3, PATIENT);
    let api = cluster.api(1);
    put(api, "streams/chat", &json!({ "filters": ["chat/#"] }));
    chat(cluster.mqtt(1), "ann", 0..9);
    chat(cluster.mqtt(2), "bob", 9..12);
    let offline = [(Version::V311, 1, "a"), (Version::V5, 2, "b")]
        .map(|(version, qos, id)| offline_reader(&cluster, 2, Options::new(version, id), qos, 12, id));
    // Each has the first message in flight, and the rest in its queue or in a page that its node holds.
    let mut slow = [Options::v5("c"), Options::v5("d").persistent()].map(|options| {
        let mut client = connect(cluster.mqtt(3), &options.prop(prop::RECEIVE_MAXIMUM, Prop::U16(1)));
        client.auto_ack = false;
        assert_eq!(client.subscribe(&[("$stream/chat@earliest", 1)]).expect("SUBACK"), [1]);
        let id = client.recv(TIMEOUT).expect("a message").id;
        (client, id)
    });

    let address = api.to_string();
    let purge =
        |options: &[&str]| rookery(&[&["stream", "purge", "chat", "--api", &address], options].concat());
    for options in [["--filter", ""], ["--publisher", ""], ["--filter", "chat/#/0"]] {
        assert_ne!(purge(&options).code, Some(0), "{options:?}");
    }
    assert_eq!(http::post(api, "/api/v1/streams/chat/purge", "{}").expect("a response").0, 400);
    assert_eq!(http::delete(api, "/api/v1/streams/chat/messages?filter=chat/0").expect("a response").0, 400);
    for (options, count) in
        [(&["--filter", "chat/0"][..], 4), (&["--filter", "+/1", "--publisher", "bob"], 1)]
    {
        let said = purge(options);
        assert!(said.code == Some(0) && said.stderr.contains(&format!("discarded: {count}")), "{said:?}");
    }

    let left = [1, 2, 4, 5, 7, 8, 11];
    for (client, id) in &mut slow {
        client.auto_ack = true;
        client.send_ack(AckKind::PubAck, *id).expect("sent");
        assert_receives(client, &left);
    }
    offline.iter().for_each(|options| assert_receives(&mut resume(cluster.mqtt(3), options), &left));
    assert_eq!(offsets(cluster.api(2), "start=earliest"), left);
    assert_eq!(offsets(cluster.api(2), "start=last:3"), [7, 8, 11]);
    assert_eq!(offsets(cluster.api(2), "start=last:2&filter=chat/1"), [4, 7]);
    assert_eq!(offsets(cluster.api(2), "start=last:2&filter=%2B/1"), [4, 7]);
    assert_eq!(offsets(cluster.api(2), "start=last:2&filter=chat/0"), [0; 0]);
    // The erasure has moved the head past offset 0, which is no reason for `overtaken`.
    let mut reader = subscriber(cluster.mqtt(2), &Options::v5("f"), "$reader/chat@offset:0/#", 1);
    assert_eq!(&*reader.recv(TIMEOUT).expect("a message").topic, "$reader/chat@offset:0/1/chat/1");
    let stream = get(cluster.api(3), "streams/chat");
    assert_eq!((&stream["messages"], &stream["bytes"]), (&json!(7), &json!(7 * "chat/000ann".len())));

    let reader = offline_reader(&cluster, 2, Options::v5("e"), 1, 7, "e");
    assert_eq!(http::delete(api, "/api/v1/streams/chat").expect("a response").0, 200);
    assert_eq!(get(cluster.api(3), "clients/e")["queued"], 0);
    assert_receives(&mut resume(cluster.mqtt(3), &reader), &[]);
}

#[test]
fn a_limit_per_topic_applies_to_stored_and_new_messages_and_combines_with_retention() {
    let cluster = Cluster::start(1);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    let wait_for = |left: &[u64]| {
        eventually("the stream is compacted", TIMEOUT, || {
            (offsets(api, "start=earliest") == left).then_some(())
        });
    };
    put(api, "streams/chat", &json!({ "filters": ["chat/#"] }));
    // The payloads name the offsets. `chat/0` is quiet, and pins the head.
    chat(at, "ann", 0..3);
    let mut publisher = connect(at, &Options::v5("ann"));
    let mut publish =
        |n: u64| assert_eq!(publisher.publish("chat/1", format!("{n:02}"), 1).expect("PUBACK"), 0);
    (3..7).for_each(&mut publish);
    let reader = offline_reader(&cluster, 1, Options::v5("a"), 1, 7, "a");
    put(api, "streams/chat", &json!({ "filters": ["chat/#"], "max_per_topic": 2 }));
    wait_for(&[0, 2, 5, 6]);
    eventually("the queue follows", TIMEOUT, || (get(api, "clients/a")["queued"] == 4).then_some(()));
    assert_receives(&mut resume(at, &reader), &[0, 2, 5, 6]);

    publish(7);
    let max_bytes = 4 * "chat/000ann".len();
    wait_for(&[0, 2, 6, 7]);
    // Erased bytes do not count against the size.
    put(api, "streams/chat", &json!({ "filters": ["chat/#"], "max_bytes": max_bytes - 1 }));
    wait_for(&[2, 6, 7]);
    assert_receives(&mut subscriber(at, &Options::v5("b"), "$stream/chat@offset:0", 1), &[2, 6, 7]);
}
