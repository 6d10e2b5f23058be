//! Clients have the subscriptions that the server makes for them, on every node, without a SUBSCRIBE.

use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::wait::eventually;
use cluster_tests::{fresh, http};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(20);

/// Sends a request to a node's API, and returns its answer.
#[track_caller]
fn ask(cluster: &Cluster, node: usize, method: &str, path: &str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    http::json(http::request(method, cluster.api(node), path, &body))
}

fn publisher(cluster: &Cluster, node: usize) -> Client {
    Client::connect(cluster.mqtt(node), &Options::v5(&fresh("publisher"))).expect("connects")
}

/// Publishes until the client gets a message on this topic: its node subscribes a clean session after the request.
fn wait_subscribed(client: &mut Client, publisher: &mut Client, topic: &str) {
    eventually(&format!("a subscription to {topic}"), SOON, || {
        publisher.publish(topic, "x", 1).expect("acknowledged");
        client.ping().expect("connected");
        client.recv(Duration::from_millis(50)).ok()
    });
    while client.recv(Duration::from_millis(50)).is_ok() {}
}

#[test]
fn clients_have_their_subscriptions_with_connack_and_after_the_death_of_a_node() {
    let mut cluster = Cluster::start_with(3, "[clients]\nsubscriptions = [\"notice/%c\", \"all qos=0\"]");
    let mut sender = publisher(&cluster, 3);
    let clean = Options::v311(&fresh("clean"));
    let kept = Options::v5(&fresh("kept")).persistent();
    let mut clients = Vec::new();
    for options in [&clean, &kept] {
        let mut client = Client::connect(cluster.mqtt(1), options).expect("connects");
        let topic = format!("notice/{}", options.client_id);
        assert_eq!(sender.publish(&topic, "welcome", 1).expect("acknowledged"), 0, "it has a subscriber");
        let message = client.recv(SOON).expect("the first message");
        assert_eq!((message.text().as_str(), message.qos), ("welcome", 1));
        // By another node than the client's.
        let path = format!("/api/v1/clients/{}/subscriptions", options.client_id);
        ask(&cluster, 2, "POST", &path, &json!({ "subscriptions": ["news/%c"] }));
        wait_subscribed(&mut client, &mut sender, &format!("news/{}", options.client_id));
        let made_by = |path: &str| {
            let all = ask(&cluster, 3, "GET", path, &Value::Null)["subscriptions"].clone();
            all.as_array().expect("a list").iter().map(|s| s["made_by"].clone()).collect::<Vec<_>>()
        };
        assert_eq!(made_by(&path), ["connect", "api", "connect"]);
        clients.push(client);
    }

    cluster.wait_queued(2, &mut clients[1], &kept.client_id, 0, SOON);
    cluster.kill9(1);
    drop(clients);
    let news = format!("news/{}", kept.client_id);
    assert_eq!(sender.publish(&news, "while away", 1).expect("acknowledged"), 0);
    let mut client = Client::connect(cluster.mqtt(2), &kept).expect("connects");
    assert!(client.session_present);
    assert_eq!(client.texts(1, SOON).expect("the queue"), ["while away"]);
    let mut client = Client::connect(cluster.mqtt(2), &clean).expect("connects");
    let notice = format!("notice/{}", clean.client_id);
    assert_eq!(sender.publish(&notice, "again", 1).expect("acknowledged"), 0);
    assert_eq!(client.texts(1, SOON).expect("the message"), ["again"]);
}

