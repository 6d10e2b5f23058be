//! `rookery tenants …` and `rookery users quotas`

use api::tenants::{Quotas, QuotasRequest, TenantContents, TenantInfo, TenantRequest, Usage, UserQuotas};
use mqtt::Tenant;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use state::{Resource, Unit};

use super::args::{ApiArgs, Format, Limit, NodeArgs, QuotaArgs, TenantsCommand};
use super::client::Api;
use super::exit::{Exit, Failure};
use super::listing::list;
use super::progress::repeat_while_shrinking;
use super::{out, units, users};

const TENANTS: &str = "/api/v1/tenants";

#[derive(Deserialize)]
struct ReportedTenant {
    quotas: ReportedQuotas,
    user_quotas: ReportedQuotas,
}

#[derive(Deserialize)]
struct ReportedUser {
    own: ReportedQuotas,
}

/// Quotas in a response. A request removes the quotas that it omits, so those of a newer node must be sent back.
#[derive(Deserialize)]
struct ReportedQuotas {
    #[serde(flatten)]
    known: Quotas,
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

impl ReportedQuotas {
    fn changed(self, args: QuotaArgs) -> Value {
        let known = changed(self.known, args);
        let mut request = json!(known);
        for (name, value) in self.unknown {
            request[name] = value;
        }
        request
    }
}

pub async fn run(command: TenantsCommand, format: Format) -> Result<(), Failure> {
    match command {
        TenantsCommand::Add { api, name, reuse_name, quotas } => {
            let quotas = changed(Quotas::default(), quotas);
            let request = TenantRequest {
                name: Some(name.to_string()),
                quotas,
                reuse_name,
                ..TenantRequest::default()
            };
            let tenant: TenantInfo = cluster_wide(api).post(TENANTS, &request).await?;
            out::say(&format!("added the tenant {name}; other commands apply to it with --tenant {name}"));
            out::done(format, &tenant)
        }
        TenantsCommand::Set { api, name, quotas, per_user } => {
            let unchanged = QuotaArgs::default();
            if quotas == unchanged {
                return Err(Failure::new(
                    Exit::Usage,
                    "specify a quota to change, such as --max-connections",
                ));
            }
            let (api, path) = (cluster_wide(api), path(&name));
            let old: ReportedTenant = api.get(&path).await?;
            let (total, each) = if per_user { (unchanged, quotas) } else { (quotas, unchanged) };
            let (quotas, user_quotas) = (old.quotas.changed(total), old.user_quotas.changed(each));
            let tenant: TenantInfo =
                api.put(&path, &json!({ "quotas": quotas, "user_quotas": user_quotas })).await?;
            out::show(format, &tenant, describe)
        }
        TenantsCommand::Ls(api) => {
            let mut tenants = list::<TenantInfo>(&Api::new(api.api), &format!("{TENANTS}?"), 0).await?.items;
            tenants.sort_by(|one, other| one.name.cmp(&other.name));
            out::show(format, &tenants, |tenants| table(tenants))
        }
        TenantsCommand::Show { api, name } => {
            let tenant: TenantInfo = cluster_wide(api).get(&path(&name)).await?;
            out::show(format, &tenant, describe)
        }
        TenantsCommand::Rm { api, name, force, yes } => {
            let api = cluster_wide(api);
            if force {
                remove_with_data(&api, &name, yes).await?;
            } else {
                api.delete::<()>(&path(&name)).await?;
            }
            out::say(&format!("removed the tenant {name}"));
            out::done(format, &out::Removed { removed: name.to_string() })
        }
    }
}

/// Shows a user's quotas, after changing those that are given.
pub async fn of_user(api: &Api, name: &str, quotas: QuotaArgs, format: Format) -> Result<(), Failure> {
    let path = format!("{}/quotas", users::path(name));
    let user: UserQuotas = if quotas == QuotaArgs::default() {
        api.get(&path).await?
    } else {
        let old: ReportedUser = api.get(&path).await?;
        api.put(&path, &old.own.changed(quotas)).await?
    };
    out::show(format, &user, |user| {
        resources(["RESOURCE", "USED", "QUOTA", "OWN"], user.usage, user.quotas, user.own)
    })
}

/// For commands that name their tenant, which takes precedence over `ROOKERY_TENANT`.
fn cluster_wide(args: ApiArgs) -> Api {
    Api::new(NodeArgs { tenant: None, ..args.api })
}

fn path(name: &Tenant) -> String {
    format!("{TENANTS}/{name}")
}

fn changed(old: Quotas, args: QuotaArgs) -> QuotasRequest {
    let old = state::Quotas::from(old);
    state::Quotas::from_fn(|resource| args.0[resource].map_or(old[resource], |Limit(limit)| limit)).into()
}

/// A large tenant takes several requests. They are repeated for as long as they make progress.
async fn remove_with_data(api: &Api, name: &Tenant, yes: bool) -> Result<(), Failure> {
    let (contents, removal) = (format!("{}/contents", path(name)), format!("{}?force=true", path(name)));
    let total = |left: &TenantContents| left.contents.iter().map(|items| items.count).sum::<u64>();
    let left: TenantContents = api.get(&contents).await?;
    if total(&left) > 0 {
        out::confirm(&format!("Remove the tenant {name}, deleting its {left}?"), yes)?;
    }
    let count = async || {
        let left: TenantContents = api.get(&contents).await?;
        out::say(&format!("still deleting {left}"));
        Ok(total(&left))
    };
    repeat_while_shrinking(total(&left), async || api.delete::<()>(&removal).await, count).await
}

/// `None`: unlimited.
fn format_quota(quotas: Quotas, resource: Resource) -> Option<String> {
    let limit = state::Quotas::from(quotas)[resource]?;
    Some(match resource.info().unit {
        Unit::Count => limit.to_string(),
        Unit::Bytes { .. } => units::size(limit),
    })
}

fn table(tenants: &[TenantInfo]) -> String {
    let rows = tenants.iter().map(|tenant| {
        let usage = state::Usage::from(tenant.usage);
        tenant_row(tenant.name.clone(), |resource| match format_quota(tenant.quotas, resource) {
            Some(quota) => format!("{}/{quota}", usage[resource]),
            None => usage[resource].to_string(),
        })
    });
    out::listing(tenant_row("TENANT", |resource| resource.info().heading), rows)
}

/// The tenant's cell, followed by one per resource.
fn tenant_row<T: Clone>(tenant: T, cell: impl Fn(Resource) -> T) -> [T; 1 + Resource::COUNT] {
    std::array::from_fn(|column| if column == 0 { tenant.clone() } else { cell(Resource::ALL[column - 1]) })
}

fn describe(tenant: &TenantInfo) -> String {
    resources(["RESOURCE", "USED", "QUOTA", "PER USER"], tenant.usage, tenant.quotas, tenant.user_quotas)
}

fn resources(head: [&str; 4], usage: Usage, quotas: Quotas, others: Quotas) -> String {
    let usage = state::Usage::from(usage);
    let rows = Resource::ALL.map(|resource| {
        let cell = |quotas| format_quota(quotas, resource).unwrap_or_else(|| "none".to_owned());
        [resource.info().label.to_owned(), usage[resource].to_string(), cell(quotas), cell(others)]
    });
    out::table(head, rows)
}

#[cfg(test)]
mod tests {
    use state::PerResource;

    use super::*;

    #[test]
    fn only_given_quotas_change_and_none_removes_one() {
        let old = Quotas { connections: Some(1), sessions: Some(2), ..Quotas::default() };
        let args = QuotaArgs(PerResource {
            sessions: Some(Limit(None)),
            publish_rate: Some(Limit(Some(3))),
            ..PerResource::default()
        });
        let new = QuotasRequest { connections: Some(1), publish_rate: Some(3), ..QuotasRequest::default() };
        assert_eq!(changed(old, args), new);
    }
}
