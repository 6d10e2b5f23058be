//! Topics as a tree, one level at a time: those of retained messages, and the filters that have subscribers. The replicated
//! state keeps topics in order, so a level costs a look for each of its children. Filters have no order; a list of them is
//! made when somebody looks, and kept for a while.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use broker::Broker;
use mqtt::QoS;
use mqtt::topic::{has_wildcard, parse_share};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Deserialize;
use server::Node;
use state::{CLIENT_SHARDS, Span, State as Replica, Walked, scan_clients, walk_routes};
use util::env::{self, Instant};

use crate::error::ApiError;
use crate::members::member_of;
use crate::request::{Query, Reply, page_limit};
use crate::subscriptions::{TopicChild, TopicTree};

/// Filters that the tree knows. With more, some are missing.
const FILTERS_MAX: usize = 100_000;
/// A list of filters is used at least for this long.
const FRESH_FOR: Duration = Duration::from_secs(2);
/// And for so many times as long as it took.
const REST: u32 = 100;
/// Topics looked up under one lock of the state.
const LOOKED_UP_MAX: usize = 64;
/// How often a search may lock the state, each time for a bounded number of topics.
const SEARCH_STEPS_MAX: usize = 256;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Look {
    /// The topic whose next level is wanted; without it, the first level.
    under: Option<String>,
    /// Instead: all topics that contain this text.
    search: Option<String>,
    cursor: Option<String>,
    limit: Option<usize>,
}

pub async fn show(
    State(node): State<Arc<Node>>,
    Extension(filters): Extension<Arc<Filters>>,
    Query(Look { under, search, cursor, limit }): Query<Look>,
) -> Reply<TopicTree> {
    let member = member_of(&node)?;
    let limit = page_limit(limit);
    let tree = Tree { filters: filters.recent(&member.broker).await, broker: member.broker.clone() };
    let page = match (under, search) {
        (Some(_), Some(_)) => return Err(ApiError::invalid("set under or search, not both")),
        (_, Some(text)) if text.is_empty() => return Err(ApiError::invalid("search: is empty")),
        (_, Some(text)) => env::blocking(move || tree.search(&text, cursor, limit)).await,
        (under, None) => {
            // An empty topic is not the root, but the first level of `/a`.
            let prefix = under.map(|under| format!("{under}/"));
            env::blocking(move || tree.level(&prefix.unwrap_or_default(), cursor, limit)).await
        }
    };
    Ok(Json(page))
}

struct Tree {
    broker: Arc<Broker>,
    filters: Arc<BTreeSet<String>>,
}

impl Tree {
    /// The next level below `prefix`, which is empty or ends with `/`.
    fn level(&self, prefix: &str, cursor: Option<String>, limit: usize) -> TopicTree {
        let mut at = cursor.filter(|at| at.starts_with(prefix)).unwrap_or_else(|| prefix.to_owned());
        let mut children = Vec::new();
        loop {
            let state = self.broker.state();
            for _ in 0..LOOKED_UP_MAX {
                let Some(topic) = self.first(&state, prefix, &at) else {
                    return TopicTree { children, next: None };
                };
                if children.len() == limit {
                    return TopicTree { children, next: Some(at) };
                }
                match topic[prefix.len()..].split_once('/') {
                    None => {
                        children.push(self.child(&state, &topic));
                        at = format!("{topic}\0");
                    }
                    Some((level, _)) => {
                        let child = format!("{prefix}{level}");
                        // If it is a topic itself, it came before.
                        if !self.is_topic(&state, &child) {
                            children.push(self.child(&state, &child));
                        }
                        // The byte after `/`.
                        at = format!("{child}0");
                    }
                }
            }
        }
    }

