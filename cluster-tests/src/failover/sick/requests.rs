//! A probe for each kind of request, on each healthy node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};
use std::{fmt, io};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::outcome::Wait;
use crate::cluster::Cluster;
use crate::failover::probe::{Answers, granted, repeat, session_probe, sink};
use crate::mqtt::{self, Client, Options, Version};
use crate::worker::Worker;
use crate::{fresh, http};

/// The pause between an answer and the next request.
const INTERVAL: Duration = Duration::from_millis(50);
/// A probe reconnects after this long without its job or delayed message.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
const JOB_BACKOFF: Duration = Duration::from_millis(100);
/// The shortest that `$delayed` supports.
const MESSAGE_DELAY: Duration = Duration::from_secs(1);
/// One per [`INTERVAL`] makes up to 10 MB/s.
const RECORD_BYTES: usize = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Request {
    Connect,
    Subscribe,
    /// A publish for a clean session on the other healthy node.
    Direct,
    /// A publish for a clean session on the sick node.
    DirectToSick,
    /// A publish for a persistent session on the other healthy node.
    Durable,
    Retained,
    /// A publish that a stream records.
    Stream,
    JobRetry,
    Delayed,
    ApiWrite,
}

impl Request {
    pub const ALL: [Request; 10] = [
        Request::Connect,
        Request::Subscribe,
        Request::Direct,
        Request::DirectToSick,
        Request::Durable,
        Request::Retained,
        Request::Stream,
        Request::JobRetry,
        Request::Delayed,
        Request::ApiWrite,
    ];

    /// The part of the response time that the client asked for.
    fn scheduled_delay(self) -> Duration {
        match self {
            Request::JobRetry => JOB_BACKOFF,
            Request::Delayed => MESSAGE_DELAY,
            _ => Duration::ZERO,
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Request::Connect => "CONNACK",
            Request::Subscribe => "SUBACK",
            Request::Direct => "direct PUBACK",
            Request::DirectToSick => "PUBACK to sick node",
            Request::Durable => "durable PUBACK",
            Request::Retained => "retained PUBACK",
            Request::Stream => "stream PUBACK",
            Request::JobRetry => "job retry",
            Request::Delayed => "delayed message",
            Request::ApiWrite => "API write",
        })
    }
}

pub struct Probes {
    probes: Vec<(Request, Worker<Answers>)>,
    _sinks: Vec<Worker<()>>,
}

impl Probes {
    /// Returns once every probe has had an answer.
    pub fn start(cluster: &Cluster, sick: usize, [one, two]: [usize; 2]) -> io::Result<Self> {
        let mut probes = Vec::new();
        let mut sinks = Vec::new();
        for (node, other) in [(one, two), (two, one)] {
            let mqtt = cluster.mqtt(node);
            for (request, subscriber) in
                [(Request::Direct, other), (Request::DirectToSick, sick), (Request::Durable, other)]
            {
                let topic = fresh("topic");
                sinks.push(sink(cluster.mqtt(subscriber), &topic, request == Request::Durable));
                let publish = move |client: &mut Client, number| publish(client, &topic, number);
                probes.push((request, clean_probe(mqtt, publish)));
            }
            let topic = fresh("retained");
            let retain = clean_probe(mqtt, move |client, number| {
                client.retain(&topic, number.to_string(), 1).and_then(granted)
            });
            probes.extend([
                (Request::Retained, retain),
                (Request::Connect, connects(mqtt)),
                (Request::Subscribe, clean_probe(mqtt, |client, _| subscribe(client, &fresh("filter")))),
                (Request::JobRetry, job_retries(mqtt, cluster.api(node))?),
                (Request::Delayed, delayed_messages(mqtt)),
                (Request::ApiWrite, api_writes(cluster.api(node))),
            ]);
        }
        Ok(Probes { probes, _sinks: sinks })
    }

    /// Adds a publisher that fills the write buffer of every node's message store, unless the node flushes it.
    pub fn record_stream(&mut self, cluster: &Cluster, node: usize) -> io::Result<()> {
        let name = fresh("stream");
        let stream = json!({ "name": name, "filters": [name] });
        succeeded(http::post(cluster.api(node), "/api/v1/streams", &stream.to_string()))?;
        let payload = vec![b'x'; RECORD_BYTES];
        let probe = clean_probe(cluster.mqtt(node), move |client, _| {
            client.publish(&name, &payload, 1).and_then(granted)
        });
        self.probes.push((Request::Stream, probe));
        Ok(())
    }

    /// Returns the longest wait for each kind of request during `fault`, and the number of retries.
    pub fn stop(self, fault: Range<Instant>) -> (BTreeMap<Request, Wait>, u64) {
        let mut times = BTreeMap::<Request, Vec<_>>::new();
        let mut retries = 0;
        for (request, probe) in self.probes {
            let answers = probe.stop();
            retries += answers.errors;
            times.entry(request).or_default().extend(answers.times);
        }
        let waits = times
            .into_iter()
            .map(|(request, times)| (request, Wait::longest(&times, &fault, request.scheduled_delay())));
        (waits.collect(), retries)
    }
}

