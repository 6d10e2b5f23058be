//! Closes the cluster's topics for good if this node has an authenticator, and converts an ACL that predates release 0.5.
//!
//! Only a node knows its authenticators and its clean-session workers, so each reports them. The leader then writes the
//! rules that keep those clients in, and ends the upgrade. Every step is idempotent, so another leader can repeat it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auth::{InheritedQueue, Membership, Rule, RuleIndex, Rules, Subject};
use mqtt::Tenant;
use parking_lot::Mutex;
use session::Conn;
use state::{
    AccessReport, Authentication, Change, DefaultPolicyChange, KnownWorker, NodeId, Settings, State,
    Unchanged, flow_of_queue,
};
use tracing::{info, warn};
use util::env;

use super::Acl;
use crate::log::ChangeFailed;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Pairs of a queue and a user that a node remembers.
const WORKERS_MAX: usize = 1_024;
/// Sessions that are searched for workers under one lock.
const SESSIONS_PER_PAGE: usize = 256;

/// One worker for each queue and user.
type Workers = BTreeMap<(Arc<str>, Option<Arc<str>>), KnownWorker>;

/// The workers that this node has served under an inherited ACL.
#[derive(Default)]
pub(super) struct SeenWorkers(Mutex<Workers>);

fn remember(workers: &mut Workers, worker: KnownWorker) {
    if workers.len() < WORKERS_MAX {
        workers.entry((worker.queue.clone(), worker.user.clone())).or_insert(worker);
    }
}

impl Acl {
    /// Call this for each worker's subscription that the ACL allows.
    pub(crate) fn note_worker(&self, conn: &Conn, filter: &str) {
        if !self.policy().is_inherited {
            return;
        }
        let Some(queue) = self.node.state().work_queues().named_by(filter).map(|(name, _)| name.clone())
        else {
            return;
        };
        let worker = KnownWorker {
            queue,
            client: conn.client().into(),
            user: conn.principal().map(|principal| principal.name.clone()),
            common_name: conn.principal().and_then(|principal| principal.common_name.clone()),
            address: conn.address().map(|address| address.ip()),
            has_own_rules: conn.principal().is_some_and(|principal| !principal.rules.0.is_empty()),
        };
        remember(&mut self.seen_workers.0.lock(), worker);
    }