#[test]
fn a_client_that_has_never_connected_finds_its_messages() {
    let cluster = Cluster::start(3);
    let later = Options::v5(&fresh("later")).persistent();
    let path = format!("/api/v1/clients/{}/subscriptions", later.client_id);
    let request = json!({ "subscriptions": [{ "filter": "inbox/%c", "qos": 2 }], "session_expiry_s": 60 });
    let answer = ask(&cluster, 2, "POST", &path, &request);
    let filter = format!("inbox/{}", later.client_id);
    assert_eq!(answer["subscriptions"], json!([{ "filter": filter, "result": "added" }]));
    publisher(&cluster, 3).publish(&filter, "early", 1).expect("acknowledged");
    let mut client = Client::connect(cluster.mqtt(1), &later).expect("connects");
    assert!(!client.session_present, "the client does not know of one");
    assert_eq!(client.texts(1, SOON).expect("the queue"), ["early"]);
    let (status, _) =
        http::post(cluster.api(1), "/api/v1/clients/nobody/subscriptions", r#"{"subscriptions":["a"]}"#)
            .expect("an answer");
    assert_eq!(status, 404);
}

#[test]
fn the_clients_of_a_user_follow_its_groups() {
    let cluster = Cluster::start(3).with_open_topics();
    ask(&cluster, 1, "PUT", "/api/v1/users/ann", &json!({ "password": "secret" }));
    let as_ann = |options: Options| options.user("ann", "secret");
    let away = as_ann(Options::v5(&fresh("away")).persistent());
    Client::connect(cluster.mqtt(1), &away).expect("connects").disconnect().expect("disconnects");
    let mut web = Client::connect(cluster.mqtt(1), &as_ann(Options::v5(&fresh("web")))).expect("connects");
    ask(&cluster, 2, "PUT", "/api/v1/groups/42", &json!({ "subscriptions": ["im/g/${group}"] }));
    let members = "/api/v1/groups/42/members";
    assert_eq!(ask(&cluster, 2, "POST", members, &json!({ "add": ["ann", "ben"] }))["members"], 2);
    let mut sender = publisher(&cluster, 3);
    wait_subscribed(&mut web, &mut sender, "im/g/42");
    let mut later =
        Client::connect(cluster.mqtt(3), &as_ann(Options::v311(&fresh("later")))).expect("connects");
    assert_eq!(sender.publish("im/g/42", "hello", 1).expect("acknowledged"), 0);
    for client in [&mut web, &mut later] {
        assert_eq!(client.texts(1, SOON).expect("the message"), ["hello"]);
    }
    let mut phone = Client::connect(cluster.mqtt(2), &away).expect("connects");
    eventually("the message in the queue", SOON, || {
        phone.recv(SOON).ok().filter(|message| message.text() == "hello")
    });

    ask(&cluster, 3, "POST", members, &json!({ "remove": ["ann"] }));
    eventually("no subscriber", SOON, || {
        // 0x10: No matching subscribers.
        (sender.publish("im/g/42", "gone", 1).expect("acknowledged") == 0x10).then_some(())
    });
    let rules = json!({ "rules": ["deny user ben subscribe im/secret", "allow any #"] });
    ask(&cluster, 1, "PUT", "/api/v1/rules", &rules);
    let (status, answer) =
        http::put(cluster.api(1), "/api/v1/groups/42", r#"{"subscriptions":["im/secret"]}"#)
            .expect("an answer");
    assert!(status == 409 && answer.contains("deny user ben"), "{status} {answer}");
}

/// Fails if a rule with `${group}` is not asked anew for each message.
#[test]
fn only_the_members_of_a_group_write_to_it() {
    let cluster = Cluster::start(3);
    for user in ["ann", "ben"] {
        ask(&cluster, 1, "PUT", &format!("/api/v1/users/{user}"), &json!({ "password": "secret" }));
    }
    let rules = json!({ "rules": ["allow publish,subscribe im/g/${group}"] });
    ask(&cluster, 1, "PUT", "/api/v1/rules", &rules);
    ask(&cluster, 2, "PUT", "/api/v1/groups/42", &json!({ "subscriptions": ["im/g/${group}"] }));
    let members = "/api/v1/groups/42/members";
    ask(&cluster, 2, "POST", members, &json!({ "add": ["ann"] }));
    let connect = |node: usize, user: &str| {
        Client::connect(cluster.mqtt(node), &Options::v5(&fresh(user)).user(user, "secret"))
            .expect("connects")
    };
    let (mut ann, mut ben) = (connect(1, "ann"), connect(3, "ben"));
    let mut codes = || [&mut ann, &mut ben].map(|c| c.publish("im/g/42", "x", 1).expect("acknowledged"));
    // 0x87: Not authorized.
    assert_eq!(codes(), [0, 0x87]);
    ask(&cluster, 3, "POST", members, &json!({ "remove": ["ann"] }));
    assert_eq!(codes(), [0x87, 0x87]);
}
