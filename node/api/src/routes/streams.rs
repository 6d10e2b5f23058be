//! Streams: their configuration, their readers and their messages.

use std::cmp::Ordering;
use std::sync::Arc;

use auth::lint::Placeholders;
use axum::extract::State;
use axum::{Extension, Json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker::{Selector, audit};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use server::{Member, Node};
use state::{End, Start, Stream, StreamConfig, StreamOptions};
use util::env;

use super::messages::properties_shown;
use super::sinks::{Limit, Ranked, Sink, Top, declared_name};
use crate::caller::Caller;
use crate::error::ApiError;
use crate::inquiry::Question;
use crate::members::member_of;
use crate::messages::Purged;
use crate::request::{Body, Path, Query, Reply, page_limit, run_to_completion};
use crate::streams::{
    PurgeRequest, ReaderInfo, ReaderList, StreamInfo, StreamList, StreamMessage, StreamMessagePage,
    StreamRequest,
};
use crate::tenancy::allowance::Allowance;
use crate::tenancy::{Name, View};
use crate::warning::Warning;

pub async fn list(State(node): State<Arc<Node>>, view: View) -> Reply<StreamList> {
    let member = member_of(&node)?;
    let streams = member.broker.state().streams().clone();
    let streams = streams
        .iter()
        .filter(|(name, _)| view.has_name(name))
        .map(|(name, stream)| info(&member, name, stream))
        .collect();
    Ok(view.json(StreamList { streams }))
}

pub async fn show(State(node): State<Arc<Node>>, view: View, Name(name): Name) -> Reply<StreamInfo> {
    let member = member_of(&node)?;
    Ok(view.json(info(&member, &name, &find(&member, &name)?)))
}

fn find(member: &Member, name: &str) -> Result<Stream, ApiError> {
    let stream = member.broker.state().streams().get(name).cloned();
    stream.ok_or_else(|| Sink::Stream(name).not_found())
}

pub(super) fn info(member: &Member, name: &str, stream: &Stream) -> StreamInfo {
    let dedup = member.broker.state().dedup_totals(stream.feed);
    StreamInfo {
        name: name.to_owned(),
        filters: stream.config.filters.iter().map(ToString::to_string).collect(),
        max_age_ms: stream.config.max_age_ms,
        max_bytes: stream.config.max_bytes,
        max_per_topic: stream.options.max_per_topic,
        dedup_window_ms: stream.options.dedup_window_ms,
        messages: stream.size().messages,
        bytes: stream.size().bytes,
        first_offset: stream.offsets().start,
        next_offset: stream.offsets().end,
        oldest_age_ms: member.broker.streams.oldest_age_ms(stream),
        duplicates: dedup.duplicates,
        dedup_evictions: dedup.evicted,
    }
}

pub async fn add(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Body(request): Body<StreamRequest>,
) -> Reply<StreamInfo> {
    warning.check_filters(request.filters.iter().map(String::as_str), Placeholders::Literal);
    declare(node, caller, view, None, request).await
}

pub async fn set(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(warning): Extension<Warning>,
    view: View,
    Path(name): Path<String>,
    Body(request): Body<StreamRequest>,
) -> Reply<StreamInfo> {
    warning.check_filters(request.filters.iter().map(String::as_str), Placeholders::Literal);
    declare(node, caller, view, Some(name), request).await
}

/// A name in the path replaces an existing stream.
async fn declare(
    node: Arc<Node>,
    caller: Caller,
    view: View,
    in_path: Option<String>,
    request: StreamRequest,
) -> Reply<StreamInfo> {
    let StreamRequest { name, filters, max_age_ms, max_bytes, max_per_topic, dedup_window_ms } = request;
    let (replace, name) = (in_path.is_some(), declared_name(&view, in_path, name)?);
    let config = StreamConfig {
        filters: filters.into_iter().map(|filter| view.topic(filter).into()).collect(),
        max_age_ms,
        max_bytes,
    };
    config.check().map_err(ApiError::invalid)?;
    let options = StreamOptions { dedup_window_ms, max_per_topic };
    options.check().map_err(ApiError::invalid)?;
    run_to_completion(async move {
        let member = member_of(&node)?;
        let _permit =
            Allowance::Streams.reserve(&member, &caller, find(&member, &name).is_err().into()).await?;
        let declared = Sink::Stream(&name).commit(member.broker.streams.declare_with(
            &name,
            config.clone(),
            options,
            replace,
        ));
        let action = if replace { "stream_set" } else { "stream_added" };
        audit::noted(
            &caller.name,
            action,
            &json!({ "name": name, "config": config, "options": options }),
            declared.await,
        )?;
        Ok(view.show(info(&member, &name, &find(&member, &name)?)))
    })
    .await
}

pub async fn remove(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
) -> Reply<Purged> {
    let member = member_of(&node)?;
    run_to_completion(async move {
        let removed = Sink::Stream(&name).commit(member.broker.streams.remove(&name)).await;
        audit::noted(&caller.name, "stream_removed", &name, removed).map(|purged| Purged { purged })
    })
    .await
}

/// Rejects every query parameter: ignoring a `filter` would purge the whole stream.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NoParameters {}

pub async fn purge(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
    Query(NoParameters {}): Query<NoParameters>,
) -> Reply<Purged> {
    let member = member_of(&node)?;
    run_to_completion(async move {
        let purged = Sink::Stream(&name).commit(member.broker.streams.purge(&name)).await;
        audit::noted(&caller.name, "stream_purged", &name, purged).map(|purged| Purged { purged })
    })
    .await
}

/// The global form of a filter within a stream. `#` means the whole stream, including topics that begin with `$`.
fn selecting(view: &View, filter: String) -> String {
    if filter == "#" { filter } else { view.topic(filter) }
}

/// A route of its own, so that an older node refuses the request instead of purging everything.
pub async fn purge_selected(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    view: View,
    Name(name): Name,
    Body(PurgeRequest { filter, publisher, offset, dry_run }): Body<PurgeRequest>,
) -> Reply<Purged> {
    let (filter, publisher) =
        (filter.map(|filter| selecting(&view, filter)), publisher.map(|id| view.name(id)));
    let selector =
        Selector::new(filter.as_deref(), publisher.as_deref(), offset).map_err(ApiError::invalid)?;
    let member = member_of(&node)?;
    if dry_run {
        let count = member.broker.streams.count_selected(&name, &selector).await;
        return Ok(Json(Purged { purged: count.map_err(|error| Sink::Stream(&name).error(error))? }));
    }
    run_to_completion(async move {
        let purged = member.broker.streams.purge_selected(&name, &selector).await;
        let purged = purged.map_err(|error| Sink::Stream(&name).error(error));
        audit::noted(&caller.name, "stream_purged", &json!({ "name": name, "only": selector }), purged)
            .map(|purged| Purged { purged })
    })
    .await
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Reading {
    /// `earliest` (the default), `latest`, `offset:N`, `last:N`, `ago:10m`, a date, an RFC 3339 time, or Unix time. A
    /// position that retention has removed means the oldest message.
    start: Option<String>,
    /// Only messages before this offset. `last:N` counts back from it.
    before: Option<u64>,
    /// Only messages recorded before this date, RFC 3339 time or Unix time. `last:N` counts back from it.
    until: Option<String>,
    /// Only messages whose topic this filter matches.
    filter: Option<String>,
    limit: Option<usize>,
}

pub async fn messages(
    State(node): State<Arc<Node>>,
    view: View,
    Name(name): Name,
    Query(Reading { start, before, until, filter, limit }): Query<Reading>,
) -> Reply<StreamMessagePage> {
    let start = start.map_or(Ok(Start::Earliest), |start| start.parse()).map_err(ApiError::invalid)?;
    let until_ms = until.as_deref().map(End::parse_time).transpose().map_err(ApiError::invalid)?;
    let filter = filter.filter(|filter| !filter.is_empty()).map(|filter| selecting(&view, filter));
    let member = member_of(&node)?;
    let slice = member
        .broker
        .streams
        .read(&name, start, End { before, until_ms }, filter.as_deref(), page_limit(limit) as u64)
        .await;
    let slice = slice.map_err(|error| Sink::Stream(&name).error(error))?;
    let shown = |broker::StreamMessage { offset, timestamp_ms, message }| StreamMessage {
        offset,
        timestamp_ms,
        topic: message.topic().to_string(),
        qos: message.qos as u8,
        publisher: message.publisher().to_string(),
        properties: properties_shown(message.properties()),
        payload_base64: STANDARD.encode(message.payload()),
    };
    let messages = slice.messages.into_iter().map(shown).collect();
    Ok(view.json(StreamMessagePage { messages, next_offset: slice.next_offset, end: slice.is_end }))
}

pub async fn readers(
    State(node): State<Arc<Node>>,
    view: View,
    Name(name): Name,
    Query(Limit { limit }): Query<Limit>,
) -> Reply<ReaderList> {
    let (member, limit) = (member_of(&node)?, page_limit(limit));
    let stream = find(&member, &name)?;
    let question = Question::Readers { stream: name, tenant: view.0.clone(), limit };
    let (mut top, unanswered) = Top::of_cluster(&node, &member, &question, limit).await;
    let confined = view.clone();
    top.merge(env::blocking(move || offline_readers(&member, &confined, &stream, limit)).await, limit);
    Ok(view.json(ReaderList { readers: top.items, total: top.total, unanswered }))
}

impl Ranked for ReaderInfo {
    fn order(&self, other: &Self) -> Ordering {
        (other.lag, &self.client_id, &self.filter).cmp(&(self.lag, &other.client_id, &other.filter))
    }

    fn name_bytes(&self) -> usize {
        self.client_id.len() + self.filter.len()
    }
}

/// The next offset and the lag of a reader at `place`. `None`: it has caught up.
pub(super) fn progress(stream: &Stream, place: Option<u64>) -> (u64, u64) {
    let offsets = stream.offsets();
    // Retention may have passed the reader, and the reader this copy of the stream.
    let offset = place.map_or(offsets.end, |place| place.max(offsets.start));
    (offset, stream.lag(offset))
}

/// The readers that are connected to this node.
pub fn readers_here(node: &Node, member: &Member, view: &View, name: &str, limit: usize) -> Top<ReaderInfo> {
    let Ok(stream) = find(member, name) else { return Top::of([], limit) };
    let readers = member.broker.streams.local_readers(&stream).into_iter();
    let readers = readers.filter(|reader| view.has_name(&reader.client)).map(|reader| {
        let (offset, lag) = progress(&stream, reader.behind_at);
        ReaderInfo {
            client_id: reader.client.to_string(),
            filter: reader.filter.into(),
            node: Some(node.info().name.clone()),
            connected: true,
            persistent: reader.is_persistent,
            offset: Some(offset),
            lag,
        }
    });
    Top::of(readers, limit)
}

/// Scans a frozen copy of all places, so that the state is locked only briefly.
fn offline_readers(member: &Member, view: &View, stream: &Stream, limit: usize) -> Top<ReaderInfo> {
    let places = member.broker.state().places().clone();
    let is_offline = |client: &str| member.broker.state().sessions().owner(client).is_none();
    let offline = places.iter().filter(|(client, _, place)| {
        place.feed == stream.feed && view.has_name(client) && is_offline(client)
    });
    let readers = offline.map(|(client, filter, place)| {
        let queued = member.broker.state().first_queued_offset(client, stream.feed);
        let (offset, lag) = progress(stream, queued.or(Some(place.offset)));
        ReaderInfo {
            client_id: client.to_string(),
            filter: filter.to_owned(),
            node: None,
            connected: false,
            persistent: true,
            offset: place.seek.is_none().then_some(offset),
            lag,
        }
    });
    Top::of(readers, limit)
}
