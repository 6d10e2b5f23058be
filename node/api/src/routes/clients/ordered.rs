//! Sorted client listings with a total. There is no index: each page scans all client IDs and keeps the first matches
//! after the cursor. The sort keys are replicated, so other nodes scan only for filters on addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker::CONSUMER_PREFIX;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use server::{Member, Node};
use state::{CLIENT_SHARDS, Listed, NodeId, rank, scan_clients, scan_logins};
use tokio::sync::Semaphore;
use util::env::{self, Instant};

use super::{Connected, Wanted, add_logins, client_info, connected_info};
use crate::clients::{ClientFilter, ClientInfo, ClientPage, ClientTotal};
use crate::error::ApiError;
use crate::inquiry::{PageBudget, Question, ask};
use crate::members::{Names, member_of};

/// After this time, a request returns the matches found so far.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// Scans run in steps, so that a node responds within the inquiry timeout and a cancelled request stops scanning.
const STEP_BUDGET: Duration = Duration::from_millis(50);
/// A user with more connections than this is listed by a scan of all clients, which then fills its pages quickly.
const USER_CLIENTS_MAX: usize = 16_384;
/// Limits all scans together to one core.
static SCAN_PERMITS: Semaphore = Semaphore::const_new(1);

/// The sort order of a client list.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ClientOrder {
    /// By client ID, bytewise.
    Id,
    /// Most recently connected first.
    Newest,
    /// Least recently connected first.
    Oldest,
}

impl ClientOrder {
    /// Incarnations increase with every connection in the cluster, so no clocks are compared.
    fn rank(self, client: &Listed<'_>) -> u64 {
        match self {
            Self::Id => 0,
            Self::Newest => u64::MAX - client.incarnation(),
            Self::Oldest => client.incarnation(),
        }
    }
}

/// A rank and a client ID.
type SortKey = (u64, Arc<str>);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scan {
    filter: ClientFilter,
    order: ClientOrder,
    after: Option<SortKey>,
    limit: usize,
}

impl Scan {
    pub fn new(
        filter: ClientFilter,
        order: ClientOrder,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<Self, ApiError> {
        let after = cursor.map(|cursor| {
            let key = cursor.strip_prefix(&format!("{order:?}:")).and_then(|key| key.split_once(':'));
            let key = key.and_then(|(rank, id)| Some((rank.parse().ok()?, id.into())));
            key.ok_or_else(|| ApiError::invalid("cursor: expected `next` from a page with the same order"))
        });
        Ok(Self { filter, order, after: after.transpose()?, limit })
    }
}

/// Which matches a scan finds. The first set is disjoint from the others, so their counts add up.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ScanSource {
    /// Clients that match by their replicated state alone.
    State,
    /// The scanning node's clients that match only by their connection.
    Connections,
    /// The clients of all nodes that match only by their user. A node asks only itself for these.
    Logins,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Matches {
    total: u64,
    after_cursor: u64,
    /// The smallest keys after the cursor, up to the limit.
    first: BTreeSet<SortKey>,
}

impl Matches {
    fn add(&mut self, rank: u64, id: &Arc<str>, scan: &Scan) {
        self.total += 1;
        if scan.after.as_ref().is_some_and(|after| (rank, id) <= (after.0, &after.1)) {
            return;
        }
        self.after_cursor += 1;
        if self.first.len() < scan.limit {
            self.first.insert((rank, id.clone()));
        } else if self.first.last().is_some_and(|last| (rank, id) < (last.0, &last.1)) {
            self.first.pop_last();
            self.first.insert((rank, id.clone()));
        }
    }

    fn merge(&mut self, other: Self, limit: usize) {
        self.total += other.total;
        self.after_cursor += other.after_cursor;
        self.first.extend(other.first);
        self.truncate(limit);
    }

    fn truncate(&mut self, limit: usize) {
        let mut budget = PageBudget::new(limit);
        self.first.retain(|(_, id)| budget.take(id.len()));
    }

