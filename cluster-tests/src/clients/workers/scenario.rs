//! 200 jobs with a poison job, a transient failure, a long job, a deploy and a node kill.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};

use super::process::Process;
use super::{PROGRAMS, Program, Row, Tally, Trust};
use crate::clients::Transport;
use crate::clients::message::check;
use crate::cluster::{Cluster, PATIENT};
use crate::mqtt::{Options, Publish};
use crate::wait::within;
use crate::{fresh, http, login};

pub const JOBS: usize = 200;
/// The jobs that are enqueued for the deploy, just before the kill, and after it.
const DEPLOY_JOBS: Range<usize> = 0..100;
const KILL_JOBS: Range<usize> = 100..190;
const LAST_JOBS: Range<usize> = 190..JOBS;

const POISON: usize = 10;
/// Fails on its first attempt.
const FLAKY: usize = 20;
/// Outlasts the ack timeout, and is running when its worker gets SIGTERM.
const LONG: usize = 40;
/// Is running when its worker's node is killed.
const INTERRUPTED: usize = 110;

const PREFETCH: u32 = 10;
const ACK_TIMEOUT_MS: u64 = 4_000;

/// The password that [`login::CHEAP`] is the hash of.
const PASSWORD: &str = "password";
const PRODUCER: &str = "producer";

/// Only ends a test that hangs.
const TIMEOUT: Duration = Duration::from_secs(60);

type Outcome<T = ()> = Result<T, String>;

/// The workers sleep for a numeric payload, in milliseconds.
fn payload(number: usize) -> String {
    match number {
        POISON => "poison".into(),
        FLAKY => "flaky".into(),
        LONG => (ACK_TIMEOUT_MS * 3 / 2).to_string(),
        INTERRUPTED => "3000".into(),
        _ => "5".into(),
    }
}

/// Runs all example workers concurrently against a new three-node cluster that requires authentication.
///
/// # Panics
/// When the cluster cannot be set up.
pub fn play() -> Vec<Row> {
    let mut cluster =
        Cluster::start_with(3, &format!("{PATIENT}[auth]\nrequired = true\nscram_iterations = 0\n"));
    // Workers connect to the first server: the leader, which is killed.
    let leader = cluster.leader();
    let nodes = [0, 1, 2].map(|i| 1 + (leader - 1 + i) % 3);
    let site = Site {
        api: cluster.api(nodes[1]),
        mqtt: cluster.mqtt(nodes[1]),
        servers: nodes.map(|i| Transport::Tls.url(&cluster, i)),
        killed: cluster.node(leader).name.clone(),
        trust: Trust::new(cluster.ca_file()),
    };
    let mut runs: Vec<Run> = (0..).zip(&PROGRAMS).map(|(i, program)| Run::new(&site, program, i)).collect();
    site.provision(runs.iter().map(|run| run.queue.as_str()));

    concurrently(&mut runs, Run::deploy);
    concurrently(&mut runs, Run::get_busy);
    cluster.kill9(leader);
    concurrently(&mut runs, Run::recover);
    runs.into_iter().map(Run::row).collect()
}

/// Runs a phase for every program that has not failed yet.
fn concurrently<'a>(runs: &mut [Run<'a>], phase: fn(&mut Run<'a>) -> Outcome) {
    std::thread::scope(|scope| {
        for run in runs.iter_mut().filter(|run| run.outcome.is_ok()) {
            scope.spawn(move || run.outcome = phase(run));
        }
    });
}

fn wait_for(what: &str, mut condition: impl FnMut() -> bool) -> Outcome {
    within(TIMEOUT, || condition().then_some(())).ok_or_else(|| format!("not within {TIMEOUT:?}: {what}"))
}

/// The cluster as its clients see it.
struct Site {
    /// The API and the MQTT listener of a node that survives.
    api: SocketAddr,
    mqtt: SocketAddr,
    servers: [String; 3],
    killed: String,
    trust: Trust,
}

impl Site {
    /// Creates a queue, a stream and a user for each name. The user may subscribe to its jobs, and publish nothing.
    fn provision<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let put = |path: &str, body: Value| {
            http::json(http::put(self.api, &format!("/api/v1/{path}"), &body.to_string()));
        };
        let user = json!({ "password_hash": login::CHEAP });
        put(&format!("users/{PRODUCER}"), user.clone());
        let mut rules = vec![format!("allow user {PRODUCER} publish #")];
        for name in names {
            let filters = [format!("{name}/#")];
            let queue = json!({
                "filters": filters, "prefetch": PREFETCH, "ack_timeout_ms": ACK_TIMEOUT_MS,
                "max_attempts": 3, "backoff_ms": 100, "explicit_ack": true,
            });
            put(&format!("queues/{name}"), queue);
            put(&format!("streams/{name}-log"), json!({ "filters": filters }));
            put(&format!("users/{name}"), user.clone());
            rules.push(format!("allow user {name} subscribe {name}/#"));
        }
        put("rules", json!({ "rules": rules }));
    }

    /// `null` while the cluster cannot answer.
    fn get(&self, path: &str) -> Value {
        let body = http::get(self.api, &format!("/api/v1/{path}")).map(|(_, body)| body);
        serde_json::from_str(&body.unwrap_or_default()).unwrap_or_default()
    }
}

/// One program's way through the scenario.
struct Run<'a> {
    site: &'a Site,
    program: &'static Program,
    /// Also the name of its user, and the first level of its jobs' topics.
    queue: String,
    /// The process before the deploy, and the one after it.
    workers: Vec<Process>,
    outcome: Outcome,
}

impl<'a> Run<'a> {
    fn new(site: &'a Site, program: &'static Program, index: usize) -> Self {
        Run { site, program, queue: format!("jobs{index}"), workers: Vec::new(), outcome: Ok(()) }
    }

