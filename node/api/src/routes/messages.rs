//! Retained messages, and publishing by operators.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::{ChangeFailed, NotDelayed, UNDELIVERABLE, audit};
use mqtt::{ForwardProperties, Message, Property, QoS, Tenant, encode, topic};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::json;
use server::{Member, Node};

use crate::ErrorKind;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::guard::forbidden;
use crate::members::{member_of, wait_committed};
use crate::messages::{
    Cleared, MessageProperties, PublishRequest, PublishedInfo, PublishedList, RetainedInfo, RetainedItem,
    RetainedMessage, RetainedPage,
};
use crate::request::{Body, MAX_PAGE, Path, Query, Reply, check_bounds, page_limit, run_to_completion};
use crate::tenancy::View;

/// Messages that one request may publish.
const MESSAGES: RangeInclusive<usize> = 1..=1_000;
/// How often one page may lock the state, each time for a bounded number of topics. If few topics match, the page is
/// short rather than slow.
const PAGE_STEPS_MAX: usize = 64;
/// Most bytes of topic names and payloads on a page; the last message may exceed it.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Most retained messages that one request removes.
const CLEARED_MAX: usize = 10_000;
/// So many of them are under way at a time.
const CLEARED_AT_ONCE: usize = 500;
/// How long a request waits for its tenant's publish rate.
const THROTTLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Most bytes of a PUBLISH besides its topic, properties and payload.
const PUBLISH_OVERHEAD_BYTES: usize = 16;

/// Most levels of a topic.
pub fn levels_max(node: &Node) -> usize {
    usize::from(node.config().limits.topic_levels)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listing {
    /// Only topics that this filter matches.
    filter: Option<String>,
    /// Include payloads and properties.
    payloads: Option<bool>,
    cursor: Option<String>,
    limit: Option<usize>,
}

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(Listing { filter, payloads, cursor, limit }): Query<Listing>,
) -> Reply<RetainedPage> {
    let filter = filter.as_deref().unwrap_or("#");
    page(&node, &view, filter, payloads.unwrap_or(false), cursor, page_limit(limit))
        .await
        .map(|page| view.json(page))
}

/// `filter` is local, and the topics on the page are global.
async fn page(
    node: &Node,
    view: &View,
    filter: &str,
    payloads: bool,
    cursor: Option<String>,
    limit: usize,
) -> Result<RetainedPage, ApiError> {
    topic::valid_filter(filter, levels_max(node)).map_err(|e| ApiError::invalid(format!("filter: {e}")))?;
    if topic::parse_share(filter).is_some() {
        return Err(ApiError::invalid("filter: shared subscriptions do not receive retained messages"));
    }
    let member = member_of(node)?;
    let filter = view.topic(filter.to_owned());
    // A filter matches a contiguous range of a tenant's topics, so one from outside lies beyond its end.
    let is_own =
        |next: &String| view.tenant().is_none_or(|own| mqtt::tenant::of_topic(next) == Some(own.name()));
    let (mut found, mut room_bytes) = (Vec::new(), PAGE_BYTES_MAX);
    let mut next = Some(cursor.unwrap_or_default());
    for _ in 0..PAGE_STEPS_MAX {
        let Some(from) = next else { break };
        {
            let state = member.broker.state();
            let rest = state.retained().list(&filter, &from, |message| {
                let has_room = found.len() < limit && room_bytes > 0;
                if has_room && view.has_topic(message.topic()) {
                    let payload_bytes = if payloads { message.payload().len() } else { 0 };
                    room_bytes = room_bytes.saturating_sub(message.topic().len() + payload_bytes);
                    found.push(message.clone());
                }
                has_room
            });
            next = rest.map(String::from).filter(is_own);
        }
        if found.len() == limit || room_bytes == 0 {
            break;
        }
        // Let other tasks run, and others lock the state.
        tokio::task::yield_now().await;
    }
    let now_ms = member.broker.clock().now_ms();
    let shown: fn(&Message, u64) -> RetainedItem = if payloads { item } else { brief };
    Ok(RetainedPage { messages: found.iter().map(|message| shown(message, now_ms)).collect(), next })
}

pub async fn show(
    State(node): State<Arc<Node>>,
    view: View,
    Path(topic): Path<String>,
) -> Reply<RetainedMessage> {
    let (member, topic) = (member_of(&node)?, view.topic(topic));
    let message = member.broker.state().retained().get(&topic).cloned();
    let now_ms = member.broker.clock().now_ms();
    message.map(|message| view.json(whole(&message, now_ms))).ok_or_else(|| none_on(&topic))
}

