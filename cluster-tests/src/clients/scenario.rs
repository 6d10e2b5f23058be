//! The scenario that every client runs.

use std::time::Duration;

use serde_json::{Value, json};

use super::message::{Message, binary, check, hex};
use super::{Client, Driver, MissingFeature, Transport, Version};
use crate::cluster::Cluster;
use crate::{fresh, http, wait};

/// Message expiry in seconds; long, since no message should expire here.
const EXPIRY_S: u64 = 600;

/// Time for the node to remove a client that has sent DISCONNECT.
const LEAVES: Duration = Duration::from_secs(30);

/// The subscription identifier that the client sets.
const IDENTIFIER: u64 = 7;

type Outcome = Result<(), String>;

/// Tests delivery between all nodes at every QoS, retained messages, wills and persistent sessions; with 5.0, also
/// properties, aliases and overlapping subscriptions. `turn` selects the node to start on.
///
/// # Errors
/// The first step that failed.
pub fn play(
    cluster: &Cluster,
    client: &Client,
    version: Version,
    transport: Transport,
    turn: usize,
) -> Outcome {
    let nodes = cluster.len();
    let node = |i: usize| 1 + (turn + i) % nodes;
    let driver = client.driver(cluster)?;
    let mut scene = Scene { cluster, client, version, transport, driver, prefix: fresh("größe/µ") };
    for i in 1..=nodes {
        scene.connect_fresh(i)?;
    }
    let (from, to, third) = (node(0), node(1), node(2));
    in_step("delivery", scene.delivery())?;
    in_step("retained", scene.retained(from, to, third))?;
    in_step("will", scene.will(from, to))?;
    in_step("session", scene.session(from, to, third))?;
    if version == Version::V5 {
        in_step("properties", scene.properties(from, to))?;
        in_step("alias", scene.alias(from, to))?;
        if client.lacks(MissingFeature::Overlap).is_none() {
            in_step("overlap, clean session", scene.overlap(true, from, to, third))?;
            in_step("overlap, persistent session", scene.overlap(false, from, to, third))?;
        }
    }
    in_step("end", scene.end())
}

fn in_step(step: &str, outcome: Outcome) -> Outcome {
    outcome.map_err(|error| format!("{step}: {error}"))
}

/// The clients `n1`, `n2`, …, each connected to the node of that name, and the prefix of their topics.
struct Scene<'a> {
    cluster: &'a Cluster,
    client: &'a Client,
    version: Version,
    transport: Transport,
    driver: Driver,
    /// The prefix of all topics; not ASCII only.
    prefix: String,
}

fn n(i: usize) -> String {
    format!("n{i}")
}

