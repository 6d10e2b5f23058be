//! Finds what belongs to a tenant. There is no index by tenant, so this scans the state, a bounded part per lock.

use std::sync::Arc;

use broker::Broker;
use mqtt::tenant::{self, Tenant};
use server::Member;
pub use state::TenantItem as Kind;
use state::{CLIENT_SHARDS, Settings, SettingsTable, Span, Walked, scan_clients, walk_settings};
use util::env;

/// Retained topics or delayed messages examined under one lock of the state.
const SCAN_BATCH: usize = 1_024;

/// Receives the key of an item, and returns whether to continue.
type Visitor<'a> = &'a mut dyn FnMut(&str) -> bool;

#[derive(Clone)]
pub struct Inventory {
    broker: Arc<Broker>,
    tenant: Tenant,
}

impl Inventory {
    pub fn new(member: &Member, tenant: &Tenant) -> Self {
        Self { broker: member.broker.clone(), tenant: tenant.clone() }
    }

    pub async fn count(&self, kind: Kind) -> usize {
        let this = self.clone();
        env::blocking(move || {
            let mut count = 0;
            this.scan(kind, None, &mut |_| {
                count += 1;
                true
            });
            count
        })
        .await
    }

    /// The keys of up to `limit` items. `after` applies to users, groups, bans and flows, which are in the order of their
    /// listings.
    pub async fn keys(&self, kind: Kind, after: Option<String>, limit: usize) -> Vec<String> {
        let this = self.clone();
        env::blocking(move || {
            let mut keys = Vec::new();
            this.scan(kind, after, &mut |key| {
                keys.push(key.to_owned());
                keys.len() < limit
            });
            keys
        })
        .await
    }

    /// A page of users, groups, bans or flows, and its cursor. `find` looks up an item by its key.
    pub async fn page<T>(
        &self,
        kind: Kind,
        cursor: Option<String>,
        limit: usize,
        find: fn(&Settings, &str) -> Option<T>,
    ) -> (Vec<T>, Option<String>) {
        let mut keys = self.keys(kind, cursor, limit).await;
        let items = keys.iter().filter_map(|key| find(self.broker.state().settings(), key)).collect();
        (items, if keys.len() == limit { keys.pop() } else { None })
    }

    /// The members of all groups, added up.
    pub async fn memberships(&self) -> usize {
        let this = self.clone();
        env::blocking(move || {
            let mut count = 0;
            this.scan(Kind::Group, None, &mut |name| {
                count +=
                    this.broker.state().settings().user_group(name).map_or(0, |group| group.members.len());
                true
            });
            count
        })
        .await
    }

    fn owns(&self, name: &str) -> bool {
        self.tenant.local_name(name).is_some()
    }

    /// Includes topics that the tenant's clients cannot address, but that count towards its quotas.
    fn owns_topic(&self, topic: &str) -> bool {
        tenant::of_topic(topic) == Some(self.tenant.name()) || self.tenant.unmount(topic).is_some()
    }

    /// Blocks.
    fn scan(&self, kind: Kind, after: Option<String>, visit: Visitor<'_>) {
        let broker = &self.broker;
        match kind {
            Kind::Client => self.scan_clients(visit),
            Kind::User => self.scan_settings(SettingsTable::Users, after, visit),
            Kind::UserQuotas => self.scan_settings(SettingsTable::UserQuotas, after, visit),
            Kind::Group => self.scan_settings(SettingsTable::Groups, after, visit),
            Kind::Ban => self.scan_settings(SettingsTable::Bans, after, visit),
            Kind::Delayed => self.scan_delayed(visit),
            Kind::Retained => self.scan_retained(visit),
            Kind::ApiKey => {
                let keys = broker.state().settings().api_keys(None, usize::MAX);
                let mut own = keys.iter().filter(|(_, key)| key.tenant.as_ref() == Some(&self.tenant));
                own.all(|(name, _)| visit(name));
            }
            Kind::Flow => {
                let flows = broker.state().settings().flows(after.as_deref(), usize::MAX);
                flows.iter().all(|(name, _)| !self.owns(name) || visit(name));
            }
            Kind::Stream => {
                let streams = broker.state().streams().clone();
                streams.iter().all(|(name, _)| !self.owns(name) || visit(name));
            }
            Kind::Queue => {
                let queues = broker.state().work_queues().clone();
                queues
                    .iter()
                    .all(|(name, _)| !self.owns(name) || state::flow_of_queue(name).is_some() || visit(name));
            }
            Kind::Rule => {
                let rules = broker.state().settings().rules().0.clone();
                let mut own = rules.0.iter().filter(|rule| rule.tenant() == Some(self.tenant.name()));
                own.all(|rule| visit(&rule.to_string()));
            }
        }
    }

    fn scan_clients(&self, visit: Visitor<'_>) {
        let mut wants_more = true;
        for shard in 0..CLIENT_SHARDS {
            scan_clients(self.broker.state(), shard, |client| {
                if wants_more && self.owns(client.client) {
                    wants_more = visit(client.client);
                }
            });
            if !wants_more {
                return;
            }
        }
    }

    fn scan_settings(&self, table: SettingsTable, mut after: Option<String>, visit: Visitor<'_>) {
        let owns = |key: &str| match table {
            SettingsTable::Bans => key.split_once(' ').is_some_and(|(_, name)| self.owns(name)),
            _ => self.owns(key),
        };
        while let Walked::Paused(at) =
            walk_settings(|| self.broker.state(), table, &Span::after(after.take()), &owns, visit)
        {
            after = Some(at);
        }
    }

    fn scan_delayed(&self, visit: Visitor<'_>) {
        let mut after = None;
        loop {
            let batch = self.broker.state().delayed().after(after, SCAN_BATCH);
            let Some((id, last)) = batch.last() else { return };
            after = Some((last.due_ms, *id));
            let mut own = batch.iter().filter(|(_, delayed)| self.owns_topic(delayed.message.topic()));
            if !own.all(|(id, _)| visit(&id.to_string())) {
                return;
            }
        }
    }

    fn scan_retained(&self, visit: Visitor<'_>) {
        // Every topic of a tenant begins with `$`.
        let mut from = "$".to_owned();
        loop {
            let state = self.broker.state();
            let retained = state.retained();
            let mut topics = retained.topics_from(&from).take_while(|topic| topic.starts_with('$'));
            let is_live = |topic: &&str| self.owns_topic(topic) && retained.get(topic).is_some();
            if !topics.by_ref().take(SCAN_BATCH).filter(is_live).all(&mut *visit) {
                return;
            }
            let Some(next) = topics.next() else { return };
            from = next.to_owned();
        }
    }
}