/// `now_ms`: the cluster's time.
fn info(message: &Message, now_ms: u64) -> RetainedInfo {
    let expires = (message.expires_at_ms != 0).then_some(message.expires_at_ms);
    RetainedInfo {
        topic: message.topic().to_string(),
        bytes: message.payload().len() as u64,
        qos: message.qos as u8,
        expires_in_s: expires.map(|at_ms| at_ms.saturating_sub(now_ms) / 1_000),
    }
}

fn brief(message: &Message, now_ms: u64) -> RetainedItem {
    RetainedItem { info: info(message, now_ms), ..RetainedItem::default() }
}

fn item(message: &Message, now_ms: u64) -> RetainedItem {
    let properties = properties_shown(message.properties());
    RetainedItem {
        info: info(message, now_ms),
        publisher: Some(message.publisher().to_string()),
        content_type: properties.content_type,
        response_topic: properties.response_topic,
        correlation_data_base64: properties.correlation_data_base64,
        user_properties: properties.user_properties,
        payload_base64: Some(STANDARD.encode(message.payload())),
    }
}

fn whole(message: &Message, now_ms: u64) -> RetainedMessage {
    let properties = properties_shown(message.properties());
    RetainedMessage {
        info: info(message, now_ms),
        publisher: message.publisher().to_string(),
        content_type: properties.content_type,
        user_properties: properties.user_properties,
        payload_base64: STANDARD.encode(message.payload()),
    }
}

/// All properties of a message that subscribers get.
pub(super) fn properties_shown(wire: &[u8]) -> MessageProperties {
    let mut shown = MessageProperties::default();
    // They were checked when the message was published.
    for property in ForwardProperties::from_wire(wire).unwrap_or_default().iter() {
        match property {
            Property::PayloadFormatIndicator(text) => shown.payload_format_indicator = Some(text.into()),
            Property::ContentType(value) => shown.content_type = Some(value.to_owned()),
            Property::ResponseTopic(value) => shown.response_topic = Some(value.to_owned()),
            Property::CorrelationData(value) => shown.correlation_data_base64 = Some(STANDARD.encode(value)),
            Property::UserProperty(name, value) => {
                shown.user_properties.push((name.to_owned(), value.to_owned()));
            }
            _ => {}
        }
    }
    shown
}

fn none_on(topic: &str) -> ApiError {
    ApiError::new(ErrorKind::NotFound, format!("no retained message on {topic:?}"))
}

/// Publishes an empty retained message. Returns when all live nodes have applied it.
pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Path(topic): Path<String>,
) -> Reply<()> {
    let topic = view.topic(topic);
    run_to_completion(async move {
        let removed = async {
            let member = member_of(&node)?;
            if member.broker.state().retained().get(&topic).is_none() {
                return Err(none_on(&topic));
            }
            wait_committed(member.broker.publisher.remove_retained(&topic)).await
        };
        audit::noted(&caller.name, "retained_removed", &topic, removed.await)
    })
    .await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Clearing {
    filter: String,
    /// The expected number of matching messages. If the actual number differs, nothing is removed.
    expected: usize,
}

/// Removes the retained messages that the filter matches. Returns when all live nodes have removed them.
pub async fn clear(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Query(Clearing { filter, expected }): Query<Clearing>,
) -> Reply<Cleared> {
    check_bounds("expected", &expected, &(1..=CLEARED_MAX))?;
    run_to_completion(async move {
        let cleared = remove_all(&node, &view, &filter, expected).await;
        audit::noted(
            &caller.name,
            "retained_cleared",
            &json!({ "filter": view.topic(filter), "expected": expected }),
            cleared,
        )
    })
    .await
}

async fn remove_all(node: &Node, view: &View, filter: &str, expected: usize) -> Result<Cleared, ApiError> {
    let member = member_of(node)?;
    let (mut topics, mut next) = (Vec::new(), Some(String::new()));
    while let Some(from) = next.filter(|_| topics.len() <= expected) {
        let page = page(node, view, filter, false, Some(from), MAX_PAGE).await?;
        topics.extend(page.messages.into_iter().map(|message| message.info.topic));
        next = page.next;
    }
    if topics.len() != expected {
        let more = if topics.len() > expected { "more than " } else { "" };
        let what = format!(
            "{filter:?} now matches {more}{} messages: review them and try again",
            topics.len().min(expected)
        );
        return Err(ApiError::new(ErrorKind::Conflict, what));
    }
    for some in topics.chunks(CLEARED_AT_ONCE) {
        let removals = some.iter().map(|topic| member.broker.publisher.remove_retained(topic));
        wait_committed(futures::future::try_join_all(removals)).await?;
    }
    Ok(Cleared { removed: topics.len() as u64 })
}

/// One message or an array of them. An untagged enum would not say what is wrong with a body.
pub struct Batch(Vec<PublishRequest>);

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BatchVisitor).map(Self)
    }
}

