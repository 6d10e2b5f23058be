//! Tests flows with samples: the code that production runs, up to what would be sent.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flows::{Checked, Definition};
use mqtt::{ForwardProperties, QoS, encode, topic};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use server::Node;
use sql::{Input, Source, Statement};
use tokio::sync::Semaphore;
use util::env;

use super::{find, schemas, tenant, warnings};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::flows::{FlowResult, FlowSample, FlowTestRequest, FlowTested};
use crate::members::member_of;
use crate::request::{Body, Path, Reply};
use crate::tenancy::View;
use crate::tenancy::allowance::Allowance;

/// Samples of one request.
const SAMPLES: RangeInclusive<usize> = 1..=1_000;
/// The rows and previews of one request, and the time for it. Each sample is bounded by the language.
const RESULT_MAX_BYTES: usize = 16 << 20;
const TIME_MAX: Duration = Duration::from_secs(10);
/// Requests that are evaluated at the same time.
static RUNNING: Semaphore = Semaphore::const_new(2);
/// Names of events begin with it.
const EVENTS: &str = "$events/";
/// The name under which a definition is tested that has none yet.
const UNNAMED: &str = "test";

/// It takes the place of a name in the path: a separate route would hide a flow with that name.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Test,
}

/// Returns what would be sent. Sends nothing.
pub async fn test(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Path(Action::Test): Path<Action>,
    Body(request): Body<FlowTestRequest>,
) -> Reply<FlowTested> {
    let samples = request.samples;
    if !SAMPLES.contains(&samples.len()) {
        let (min, max) = SAMPLES.into_inner();
        return Err(ApiError::invalid(format!("expected {min} to {max} samples, got {}", samples.len())));
    }
    let (name, definition, has_target) = match (request.flow, request.definition, request.sql) {
        (Some(name), None, None) => {
            let name = view.name(name);
            let (definition, _) = find(&node, &name)?;
            (name, definition.redacted(), true)
        }
        (None, Some(definition), None) => (view.name(UNNAMED.to_owned()), definition, true),
        // Some target is needed to check the rest.
        (None, None, Some(sql)) => {
            let to = "topic:test".to_owned();
            (view.name(UNNAMED.to_owned()), Definition { sql, to, ..Definition::default() }, false)
        }
        _ => return Err(ApiError::invalid("set exactly one of flow, definition and sql")),
    };
    tenant::authorize(&caller, &definition)?;
    // Functions of the statement may take long, so a tenant runs one test at a time.
    let turn = Allowance::Flows.reserve(&*member_of(&node)?, &caller, 0).await?;
    let permit = (turn, RUNNING.acquire().await);
    let tested = env::blocking(move || {
        let (_permit, checked) = (permit, definition.check(&name)?);
        schemas::registry(&node).bind(&checked.statement)?;
        let (deadline, mut room) = (env::now() + TIME_MAX, RESULT_MAX_BYTES);
        let tested = samples.iter().zip(1..).map(|(sample, number): (_, usize)| {
            let result = match env::now() < deadline {
                true => result(&checked, has_target, &node.info().name, sample, number, &mut room),
                false => Err(format!("the test timed out after {} s: use fewer samples", TIME_MAX.as_secs())),
            };
            result.map_err(|what| ApiError::invalid(format!("sample {number}: {what}")))
        });
        let results = tested.collect::<Result<_, ApiError>>()?;
        Ok::<_, ApiError>(FlowTested { results, warnings: warnings(&checked.statement) })
    });
    Ok(Json(tested.await?))
}

