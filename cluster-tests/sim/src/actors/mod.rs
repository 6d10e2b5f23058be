//! The simulated clients and their common parts.

mod access;
mod api_callers;
mod attendance;
pub mod cast;
mod device;
mod edge;
pub mod flow;
mod greedy;
mod group_operator;
mod hoarder;
mod lapsing;
mod logins;
mod member;
mod presence;
pub mod prober;
mod publisher;
mod reader;
mod receiver;
mod replayer;
mod retrier;
mod rival;
mod sink_operator;
mod site;
mod stream_reader;
mod subscriber;
mod tenants;
mod watcher;
mod will_client;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{FutureExt, LocalBoxFuture, try_join_all};
use serde_json::Value;
use tokio::time::Instant;
use turmoil::Sim;

use super::history::{Event, History};
use super::http::Call;
use super::rng::Rng;
use super::scenario::{Scenario, Sinks};
use super::world::World;
use cast::{
    MEMBERS, ONE, QOS1_PUBLISHERS, QOS2_PUBLISHERS, Source, Subscriber, TWINS, TWO, WATCHERS, WILL_CLIENTS,
    WITNESS,
};

/// An operator gives up a change after this long. It covers the wait for an unreachable node's lease.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Phase {
    /// The cluster forms and subscribers subscribe.
    Forming,
    /// Faults happen while publishers publish.
    Faults,
    /// No more faults; everything outstanding must arrive.
    Calm,
}

/// The current phase, shared by all clients.
#[derive(Clone, Default)]
pub struct Phases {
    now: Arc<AtomicU8>,
    is_absentee_recalled: Arc<AtomicBool>,
}

impl Phases {
    pub fn now(&self) -> Phase {
        match self.now.load(Ordering::Relaxed) {
            0 => Phase::Forming,
            1 => Phase::Faults,
            _ => Phase::Calm,
        }
    }

    pub fn begin(&self, phase: Phase, history: &History) {
        self.now.store(phase as u8, Ordering::Relaxed);
        history.world(Event::Phase(phase));
    }

    /// Lets [`cast::ABSENTEE`] reconnect.
    pub fn recall_absentee(&self) {
        self.is_absentee_recalled.store(true, Ordering::Relaxed);
    }

    pub fn is_absentee_recalled(&self) -> bool {
        self.is_absentee_recalled.load(Ordering::Relaxed)
    }
}

/// What every simulated client gets.
#[derive(Clone)]
pub struct Stage {
    pub history: History,
    pub phases: Phases,
    pub rng: Rng,
    pub world: World,
    /// Publishers that have finished: none of their messages is open.
    done: Arc<AtomicUsize>,
}