/// Reads straight from the body: an intermediate `Value` would lose the JSON path of an error.
struct BatchVisitor;

impl<'de> Visitor<'de> for BatchVisitor {
    type Value = Vec<PublishRequest>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a message or an array of messages")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, messages: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(messages))
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
        PublishRequest::deserialize(MapAccessDeserializer::new(fields)).map(|message| vec![message])
    }
}

impl JsonSchema for Batch {
    fn schema_name() -> Cow<'static, str> {
        "PublishBody".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let one = generator.subschema_for::<PublishRequest>();
        let item = generator.subschema_for::<BatchMessage>();
        let (min, max) = (MESSAGES.start(), MESSAGES.end());
        json_schema!({
            "description": "A message, or an array of messages.",
            "oneOf": [one, { "type": "array", "items": item, "minItems": min, "maxItems": max }]
        })
    }
}

/// The schema of [`PublishRequest`] under a second name. OpenAPI Generator's TypeScript does not compile if a union has
/// both a type and an array of that type.
enum BatchMessage {}

impl JsonSchema for BatchMessage {
    fn schema_name() -> Cow<'static, str> {
        "BatchMessage".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        PublishRequest::json_schema(generator)
    }
}

/// Publishes messages in order, or none if one is invalid. Returns when a client would have received its PUBACKs.
pub async fn publish(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Body(Batch(messages)): Body<Batch>,
) -> Reply<PublishedList> {
    if !MESSAGES.contains(&messages.len()) {
        let (min, max) = MESSAGES.into_inner();
        return Err(ApiError::invalid(format!(
            "a request must contain {min} to {max} messages, not {}",
            messages.len()
        )));
    }
    let member = member_of(&node)?;
    let all = messages.into_iter().zip(1..).map(|(request, number): (PublishRequest, usize)| {
        message_of(&node, &member, PublishRequest { topic: view.topic(request.topic), ..request })
            .map_err(|what| ApiError::invalid(format!("message {number}: {what}")))
    });
    let messages = all.collect::<Result<Vec<_>, _>>()?;
    if let Some(scope) = caller.admission.scope()
        && let Some(at) = messages.iter().position(|message| !scope.allows_publish(message.topic()))
    {
        let what = format!("message {}: this key may publish only to {scope}; nothing was published", at + 1);
        return audit::noted(&caller.name, "publish", messages[at].topic(), Err(forbidden(what)));
    }
    if let Some(tenant) = caller.admission.tenant() {
        throttle(&member, tenant, messages.len()).await?;
    }
    run_to_completion(async move {
        let shown = json!({ "messages": messages.len(), "first_topic": messages.first().map(|message| message.topic()) });
        audit::noted(&caller.name, "publish", &shown, publish_all(&member, messages).await)
    })
    .await
}

/// Waits until a tenant's publish rate admits a whole batch.
async fn throttle(member: &Member, tenant: &Tenant, messages: usize) -> Result<(), ApiError> {
    let admitted = async {
        for _ in 0..messages {
            member.broker.quotas.throttle(tenant.name()).await;
        }
    };
    tokio::time::timeout(THROTTLE_TIMEOUT, admitted).await.map_err(|_| {
        let what =
            "tenant quota exceeded: publish_rate; nothing was published: retry later, or with fewer messages";
        ApiError::new(ErrorKind::Unavailable, what)
    })
}

