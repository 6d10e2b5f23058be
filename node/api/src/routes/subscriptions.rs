//! Subscriptions. The replicated state has those of persistent sessions. Only its own node knows those of a clean
//! session.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use mqtt::topic::{self, matches, parse_share};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use server::{Member, Node};
use state::{Listed, NodeId, Span, Subscription, Walked, rank, walk_clients};
use util::env;

use super::clients;
use super::messages::levels_max;
use crate::error::ApiError;
use crate::inquiry::{PageBudget, Part, Question, ask};
use crate::members::{Names, member_of, named};
use crate::request::{Paging, Query, Reply, page_limit};
use crate::subscriptions::{SubscriptionFilter, SubscriptionInfo, SubscriptionPage, TopicFilter};
use crate::tenancy::{Name, View};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Listing {
    /// Only subscriptions of this client.
    client: Option<String>,
    /// Only subscriptions of clients that are connected to this node, by name or ID.
    node: Option<String>,
    /// Only this exact topic filter.
    filter: Option<String>,
    /// Only filters that match this topic.
    matches: Option<String>,
    /// Only filters of this shared subscription group.
    group: Option<String>,
    cursor: Option<String>,
    limit: Option<usize>,
}

pub async fn list(
    State(node): State<Arc<Node>>,
    view: View,
    Query(listing): Query<Listing>,
) -> Reply<SubscriptionPage> {
    let Listing { client, node: on, filter, matches, group, cursor, limit } = listing;
    let mut topics = TopicFilter { filter: filter.map(|filter| view.topic(filter)), matches, group };
    topics.check(levels_max(&node))?;
    topics.matches = topics.matches.map(|topic| view.topic(topic));
    let client = client.map(|id| view.name(id));
    let filter = SubscriptionFilter { client, node: on, tenant: view.0.clone(), topics };
    page(&node, filter, cursor, page_limit(limit)).await.map(|page| view.json(page))
}

/// The subscriptions of a client, or 404 if there is no such client.
pub async fn of_client(
    State(node): State<Arc<Node>>,
    view: View,
    Name(id): Name,
    Query(Paging { cursor, limit }): Query<Paging>,
) -> Reply<SubscriptionPage> {
    clients::find(&node, &id).await?;
    let filter = SubscriptionFilter { client: Some(id), ..SubscriptionFilter::default() };
    page(&node, filter, cursor, page_limit(limit)).await.map(|page| view.json(page))
}

/// In a tenant, the cursor never names a client from outside.
async fn page(
    node: &Arc<Node>,
    filter: SubscriptionFilter,
    mut cursor: Option<String>,
    limit: usize,
) -> Result<SubscriptionPage, ApiError> {
    let (view, mut unanswered) = (View(filter.tenant.clone()), BTreeSet::new());
    let is_foreign = |next: &mut String| Position::read(next).is_some_and(|at| !view.has_name(&at.client));
    loop {
        let mut page = scan_step(node, filter.clone(), cursor, limit).await?;
        unanswered.extend(page.unanswered.drain(..));
        cursor = page.next.take_if(is_foreign);
        if cursor.is_some() {
            let Some(last) = page.subscriptions.last() else { continue };
            page.next = Some(place_of(last).cursor());
        }
        return Ok(SubscriptionPage { unanswered: unanswered.into_iter().collect(), ..page });
    }
}

