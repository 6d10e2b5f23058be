//! An error in a list identifies the item and the field.

use serde_json::{Value, json};

use crate::testing::{Here, call};

async fn assert_rejected(here: &Here, method: &'static str, path: &str, body: Value, expected: &str) {
    let (status, response) = call(method, format!("/api/v1/{path}")).json(&body).send(here).await;
    let message = response["error"]["message"].as_str().unwrap_or_default();
    assert!(status == 400 && message.contains(expected), "{path}: expected {expected:?}, got {response}");
    assert!(!message.contains("s3cret"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_publish_names_the_message_and_field_and_publishes_nothing() {
    let here = Here::serving().await;
    let valid = json!({ "topic": "a", "payload": "x", "qos": 1, "retain": true });
    for (field, value, expected) in [
        ("payload", json!({ "temp": 21.5 }), "[2].payload: invalid type"),
        ("qos", json!("s3cret"), "[2].qos: invalid type"),
        ("qos", json!(256), "[2].qos: invalid value"),
        ("retain", json!(1), "[2].retain: invalid type"),
        ("retian", json!(true), "[2].retian: unknown field"),
        ("user_properties", json!([["a", 1]]), "[2].user_properties[0][1]: "),
        ("topic", json!("a/+"), "message 3: topic: "),
        ("topic", json!("$delayed/x/a"), "message 3: topic: "),
        ("qos", json!(3), "message 3: qos: "),
        ("delay_s", json!(u32::MAX), "message 3: delay_s: "),
        ("payload", json!("x".repeat(1 << 20)), "message 3: payload: "),
        ("content_type", json!("\0"), "message 3: content_type: "),
        ("content_type", json!("x".repeat(65_536)), "message 3: content_type: "),
        ("user_properties", json!([["a", "b"], ["a", "\0"]]), "message 3: user_properties[1]: "),
    ] {
        let mut batch = json!([valid, valid, valid, valid]);
        batch[2][field] = value;
        assert_rejected(&here, "POST", "publish", batch, expected).await;
    }
    for (body, expected) in [
        (json!([valid, {}]), "[1]: missing field `topic`"),
        (json!({ "topic": "a", "qos": "1" }), "qos: invalid type"),
        (json!("s3cret"), "expected a message or an array of messages"),
    ] {
        assert_rejected(&here, "POST", "publish", body, expected).await;
    }
    assert_eq!(call("GET", "/api/v1/retained/a").status(&here).await, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_lists_name_the_item_and_field() {
    let here = Here::serving().await;
    for (method, path) in [("POST", "clients/c/subscriptions"), ("PUT", "groups/g")] {
        for (item, expected) in [
            (json!({ "filter": "b", "qos": "s3cret" }), "subscriptions[1].qos: invalid type"),
            (json!({ "filter": "b", "nolocal": true }), "subscriptions[1].nolocal: unknown field"),
            (json!({}), "subscriptions[1]: missing field `filter`"),
            (json!(7), "subscriptions[1]: invalid type"),
            (json!({ "filter": "b", "qos": 3 }), "subscription 2: qos "),
            (json!({ "filter": "b", "retain_handling": 3 }), "subscription 2: retain_handling "),
            (json!(""), "subscription 2: missing topic filter"),
        ] {
            assert_rejected(&here, method, path, json!({ "subscriptions": ["a", item] }), expected).await;
        }
    }
    for (path, body, expected) in [
        ("groups/g/members", json!({ "add": ["ann"], "remove": ["bob", ""] }), "remove[1]: "),
        ("streams", json!({ "name": "s", "filters": ["a", 1] }), "filters[1]: "),
        ("queues", json!({ "name": "q", "filters": ["a", "b/#/c"] }), "topic filter \"b/#/c\""),
        ("flows/test", json!({ "samples": [{ "topic": "a", "qos": "1" }] }), "samples[0].qos: "),
    ] {
        assert_rejected(&here, "POST", path, body, expected).await;
    }
}
