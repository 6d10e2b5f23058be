//! Builds a state from the items of a snapshot.

use std::io::{self, Read};
use std::sync::Arc;

use bytes::Bytes;

use super::claims;
use crate::cluster::nodes::{EpochId, Nodes};
use crate::format::snapshot::{Decoder, Globals, Item, Meta, TombstonePage, corrupt, damaged};
use crate::queues::{BacklogItem, QueueDecoder};
use crate::release::check_released;
use crate::routing::shared::MemberCounts;
use crate::routing::sinks::Sink;
use crate::work_queues::keys::KeyHash;
use crate::{Delayed, DelayedId, JobId, QueueMemory, Quotas, State, Stream, WorkQueue};

impl State {
    /// Reads what [`Frozen::write`](crate::Frozen::write) wrote, and nothing beyond.
    ///
    /// # Errors
    /// Those of `from`; `InvalidData` if the bytes are damaged, not a snapshot, or of a newer format.
    pub fn read(from: &mut dyn Read, queue_memory: Arc<QueueMemory>) -> io::Result<Self> {
        let mut decoder = Decoder::new(from)?;
        let mut loader = Loader { state: Self::new(queue_memory), ..Loader::default() };
        let mut next = decoder.next_record()?;
        while let Some(record) = next {
            next = if decoder.has_claims(&record) {
                claims::load(&mut loader.state, &mut loader.queues, &mut decoder, record)?
            } else {
                decoder.items(&record, |item| loader.load(item))?;
                decoder.next_record()?
            };
        }
        Ok(loader.state)
    }
}

#[derive(Default)]
struct Loader {
    state: State,
    queues: QueueDecoder,
    has_nodes: bool,
}

impl Loader {
    fn load(&mut self, item: Item<'_>) -> io::Result<()> {
        let State { cluster, routing, sessions, queues, .. } = &mut self.state;
        match item {
            Item::Meta(meta) => {
                check_released(meta.feature_level).map_err(|error| damaged(&error.to_string()))?;
                self.meta(meta);
            }
            Item::Nodes(nodes) => self.nodes(nodes)?,
            Item::Part(epoch_id, chunk) => self.part(epoch_id, chunk)?,
            Item::Globals(globals) => self.globals(*globals)?,
            Item::BirthHistory(key, history) => cluster.births.restore(key.into(), history),

            Item::Route(filter, epoch_ids) => self.route(filter, epoch_ids)?,
            Item::SharedMembers(filter, counts) => self.shared_members(filter, counts),
            Item::Turn(filter, turn) => routing.shared.set_turn(&filter.into(), turn),
            Item::Backlog(filter, backlog) => self.backlog(filter, backlog)?,
            Item::Retained(item) => routing.retained.insert(&item.message, item.revision, item.owner()),
            Item::Delayed(id, delayed) => self.delayed(id, delayed),
            Item::QueuedBytes(scope, name, bytes) => {
                routing.usage.queued.by_name[scope as usize].insert(name.into(), bytes);
            }

            Item::Feed(filter, feed) => {
                if !queues.feeds.restore(filter.into(), feed) {
                    return Err(damaged("duplicate feed in the snapshot"));
                }
            }
            Item::Message(message) => {
                self.queues.message(message, queues, cluster.clock_ms()).map_err(damaged)?
            }
            Item::Login(client, encoded) => self.login(client, encoded)?,
            Item::CleanSubscriptions(client, count) => sessions.set_clean_subscriptions(client, count),
            Item::Place(client, filter, place) => sessions.places.set(&client.into(), filter, place),

            Item::Tenant(name, config) => _ = cluster.settings.tenants.replace_tenant(name, Some(config)),
            Item::TenantRules(name, rules) => cluster.settings.tenants.replace_rules(name, Some(rules)),
            Item::UserQuotas(user, quotas) => self.user_quotas(user, quotas),
            Item::User(name, user) => cluster.settings.set_user(name.into(), user),
            Item::PreviousCredentials(name, (user, until_ms)) => {
                cluster.settings.previous.insert(name.into(), user, until_ms)
            }
            Item::FormerCredentials(name, list) => cluster.settings.former.insert(name, list),
            Item::Rules(rules, revision) => cluster.settings.set_rules(rules, revision),
            Item::ApiKey(name, key) => _ = cluster.settings.api_keys.insert(name.into(), key),
            Item::Flow(name, flow) => cluster.settings.flows.put(name.into(), flow),
            Item::Schema(name, descriptor_set) => {
                cluster.settings.put_schema(name.into(), descriptor_set.into())
            }
            Item::UserGroup(name, group) => cluster.settings.groups.restore(&name.into(), group),
            Item::BehindGroups(behind) => cluster.settings.groups.restore_behind(behind),
            Item::Ban(banned, ban) => cluster.settings.ban(&banned, ban),

            Item::Stream(name, stream) => self.stream(name, *stream),
            Item::Tombstones(name, page) => self.tombstones(name, &page)?,
            Item::WorkQueue(name, queue) => self.work_queue(name, *queue),
            Item::QueueKeys(name, keys) => self.queue_keys(name, keys)?,
            Item::DedupSink(feed, sink) => routing.dedup.restore_sink(feed, sink),
            Item::Site(key, site) => routing.sites.insert(key, site),
            Item::DedupId(id) => routing.dedup.restore_id(id),
        }
        Ok(())
    }

