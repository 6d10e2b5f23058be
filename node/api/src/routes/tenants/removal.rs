//! Removes a tenant. Its entry goes last, so an interrupted removal leaves a tenant that can be removed again, and no
//! data without a tenant.

use std::sync::Arc;
use std::time::Duration;

use auth::{Banned, Rules};
use axum::extract::State;
use axum::{Extension, Json};
use broker::audit;
use futures::future::try_join_all;
use mqtt::Tenant;
use schemars::JsonSchema;
use serde::Deserialize;
use server::{Member, Node};
use state::{Change, Quotas, TenantConfig};
use util::env;

use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::{member_of, wait_committed};
use crate::request::{Path, Query, Reply, run_to_completion};
use crate::routes::sinks::Sink;
use crate::tenancy::contents::{Inventory, Kind};
use crate::tenancy::no_such_tenant;
use crate::tenants::{TenantContents, TenantItems};

/// With a last commit, this stays below the command line's request timeout.
const DELETION_TIMEOUT: Duration = Duration::from_secs(40);
/// Items that one scan collects.
const SCAN_ITEMS_MAX: usize = 10_000;
/// Deletions in flight.
const DELETIONS_MAX: usize = 250;
/// A second pass finds what requests in flight created during the first.
const PASSES: usize = 2;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Options {
    /// Disconnects the tenant's clients and deletes everything that it has. Without it, only an empty tenant is removed.
    #[serde(default)]
    force: bool,
}

pub async fn contents(State(node): State<Arc<Node>>, Path(name): Path<String>) -> Reply<TenantContents> {
    Removal::of(&node, &name)?.contents().await.map(Json)
}

pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(Options { force }): Query<Options>,
) -> Reply<()> {
    let removal = Removal::of(&node, &name)?;
    run_to_completion(async move {
        let action = if force { "tenant_removed_with_data" } else { "tenant_removed" };
        audit::noted(&caller.name, action, &name, removal.run(force).await)
    })
    .await
}

struct Removal {
    member: Arc<Member>,
    tenant: Tenant,
    config: TenantConfig,
    inventory: Inventory,
}

impl Removal {
    fn of(node: &Node, name: &str) -> Result<Self, ApiError> {
        let member = member_of(node)?;
        let config =
            member.broker.state().settings().tenant(name).copied().ok_or_else(|| no_such_tenant(name))?;
        let tenant = name.parse().map_err(ApiError::invalid)?;
        Ok(Self { inventory: Inventory::new(&member, &tenant), member, tenant, config })
    }

    async fn run(mut self, force: bool) -> Result<(), ApiError> {
        if force {
            // Keeps clients out, whichever authenticator assigns them to the tenant.
            self.config.quotas.connections = Some(0);
            self.declare().await?;
            let unfinished = |_| {
                let what = "timed out deleting the tenant's data; it now refuses clients: repeat the request to finish";
                ApiError::new(ErrorKind::Timeout, what)
            };
            tokio::time::timeout(DELETION_TIMEOUT, self.delete_all()).await.map_err(unfinished)??;
        }
        self.ensure_empty().await?;
        let cutoff = self.member.broker.state().settings().credential_cutoff(self.tenant.name());
        self.commit(Change::RemoveTenant { tenant: self.tenant.clone(), at_ms: env::wall_ms() }).await?;
        // Something may have been created between the check and the commit.
        let checked = self.ensure_empty().await;
        if checked.is_err() {
            if self.member.broker.state().cluster().has_credential_cutoffs() {
                self.commit(Change::RestoreTenant { tenant: self.tenant.clone(), cutoff }).await?;
            }
            self.declare().await?;
        }
        checked
    }

    async fn declare(&self) -> Result<(), ApiError> {
        self.commit(Change::SetTenant { tenant: self.tenant.clone(), config: self.config }).await
    }

    async fn commit(&self, change: Change) -> Result<(), ApiError> {
        wait_committed(self.member.broker.node.change_settings(change)).await
    }

    async fn contents(&self) -> Result<TenantContents, ApiError> {
        // The placeholder of an unloaded state would make any tenant look empty.
        let node = &self.member.broker.node;
        let generation = {
            let _state = node.loaded_state().await;
            node.state_generation()
        };
        let mut contents = Vec::new();
        for kind in Kind::ALL {
            let count = self.inventory.count(kind).await as u64;
            contents.extend((count > 0).then(|| TenantItems { kind: kind.name().to_owned(), count }));
        }
        if node.state_generation() == generation {
            Ok(TenantContents { contents })
        } else {
            Err(crate::loading::unavailable())
        }
    }

    async fn ensure_empty(&self) -> Result<(), ApiError> {
        let contents = self.contents().await?;
        if contents.contents.is_empty() {
            return Ok(());
        }
        let what =
            format!("the tenant {} still has {contents}; --force (force=true) deletes them", self.tenant);
        Err(ApiError::new(ErrorKind::Conflict, what))
    }

    async fn delete_all(&self) -> Result<(), ApiError> {
        for kind in Kind::ALL.repeat(PASSES) {
            // One change removes all rules.
            let limit = if kind == Kind::Rule { 1 } else { SCAN_ITEMS_MAX };
            loop {
                let keys = self.inventory.keys(kind, None, limit).await;
                for batch in keys.chunks(DELETIONS_MAX) {
                    try_join_all(batch.iter().map(|key| self.delete(kind, key))).await?;
                }
                if keys.len() < limit {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn delete(&self, kind: Kind, key: &str) -> Result<(), ApiError> {
        let broker = &self.member.broker;
        let deleted = match kind {
            Kind::ApiKey => self.commit(Change::RemoveApiKey { name: key.into() }).await,
            Kind::Flow => self.commit(Change::RemoveFlow { name: key.into() }).await,
            Kind::Client => wait_committed(broker.disconnect.end_session(key)).await,
            Kind::User => self.commit(Change::RemoveUser { name: key.into(), keeps_sessions: false }).await,
            Kind::UserQuotas => {
                self.commit(Change::SetUserQuotas { user: key.into(), quotas: Quotas::default() }).await
            }
            Kind::Group => self.commit(Change::RemoveGroup { name: key.into() }).await,
            Kind::Stream => Sink::Stream(key).commit(broker.streams.remove(key)).await.map(drop),
            Kind::Queue => Sink::Queue(key).commit(broker.work_queues.remove(key, true)).await.map(drop),
            Kind::Delayed => {
                let id = key.parse().map_err(ApiError::invalid)?;
                wait_committed(broker.delayed.cancel(id)).await
            }
            Kind::Retained => wait_committed(broker.publisher.remove_retained(key)).await,
            Kind::Rule => self.commit(self.without_rules()).await,
            Kind::Ban => {
                let banned = Banned::try_from(key.to_owned()).map_err(ApiError::invalid)?;
                self.commit(Change::LiftBan { banned }).await
            }
        };
        // It may have expired, or been deleted by someone else.
        deleted.or_else(|error| if error.kind == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    fn without_rules(&self) -> Change {
        let state = self.member.broker.state();
        let (rules, revision) = state.settings().rules();
        let kept = rules.0.iter().filter(|rule| rule.tenant() != Some(self.tenant.name()));
        Change::SetRules { rules: Rules(kept.cloned().collect()), expected: Some(revision) }
    }
}
