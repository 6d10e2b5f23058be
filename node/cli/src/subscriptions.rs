//! `rookery subs …`, `rookery topics …` and `rookery listeners …`

use api::nodes::{ListenerInfo, ListenerList};
use api::subscriptions::{SubscriptionInfo, TopicInfo};

use super::args::{Format, ListenersCommand, SubsCommand, TopicArgs, TopicsCommand};
use super::client::Api;
use super::exit::Failure;
use super::listing::{ensure_complete, list, query};
use super::out;

impl TopicArgs {
    fn parameters(&self) -> [(&'static str, Option<&str>); 3] {
        [
            ("filter", self.filter.as_deref()),
            ("matches", self.matches.as_deref()),
            ("group", self.group.as_deref()),
        ]
    }
}

/// What removing these subscriptions may discard, as the start of a prompt. Only a shared subscription loses its queue
/// by an unsubscribe, so this is `None` without one.
pub(super) fn shared_queue_warning<'a>(filters: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let shared = filters.into_iter().filter(|filter| ::mqtt::topic::parse_share(filter).is_some());
    let shared: Vec<String> = shared.map(|filter| out::printable(filter)).collect();
    (!shared.is_empty()).then(|| {
        format!("Messages queued for {} are discarded if no other member remains. ", shared.join(", "))
    })
}

pub async fn run_subs(SubsCommand::Ls(args): SubsCommand, format: Format) -> Result<(), Failure> {
    let of = [("client", args.client.as_deref()), ("node", args.node.as_deref())];
    let path = query("/api/v1/subscriptions", &[&of[..], &args.topics.parameters()].concat());
    let listing = list::<SubscriptionInfo>(&Api::new(args.api.api), &path, args.limit).await?;
    out::show(format, &listing.items, |subscriptions| subscription_table(subscriptions))?;
    listing.ensure_complete()
}

pub async fn run_topics(command: TopicsCommand, format: Format) -> Result<(), Failure> {
    let TopicsCommand::Ls { api, topics, limit } = command;
    let path = query("/api/v1/topics", &topics.parameters());
    let listing = list::<TopicInfo>(&Api::new(api.api), &path, limit).await?;
    out::show(format, &listing.items, |topics| topic_table(topics))?;
    listing.ensure_complete()
}

pub async fn run_listeners(
    ListenersCommand::Ls(api): ListenersCommand,
    format: Format,
) -> Result<(), Failure> {
    let list: ListenerList = Api::new(api.api).get("/api/v1/listeners").await?;
    out::show(format, &list.listeners, |listeners| listener_table(listeners))?;
    ensure_complete(&list.unanswered)
}

/// The options of a subscription besides its QoS.
fn options(subscription: &SubscriptionInfo) -> String {
    let options = [
        subscription.no_local.then(|| "no local".to_owned()),
        subscription.retain_as_published.then(|| "retain as published".to_owned()),
        (subscription.retain_handling > 0)
            .then(|| format!("retain handling {}", subscription.retain_handling)),
        subscription.id.map(|id| format!("id {id}")),
        Some(&subscription.made_by)
            .filter(|by| !["client", ""].contains(&by.as_str()))
            .map(|by| format!("created by {by}")),
    ];
    options.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn subscription_table(subscriptions: &[SubscriptionInfo]) -> String {
    let rows = subscriptions.iter().map(|s| {
        [
            s.client.clone(),
            s.filter.clone(),
            s.qos.to_string(),
            s.node.clone().unwrap_or_default(),
            if s.persistent { "persistent" } else { "clean" }.to_owned(),
            options(s),
        ]
    });
    out::listing(["CLIENT", "FILTER", "QOS", "NODE", "SESSION", "OPTIONS"], rows)
}

fn topic_table(topics: &[TopicInfo]) -> String {
    let rows = topics.iter().map(|t| {
        let numbers = (t.clean + t.persistent, t.clean, t.persistent);
        [
            t.filter.clone(),
            numbers.0.to_string(),
            t.nodes.join(","),
            numbers.1.to_string(),
            numbers.2.to_string(),
        ]
    });
    out::listing(["FILTER", "SUBSCRIBERS", "NODES", "CLEAN", "PERSISTENT"], rows)
}

fn listener_table(listeners: &[ListenerInfo]) -> String {
    let rows = listeners.iter().map(|l| {
        [
            l.node.clone(),
            l.name.clone(),
            l.address.clone(),
            l.connections.to_string(),
            l.connections_max.map_or_else(String::new, |max| max.to_string()),
            l.accept_rate_per_s.map_or_else(String::new, |rate| rate.to_string()),
            l.durability.clone(),
            if l.proxy_protocol { "yes" } else { "no" }.to_owned(),
        ]
    });
    let head = ["NODE", "LISTENER", "ADDRESS", "CONNECTIONS", "MAX", "RATE/S", "DURABILITY", "PROXIES"];
    out::listing(head, rows)
}