/// Checks a request and converts it to a message.
fn message_of(node: &Node, member: &Member, request: PublishRequest) -> Result<Arc<Message>, String> {
    // The two levels that name a tenant do not count.
    let is_of_tenant = member.broker.state().settings().tenant_of_topic(&request.topic).is_some();
    topic::valid_new_name(&request.topic, levels_max(node) + 2 * usize::from(is_of_tenant))
        .map_err(|e| format!("topic: {e}"))?;
    if member.broker.node.is_undeliverable(&request.topic) {
        return Err(format!("topic: {UNDELIVERABLE}"));
    }
    let qos = QoS::from_u8(request.qos).ok_or("qos: must be 0, 1 or 2")?;
    let properties = properties_of(&request, levels_max(node))?;
    let payload = match (request.payload, request.payload_base64) {
        (Some(_), Some(_)) => return Err("set payload or payload_base64, not both".to_owned()),
        (text, None) => text.unwrap_or_default().into_bytes(),
        (None, Some(base64)) => STANDARD.decode(base64).map_err(|e| format!("payload_base64: {e}"))?,
    };
    if request.payload_format_indicator == Some(1) && std::str::from_utf8(&payload).is_err() {
        return Err("payload_format_indicator is 1, but the payload is not UTF-8".to_owned());
    }
    let topic = match request.delay_s {
        Some(delay_s) => format!("$delayed/{delay_s}/{}", request.topic),
        None => request.topic,
    };
    match member.broker.delayed.check(&topic) {
        Ok(()) => {}
        Err(error @ NotDelayed::TooLong { .. }) if request.delay_s.is_some() => {
            return Err(format!("delay_s: {error}"));
        }
        Err(error) => return Err(format!("topic: {error}")),
    }
    let bytes_max = node.config().limits.max_packet_size_bytes as usize;
    if topic.len() + properties.len() + payload.len() + PUBLISH_OVERHEAD_BYTES > bytes_max {
        return Err(format!("payload: the packet would exceed limits.max_packet_size_bytes ({bytes_max})"));
    }
    Ok(Arc::new(Message {
        content: mqtt::Content::new(&topic, &payload, &properties, ""),
        qos,
        retain: request.retain,
        expires_at_ms: member.broker.clock().expires_at_ms(request.expiry_s),
    }))
}

/// The properties of the message, encoded.
fn properties_of(request: &PublishRequest, levels_max: usize) -> Result<Vec<u8>, String> {
    if let Some(topic) = &request.response_topic {
        topic::valid_name(topic, levels_max).map_err(|e| format!("response_topic: {e}"))?;
    }
    let correlation = request.correlation_data_base64.as_deref().map(|base64| STANDARD.decode(base64));
    let correlation = correlation.transpose().map_err(|e| format!("correlation_data_base64: {e}"))?;
    let format = match request.payload_format_indicator {
        None => None,
        Some(indicator @ 0..=1) => Some(Property::PayloadFormatIndicator(indicator == 1)),
        Some(_) => return Err("payload_format_indicator: must be 0 or 1".to_owned()),
    };
    let named = [
        ("payload_format_indicator", format),
        ("content_type", request.content_type.as_deref().map(Property::ContentType)),
        ("response_topic", request.response_topic.as_deref().map(Property::ResponseTopic)),
        ("correlation_data_base64", correlation.as_deref().map(Property::CorrelationData)),
    ];
    let mut wire = Vec::new();
    for (field, property) in named {
        if let Some(property) = property {
            append_property(&mut wire, property).map_err(|why| format!("{field}: {why}"))?;
        }
    }
    for (index, (name, value)) in request.user_properties.iter().enumerate() {
        append_property(&mut wire, Property::UserProperty(name, value))
            .map_err(|why| format!("user_properties[{index}]: {why}"))?;
    }
    Ok(session::stamps::strip(&wire).unwrap_or(wire))
}

fn append_property(wire: &mut Vec<u8>, property: Property<'_>) -> Result<(), String> {
    let start = wire.len();
    encode::property(wire, property).map_err(|_| "longer than 65,535 bytes")?;
    // JSON allows characters that MQTT strings do not.
    ForwardProperties::from_wire(&wire[start..]).map(|_| ()).map_err(|error| error.what.to_owned())
}

async fn publish_all(member: &Member, messages: Vec<Arc<Message>>) -> Result<PublishedList, ApiError> {
    // Start all publishes before waiting for the first.
    let published: Vec<_> =
        messages.into_iter().map(|message| member.broker.publisher.publish_as_operator(message)).collect();
    let all = async {
        let mut results = Vec::with_capacity(published.len());
        for one in published {
            let one = one.await.map_err(ChangeFailed::from)?;
            results.push(PublishedInfo {
                matched: one.matched,
                code: one.reason as u8,
                reason: one.reason.name().to_owned(),
                id: one.delayed.map(|id| id.to_string()),
            });
        }
        Ok::<_, ChangeFailed>(PublishedList { results })
    };
    wait_committed(all).await
}