    /// Replaces the worker while it runs the long job with a full prefetch. No job may run twice, except the flaky one.
    fn deploy(&mut self) -> Outcome {
        self.enqueue(DEPLOY_JOBS)?;
        self.start_worker()?;
        wait_for("the long job starts", || !self.attempts(LONG).is_empty())?;
        self.start_worker()?;
        self.workers[0].stop(TIMEOUT)?;
        let last = self.workers[0].events().pop().map(|event| (event.verb, event.number));
        check("the last answer before the deploy", &json!(last), &json!(["done", LONG]))?;
        self.wait_until_drained()?;
        DEPLOY_JOBS.into_iter().try_for_each(|number| {
            let expected = if number == FLAKY { json!([1, 2]) } else { json!([1]) };
            check(&format!("attempts of job {number}"), &json!(self.attempts(number)), &expected)
        })
    }

    /// Leaves the worker in the middle of a job, on the node that is about to be killed.
    fn get_busy(&mut self) -> Outcome {
        let workers = self.site.get(&format!("queues/{}/workers", self.queue));
        check("the worker's node", &workers["workers"][0]["node"], &json!(self.site.killed))?;
        self.enqueue(KILL_JOBS)?;
        wait_for("the interrupted job starts", || !self.attempts(INTERRUPTED).is_empty())
    }

    /// The same process has to reconnect and finish. Jobs may run twice now, but the kill uses none of their attempts.
    fn recover(&mut self) -> Outcome {
        self.enqueue(LAST_JOBS)?;
        self.wait_until_drained()?;
        self.workers[1].stop(TIMEOUT)?;
        for number in KILL_JOBS.chain(LAST_JOBS) {
            let attempts = BTreeSet::from_iter(self.attempts(number));
            check(&format!("attempts of job {number}"), &json!(attempts), &json!([1]))?;
        }
        self.read_stream()
    }

    /// Checks that a `$reader` subscription reaches the same per-filter callback.
    fn read_stream(&self) -> Outcome {
        let prefix = format!("$reader/{}-log@earliest", self.queue);
        let reader = self.start(&format!("{prefix}/#"), &self.site.servers[1..])?;
        let first = format!("start {prefix}/0/{}/0\n", self.queue);
        wait_for("the stream's first message arrives", || reader.output().starts_with(&first))
            .map_err(|error| format!("{error}\n{}", reader.tail()))
    }

    fn tally(&self) -> Outcome<Tally> {
        let events = self.workers.iter().flat_map(Process::events);
        let done: BTreeSet<usize> = events.filter(|e| e.verb == "done").map(|e| e.number).collect();
        let not_done: Vec<usize> = (0..JOBS).filter(|number| !done.contains(number)).collect();
        check("jobs that were not done", &json!(not_done), &json!([POISON]))?;

        let page = self.site.get(&format!("queues/{}/dead-letters", self.queue));
        let letters = page["dead_letters"].as_array().into_iter().flatten();
        let letters = letters.map(|l| json!([l["topic"], l["attempts"], l["reason"], l["detail"]])).collect();
        let (topic, reason) = (format!("{}/{POISON}", self.queue), "not a duration: poison");
        check("dead letters", &letters, &json!([[topic, 1, "failed", reason]]))?;
        Ok(Tally { done: done.len(), long_job_runs: self.attempts(LONG).len(), dead_letter: reason.into() })
    }

    fn row(self) -> Row {
        let outcome = self.outcome.clone().and_then(|()| self.tally()).map_err(|error| {
            let tails: Vec<String> = self.workers.iter().map(Process::tail).collect();
            format!("{error}\n{}\n{}", self.site.get(&format!("queues/{}", self.queue)), tails.join("\n--\n"))
        });
        Row { program: self.program, outcome }
    }

    fn start_worker(&mut self) -> Outcome {
        let worker = self.start(&format!("$worker/{}/#", self.queue), &self.site.servers)?;
        self.workers.push(worker);
        Ok(())
    }

    fn start(&self, filter: &str, servers: &[String]) -> Outcome<Process> {
        let mut command = self.program.command(&self.site.trust);
        command.env("MQTT_SERVERS", servers.join(",")).env("MQTT_FILTER", filter);
        command.env("MQTT_USERNAME", &self.queue).env("MQTT_PASSWORD", PASSWORD);
        Process::start(&command)
    }

    /// Pipelines the publishes, so that all programs reach the interrupted job at about the same time.
    fn enqueue(&self, numbers: Range<usize>) -> Outcome {
        let failed = |error| format!("enqueueing {numbers:?}: {error:?}");
        let options = Options::v5(&fresh(PRODUCER)).user(PRODUCER, PASSWORD);
        let mut producer = login::connect(self.site.mqtt, &options).map_err(failed)?;
        for number in numbers.clone() {
            let (topic, payload) = (format!("{}/{number}", self.queue), payload(number).into_bytes());
            let job = Publish { topic, payload, qos: 1, id: producer.take_id(), ..Publish::default() };
            producer.send_publish(&job).map_err(failed)?;
        }
        for _ in numbers.clone() {
            check("PUBACK", &json!(producer.next_puback(TIMEOUT).map_err(failed)?.code), &json!(0))?;
        }
        Ok(())
    }

    /// The attempt numbers with which the workers started a job.
    fn attempts(&self, number: usize) -> Vec<u32> {
        let events = self.workers.iter().flat_map(Process::events);
        events.filter(|event| event.verb == "start" && event.number == number).map(|e| e.attempt).collect()
    }

    fn wait_until_drained(&self) -> Outcome {
        wait_for("the queue drains", || self.site.get(&format!("queues/{}", self.queue))["jobs"] == 0)
    }
}