async fn scan_step(
    node: &Arc<Node>,
    filter: SubscriptionFilter,
    cursor: Option<String>,
    limit: usize,
) -> Result<SubscriptionPage, ApiError> {
    let member = member_of(node)?;
    let on = filter.node.as_deref().map(|node| named(&member, node)).transpose()?.map(|(node, _)| node);
    let after =
        cursor.map_or(Some(Position::default()), |cursor| Position::read(&cursor)).ok_or_else(bad_cursor)?;
    let span = filter.client.clone().map_or_else(|| after.span(), Span::Only);
    let (names, look) = (Names::new(&member), (member.clone(), span.clone(), after.clone(), filter.clone()));
    let (own, owners) = env::blocking(move || {
        let (member, span, after, filter) = look;
        let is_on = |client: &Listed<'_>| on.is_none() || client.owner.map(|(node, _)| node) == on;
        let wanted =
            |client: &Listed<'_>| is_on(client) && client.filters().any(|its| filter.topics.admits(its));
        collect(&member, &span, &after, &filter, limit, wanted, |client, behind, take| {
            client.subscriptions(behind).all(take)
        })
    })
    .await;
    let mut end = own.upto;
    let mut all: Vec<SubscriptionInfo> = own.items;
    for (subscription, owner) in all.iter_mut().zip(owners) {
        subscription.node = owner.map(|node| names.of(node));
    }
    let question = Question::Subscriptions {
        span: end.as_ref().map_or_else(|| span.clone(), |end| span.until(end.client.clone())),
        after,
        filter,
        limit,
    };
    let asked = names.0.keys().copied().filter(|node| on.is_none_or(|on| on == *node));
    let (parts, unanswered) = ask::<Part<SubscriptionInfo, Position>>(node, &member, asked, &question).await;
    for (node, part) in parts {
        let of_node = part.items.into_iter();
        all.extend(
            of_node.map(|subscription| SubscriptionInfo { node: Some(names.of(node)), ..subscription }),
        );
        if let Some(upto) = part.upto
            && end.as_ref().is_none_or(|end| upto.rank() < end.rank())
        {
            end = Some(upto);
        }
    }
    let rank_of = |subscription: &SubscriptionInfo| {
        let SubscriptionInfo { client, filter, .. } = subscription;
        (rank(client).0, client.clone(), filter.clone())
    };
    if let Some(end) = &end {
        all.retain(|subscription| place_of(subscription).rank() <= end.rank());
    }
    all.sort_by_cached_key(rank_of);
    // Two nodes may list a client that has just reconnected to another node.
    all.dedup_by(|next, kept| next.client == kept.client && next.filter == kept.filter);
    if all.len() > limit {
        all.truncate(limit);
        end = all.last().map(place_of);
    }
    let next = end.map(|end| end.cursor());
    Ok(SubscriptionPage { subscriptions: all, next, unanswered: names.of_all(unanswered) })
}

/// A position in the listing of subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub client: String,
    /// Empty: after all filters of the client.
    pub filter: String,
}

impl Position {
    fn rank(&self) -> ((usize, &str), bool, &str) {
        (rank(&self.client), self.filter.is_empty(), &self.filter)
    }

    /// Parses a cursor.
    pub fn read(cursor: &str) -> Option<Self> {
        let (length, text) = cursor.split_once(':')?;
        let (client, filter) = text.split_at_checked(length.parse().ok()?)?;
        Some(Self { client: client.to_owned(), filter: filter.to_owned() })
    }

    pub fn cursor(&self) -> String {
        format!("{}:{}{}", self.client.len(), self.client, self.filter)
    }

    /// The clients whose subscriptions come after it.
    pub fn span(&self) -> Span {
        match (self.client.is_empty(), self.filter.is_empty()) {
            (true, _) => Span::after(None),
            (false, true) => Span::after(Some(self.client.clone())),
            (false, false) => Span::From { from: self.client.clone(), upto: None },
        }
    }

    /// The filter after which the listing of this client begins.
    pub fn filter_of(&self, client: &str) -> &str {
        if self.client == client { &self.filter } else { "" }
    }
}

pub fn bad_cursor() -> ApiError {
    ApiError::invalid("cursor: expected a `next` value from this listing")
}

impl TopicFilter {
    pub fn check(&self, levels_max: usize) -> Result<(), ApiError> {
        let checked = self.matches.as_deref().map_or(Ok(()), |name| topic::valid_name(name, levels_max));
        checked.map_err(|error| ApiError::invalid(format!("matches: {error}")))
    }

    pub fn admits(&self, filter: &str) -> bool {
        let (group, inner) = parse_share(filter).map_or((None, filter), |(group, f)| (Some(group), f));
        self.filter.as_deref().is_none_or(|wanted| wanted == filter)
            && self.matches.as_deref().is_none_or(|topic| matches(inner, topic))
            && (self.group.is_none() || self.group.as_deref() == group)
    }
}

