//! Plans tenants and quotas.

use api::tenants::{QuotasRequest, TenantContents, TenantRequest};
use auth::Rule;
use mqtt::tenant;
use serde_json::json;
use state::TenantItem;

use super::{Planner, find, upserts};
use crate::definitions::model::Section;
use crate::definitions::plan::Step;
use crate::definitions::quantity::QuotaTable;
use crate::definitions::request::{Request, path};
use crate::exit::Failure;
use crate::out;

impl Planner<'_> {
    pub(super) async fn tenants(&mut self) -> Result<(), Failure> {
        let Self { wanted, current, .. } = *self;
        for (mut step, old, new) in upserts(Section::Tenants, &wanted.tenants, &current.tenants) {
            let body = TenantRequest {
                name: Some(step.name.clone()),
                quotas: new.quotas.0.into(),
                user_quotas: new.user_quotas.0.into(),
                reuse_name: false,
            };
            step.requests.push(Request::declare(step.section, &step.name, &body, old.is_some()));
            self.steps.push(step);
        }
        for (step, _) in self.removals(Section::Tenants, &wanted.tenants, &current.tenants) {
            self.check_tenant_is_empty(&step.name).await?;
            out::say(&format!(
                "warning: removing the tenant {} invalidates its tokens and certificates for good, even if it is created again",
                step.name
            ));
            self.steps.push(step);
        }
        let tenants = self.outcome(&wanted.tenants, &current.tenants);
        for (section, names) in wanted.outline() {
            for name in names {
                let owner = match section {
                    Section::TenantAcls => Some(name.as_str()),
                    _ => tenant::split_name(name).map(|(owner, _)| owner),
                };
                if let Some(owner) = owner.filter(|owner| !tenants.contains_key(owner)) {
                    let table = Section::Tenants.label(owner);
                    self.problems.add(section, name, format!("its tenant is not defined: add [{table}]"));
                }
            }
        }
        Ok(())
    }

    /// A forced removal would also delete sessions, keys and generated credentials, which no file can restore.
    async fn check_tenant_is_empty(&mut self, name: &str) -> Result<(), Failure> {
        let mut left: TenantContents =
            self.api.get(&format!("{}/contents", path(Section::Tenants, name))).await?;
        if let Some(acl) = &self.wanted.acl {
            left.contents.retain(|items| items.kind != TenantItem::Rule.name());
            if acl.rules.iter().any(|rule| Rule::read(rule).is_ok_and(|rule| rule.tenant() == Some(name))) {
                self.problems.add(
                    Section::Acl,
                    "",
                    format!("has rules for the pruned tenant {name}: remove them"),
                );
            }
        }
        if !left.contents.is_empty() {
            let advice = format!("list it in the file, or run `rookery tenants rm {name} --force`");
            self.problems.add(
                Section::Tenants,
                name,
                format!("cannot be pruned while it has {left}: {advice}"),
            );
        }
        Ok(())
    }

    pub(super) fn user_quotas(&mut self) {
        let Some(listed) = &self.wanted.user_quotas else { return };
        let current = &self.current.user_quotas;
        let exists = |name: &str| find(current, name).is_some();
        let wanted = listed.iter().map(|(name, quotas)| (self.stored_username(name, exists), *quotas));
        // A node does not store an empty set of quotas.
        let wanted = Some(wanted.filter(|(name, quotas)| !quotas.is_empty() || exists(name)).collect());
        let set = |step: Step, quotas: QuotaTable| {
            let path = format!("{}/quotas", path(Section::Users, &step.name));
            Step { requests: vec![Request::Put(path, json!(QuotasRequest::from(quotas.0)))], ..step }
        };
        for (step, _, new) in upserts(Section::UserQuotas, &wanted, current) {
            self.steps.push(set(step, *new));
        }
        for (step, _) in self.removals(Section::UserQuotas, &wanted, current) {
            self.steps.push(set(step, QuotaTable::default()));
        }
    }
}
