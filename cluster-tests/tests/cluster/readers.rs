//! `$reader` subscriptions: topics that match the filter, bounded reads, notices, and moves.

use std::ops::Range;

use cluster_tests::backlog::{TIMEOUT, connect, resume};
use cluster_tests::cluster::{Cluster, PATIENT, cli};
use cluster_tests::mqtt::{AckKind, Client, Options, Prop, prop};
use cluster_tests::wait::eventually;
use serde_json::json;

use crate::access::CHEAP;
use crate::streams::{chat, get, later_time_ms, put, refusal, subscriber};

fn cluster(nodes: usize, config: &str, messages: u64) -> Cluster {
    let cluster = Cluster::start_with(nodes, &format!("{PATIENT}{config}"));
    put(cluster.api(1), "streams/chat", &json!({ "filters": ["chat/#"] }));
    chat(cluster.mqtt(1), 0..messages);
    cluster
}

/// Expects the messages that [`chat`] has published at these offsets, and then a notice as `TOPIC PAYLOAD`.
#[track_caller]
fn expect(client: &mut Client, options: &str, offsets: impl IntoIterator<Item = u64>, notice: &str) {
    let messages = offsets.into_iter().map(|n| format!("{n}/chat/room/{} {n}", n % 3));
    for wanted in messages.chain((!notice.is_empty()).then(|| notice.to_owned())) {
        let got = client.recv(TIMEOUT).expect(&wanted);
        assert_eq!(format!("{} {}", got.topic, got.text()), format!("$reader/chat@{options}/{wanted}"));
    }
}