    fn next_cursor(&self, order: ClientOrder) -> Option<String> {
        let (rank, id) = self.first.last()?;
        (self.after_cursor > self.first.len() as u64).then(|| format!("{order:?}:{rank}:{id}"))
    }
}

/// The matches of one step, and where the scan resumes. Only the scanning node interprets that.
type ScanStep = (Matches, Option<String>);

/// Runs one step of a scan on this node. `None`: the filter names a node that is unknown here.
pub async fn step_here(
    member: Arc<Member>,
    scan: Scan,
    source: ScanSource,
    resume: Option<String>,
) -> Option<ScanStep> {
    let wanted = Wanted::new(&member, &scan.filter).ok()?;
    let permit = SCAN_PERMITS.acquire().await.ok()?;
    env::blocking(move || {
        let _permit = permit;
        let deadline = env::now() + STEP_BUDGET;
        let mut matches = Matches::default();
        let mut add = |client: &Listed<'_>| matches.add(scan.order.rank(client), client.client, &scan);
        let mut next = Some(resume.unwrap_or_default());
        while env::now() < deadline
            && let Some(from) = &next
        {
            next = match source {
                ScanSource::State => {
                    scan_shard(&member, from, |client| wanted.admits_unseen(client.client), &wanted, &mut add)
                }
                ScanSource::Connections => {
                    let is_match = |client: &Listed<'_>| matches_by_connection(&member, &wanted, client);
                    scan_shard(&member, from, is_match, &wanted, &mut add)
                }
                ScanSource::Logins => scan_login_batch(&member, from, &wanted, &mut add),
            };
        }
        matches.truncate(scan.limit);
        Some((matches, next))
    })
    .await
}

/// Scans the shard whose number is `from`, or the first if that is empty. Returns the next one.
fn scan_shard(
    member: &Member,
    from: &str,
    is_match: impl Fn(&Listed<'_>) -> bool,
    wanted: &Wanted,
    add: &mut impl FnMut(&Listed<'_>),
) -> Option<String> {
    let shard = from.parse().unwrap_or(0_usize).min(CLIENT_SHARDS - 1);
    scan_clients(member.broker.state(), shard, |client| {
        if is_match(client) && wanted.admits(client) && !client.client.starts_with(CONSUMER_PREFIX) {
            add(client);
        }
    });
    (shard + 1 < CLIENT_SHARDS).then(|| (shard + 1).to_string())
}

fn matches_by_connection(member: &Member, wanted: &Wanted, client: &Listed<'_>) -> bool {
    let connection = || member.broker.clients().owner(client.client, client.incarnation());
    client.owner.is_some_and(|(owner, _)| owner == member.id())
        && !wanted.admits_unseen(client.client)
        && connection().is_some_and(|conn| wanted.admits_connection(&conn))
}

/// Scans the logins from `from` on, under one lock of the state. Returns where to continue.
fn scan_login_batch(
    member: &Member,
    from: &str,
    wanted: &Wanted,
    add: &mut impl FnMut(&Listed<'_>),
) -> Option<String> {
    let is_match =
        |user: &str, client: &str| !wanted.admits_unseen(client) && wanted.admits_login(user, client);
    scan_logins(&member.broker.state(), wanted.filter.user.as_deref(), from, is_match, |client| {
        if wanted.admits(client) && !client.client.starts_with(CONSUMER_PREFIX) {
            add(client);
        }
    })
}

/// The matching clients of the filter's user, keyed in the order of the unsorted listing. `None`: there are too many.
fn clients_of_user(member: &Member, wanted: &Wanted) -> Option<BTreeSet<SortKey>> {
    let mut keys = BTreeSet::new();
    let mut next = Some(String::new());
    while let Some(from) = next {
        if keys.len() > USER_CLIENTS_MAX {
            return None;
        }
        let mut add = |client: &Listed<'_>| {
            let (shard, _) = rank(client.client);
            keys.insert((shard as u64, client.client.clone()));
        };
        next = scan_login_batch(member, &from, wanted, &mut add);
    }
    Some(keys)
}

/// A page of the unsorted listing, from the index of logins. `None`: the filter names no user, or needs a scan.
pub async fn page_of_user(
    node: &Arc<Node>,
    filter: &ClientFilter,
    cursor: Option<&str>,
    limit: usize,
) -> Result<Option<ClientPage>, ApiError> {
    let member = member_of(node)?;
    let wanted = Wanted::new(&member, filter)?;
    if filter.user.is_none() || wanted.is_about_addresses() {
        return Ok(None);
    }
    let scanned = member.clone();
    let Some(mut keys) = env::blocking(move || clients_of_user(&scanned, &wanted)).await else {
        return Ok(None);
    };
    keys.retain(|(_, id)| cursor.is_none_or(|cursor| rank(cursor) < rank(id)));
    let after_cursor = keys.len();
    let mut budget = PageBudget::new(limit);
    keys.retain(|(_, id)| budget.take(id.len()));
    let has_more = keys.len() < after_cursor;
    let next = if has_more { keys.last().map(|(_, id)| id.to_string()) } else { None };
    let names = Names::new(&member);
    let mut unanswered = BTreeSet::new();
    let mut clients = describe(node, &member, &names, &keys, &mut unanswered).await;
    // As in a scan, a client is listed only if its node confirms the connection.
    clients.retain(|client| client.connection.protocol.is_some());
    Ok(Some(ClientPage { clients, next, unanswered: names.of_all(unanswered), total: None }))
}

#[derive(Debug, PartialEq)]
enum ScanEnd {
    Complete,
    TimedOut,
    Unanswered,
}

/// Runs steps until the scan is complete, a step fails, or the deadline passes.
async fn run_steps<F: Future<Output = Option<ScanStep>>>(
    step: impl Fn(Option<String>) -> F,
    limit: usize,
    deadline: Instant,
) -> (Matches, ScanEnd) {
    let (mut matches, mut resume) = (Matches::default(), None);
    loop {
        let Some((found, next)) = step(resume).await else { return (matches, ScanEnd::Unanswered) };
        matches.merge(found, limit);
        if next.is_none() {
            return (matches, ScanEnd::Complete);
        }
        if env::now() >= deadline {
            return (matches, ScanEnd::TimedOut);
        }
        resume = next;
    }
}

pub async fn page(node: &Arc<Node>, mut scan: Scan) -> Result<ClientPage, ApiError> {
    let member = &member_of(node)?;
    let (wanted, names) = (Wanted::new(member, &scan.filter)?, Names::new(member));
    // `SELF` would mean a different node to each peer.
    scan.filter.node = wanted.node.map(|id| format!("{id:016x}"));
    let mut sources = vec![(node.id(), ScanSource::State)];
    if wanted.is_about_connections() && scan.filter.connected != Some(false) {
        if wanted.is_about_addresses() {
            let owners = names.0.keys().filter(|id| wanted.node.is_none_or(|only| only == **id));
            sources.extend(owners.map(|id| (*id, ScanSource::Connections)));
        } else {
            sources.push((node.id(), ScanSource::Logins));
        }
    }
    let (scan, deadline) = (&scan, env::now() + SCAN_TIMEOUT);
    let scans = sources.into_iter().map(|(id, source)| async move {
        let step = move |resume| async move {
            let question = Question::ScanClients { scan: scan.clone(), source, resume };
            ask::<Option<ScanStep>>(node, member, [id], &question).await.0.pop()?.1
        };
        (id, run_steps(step, scan.limit, deadline).await)
    });
    let (mut matches, mut exact, mut unanswered) = (Matches::default(), true, BTreeSet::new());
    for (id, (found, end)) in futures::future::join_all(scans).await {
        matches.merge(found, scan.limit);
        exact &= end == ScanEnd::Complete;
        if end == ScanEnd::Unanswered {
            unanswered.insert(id);
        }
    }
    let clients = describe(node, member, &names, &matches.first, &mut unanswered).await;
    let total = Some(ClientTotal { count: matches.total, exact });
    Ok(ClientPage {
        clients,
        next: matches.next_cursor(scan.order),
        unanswered: names.of_all(unanswered),
        total,
    })
}

/// Looks up the clients of a page, and asks their nodes for the connections.
async fn describe(
    node: &Arc<Node>,
    member: &Member,
    names: &Names,
    keys: &BTreeSet<SortKey>,
    unanswered: &mut BTreeSet<NodeId>,
) -> Vec<ClientInfo> {
    let known: Vec<_> =
        keys.iter().filter_map(|(_, id)| member.broker.state().sessions().client(id)).collect();
    let owners: BTreeSet<NodeId> = known.iter().filter_map(|client| Some(client.owner?.0)).collect();
    let question = Question::ConnectionsOf { clients: keys.iter().map(|(_, id)| id.clone()).collect() };
    let (answers, silent) = ask::<Vec<Connected>>(node, member, &owners - &*unanswered, &question).await;
    unanswered.extend(silent);
    let connections = answers.into_iter().flat_map(|(_, connections)| connections);
    let mut connections: BTreeMap<_, _> = connections.map(|c| ((c.id.clone(), c.incarnation), c)).collect();
    let now_ms = member.broker.node.session_clock_ms();
    let clients = known.into_iter().map(|client| {
        let connection = connections.remove(&(client.client.to_string(), client.incarnation));
        let owner = client.owner.map(|(owner, _)| names.of(owner));
        client_info(client, owner, connection, now_ms)
    });
    let mut clients: Vec<_> = clients.collect();
    add_logins(&member.broker.state(), &mut clients);
    clients
}

/// The connections that these clients have on this node.
pub fn connections_here(member: &Member, clients: &[Arc<str>]) -> Vec<Connected> {
    let connections = clients.iter().filter_map(|id| member.broker.clients().get(id));
    connections.filter_map(|conn| connected_info(&member.broker, &conn)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{Here, call};

    #[test]
    fn merged_pages_list_every_client_once_even_if_long_ids_shorten_them() {
        for padding in [0, 60_000] {
            let id = |n: usize| format!("{:03}:{}", n * 7 % 200, "x".repeat(padding * (n % 2)));
            let mut keys: Vec<SortKey> = (0..200).map(|n| (0, id(n).into())).collect();
            let (mut listed, mut cursor) = (Vec::new(), None::<String>);
            loop {
                let scan = Scan::new(ClientFilter::default(), ClientOrder::Id, cursor.as_deref(), 50)
                    .expect("valid");
                let mut page = Matches::default();
                for on_one_node in keys.chunks(90) {
                    let mut part = Matches::default();
                    for (rank, id) in on_one_node {
                        part.add(*rank, id, &scan);
                        assert!(part.first.len() <= 50);
                    }
                    part.truncate(50);
                    page.merge(part, 50);
                }
                assert_eq!(page.total, 200);
                cursor = page.next_cursor(scan.order);
                listed.extend(page.first);
                if cursor.is_none() {
                    break;
                }
            }
            keys.sort();
            assert!(listed.iter().eq(&keys), "padding {padding}");
        }
    }

    #[tokio::test]
    async fn an_interrupted_scan_keeps_its_matches_and_says_why() {
        let one = || Matches { total: 1, ..Matches::default() };
        for (timeout_s, responds, expected) in [
            (3_600, true, (2, ScanEnd::Complete)),
            (3_600, false, (1, ScanEnd::Unanswered)),
            (0, true, (1, ScanEnd::TimedOut)),
        ] {
            let step = |resume: Option<String>| {
                std::future::ready(match resume {
                    None => Some((one(), Some("a".to_owned()))),
                    Some(_) => responds.then(|| (one(), None)),
                })
            };
            let (matches, end) = run_steps(step, 10, env::now() + Duration::from_secs(timeout_s)).await;
            assert_eq!((matches.total, end), expected);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn orders_and_totals_hold_across_pages_and_filters() {
        let here = Here::serving().await;
        let mut sockets = Vec::new();
        for id in ["b", "127.0", "c:1", "a"] {
            sockets.push(here.connect(id, "t").await);
        }
        for (query, expected) in [
            ("id", &["127.0", "a", "b", "c:1"][..]),
            ("newest&node=@self", &["a", "c:1", "127.0", "b"]),
            // One client matches by both ID and address.
            ("oldest&search=127.0", &["b", "127.0", "c:1", "a"]),
            ("id&like=c&address=127.0.0.0/8", &["c:1"]),
        ] {
            let mut cursor = Some(String::new());
            for id in expected {
                let path = format!("/api/v1/clients?limit=1&order={query}{}", cursor.expect("another page"));
                let (_, page) = call("GET", path).send(&here).await;
                assert_eq!(page["total"], json!({ "count": expected.len(), "exact": true }), "{query}");
                assert_eq!(page["clients"][0]["id"], *id, "{query}");
                assert_eq!(page["clients"][0]["protocol"], "3.1.1");
                cursor = page["next"].as_str().map(|next| format!("&cursor={next}"));
            }
            assert_eq!(cursor, None, "{query}");
        }
        let orders = ["id", "newest", "oldest"];
        for issued_for in orders {
            let (_, page) =
                call("GET", format!("/api/v1/clients?limit=1&order={issued_for}")).send(&here).await;
            let cursor = page["next"].as_str().expect("a cursor");
            for order in orders {
                let status =
                    call("GET", format!("/api/v1/clients?order={order}&cursor={cursor}")).status(&here).await;
                assert_eq!(status, if order == issued_for { 200 } else { 400 }, "{issued_for}, {order}");
            }
        }
        for (query, status) in [("id&cursor=a", 400), ("id&sort=slow", 400), ("id&node=nowhere", 404)] {
            assert_eq!(call("GET", format!("/api/v1/clients?order={query}")).status(&here).await, status);
        }
    }
}
