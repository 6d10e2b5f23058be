//! Starts a member: opens its data, starts Raft, and opens the listeners for clients.

use std::sync::Arc;
use std::time::Duration;

use accounting::MemoryAccount;
use backlog::MessageStore;
use broker::BacklogBudget;
use broker::telemetry::Spans;
use broker::trace::traces_server;
use broker::{Front, LeaseLossRules};
use cluster::peer::{self, Connector, Keyring};
use cluster::raft::{self, NodeConfig, Snapshots};
use cluster::store::{DataDir, Identity, LogOptions, LogStore, OpenError};
use futures::future::BoxFuture;
use net::Bound;
use session::Context;
use state::NodeId;
use tracing::{error, warn};
use util::env;

use super::{Ended, Node, address_book, session_limits};
use crate::access::{Authenticators, access, log_in_rules, permissions};
use crate::error::StartError;
use crate::formation::{join_secret, receive};
use crate::listeners::offered;
use crate::logins::LoginCaches;
use crate::member::{Member, Parts};
use crate::memory::{memory_budget, memory_limit_bytes};
use crate::overload::{self, Watched};
use crate::ticket_exchange::TicketExchange;
use crate::{client_id_conflicts, clock_skew, disk, reach, shown, sys, traces};

impl Node {
    /// Starts Raft and the peer listener. Opens the clients' listeners once this node's epoch has started.
    ///
    /// Boxed, because an `async fn` is compiled in the crate that polls it, with every task that it spawns. openraft and
    /// the peer listener would end up in the API crate, which the `release` profile barely optimizes.
    #[inline(never)]
    pub(super) fn start_member(
        self: &Arc<Self>,
        keyring: Keyring,
        known: Vec<(NodeId, String)>,
    ) -> BoxFuture<'_, Result<Arc<Member>, StartError>> {
        Box::pin(self.start_member_unboxed(keyring, known))
    }

    async fn start_member_unboxed(
        self: &Arc<Self>,
        keyring: Keyring,
        known: Vec<(NodeId, String)>,
    ) -> Result<Arc<Member>, StartError> {
        let secret = join_secret(&self.config()).await?;
        let (log, snapshots, messages, backlog_budget) = self.open_stores().await?;
        let written = log.clone();
        let config = self.config();
        let cluster_config = &config.cluster;
        let consensus = NodeConfig {
            heartbeat_ms: config.heartbeat_ms(),
            election_min_ms: cluster_config.election_min_ms,
            election_max_ms: cluster_config.election_max_ms,
            voters: cluster_config.voters as usize,
            dead_after_ms: cluster_config.voter_timeout_ms,
            zone: config.node.zone.clone(),
            founders: self.founders(&snapshots).await?,
            snapshot_log_bytes: cluster_config.snapshot_log_bytes,
            kept_log_bytes: cluster_config.kept_log_bytes,
            has_log_reader: config.archive.url.is_some(),
            incoming_dir: Some(self.dir.snapshots()),
            seeds: cluster_config.seeds.iter().map(ToString::to_string).collect(),
            ..NodeConfig::default()
        };
        let member = Member::start(Parts {
            events: self.events().clone(),
            identity: self.identity.clone(),
            keyring: keyring.clone(),
            info: self.info.clone(),
            consensus,
            log,
            snapshots,
            messages: Arc::new(messages),
            memory: MemoryAccount::new(memory_limit_bytes(config.limits.max_memory_bytes).unwrap_or(0)),
            backlog_budget,
            connector: Connector::new(&keyring),
            known,
            disk: self.monitors.disk.clone(),
            lease_loss: LeaseLossRules::new(
                cluster_config.minority,
                cluster_config.lease_patience_ms,
                config.worst_election_ms(),
            ),
            permissions: permissions(&config),
            delayed_limits: memory_budget(&config.limits).delayed,
            downtime: cluster_config.into(),
            runtime: self.runtime.clone(),
        })
        .await?;
        let Some((mqtt, peer)) = self.listeners.lock().take() else {
            return Err(StartError::Change("this node is stopping".to_owned()));
        };
        let mut stopping = self.lifecycle.stopping();
        let traces = member.for_members(traces_server(self.monitors.traces.clone()));
        let inquiry = member.for_members(peer::inquiry_server(self.inquiries.answerer(self)));
        let sys = member.for_members(sys::server(self));
        let mut routes = member.routes().add_service(traces).add_service(inquiry).add_service(sys);
        routes = routes.add_service(member.for_members(crate::flows::checks_server(self)));
        // A node without TLS has no use for the other nodes' ticket keys.
        let tickets = (!self.acceptors.is_empty())
            .then(|| TicketExchange::new(self.ticket_keys.clone(), member.clone()));
        if let Some(tickets) = &tickets {
            routes = routes.add_service(member.for_members(tickets.server()));
            env::spawn_on(&self.runtime, tickets.clone().run(self.lifecycle.stopping()));
        }
        let caches = LoginCaches::new(&keyring.seed(), config.auth.share_logins, &member.broker);
        let _ = self.mqtt.login_caches.set(caches.clone());
        routes = routes.add_service(member.for_members(caches.server(self.lifecycle.stopping())));
        if let Some(secret) = secret {
            routes = routes.add_service(peer::formation_server(self.id(), secret, receive(&member)));
        }
        self.member.write().replace(member.clone());
        let paused = self.formation.peers_paused.subscribe();
        // Set this before another member can ask for it.
        member.raft.set_trouble(self.trouble());
        env::spawn_on(&self.runtime, async move {
            // The peer listener stays open until Raft has stopped.
            let stopped = async move {
                let _ = stopping.wait_for(|stop| *stop).await;
            };
            let incoming = peer::pausable(peer::incoming(peer, keyring), paused);
            if let Err(error) = peer::serve(routes, incoming, stopped).await {
                error!(%error, "the peer listener stopped");
            }
        });
        member.start_epoch();
        if let Some(standby) = self.standby() {
            // Not on the runtime of Raft: signing and TLS take milliseconds per object.
            let archiver = env::spawn(crate::archive::run(
                member.clone(),
                standby.archive().clone(),
                config.archive.clone(),
            ));
            let mut stopping = self.lifecycle.stopping();
            env::spawn(async move {
                let _ = stopping.wait_for(|stop| *stop).await;
                archiver.abort();
            });
        }
        let (on, stop) = (self.dir.clone(), self.lifecycle.stopping());
        env::spawn_on(&self.runtime, disk::watch(self.clone(), on, written, member.clone(), stop));
        env::spawn_on(
            &self.runtime,
            clock_skew::watch(self.monitors.clock_skew.clone(), member.clone(), self.lifecycle.stopping()),
        );
        env::spawn_on(
            &self.runtime,
            reach::watch(self.monitors.reach.clone(), member.clone(), self.lifecycle.stopping()),
        );
        env::spawn_on(&self.runtime, address_book::save_addresses(member.clone(), self.identity.clone()));
        env::spawn_on(&self.runtime, address_book::save_ips(member.clone(), self.identity.clone()));
        env::spawn_on(
            &self.runtime,
            traces::share(self.monitors.traces.clone(), member.clone(), self.lifecycle.stopping()),
        );
        env::spawn_on(&self.runtime, caches.clone().run(member.clone(), self.lifecycle.stopping()));
        env::spawn_on(&self.runtime, self.clone().notice_removal(member.clone()));
        env::spawn_on(&self.runtime, client_id_conflicts::log(self.clone(), member.clone()));
        env::spawn_on(&self.runtime, self.clone().notice_failure(member.clone()));
        env::spawn_on(&self.runtime, self.clone().notice_twin(member.clone()));
        let node = self.clone();
        let serving = member.clone();
        env::spawn(async move {
            // Accept clients once this node has applied the start of its epoch and has the stored messages, all
            // expected voters vote, and the cluster is at the serving floor or above.
            serving.broker.node.epoch_begun().await;
            let mut stopping = node.lifecycle.stopping();
            let prepared = async {
                node.wait_for_voters(&serving, &caches).await;
                if let Some(tickets) = tickets {
                    tickets.catch_up().await;
                }
            };
            tokio::select! {
                () = prepared => {}
                _ = stopping.wait_for(|stop| *stop) => return,
            }
            // Flows come first: they must see the first message of the first client.
            let opened = match node.flows.start(&node, &serving) {
                Ok(()) => {
                    tokio::select! {
                        () = node.flows.loaded(&serving.broker) => {}
                        _ = stopping.wait_for(|stop| *stop) => return,
                    }
                    node.open(&serving, &caches, mqtt).await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = opened {
                error!(%error, "cannot serve clients");
                node.lifecycle.fail(error.to_string());
            }
            let interval = Duration::from_secs(node.config().mqtt.sys_interval_s.into());
            if !interval.is_zero() {
                let stop = node.lifecycle.stopping();
                sys::tell(node, serving, interval, stop).await;
            }
        });
        Ok(member)
    }

    /// How many voters a new cluster with `cluster.expect` must have before it serves clients. 0: it serves at once, as
    /// a cluster that starts with a backup or recovered data does.
    async fn founders(&self, snapshots: &Snapshots) -> Result<usize, StartError> {
        if !self.identity.is_founding() {
            return Ok(0);
        }
        let (snapshots, config) = (snapshots.clone(), self.config());
        let is_new = env::blocking(move || snapshots.is_empty()).await.map_err(StartError::Open)?;
        let founders = raft::voters_among(config.cluster.expect as usize, config.cluster.voters as usize);
        Ok(if is_new { founders } else { 0 })
    }

    async fn wait_for_voters(&self, member: &Member, caches: &LoginCaches) {
        member.broker.backlogs.repair.settled(|why| self.mqtt.set_waits_for(Some(why.to_string()))).await;
        member.raft.voters().wait_for_expected(|why| self.mqtt.set_waits_for(Some(why))).await;
        member.feature_level_agreed(|why| self.mqtt.set_waits_for(Some(why.to_owned()))).await;
        self.mqtt.set_waits_for(Some("copying cached logins from the other nodes".to_owned()));
        caches.warm_up().await;
        self.mqtt.set_waits_for(None);
        member.raft.voters().set_founded();
        let identity = self.identity.clone();
        if identity.is_founding()
            && let Err(error) =
                env::blocking(move || identity.set_founding(None)).await.map_err(StartError::Runtime)
        {
            // The next start checks again whether the cluster is complete.
            warn!(%error, "cannot record on disk that the cluster is complete");
        }
    }

    async fn open_stores(&self) -> Result<(LogStore, Snapshots, MessageStore, BacklogBudget), StartError> {
        let (dir, identity) = (self.dir.clone(), self.identity.clone());
        let memory_bytes = memory_budget(&self.config().limits).queue_bytes;
        let configured_bytes = self.config().limits.max_backlog_bytes;
        env::blocking(move || {
            let log = open_log(&dir, &identity)?;
            let snapshots = Snapshots::in_folder(&dir.snapshots())?;
            let io = |source| OpenError::Io { path: dir.messages(), source };
            // Usually there are none.
            let _ = std::fs::remove_dir_all(dir.obsolete_spill());
            let volume = dir.clone();
            let messages = MessageStore::open(&dir.messages()).map_err(io)?;
            let messages = messages.with_headroom(move || crate::reserve::has_headroom(&volume));
            let disk_bytes =
                disk::starting_budget(&dir, configured_bytes, messages.disk_bytes()).map_err(io)?;
            Ok((log, snapshots, messages, BacklogBudget { disk_bytes, memory_bytes }))
        })
        .await
        .map_err(StartError::Open)
    }

    async fn open(
        &self,
        member: &Arc<Member>,
        caches: &LoginCaches,
        mqtt: Vec<Bound>,
    ) -> Result<(), StartError> {
        // A reload waits for this, and then finds everything that it has to update.
        let mut authenticators = self.configuration.turn.lock().await;
        let config = self.config();
        let seed = member.channels.identity().keyring.seed();
        // Authenticators of an earlier `Node` would use its broker.
        let none = Authenticators::default();
        let (access, made) = access(&config, &member.broker, &seed, caches, &self.runtime, &none).await?;
        caches.set_backends(made.backend_caches());
        *authenticators = made;
        member.broker.log_ins.set_rules(log_in_rules(&config.clients));
        member.broker.overlap.set(config.mqtt.overlapping_subscriptions);
        member.broker.stamps.set_filters(config.clients.sender_stamps.clone());
        member.broker.presubscriptions.set_templates(config.clients.subscriptions.clone());
        let front =
            Arc::new(Front::new(member.broker.clone(), access).traced_by(self.monitors.tracer.clone()));
        let _ = self.mqtt.front.set(front.clone());
        env::spawn_on(
            &self.runtime,
            crate::revalidation::run(front.clone(), member.broker.clone(), self.lifecycle.stopping()),
        );
        let context = Context::new(session_limits(&config), front);
        // Redacted, because the exporter's errors quote it. gRPC does not send the query.
        let collector = config.telemetry.otlp_endpoint.as_ref().map(ToString::to_string);
        if let Some(spans) =
            Spans::start(collector.as_deref(), &self.info.name).map_err(StartError::Telemetry)?
        {
            self.monitors.tracer.tell(spans);
        }
        let broker = member.broker.clone();
        self.monitors.tracer.attend(&context, move || broker.clients().all());
        let server = net::Server::start(&context, self.mqtt.loops).map_err(StartError::Runtime)?;
        let _ = self.mqtt.context.set(context.clone());
        for bound in mqtt {
            bound.change(|options| offered(&config.listeners, options));
            server.open(bound).map_err(StartError::Runtime)?;
        }
        let server = Arc::new(server);
        let loops = Arc::downgrade(&server);
        member.broker.flushes.set_read_barrier(Box::new(move |passed| match loops.upgrade() {
            Some(server) => server.after_reads(passed),
            None => passed(),
        }));
        let watched = Watched {
            overload: self.monitors.overload.clone(),
            context,
            server: Arc::downgrade(&server),
            member: member.clone(),
            configuration: self.configuration.clone(),
        };
        overload::watch(watched, &self.runtime, self.lifecycle.stopping()).map_err(StartError::Runtime)?;
        let _ = self.mqtt.server.set(server);
        // Update this first, so that a ready node reports no trouble.
        member.raft.set_trouble(self.monitors.disk.trouble());
        self.mqtt.listening.send_replace(true);
        Ok(())
    }

    async fn notice_removal(self: Arc<Self>, member: Arc<Member>) {
        let mut removed = member.channels.removed();
        let Ok(why) = removed.wait_for(Option::is_some).await.map(|why| why.clone()) else { return };
        let wanted = member.broker.drain.is_leaving();
        let forgotten = || Ended::Forgotten(why.unwrap_or_default());
        self.end_membership(if wanted { Ended::Left } else { forgotten() }).await;
    }

    /// Ends this process if another one runs as the same node: the later one must stop.
    async fn notice_twin(self: Arc<Self>, member: Arc<Member>) {
        let mut twin = member.raft.discovery().twin();
        let Ok(at) = twin.wait_for(Option::is_some).await.map(|at| at.clone().unwrap_or_default()) else {
            return;
        };
        let (id, dir) = (self.id(), shown(self.dir.root()));
        self.lifecycle.end(Ended::Twin { id, at, dir });
    }

    /// Ends the node if Raft has failed: it would serve no clients, and the other nodes would not miss it.
    async fn notice_failure(self: Arc<Self>, member: Arc<Member>) {
        let mut stopping = self.lifecycle.stopping();
        let why = tokio::select! {
            why = member.raft.failed() => why,
            _ = stopping.wait_for(|stop| *stop) => return,
        };
        if !member.broker.node.is_stopping() {
            error!(why, "Raft has stopped on this node");
            self.lifecycle.end(Ended::Failed(why));
        }
    }
}

/// Opens the log. If the log has lost its end, the other nodes must readmit this one.
fn open_log(dir: &DataDir, identity: &Identity) -> Result<LogStore, OpenError> {
    let log = LogStore::open(&dir.log(), &dir.log_mark(), LogOptions::new(identity.node_id()))?;
    let path = dir.incomplete();
    if let Some(missing) = log.missing() {
        error!("{missing}: this node cannot vote or acknowledge until the cluster readmits it");
        let noted = identity.set_incomplete(Some(&missing.to_string())).and_then(|()| log.accept_missing());
        noted.map_err(|source| OpenError::Io { path: path.clone(), source })?;
    }
    match identity.incomplete() {
        Some(why) if identity.peers().is_empty() => Err(OpenError::Incomplete { path, why }),
        _ => Ok(log),
    }
}
