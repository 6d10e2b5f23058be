//! What a site has acknowledged reaches the center once, through outages and crashes on either side.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use cluster_tests::backlog::connect;
use cluster_tests::cluster::Cluster;
use cluster_tests::cluster::cli::{self, run_json};
use cluster_tests::faults::DelayProxy;
use cluster_tests::mqtt::{Client, Options, Prop, Props, prop};
use cluster_tests::servers::{Mosquitto, PASSWORD};
use cluster_tests::wait::eventually;
use serde_json::{Value, json};

use crate::flows::{ARRIVES, Secrets, flow, status};
use crate::streams::{get, property, put, subscriber};

/// Keeps a backlog draining for long enough to be interrupted.
const ROUND_TRIP: Duration = Duration::from_millis(100);
const PER_LIFE: usize = 100;

#[track_caller]
pub fn run(api: SocketAddr, command: &str, input: &str) {
    let said = run_json(api, &command.split(' ').collect::<Vec<_>>(), input);
    assert_eq!(said.code, Some(0), "{command}: {said:?}");
}

pub fn count(site: &Cluster, counter: &str) -> u64 {
    status(site.api(1), "s-up")[counter].as_u64().unwrap_or(u64::MAX)
}

pub fn drain(site: &Cluster) {
    eventually("the backlog drains", ARRIVES, || (count(site, "waiting") == 0).then_some(()));
}

/// Kills a site three times during an outage and twice while it drains, then restores it from a backup that has messages
/// which were sent since. Returns how many it has acknowledged; their payloads count from 0.
fn crash_and_restore(config: &str, link: &DelayProxy, bridge: &str, while_draining: impl FnOnce()) -> usize {
    let (mut site, mut restored) = (Cluster::start_with(1, config), Cluster::spawned(1, config));
    run(site.api(1), &format!("bridge add s {bridge} --up plant/# --when-full refuse --with batch=15"), "");
    let mut acknowledged = 0;
    let mut publish = |site: &Cluster| {
        let mut sensor = connect(site.mqtt(1), &Options::v5("sensor"));
        for _ in 0..PER_LIFE {
            assert_eq!(sensor.publish("plant/oven", acknowledged.to_string(), 1).expect("PUBACK"), 0);
            acknowledged += 1;
        }
    };
    let backup = site.path().join("backup").display().to_string();
    link.set_cut(true);
    for life in 0..5 {
        publish(&site);
        if life == 3 {
            link.set_cut(false);
        }
        if life >= 3 {
            eventually("it is sending", ARRIVES, || (count(&site, "sent") > 0).then_some(()));
        }
        site.kill9(1);
        site.restart(1);
    }
    link.set_cut(true);
    publish(&site);
    run(site.api(1), &format!("backup {backup}"), "");
    // The restored site gives their positions to other messages.
    publish(&site);
    link.set_cut(false);
    drain(&site);
    site.kill9(1);

    link.set_cut(true);
    let said = cli::cluster(restored.api(1), &["init", "--restore", &backup]);
    assert_eq!(said.code, Some(0), "{said:?}");
    restored.node(1).wait_ready();
    publish(&restored);
    link.set_cut(false);
    eventually("it is sending", ARRIVES, || (count(&restored, "sent") > 0).then_some(()));
    while_draining();
    drain(&restored);
    assert_eq!((count(&restored, "dead_letters"), count(&restored, "dropped")), (0, 0));
    acknowledged
}

/// Reads until each of the numbers below `count` has arrived, and returns how many messages that took.
fn read_all(reader: &mut Client, count: usize) -> usize {
    let (mut missing, mut received) = ((0..count).map(|n| n.to_string()).collect::<BTreeSet<_>>(), 0);
    while !missing.is_empty() {
        let message =
            reader.recv(ARRIVES).unwrap_or_else(|error| panic!("{} are lost: {error}", missing.len()));
        missing.remove(&message.text());
        received += 1;
    }
    received
}

