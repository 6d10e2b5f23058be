//! Protobuf schemas, and the checks between them and flows.
//!
//! A check is not atomic with its change. A flow that loses such a race buffers its messages until the schema is back.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flows::{BadFlow, Definition, SchemaRegistry, check_name};
use schemars::JsonSchema;
use serde::Deserialize;
use server::Node;
use sql::{Schema, Statement};
use state::limits::{SCHEMA_BYTES_MAX, SCHEMAS_BYTES_MAX, SCHEMAS_MAX};
use state::{Change, Schemas};
use util::env;

use super::until_flows_are_current;
use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::members::member_of;
use crate::request::{Body, Path, Query, Reply, run_to_completion};
use crate::routes::settings::change;
use crate::schemas::{SchemaDetails, SchemaField, SchemaInfo, SchemaList, SchemaMessage, SchemaRequest};

/// Room for the largest descriptor set in base64.
pub const BODY_MAX_BYTES: usize = 2 * SCHEMA_BYTES_MAX;
/// Flows that an error names.
const FLOWS_SHOWN_MAX: usize = 10;

/// The flows that use any schema, sorted by name. Their statements are not bound yet.
struct Users(Vec<(Arc<str>, Statement)>);

impl Users {
    async fn of(node: &Node) -> Result<Self, ApiError> {
        #[derive(Deserialize)]
        struct Part {
            sql: String,
        }
        let mut flows = member_of(node)?.broker.state().settings().flows(None, usize::MAX);
        let users = env::blocking(move || {
            flows.sort_by(|(one, _), (other, _)| one.cmp(other));
            let users = flows.into_iter().filter_map(|(name, flow)| {
                let statement = statement_with_schemas(&serde_json::from_str::<Part>(&flow.text).ok()?.sql)?;
                Some((name, statement))
            });
            Self(users.collect())
        });
        Ok(users.await)
    }

    fn using(&self, schema: &str) -> impl Iterator<Item = &(Arc<str>, Statement)> {
        self.0.iter().filter(move |(_, statement)| statement.schemas().any(|name| name == schema))
    }

    fn info(&self, name: &str, descriptor_set: &[u8]) -> SchemaInfo {
        let flows = self.using(name).map(|(flow, _)| flow.to_string()).collect();
        SchemaInfo { name: name.to_owned(), bytes: descriptor_set.len() as u64, flows }
    }

    fn details(&self, name: &str, descriptor_set: &[u8], schema: &Schema) -> SchemaDetails {
        let messages = schema.describe().map(|(name, fields)| {
            let fields = fields.into_iter().map(|field| SchemaField {
                number: field.number,
                name: field.name.to_owned(),
                kind: field.kind,
            });
            SchemaMessage { name: name.to_owned(), fields: fields.collect() }
        });
        SchemaDetails {
            info: self.info(name, descriptor_set),
            messages: messages.collect(),
            descriptor_set: STANDARD.encode(descriptor_set),
        }
    }
}

fn statement_with_schemas(sql: &str) -> Option<Statement> {
    // Spares parsing thousands of unrelated statements.
    if !sql.to_ascii_lowercase().contains("_decode") {
        return None;
    }
    Statement::parse(sql).ok().filter(|statement| statement.schemas().next().is_some())
}

fn all(node: &Node) -> Result<Arc<Schemas>, ApiError> {
    Ok(member_of(node)?.broker.state().settings().schemas().clone())
}

fn stored(node: &Node, name: &str) -> Result<Arc<[u8]>, ApiError> {
    let schema = all(node)?.get(name).cloned();
    schema.ok_or_else(|| ApiError::new(ErrorKind::NotFound, format!("there is no schema {name:?}")))
}

/// Empty on a node that is in no cluster, where statements can still be tested.
pub(super) fn registry(node: &Node) -> SchemaRegistry {
    SchemaRegistry::new(&all(node).unwrap_or_default())
}

/// Checks the schema and message names of flows. Returns the first that fails, by name.
pub(super) async fn check(node: &Node, flows: Vec<(&str, &Definition)>) -> Result<(), (String, BadFlow)> {
    let flows: Vec<_> = flows.into_iter().map(|(name, flow)| (name.to_owned(), flow.sql.clone())).collect();
    let registry = registry(node);
    env::blocking(move || {
        flows.into_iter().try_for_each(|(name, sql)| match statement_with_schemas(&sql) {
            Some(statement) => registry.bind(&statement).map_err(|error| (name, error)),
            None => Ok(()),
        })
    })
    .await
}

