//! Subscriptions that operators make for clients, connected or away.

use std::sync::Arc;

use auth::lint::{self, Placeholders};
use auth::{Membership, Subject, SubscriptionTemplate, TemplateValues, read_subscriptions};
use axum::Extension;
use axum::extract::State;
use broker::audit;
use mqtt::{QoS, topic};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use server::{Member, Node};
use state::{Added, Incarnation, Login, NodeId, StoredOptions};

use super::clients::kick::refuse_flow_queue;
use super::clients::no_such_client;
use super::messages::levels_max;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::inquiry::{Question, ask};
use crate::members::{member_of, wait_committed};
use crate::presubscriptions::{SubscribeRequest, Subscribed, SubscribedFilter, SubscriptionRequest};
use crate::request::{Body, Query, Reply, run_to_completion};
use crate::tenancy::{Name, View};
use crate::warning::Warning;

/// Longest client id [MQTT-1.5.4].
const CLIENT_ID_MAX_BYTES: usize = 65_535;

pub async fn subscribe(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Name(id): Name,
    Body(request): Body<SubscribeRequest>,
) -> Reply<Subscribed> {
    refuse_flow_queue(&id)?;
    let templates = templates(&request.subscriptions)?;
    if templates.is_empty() || id.is_empty() || id.len() > CLIENT_ID_MAX_BYTES || id.contains('\0') {
        return Err(ApiError::invalid("a client ID and at least one subscription are required"));
    }
    run_to_completion(async move {
        let (member, longest_s) = (member_of(&node)?, node.config().limits.session_expiry_max_s);
        let expiry_s = request.session_expiry_s.map(|expiry_s| expiry_s.min(longest_s));
        let filled = fill(&member, &id, &templates, levels_max(&node))?;
        warning.check_filters(templates.iter().map(SubscriptionTemplate::filter), Placeholders::Expanded);
        if !member.broker.state().sessions().has_session(&id) {
            warning.extend(lint::name("client ID", &id));
        }
        refuse_forbidden(&node, &member, &id, &filled).await?;
        let change = async {
            wait_committed(member.broker.presubscriptions.subscribe_client(&id, &filled, expiry_s)).await
        };
        let added = change.await.map_err(|error| not_found(error, &id));
        let filters: Vec<_> = filled.iter().map(|(filter, _)| filter).collect();
        let shown = json!({ "client": id, "filters": filters });
        let added = audit::noted(&caller.name, "client_subscribed", &shown, added)?;
        let result = |at: usize| match added.as_ref().map(|all| all.get(at)) {
            None => "passed_on",
            Some(Some(Added::New)) => "added",
            Some(Some(Added::Replaced)) => "replaced",
            Some(_) => "refused",
        };
        let of = |(at, (filter, _)): (usize, &(Box<str>, StoredOptions))| SubscribedFilter {
            filter: filter.to_string(),
            result: result(at).to_owned(),
        };
        Ok(view.show(Subscribed { subscriptions: filled.iter().enumerate().map(of).collect() }))
    })
    .await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Unsubscribing {
    /// The exact topic filter.
    filter: String,
}

pub async fn unsubscribe(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(id): Name,
    Query(Unsubscribing { filter }): Query<Unsubscribing>,
) -> Reply<()> {
    let filter = view.topic(filter);
    refuse_flow_queue(&id)?;
    run_to_completion(async move {
        let member = member_of(&node)?;
        let filters = vec![filter.as_str().into()];
        let ended = wait_committed(member.broker.presubscriptions.unsubscribe_client(&id, filters)).await;
        let ended = match ended {
            Ok(Some(existed)) if !existed.contains(&true) => {
                let what = format!("{id:?} has no subscription to {filter:?}");
                Err(ApiError::new(ErrorKind::NotFound, what))
            }
            ended => ended.map(drop).map_err(|error| not_found(error, &id)),
        };
        audit::noted(&caller.name, "client_unsubscribed", &json!({ "client": id, "filter": filter }), ended)
    })
    .await
}

fn not_found(error: ApiError, id: &str) -> ApiError {
    if error.kind == ErrorKind::NotFound { no_such_client(id) } else { error }
}

/// The subscriptions of a request.
pub fn templates(requested: &[SubscriptionRequest]) -> Result<Arc<[SubscriptionTemplate]>, ApiError> {
    let list = serde_json::to_value(requested).map_err(ApiError::invalid)?;
    let templates = read_subscriptions(&list).map_err(ApiError::invalid)?;
    // Nodes answer these to their own clients, not by the log.
    match templates.iter().find(|template| template.filter().split('/').next() == Some("$SYS")) {
        Some(template) => {
            let what =
                "$SYS subscriptions can only be created by the client itself or by clients.subscriptions";
            Err(ApiError::invalid(format!("{:?}: {what}", template.filter())))
        }
        None => Ok(templates),
    }
}

/// The topic filters for one client.
fn fill(
    member: &Member,
    id: &str,
    templates: &[SubscriptionTemplate],
    levels_max: usize,
) -> Result<Vec<(Box<str>, StoredOptions)>, ApiError> {
    let login = member.broker.state().sessions().login(id).unwrap_or_default();
    let tenant = member.broker.state().settings().owning_tenant(id);
    let values = TemplateValues { tenant: tenant.as_ref(), ..values(id, &login) };
    let fill = |template: &SubscriptionTemplate| {
        let wrong = |why: String| ApiError::invalid(format!("{:?}: {why}", template.filter()));
        let filter = template.fill(&values).map_err(|error| wrong(error.to_string()))?;
        let local = tenant.as_ref().and_then(|tenant| tenant.unmount(&filter));
        topic::valid_filter(local.as_deref().unwrap_or(&filter), levels_max)
            .map_err(|error| wrong(error.to_string()))?;
        member.broker.presubscriptions.resolve(filter, template.options).map_err(wrong)
    };
    templates.iter().map(fill).collect()
}

/// What the cluster knows of a client, connected or not.
pub fn values<'a>(id: &'a str, login: &'a Login) -> TemplateValues<'a> {
    TemplateValues {
        client_id: id,
        username: Some(&*login.user).filter(|user| !user.is_empty()),
        device: Some(&*login.device).filter(|device| !device.is_empty()),
        ..TemplateValues::default()
    }
}

/// Refuses what a rule does not allow the client. The node of a connected client judges: only it knows the client's own
/// rules.
async fn refuse_forbidden(
    node: &Arc<Node>,
    member: &Arc<Member>,
    id: &str,
    subscriptions: &[(Box<str>, StoredOptions)],
) -> Result<(), ApiError> {
    let owner: Option<(NodeId, _, Incarnation)> = member.broker.state().sessions().owner(id);
    if let Some((owner, _, incarnation)) = owner {
        let filters = subscriptions.iter().map(|(filter, options)| (filter.to_string(), options.qos as u8));
        let question = Question::Forbidden { client: id.to_owned(), incarnation, filters: filters.collect() };
        let (answers, _) = ask::<Option<Option<String>>>(node, member, [owner], &question).await;
        if let Some((_, Some(judged))) = answers.into_iter().next() {
            return judged.map_or(Ok(()), |why| Err(ApiError::new(ErrorKind::Conflict, why)));
        }
    }
    let login = member.broker.state().sessions().login(id).unwrap_or_default();
    match subscriptions
        .iter()
        .find_map(|(filter, options)| forbidden(member, id, &login, None, filter, options.qos))
    {
        Some(why) => Err(ApiError::new(ErrorKind::Conflict, why)),
        None => Ok(()),
    }
}

/// Why the cluster's rules do not allow a client a subscription; `None`: they do. `joins`: a group that its user will be
/// a member of.
pub fn forbidden(
    member: &Member,
    id: &str,
    login: &Login,
    joins: Option<&str>,
    filter: &str,
    qos: QoS,
) -> Option<String> {
    let values = values(id, login);
    let is_member =
        |group: &str| joins == Some(group) || member.broker.state().cluster().is_member(&login.user, group);
    let name = if id.is_empty() { &*login.user } else { id };
    let tenant = member.broker.state().settings().owning_tenant(name);
    let subject = Subject {
        tenant: tenant.as_ref(),
        client_id: id,
        user: values.username,
        common_name: None,
        address: login.address,
        groups: Membership(Some(&is_member)),
    };
    let (allowed, rule) = member.broker.acl.decide_subscription_for(&subject, filter, qos);
    // A user without a client has no client id yet.
    let who = if id.is_empty() { &*login.user } else { id };
    (!allowed).then(|| not_allowed(who, filter, rule.as_ref().map(ToString::to_string)))
}

fn not_allowed(who: &str, filter: &str, rule: Option<String>) -> String {
    match rule {
        Some(rule) => format!("the rule {rule:?} does not allow {who:?} to subscribe to {filter:?}"),
        None => format!("no rule allows {who:?} to subscribe to {filter:?}"),
    }
}

/// Why a client of this node may not have one of these subscriptions; `Some(None)`: it may have them. `None`: it is not
/// connected here.
pub fn forbidden_here(
    member: &Member,
    client: &str,
    incarnation: Incarnation,
    filters: &[(String, u8)],
) -> Option<Option<String>> {
    let conn = member.broker.clients().owner(client, incarnation)?;
    Some(filters.iter().find_map(|(filter, qos)| {
        let qos = QoS::from_u8(*qos).unwrap_or(QoS::AtLeastOnce);
        let (allowed, rule) = member.broker.acl.deciding_rule(&conn, filter, qos);
        (!allowed).then(|| not_allowed(client, filter, rule))
    }))
}
