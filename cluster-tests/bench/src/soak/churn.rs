//! Clients, users and definitions that come and go. No name is used twice, and all are removed or expire.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cluster_tests::attack::Rng;
use cluster_tests::load::Credentials;
use cluster_tests::login::{BAD_PASSWORD, NOT_AUTHORIZED};
use cluster_tests::mqtt::{self, AckKind, Client, Options, Prop, Props, Publish, Will, prop};
use cluster_tests::report::thousands;
use cluster_tests::wait;
use cluster_tests::worker::{Stop, Worker};
use serde_json::json;

use super::Args;
use super::site::{NODES, Site, accepted, subscribe};

/// The prefix of every name that must be gone in the end.
pub(super) const TRANSIENT: &str = "transient-";
const THREADS: u32 = 4;
const OPERATIONS_PER_USER: usize = 12;
const EXPIRY_S: u32 = 3;
/// A stalled machine makes a few operations fail. More than this share means that the soak does not test them.
const FAILED_MAX_PERCENT: u64 = 20;
/// For rare operations, that share is less than one stall can cause.
const FAILURES_ALWAYS_TOLERATED: u64 = 2 * THREADS as u64;

type Outcome = Result<(), Box<dyn Error>>;
type Operation = fn(&mut Visitor) -> Outcome;

/// The name, weight and code of each operation.
const OPERATIONS: [(&str, usize, Operation); 12] = [
    ("clean session", 40, Visitor::clean_session),
    ("persistent session", 40, Visitor::persistent_session),
    ("will", 24, Visitor::will),
    ("shared subscription", 12, Visitor::shared_subscription),
    ("takeover", 8, Visitor::takeover),
    ("unreleased QoS 2", 8, Visitor::unreleased_publish),
    ("stream reader", 8, Visitor::stream_reader),
    ("delayed and compacted messages", 24, Visitor::delayed_and_compacted),
    ("denial", 12, Visitor::denial),
    ("failed login", 16, Visitor::failed_login),
    ("ban, key, group and flow", 3, Visitor::definitions),
    ("tenant and queue", 1, Visitor::tenant),
];