fn clean_probe(
    node: SocketAddr,
    ask: impl FnMut(&mut Client, u64) -> mqtt::Result<()> + Send + 'static,
) -> Worker<Answers> {
    session_probe(node, Options::v5(&fresh("probe")), INTERVAL, ask)
}

/// A probe that waits for deliveries on `filter`. Its session is persistent, so that it misses none while it reconnects.
fn subscribed_probe(
    node: SocketAddr,
    filter: String,
    mut ask: impl FnMut(&mut Client, u64) -> mqtt::Result<()> + Send + 'static,
) -> Worker<Answers> {
    session_probe(node, Options::v5(&fresh("probe")).persistent(), INTERVAL, move |client, number| {
        if number == 0 {
            subscribe(client, &filter)?;
        }
        ask(client, number)
    })
}

fn publish(client: &mut Client, topic: &str, number: u64) -> mqtt::Result<()> {
    client.publish(topic, number.to_string(), 1).and_then(granted)
}

fn subscribe(client: &mut Client, filter: &str) -> mqtt::Result<()> {
    let codes = client.subscribe(&[(filter, 1)])?;
    granted(codes.first().copied().unwrap_or(0x80))
}

fn succeeded(response: io::Result<(u16, String)>) -> io::Result<()> {
    match response? {
        (200..300, _) => Ok(()),
        (status, body) => Err(io::Error::other(format!("the API responded with {status}: {body}"))),
    }
}

fn connects(node: SocketAddr) -> Worker<Answers> {
    repeat(INTERVAL, move |_| {
        let mut client = Client::connect(node, &Options::v5(&fresh("probe")))?;
        client.send(&mqtt::disconnect(Version::V5, 0))
    })
}

fn api_writes(api: SocketAddr) -> Worker<Answers> {
    let path = format!("/api/v1/bans/user/{}", fresh("user"));
    repeat(INTERVAL, move |number| {
        let ban = json!({ "reason": format!("write {number}") });
        Ok(succeeded(http::put(api, &path, &ban.to_string()))?)
    })
}

/// Publishes each request's message until it is acknowledged, and never again: a lost one leaves the request unanswered.
struct PublishOnce {
    topic: String,
    acknowledged: Option<u64>,
}

impl PublishOnce {
    fn new(topic: String) -> Self {
        PublishOnce { topic, acknowledged: None }
    }

    fn publish(&mut self, client: &mut Client, number: u64) -> mqtt::Result<()> {
        if self.acknowledged != Some(number) {
            publish(client, &self.topic, number)?;
            self.acknowledged = Some(number);
        }
        Ok(())
    }
}

/// Each request schedules a message, and is answered by its delivery.
fn delayed_messages(node: SocketAddr) -> Worker<Answers> {
    let topic = fresh("delayed");
    let mut messages = PublishOnce::new(format!("$delayed/{}/{topic}", MESSAGE_DELAY.as_secs()));
    subscribed_probe(node, topic, move |client, number| {
        messages.publish(client, number)?;
        // Skip duplicates of earlier messages.
        while client.recv(DELIVERY_TIMEOUT)?.text() != number.to_string() {}
        Ok(())
    })
}

/// Each request enqueues a job and fails its first attempt, and is answered by the second.
fn job_retries(node: SocketAddr, api: SocketAddr) -> io::Result<Worker<Answers>> {
    let name = fresh("queue");
    let queue = json!({ "name": name, "filters": [name], "backoff_ms": JOB_BACKOFF.as_millis() as u64 });
    succeeded(http::post(api, "/api/v1/queues", &queue.to_string()))?;
    let filter = format!("$worker/{name}/#");
    let mut jobs = PublishOnce::new(name);
    // The next request completes the job. If `done` were committed but not acknowledged, this one would wait forever.
    let mut retried: Option<String> = None;
    Ok(subscribed_probe(node, filter, move |client, number| {
        if let Some(topic) = &retried {
            publish(client, &format!("{topic}/done"), number)?;
            retried = None;
        }
        jobs.publish(client, number)?;
        loop {
            // The topic is `$worker/NAME/JOB-ID/ATTEMPT/TOPIC`.
            let job = client.recv(DELIVERY_TIMEOUT)?;
            if job.text() != number.to_string() {
                publish(client, &format!("{}/done", job.topic), number)?;
            } else if job.topic.split('/').nth(3) == Some("1") {
                publish(client, &format!("{}/retry", job.topic), number)?;
            } else {
                retried = Some(job.topic);
                return Ok(());
            }
        }
    }))
}
