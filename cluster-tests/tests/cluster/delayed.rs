//! Delayed messages arrive once and not before their time, whatever happens to the nodes meanwhile. Cancelled and
//! forbidden ones never do.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cluster_tests::cluster::{Cluster, PATIENT, cli};
use cluster_tests::fresh;
use cluster_tests::http::{self, json as call};
use cluster_tests::mqtt::{Client, Options, Prop, Props, prop};
use cluster_tests::wait::{eventually, pass};
use serde_json::{Value, json};

/// Time for a message that is due to arrive.
const COMES: Duration = Duration::from_secs(60);

fn waiting(api: SocketAddr) -> Vec<String> {
    let page = call(http::get(api, "/api/v1/delayed"));
    let messages = page["messages"].as_array().expect("a list").iter();
    messages.map(|message| message["topic"].as_str().expect("a topic").to_owned()).collect()
}

/// Publishes through the API, and returns the id of the delayed message.
#[track_caller]
fn delay(api: SocketAddr, message: &Value) -> String {
    let answer = call(http::post(api, "/api/v1/publish", &message.to_string()));
    answer["results"][0]["id"].as_str().unwrap_or_else(|| panic!("{answer}")).to_owned()
}

/// Publishes messages with these numbers as payload, to come after `seconds`. Returns when each was sent.
fn send(
    cluster: &Cluster,
    node: usize,
    seconds: u64,
    numbers: std::ops::Range<u32>,
) -> BTreeMap<u32, Instant> {
    let mut client = Client::connect(cluster.mqtt(node), &Options::v5(&fresh("sender"))).expect("connects");
    let topic = format!("$delayed/{seconds}/later/{node}");
    numbers
        .map(|number| {
            let sent = Instant::now();
            assert_eq!(client.publish(&topic, number.to_string(), 1).expect("acknowledged"), 0);
            (number, sent)
        })
        .collect()
}

/// Receives all of these messages, each once and not early, and nothing else.
#[track_caller]
fn expect(client: &mut Client, seconds: u64, mut sent: BTreeMap<u32, Instant>) {
    while !sent.is_empty() {
        let message = client.recv(COMES).unwrap_or_else(|error| panic!("{error:?}; missing: {sent:?}"));
        let number =
            message.text().parse().unwrap_or_else(|_| panic!("{} on {}", message.text(), message.topic));
        let sent = sent.remove(&number).unwrap_or_else(|| panic!("{number} came twice"));
        assert!(sent.elapsed() >= Duration::from_secs(seconds), "{number} after {:?}", sent.elapsed());
    }
    assert!(client.quiet().expect("served"), "more than was published");
}

#[test]
fn delayed_messages_survive_the_leader_and_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start_with(3, PATIENT);
    let leader = cluster.leader();
    let survivor = cluster.follower(&[]);
    let subscriber = Options::v5(&fresh("subscriber")).persistent();
    let mut client = Client::connect(cluster.mqtt(survivor), &subscriber).expect("connects");
    assert_eq!(client.subscribe(&[("later/#", 1)]).expect("SUBACK"), [1]);

    let unwanted = json!({ "topic": "later/cancelled", "payload": "x", "delay_s": 5, "qos": 1 });
    let cancelled = delay(cluster.api(leader), &unwanted);
    let path = format!("/api/v1/delayed/{cancelled}");
    assert_eq!(http::delete(cluster.api(survivor), &path).expect("an answer").0, 200);
    assert_eq!(http::delete(cluster.api(leader), &path).expect("an answer").0, 404);

    let mut sent = BTreeMap::new();
    for node in 1..=3 {
        let first = node as u32 * 100;
        sent.extend(send(&cluster, node, 5, first..first + 10));
    }
    sent.insert(1, Instant::now());
    delay(cluster.api(leader), &json!({ "topic": "$delayed/5/later/operators", "payload": "1" }));
    cluster.kill9(leader);
    expect(&mut client, 5, sent);
    assert!(waiting(cluster.api(survivor)).is_empty());
    cluster.restart(leader);

    client.disconnect().expect("disconnects");
    let sent = send(&cluster, survivor, 3, 0..20);
    cluster.stop_all();
    cluster.start_all();
    let mut client = Client::connect(cluster.mqtt(leader), &subscriber).expect("connects");
    expect(&mut client, 3, sent);
}