/// `room`: the bytes that the results may still take.
fn result(
    checked: &Checked,
    has_target: bool,
    node: &str,
    sample: &FlowSample,
    number: usize,
    room: &mut usize,
) -> Result<FlowResult, String> {
    let (payload, event) = (payload_of(sample)?, event_of(sample)?);
    let properties = properties_of(sample)?;
    let topic = match &event {
        Some((name, _)) => name,
        None => &sample.topic,
    };
    topic::valid_name(topic, usize::MAX).map_err(|error| format!("topic: {error}"))?;
    let input = Input {
        id: &format!("sample-{number}"),
        topic,
        // The sample's payload has the fields of an event.
        payload: if event.is_some() { &[] } else { &payload },
        qos: QoS::from_u8(sample.qos).ok_or("qos must be 0, 1 or 2")?,
        retain: sample.retain,
        properties: &properties,
        client_id: &sample.client_id,
        username: sample.username.as_deref(),
        address: sample.address.as_deref(),
        node,
        at_ms: env::wall_ms(),
        event: event.as_ref().map(|(_, fields)| fields),
        births: sql::Births::Unknown,
    };
    if !checked.statement.takes(&input) {
        return Ok(nothing(format!("FROM does not match {topic}")));
    }
    Ok(match checked.items(&input) {
        Err(failed) => nothing(failed.to_string()),
        Ok(items) if items.is_empty() => {
            nothing("the condition is not true, or the array is empty".to_owned())
        }
        Ok(items) => {
            let failed = items.iter().find_map(|item| item.as_ref().err()).map(ToString::to_string);
            let items: Vec<_> = items.into_iter().flatten().collect();
            spend(room, items.iter().map(|item| item.row.size_bytes()).sum())?;
            let sent = if has_target { checked.preview(&items) } else { Vec::new() };
            spend(room, sent.iter().map(String::len).sum())?;
            FlowResult { rows: items.iter().map(|item| item.row.to_json()).collect(), sent, why: failed }
        }
    })
}

fn spend(room: &mut usize, bytes: usize) -> Result<(), String> {
    let too_large =
        || format!("the results exceed {} MiB: use fewer or smaller samples", RESULT_MAX_BYTES >> 20);
    *room = room.checked_sub(bytes).ok_or_else(too_large)?;
    Ok(())
}

fn nothing(why: String) -> FlowResult {
    FlowResult { why: Some(why), ..FlowResult::default() }
}

fn payload_of(sample: &FlowSample) -> Result<Vec<u8>, String> {
    match (&sample.payload, &sample.payload_base64) {
        (Value::Null, Some(base64)) => {
            STANDARD.decode(base64).map_err(|error| format!("payload_base64: {error}"))
        }
        (_, Some(_)) => Err("set payload or payload_base64, not both".to_owned()),
        (Value::Null, None) => Ok(Vec::new()),
        (Value::String(text), None) => Ok(text.clone().into_bytes()),
        (json, None) => Ok(json.to_string().into_bytes()),
    }
}

/// The name and the fields of an event; `None`: the sample is a message.
fn event_of(sample: &FlowSample) -> Result<Option<(String, sql::Value)>, String> {
    if !sample.topic.starts_with(EVENTS) {
        return Ok(None);
    }
    // Statements know the other names of events.
    let statement = Statement::parse(&format!("SELECT * FROM \"{}\"", sample.topic.replace('"', "")));
    let statement = statement.map_err(|error| format!("topic: {error}"))?;
    let name = statement.sources().iter().find_map(|source| match source {
        Source::Event(name) => Some((*name).to_owned()),
        Source::Messages(_) => None,
    });
    let fields = match &sample.payload {
        Value::Null => sql::Value::Map(Vec::new()),
        fields @ Value::Object(_) => value_of(fields),
        _ => return Err("an event's payload must be an object containing its fields".to_owned()),
    };
    Ok(Some((name.unwrap_or_else(|| sample.topic.clone()), fields)))
}

fn value_of(json: &Value) -> sql::Value {
    match json {
        Value::Null => sql::Value::Null,
        Value::Bool(is) => sql::Value::Bool(*is),
        Value::Number(number) => match (number.as_i64(), number.as_u64()) {
            (Some(whole), _) => sql::Value::Int(whole.into()),
            (None, Some(whole)) => sql::Value::Int(whole.into()),
            (None, None) => number.as_f64().map_or(sql::Value::Null, sql::Value::Float),
        },
        Value::String(text) => sql::Value::Text(text.as_str().into()),
        Value::Array(all) => sql::Value::List(all.iter().map(value_of).collect()),
        Value::Object(members) => sql::Value::Map(
            members.iter().map(|(name, json)| (name.as_str().into(), value_of(json))).collect(),
        ),
    }
}

/// The properties of the message, encoded.
fn properties_of(sample: &FlowSample) -> Result<Vec<u8>, String> {
    let mut wire = Vec::new();
    for (name, value) in &sample.user_properties {
        encode::user_property(&mut wire, name, value).map_err(|_| "a property exceeds 65,535 bytes")?;
    }
    // JSON allows characters that MQTT strings do not.
    ForwardProperties::from_wire(&wire).map_err(|error| error.to_string())?;
    Ok(wire)
}
