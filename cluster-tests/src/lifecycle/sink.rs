//! The destinations of the load: how to create each, and how to read what it has.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::ledger::{Account, Arrival, Ledger, Origin};
use super::load::persistent;
use super::region::{command, command_with, list, try_command, when_healthy};
use crate::backlog::connect;
use crate::mqtt::{Client, Options};
use crate::servers::{Hook, Request};
use crate::wait::wall_ms;
use crate::{fresh, http};

/// Bounds one connection of a consumer, which the load would otherwise keep busy while it waits for a lost message.
const CONSUME_TIMEOUT: Duration = Duration::from_secs(10);
/// Covers the time from the last command of a change to the date of its log entry.
const CHANGE_MARGIN_MS: u64 = 500;
pub(super) const ADD_COMMAND_STREAM: &str = "stream add commands commands/#";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Stream,
    WorkQueue,
    /// An offline persistent session, subscribed at QoS 2.
    Session,
    NodeFlow,
    ClusterFlow,
    /// The center's stream of the orders that the bridge has sent.
    BridgeUp,
    /// The site's stream of the commands that the bridge has received.
    BridgeDown,
    /// The jobs that the center's ordered queue has accepted, as the center's stream records them.
    Tasks,
    /// The messages in the center's stream that a clone's bridge has sent.
    CloneUp,
    /// The dead letters of the bridge, at the site.
    DeadLetters,
}

impl Kind {
    fn origin(self) -> Origin {
        match self {
            Kind::Stream
            | Kind::WorkQueue
            | Kind::Session
            | Kind::NodeFlow
            | Kind::ClusterFlow
            | Kind::BridgeUp => Origin::Site,
            Kind::BridgeDown => Origin::Center,
            Kind::Tasks => Origin::Task,
            Kind::CloneUp => Origin::Clone,
            Kind::DeadLetters => Origin::Denied,
        }
    }
}

/// The kinds whose messages cross the bridge, exactly once and in order.
const BRIDGED: [Kind; 4] = [Kind::BridgeUp, Kind::BridgeDown, Kind::Tasks, Kind::CloneUp];

/// The kinds whose names are reused. The bridge stays, because the center must keep recognizing it.
pub(super) const REUSED: [Kind; 5] =
    [Kind::Stream, Kind::WorkQueue, Kind::Session, Kind::NodeFlow, Kind::ClusterFlow];

#[derive(Clone, Copy)]
pub(super) struct Endpoints {
    pub api: SocketAddr,
    pub mqtt: SocketAddr,
    pub center_api: SocketAddr,
}

#[derive(Clone)]
pub(super) struct Sink {
    pub kind: Kind,
    pub account: Account,
    /// The end of the last command that created or rewrote it.
    pub changed_ms: u64,
    /// A flow's path at the webhook, which differs from its namesake's.
    path: String,
}

impl Sink {
    /// Removes its namesake, if there is one, and creates it. The caller sets up the center and the bridge.
    pub fn create(kind: Kind, at: Endpoints, hook: &Hook) -> Self {
        let began_ms = wall_ms();
        let path = fresh("rows");
        match kind {
            Kind::Stream => {
                remove(at.api, "stream rm orders");
                command(at.api, "stream add orders orders/# staging/#");
            }
            Kind::WorkQueue => {
                remove(at.api, "queue rm jobs --force");
                command(at.api, "queue add jobs orders/# --prefetch 32");
            }
            Kind::Session => {
                let mut client = connect(at.mqtt, &Options { clean_start: true, ..persistent("backend") });
                assert_eq!(client.subscribe(&[("orders/#", 2)]).expect("SUBACK"), [2]);
                client.disconnect().expect("disconnects");
            }
            Kind::NodeFlow => replace_flow(at.api, "node", &hook.url(&path)),
            Kind::ClusterFlow => replace_flow(at.api, "cluster", &hook.url(&path)),
            Kind::BridgeDown => command(at.api, ADD_COMMAND_STREAM),
            Kind::BridgeUp | Kind::Tasks | Kind::CloneUp | Kind::DeadLetters => {}
        }
        let changed_ms = wall_ms();
        let mut account = Account::new(kind.origin(), began_ms..=changed_ms);
        if BRIDGED.contains(&kind) {
            account.require_sequence();
        }
        Sink { kind, account, changed_ms, path: format!("/{path}") }
    }

    /// Whether a state that is complete up to this time has its last change.
    pub fn is_restored_by(&self, promised_ms: u64) -> bool {
        self.changed_ms + CHANGE_MARGIN_MS <= promised_ms
    }

    /// Whether reading removes its messages.
    pub fn is_consumed(&self) -> bool {
        matches!(self.kind, Kind::WorkQueue | Kind::Session)
    }