#[test]
fn central_streams_and_queues_store_each_acknowledged_message_once() {
    let secrets = Secrets::new();
    let mut center = Cluster::start(3);
    let (leader, follower) = (center.leader(), center.follower(&[]));
    let api = center.api(follower);
    for sink in ["streams/all", "queues/all"] {
        put(api, sink, &json!({ "filters": ["plant/#"], "dedup_window_ms": 3_600_000 }));
    }
    run(api, "users add site", PASSWORD);
    for rule in ["publish,retain plant/# bridges/s", "subscribe plant/# $stream/all"] {
        run(api, &format!("rules add allow user site {rule}"), "");
    }
    secrets.add("ca", &fs::read_to_string(center.ca_file()).expect("the CA"));
    let link = DelayProxy::start(center.tls(follower), ROUND_TRIP).expect("a proxy");
    let bridge = format!("mqtts://site:${{secret.database}}@{} --with ca=ca", link.address());
    let acknowledged = crash_and_restore(&secrets.config(), &link, &bridge, || center.kill9(leader));

    let options = Options::v5("reader").user("site", PASSWORD);
    let mut reader = subscriber(center.mqtt(follower), &options, "$stream/all@earliest", 1);
    assert_eq!(read_all(&mut reader, acknowledged), acknowledged);
    let (stream, queue) = (get(api, "streams/all"), get(api, "queues/all"));
    assert!(stream["messages"] == acknowledged && queue["jobs"] == acknowledged, "{stream} {queue}");
    assert!(
        stream["duplicates"].as_u64() >= Some(PER_LIFE as u64),
        "the restored site repeated nothing: {stream}"
    );
    println!("{acknowledged} acknowledged and stored; {} retries ignored", stream["duplicates"]);
}

#[test]
fn mosquitto_as_the_center_gets_every_acknowledged_message() {
    let Some(center) = Mosquitto::start_with("max_queued_messages 0") else { return };
    let mut reader =
        subscriber(center.server.address, &Options::v5("reader").keep_alive_s(600), "plant/#", 1);
    let link = DelayProxy::start(center.server.address, ROUND_TRIP).expect("a proxy");
    let acknowledged =
        crash_and_restore(&Secrets::new().config(), &link, &format!("mqtt://{}", link.address()), || {});
    println!("{acknowledged} acknowledged, {} received", read_all(&mut reader, acknowledged));
}

/// A site whose buffer has 1 MiB, and a center with the stream `all`.
fn bridged(secrets: &Secrets, when_full: &str) -> (Cluster, Cluster) {
    let [site, center] =
        [(); 2].map(|()| Cluster::start_with(1, &(secrets.config() + "buffer_bytes = 1048576\n")));
    put(center.api(1), "streams/all", &json!({ "filters": ["s/plant/#"], "dedup_window_ms": 60_000 }));
    let add = format!(
        "bridge add s mqtt://{} --up plant/# --down cmd --prefix s/ --when-full {when_full}",
        center.mqtt(1)
    );
    run(site.api(1), &add, "");
    (site, center)
}

#[test]
fn the_ids_of_site_users_stay_apart_and_their_retries_are_ignored() {
    let (site, center) = bridged(&Secrets::new(), "refuse");
    run(site.api(1), "rules add allow any #", "");
    for user in ["ann", "bob"] {
        run(site.api(1), &format!("users add {user}"), PASSWORD);
        for client in ["first attempt", "retry"] {
            let id = Props(vec![(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), "1".into()))]);
            let mut client = connect(site.mqtt(1), &Options::v5(client).user(user, PASSWORD));
            assert_eq!(client.publish_with("plant/orders", "same", 1, false, id).expect("PUBACK"), 0);
        }
    }
    drain(&site);
    assert_eq!(get(center.api(1), "streams/all")["messages"], 2);
}

