//! Finds what the cluster has, the file does not list, and the plan does not remove.

use std::collections::{BTreeMap, BTreeSet};

use api::settings::RuleList;
use mqtt::tenant;
use serde_json::Value;

use super::{Planner, find};
use crate::definitions::model::Section;
use crate::definitions::plan::{Action, Kept};
use crate::definitions::{irreversible, snapshot};
use crate::exit::Failure;
use crate::listing::PAGE;
use crate::{out, rules};

pub(super) const WITHOUT_PRUNE: &str = "pass --prune to remove them";

/// The sections that grant access, or send data elsewhere. Their absence is reported even without `--prune`.
const ACCESS_SECTIONS: [Section; 4] = [Section::Acl, Section::Groups, Section::Users, Section::Flows];
const OTHER_SECTIONS: [Section; 5] =
    [Section::Tenants, Section::UserQuotas, Section::Schemas, Section::Streams, Section::Queues];

impl Planner<'_> {
    pub(super) fn keep(&mut self, section: Section, name: &str, entries: Vec<String>, reason: &str) {
        if !entries.is_empty() {
            self.kept.push(Kept { section, name: name.to_owned(), entries, reason: reason.to_owned() });
        }
    }

    /// Covers the sections that the file has. Call it once all removals are planned.
    pub(super) fn unlisted_entries(&mut self) {
        let Self { wanted, current, .. } = *self;
        let existing = current.outline();
        for (section, listed) in wanted.outline() {
            if section == Section::TenantAcls {
                continue;
            }
            let removals =
                self.steps.iter().filter(|step| step.section == section && step.action == Action::Remove);
            let mut covered: BTreeSet<String> = removals.map(|step| step.name.clone()).collect();
            if section == Section::UserQuotas {
                covered.extend(listed.iter().filter_map(|name| auth::prepare_username(name).ok()));
            }
            covered.extend(listed.into_iter().cloned());
            let mut by_reason: BTreeMap<&str, Vec<String>> = BTreeMap::new();
            for name in existing.get(&section).into_iter().flatten() {
                if !covered.contains(*name) {
                    by_reason.entry(self.reason_to_keep(section, name)).or_default().push((*name).clone());
                }
            }
            for (reason, names) in by_reason {
                self.keep(section, "", names, reason);
            }
        }
    }

    fn reason_to_keep(&self, section: Section, name: &str) -> &'static str {
        let user = if section == Section::Users { find(&self.current.users, name) } else { None };
        if user.is_some_and(|user| user.is_generated) {
            "users with generated passwords are never pruned; use `rookery users rm`"
        } else if user.is_some() && self.wanted.prune.keeps_user(name) {
            "prune.keep_users protects them"
        } else if tenant::split_name(name).is_some() {
            irreversible::TENANT_ENTRY
        } else {
            WITHOUT_PRUNE
        }
    }

    /// Covers the sections that the file lacks, since deleting the last entry of a section deletes the section too.
    /// Applying the file does not depend on them, so a failure is only a warning.
    pub(super) async fn absent_sections(&mut self) {
        let wanted = self.wanted;
        let outline = wanted.outline();
        let others: &[Section] = if self.args.prune { &OTHER_SECTIONS } else { &[] };
        for &section in ACCESS_SECTIONS.iter().chain(others) {
            if outline.contains_key(&section) || (wanted.tenant.is_some() && section.is_cluster_wide()) {
                continue;
            }
            let key = section.key();
            let advice = match section {
                Section::Acl => "`rules = []` clears it",
                // An empty section would not do, since pruning every user is an error.
                Section::Users => "`rookery users rm` removes them",
                _ => "an empty one lets --prune remove them",
            };
            match self.first_entries(section).await {
                Ok(names) => {
                    self.keep(section, "", names, &format!("the file has no [{key}] section; {advice}"))
                }
                Err(failure) => out::say(&format!("warning: cannot check for unlisted {key}: {failure}")),
            }
        }
        if let Err(failure) = self.unlisted_tenant_acls().await {
            out::say(&format!("warning: cannot check for unlisted tenant_acls: {failure}"));
        }
    }

    /// Reads a single page, since a cluster may have millions of users.
    async fn first_entries(&self, section: Section) -> Result<Vec<String>, Failure> {
        let key = section.key();
        let (path, field) = match section {
            Section::Acl => return Ok(self.api.get::<RuleList>(rules::PATH).await?.rules),
            Section::UserQuotas => (format!("/api/v1/user-quotas?limit={PAGE}"), "users"),
            Section::Schemas | Section::Streams | Section::Queues => (format!("/api/v1/{key}"), key),
            _ => (format!("/api/v1/{key}?limit={PAGE}"), key),
        };
        let page: Value = self.api.get(&path).await?;
        let names = page[field].as_array().into_iter().flatten().filter_map(|entry| entry["name"].as_str());
        let is_entry = |name: &&str| section != Section::Queues || state::flow_of_queue(name).is_none();
        Ok(names.filter(is_entry).map(str::to_owned).collect())
    }

    async fn unlisted_tenant_acls(&mut self) -> Result<(), Failure> {
        let Self { api, wanted, current, .. } = *self;
        // It takes a request per tenant, which a file that has nothing to do with tenants should not pay.
        if wanted.tenant_acls.is_empty() && wanted.tenants.is_none() && !self.args.prune {
            return Ok(());
        }
        let unmanaged;
        let acls = if wanted.tenant_acls.is_empty() {
            unmanaged =
                snapshot::read(api, wanted.tenant.clone(), |section| section == Section::TenantAcls).await?;
            &unmanaged.tenant_acls
        } else {
            &current.tenant_acls
        };
        for (name, acl) in acls {
            if !wanted.tenant_acls.contains_key(name) && !self.prunes(&wanted.tenants, name) {
                let reason = "a tenant's own rules are never pruned; `rules = []` clears them";
                self.keep(Section::TenantAcls, name, acl.rules.clone(), reason);
            }
        }
        Ok(())
    }
}