    fn meta(&mut self, Meta { clock_ms, last_incarnation, feature_level, retained_revision }: Meta) {
        let State { cluster, routing, sessions, queues, .. } = &mut self.state;
        cluster.clock.now_ms = clock_ms;
        cluster.feature_level = feature_level;
        queues.set_clock(cluster);
        sessions.last_incarnation = last_incarnation;
        routing.retained.restore(retained_revision);
    }

    fn nodes(&mut self, nodes: Nodes) -> io::Result<()> {
        if std::mem::replace(&mut self.has_nodes, true) {
            return Err(damaged("duplicate node list in the snapshot"));
        }
        self.state.cluster.nodes = nodes;
        Ok(())
    }

    fn part(&mut self, epoch_id: EpochId, chunk: &[u8]) -> io::Result<()> {
        self.check_epoch_id(epoch_id)?;
        self.state.cluster.chunks.entry(epoch_id).or_default().push(Bytes::copy_from_slice(chunk));
        Ok(())
    }

    fn globals(&mut self, globals: Globals) -> io::Result<()> {
        // Without `..`, so that a field that is not loaded fails to compile.
        let Globals {
            wall_clocks,
            feed_counters,
            drains,
            flows_revision,
            date_ahead_ms,
            outage_ms,
            pressures,
            date,
            id_seed,
            erasures,
            over_share,
            state_budgets,
            rebalance,
            queued_bytes_version,
            publish_rates,
            births_revision,
            fencing_tokens,
            refused_runs,
            row_id_cutover,
            calendar,
            downtime_ms,
            retired_tenants,
            credential_cutoffs,
            archive,
            credit,
            starved_users,
            removed_users,
            identity,
            was_api_closed,
            default_policy,
            apply_locks,
        } = globals;
        let epoch_ids =
            drains.keys().chain(pressures.keys()).chain(over_share.keys()).chain(publish_rates.keys());
        epoch_ids.copied().try_for_each(|epoch_id| self.check_epoch_id(epoch_id))?;

        let State { cluster, routing, queues, .. } = &mut self.state;
        cluster.clock.wall_clocks = wall_clocks;
        cluster.clock.date_ahead_ms = date_ahead_ms;
        cluster.clock.outage_ms = outage_ms;
        cluster.clock.downtime_ms = downtime_ms;
        cluster.calendar = calendar;
        cluster.drains = drains;
        cluster.refused_runs = refused_runs;
        cluster.row_id_cutover = row_id_cutover;
        cluster.state_budgets = state_budgets;
        cluster.rebalance = rebalance;
        cluster.publish_rates = publish_rates;
        cluster.births.revision = births_revision;
        cluster.settings.tenants.retired = retired_tenants;
        cluster.settings.tenants.cutoffs = credential_cutoffs;
        cluster.archive = archive;
        cluster.identity = identity;
        cluster.was_api_closed = was_api_closed;
        cluster.credit = credit;
        cluster.settings.apply_locks = apply_locks;
        cluster.settings.default_policy = default_policy;
        cluster.settings.groups.starved = starved_users;
        cluster.settings.removed_users = removed_users;
        cluster.settings.flows.restore_revision(flows_revision);
        for (epoch_id, pressure) in pressures {
            cluster.set_pressure(epoch_id, pressure);
        }
        for (epoch_id, over_share) in over_share {
            cluster.set_over_share(epoch_id, &over_share);
        }
        queues.feeds.counters = feed_counters;
        queues.feeds.date = date;
        queues.feeds.id_seed = id_seed;
        queues.feeds.fencing_tokens = fencing_tokens;
        queues.feeds.erasures = erasures;
        routing.usage.queued.version = queued_bytes_version;
        Ok(())
    }