impl Scene<'_> {
    fn topic(&self, name: &str) -> String {
        format!("{}/{name}", self.prefix)
    }

    fn message(&self, name: &str, qos: usize) -> Message {
        Message { topic: self.topic(name), payload: binary(name), qos, retain: false }
    }

    fn connect(&self, client: &str, i: usize, id: &str, clean: bool, will: Option<&Message>) -> Value {
        let will = will.map(|m| json!({ "topic": m.topic, "payload": m.payload, "qos": m.qos }));
        json!({
            "do": "connect", "client": client, "url": self.transport.url(self.cluster, i),
            "version": self.version.to_string(), "id": id, "clean": clean, "will": will,
        })
    }

    fn connect_fresh(&mut self, i: usize) -> Outcome {
        let command = self.connect(&n(i), i, &fresh("client"), true, None);
        self.driver.ask(&command).map(|_| ())
    }

    fn disconnect(&mut self, client: &str) -> Outcome {
        self.driver.ask(&json!({ "do": "disconnect", "client": client })).map(|_| ())
    }

    fn subscribe(&mut self, client: &str, topic: &str, qos: usize, identifier: Option<u64>) -> Outcome {
        let answer = self.driver.ask(&json!({
            "do": "subscribe", "client": client, "topic": topic, "qos": qos, "identifier": identifier,
        }))?;
        check("granted", &answer["granted"], &json!(qos))
    }

    fn publish(&mut self, client: &str, message: &Message, properties: Option<&Value>) -> Outcome {
        let mut command = message.command("publish", client);
        command["properties"] = json!(properties);
        self.driver.ask(&command).map(|_| ())
    }

    /// Checks that the next message is `want`, and returns its properties.
    fn expect(&mut self, client: &str, want: &Message) -> Result<Value, String> {
        Ok(want.expect(&mut self.driver, client)?["properties"].take())
    }

    /// Publishes from each node to each node, including itself.
    fn delivery(&mut self) -> Outcome {
        let nodes = self.cluster.len();
        for to in 1..=nodes {
            for qos in 0..=2 {
                let filter = self.topic(&format!("an {to}/{qos}/+"));
                self.subscribe(&n(to), &filter, qos, None)?;
                for from in 1..=nodes {
                    let message = self.message(&format!("an {to}/{qos}/温度 {from}"), qos);
                    self.publish(&n(from), &message, None)?;
                    self.expect(&n(to), &message)?;
                }
            }
        }
        Ok(())
    }

    fn retained(&mut self, from: usize, to: usize, third: usize) -> Outcome {
        let kept = Message { retain: true, ..self.message("behalten", 1) };
        self.publish(&n(from), &kept, None)?;
        self.subscribe(&n(to), &kept.topic, 1, None)?;
        self.expect(&n(to), &kept)?;
        let cleared = Message { payload: String::new(), ..kept.clone() };
        self.publish(&n(from), &cleared, None)?;
        self.expect(&n(to), &Message { retain: false, ..cleared })?;
        // A new subscriber gets later messages only.
        self.subscribe(&n(third), &kept.topic, 1, None)?;
        let later = Message { retain: false, ..kept };
        self.publish(&n(from), &later, None)?;
        self.expect(&n(third), &later)?;
        self.expect(&n(to), &later).map(|_| ())
    }

    fn will(&mut self, from: usize, to: usize) -> Outcome {
        // Some clients take the will as a program argument, which cannot contain byte 0.
        let will = Message { payload: hex("leb wohl, µ".as_bytes()), ..self.message("nachlass", 1) };
        self.subscribe(&n(to), &will.topic, 1, None)?;
        let mut doomed = self.client.driver(self.cluster)?;
        doomed.ask(&self.connect("doomed", from, &fresh("doomed"), true, Some(&will)))?;
        // Dropping the driver kills it without a DISCONNECT.
        drop(doomed);
        self.expect(&n(to), &will)?;

        let id = fresh("leaves");
        let leaves = self.connect("leaves", from, &id, true, Some(&will));
        self.driver.ask(&leaves)?;
        self.disconnect("leaves")?;
        // A new connection could be read first and take over before the DISCONNECT arrives.
        let api = self.cluster.api(1);
        wait::eventually("the client is gone", LEAVES, || {
            let (status, _) = http::get(api, &format!("/api/v1/clients/{id}")).ok()?;
            (status == 404).then_some(())
        });
        // Connect with the same id: the will of the first connection is sent or dropped by then.
        let again = self.connect("again", from, &id, true, None);
        self.driver.ask(&again)?;
        let instead = Message { payload: binary("no will"), ..will };
        self.publish("again", &instead, None)?;
        self.expect(&n(to), &instead)?;
        self.disconnect("again")
    }

    fn session(&mut self, from: usize, to: usize, third: usize) -> Outcome {
        let id = fresh("session");
        let present = |answer: &Value, want: bool| match &answer["session_present"] {
            Value::Null => Ok(()),
            got => check("session present", got, &json!(want)),
        };
        let connect = self.connect("session", to, &id, false, None);
        present(&self.driver.ask(&connect)?, false)?;
        let filter = self.topic("sitzung/#");
        self.subscribe("session", &filter, 2, None)?;
        self.disconnect("session")?;

        let mut missed = vec![self.message("sitzung/1", 1), self.message("sitzung/2", 2)];
        if self.client.lacks(MissingFeature::Missed).is_some() {
            missed.clear();
        }
        for message in &missed {
            self.publish(&n(from), message, None)?;
        }
        let connect = self.connect("session", third, &id, false, None);
        present(&self.driver.ask(&connect)?, true)?;
        for message in &missed {
            self.expect("session", message)?;
        }
        let live = self.message("sitzung/jetzt", 2);
        self.publish(&n(from), &live, None)?;
        self.expect("session", &live)?;
        self.disconnect("session")?;

        let connect = self.connect("session", from, &id, true, None);
        present(&self.driver.ask(&connect)?, false)?;
        self.disconnect("session")
    }

    fn properties(&mut self, from: usize, to: usize) -> Outcome {
        let identifier = self.client.lacks(MissingFeature::Identifiers).is_none().then_some(IDENTIFIER);
        let message = self.message("eigenschaften", 1);
        self.subscribe(&n(to), &message.topic, 1, identifier)?;
        let mut properties = json!({
            "user": { "größe": "5µm", "unit": "m" },
            "content_type": "application/x-größe",
            "response_topic": self.topic("antwort"),
            "correlation_data": "c0ffee",
            "message_expiry_s": EXPIRY_S,
        });
        self.publish(&n(from), &message, Some(&properties))?;
        let mut got = self.expect(&n(to), &message)?;
        let left = got["message_expiry_s"].take().as_u64().unwrap_or(0);
        if !(1..=EXPIRY_S).contains(&left) {
            return Err(format!("message expiry: {left} s left of {EXPIRY_S} s"));
        }
        properties["message_expiry_s"] = Value::Null;
        properties["identifiers"] = json!(identifier.map(|identifier| [identifier]));
        check("properties", &got, &properties)
    }

    fn alias(&mut self, from: usize, to: usize) -> Outcome {
        let message = self.message("alias", 1);
        self.subscribe(&n(to), &message.topic, 1, None)?;
        self.driver.ask(&message.command("publish_alias", &n(from)))?;
        self.expect(&n(to), &message)?;
        self.expect(&n(to), &message).map(|_| ())
    }

    /// Checks that each of two overlapping subscriptions gets each message once. A persistent session first moves to
    /// another node.
    fn overlap(&mut self, clean: bool, from: usize, to: usize, third: usize) -> Outcome {
        let client = if clean { "overlap-clean" } else { "overlap-persistent" };
        let (id, lamp) = (fresh(client), format!("{client}/lamp"));
        self.driver.ask(&self.connect(client, to, &id, clean, None))?;
        self.subscribe(client, &self.topic(&lamp), 2, Some(1))?;
        self.subscribe(client, &self.topic(&format!("{client}/#")), 2, Some(2))?;
        if !clean {
            self.disconnect(client)?;
            let mut missed = vec![self.message(&lamp, 1), self.message(&lamp, 2)];
            if self.client.lacks(MissingFeature::Missed).is_some() {
                missed.clear();
            }
            for message in &missed {
                self.publish(&n(from), message, None)?;
            }
            self.driver.ask(&self.connect(client, third, &id, false, None))?;
            for message in &missed {
                self.expect_copies(client, message, &[1, 2])?;
            }
        }
        for qos in 0..=2 {
            let message = self.message(&lamp, qos);
            self.publish(&n(from), &message, None)?;
            self.expect_copies(client, &message, &[1, 2])?;
        }
        // Only the wildcard matches this one. A duplicate would arrive before it.
        let last = self.message(&format!("{client}/last"), 2);
        self.publish(&n(from), &last, None)?;
        self.expect_copies(client, &last, &[2])?;
        self.disconnect(client)
    }

    /// Checks that the next messages are one copy of `want` for each of these subscription identifiers.
    fn expect_copies(&mut self, client: &str, want: &Message, identifiers: &[u64]) -> Outcome {
        let mut received = Vec::new();
        for _ in identifiers {
            let got = want.expect(&mut self.driver, client)?;
            // Node-RED shows which subscription matched by the node that emits the message.
            let matched = got
                .get("node")
                .map_or_else(|| got["properties"]["identifiers"].clone(), |node| json!([node]));
            received.push(matched);
        }
        received.sort_by_key(|matched| matched[0].as_u64());
        check("subscriptions", &json!(received), &identifiers.iter().map(|id| json!([id])).collect())
    }

    /// Publishes a last message to each client: it must arrive next, so nothing arrived twice.
    fn end(&mut self) -> Outcome {
        for i in 1..=self.cluster.len() {
            let last = self.message(&format!("an {i}/1/ende"), 1);
            self.publish(&n(i), &last, None)?;
            self.expect(&n(i), &last)?;
            self.disconnect(&n(i))?;
        }
        Ok(())
    }
}