    /// The first topic or filter with this prefix, from `from` on.
    fn first(&self, state: &Replica, prefix: &str, from: &str) -> Option<String> {
        let retained = first_retained(state, prefix, from);
        let filter = self.filters.range::<str, _>((Bound::Included(from), Bound::Unbounded)).next();
        let filter = filter.filter(|filter| filter.starts_with(prefix)).cloned();
        match (retained, filter) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        }
    }

    fn is_topic(&self, state: &Replica, topic: &str) -> bool {
        state.retained().get(topic).is_some() || self.filters.contains(topic)
    }

    fn child(&self, state: &Replica, topic: &str) -> TopicChild {
        let below = format!("{topic}/");
        let gets = |topic: &str| {
            let found = state.routing().match_publish(topic, "", QoS::AtMostOnce, 0);
            !found.nodes.is_empty() || !found.shared.is_empty() || found.must_log
        };
        TopicChild {
            level: topic.rsplit('/').next().unwrap_or_default().to_owned(),
            retained: state.retained().get(topic).is_some(),
            subscribed: self.filters.contains(topic) || (!has_wildcard(topic) && gets(topic)),
            more: self.first(state, &below, &below).is_some(),
            topic: topic.to_owned(),
        }
    }

    /// Topics and filters that contain the text. Filters come first, for they are in memory.
    fn search(&self, text: &str, cursor: Option<String>, limit: usize) -> TopicTree {
        let mut children = Vec::new();
        let (stage, from) = cursor.as_deref().and_then(|at| at.split_at_checked(1)).unwrap_or(("f", ""));
        let mut next = from.to_owned();
        if stage == "f" {
            for filter in self.filters.range::<str, _>((Bound::Included(from), Bound::Unbounded)) {
                if children.len() == limit {
                    return TopicTree { children, next: Some(format!("f{filter}")) };
                }
                if filter.contains(text) {
                    children.push(self.child(&self.broker.state(), filter));
                }
            }
            next.clear();
        }
        for _ in 0..SEARCH_STEPS_MAX {
            let state = self.broker.state();
            let mut found = Vec::new();
            let rest = state.retained().list("#", &next, |message| {
                let has_room = children.len() + found.len() < limit;
                if has_room && message.topic().contains(text) && !self.filters.contains(message.topic()) {
                    found.push(message.topic().to_string());
                }
                has_room
            });
            children.extend(found.iter().map(|topic| self.child(&state, topic)));
            let Some(rest) = rest else { return TopicTree { children, next: None } };
            next = rest.into();
            if children.len() == limit {
                break;
            }
        }
        TopicTree { children, next: Some(format!("r{next}")) }
    }
}

fn first_retained(state: &Replica, prefix: &str, from: &str) -> Option<String> {
    // The prefix of a filter is none of a topic.
    if has_wildcard(prefix) {
        return None;
    }
    let (filter, mut from) = (format!("{prefix}#"), from.to_owned());
    loop {
        let mut first = None;
        let next = state.retained().list(&filter, &from, |message| {
            first = Some(message.topic().to_string());
            false
        });
        match (first, next) {
            (Some(first), _) => return Some(first),
            // Only expired ones so far.
            (None, Some(next)) => from = next.into(),
            (None, None) => return None,
        }
    }
}

/// The filters that have subscribers, without the groups of shared subscriptions.
#[derive(Default)]
pub struct Filters {
    last: Mutex<Option<Listed>>,
    /// Held while a list is made.
    turn: tokio::sync::Mutex<()>,
}

struct Listed {
    at: Instant,
    took: Duration,
    filters: Arc<BTreeSet<String>>,
}

impl Filters {
    async fn recent(&self, broker: &Arc<Broker>) -> Arc<BTreeSet<String>> {
        let _turn = self.turn.lock().await;
        let last = self.last.lock().as_ref().map(|last| (last.at, last.took, last.filters.clone()));
        if let Some((at, took, filters)) = last
            && at.elapsed() < FRESH_FOR.max(took * REST)
        {
            return filters;
        }
        let (began, broker) = (env::now(), broker.clone());
        let filters = Arc::new(env::blocking(move || collect(&broker)).await);
        *self.last.lock() = Some(Listed { at: env::now(), took: began.elapsed(), filters: filters.clone() });
        filters
    }
}

/// Returns whether there is room for more.
fn add_filter(filters: &mut BTreeSet<String>, filter: &str) -> bool {
    let bare = parse_share(filter).map_or(filter, |(_, bare)| bare);
    if filters.len() < FILTERS_MAX && !filters.contains(bare) {
        filters.insert(bare.to_owned());
    }
    filters.len() < FILTERS_MAX
}

/// Blocks for long.
fn collect(broker: &Broker) -> BTreeSet<String> {
    let mut filters = BTreeSet::new();
    let mut span = Span::after(None);
    while let Walked::Paused(at) =
        walk_routes(|| broker.state(), &span, |_| true, |filter| add_filter(&mut filters, filter))
    {
        span = Span::after(Some(at));
    }
    for shard in 0..CLIENT_SHARDS {
        if filters.len() >= FILTERS_MAX {
            break;
        }
        scan_clients(broker.state(), shard, |client| {
            client.filters().all(|filter| add_filter(&mut filters, filter));
        });
    }
    filters
}
