//! All flows as one text file (TOML), with a table for each flow.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use flows::{Definition, FlowStatus, check_name, split_name};
use futures::{StreamExt as _, stream};
use schemars::JsonSchema;
use serde::Deserialize;
use server::Node;
use state::{Change, Flow};
use util::env;

use super::counters::Counters;
use super::{Changed, check_readable, checked, in_force, read, schemas, source_backlog, store, tenant};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::flows::FlowsImported;
use crate::members::member_of;
use crate::reply::Text;
use crate::request::{Query, Reply, TextBody, run_to_completion};
use crate::review;
use crate::routes::settings::change;
use crate::tenancy::View;
use crate::tenancy::allowance::Allowance;
use crate::warning::Warning;
use crate::warnings::flow_warnings;

const HEAD: &str = "# Rookery flows. `rookery flow import` reads this file.\n";
/// Changes under way at the same time.
const AT_A_TIME: usize = 64;
/// Most errors of a file that are told.
const ERRORS: usize = 10;

type All = BTreeMap<Arc<str>, Flow>;

/// The flows that the caller manages.
fn all(node: &Node, caller: &Caller, view: &View) -> Result<All, ApiError> {
    let flows = member_of(node)?.broker.state().settings().flows(None, usize::MAX).into_iter();
    Ok(flows
        .filter(|(name, _)| view.has_name(name) && tenant::authorize_stored(node, caller, name).is_ok())
        .collect())
}

fn local_names(flows: &All, view: &View) -> All {
    flows.iter().filter_map(|(name, flow)| Some((view.local_name(name)?.into(), flow.clone()))).collect()
}

pub async fn export(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
) -> Result<Text, ApiError> {
    let flows = local_names(&all(&node, &caller, &view)?, &view);
    let text = env::blocking(move || written(&flows, review::is_reviewer(&caller))).await?;
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
        (header::CONTENT_DISPOSITION, "attachment; filename=\"flows.toml\""),
    ];
    Ok(Text((headers, text).into_response()))
}

