//! The warnings and refusals that a node would give for a file's entries, so that a dry run shows them too.

use std::collections::{BTreeMap, BTreeSet};

use api::warnings::flow_warnings;
use auth::lint::{self, Placeholders};
use auth::{CHECKED_USERS_MAX, KnownNames, Rule, Rules, SubscriptionTemplate};
use mqtt::tenant;

use super::model::{AclSpec, Definitions, Section};
use super::request::path;
use super::source::Problems;
use crate::client::Api;
use crate::exit::Exit;

/// Adds the refused ACL rules to `problems`, and returns the warnings about the others.
pub(super) async fn acls(
    api: &Api,
    wanted: &Definitions,
    current: &Definitions,
    problems: &mut Problems,
) -> Vec<String> {
    let users = || [wanted, current].into_iter().flat_map(|all| &all.users);
    let tenants: BTreeMap<&str, &str> = users()
        .flat_map(BTreeMap::keys)
        .filter_map(|name| tenant::split_name(name))
        .map(|(of, user)| (user, of))
        .collect();
    let missing = missing_tenants(api, wanted).await;
    let of_tenants = wanted
        .tenant_acls
        .iter()
        .map(|(name, acl)| (Section::TenantAcls, &**name, acl, current.tenant_acls.get(name)));
    let mut warnings = Vec::new();
    for (section, name, new, old) in
        wanted.acl.iter().map(|acl| (Section::Acl, "", acl, current.acl.as_ref())).chain(of_tenants)
    {
        let is_clusters = section == Section::Acl && wanted.tenant.is_none();
        let known = KnownNames {
            has_user: &|user| {
                let global = format!("{}{name}/{user}", tenant::PREFIX);
                users().any(|all| all.contains_key(user) || all.contains_key(&global))
            },
            has_tenant: &|name| !missing.contains(name),
            tenant_of_user: &|user| tenants.get(user).filter(|_| is_clusters).map(|&of| of.to_owned()),
            // Without a list to tell, the node decides.
            binds_client_ids: old.or(current.acl.as_ref()).is_none_or(|acl| acl.binds_client_ids),
        };
        let new = rules(new);
        for refusal in new.refusals(&old.map(rules).unwrap_or_default(), known, Rule::to_string) {
            problems.add(section, name, refusal.message);
        }
        warnings.extend(new.lint(known, Rule::to_string));
    }
    warnings
}

/// Adds to `warnings`. Covers unchanged entries too: a filter that matches nothing stays a mistake after it was applied.
pub(super) fn warnings(
    mut warnings: Vec<String>,
    wanted: &Definitions,
    current: &Definitions,
) -> Vec<String> {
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
