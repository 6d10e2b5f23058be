//! Groups of users, whose clients all have the subscriptions of the group.

use std::collections::BTreeSet;
use std::sync::Arc;

use auth::lint::{self, Placeholders};
use auth::{OutOfScope, Rules, SubscriptionTemplate, TopicScope, prepare};
use axum::Extension;
use axum::extract::State;
use broker::audit;
use mqtt::tenant;
use server::{Member, Node};
use state::{Change, GroupChange, Login, Settings, SettingsTable, UserGroup};
use util::env;

use super::presubscriptions::{forbidden, templates, values};
use super::settings::{NAME_MAX_BYTES, change, user_of_cluster};
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::presubscriptions::{GroupInfo, GroupPage, GroupRequest, MemberPage, MembersRequest};
use crate::request::{Body, Paging, Query, Reply, page_limit, run_to_completion};
use crate::routes::settings::names;
use crate::tenancy::allowance::Allowance;
use crate::tenancy::{Name, View};
use crate::warning::Warning;

/// Most users who join or leave by one request.
const MEMBERS_PER_REQUEST: usize = 1_000;
/// Most clients of a user for which the rules are asked. They are asked again for each client that connects.
const CLIENTS_JUDGED: usize = 16;

pub async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Query(paging): Query<Paging>,
) -> Reply<GroupPage> {
    let member = member_of(&node)?;
    let (mut page, next) = names::page(
        &member,
        &view,
        paging,
        SettingsTable::Groups,
        Settings::user_group_count,
        Settings::user_group,
    )
    .await;
    if let Some(scope) = caller.admission.scope() {
        let rules = rules(&member, &view.name("_".to_owned()));
        let scope = scope.groups(&rules);
        page.retain(|(name, group)| scope.check(name, &group.subscriptions).is_ok());
    }
    Ok(view.json(GroupPage { groups: page.iter().map(|(name, group)| info(name, group)).collect(), next }))
}

pub async fn show(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(name): Name,
) -> Reply<GroupInfo> {
    find_for(&caller, &*member_of(&node)?, &name).map(|group| view.json(info(&name, &group)))
}

pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Name(name): Name,
    Body(request): Body<GroupRequest>,
) -> Reply<GroupInfo> {
    let local = match tenant::split_name(&name) {
        Some((tenant, _)) if member_of(&node)?.broker.state().settings().tenant(tenant).is_none() => {
            let what = format!("tenant {tenant:?} not found: add it with `rookery tenants add`");
            return Err(ApiError::new(ErrorKind::NotFound, what));
        }
        Some((_, local)) => local,
        None => &name,
    };
    let is_level = !local.contains(['/', '+', '#']) && !local.contains(char::is_control);
    if local.is_empty() || local.len() > NAME_MAX_BYTES || !is_level {
        let what = format!("a group name must be one topic level of at most {NAME_MAX_BYTES} bytes");
        return Err(ApiError::invalid(what));
    }
    let subscriptions = templates(&request.subscriptions)?;
    warning.extend(lint::name("group", &name));
    warning.check_filters(subscriptions.iter().map(SubscriptionTemplate::filter), Placeholders::Expanded);
    if let Some(template) = subscriptions.iter().find(|template| !template.suits_groups()) {
        let what = "group subscriptions also apply to offline clients, so they cannot use certificate or token \
             placeholders";
        return Err(ApiError::invalid(format!("{:?}: {what}", template.filter())));
    }
    run_to_completion(async move {
        let member = member_of(&node)?;
        let _permit =
            Allowance::Groups.reserve(&member, &caller, find(&member, &name).is_err().into()).await?;
        let set = GroupChange::Set { subscriptions: subscriptions.clone() };
        let wanted = authorize(&caller, &member, "group_set", &name, set)?;
        let members = member
            .broker
            .state()
            .settings()
            .user_group(&name)
            .map(|group| group.members.clone())
            .unwrap_or_default();
        refuse_forbidden(&member, &name, &subscriptions, members.iter().cloned().collect()).await?;
        change(&node, &caller, "group_set", wanted).await?;
        find(&member, &name).map(|group| view.show(info(&name, &group)))
    })
    .await
}

pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
) -> Reply<()> {
    run_to_completion(async move {
        let member = member_of(&node)?;
        find(&member, &name)?;
        let wanted = authorize(&caller, &member, "group_removed", &name, GroupChange::Remove)?;
        change(&node, &caller, "group_removed", wanted).await
    })
    .await
}

