//! What a site bridge does without the center's cooperation, and therefore with any MQTT broker.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_tests::backlog::connect;
use cluster_tests::cluster::Cluster;
use cluster_tests::cluster::cli::{self, run_json};
use cluster_tests::faults::DelayProxy;
use cluster_tests::mqtt::{Client, Options, Prop, Props, Publish, prop};
use cluster_tests::wait::eventually;

use crate::flows::{ARRIVES, Secrets, flow, status};
use crate::streams::{get, subscriber};

#[track_caller]
fn run(cluster: &Cluster, command: &str) {
    let said = run_json(cluster.api(1), &command.split(' ').collect::<Vec<_>>(), "");
    assert_eq!(said.code, Some(0), "{command}: {said:?}");
}

fn listen(cluster: &Cluster, client: &str, filter: &str) -> Client {
    subscriber(cluster.mqtt(1), &Options::v5(client), filter, 1)
}

#[track_caller]
fn next(client: &mut Client) -> String {
    client.recv(ARRIVES).expect("a message").text()
}

#[track_caller]
fn retain(client: &mut Client, topic: &str, payload: &str) {
    assert!(client.retain(topic, payload, 1).expect("PUBACK") < 0x80);
}

struct Pair {
    site: Cluster,
    center: Cluster,
    secrets: Secrets,
}

impl Pair {
    fn start() -> Self {
        Self::start_with("")
    }

    /// `config` continues the section `flows`.
    fn start_with(config: &str) -> Self {
        let secrets = Secrets::new();
        let [site, center] = [(); 2].map(|()| Cluster::start_with(1, &(secrets.config() + config)));
        Self { site, center, secrets }
    }

    fn bridge(&self, flags: &str) {
        run(&self.site, &format!("bridge add s mqtt://{} {flags}", self.center.mqtt(1)));
    }

    fn count(&self, flow: &str, counter: &str) -> u64 {
        status(self.site.api(1), flow)[counter].as_u64().expect("a counter")
    }

    fn has_subscription(&self, filter: &str) -> bool {
        get(self.center.api(1), "subscriptions").to_string().contains(&format!("{filter:?}"))
    }

    /// Returns once the inbound flow has subscribed and stored its checkpoint.
    fn wait_for_commands(&self) {
        eventually("the site subscribes", ARRIVES, || self.has_subscription("cmd/#").then_some(()));
        let mut device = listen(&self.site, "probe", "cmd/probe");
        let mut backend = connect(self.center.mqtt(1), &Options::v5("probe"));
        for _ in 0..2 {
            backend.publish("cmd/probe", "probe", 1).expect("PUBACK");
            assert_eq!(next(&mut device), "probe");
        }
    }
}