#[test]
fn rules_of_the_topic_count_when_it_is_sent_and_when_it_is_due() {
    let cluster = Cluster::start(1);
    let api = cluster.api(1);
    let mut client = Client::connect(cluster.mqtt(1), &Options::v5("client")).expect("connects");
    assert_eq!(client.subscribe(&[("#", 1)]).expect("SUBACK"), [1]);
    let set_rules = |rules: &[&str]| {
        call(http::put(api, "/api/v1/rules", &json!({ "rules": rules }).to_string()));
    };
    set_rules(&["deny publish secret"]);
    let of_operator = delay(api, &json!({ "topic": "secret", "payload": "operators may", "delay_s": 5 }));
    for (topic, code) in [("secret", 0x87), ("$SYS/x", 0x90), ("public", 0), ("soon/secret", 0)] {
        let answer = client.publish(&format!("$delayed/5/{topic}"), topic, 1).expect("PUBACK");
        assert_eq!(answer, code, "{topic}");
    }
    assert_eq!(waiting(api), ["secret", "public", "soon/secret"]);
    set_rules(&["deny publish soon/secret"]);
    let shown = call(http::get(api, &format!("/api/v1/delayed/{of_operator}")));
    assert_eq!((&shown["publisher"], &shown["payload_base64"]), (&json!(""), &json!("b3BlcmF0b3JzIG1heQ==")));
    assert_eq!(
        [client.recv(COMES).expect("due").text(), client.recv(COMES).expect("due").text()],
        ["operators may", "public"]
    );
    assert!(client.quiet().expect("served"), "the rules have changed meanwhile");
    assert!(waiting(api).is_empty());
    assert_eq!(cluster.metric(1, "rookery_delayed_dropped_total"), 1.0);
}

#[test]
fn a_delayed_message_keeps_its_properties() {
    let cluster = Cluster::start_with(1, "");
    let api = cluster.api(1);
    let rich = json!({
        "topic": "kept", "payload": "{}", "qos": 1, "retain": true, "delay_s": 1, "expiry_s": 600,
        "payload_format_indicator": 1, "content_type": "application/json", "response_topic": "answers",
        "correlation_data_base64": "/wA=", "user_properties": [["a", "b"], ["a", "c"]],
    });
    let id = delay(api, &rich);
    let shown = call(http::get(api, &format!("/api/v1/delayed/{id}")));
    for name in ["topic", "qos", "retain", "payload_format_indicator", "content_type", "response_topic"] {
        assert_eq!(shown[name], rich[name], "{name}");
    }
    for name in ["correlation_data_base64", "user_properties", "expiry_s"] {
        assert_eq!(shown[name], rich[name], "{name}");
    }
    let mut client = Client::connect(cluster.mqtt(1), &Options::v5("client")).expect("connects");
    assert_eq!(client.subscribe(&[("kept", 1)]).expect("SUBACK"), [1]);
    let message = client.recv(COMES).expect("due");
    let props: &Props = &message.props;
    assert_eq!(props.get(prop::PAYLOAD_FORMAT), Some(&Prop::Byte(1)));
    assert_eq!(props.text(prop::CONTENT_TYPE), Some("application/json"));
    assert_eq!(props.text(prop::RESPONSE_TOPIC), Some("answers"));
    assert_eq!(props.get(prop::CORRELATION_DATA), Some(&Prop::Bytes(vec![0xff, 0])));
    assert_eq!(props.user(), [("a", "b"), ("a", "c")]);
    assert!(props.number(prop::MESSAGE_EXPIRY_S).is_some_and(|left| (590..=600).contains(&left)));
    assert_eq!(call(http::get(api, "/api/v1/retained"))["messages"][0]["topic"], "kept");
}

#[test]
fn the_first_client_of_a_new_cluster_can_delay_messages() {
    for _ in 0..3 {
        let cluster = Cluster::spawned(1, "");
        let (api, mqtt) = (cluster.api(1), cluster.mqtt(1));
        std::thread::scope(|scope| {
            scope.spawn(|| cli::init(api));
            let mut client =
                eventually("CONNACK", COMES, || Client::connect(mqtt, &Options::v5("first")).ok());
            assert_eq!(client.publish("$delayed/1/t", "x", 1).expect("PUBACK"), 0);
        });
    }
}