pub async fn members(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(name): Name,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<MemberPage> {
    let group = find_for(&caller, &*member_of(&node)?, &name)?;
    let (limit, after) = (page_limit(limit), cursor.unwrap_or_default());
    let behind = group.members.iter().filter(|user| ***user > *after).take(limit);
    let members: Vec<String> = behind.map(ToString::to_string).collect();
    let next = members.last().filter(|_| members.len() == limit).cloned();
    Ok(view.json(MemberPage { members, next }))
}

pub async fn change_members(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Name(name): Name,
    Body(MembersRequest { add, remove }): Body<MembersRequest>,
) -> Reply<GroupInfo> {
    if add.len() + remove.len() > MEMBERS_PER_REQUEST {
        return Err(ApiError::invalid(format!(
            "at most {MEMBERS_PER_REQUEST} users can be added and removed per request"
        )));
    }
    let [add, remove] =
        [add, remove].map(|users| users.into_iter().map(|user| view.name(user)).collect::<Vec<_>>());
    let is_name = |user: &str| {
        let local = tenant::split_name(user).map_or(user, |(_, local)| local);
        !local.is_empty() && local.len() <= NAME_MAX_BYTES && !local.contains(char::is_control)
    };
    for (field, users) in [("add", &add), ("remove", &remove)] {
        if let Some(index) = users.iter().position(|user| !is_name(user)) {
            return Err(ApiError::invalid(format!(
                "{field}[{index}]: a username must be 1 to {NAME_MAX_BYTES} bytes, without control characters"
            )));
        }
    }
    run_to_completion(async move {
        let member = member_of(&node)?;
        let group = find(&member, &name)?;
        // Names of other authenticators are not normalized at login, so they are stored as given.
        let stored = |user: String| user_of_cluster(&member, &user).unwrap_or(user).into();
        let add: Vec<Arc<str>> = add.into_iter().map(stored).collect();
        refuse_other_tenants(&member, &name, &add)?;
        for user in &add {
            if let Some(mistake) = lint::name("user", user)
                && user_of_cluster(&member, user).is_none()
            {
                warning.add(&mistake);
            }
        }
        let added = add.iter().filter(|user| !group.members.contains(*user)).count();
        let _permit = Allowance::Memberships.reserve(&member, &caller, added).await?;
        let remove = in_all_forms(&group, &remove, &add);
        let members = GroupChange::Members { add: add.clone(), remove };
        let wanted = authorize(&caller, &member, "group_members_changed", &name, members)?;
        refuse_forbidden(&member, &name, &group.subscriptions, add).await?;
        change(&node, &caller, "group_members_changed", wanted).await?;
        find(&member, &name).map(|group| view.show(info(&name, &group)))
    })
    .await
}

fn refuse_other_tenants(member: &Member, group: &str, users: &[Arc<str>]) -> Result<(), ApiError> {
    let state = member.broker.state();
    let tenant_of = |name| state.settings().tenant_of(name).map(|(tenant, _)| tenant);
    match users.iter().find(|user| tenant_of(user) != tenant_of(group)) {
        Some(user) => Err(ApiError::invalid(format!(
            "the user {user:?} and the group {group:?} must be in the same tenant, or both outside tenants"
        ))),
        None => Ok(()),
    }
}

/// The names to remove so that `leaving` users are no members in any Unicode form, except in one that is `joining`.
fn in_all_forms(group: &UserGroup, leaving: &[String], joining: &[Arc<str>]) -> Vec<Arc<str>> {
    if leaving.is_empty() {
        return Vec::new();
    }
    let normal: BTreeSet<String> = leaving.iter().filter_map(|user| prepare(user).ok()).collect();
    let is_leaving =
        |user: &&Arc<str>| prepare(user).is_ok_and(|user| normal.contains(&user)) && !joining.contains(user);
    let mut names: BTreeSet<Arc<str>> = group.members.iter().filter(is_leaving).cloned().collect();
    names.extend(leaving.iter().map(|user| Arc::from(user.as_str())));
    // This node may not have applied the latest join yet.
    names.extend(normal.into_iter().map(Arc::from).filter(|user| !joining.contains(user)));
    names.into_iter().collect()
}

fn find(member: &Member, name: &str) -> Result<UserGroup, ApiError> {
    let group = member.broker.state().settings().user_group(name).cloned();
    group.ok_or_else(|| ApiError::new(ErrorKind::NotFound, format!("group {name:?} not found")))
}

/// As [`find`], if the group is within the caller's scope.
fn find_for(caller: &Caller, member: &Member, name: &str) -> Result<UserGroup, ApiError> {
    let group = find(member, name)?;
    if let Some(scope) = caller.admission.scope() {
        let checked = scope.groups(&rules(member, name)).check(name, &group.subscriptions);
        checked.map_err(|why| out_of_scope(name, &scope, why))?;
    }
    Ok(group)
}

/// The change to propose, if it is within the caller's scope. A refusal is audited as `action`.
fn authorize(
    caller: &Caller,
    member: &Member,
    action: &'static str,
    name: &str,
    change: GroupChange,
) -> Result<Change, ApiError> {
    let scope = caller.admission.scope();
    if let Some(scope) = &scope {
        let checked = change.check(name, scope, member.broker.state().settings());
        if let Err(why) = checked {
            return audit::noted(&caller.name, action, &name, Err(out_of_scope(name, scope, why)));
        }
    }
    Ok(change.of(name.into(), scope))
}

fn out_of_scope(name: &str, scope: &TopicScope, why: OutOfScope) -> ApiError {
    let what =
        format!("this key is restricted to {scope}, and the group {name:?} is outside that scope: {why}");
    ApiError::new(ErrorKind::Unauthorized, what)
}

fn rules(member: &Member, group: &str) -> Rules {
    member.broker.state().settings().rules_for_group(group)
}

fn info(name: &str, group: &UserGroup) -> GroupInfo {
    GroupInfo {
        name: name.to_owned(),
        subscriptions: group.subscriptions.iter().map(ToString::to_string).collect(),
        members: group.members.len() as u64,
    }
}

/// Refuses subscriptions that a rule does not allow one of the users. Whoever has no client yet is judged without a
/// client id.
async fn refuse_forbidden(
    member: &Arc<Member>,
    group: &str,
    subscriptions: &Arc<[SubscriptionTemplate]>,
    users: Vec<Arc<str>>,
) -> Result<(), ApiError> {
    let (member, group, subscriptions) = (member.clone(), group.to_owned(), subscriptions.clone());
    // There may be ten thousand users.
    let refused = env::blocking(move || {
        let tenant = member.broker.state().settings().owning_tenant(&group);
        users.iter().find_map(|user| {
            clients_of(&member, user).into_iter().find_map(|(client, login)| {
                let values = auth::TemplateValues {
                    group: Some(&group),
                    tenant: tenant.as_ref(),
                    ..values(&client, &login)
                };
                subscriptions.iter().find_map(|template| {
                    // What cannot be filled is left out for this client.
                    let filter = template.fill(&values).ok()?;
                    forbidden(&member, &client, &login, Some(&group), &filter, template.options.qos)
                })
            })
        })
    });
    match refused.await {
        Some(why) => Err(ApiError::new(ErrorKind::Conflict, why)),
        None => Ok(()),
    }
}

fn clients_of(member: &Member, user: &Arc<str>) -> Vec<(String, Login)> {
    let state = member.broker.state();
    let clients = state.sessions().clients_of_user(user).take(CLIENTS_JUDGED);
    let mut known: Vec<(String, Login)> = clients
        .filter_map(|found| Some((found.client.to_owned(), state.sessions().login(found.client)?)))
        .collect();
    if known.is_empty() {
        known.push((String::new(), Login { user: user.clone(), ..Login::default() }));
    }
    known
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::{Here, call};

    #[tokio::test(flavor = "multi_thread")]
    async fn members_join_and_leave_in_any_unicode_form() {
        const MEMBERS: &str = "/api/v1/groups/g/members";
        let here = Here::serving().await;
        let user = call("PUT", "/api/v1/users/Zo%C3%AB").json(&json!({ "password": "secret" }));
        assert_eq!(user.status(&here).await, 200);
        let group = call("PUT", "/api/v1/groups/g").json(&json!({ "subscriptions": [] }));
        assert_eq!(group.status(&here).await, 200);
        for (request, members) in [
            (
                json!({ "add": ["Zoe\u{308}", "Zo\u{eb}", "Ann\u{a0}Lee"] }),
                json!(["Ann\u{a0}Lee", "Zo\u{eb}"]),
            ),
            (json!({ "remove": ["Zoe\u{308}"] }), json!(["Ann\u{a0}Lee"])),
            (json!({ "remove": ["Ann Lee"] }), json!([])),
        ] {
            assert_eq!(call("POST", MEMBERS).json(&request).status(&here).await, 200);
            assert_eq!(call("GET", MEMBERS).send(&here).await.1["members"], members, "{request}");
        }
    }
}
