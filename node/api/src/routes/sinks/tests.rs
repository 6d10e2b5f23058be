use serde_json::{Value, json};

use super::*;
use crate::streams::ReaderInfo;
use crate::testing::{Here, call};

fn reader(lag: u64, filter_bytes: usize) -> ReaderInfo {
    ReaderInfo { lag, filter: "f".repeat(filter_bytes), ..ReaderInfo::default() }
}

#[test]
fn a_listing_keeps_the_worst_of_all_parts_and_counts_the_rest() {
    let mut top = Top::of((0..100).map(|n| reader(n * 37 % 100, 1)), 3);
    top.merge(Top::of([reader(5, 1), reader(200, 1)], 3), 3);
    assert_eq!(top.items.iter().map(|reader| reader.lag).collect::<Vec<_>>(), [200, 99, 98]);
    assert_eq!(top.total, 102);
    let long = Top::of((0..100).map(|lag| reader(lag, 64 << 10)), 100);
    assert_eq!((long.items.len(), long.total), (16, 100), "names are bounded too");
}

async fn send(here: &Here, request: &'static str, body: Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let call = call(method, format!("/api/v1/{path}"));
    if body.is_null() { call } else { call.json(&body) }.send(here).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_omitted_limit_is_the_default_and_null_is_unlimited() {
    let here = Here::serving().await;
    for (request, limit, default) in
        [("PUT streams/s", "max_age_ms", 604_800_000), ("PUT queues/q", "max_bytes", 1 << 30)]
    {
        for (body, expected) in [
            (json!({ "filters": ["a"], limit: 5 }), json!(5)),
            (json!({ "filters": ["a"] }), json!(default)),
            (json!({ "filters": ["a"], limit: null }), Value::Null),
        ] {
            let (status, answer) = send(&here, request, body).await;
            assert_eq!((status, &answer[limit]), (200, &expected), "{request}: {answer}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_option_is_stored_and_a_replacement_without_it_turns_it_off() {
    let here = Here::serving().await;
    for (request, option, on, off) in [
        ("PUT queues/q", "order_by", json!("level:2"), Value::Null),
        ("PUT queues/q", "explicit_ack", json!(true), json!(false)),
        ("PUT queues/q", "dedup_window_ms", json!(120_000), Value::Null),
        ("PUT streams/s", "dedup_window_ms", json!(120_000), Value::Null),
        ("PUT streams/s", "max_per_topic", json!(3), Value::Null),
    ] {
        for (body, expected) in
            [(json!({ "filters": ["a"], option: on }), &on), (json!({ "filters": ["a"] }), &off)]
        {
            let (status, answer) = send(&here, request, body).await;
            assert_eq!((status, &answer[option]), (200, expected), "{request}: {answer}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_mistake() {
    let here = Here::serving().await;
    let (none, valid) = (Value::Null, json!({ "name": "x", "filters": ["a/#"] }));
    for request in ["POST streams", "POST queues"] {
        assert_eq!(send(&here, request, valid.clone()).await.0, 200);
    }
    assert_eq!(send(&here, "POST publish", json!({ "topic": "a/1", "qos": 1 })).await.0, 200);
    for (request, body, status, part) in [
        ("POST streams", valid.clone(), 409, "stream \"x\" already exists"),
        ("POST queues", valid.clone(), 409, "work queue \"x\" already exists"),
        ("POST streams", json!({ "filters": ["a"] }), 400, "`name`"),
        ("PUT streams/y", valid.clone(), 400, "differs"),
        ("PUT streams/a%2Fb", json!({ "filters": ["a"] }), 400, "invalid name"),
        ("PUT streams/y", json!({ "filters": [] }), 400, "1 to 16 topic filters"),
        ("PUT streams/y", json!({ "filters": ["a/#/b"] }), 400, "a/#/b"),
        ("PUT streams/y", json!({ "filters": ["$queue/x"] }), 400, "reserved"),
        ("PUT streams/y", json!({ "filters": ["a"], "max_age_ms": 0 }), 400, "maximum age"),
        ("PUT streams/y", json!({ "filters": ["a"], "max_age": 1 }), 400, "max_age_ms"),
        ("PUT queues/y", json!({ "filters": ["a"], "prefetch": 1001 }), 400, "prefetch must be at most"),
        ("PUT queues/y", json!({ "filters": ["a"], "order_by": "level:0" }), 400, "level:N"),
        ("PUT queues/y", json!({ "filters": ["a"], "dedup_window_ms": 0 }), 400, "greater than 0"),
        ("PUT streams/y", json!({ "filters": ["a"], "max_per_topic": 0 }), 400, "greater than 0"),
        (
            "PUT queues/x",
            json!({ "filters": ["a"], "order_by": "topic" }),
            409,
            "cannot change while it has jobs",
        ),
        ("GET streams/x/messages?start=7", none.clone(), 400, "offset:N"),
        ("GET streams/x/messages?start=offset:2", none.clone(), 400, "next offset is 1"),
        ("GET streams/x/messages?filter=b", none.clone(), 400, "a/#"),
        ("GET streams/y/messages", none.clone(), 404, "stream \"y\" not found"),
        ("GET streams/y/readers", none.clone(), 404, "stream \"y\" not found"),
        ("DELETE streams/y", none.clone(), 404, "stream \"y\" not found"),
        ("DELETE queues/x", none.clone(), 409, "force=true"),
        ("GET queues/y/jobs/0", none.clone(), 404, "work queue \"y\" not found"),
        ("GET queues/x/jobs?cursor=x", none.clone(), 400, "cursor"),
        ("GET queues/y/workers", none.clone(), 404, "work queue \"y\" not found"),
        ("GET queues/y/dead-letters/0", none.clone(), 404, "work queue \"y\" not found"),
        ("GET queues/x/dead-letters/0", none.clone(), 404, "no dead letter 0"),
        ("GET queues/x/dead-letters?cursor=x", none.clone(), 400, "cursor"),
    ] {
        let (got, answer) = send(&here, request, body).await;
        let message = answer["error"]["message"].as_str().unwrap_or_default();
        assert!(got == status && message.contains(part), "{request}: {got} {answer}");
    }
}
