//! The warnings that a node would give about a file's entries, so that a dry run shows them too.

use std::collections::{BTreeMap, BTreeSet};

use api::warnings::flow_warnings;
use auth::lint::{self, Placeholders};
use auth::{CHECKED_USERS_MAX, KnownNames, Rule, Rules, SubscriptionTemplate};
use mqtt::tenant;

use super::model::{AclSpec, Definitions, Section};
use super::request::path;
use crate::client::Api;
use crate::exit::Exit;

/// Covers unchanged entries too: a rule that matches nobody stays a mistake after it was applied.
pub(super) async fn warnings(api: &Api, wanted: &Definitions, current: &Definitions) -> Vec<String> {
    let has_user =
        |name: &str| [wanted, current].iter().flat_map(|all| &all.users).any(|all| all.contains_key(name));
    let missing = missing_tenants(api, wanted).await;
    let known = KnownNames { has_user: &has_user, has_tenant: &|name| !missing.contains(name) };
    let mut warnings = Vec::new();
    for acl in wanted.acl.iter().chain(wanted.tenant_acls.values()) {
        warnings.extend(rules(acl).lint(known, Rule::to_string));
    }
    let streams = wanted.streams.iter().flatten().flat_map(|(_, stream)| &stream.filters);
    let queues = wanted.queues.iter().flatten().flat_map(|(_, queue)| &queue.filters);
    warnings.extend(streams.chain(queues).filter_map(|filter| lint::filter(filter, Placeholders::Literal)));
    for (name, flow) in wanted.flows.iter().flatten() {
        warnings.extend(flow_warnings(flow).iter().map(|warning| format!("flow {name}: {warning}")));
    }
    let mut usernames: Vec<&String> = wanted.user_quotas.iter().flat_map(BTreeMap::keys).collect();
    for (name, group) in wanted.groups.iter().flatten() {
        warnings.extend(lint::name("group", name));
        let templates =
            group.subscriptions.iter().filter_map(|text| text.parse::<SubscriptionTemplate>().ok());
        warnings
            .extend(templates.filter_map(|template| lint::filter(template.filter(), Placeholders::Expanded)));
        usernames.extend(group.members.iter().flatten());
    }
    usernames.extend(wanted.users.iter().flat_map(BTreeMap::keys));
    let is_stored = |name: &str| current.users.as_ref().is_some_and(|users| users.contains_key(name));
    warnings
        .extend(usernames.iter().filter(|name| !is_stored(name)).filter_map(|name| lint::name("user", name)));
    warnings.extend(crowded_usernames(wanted, current));
    let mut seen = BTreeSet::new();
    warnings.retain(|warning| seen.insert(warning.clone()));
    warnings
}

fn rules(acl: &AclSpec) -> Rules {
    Rules(acl.rules.iter().filter_map(|rule| Rule::read(rule).ok()).collect())
}

/// The tenants that the ACL names, and that neither the file nor the cluster has.
async fn missing_tenants(api: &Api, wanted: &Definitions) -> BTreeSet<String> {
    let acl = wanted.acl.as_ref().map(rules).unwrap_or_default();
    let named: BTreeSet<&str> = acl.0.iter().filter_map(Rule::tenant).collect();
    let mut missing = BTreeSet::new();
    for name in named {
        if !wanted.tenants.as_ref().is_some_and(|tenants| tenants.contains_key(name))
            && let Err(failure) = api.ensure_exists(&path(Section::Tenants, name)).await
            && failure.exit == Exit::NotFound
        {
            missing.insert(name.to_owned());
        }
    }
    missing
}

/// A tenant's file cannot see the other tenants, so there the node warns when the user is added.
fn crowded_usernames(wanted: &Definitions, current: &Definitions) -> Vec<String> {
    fn local(name: &str) -> &str {
        tenant::split_name(name).map_or(name, |(_, local)| local)
    }
    let mut users = BTreeMap::new();
    users.extend(wanted.users.iter().flatten());
    users.extend(current.users.iter().flatten());
    let mut counts: BTreeMap<&str, usize> =
        wanted.users.iter().flatten().map(|(name, _)| (local(name), 0)).collect();
    for (name, user) in users {
        if let Some(count) = counts.get_mut(local(name)) {
            *count += usize::from(!user.is_generated);
        }
    }
    counts.retain(|_, count| *count > CHECKED_USERS_MAX);
    let warning = |(name, count): (&str, usize)| {
        format!(
            "{count} users are named {name:?}, but at most {CHECKED_USERS_MAX} can log in by that name on shared \
             listeners. The others need their global names, or their tenants' own host names or ports"
        )
    };
    counts.into_iter().map(warning).collect()
}