#[test]
fn one_site_cannot_suppress_the_messages_of_another() {
    let center = Cluster::start(1);
    put(center.api(1), "streams/all", &json!({ "filters": ["t"], "dedup_window_ms": 60_000 }));
    run(center.api(1), "rules add allow any #", "");
    let marks = ["rookery-hops", "rookery-origin-id"]
        .map(|name| (prop::USER_PROPERTY, Prop::Pair(name.into(), "1".into())));
    for site in ["oslo", "bergen"] {
        run(center.api(1), &format!("users add {site}"), PASSWORD);
        let mut bridge = connect(center.mqtt(1), &Options::v5(site).user(site, PASSWORD));
        assert_eq!(bridge.publish_with("t", "same", 1, false, Props(marks.to_vec())).expect("PUBACK"), 0);
    }
    assert_eq!(get(center.api(1), "streams/all")["messages"], 2);
}

#[test]
fn messages_keep_their_time_and_expire_on_the_way() {
    let (site, center) = bridged(&Secrets::new(), "refuse");
    let expiring = |seconds| Props(vec![(prop::MESSAGE_EXPIRY_S, Prop::U32(seconds))]);
    let mut device = subscriber(site.mqtt(1), &Options::v5("device"), "cmd", 1);
    let mut backend = subscriber(center.mqtt(1), &Options::v5("backend"), "$stream/all@earliest", 1);
    let mut live = subscriber(center.mqtt(1), &Options::v5("live"), "s/plant/#", 1);
    flow(site.api(1), &["pause", "s-up"]);
    for (payload, seconds) in [("stale", 1), ("fresh", 600)] {
        device.publish_with("plant/oven", payload, 1, false, expiring(seconds)).expect("PUBACK");
    }
    eventually("time passes", ARRIVES, || (count(&site, "oldest_ms") > 3_000).then_some(()));
    flow(site.api(1), &["resume", "s-up"]);
    let (stored, delivered) =
        (backend.recv(ARRIVES).expect("stored"), live.recv(ARRIVES).expect("delivered"));
    assert_eq!((stored.text(), count(&site, "dropped")), ("fresh".to_owned(), 1));
    assert!(property(&stored, "rookery-origin-time") + 1_000 < property(&stored, "ts"));
    assert!(matches!(delivered.props.number(prop::MESSAGE_EXPIRY_S), Some(500..600)), "{delivered:?}");

    backend.publish_with("cmd", "open", 1, true, expiring(600)).expect("PUBACK");
    let command = device.recv(ARRIVES).expect("the command");
    assert!(matches!(command.props.number(prop::MESSAGE_EXPIRY_S), Some(500..=600)), "{command:?}");
}

#[test]
fn a_full_buffer_follows_its_policy_and_the_center_is_told() {
    let (site, center) = bridged(&Secrets::new(), "drop-oldest");
    flow(site.api(1), &["pause", "s-up"]);
    let mut sensor = connect(site.mqtt(1), &Options::v5("sensor"));
    let mut publish =
        |number: u64| sensor.publish("plant/camera", format!("{number:50000}"), 1).expect("PUBACK");
    for number in 0..30 {
        assert_eq!(publish(number), 0);
        eventually("there is room", ARRIVES, || (count(&site, "waiting_bytes") < 768 << 10).then_some(()));
    }
    let waiting = count(&site, "waiting");
    assert!(waiting >= 13, "{waiting}");
    assert_eq!(get(site.api(1), "queues/flow:s-up")["max_bytes"], 1 << 20);
    let mut monitor = subscriber(center.mqtt(1), &Options::v5("monitor"), "bridges/s", 1);
    eventually("the center is told", ARRIVES, || {
        let report: Value =
            serde_json::from_str(&monitor.recv(ARRIVES).expect("a report").text()).expect("JSON");
        (report["waiting"] == waiting && report["dropped"] == 30 - waiting).then_some(())
    });

    flow(site.api(1), &["set", "s-up", "--when-full", "refuse"]);
    let refused = (30..60).find(|number| publish(*number) == 0x97).expect("a refusal");
    flow(site.api(1), &["resume", "s-up"]);
    let mut reader = subscriber(center.mqtt(1), &Options::v5("reader"), "$stream/all@earliest", 1);
    for number in 30 - waiting..refused {
        assert_eq!(reader.recv(ARRIVES).expect("the newest").text().trim(), number.to_string());
    }
}