fn subscription_info(client: &Listed<'_>, subscription: &Subscription) -> SubscriptionInfo {
    let options = subscription.options;
    SubscriptionInfo {
        client: client.client.to_string(),
        filter: subscription.filter.to_string(),
        group: parse_share(&subscription.filter).map(|(group, _)| group.to_owned()),
        qos: options.qos as u8,
        no_local: options.no_local,
        retain_as_published: options.retain_as_published,
        retain_handling: options.flags.retain_handling(),
        made_by: options.flags.maker().name().to_owned(),
        id: (subscription.id != 0).then_some(subscription.id),
        persistent: client.is_persistent(),
        node: None,
    }
}

/// The subscriptions after `after` of the `wanted` clients, and for each the node of its client. `each` passes the
/// subscriptions of one client after a filter to a callback, in order, until that returns false. It returns whether the
/// callback accepted all.
fn collect(
    member: &Member,
    span: &Span,
    after: &Position,
    filter: &SubscriptionFilter,
    limit: usize,
    wanted: impl Fn(&Listed<'_>) -> bool,
    each: impl Fn(&Listed<'_>, &str, &mut dyn FnMut(Subscription) -> bool) -> bool,
) -> (Part<SubscriptionInfo, Position>, Vec<Option<NodeId>>) {
    let (mut items, mut owners, mut room) = (Vec::new(), Vec::new(), PageBudget::new(limit));
    let view = View(filter.tenant.clone());
    let walked = walk_clients(
        || member.broker.state(),
        span,
        |client| view.has_name(client.client) && wanted(client),
        |client| {
            each(client, after.filter_of(client.client), &mut |subscription| {
                if !filter.topics.admits(&subscription.filter) {
                    return true;
                }
                let has_room = room.take(client.client.len() + subscription.filter.len());
                if has_room {
                    items.push(subscription_info(client, &subscription));
                    owners.push(client.owner.map(|(node, _)| node));
                }
                has_room
            })
        },
    );
    let upto = match walked {
        Walked::End => None,
        Walked::Paused(client) => Some(Position { client, filter: String::new() }),
        Walked::Stopped => items.last().map(place_of),
    };
    (Part { items, upto }, owners)
}

fn place_of(subscription: &SubscriptionInfo) -> Position {
    Position { client: subscription.client.clone(), filter: subscription.filter.clone() }
}

/// The subscriptions of clean sessions on this node. Blocks for long: call it outside the runtime's threads.
pub fn of_clean_sessions(
    member: &Member,
    span: &Span,
    after: &Position,
    filter: &SubscriptionFilter,
    limit: usize,
) -> Part<SubscriptionInfo, Position> {
    let broker = &member.broker;
    let is_own = |client: &Listed<'_>| {
        !client.is_persistent() && client.owner.is_some_and(|(node, _)| node == member.id())
    };
    let (part, _) = collect(member, span, after, filter, limit, is_own, |client, behind, take| {
        let conn = broker.clients().owner(client.client, client.incarnation());
        conn.is_none_or(|conn| broker.subscriptions.clean_subscriptions(conn, behind).all(take))
    });
    part
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_leads_back_to_its_place() {
        for (client, filter) in [("a:b", "7:+/#"), ("ü", "a/ü"), ("c", "")] {
            let place = Position { client: client.to_owned(), filter: filter.to_owned() };
            assert_eq!(Position::read(&place.cursor()), Some(place));
        }
        for wrong in ["", "c", "x:c", "9:c", "1:ü", "-1:c"] {
            assert_eq!(Position::read(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn subscriptions_are_found_by_filter_topic_and_group() {
        let admits =
            |wanted: TopicFilter| ["a/+", "$share/g/a/+", "$share/h/#"].map(|filter| wanted.admits(filter));
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(admits(TopicFilter::default()), [true; 3]);
        assert_eq!(
            admits(TopicFilter { filter: some("a/+"), ..TopicFilter::default() }),
            [true, false, false]
        );
        assert_eq!(admits(TopicFilter { matches: some("a/b"), ..TopicFilter::default() }), [true; 3]);
        assert_eq!(
            admits(TopicFilter { matches: some("b"), ..TopicFilter::default() }),
            [false, false, true]
        );
        assert_eq!(admits(TopicFilter { group: some("g"), ..TopicFilter::default() }), [false, true, false]);
    }
}