pub async fn list(State(node): State<Arc<Node>>) -> Reply<SchemaList> {
    let (schemas, users) = (all(&node)?, Users::of(&node).await?);
    let list =
        move || schemas.iter().map(|(name, descriptor_set)| users.info(name, descriptor_set)).collect();
    Ok(Json(SchemaList { schemas: env::blocking(list).await }))
}

pub async fn show(State(node): State<Arc<Node>>, Path(name): Path<String>) -> Reply<SchemaDetails> {
    let (descriptor_set, users) = (stored(&node, &name)?, Users::of(&node).await?);
    let details = env::blocking(move || match Schema::new(&descriptor_set) {
        Ok(schema) => Ok(users.details(&name, &descriptor_set, &schema)),
        Err(why) => {
            Err(ApiError::new(ErrorKind::Conflict, format!("this node cannot use schema {name}: {why}")))
        }
    });
    details.await.map(Json)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Creating {
    /// Fail if a different schema has this name.
    #[serde(default)]
    create_only: bool,
}

/// Returns once all live nodes decode with it.
pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(Creating { create_only }): Query<Creating>,
    Body(request): Body<SchemaRequest>,
) -> Reply<SchemaDetails> {
    run_to_completion(async move {
        check_name(&name)?;
        let descriptor_set = descriptor_set(&request)?;
        let (mut schemas, users) = (Schemas::clone(&*all(&node)?), Users::of(&node).await?);
        let name: Arc<str> = name.into();
        let old = schemas.insert(name.clone(), descriptor_set.clone());
        if create_only && old.is_some_and(|old| old != descriptor_set) {
            return Err(ApiError::new(
                ErrorKind::Conflict,
                format!("a different schema {name} already exists"),
            ));
        }
        let set = Change::SetSchema { name: name.clone(), descriptor_set, replace: !create_only };
        let details = env::blocking(move || validate(&name, &schemas, &users)).await?;
        change(&node, &caller, "schema_set", set).await?;
        until_flows_are_current(&node, "schema").await?;
        Ok(details)
    })
    .await
}

fn descriptor_set(request: &SchemaRequest) -> Result<Arc<[u8]>, ApiError> {
    // `base64` wraps its output by default.
    let base64: String = request.descriptor_set.split_ascii_whitespace().collect();
    let bytes =
        STANDARD.decode(base64).map_err(|error| ApiError::invalid(format!("descriptor_set: {error}")))?;
    if bytes.len() > SCHEMA_BYTES_MAX {
        let what = format!("the descriptor set has {} bytes; the limit is {SCHEMA_BYTES_MAX}", bytes.len());
        return Err(ApiError::invalid(what));
    }
    Ok(bytes.into())
}

/// `schemas`: as they would be after the change.
fn validate(name: &str, schemas: &Schemas, users: &Users) -> Result<SchemaDetails, ApiError> {
    let descriptor_set = &schemas[name];
    let schema = Schema::new(descriptor_set).map_err(ApiError::invalid)?;
    let bytes: usize = schemas.iter().map(|(name, descriptor_set)| name.len() + descriptor_set.len()).sum();
    if schemas.len() > SCHEMAS_MAX || bytes > SCHEMAS_BYTES_MAX {
        let mib = SCHEMAS_BYTES_MAX >> 20;
        let what =
            format!("a cluster holds at most {SCHEMAS_MAX} schemas and {mib} MiB of them: remove some");
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    let registry = SchemaRegistry::new(schemas);
    for (flow, statement) in users.using(name) {
        // A flow that also lacks another schema must not block this one.
        if statement.schemas().all(|used| schemas.contains_key(used))
            && let Err(error) = registry.bind(statement)
        {
            let what = format!("flow {flow} would stop, because {}", error.what);
            return Err(ApiError::new(ErrorKind::Conflict, what));
        }
    }
    Ok(users.details(name, descriptor_set, &schema))
}

pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Reply<()> {
    run_to_completion(async move {
        let descriptor_set = stored(&node, &name)?;
        let flows = Users::of(&node).await?.info(&name, &descriptor_set).flows;
        if !flows.is_empty() {
            let shown = flows[..flows.len().min(FLOWS_SHOWN_MAX)].join(", ");
            let more = if flows.len() > FLOWS_SHOWN_MAX { ", …" } else { "" };
            let what = format!("schema {name} is in use: first change or remove the flows {shown}{more}");
            return Err(ApiError::new(ErrorKind::Conflict, what));
        }
        change(&node, &caller, "schema_removed", Change::RemoveSchema { name: name.into() }).await
    })
    .await
}