    fn route(&mut self, filter: &str, epoch_ids: Vec<EpochId>) -> io::Result<()> {
        for epoch_id in epoch_ids {
            self.check_epoch_id(epoch_id)?;
            self.state.routing.add_route(&mut self.state.cluster.nodes, epoch_id, filter);
        }
        Ok(())
    }

    fn shared_members(&mut self, filter: &str, counts: MemberCounts) {
        let routing = &mut self.state.routing;
        for (epoch_id, members) in counts {
            routing.shared.count_members(&mut routing.index, filter, epoch_id, members);
        }
    }

    fn backlog(&mut self, filter: &str, backlog: BacklogItem) -> io::Result<()> {
        let State { routing, queues, .. } = &mut self.state;
        let queue = self.queues.backlog(backlog, queues).map_err(damaged)?;
        routing.shared.set_backlog(&routing.index, filter.into(), queue);
        Ok(())
    }

    fn delayed(&mut self, id: DelayedId, delayed: Delayed) {
        let delayed = Arc::new(delayed);
        self.state.delayed.insert(id, &delayed);
        self.state.routing.usage.charge_delayed(&delayed);
    }

    fn login(&mut self, client: &str, encoded: &[u8]) -> io::Result<()> {
        let State { routing, sessions, .. } = &mut self.state;
        let login = postcard::from_bytes(encoded).map_err(corrupt)?;
        let client = sessions.key(client).cloned();
        let client = client.ok_or_else(|| damaged("the snapshot has a login for an unknown client ID"))?;
        sessions.set_login(&client, &login);
        sessions.transfer_quota(&client, &mut routing.quota);
        Ok(())
    }

    fn user_quotas(&mut self, user: &str, quotas: Quotas) {
        self.state.cluster.settings.tenants.replace_user(&user.into(), Some(quotas));
        self.state.sessions.track_user(user, true);
    }

    fn stream(&mut self, name: Arc<str>, stream: Stream) {
        let routing = &mut self.state.routing;
        routing.index.add_sink(&stream.config.filters, &Sink::Stream(Arc::clone(&name)));
        routing.streams.all_mut().insert(name, stream);
    }

    fn tombstones(&mut self, name: &str, page: &TombstonePage<'_>) -> io::Result<()> {
        let restored = self.state.routing.streams.update(name, |stream| {
            let tombstones =
                if page.is_pending { &mut stream.erasures.pending } else { &mut stream.holes.tombstones };
            tombstones.restore(page.encoded)
        });
        if restored != Some(true) {
            return Err(damaged("the snapshot has invalid tombstones"));
        }
        Ok(())
    }

    fn work_queue(&mut self, name: Arc<str>, queue: WorkQueue) {
        let routing = &mut self.state.routing;
        routing.index.add_sink(&queue.config.filters, &Sink::Queue(Arc::clone(&name)));
        routing.work_queues.insert(name, queue);
    }

    fn queue_keys(&mut self, name: &str, keys: Vec<(JobId, KeyHash)>) -> io::Result<()> {
        let queue = self.state.routing.work_queues.get_mut(name);
        let queue = queue.ok_or_else(|| damaged("the snapshot has keys without a queue"))?;
        for (job, key) in keys {
            queue.restore_key(job, key);
        }
        Ok(())
    }

    fn check_epoch_id(&self, epoch_id: EpochId) -> io::Result<()> {
        match self.state.cluster.nodes.record(epoch_id) {
            Some(_) => Ok(()),
            None => Err(damaged("the snapshot refers to an unknown node epoch")),
        }
    }
}