#[test]
fn a_filter_narrowed_while_paused_is_unsubscribed_and_keeps_its_queued_messages() {
    let mut pair = Pair::start();
    pair.bridge("--down cmd/# --with link=false");
    pair.wait_for_commands();
    run(&pair.site, "flow pause s-down");
    flow(pair.site.api(1), &["set", "s-down", r#"SELECT payload FROM "cmd/valve""#]);
    pair.site.kill9(1);
    let mut backend = connect(pair.center.mqtt(1), &Options::v5("backend"));
    for number in 0..1_500 {
        backend.publish("cmd/valve", number.to_string(), 1).expect("PUBACK");
    }
    pair.site.restart(1);
    let mut device = listen(&pair.site, "device", "cmd/valve");
    run(&pair.site, "flow resume s-down");
    for number in 0..1_500 {
        assert_eq!(next(&mut device), number.to_string());
    }
    eventually("the site unsubscribes", ARRIVES, || (!pair.has_subscription("cmd/#")).then_some(()));
    assert!(pair.has_subscription("cmd/valve"));
}

#[test]
fn a_bridge_that_is_added_again_fetches_retained_values_and_sheds_unknown_filters() {
    let pair = Pair::start();
    let mut backend = connect(pair.center.mqtt(1), &Options::v5("backend"));
    retain(&mut backend, "cmd/limit", "5");
    pair.bridge("--down cmd/# --down cameras/+/raw/# --with link=false");
    pair.wait_for_commands();
    run(&pair.site, "flow rm s-down --yes");
    retain(&mut connect(pair.site.mqtt(1), &Options::v5("panel")), "cmd/limit", "");
    backend.publish("cameras/1/raw/left", "picture", 1).expect("PUBACK");
    pair.bridge("--down cmd/# --with link=false");
    assert_eq!(next(&mut listen(&pair.site, "device", "cmd/limit")), "5");
    eventually("the site unsubscribes", ARRIVES, || {
        (!pair.has_subscription("cameras/+/raw/#")).then_some(())
    });
}

#[test]
fn retained_values_are_fetched_after_a_restore_but_not_after_a_restart() {
    let mut pair = Pair::start();
    pair.bridge("--down cmd/#");
    pair.wait_for_commands();
    let backup = pair.center.path().join("backup").display().to_string();
    run(&pair.site, &format!("backup {backup}"));
    retain(&mut connect(pair.center.mqtt(1), &Options::v5("backend")), "cmd/limit", "5");
    pair.wait_for_commands();
    run(&pair.site, "flow pause s-down");
    retain(&mut connect(pair.site.mqtt(1), &Options::v5("panel")), "cmd/limit", "local");
    pair.site.kill9(1);
    pair.site.restart(1);
    run(&pair.site, "flow resume s-down");
    pair.wait_for_commands();
    assert_eq!(next(&mut listen(&pair.site, "device", "cmd/limit")), "local");

    pair.site.kill9(1);
    let mut restored = Cluster::spawned(1, &pair.secrets.config());
    let said = cli::cluster(restored.api(1), &["init", "--restore", &backup]);
    assert_eq!(said.code, Some(0), "{said:?}");
    restored.node(1).wait_ready();
    assert_eq!(next(&mut listen(&restored, "device", "cmd/limit")), "5");
}

const BOTH_WAYS: &str = "--up plant/# --prefix s/ --when-full refuse --down cmd/#";

fn republish(cluster: &Cluster, name: &str, sql: &str, topic: &str) {
    flow(cluster.api(1), &["add", name, sql, "--to", &format!("topic:{topic}")]);
}

fn origin_id(message: &Publish) -> Option<&str> {
    message.props.user().into_iter().find(|(name, _)| *name == "rookery-origin-id").map(|(_, id)| id)
}

#[test]
fn messages_derived_from_bridged_ones_cross_the_bridge_with_their_own_origin() {
    let pair = Pair::start();
    pair.bridge(BOTH_WAYS);
    pair.wait_for_commands();
    republish(&pair.center, "control", r#"SELECT payload FROM "s/plant/in/valve""#, "cmd/valve");
    republish(&pair.site, "audit", r#"SELECT topic FROM "cmd/valve""#, "plant/audit");
    republish(&pair.site, "copy", r#"SELECT payload FROM "cmd/valve""#, "plant/copy/valve");
    let delivered = r#"SELECT payload FROM "$events/message_delivered" WHERE topic = 'cmd/valve'"#;
    republish(&pair.site, "receipt", delivered, "plant/receipt/valve");
    let center = format!("mqtt://{}", pair.center.mqtt(1));
    let direct = ["add", "direct", r#"SELECT topic FROM "cmd/valve""#, "--to", &center];
    flow(
        pair.site.api(1),
        &[&direct[..], &["--with", "topic=s/plant/direct", "--with", "origin=true"]].concat(),
    );
    let mut backend = listen(&pair.center, "backend", "s/plant/#");
    let mut device = listen(&pair.site, "device", "cmd/valve");
    device.publish("plant/in/valve", "open", 1).expect("PUBACK");
    let command = device.recv(ARRIVES).expect("the command");
    assert_eq!(origin_id(&command), None);
    device.publish_with("plant/state/valve", "open", 1, false, command.props).expect("PUBACK");
    let mut origins = BTreeMap::new();
    for _ in 0..6 {
        let message = backend.recv(ARRIVES).unwrap_or_else(|error| panic!("{error} after {origins:?}"));
        assert_eq!(origins.insert(origin_id(&message).expect("an ID").to_owned(), message.topic), None);
    }
}

#[test]
fn a_loop_of_derived_messages_ends_at_the_hop_limit() {
    let pair = Pair::start();
    pair.bridge(BOTH_WAYS);
    pair.wait_for_commands();
    republish(&pair.center, "there", r#"SELECT payload FROM "s/plant/x""#, "cmd/x");
    republish(&pair.site, "back", r#"SELECT payload FROM "cmd/x""#, "plant/x");
    connect(pair.site.mqtt(1), &Options::v5("device")).publish("plant/x", "x", 1).expect("PUBACK");
    eventually("the loop is reported", ARRIVES, || {
        (pair.count("s-up", "failed") + pair.count("s-down", "failed") == 1).then_some(())
    });
    assert!(pair.count("s-up", "sent") <= 8);
}

/// Sends a request, answers it, and returns the Response Topic that the responder saw.
fn round_trip(requester: &mut Client, responder: &mut Client, topic: &str, reply_to: &str) -> String {
    requester.subscribe(&[(reply_to, 1)]).expect("SUBACK");
    let props = Props::default().with(prop::RESPONSE_TOPIC, Prop::Str(reply_to.into()));
    requester.publish_with(topic, "request", 1, false, props).expect("PUBACK");
    let request = responder.recv(ARRIVES).expect("the request");
    let seen = request.props.text(prop::RESPONSE_TOPIC).expect("a Response Topic");
    responder.publish(seen, "response", 1).expect("PUBACK");
    assert_eq!(requester.recv(ARRIVES).expect("the response").topic, reply_to);
    seen.to_owned()
}

#[test]
fn responses_reach_the_requester_through_a_prefix() {
    let pair = Pair::start();
    pair.bridge(BOTH_WAYS);
    pair.wait_for_commands();
    // Stands in for a second site that shares the filter.
    run(&pair.site, &format!("bridge add other mqtt://{} --down cmd/$reply/#", pair.center.mqtt(1)));
    eventually("it subscribes", ARRIVES, || pair.has_subscription("cmd/$reply/#").then_some(()));
    let mut backend = listen(&pair.center, "backend", "s/plant/ask");
    let mut device = listen(&pair.site, "device", "cmd/ask");
    assert_eq!(round_trip(&mut backend, &mut device, "cmd/ask", "s/plant/reply/1"), "plant/reply/1");
    assert_eq!(round_trip(&mut device, &mut backend, "plant/ask", "cmd/reply"), "cmd/reply");
    round_trip(&mut device, &mut backend, "plant/ask", "plant/reply/2");
    let address = round_trip(&mut device, &mut backend, "plant/ask", "inbox/3");

    backend.publish(&address.replace("inbox/3", "plc/stop"), "misdirected", 1).expect("PUBACK");
    eventually("it is refused", ARRIVES, || (pair.count("s-down", "dead_letters") == 1).then_some(()));
    eventually("the other bridge has read all", ARRIVES, || {
        (pair.count("other-down", "received") == 3).then_some(())
    });
    assert_eq!(pair.count("other-down", "matched"), 0);
}

#[test]
fn urgent_filters_are_added_to_a_bridge_and_overtake_its_backlog() {
    let pair = Pair::start();
    let flags = format!("{BOTH_WAYS} --with client_id=box");
    pair.bridge(&flags);
    for _ in 0..2 {
        pair.bridge(&format!("{flags} --urgent plant/alarm/# --urgent plant/o'clock"));
    }
    let mut backend = listen(&pair.center, "backend", "s/plant/#");
    let mut device = connect(pair.site.mqtt(1), &Options::v5("device"));
    run(&pair.site, "flow pause s-up");
    for name in ["first", "alarm/fire", "o'clock", "last"] {
        device.publish(&format!("plant/{name}"), name, 1).expect("PUBACK");
    }
    assert_eq!(backend.texts(2, ARRIVES).expect("the urgent ones"), ["alarm/fire", "o'clock"]);
    run(&pair.site, "flow resume s-up");
    assert_eq!(backend.texts(2, ARRIVES).expect("the backlog"), ["first", "last"]);
}

#[test]
fn two_flows_that_drop_their_oldest_refuse_no_burst_on_a_small_disk() {
    let pair = Pair::start_with("[limits]\nmax_backlog_bytes = 16777216\n");
    pair.bridge("--up plant/# --urgent plant/0 --when-full drop-oldest");
    run(&pair.site, "flow pause s-up");
    run(&pair.site, "flow pause s-urgent");
    let mut camera = connect(pair.site.mqtt(1), &Options::v5("camera"));
    for number in 0..200 {
        assert_eq!(camera.publish(&format!("plant/{}", number % 2), vec![0; 200_000], 1).expect("PUBACK"), 0);
    }
    for name in ["s-up", "s-urgent"] {
        eventually("each has its share, and has counted the rest", ARRIVES, || {
            let waiting = pair.count(name, "waiting");
            ((20..35).contains(&waiting) && waiting + pair.count(name, "dropped") == 100).then_some(())
        });
    }
    let mut monitor = listen(&pair.center, "monitor", "bridges/s");
    eventually("the report covers both", ARRIVES, || {
        let report: serde_json::Value = serde_json::from_str(&next(&mut monitor)).ok()?;
        (report["waiting"].as_u64()? + report["dropped"].as_u64()? == 200).then_some(())
    });
}

#[test]
fn retained_changes_outlast_a_burst_that_overflows_the_buffer() {
    let pair = Pair::start_with("buffer_bytes = 1048576\n");
    pair.bridge("--up plant/# --when-full drop-oldest");
    let mut backend = listen(&pair.center, "backend", "plant/state/#");
    let mut device = connect(pair.site.mqtt(1), &Options::v5("device"));
    run(&pair.site, "flow pause s-up");
    for (name, value) in [("set", "old"), ("deleted", "old"), ("set", "new"), ("deleted", "")] {
        retain(&mut device, &format!("plant/state/{name}"), value);
    }
    for _ in 0..40 {
        assert_eq!(device.publish("plant/camera", vec![0; 200_000], 1).expect("PUBACK"), 0);
    }
    eventually("the queue is trimmed", ARRIVES, || {
        (pair.count("s-up", "waiting") == 5 && pair.count("s-up", "dropped") == 39).then_some(())
    });
    device.publish("plant/state/end", "the end", 1).expect("PUBACK");
    run(&pair.site, "flow resume s-up");
    let mut texts = backend.texts(3, ARRIVES).expect("the last change of each topic");
    texts.sort();
    assert_eq!(texts, ["", "new", "the end"]);
}

#[test]
fn a_command_with_the_properties_of_a_reading_is_not_an_echo() {
    for link in [true, false] {
        let pair = Pair::start();
        pair.bridge(&format!("{BOTH_WAYS} --down s/plant/# --with link={link}"));
        pair.wait_for_commands();
        let mut backend = listen(&pair.center, "backend", "s/plant/valve");
        let mut device = listen(&pair.site, "device", "cmd/valve");
        device.subscribe(&[("s/#", 1)]).expect("SUBACK");
        device.publish("plant/valve", "open", 1).expect("PUBACK");
        let reading = backend.recv(ARRIVES).expect("the reading");
        backend.publish_with("cmd/valve", "open", 1, false, reading.props).expect("PUBACK");
        // The real echo would arrive first.
        let command = device.recv(ARRIVES).expect("the command");
        assert_eq!((&*command.topic, origin_id(&command)), ("cmd/valve", None), "link={link}");
    }
}

#[test]
fn retained_values_set_at_qos_0_during_an_outage_arrive_without_a_link() {
    let pair = Pair::start();
    let uplink = DelayProxy::start(pair.center.mqtt(1), Duration::ZERO).expect("a proxy");
    run(
        &pair.site,
        &format!(
            "bridge add s mqtt://{} --down cmd/# --with link=false --with client_id=box",
            uplink.address()
        ),
    );
    pair.wait_for_commands();
    let mut device = listen(&pair.site, "device", "cmd/#");
    let mut backend = connect(pair.center.mqtt(1), &Options::v5("backend"));
    let mut set = |values: &[(&str, &str, u8)]| {
        for (topic, value, qos) in values {
            backend.retain(topic, value, *qos).expect("published");
        }
    };
    set(&[("cmd/a", "unchanged", 0), ("cmd/b", "old", 0), ("cmd/c", "command", 1)]);
    device.texts(3, ARRIVES).expect("the first values");
    eventually("the command is acknowledged", ARRIVES, || {
        (get(pair.center.api(1), "clients/box")["queued"] == 0).then_some(())
    });
    uplink.set_cut(true);
    run(&pair.center, "clients kick box --keep-session");
    set(&[("cmd/b", "new", 0), ("cmd/d", "superseded", 0), ("cmd/d", "queued", 1)]);
    uplink.set_cut(false);
    assert_eq!(device.texts(2, ARRIVES).expect("the changes"), ["queued", "new"]);
    set(&[("cmd/e", "end", 1)]);
    assert_eq!(next(&mut device), "end");
}

#[test]
fn a_bridge_that_renames_a_topic_in_both_directions_sends_no_echo() {
    let pair = Pair::start();
    let url = format!("mqtt://{}", pair.center.mqtt(1));
    let select = |topic: &str| format!("SELECT payload FROM {topic:?}");
    flow(pair.site.api(1), &["add", "out", &select("near"), "--to", &url, "--with", "topic=far"]);
    flow(pair.site.api(1), &["add", "in", &select("far"), "--from", &url, "--to", "topic:near"]);
    eventually("the site subscribes", ARRIVES, || pair.has_subscription("far").then_some(()));
    let mut device = listen(&pair.site, "device", "near");
    let mut backend = listen(&pair.center, "backend", "far");
    backend.publish("far", "down", 1).expect("PUBACK");
    assert_eq!(next(&mut device), "down");
    device.publish("near", "up", 1).expect("PUBACK");
    assert_eq!([next(&mut backend), next(&mut backend)], ["down", "up"]);
}