fn caught_up(rest: &str, next: u64) -> String {
    format!(r#"caught-up{rest} {{"next_offset":{next}}}"#)
}

fn end(rest: &str, Range { start, end }: Range<u64>, more: bool) -> String {
    format!(r#"end{rest} {{"first_offset":{start},"next_offset":{end},"more":{more}}}"#)
}

#[track_caller]
fn subscribe(client: &mut Client, options: &str, rest: &str, qos: u8) {
    assert_eq!(client.subscribe(&[(&format!("$reader/chat@{options}/{rest}"), qos)]).expect("SUBACK"), [qos]);
}

#[test]
fn every_kind_of_session_pages_backwards_and_moves_within_two_subscriptions() {
    let cluster = cluster(1, "[limits]\nmax_subscriptions_per_client = 2\n", 10);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    let time = later_time_ms(api, "chat", 9);
    chat(at, 10..20);
    let until = format!("last:2,until:{time}");
    for (kind, qos) in (0..2).flat_map(|kind| (0..3).map(move |qos| (kind, qos))) {
        let id = format!("reader-{kind}-{qos}");
        let options = if (kind + qos) % 2 == 0 { Options::v5(&id) } else { Options::v311(&id) };
        let client = &mut connect(at, &if kind == 0 { options } else { options.persistent() });
        subscribe(client, "last:2", "+/chat/room/1", qos);
        expect(client, "last:2", [16, 19], &caught_up("/chat/room/1", 20));
        for (options, rest, offsets, notice) in [
            ("last:3,before:16", "+/chat/room/1", &[7, 10, 13][..], end("/chat/room/1", 7..16, true)),
            ("last:3,before:16", "+/chat/room/1", &[7, 10, 13], end("/chat/room/1", 7..16, true)),
            ("last:2,before:7", "+/chat/+/1", &[1, 4], end("/chat/_/1", 1..7, false)),
            ("last:9,before:2", "#", &[0, 1], end("", 0..2, false)),
            ("last:1,before:999", "#", &[19], end("", 19..20, true)),
            (&until, "#", &[8, 9], end("", 8..10, true)),
            ("2020-01-01,until:2020-01-02", "#", &[], end("", 0..0, false)),
        ] {
            subscribe(client, options, rest, qos);
            expect(client, options, offsets.iter().copied(), &notice);
        }
        subscribe(client, "latest", "#", qos);
        expect(client, "latest", [], &caught_up("", 20));
        for offsets in [18..20, 20..20] {
            subscribe(client, "offset:18", "#", qos);
            expect(client, "offset:18", offsets, &caught_up("", 20));
        }
        assert!(client.quiet().expect("connected"));
    }

    let page = get(api, "streams/chat/messages?start=last:2&before=16&filter=chat/room/1");
    assert_eq!(
        [&page["messages"][0]["offset"], &page["next_offset"], &page["end"]],
        [&json!(10), &json!(16), &json!(true)]
    );
    let said = cli::rookery(&[
        "stream",
        "read",
        "chat",
        "--api",
        &api.to_string(),
        "--from",
        "2020-01-01",
        "--until",
        &time.to_string(),
    ]);
    assert_eq!(said.stdout.lines().count(), 10, "{said:?}");
    for (filter, code, reason) in [
        ("$reader/chat/chat/room/1", 0x8f, "wildcard for the offset"),
        ("$share/g/$reader/chat/#", 0x83, "shared subscription"),
    ] {
        let refused = refusal(at, filter, 1);
        assert!(refused.0 == code && refused.1.contains(reason), "{refused:?}");
    }
    assert_eq!(
        connect(at, &Options::v5("forger")).publish("$reader/chat/0/a", "x", 1).expect("PUBACK"),
        0x87
    );
}

#[test]
fn a_persistent_reader_resumes_on_another_node_and_is_overtaken_only_if_it_missed_offsets() {
    let cluster = cluster(2, "", 9);
    let one_at_a_time = |id| Options::v5(id).persistent().prop(prop::RECEIVE_MAXIMUM, Prop::U16(1));

    // The read-ahead of the old position is dropped.
    let mut mover = connect(cluster.mqtt(1), &one_at_a_time("mover"));
    mover.auto_ack = false;
    subscribe(&mut mover, "earliest", "#", 1);
    let held = mover.recv(TIMEOUT).expect("a message");
    subscribe(&mut mover, "offset:7", "#", 1);
    mover.auto_ack = true;
    mover.send_ack(AckKind::PubAck, held.id).expect("sent");
    expect(&mut mover, "offset:7", 7..9, &caught_up("", 9));

    // A redelivery keeps its topic, although the subscription has ended.
    let mut pager = connect(cluster.mqtt(1), &one_at_a_time("pager"));
    pager.auto_ack = false;
    subscribe(&mut pager, "last:2,before:5", "#", 1);
    expect(&mut pager, "last:2,before:5", [3], "");
    pager.crash();
    expect(
        &mut resume(cluster.mqtt(2), &one_at_a_time("pager")),
        "last:2,before:5",
        3..5,
        &end("", 3..5, true),
    );

    mover.disconnect().expect("closed");
    let options = Options::v311("quiet").persistent();
    let mut quiet = subscriber(cluster.mqtt(1), &options, "$reader/chat@latest/+/chat/none", 1);
    expect(&mut quiet, "latest", [], &caught_up("/chat/none", 9));
    // The fan-out is done with a record once it delivers a later one that was published afterwards.
    put(cluster.api(1), "streams/other", &json!({ "filters": ["other"] }));
    let mut watcher = subscriber(cluster.mqtt(1), &Options::v5("watcher"), "$stream/other", 0);
    chat(cluster.mqtt(1), 9..11);
    for _ in 0..2 {
        assert_eq!(watcher.publish("other", "x", 1).expect("PUBACK"), 0);
        watcher.recv(TIMEOUT).expect("a message");
    }
    quiet.disconnect().expect("closed");
    eventually("the place is committed", TIMEOUT, || {
        let readers = get(cluster.api(1), "streams/chat/readers");
        let is_current =
            |r: &serde_json::Value| r["client_id"] == "quiet" && r["connected"] == false && r["offset"] == 11;
        readers["readers"].as_array()?.iter().any(is_current).then_some(())
    });
    put(cluster.api(1), "streams/chat", &json!({ "filters": ["chat/#"], "max_bytes": 1 }));
    eventually("only the newest message is retained", TIMEOUT, || {
        (get(cluster.api(2), "streams/chat")["first_offset"] == 10).then_some(())
    });

    expect(&mut resume(cluster.mqtt(2), &options), "latest", [], &caught_up("/chat/none", 11));
    let late = subscriber(cluster.mqtt(2), &Options::v311("late"), "$reader/chat@offset:9/#", 0);
    for (mut client, options) in
        [(resume(cluster.mqtt(2), &one_at_a_time("mover")), "offset:7"), (late, "offset:9")]
    {
        expect(&mut client, options, [], r#"overtaken {"from":9,"next_offset":10}"#);
        expect(&mut client, options, [10], &caught_up("", 11));
    }
}

#[test]
fn the_acl_applies_to_original_topics_and_an_overlong_topic_is_a_counted_drop() {
    let cluster = cluster(1, "", 6);
    let (api, at) = (cluster.api(1), cluster.mqtt(1));
    let long = format!("chat/{}", "x".repeat(65_530));
    assert_eq!(connect(at, &Options::v5("long")).publish(&long, "x", 1).expect("PUBACK"), 0);
    put(api, "users/ann", &json!({ "password_hash": CHEAP }));
    put(api, "rules", &json!({ "rules": ["deny subscribe chat/room/0", "allow subscribe chat/#"] }));
    let ann = |id: &str| Options::v5(id).user("ann", "password");
    for options in [ann("clean"), ann("persistent").persistent()] {
        let mut client = subscriber(at, &options, "$reader/chat@last:4,before:7/#", 1);
        expect(&mut client, "last:4,before:7", [2, 4, 5], &end("", 2..7, true));
    }
    eventually("the drops are counted", TIMEOUT, || {
        (cluster.metric(1, "rookery_messages_dropped_total{reason=\"too_large\"}") == 2.0).then_some(())
    });
    put(api, "rules", &json!({ "rules": ["deny subscribe $stream/chat", "allow any #"] }));
    assert_eq!(
        connect(at, &ann("barred")).subscribe(&[("$reader/chat@earliest/#", 1)]).expect("SUBACK"),
        [0x87]
    );
}
