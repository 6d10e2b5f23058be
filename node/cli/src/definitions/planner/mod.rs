//! Compares a file with the cluster. Nothing here writes to the cluster.

mod access;
pub(super) mod diff;
mod flows;
mod kept;
mod messaging;
mod tenants;
mod users;

use std::collections::BTreeMap;

use auth::Role;
use mqtt::tenant;
use serde::Serialize;

use super::model::{Definitions, Entries, Section};
use super::plan::{Action, Kept, Plan, Step};
use super::request::{Request, path};
use super::source::{Problems, Source};
use super::{irreversible, lint, snapshot};
use crate::args::ApplyArgs;
use crate::client::Api;
use crate::exit::Failure;
use crate::out;

const NAMES_SHOWN_MAX: usize = 10;

struct Planner<'a> {
    api: &'a Api,
    args: &'a ApplyArgs,
    role: Option<Role>,
    wanted: &'a Definitions,
    current: &'a Definitions,
    steps: Vec<Step>,
    kept: Vec<Kept>,
    problems: Problems,
}

pub async fn plan(
    api: &Api,
    args: &ApplyArgs,
    role: Option<Role>,
    source: &Source,
    wanted: &Definitions,
) -> Result<Plan, Failure> {
    let outline = wanted.outline();
    let is_needed = |section| match section {
        _ if outline.contains_key(&section) => true,
        Section::Tenants => outline.values().flatten().any(|name| tenant::split_name(name).is_some()),
        Section::Schemas => wanted.flows.is_some(),
        Section::Flows => wanted.schemas.is_some(),
        _ => false,
    };
    let mut current = snapshot::read(api, wanted.tenant.clone(), is_needed).await?;
    flows::reveal_unchanged(api, role == Some(Role::Reviewer), wanted, &mut current).await?;
    let mut planner = Planner {
        api,
        args,
        role,
        wanted,
        current: &current,
        steps: Vec::new(),
        kept: Vec::new(),
        problems: Problems::default(),
    };
    planner.tenants().await?;
    planner.user_quotas();
    planner.schemas();
    planner.streams();
    planner.queues().await?;
    planner.flows().await?;
    // A node refuses a group member whose subscriptions the ACL denies.
    planner.acls();
    planner.groups();
    // Last, so that no new user can publish before its storage, quotas and rules exist.
    planner.users().await?;
    let acl_warnings = lint::acls(api, wanted, &current, &mut planner.problems).await;
    source.report(std::mem::take(&mut planner.problems))?;
    for step in &mut planner.steps {
        if step.action == Action::Create && tenant::split_name(&step.name).is_some() {
            step.irreversible.push(irreversible::TENANT_ENTRY.to_owned());
        }
    }
    planner.unlisted_entries();
    // Other roles can read only some sections.
    if matches!(role, Some(Role::Admin | Role::Reviewer)) {
        planner.absent_sections().await;
    }
    let mut plan = Plan::new(api, planner.steps, planner.kept).await?;
    plan.warnings = lint::warnings(acl_warnings, wanted, &current);
    Ok(plan)
}

impl Planner<'_> {
    /// Whether an entry of the cluster is to be removed. A tenant may have a file of its own, so the cluster's file
    /// does not prune its entries.
    fn prunes<T>(&self, wanted: &Entries<T>, name: &str) -> bool {
        self.args.prune && is_unlisted(wanted, name) && tenant::split_name(name).is_none()
    }

    /// The entries to remove, each with a step that deletes it.
    fn removals<'e, T>(
        &self,
        section: Section,
        wanted: &Entries<T>,
        current: &'e Entries<T>,
    ) -> Vec<(Step, &'e T)> {
        let mut removals = Vec::new();
        for (name, old) in current.iter().flatten() {
            if self.prunes(wanted, name) {
                let requests = vec![Request::Delete(path(section, name))];
                removals.push((Step { requests, ..Step::new(Action::Remove, section, name) }, old));
            }
        }
        removals
    }

    /// The entries that the cluster has once the plan is applied.
    fn outcome<'e, T>(&self, wanted: &'e Entries<T>, current: &'e Entries<T>) -> BTreeMap<&'e str, &'e T> {
        let mut entries = BTreeMap::new();
        let kept = current.iter().flatten().filter(|(name, _)| !self.prunes(wanted, name));
        entries.extend(kept.chain(wanted.iter().flatten()).map(|(name, entry)| (name.as_str(), entry)));
        entries
    }

    /// The form in which a node stores a reference to a user. It normalizes only the names of its own users.
    fn stored_username(&self, name: &str, is_stored: impl Fn(&str) -> bool) -> String {
        match auth::prepare_username(name) {
            Ok(normal)
                if !is_stored(name)
                    && (is_stored(&normal) || find(&self.wanted.users, &normal).is_some()) =>
            {
                normal
            }
            _ => name.to_owned(),
        }
    }
}

fn find<'e, T>(entries: &'e Entries<T>, name: &str) -> Option<&'e T> {
    entries.as_ref()?.get(name)
}

fn is_unlisted<T>(wanted: &Entries<T>, name: &str) -> bool {
    wanted.as_ref().is_some_and(|wanted| !wanted.contains_key(name))
}

/// The entries to create or update, each as a step without requests, its old value and its new one.
fn upserts<'e, T: Serialize>(
    section: Section,
    wanted: &'e Entries<T>,
    current: &'e Entries<T>,
) -> Vec<(Step, Option<&'e T>, &'e T)> {
    let mut upserts = Vec::new();
    for (name, new) in wanted.iter().flatten() {
        let Some(old) = find(current, name) else {
            upserts.push((Step::new(Action::Create, section, name), None, new));
            continue;
        };
        let details = diff::fields(old, new);
        if !details.is_empty() {
            upserts.push((Step { details, ..Step::new(Action::Update, section, name) }, Some(old), new));
        }
    }
    upserts
}

pub(super) fn abridge(names: &[&String]) -> String {
    let shown: Vec<_> = names.iter().take(NAMES_SHOWN_MAX).map(|name| out::escaped(name)).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
