//! Flows to each kind of target: rows arrive with their text as it was, and in order.

use std::time::Duration;

use cluster_tests::cluster::Cluster;
use cluster_tests::fresh;
use cluster_tests::mqtt::{Client, Options};
use cluster_tests::servers::{Answer, Hook, Kafka, MariaDb, Mosquitto, Redis};
use cluster_tests::wait::{eventually, pass};
use serde_json::{Value, json};

use crate::flows::{ARRIVES, Secrets, flow};

const COUNT: usize = 300;

/// A row whose text would do harm if a target took it for anything else.
fn row(number: usize) -> Value {
    json!({ "number": number, "text": format!("{number}: it's \"é\"\\ \t'); DROP TABLE x; --\r\n${{text}}") })
}

/// Sends rows through a flow to `to`, and waits until `arrived` returns all of them.
fn all_arrive(to: &str, more: &[&str], mut arrived: impl FnMut(&str) -> Vec<Value>) {
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(1, &secrets.config());
    let topic = fresh("t");
    let sql = format!("SELECT payload.number AS number, payload.text AS text FROM \"{topic}\"");
    flow(cluster.api(1), &[&["add", "rows", &sql, "--to", to], more].concat());
    let mut client = Client::connect(cluster.mqtt(1), &Options::v5(&fresh("source"))).expect("connects");
    for number in 0..COUNT {
        let code = client.publish(&topic, row(number).to_string(), 1).expect("acknowledged");
        assert!(code < 0x80, "refused with {code:#04x}");
    }
    let rows = eventually("all rows arrive", ARRIVES, || {
        pass(Duration::from_millis(100));
        Some(arrived(&topic)).filter(|rows| rows.len() >= COUNT)
    });
    assert_eq!(rows, (0..COUNT).map(row).collect::<Vec<_>>());
}

fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text:?}"))
}

#[test]
fn a_web_service_that_fails_gets_everything_in_order() {
    let hook = Hook::start();
    hook.answer(Answer::Status(503));
    let mut looks = 0;
    all_arrive(&hook.url("rows"), &["--with", "timeout_ms=500"], |_| {
        looks += 1;
        // First it fails, then it hangs for longer than a flow waits for an answer.
        match looks {
            3 => hook.answer(Answer::Nothing),
            15 => hook.answer(Answer::Status(204)),
            _ => {}
        }
        let mut known = std::collections::BTreeSet::new();
        let taken = hook.requests().into_iter().filter(|request| request.is_taken());
        // A service that answered too late gets the row again, with the same key.
        let new = taken.filter(|request| {
            assert_eq!((request.method.as_str(), request.path.as_str()), ("POST", "/rows"));
            known.insert(request.header("idempotency-key").expect("a key").to_owned())
        });
        new.map(|request| parsed(&request.body)).collect()
    });
}

#[test]
fn events_of_clients_reach_a_web_service() {
    let hook = Hook::start();
    let secrets = Secrets::new();
    let cluster = Cluster::start_with(2, &secrets.config());
    let client = fresh("door");
    for event in ["connected", "disconnected"] {
        let sql = format!("SELECT clientid FROM \"$events/{event}\" WHERE clientid = '{client}'");
        flow(cluster.api(1), &["add", event, &sql, "--to", &hook.url(event)]);
    }
    let told = |count: usize| {
        eventually("the service is told", ARRIVES, || (hook.requests().len() >= count).then_some(()));
        let requests = hook.requests().into_iter().map(|request| (request.path, parsed(&request.body)));
        requests.collect::<Vec<_>>()
    };
    let row = json!({ "clientid": client });
    let door = Client::connect(cluster.mqtt(2), &Options::v5(&client)).expect("connects");
    assert_eq!(told(1), [("/connected".to_owned(), row.clone())]);
    door.crash();
    assert_eq!(told(2)[1..], [("/disconnected".to_owned(), row)]);
}

#[test]
#[ignore = "release: needs databases"]
fn mariadb() {
    let Some(database) = MariaDb::start() else { return };
    all_arrive(&database.url(), &[], |_| {
        if database.query("SHOW TABLES LIKE 'rows'").is_empty() {
            return Vec::new();
        }
        let rows =
            database.query("SELECT JSON_ARRAY(CAST(number AS SIGNED), text) FROM `rows` ORDER BY number");
        let rows = rows.iter().map(|row| parsed(row));
        rows.map(|row| json!({ "number": row[0], "text": row[1] })).collect()
    });
}

#[test]
#[ignore = "release: needs databases"]
fn redis() {
    let Some(redis) = Redis::start() else { return };
    all_arrive(&redis.url(), &[], |_| {
        let entries = parsed(&redis.run(&["--json", "XRANGE", "rows", "-", "+"]).concat());
        let entries = entries.as_array().expect("entries").iter();
        let rows = entries.map(|entry| {
            let fields = entry[1].as_array().expect("fields");
            let of =
                |name: &str| fields.iter().position(|field| field == name).map(|at| fields[at + 1].clone());
            let number = of("number").expect("a field");
            json!({ "number": parsed(number.as_str().expect("text")), "text": of("text") })
        });
        rows.collect()
    });
}

#[test]
#[ignore = "release: needs mosquitto"]
fn another_broker() {
    let Some(broker) = Mosquitto::start() else { return };
    let options = Options::v5(&fresh("far"));
    let mut far = Client::connect(broker.server.address, &options).expect("connects");
    far.subscribe(&[("#", 1)]).expect("SUBACK");
    let mut rows = Vec::new();
    all_arrive(&broker.url(), &[], |topic| {
        while let Ok(message) = far.recv(Duration::from_millis(100)) {
            assert_eq!(message.topic, topic);
            rows.push(parsed(&message.text()));
        }
        rows.clone()
    });
}

#[test]
#[ignore = "release: starts a JVM"]
fn kafka() {
    let Some(kafka) = Kafka::start() else { return };
    all_arrive(&format!("{}/rows", kafka.url()), &[], |_| {
        let records = kafka.records("rows");
        let values = records.iter().map(|record| parsed(record["value"].as_str().expect("text")));
        values.collect()
    });
}
