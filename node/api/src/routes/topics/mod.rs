//! The routing table of the whole cluster: each filter that has subscribers, and the nodes that get its messages.

pub mod tree;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use broker::Broker;
use mqtt::topic::parse_share;
use schemars::JsonSchema;
use serde::Deserialize;
use server::Node;
use state::{Span, Walked, walk_clients, walk_routes};
use util::env;

use super::messages::levels_max;
use super::subscriptions::{Position, bad_cursor};
use crate::inquiry::{PageBudget, Question, ask};
use crate::members::{Names, member_of};
use crate::request::{Query, Reply, page_limit};
use crate::subscriptions::{TopicFilter, TopicInfo, TopicPage};

/// Filters looked up under one lock of the state.
const LOOKED_UP_MAX: usize = 256;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listing {
    /// Only exactly this filter.
    filter: Option<String>,
    /// Only filters that match this topic.
    matches: Option<String>,
    /// Only filters of this group of shared subscriptions.
    group: Option<String>,
    cursor: Option<String>,
    limit: Option<usize>,
}

pub async fn list(State(node): State<Arc<Node>>, Query(listing): Query<Listing>) -> Reply<TopicPage> {
    let Listing { filter, matches, group, cursor, limit } = listing;
    let filter = TopicFilter { filter, matches, group };
    let member = member_of(&node)?;
    filter.check(levels_max(&node))?;
    let from = cursor.map_or(Some(Stage::Clean(None)), |cursor| Stage::read(&cursor));
    let (from, broker) = (from.ok_or_else(bad_cursor)?, member.broker.clone());
    let (filters, next) = env::blocking(move || look(&broker, &filter, from, page_limit(limit))).await;
    let names = Names::new(&member);
    let mut asked = BTreeSet::new();
    let mut topics = Vec::with_capacity(filters.len());
    for some in filters.chunks(LOOKED_UP_MAX) {
        let state = member.broker.state();
        topics.extend(some.iter().map(|filter| {
            let nodes = state.routing().route_nodes(filter);
            asked.extend(nodes.iter().copied());
            let mut nodes: Vec<String> = names.of_all(nodes);
            nodes.sort_unstable();
            TopicInfo {
                filter: filter.clone(),
                group: parse_share(filter).map(|(group, _)| group.to_owned()),
                nodes,
                clean: 0,
                persistent: state.routing().persistent_subscribers(filter).0 as u64,
            }
        }));
    }
    let question = Question::CleanSubscribers { filters };
    let (counts, unanswered) = ask::<Vec<u64>>(&node, &member, asked, &question).await;
    for (_, counts) in counts {
        for (topic, count) in topics.iter_mut().zip(counts) {
            topic.clean += count;
        }
    }
    // A filter without a live node or a persistent session has no subscribers any more.
    topics.retain(|topic| !topic.nodes.is_empty() || topic.persistent > 0);
    let next = next.map(|next| next.cursor());
    Ok(Json(TopicPage { topics, next, unanswered: names.of_all(unanswered) }))
}

/// A position in the listing. Filters of clean sessions come first, in order. The others have no index: each is listed
/// with the first persistent session that subscribes to it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    Clean(Option<String>),
    Persistent(Position),
}

impl Stage {
    fn read(cursor: &str) -> Option<Self> {
        match cursor.split_at_checked(1)? {
            ("c", filter) => Some(Self::Clean(Some(filter.to_owned()))),
            ("p", place) => Position::read(place).map(Self::Persistent),
            _ => None,
        }
    }

    fn cursor(&self) -> String {
        match self {
            Self::Clean(filter) => format!("c{}", filter.as_deref().unwrap_or_default()),
            Self::Persistent(place) => format!("p{}", place.cursor()),
        }
    }
}

/// The next filters, and where to continue; `None`: there are no more.
fn look(broker: &Broker, wanted: &TopicFilter, from: Stage, limit: usize) -> (Vec<String>, Option<Stage>) {
    let (mut found, mut room) = (Vec::new(), PageBudget::new(limit));
    let after = match from {
        Stage::Persistent(place) => place,
        Stage::Clean(after) => {
            let admits = |filter: &str| wanted.admits(filter);
            let walked = walk_routes(
                || broker.state(),
                &Span::after(after),
                admits,
                |filter| {
                    let has_room = room.take(filter.len());
                    found.extend(has_room.then(|| filter.to_string()));
                    has_room
                },
            );
            let next = match walked {
                Walked::End => None,
                Walked::Paused(at) => Some(at),
                Walked::Stopped => found.last().cloned(),
            };
            if next.is_some() {
                return (found, Some(Stage::Clean(next)));
            }
            Position::default()
        }
    };
    let mut last = after.clone();
    let walked = walk_clients(
        || broker.state(),
        &after.span(),
        |client| client.is_persistent(),
        |client| {
            let behind = client.subscriptions(after.filter_of(client.client)).map(|s| s.filter);
            let filters: Vec<Box<str>> = behind.filter(|filter| wanted.admits(filter)).collect();
            for some in filters.chunks(LOOKED_UP_MAX) {
                let state = broker.state();
                for filter in some {
                    let (_, first) = state.routing().persistent_subscribers(filter);
                    if first != Some(client.client) || state.routing().has_route(filter) {
                        continue;
                    }
                    if !room.take(filter.len()) {
                        return false;
                    }
                    found.push(filter.to_string());
                    last = Position { client: client.client.to_string(), filter: filter.to_string() };
                }
            }
            true
        },
    );
    let next = match walked {
        Walked::End => None,
        Walked::Paused(client) => Some(Position { client, filter: String::new() }),
        Walked::Stopped => Some(last),
    };
    (found, next.map(Stage::Persistent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_leads_back_to_its_place() {
        let place = Position { client: "c".to_owned(), filter: "a/+".to_owned() };
        let stages = [
            Stage::Clean(Some("p1:".to_owned())),
            Stage::Persistent(place),
            Stage::Persistent(Position::default()),
        ];
        for stage in stages {
            assert_eq!(Stage::read(&stage.cursor()), Some(stage));
        }
        for wrong in ["", "x", "p", "px:c", "ü"] {
            assert_eq!(Stage::read(wrong), None, "{wrong:?}");
        }
    }
}