/// Sorted by name, so that two files can be compared.
fn written(flows: &All, is_reviewer: bool) -> Result<String, ApiError> {
    let mut text = HEAD.to_owned();
    for (name, flow) in flows {
        let mut definition = read(name, &flow.text)?.redacted();
        if is_reviewer {
            review::redact(&mut definition, &Definition::default());
        }
        let table = BTreeMap::from([(name, definition)]);
        let table = toml::to_string_pretty(&table).map_err(ApiError::invalid)?;
        let _ = write!(text, "\n{table}");
    }
    Ok(text)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Importing {
    /// Also remove flows that are not in the file. A tenant's are removed only by a request within that tenant.
    #[serde(default)]
    prune: bool,
    /// Report the changes without applying them.
    #[serde(default)]
    dry_run: bool,
}

/// Checks the whole file before anything changes. A request that fails later can be repeated.
pub async fn import(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Query(Importing { prune, dry_run }): Query<Importing>,
    TextBody(text): TextBody,
) -> Reply<FlowsImported> {
    run_to_completion(async move {
        let member = member_of(&node)?;
        let before = all(&node, &caller, &view)?;
        let stored = local_names(&before, &view);
        let parse = move || {
            let wanted = parsed(&text, &stored)?;
            for (name, (definition, _)) in &wanted {
                warning.extend(flow_warnings(definition).iter().map(|what| format!("flow {name}: {what}")));
            }
            Ok::<_, ApiError>(wanted)
        };
        let wanted = env::blocking(parse).await?;
        if prune && wanted.is_empty() {
            return Err(ApiError::invalid("the file has no flows; refusing to remove every flow"));
        }
        let wanted: BTreeMap<_, _> = wanted.into_iter().map(|(name, flow)| (view.name(name), flow)).collect();
        for (name, (definition, text)) in &wanted {
            let check = || {
                check_name(split_name(name).1)?;
                tenant::authorize(&caller, definition)?;
                tenant::authorize_stored(&node, &caller, name)?;
                check_readable(&member, definition)?;
                tenant::check(&member, &caller, name, text)
            };
            check().map_err(|error| of_flow(name, &error))?;
        }
        let added = wanted.keys().filter(|name| !before.contains_key(name.as_str())).count();
        let _permit = Allowance::Flows.reserve(&member, &caller, added).await?;
        let is_same = |name: &str, new: &Definition| {
            before.get(name).is_some_and(|old| read(name, &old.text).is_ok_and(|old| old == *new))
        };
        // The operator's file does not list what tenants have added themselves.
        let may_prune = |name: &str| prune && split_name(name).0.as_ref() == view.tenant();
        let gone = before.keys().filter(|name| may_prune(name) && !wanted.contains_key(&***name));
        let removed: Vec<String> = gone.map(ToString::to_string).collect();
        let count = wanted.len();
        let changed: Vec<_> =
            wanted.into_iter().filter(|(name, (definition, _))| !is_same(name, definition)).collect();
        let definitions = changed.iter().map(|(name, (definition, _))| (name.as_str(), definition)).collect();
        schemas::check(&node, definitions).await.map_err(|(name, error)| of_flow(&name, &error.into()))?;
        for (name, (definition, _)) in &changed {
            source_backlog::check(&node, name, definition).await?;
        }
        let has_new_statement = |name: &str, new: &Definition| {
            before.get(name).is_some_and(|old| !read(name, &old.text).is_ok_and(|old| old.sql == new.sql))
        };
        let rewritten = changed.iter().filter(|(name, (definition, _))| has_new_statement(name, definition));
        let rewritten: Vec<String> = rewritten.map(|(name, _)| name.clone()).collect();
        let imported = FlowsImported {
            set: changed.iter().map(|(name, _)| name.clone()).collect(),
            unchanged: (count - changed.len()) as u64,
            removed: removed.clone(),
            discarded: total(&node, &removed, |status| status.waiting + status.dead_letters).await?,
            reevaluated: total(&node, &rewritten, |status| status.waiting).await?,
        };
        if dry_run {
            return Ok(view.show(imported));
        }
        let (node, caller) = (&node, &caller);
        let new = changed.iter().map(|(name, (definition, _))| Changed {
            name: name.clone(),
            definition: definition.clone(),
            is_new: !before.contains_key(&**name),
        });
        let new: Vec<Changed> = new.collect();
        let sets = stream::iter(changed).map(async |(name, (definition, text))| {
            let stored = store(node, caller, "flow_set", &name, &definition, text, None).await;
            stored.map_err(|error| of_flow(&name, &error))
        });
        let removes = stream::iter(removed).map(async |name| {
            let remove = Change::RemoveFlow { name: name.as_str().into() };
            let removed = change(node, caller, "flow_removed", remove).await;
            removed.map_err(|error| of_flow(&name, &error))
        });
        let (mut sets, mut removes) = (sets.buffer_unordered(AT_A_TIME), removes.buffer_unordered(AT_A_TIME));
        while let Some(result) = sets.next().await {
            result?;
        }
        while let Some(result) = removes.next().await {
            result?;
        }
        in_force(node, &new).await?;
        Ok(view.show(imported))
    })
    .await
}

/// Sums `count` over the buffers and queues of these flows.
async fn total(node: &Arc<Node>, flows: &[String], count: fn(FlowStatus) -> u64) -> Result<u64, ApiError> {
    let Counters { nodes, .. } = Counters::of(node, &*member_of(node)?, flows.to_vec()).await;
    let on_nodes = nodes.into_iter().flat_map(|(_, statuses)| statuses).flatten();
    let in_cluster = flows.iter().map(|flow| node.flows().with_queue(flow, FlowStatus::default()));
    Ok(on_nodes.chain(in_cluster).map(count).sum())
}

fn of_flow(name: &str, error: &ApiError) -> ApiError {
    ApiError::new(error.kind, format!("{name}: {error}"))
}

/// The flows of a file, each with its text as the cluster stores it.
fn parsed(text: &str, stored: &All) -> Result<BTreeMap<String, (Definition, String)>, ApiError> {
    let flows: BTreeMap<String, Definition> = toml::from_str(text).map_err(|error| {
        let line = error.span().map_or(1, |span| 1 + text[..span.start].matches('\n').count());
        ApiError::invalid(format!("line {line}: {}", error.message()))
    })?;
    let (mut good, mut wrong) = (BTreeMap::new(), Vec::new());
    for (name, definition) in flows {
        match checked(&name, definition, stored.get(name.as_str())) {
            Ok(flow) => {
                good.insert(name, flow);
            }
            Err(error) => wrong.push(format!("{name}: {error}")),
        }
    }
    if wrong.is_empty() {
        return Ok(good);
    }
    if let Some(more) = wrong.len().checked_sub(ERRORS + 1) {
        wrong.truncate(ERRORS);
        wrong.push(format!("and {} more", more + 1));
    }
    Err(ApiError::invalid(wrong.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_exported_can_be_imported() {
        let definition = |sql: &str, with: &[(&str, &str)]| Definition {
            sql: sql.to_owned(),
            to: "topic:a/${t}".to_owned(),
            with: with.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            ..Definition::default()
        };
        let flows = [
            ("hot", definition("SELECT payload.t AS t FROM \"s/+\" WHERE payload.x = 'y'", &[("qos", "2")])),
            ("a.b", definition("SELECT topic AS t\nFROM \"#\"", &[])),
            (
                "0",
                Definition {
                    paused: true,
                    ..definition("SELECT topic AS t FROM \"#\"", &[("retain", "true")])
                },
            ),
        ];
        let stored = flows.iter().map(|(name, definition)| {
            ((*name).into(), Flow { text: definition.to_text().into(), revision: 1, id: 1 })
        });
        let text = written(&stored.collect(), false).expect("readable");
        let read = parsed(&text, &All::new()).expect(&text);
        assert_eq!(read.len(), flows.len(), "{text}");
        for (name, definition) in flows {
            assert_eq!(read[name], (definition.clone(), definition.to_text()), "{text}");
        }
    }

    #[test]
    fn errors_name_the_line_or_the_flow() {
        let refused = |text: &str| parsed(text, &All::new()).expect_err(text).message;
        let text = "[hot]\nsql = 'SELECT * FROM \"a\"'\nto = 'topic:b'\nwhen = 1\n";
        assert!(refused(text).starts_with("line 4: unknown field `when`"), "{}", refused(text));
        assert!(refused("[hot]\nsql = 'SELECT").starts_with("line 2: "));
        let both = "[hot]\nsql = 'SELECT * FROM \"a\"'\nto = 'nowhere:'\n['a b']\nsql = ''\nto = 'topic:b'\n";
        let both = refused(both);
        assert!(both.contains("a b: name: must begin") && both.contains("\nhot: to: "), "{both}");
    }
}