impl Stage {
    /// Marks a publisher as finished.
    pub fn finish(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    /// A random node to connect to. In the calm phase, nodes that have left the cluster are excluded: otherwise a
    /// client might try nothing else until the end.
    pub fn any_node(&mut self) -> usize {
        let nodes = 1..=self.world.nodes();
        let is_known =
            |number: &usize| self.phases.now() != Phase::Calm || !self.world.machine(*number).is_gone();
        let known: Vec<usize> = nodes.filter(is_known).collect();
        known[self.rng.between(0, known.len() as u64) as usize]
    }

    /// A stage with its own random numbers, for a concurrent task.
    pub fn fork(&mut self) -> Self {
        Self { rng: Rng::new(self.rng.between(0, u64::MAX), 0), ..self.clone() }
    }

    /// Makes a change through the API of a node with a lease, and returns the response. `None`: the change has failed,
    /// but may still take effect.
    pub async fn administer(&mut self, call: Call) -> Option<Value> {
        let node = loop {
            self.pause(10, 50).await;
            let node = self.any_node();
            if self.world.has_lease(node) {
                break node;
            }
        };
        let reply = self.world.machine(node).request(call)?;
        let reply = tokio::time::timeout(CHANGE_TIMEOUT, reply).await.ok()?.ok()?;
        reply.is_success().then_some(reply.body)
    }

    pub async fn pause(&mut self, from_ms: u64, to_ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.rng.between(from_ms, to_ms))).await;
    }

    /// As [`Self::pause`], but ends with the faults, so that it does not prolong the run.
    pub async fn pause_during_faults(&mut self, from_ms: u64, to_ms: u64) {
        let until = Instant::now() + Duration::from_millis(self.rng.between(from_ms, to_ms));
        while self.phases.now() == Phase::Faults && Instant::now() < until {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until the cluster has formed.
    pub async fn begin(&self) {
        while self.phases.now() == Phase::Forming {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

/// All clients of a run.
pub struct Cast {
    hosts: Vec<&'static str>,
    sessions: Vec<Subscriber>,
    /// More subscriptions, besides those of `sessions`, that must exist before anything is published.
    first: Vec<(&'static str, &'static str)>,
    /// Clients that finish.
    mortal: usize,
    done: Arc<AtomicUsize>,
}

impl Cast {
    /// Starts the clients that the scenario asks for.
    pub fn enter(
        sim: &mut Sim<'_>,
        scenario: &Scenario,
        seed: u64,
        history: &History,
        phases: &Phases,
        world: &World,
    ) -> Self {
        let done = Arc::new(AtomicUsize::new(0));
        let mut cast = Self {
            hosts: Vec::new(),
            sessions: Vec::new(),
            first: Vec::new(),
            mortal: 0,
            done: done.clone(),
        };
        cast.first.extend(scenario.shared.then_some((MEMBERS[0], cast::SHARED_FILTER)));
        cast.first.extend(scenario.flood.then_some((cast::HOARDER, cast::FLOOD_FILTER)));
        let mut stream = 0;
        let mut stage = || {
            stream += 1;
            Stage {
                history: history.clone(),
                phases: phases.clone(),
                rng: Rng::new(seed, stream),
                world: world.clone(),
                done: done.clone(),
            }
        };
        let source = if scenario.presubscribed { Source::Connect } else { Source::Client };
        cast.sessions.push(ONE);
        cast.sessions.extend(scenario.absentee.then_some(cast::ABSENTEE));
        let actors =
            cast.sessions.iter().map(|session| subscriber::run(*session, stage()).boxed_local()).collect();
        cast.share_host(sim, ONE.host, actors);
        let mut subscribers = vec![Subscriber { source, ..TWO }];
        subscribers.extend(scenario.twins.then_some(TWINS).into_iter().flatten());
        subscribers.extend(scenario.wills.then_some(WITNESS));
        for subscriber in subscribers {
            cast.hosts.push(subscriber.host);
            if !cast.sessions.iter().any(|known| known.client_id == subscriber.client_id) {
                cast.sessions.push(subscriber);
            }
            sim.client(subscriber.host, subscriber::run(subscriber, stage()));
        }
        let mut one: Vec<&'static str> = QOS1_PUBLISHERS[..1].to_vec();
        let mut two: Vec<&'static str> = Vec::new();
        one.extend(scenario.retained.then_some(cast::RETAINING_PUBLISHER));
        one.extend(scenario.shared.then_some(cast::SHARED_PUBLISHERS[0]));
        one.extend(scenario.expiry.then_some(cast::EXPIRING_PUBLISHER));
        one.extend(scenario.flood.then_some(cast::FLOODING_PUBLISHER));
        two.extend(&QOS2_PUBLISHERS[..scenario.exactly_once]);
        two.extend(scenario.shared.then_some(cast::SHARED_PUBLISHERS[1]));
        for name in one {
            cast.with_end(name);
            sim.client(name, publisher::qos1(name, stage()));
        }
        for name in two {
            cast.with_end(name);
            sim.client(name, publisher::qos2(name, stage()));
        }
        for name in WILL_CLIENTS.into_iter().filter(|_| scenario.wills) {
            cast.with_end(name);
            sim.client(name, will_client::run(name, stage()));
        }
        for name in MEMBERS.into_iter().filter(|_| scenario.shared) {
            cast.hosts.push(name);
            sim.client(name, member::run(name, scenario.busy_members, stage()));
        }
        for (name, filter) in WATCHERS.into_iter().filter(|_| scenario.clean) {
            cast.hosts.push(name);
            sim.client(name, watcher::run(name, filter, source, stage()));
        }
        for name in cast::RIVALS.into_iter().filter(|_| scenario.twins) {
            cast.hosts.push(name);
            sim.client(name, rival::run(name, stage()));
        }
        if scenario.retained {
            cast.hosts.push(cast::READER);
            sim.client(cast::READER, reader::run(cast::READER, stage()));
        }
        if scenario.expiry {
            cast.hosts.push(cast::LAPSING);
            sim.client(cast::LAPSING, lapsing::run(cast::LAPSING, cast::EXPIRY_FILTER, stage()));
        }
        if scenario.clean {
            for name in cast::DIRECT_PUBLISHERS {
                cast.with_end(name);
                sim.client(name, publisher::qos1(name, stage()));
            }
            cast.hosts.push(cast::PASSING);
            sim.client(cast::PASSING, lapsing::run(cast::PASSING, cast::PASSING_FILTER, stage()));
        }
        if scenario.flood {
            cast.hosts.push(cast::HOARDER);
            sim.client(cast::HOARDER, hoarder::run(cast::HOARDER, stage()));
        }
        cast.enter_features(sim, scenario, &mut stage);
        if let Some(sinks) = scenario.sinks {
            cast.enter_sinks(sim, sinks, scenario.timed_sinks, &mut stage);
        }
        cast.enter_observers(sim, scenario, &mut stage);
        if scenario.tenants {
            cast.share_host(sim, cast::SERVICE.host, tenants::clients(&mut stage));
            cast.sessions.extend(cast::TENANT_SESSIONS.into_iter().chain([cast::SERVICE]));
            cast.mortal += tenants::MORTAL;
        }
        if scenario.access {
            let (actors, mortal) = access::clients(scenario, &mut stage);
            cast.share_host(sim, cast::GUARDED_HOST, actors);
            cast.sessions.extend(cast::GUARDED_SESSIONS);
            cast.mortal += mortal;
        }
        if scenario.greedy.is_some() {
            let actors = greedy::clients(stage);
            cast.mortal += actors.len();
            cast.share_host(sim, "greedy", actors);
        }
        cast
    }

    /// Starts the clients of the features beyond MQTT itself, and those that race their own earlier connections.
    fn enter_features(&mut self, sim: &mut Sim<'_>, scenario: &Scenario, mut stage: impl FnMut() -> Stage) {
        if scenario.devices {
            let devices = (0..cast::DEVICES)
                .map(|slot| device::run(slot, scenario.device_takeovers, stage()).boxed_local());
            self.share_host(sim, "devices", devices.collect());
            self.mortal += cast::DEVICES;
        }
        if scenario.edges {
            let edges = cast::EDGES.into_iter().zip(0..);
            let mut actors: Vec<_> =
                edges.map(|(name, qos)| edge::run(name, qos, stage()).boxed_local()).collect();
            self.mortal += actors.len();
            actors.push(
                watcher::run(cast::EDGE_WATCHER, cast::EDGE_FILTER, Source::Client, stage()).boxed_local(),
            );
            self.share_host(sim, "edges", actors);
        }
        if scenario.presence {
            let actors = vec![
                subscriber::run(cast::PRESENCE_LOG, stage()).boxed_local(),
                presence::roam(stage()).boxed_local(),
                presence::watch(stage()).boxed_local(),
            ];
            self.share_host(sim, cast::PRESENCE_LOG.host, actors);
            self.sessions.push(cast::PRESENCE_LOG);
        }
        if scenario.groups {
            let actors = vec![
                subscriber::run(cast::GROUP_SESSION, stage()).boxed_local(),
                watcher::run(cast::GROUP_WATCHER, cast::GROUP_FILTER, Source::Group, stage()).boxed_local(),
                group_operator::run(stage()).boxed_local(),
            ];
            self.share_host(sim, cast::GROUP_SESSION.host, actors);
            self.sessions.push(cast::GROUP_SESSION);
            self.mortal += 1;
        }
        if scenario.delayed {
            let actors = vec![
                subscriber::run(cast::DELAYED_SUBSCRIBER, stage()).boxed_local(),
                publisher::qos2(cast::DELAYING_PUBLISHER, stage()).boxed_local(),
            ];
            self.share_host(sim, cast::DELAYED_SUBSCRIBER.host, actors);
            self.sessions.push(cast::DELAYED_SUBSCRIBER);
            self.mortal += 1;
        }
        self.sessions.extend(scenario.flow.then_some(cast::FLOW));
    }

    /// Starts the clients of the streams and the work queue.
    fn enter_sinks(
        &mut self,
        sim: &mut Sim<'_>,
        sinks: Sinks,
        is_timed: bool,
        mut stage: impl FnMut() -> Stage,
    ) {
        let mut actors = vec![
            sink_operator::declare(sinks, stage()).boxed_local(),
            publisher::qos2(cast::STREAM_PUBLISHER, stage()).boxed_local(),
            publisher::qos1(cast::JOB_PUBLISHER, stage()).boxed_local(),
            worker::run(cast::PERSISTENT_WORKER, sinks, stage()).boxed_local(),
        ];
        actors.extend(cast::CLEAN_WORKERS.map(|name| worker::run(name, sinks, stage()).boxed_local()));
        actors.extend(cast::CLEAN_READERS.map(|name| stream_reader::clean(name, stage()).boxed_local()));
        actors.extend(
            cast::PERSISTENT_READERS.map(|name| stream_reader::persistent(name, stage()).boxed_local()),
        );
        actors.extend(sinks.purges.then(|| sink_operator::purge(stage()).boxed_local()));
        actors.extend(sinks.redrives.then(|| sink_operator::redrive(stage()).boxed_local()));
        if is_timed {
            actors.extend([replayer::run(stage()).boxed_local(), retrier::run(stage()).boxed_local()]);
        }
        if sinks.has_site {
            actors.extend(site::clients(&mut stage));
            self.first.push((cast::SITE_DOWNLINK, cast::SITE_FILTER));
            self.mortal += site::MORTAL;
        }
        self.share_host(sim, "sinks", actors);
        self.first.push((cast::SINK_OPERATOR, cast::JOB_FILTER));
        self.mortal += 2 + usize::from(sinks.purges) + usize::from(sinks.redrives);
    }

    /// Starts the clients that look for stale and unavailable nodes.
    fn enter_observers(&mut self, sim: &mut Sim<'_>, scenario: &Scenario, mut stage: impl FnMut() -> Stage) {
        let mut actors = Vec::new();
        if scenario.users {
            actors.extend(logins::clients(&mut stage));
        }
        if scenario.api_keys {
            actors.extend(api_callers::clients(scenario.sinks.is_some(), &mut stage));
        }
        if scenario.flood && scenario.api_keys {
            actors.push(Box::pin(hoarder::run(cast::PURGED, stage())));
            actors.push(Box::pin(hoarder::purge(stage())));
        }
        if scenario.impairments {
            actors.extend(prober::clients(&mut stage));
        }
        if !actors.is_empty() {
            // A host whose main task has ended no longer runs the tasks that it has spawned.
            actors.push(std::future::pending().boxed_local());
            self.share_host(sim, "observers", actors);
        }
    }

    /// Runs several clients on one host: each step of the simulation visits every pair of hosts.
    fn share_host(
        &mut self,
        sim: &mut Sim<'_>,
        host: &'static str,
        actors: Vec<LocalBoxFuture<'static, turmoil::Result>>,
    ) {
        self.hosts.push(host);
        sim.client(host, try_join_all(actors).map(|ended| ended.map(drop)));
    }

    fn with_end(&mut self, name: &'static str) {
        self.hosts.push(name);
        self.mortal += 1;
    }

    /// The hosts of all clients.
    pub fn hosts(&self) -> impl Iterator<Item = &'static str> {
        self.hosts.iter().copied()
    }

    /// The persistent sessions that must not lose an acknowledged message, each once.
    pub fn sessions(&self) -> &[Subscriber] {
        &self.sessions
    }

    /// Subscriptions that must exist before anything is published: client id and filter.
    pub fn first_subscriptions(&self) -> Vec<(&'static str, &'static str)> {
        let mut all: Vec<_> = self.sessions.iter().map(|s| (s.client_id, s.filter)).collect();
        all.extend(&self.first);
        all
    }

    /// Clients that have not finished yet.
    pub fn busy(&self) -> usize {
        self.mortal - self.done.load(Ordering::Relaxed)
    }
}