#[test]
fn one_client_cannot_fill_the_store() {
    let cluster = Cluster::start_with(1, "[limits]\nmax_delayed_messages = 4\nmax_delay_s = 3600\n");
    let connect = |options| Client::connect(cluster.mqtt(1), &options).expect("connects");
    let mut greedy = connect(Options::v5("greedy"));
    let codes = [3_601, 3_600, 3_600, 3_600]
        .map(|seconds| greedy.publish(&format!("$delayed/{seconds}/t"), "x", 1).expect("PUBACK"));
    assert_eq!(codes, [0x90, 0, 0, 0x97]);
    let refused = connect(Options::v311("greedy")).publish("$delayed/60/t", "x", 1);
    assert!(refused.is_err(), "3.1.1 must get no PUBACK: {refused:?}");
    assert_eq!(connect(Options::v5("other")).publish("$delayed/60/t", "x", 1).expect("PUBACK"), 0);
    assert_eq!(cluster.metric(1, "rookery_delayed_dropped_total"), 2.0);

    let too_long = json!({ "topic": "t", "delay_s": 3_601 }).to_string();
    let (status, body) = http::post(cluster.api(1), "/api/v1/publish", &too_long).expect("an answer");
    assert!(status == 400 && body.contains("limits.max_delay_s"), "{status} {body}");
}

#[test]
fn a_rule_can_deny_delaying() {
    let cluster = Cluster::start(1);
    let api = cluster.api(1);
    let rules =
        json!({ "rules": ["allow unchecked publish own/%c", "deny client sensor publish $delayed/#"] });
    call(http::put(api, "/api/v1/rules", &rules.to_string()));
    for (client_id, topic, allowed) in [
        ("sensor", "$delayed/60/own/sensor", false),
        ("sensor", "own/sensor", true),
        ("timer", "$delayed/60/own/timer", true),
        ("timer", "$delayed/60/own/sensor", false),
    ] {
        let mut client = Client::connect(cluster.mqtt(1), &Options::v5(client_id)).expect("connects");
        assert_eq!(client.publish(topic, "x", 1).expect("PUBACK") != 0x87, allowed, "{client_id} {topic}");
        let check = json!({ "action": "publish", "client_id": client_id, "topic": topic }).to_string();
        assert_eq!(call(http::post(api, "/api/v1/acl/check", &check))["allowed"], allowed, "{topic}");
    }
}

#[test]
fn messages_are_cancelled_by_user_client_or_filter() {
    let cluster = Cluster::start(1).with_open_topics();
    let api = cluster.api(1);
    call(http::put(api, "/api/v1/users/ann", r#"{"password":"made-up-password"}"#));
    let ann = Options::v5("phone").user("ann", "made-up-password");
    for options in [ann, Options::v5("ann"), Options::v5("sensor")] {
        let mut client = Client::connect(cluster.mqtt(1), &options).expect("connects");
        for room in ["hall", "yard"] {
            let topic = format!("$delayed/3600/{room}/{}", options.client_id);
            assert_eq!(client.publish(&topic, "x", 1).expect("PUBACK"), 0);
        }
    }
    // More than one batch.
    let bulk = json!(vec![json!({ "topic": "bulk/x", "delay_s": 600 }); 1_000]).to_string();
    for _ in 0..2 {
        call(http::post(api, "/api/v1/publish", &bulk));
    }
    for (selection, cancelled) in
        [("user=ann&filter=hall/%23", 1), ("filter=bulk/%2B", 2_000), ("user=ann", 1), ("client=sensor", 2)]
    {
        let answer = call(http::delete(api, &format!("/api/v1/delayed?{selection}")));
        assert_eq!(answer["cancelled"], cancelled, "{selection}");
    }
    assert_eq!(waiting(api), ["hall/ann", "yard/ann"]);
}

mod heavy {
    use super::*;

    #[test]
    fn a_loss_of_quorum_delays_no_message_and_expires_no_session() {
        const OUTAGE: Duration = Duration::from_secs(12);
        const DELAY: Duration = Duration::from_secs(25);
        let mut cluster = Cluster::start_with(3, PATIENT);
        let subscriber = Options { clean_start: false, ..Options::v5("subscriber") };
        let subscriber = subscriber.prop(prop::SESSION_EXPIRY_S, Prop::U32(10));
        let mut client = Client::connect(cluster.mqtt(1), &subscriber).expect("connects");
        assert_eq!(client.subscribe(&[("later/#", 1)]).expect("SUBACK"), [1]);
        let sent = send(&cluster, 1, DELAY.as_secs(), 0..1);
        let acknowledged = Instant::now();
        client.disconnect().expect("disconnects");
        cluster.kill9(2);
        cluster.kill9(3);
        pass(OUTAGE);
        cluster.start_all();
        let mut client = Client::connect(cluster.mqtt(1), &subscriber).expect("connects");
        assert!(client.session_present, "its client could not reconnect meanwhile");
        expect(&mut client, DELAY.as_secs(), sent);
        assert!(acknowledged.elapsed() < DELAY + OUTAGE / 2, "after {:?}", acknowledged.elapsed());
    }
}
