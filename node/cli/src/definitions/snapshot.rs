//! Reads the definitions of a running cluster.

use std::collections::BTreeMap;

use api::presubscriptions::GroupInfo;
use api::queues::QueueList;
use api::schemas::{SchemaDetails, SchemaList};
use api::settings::RuleList;
use api::streams::StreamList;
use api::tenants::{TenantInfo, UserQuotas};
use mqtt::Tenant;

use super::model::{AclSpec, Definitions, GroupSpec, SchemaSpec, Section, TenantSpec, UserSpec};
use super::quantity::QuotaTable;
use super::request::path;
use crate::client::Api;
use crate::exit::{Exit, Failure};
use crate::listing::list;
use crate::{rules, users};

/// Reads only the selected sections: a cluster may have millions of users.
pub async fn read(
    api: &Api,
    tenant: Option<Tenant>,
    is_selected: impl Fn(Section) -> bool,
) -> Result<Definitions, Failure> {
    let mut snapshot = Definitions { tenant: tenant.clone(), ..Definitions::default() };
    let needs = |section: Section| is_selected(section) && (tenant.is_none() || !section.is_cluster_wide());
    if needs(Section::Tenants) || needs(Section::TenantAcls) {
        let tenants = snapshot.tenants.insert(BTreeMap::new());
        for TenantInfo { name, quotas, user_quotas, .. } in list(api, "/api/v1/tenants?", 0).await?.items {
            if needs(Section::TenantAcls) {
                snapshot
                    .tenant_acls
                    .insert(name.clone(), acl(api, &format!("{}?tenant={name}", rules::PATH)).await?);
            }
            tenants.insert(
                name,
                TenantSpec { quotas: QuotaTable(quotas.into()), user_quotas: QuotaTable(user_quotas.into()) },
            );
        }
    }
    if needs(Section::UserQuotas) {
        let users = list::<UserQuotas>(api, "/api/v1/user-quotas?", 0).await?.items;
        snapshot.user_quotas =
            Some(users.into_iter().map(|user| (user.name, QuotaTable(user.own.into()))).collect());
    }
    if needs(Section::Schemas) {
        snapshot.schemas = Some(schemas(api).await?);
    }
    if needs(Section::Streams) {
        let StreamList { streams } = api.get("/api/v1/streams").await?;
        snapshot.streams =
            Some(streams.into_iter().map(|stream| (stream.name.clone(), stream.into())).collect());
    }
    if needs(Section::Queues) {
        let QueueList { mut queues } = api.get("/api/v1/queues").await?;
        queues.retain(|queue| state::flow_of_queue(&queue.name).is_none());
        snapshot.queues = Some(queues.into_iter().map(|queue| (queue.name.clone(), queue.into())).collect());
    }
    if needs(Section::Flows) {
        snapshot.flows = Some(flows(api).await?);
    }
    if needs(Section::Acl) {
        snapshot.acl = Some(acl(api, rules::PATH).await?);
    }
    if needs(Section::Groups) {
        snapshot.groups = Some(groups(api).await?);
    }
    if needs(Section::Users) {
        let users = users::list(api).await?.into_iter().map(|user| {
            let is_generated = user.password.as_deref() == Some("generated");
            (user.name, UserSpec { is_generated, is_locked: user.locked, ..UserSpec::default() })
        });
        snapshot.users = Some(users.collect());
    }
    Ok(snapshot)
}

async fn schemas(api: &Api) -> Result<BTreeMap<String, SchemaSpec>, Failure> {
    let mut schemas = BTreeMap::new();
    for schema in api.get::<SchemaList>("/api/v1/schemas").await?.schemas {
        let SchemaDetails { descriptor_set, .. } = api.get(&path(Section::Schemas, &schema.name)).await?;
        schemas.insert(schema.name, SchemaSpec { descriptor_set, ..SchemaSpec::default() });
    }
    Ok(schemas)
}

/// Fails on a setting of a newer release, which an export would otherwise drop.
async fn flows(api: &Api) -> Result<BTreeMap<String, flows::Definition>, Failure> {
    toml::from_str(&api.get_text(crate::flows::FILE).await?).map_err(|error| {
        let message =
            format!("cannot read the cluster's flows ({}): use the CLI of its release", error.message());
        Failure::new(Exit::Error, message)
    })
}

async fn acl(api: &Api, path: &str) -> Result<AclSpec, Failure> {
    let RuleList { revision, rules, binds_client_ids, .. } = api.get(path).await?;
    Ok(AclSpec { rules, revision, binds_client_ids })
}

async fn groups(api: &Api) -> Result<BTreeMap<String, GroupSpec>, Failure> {
    let mut groups = BTreeMap::new();
    for GroupInfo { name, subscriptions, .. } in list(api, "/api/v1/groups?", 0).await?.items {
        let members =
            list::<String>(api, &format!("{}/members?", path(Section::Groups, &name)), 0).await?.items;
        groups.insert(name, GroupSpec { subscriptions, members: Some(members.into_iter().collect()) });
    }
    Ok(groups)
}