    /// Never returns.
    pub(crate) async fn maintain_default_policy(
        self: Arc<Self>,
        members_if_leader: impl Fn() -> Option<Vec<NodeId>>,
    ) {
        let mut changes = self.node.changes();
        loop {
            changes.mark_unchanged();
            let authentication = self.policy().permissions.authentication;
            let (is_inherited, is_closed) = {
                let state = self.node.state();
                (state.cluster().has_inherited_acl(), state.settings().default_policy().is_closed)
            };
            if !is_inherited && (is_closed || authentication == Authentication::None) {
                let _ = changes.changed().await;
                continue;
            }
            // Whatever fails is retried.
            let _ = match (self.node.is_alive(), is_inherited) {
                (false, _) => Ok(()),
                (true, false) => (self.propose(DefaultPolicyChange::Close).await).inspect(|()| {
                    info!("the topics are closed: clients may do only what an ACL rule allows")
                }),
                (true, true) => {
                    let is_leader = members_if_leader().is_some();
                    self.advance_upgrade(authentication, is_leader).await
                }
            };
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn propose(&self, change: DefaultPolicyChange) -> Result<(), ChangeFailed> {
        self.node.change_settings(Change::DefaultPolicy { change }).await
    }

    async fn advance_upgrade(
        &self,
        authentication: Authentication,
        is_leader: bool,
    ) -> Result<(), ChangeFailed> {
        let node = self.node.id();
        let is_awaited = {
            let state = self.node.state();
            state
                .settings()
                .default_policy()
                .upgrade
                .as_ref()
                .is_some_and(|reports| !reports.contains_key(&node))
        };
        if is_awaited {
            let workers = self.seen_workers.0.lock().values().cloned().collect();
            self.propose(DefaultPolicyChange::Report {
                node,
                report: AccessReport { authentication, workers },
            })
            .await?;
        }
        if !is_leader || self.node.state().cluster().access_reports().is_none() {
            return Ok(());
        }
        let workers = self.persistent_workers().await;
        let inheritance = Inheritance::of(&self.node.state(), workers);
        let Some(inheritance) = inheritance else { return Ok(()) };
        for change in env::blocking(move || inheritance.changes()).await {
            match self.node.change_settings(change).await {
                Ok(()) => {
                    info!("the upgrade has added ACL rules for existing clients: review `rookery rules ls`")
                }
                Err(ChangeFailed::Unchanged(why)) if why != Unchanged::Conflict => {
                    warn!(%why, "the upgrade cannot add ACL rules for existing clients: add them by hand");
                }
                Err(failed) => return Err(failed),
            }
        }
        self.propose(DefaultPolicyChange::FinishUpgrade).await
    }

    /// These may be offline throughout the upgrade.
    async fn persistent_workers(&self) -> Workers {
        let (mut workers, mut after) = (Workers::new(), None::<Arc<str>>);
        loop {
            {
                let state = self.node.state();
                let page = state.sessions().clients(after.as_deref(), SESSIONS_PER_PAGE);
                let Some(last) = page.last().filter(|_| !state.work_queues().is_empty()) else {
                    return workers;
                };
                after = Some(last.client.clone());
                for client in page.iter().map(|info| &info.client) {
                    for subscription in state.sessions().source_subscriptions(client) {
                        let Some((queue, _)) = state.work_queues().named_by(&subscription.filter) else {
                            continue;
                        };
                        let login = state.sessions().login(client);
                        let address = login.as_ref().and_then(|login| login.address);
                        let user = login.map(|login| login.user).filter(|user| !user.is_empty());
                        let (queue, client) = (queue.clone(), client.clone());
                        remember(
                            &mut workers,
                            KnownWorker {
                                queue,
                                client,
                                user,
                                common_name: None,
                                address,
                                has_own_rules: false,
                            },
                        );
                    }
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

/// What the conversion needs of the state.
struct Inheritance {
    settings: Settings,
    authentication: Authentication,
    queues: Vec<(Arc<str>, Vec<Box<str>>)>,
    workers: Workers,
}

impl Inheritance {
    fn of(state: &State, mut workers: Workers) -> Option<Self> {
        let reports: Vec<&AccessReport> = state.cluster().access_reports()?.collect();
        for worker in reports.iter().flat_map(|report| &report.workers) {
            workers.insert((worker.queue.clone(), worker.user.clone()), worker.clone());
        }
        let queues = state.work_queues().iter().filter(|(name, _)| flow_of_queue(name).is_none());
        Some(Self {
            settings: state.settings().clone(),
            authentication: reports.iter().map(|report| report.authentication).max().unwrap_or_default(),
            queues: queues.map(|(name, queue)| (name.clone(), queue.config.filters.to_vec())).collect(),
            workers,
        })
    }

    fn changes(&self) -> Vec<Change> {
        let Self { settings, authentication, queues, workers } = self;
        let names = queues.iter().map(|(name, _)| name).chain(workers.values().map(|worker| &worker.client));
        let tenants: BTreeMap<&str, Tenant> =
            names.filter_map(|name| Some((&**name, settings.owning_tenant(name)?))).collect();
        let queues_of = |owner: Option<&Tenant>| -> Vec<InheritedQueue<'_>> {
            let queues = queues.iter().filter(|(name, _)| owner.is_none() || tenants.get(&**name) == owner);
            let inherited = queues.map(|(name, filters)| {
                let own = workers.values().filter(|worker| worker.queue == *name);
                let workers =
                    own.map(|worker| worker_subject(worker, tenants.get(&*worker.client))).collect();
                InheritedQueue { name, tenant: tenants.get(&**name), filters, workers }
            });
            inherited.collect()
        };
        let mut changes = Vec::new();
        for (name, (stored, revision)) in settings.tenant_rules().iter() {
            let Ok(tenant) = name.parse::<Tenant>() else { continue };
            let rules = RuleIndex::new(stored).with_consume_rules(&queues_of(Some(&tenant)));
            if rules != *stored {
                changes.push(Change::SetTenantRules { tenant, rules, expected: Some(*revision) });
            }
        }
        let (stored, revision) = settings.rules();
        let index = RuleIndex::new(stored);
        let would_close = *authentication != Authentication::None || stored.grants_topics();
        let must_stay_open = would_close && !settings.default_policy().is_closed && index.is_denylist();
        let naming = workers.values().filter(|worker| worker.has_own_rules).filter_map(|worker| {
            index.rule_naming_queue(&worker_subject(worker, tenants.get(&*worker.client)), &worker.queue)
        });
        let converted = index.with_consume_rules(&queues_of(None));
        let open = must_stay_open.then(Rule::allow_everything);
        let rules = Rules(naming.chain(converted.0.iter().cloned()).chain(open).collect());
        if rules != *stored {
            changes.push(Change::SetRules { rules, expected: Some(revision) });
        }
        changes
    }
}

/// A rule with `${group}` is converted with its placeholder, so the memberships do not matter.
fn worker_subject<'a>(worker: &'a KnownWorker, tenant: Option<&'a Tenant>) -> Subject<'a> {
    Subject {
        client_id: &worker.client,
        user: worker.user.as_deref(),
        common_name: worker.common_name.as_deref(),
        address: worker.address,
        groups: Membership(Some(&|_| true)),
        tenant,
    }
}
