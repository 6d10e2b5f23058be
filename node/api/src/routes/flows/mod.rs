//! Flows. Each node has the definitions. Only the nodes that run a flow know its counters.

pub mod counters;
pub mod file;
pub mod samples;
pub mod schemas;
mod source_backlog;
pub(super) mod tenant;

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use flows::{Definition, FlowStatus};
use futures::future::join;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use server::flows::wait_until_routed;
use server::{Member, Node};
use sql::Statement;
use state::limits::FLOW_BYTES_MAX;
use state::{Change, Flow, Settings};

use super::settings::change_shown;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::flows::{FlowDetails, FlowInfo, FlowPage};
use crate::inquiry::{Question, ask};
use crate::members::member_of;
use crate::request::{Body, Paging, Query, Reply, next_cursor, page_limit, run_to_completion};
use crate::review;
use crate::tenancy::allowance::Allowance;
use crate::tenancy::contents::{Inventory, Kind};
use crate::tenancy::{Name, View};
use crate::warnings::flow_warnings;
use counters::Counters;

/// Statements, targets and errors are private: this has none of them.
pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<FlowPage> {
    let limit = page_limit(limit);
    let member = member_of(&node)?;
    let (page, next) = match view.tenant() {
        Some(tenant) => {
            let find = |settings: &Settings, name: &str| Some((name.into(), settings.flow(name)?.clone()));
            Inventory::new(&member, tenant).page(Kind::Flow, cursor, limit, find).await
        }
        None => {
            let page = member.broker.state().settings().flows(cursor.as_deref(), limit);
            let next = next_cursor(&page, limit);
            (page, next)
        }
    };
    let names = page.iter().map(|(name, _)| name.to_string()).collect();
    let Counters { nodes, unanswered } = Counters::of(&node, &member, names).await;
    let flows = page.into_iter().enumerate().map(|(at, (name, Flow { text, .. }))| {
        let status = counters::sum(nodes.iter().filter_map(|(_, flows)| flows.get(at)?.as_ref()));
        let status =
            status.map(|status| FlowStatus { last_error: None, ..node.flows().with_queue(&name, status) });
        FlowInfo { name: name.to_string(), paused: is_paused(&text), status }
    });
    Ok(view.json(FlowPage { flows: flows.collect(), next, unanswered }))
}

/// Reads nothing else of the definition, which a newer release may have written.
fn is_paused(text: &str) -> bool {
    #[derive(Deserialize)]
    struct Part {
        #[serde(default)]
        paused: bool,
    }
    serde_json::from_str::<Part>(text).is_ok_and(|part| part.paused)
}

pub async fn show(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(name): Name,
) -> Reply<FlowDetails> {
    let mut details = details(&node, &name).await?;
    tenant::authorize(&caller, &details.definition.known)?;
    if review::is_reviewer(&caller) {
        review::redact_details(&mut details);
    }
    Ok(view.json(details))
}

/// Nobody can read a flow's literal secrets. This lets a caller find out whether a definition would change them.
pub async fn compare(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
    Body(known): Body<Definition>,
) -> Reply<Definition> {
    let (mut definition, _) = find(&node, &name)?;
    tenant::authorize(&caller, &definition)?;
    if review::is_reviewer(&caller) {
        review::redact(&mut definition, &known);
    } else {
        definition = definition.redacted_except(&known);
    }
    Ok(axum::Json(definition))
}

async fn details(node: &Arc<Node>, name: &str) -> Result<FlowDetails, ApiError> {
    let (definition, revision) = find(node, name)?;
    let Counters { nodes, unanswered } = Counters::of(node, &*member_of(node)?, vec![name.to_owned()]).await;
    let nodes = counters::of_each_node(nodes);
    let status =
        counters::sum(nodes.iter().map(|on| &on.status)).map(|sum| node.flows().with_queue(name, sum));
    let warnings = flow_warnings(&definition);
    let definition = definition.redacted().into();
    Ok(FlowDetails { name: name.to_owned(), revision, definition, status, nodes, warnings, unanswered })
}

fn warnings(statement: &Statement) -> Vec<String> {
    statement.warnings().iter().map(ToString::to_string).collect()
}

fn stored(node: &Node, name: &str) -> Result<Flow, ApiError> {
    let flow = member_of(node)?.broker.state().settings().flow(name).cloned();
    flow.ok_or_else(|| ApiError::new(ErrorKind::NotFound, format!("there is no flow {name:?}")))
}

/// The definition and its revision.
fn find(node: &Node, name: &str) -> Result<(Definition, u64), ApiError> {
    let Flow { text, revision, .. } = stored(node, name)?;
    Ok((read(name, &text)?, revision))
}

fn read(name: &str, text: &str) -> Result<Definition, ApiError> {
    Definition::from_text(text).map_err(|error| {
        let what = format!("flow {name} was saved by a newer release and cannot be read: {error}");
        ApiError::new(ErrorKind::Conflict, what)
    })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Expected {
    /// Save the flow only if its current revision matches. 0: only if it does not exist.
    revision: Option<u64>,
}

/// Adds or replaces a flow. Messages that wait are then sent by the new definition. A target or a source that cannot be
/// reached is a warning.
pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(name): Name,
    Query(Expected { revision }): Query<Expected>,
    Body(definition): Body<Definition>,
) -> Reply<FlowDetails> {
    run_to_completion(async move {
        tenant::authorize(&caller, &definition)?;
        tenant::authorize_stored(&node, &caller, &name)?;
        let member = member_of(&node)?;
        let (definition, text) = checked(&name, definition, stored(&node, &name).ok().as_ref())?;
        check_readable(&member, &definition)?;
        tenant::check(&member, &caller, &name, &text)?;
        schemas::check(&node, vec![(name.as_str(), &definition)]).await.map_err(|(_, error)| error)?;
        source_backlog::check(&node, &name, &definition).await?;
        let is_new = stored(&node, &name).is_err();
        let permit = Allowance::Flows.reserve(&member, &caller, is_new.into()).await?;
        store(&node, &caller, "flow_set", &name, &definition, text.clone(), revision).await?;
        drop(permit);
        let changed = [Changed { name: name.clone(), definition, is_new }];
        let (in_force, warnings) =
            join(in_force(&node, &changed), node.flows().check_connections(&name, &text)).await;
        in_force?;
        let mut details = details(&node, &name).await?;
        details.warnings.extend(warnings);
        Ok(view.show(details))
    })
    .await
}

pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
) -> Reply<()> {
    run_to_completion(async move {
        stored(&node, &name)?;
        tenant::authorize_stored(&node, &caller, &name)?;
        let removed = Change::RemoveFlow { name: name.as_str().into() };
        super::settings::change(&node, &caller, "flow_removed", removed).await
    })
    .await
}

pub async fn pause(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(name): Name,
) -> Reply<FlowDetails> {
    set_paused(node, caller, view, name, true).await
}

pub async fn resume(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(name): Name,
) -> Reply<FlowDetails> {
    set_paused(node, caller, view, name, false).await
}

async fn set_paused(
    node: Arc<Node>,
    caller: Caller,
    view: View,
    name: String,
    paused: bool,
) -> Reply<FlowDetails> {
    run_to_completion(async move {
        let (definition, revision) = find(&node, &name)?;
        tenant::authorize(&caller, &definition)?;
        let definition = Definition { paused, ..definition };
        let action = if paused { "flow_paused" } else { "flow_resumed" };
        let text = definition.to_text();
        store(&node, &caller, action, &name, &definition, text, Some(revision)).await?;
        Ok(view.show(details(&node, &name).await?))
    })
    .await
}

/// Checks a definition that replaces `stored`, and returns it as the cluster stores it, with its text.
fn checked(
    name: &str,
    definition: Definition,
    stored: Option<&Flow>,
) -> Result<(Definition, String), ApiError> {
    let stored = stored.and_then(|flow| read(name, &flow.text).ok());
    let definition = definition.admit(stored.as_ref())?;
    definition.check(name)?;
    let text = definition.to_text();
    if text.len() > FLOW_BYTES_MAX {
        let what = format!("the flow exceeds {FLOW_BYTES_MAX} bytes as JSON ({} bytes)", text.len());
        return Err(ApiError::invalid(what));
    }
    Ok((definition, text))
}

/// A node that cannot read a flow lets its messages wait.
fn check_readable(member: &Member, definition: &Definition) -> Result<(), ApiError> {
    if definition.allow_literal_secrets && !member.broker.state().cluster().can_allow_literal_secrets() {
        let what = "allow_literal_secrets requires all nodes to run 0.5: finish the upgrade first";
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    Ok(())
}

async fn store(
    node: &Node,
    caller: &Caller,
    action: &'static str,
    name: &str,
    definition: &Definition,
    text: String,
    expected: Option<u64>,
) -> Result<(), ApiError> {
    let set = Change::SetFlow { name: name.into(), text: text.into(), expected };
    change_shown(node, caller, action, set, audited(name, definition)).await
}

/// A flow that was just stored.
struct Changed {
    name: String,
    definition: Definition,
    is_new: bool,
}

/// Waits until every live node runs these flows, so that they get all messages that are published from now on. New
/// bridges then get the retained messages from before.
async fn in_force(node: &Arc<Node>, flows: &[Changed]) -> Result<(), ApiError> {
    let member = member_of(node)?;
    until_flows_are_current(node, "flow").await?;
    for Changed { name, definition, is_new } in flows {
        let checked = definition.check(name)?;
        if !wait_until_routed(&member.broker, name, &checked.cluster_filters(definition)).await {
            return Err(late("flow"));
        }
        if *is_new {
            node.flows().send_retained(name, checked.mirrored_filters(definition));
        }
    }
    Ok(())
}

/// Waits until every live node has applied this node's flows and schemas. `what`: the kind of object that changed.
async fn until_flows_are_current(node: &Arc<Node>, what: &str) -> Result<(), ApiError> {
    let member = member_of(node)?;
    let (live, revision) = {
        let state = member.broker.state();
        (
            state.cluster().live_nodes().map(|(node, ..)| node).collect::<Vec<_>>(),
            state.settings().flows_revision(),
        )
    };
    let (answers, _) = ask::<bool>(node, &member, live, &Question::FlowsReach { revision }).await;
    if answers.iter().any(|(_, reached)| !reached) {
        return Err(late(what));
    }
    Ok(())
}

fn late(what: &str) -> ApiError {
    ApiError::new(ErrorKind::Timeout, format!("the {what} is stored, but not yet active on all nodes"))
}

/// A flow in the audit log. Paths and user names of URLs may be secret, and so may options.
fn audited(name: &str, definition: &Definition) -> serde_json::Value {
    let Definition { sql, to, from, .. } = &definition.redacted();
    json!({ "name": name, "sql": sql, "to": host_of(to), "from": from.as_deref().map(host_of) })
}

/// A URL up to its host, without a user; the whole text if it is no URL.
fn host_of(url: &str) -> String {
    let url = util::url::redact(url);
    let Some((scheme, rest)) = url.split_once("://") else { return url };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    format!("{scheme}://{host}")
}

#[cfg(test)]
mod tests;