pub(super) fn transient_name() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{TRANSIENT}{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// A user property by which streams and queues deduplicate.
pub(super) fn message_id() -> Props {
    Props::default().with(prop::USER_PROPERTY, Prop::Pair("msg-id".into(), transient_name()))
}

#[derive(Default)]
struct Count {
    attempts: u64,
    failures: u64,
    last_error: String,
}

#[derive(Clone, Default)]
struct Tally(Arc<Mutex<BTreeMap<&'static str, Count>>>);

impl Tally {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<&'static str, Count>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, operation: &'static str, outcome: Outcome) {
        let mut counts = self.lock();
        let count = counts.entry(operation).or_default();
        count.attempts += 1;
        if let Err(error) = outcome {
            count.failures += 1;
            count.last_error = error.to_string();
        }
    }
}

pub(super) struct Churn {
    tally: Tally,
    threads: Vec<Worker<()>>,
}

impl Churn {
    pub fn start(site: &Arc<Site>, args: &Args) -> Self {
        let tally = Tally::default();
        let interval = Duration::from_secs(THREADS.into()).div_f64(args.rate as f64);
        let spawn = |thread: u32| {
            let visitor = Visitor {
                site: site.clone(),
                rng: Rng::new(args.seed, thread.into()),
                node: 0,
                user: Credentials::default(),
                to_delete: Vec::new(),
                began: Instant::now(),
                duration: args.seconds,
            };
            let tally = tally.clone();
            Worker::spawn(move |stop| visitor.run(interval, &tally, stop))
        };
        let threads = (0..THREADS).map(spawn).collect();
        Churn { tally, threads }
    }

    pub fn progress(&self) -> String {
        let counts = self.tally.lock();
        let attempts = counts.values().map(|count| count.attempts).sum();
        let failures: u64 = counts.values().map(|count| count.failures).sum();
        format!("{} operations ({failures} failed)", thousands(attempts))
    }

    /// Stops and cleans up. Returns the operations that failed too often.
    pub fn stop(self) -> Vec<String> {
        self.threads.into_iter().for_each(Worker::stop);
        let mut too_many = Vec::new();
        for (operation, Count { attempts, failures, last_error }) in self.tally.lock().iter() {
            let summary =
                format!("{operation}: {failures} of {attempts} failed, the last with: {last_error}");
            if *failures > FAILURES_ALWAYS_TOLERATED && failures * 100 > attempts * FAILED_MAX_PERCENT {
                too_many.push(summary);
            } else if *failures > 0 {
                eprintln!("{summary}");
            }
        }
        too_many
    }
}

/// One thread of the churn.
struct Visitor {
    site: Arc<Site>,
    rng: Rng,
    /// The node of the current user's API requests. It orders a removal after a creation that has timed out.
    node: usize,
    user: Credentials,
    /// API paths to delete along with the current user.
    to_delete: Vec<String>,
    began: Instant,
    duration: Duration,
}

impl Visitor {
    fn run(mut self, interval: Duration, tally: &Tally, stop: &Stop) {
        let weighted = OPERATIONS.iter().flat_map(|entry| std::iter::repeat_n(entry, entry.1));
        let choices = Vec::from_iter(weighted);
        while !stop.is_requested() {
            self.node = self.rng.below(NODES);
            tally.record("new user", self.replace_user());
            for _ in 0..OPERATIONS_PER_USER {
                let due = Instant::now() + interval;
                let &&(name, _, operation) = self.rng.pick(&choices);
                tally.record(name, operation(&mut self));
                wait::pass(due.saturating_duration_since(Instant::now()));
            }
            while let Some(path) = self.to_delete.pop() {
                tally.record("removal", self.site.delete(self.node, &path).map_err(Into::into));
            }
        }
    }

    fn replace_user(&mut self) -> Outcome {
        let name = transient_name();
        self.to_delete.push(format!("/users/{name}"));
        self.user = self.site.add_user(self.node, &name, "")?;
        Ok(())
    }

    /// A new topic that the ACL grants to the current user.
    fn topic(&self) -> String {
        format!("devices/{}/{}", self.user.0, transient_name())
    }

    /// The options of a new client of the current user.
    fn options(&self, expiry_s: u32) -> Options {
        let options = Options::v5(&transient_name()).user(&self.user.0, &self.user.1);
        Options { clean_start: false, ..options.prop(prop::SESSION_EXPIRY_S, Prop::U32(expiry_s)) }
    }

    fn connect(&mut self, options: &Options) -> mqtt::Result<Client> {
        self.site.connect(self.rng.below(NODES), options)
    }

    fn clean_or_persistent(&mut self) -> mqtt::Result<Client> {
        let expiry_s = *self.rng.pick(&[0, EXPIRY_S]);
        self.connect(&self.options(expiry_s))
    }

    /// Leaves a retained message to expire, or clears it.
    fn clean_session(&mut self) -> Outcome {
        let topic = self.topic();
        let mut client = self.connect(&self.options(0))?;
        subscribe(&mut client, &topic)?;
        subscribe(&mut client, &format!("{topic}/+/state/#"))?;
        let expiry = Props::default().with(prop::MESSAGE_EXPIRY_S, Prop::U32(EXPIRY_S));
        accepted(client.publish_with(&topic, [0; 120], 1, true, expiry)?)?;
        if self.rng.chance(50) {
            accepted(client.retain(&topic, "", 1)?)?;
        }
        Ok(client.disconnect()?)
    }

    /// Expires with unacknowledged messages.
    fn persistent_session(&mut self) -> Outcome {
        let topic = self.topic();
        let mut client = self.connect(&self.options(EXPIRY_S))?;
        client.auto_ack = false;
        subscribe(&mut client, &format!("{topic}/#"))?;
        subscribe(&mut client, "broadcast")?;
        accepted(client.publish(&topic, [0; 400], 1)?)?;
        Ok(client.disconnect()?)
    }

    fn will(&mut self) -> Outcome {
        let delay_s = *self.rng.pick(&[0, 1]);
        let will = Will { delay_s, ..Will::new(&self.topic(), "gone", 1) };
        self.connect(&self.options(2 * delay_s).will(will))?.crash();
        Ok(())
    }

    fn shared_subscription(&mut self) -> Outcome {
        let topic = self.topic();
        let mut client = self.clean_or_persistent()?;
        client.auto_ack = false;
        subscribe(&mut client, &format!("$share/{}/{topic}", transient_name()))?;
        accepted(client.publish(&topic, [0; 100], 1)?)?;
        Ok(client.disconnect()?)
    }

    fn takeover(&mut self) -> Outcome {
        let options = self.options(EXPIRY_S);
        let mut first = self.connect(&options)?;
        subscribe(&mut first, &self.topic())?;
        Ok(self.connect(&options)?.disconnect()?)
    }

    fn unreleased_publish(&mut self) -> Outcome {
        let topic = self.topic();
        let mut client = self.connect(&self.options(EXPIRY_S))?;
        subscribe(&mut client, &topic)?;
        client.send_publish(&Publish { topic, qos: 2, id: 9, ..Publish::default() })?;
        Ok(accepted(client.await_ack(AckKind::PubRec, 9)?)?)
    }

    fn stream_reader(&mut self) -> Outcome {
        let mut client = self.clean_or_persistent()?;
        subscribe(&mut client, &format!("$reader/orders@last:2/+/orders/{}", transient_name()))?;
        Ok(client.disconnect()?)
    }

    fn delayed_and_compacted(&mut self) -> Outcome {
        let name = transient_name();
        let mut client = self.connect(&self.site.as_backend(&name))?;
        accepted(client.publish(&format!("$delayed/2/latest/{name}"), "new", 1)?)?;
        accepted(client.publish_with(&format!("latest/{name}"), "old", 1, false, message_id())?)?;
        accepted(client.publish("broadcast", "news", 1)?)?;
        Ok(client.disconnect()?)
    }

    fn denial(&mut self) -> Outcome {
        let topic = format!("forbidden/{}", transient_name());
        let mut client = self.connect(&self.options(0))?;
        let mut codes = client.subscribe(&[(&topic, 1)])?;
        codes.push(client.publish(&topic, "", 1)?);
        if codes == [NOT_AUTHORIZED; 2] { Ok(()) } else { Err(format!("reason codes {codes:x?}").into()) }
    }

    fn failed_login(&mut self) -> Outcome {
        let mut options = Options::v5(&transient_name());
        options.username = Some(transient_name());
        // A wrong password costs a slow hash, so most send none.
        if self.rng.chance(2) {
            options.password = Some(transient_name().into());
        }
        match self.connect(&options) {
            Err(mqtt::Error::Refused(BAD_PASSWORD | NOT_AUTHORIZED)) => Ok(()),
            Err(error) => Err(error.into()),
            Ok(_) => Err("an unknown user has logged in".into()),
        }
    }

    fn definitions(&mut self) -> Outcome {
        let name = transient_name();
        let site = &self.site;
        let node = self.node;
        self.to_delete.extend(["apikeys", "groups", "flows"].map(|kind| format!("/{kind}/{name}")));
        site.put(node, &format!("/bans/client/{name}"), &json!({ "for_s": EXPIRY_S }))?;
        site.request(node, "POST", "/apikeys", &json!({ "name": name, "role": "viewer" }))?;
        site.put(node, &format!("/groups/{name}"), &json!({ "subscriptions": [self.topic()] }))?;
        site.request(node, "POST", &format!("/groups/{name}/members"), &json!({ "add": [self.user.0] }))?;
        let flow = json!({ "sql": r#"SELECT topic FROM "latest/#""#, "to": site.hook.url(&name) });
        Ok(site.put(node, &format!("/flows/{name}"), &flow)?)
    }

    /// Removing a tenant or a queue starts an erasure, which rewrites the message store and purges the Raft log. That
    /// would hide their growth, so every other sixth of the run has none.
    fn tenant(&mut self) -> Outcome {
        let sixth = self.began.elapsed().div_duration_f64(self.duration / 6) as u32;
        if sixth % 2 == 1 || sixth >= 6 {
            return Ok(());
        }
        let name = transient_name();
        let site = &self.site;
        let node = self.node;
        self.to_delete.extend(["tenants", "queues"].map(|kind| format!("/{kind}/{name}?force=true")));
        site.put(node, &format!("/queues/{name}"), &json!({ "filters": ["latest/#"] }))?;
        site.put(node, &format!("/tenants/{name}"), &json!({ "quotas": { "publish_rate": 100 } }))?;
        let query = format!("?tenant={name}");
        site.put(node, &format!("/streams/{name}{query}"), &json!({ "filters": ["#"] }))?;
        let (user, password) = site.add_user(node, &transient_name(), &query)?;
        let mut client = self.connect(&Options::v5(&name).user(&user, &password).persistent())?;
        subscribe(&mut client, "tenant/#")?;
        accepted(client.retain(&format!("tenant/{name}"), "state", 1)?)?;
        Ok(client.disconnect()?)
    }
}