    /// Records what a stream has, or what a consumer receives. Flows deliver to [`Sink::receive`] instead.
    pub fn read(&mut self, at: Endpoints, ledger: &Ledger, cutoff_ms: u64) {
        match self.kind {
            Kind::Stream => self.reread(at.api, "orders", "#"),
            Kind::BridgeUp => self.reread(at.center_api, "uplink", "site/orders/#"),
            Kind::Tasks => self.reread(at.center_api, "uplink", "site/tasks/#"),
            Kind::CloneUp => self.reread(at.center_api, "uplink", "site/samples/#"),
            Kind::BridgeDown => self.reread(at.api, "commands", "commands/site"),
            Kind::DeadLetters => self.reread_dead_letters(at.api),
            Kind::Session => self.consume(connect(at.mqtt, &persistent("backend")), ledger, cutoff_ms),
            Kind::WorkQueue => {
                let mut worker = connect(at.mqtt, &Options::v5("worker"));
                // Jobs can precede a failure, and are then acknowledged already.
                let _ = worker.subscribe(&[("$queue/jobs", 1)]);
                self.consume(worker, ledger, cutoff_ms);
            }
            Kind::NodeFlow | Kind::ClusterFlow => {}
        }
    }

    /// Records the rows of a request to the webhook, if it was this flow's and was accepted.
    pub fn receive(&mut self, request: &Request) {
        if request.path != self.path || !request.is_taken() {
            return;
        }
        let rows: Vec<Value> = serde_json::from_str(&request.body).expect("a batch of rows");
        for row in rows {
            self.account.record(Arrival { number: row["n"].as_u64(), date_ms: row["timestamp"].as_u64() });
        }
    }

    fn reread(&mut self, api: SocketAddr, stream: &str, filter: &str) {
        self.account.clear();
        for message in read_topics(api, stream, filter) {
            // A stream's own timestamps never decrease, so only a bridge's origin time has to be the true date.
            let date_ms = if self.kind == Kind::BridgeUp { message.origin_ms } else { None };
            self.account.record(Arrival { number: message.payload["n"].as_u64(), date_ms });
        }
    }

    fn reread_dead_letters(&mut self, api: SocketAddr) {
        self.account.clear();
        let listing = list(api, "queue dead ls flow:oslo-up --limit 0");
        let letters = listing.iter().filter_map(|letter| {
            let (_, body) =
                http::get(api, &format!("/api/v1/queues/flow:oslo-up/dead-letters/{}", letter["id"])).ok()?;
            parse_message(&body)
        });
        for letter in letters {
            self.account.record(Arrival { number: letter.payload["n"].as_u64(), date_ms: None });
        }
    }

    fn consume(&mut self, mut client: Client, ledger: &Ledger, cutoff_ms: u64) {
        let mut missing: BTreeSet<u64> = self.account.missing(ledger, cutoff_ms).into_iter().collect();
        let deadline = Instant::now() + CONSUME_TIMEOUT;
        let mut timeout = CONSUME_TIMEOUT;
        // Only an error shows that the client holds no acknowledged message that it has not returned.
        while let Ok(message) = client.recv(timeout) {
            let payload: Value = serde_json::from_slice(&message.payload).expect("JSON");
            let number = payload["n"].as_u64();
            self.account.record(Arrival { number, date_ms: None });
            if let Some(number) = number {
                missing.remove(&number);
            }
            timeout = if missing.is_empty() {
                Duration::ZERO
            } else {
                deadline.saturating_duration_since(Instant::now())
            };
        }
        // A failure causes only redeliveries.
        let _ = client.disconnect();
    }
}

/// Runs an `rm` command for something that may not exist.
pub(super) fn remove(api: SocketAddr, line: &str) {
    const NOT_FOUND: i32 = 3;
    let arguments: Vec<&str> = line.split(' ').chain(["--yes"]).collect();
    let output = when_healthy(api, &arguments);
    assert!(matches!(output.code, Some(0 | NOT_FOUND)), "{line}: {output:?}");
}

/// Names the flow after its guarantee.
fn replace_flow(api: SocketAddr, guarantee: &str, url: &str) {
    const SQL: &str = r#"SELECT payload.n AS n, timestamp FROM "orders/#""#;
    let name = format!("{guarantee}-rows");
    remove(api, &format!("flow rm {name}"));
    command_with(
        api,
        &["flow", "add", &name, SQL, "--to", url, "--guarantee", guarantee, "--with", "batch=100"],
    );
}

pub(super) struct StreamMessage {
    pub topic: String,
    pub payload: Value,
    origin_ms: Option<u64>,
}

/// Reads a stream of JSON payloads. A failed read returns a prefix, so that the rest counts as missing.
pub(super) fn read_stream(api: SocketAddr, name: &str) -> Vec<StreamMessage> {
    read_topics(api, name, "#")
}

/// Like [`read_stream`], for the messages that match a filter.
pub(super) fn read_topics(api: SocketAddr, name: &str, filter: &str) -> Vec<StreamMessage> {
    let output = try_command(api, &format!("stream read {name} --filter {filter} --limit 0"));
    if output.code != Some(0) {
        eprintln!("cannot read the stream {name}: {}", output.stderr.trim());
    }
    output.stdout.lines().filter_map(parse_message).collect()
}

fn parse_message(line: &str) -> Option<StreamMessage> {
    let message: Value = serde_json::from_str(line).ok()?;
    let payload = STANDARD.decode(message["payload_base64"].as_str()?).ok()?;
    let mut properties = message["user_properties"].as_array().into_iter().flatten();
    let origin = properties.find(|pair| pair[0] == "rookery-origin-time");
    Some(StreamMessage {
        topic: message["topic"].as_str()?.to_owned(),
        payload: serde_json::from_slice(&payload).ok()?,
        origin_ms: origin.and_then(|pair| pair[1].as_str()?.parse().ok()),
    })
}
