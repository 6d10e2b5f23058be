//! Questions between nodes. The replicated state lists all clients, but only a client's node knows its connection and
//! the subscriptions of its clean session.

use std::sync::Arc;

use bytes::Bytes;
use cluster::peer::Answerer;
use futures::future::{BoxFuture, join_all};
use mqtt::{ReasonCode, Tenant};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use server::client_certificates::Cursor;
use server::{Lag, Member, Node};
use session::Cause;
use state::{FeedRange, Incarnation, NodeId, Offset, Span};
use tonic::Status;
use util::env;

use super::clients::ClientFilter;
use super::routes::clients::ordered::{self, Scan, ScanSource};
use super::routes::flows::counters;
use super::routes::live::history;
use super::routes::live::notifier::Notifier;
use super::routes::live::vitals::Vitals;
use super::routes::{
    clients, configuration, events, expiries, jobs, nodes, presubscriptions, queues, settings, streams,
    subscriptions, unreadable,
};
use super::subscriptions::SubscriptionFilter;
use super::tenancy::View;

/// Most bytes of names on one page; the last item may exceed it.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// A question from one node to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// The connections of its clients in the span.
    Connections {
        span: Span,
        filter: ClientFilter,
        limit: usize,
    },
    /// The connections that these clients have there.
    ConnectionsOf {
        clients: Vec<Arc<str>>,
    },
    /// One step of a sorted client listing.
    ScanClients {
        scan: Scan,
        source: ScanSource,
        resume: Option<String>,
    },
    /// How many of its clients the first user would restrict.
    FirstUserImpact,
    /// The subscriptions of its clean sessions in the span, after a position in the listing.
    Subscriptions {
        span: Span,
        after: subscriptions::Position,
        filter: SubscriptionFilter,
        limit: usize,
    },
    /// How many clean sessions subscribe to each of these filters.
    CleanSubscribers {
        filters: Vec<String>,
    },
    /// The queue of a client.
    Queue {
        client: String,
        from: u64,
        limit: usize,
    },
    /// Closes the connection with this claim, if it still exists.
    Disconnect {
        client: String,
        incarnation: Incarnation,
    },
    /// Why the client with this claim may not have one of these subscriptions (filter and QoS), if it is connected.
    Forbidden {
        client: String,
        incarnation: Incarnation,
        filters: Vec<(String, u8)>,
    },
    Listeners,
    /// Its certificates and revocation lists.
    Expiries,
    /// The changes to its known client certificates.
    ClientCertificates(Cursor),
    /// Which of its workers have these jobs.
    JobWorkers {
        queue: String,
        jobs: std::collections::BTreeSet<u64>,
    },
    /// Its samples of a work queue, stream or flow.
    Trend {
        series: String,
    },
    /// The matches in its event log.
    Events(events::Search),
    /// Its running configuration, without secrets.
    Config,
    /// Whether the node's flows are at least those of a revision, once they are, or after some seconds.
    FlowsReach {
        revision: u64,
    },
    /// The counters of these flows.
    Flows {
        flows: Vec<String>,
    },
    /// Its values for who watches the cluster.
    Vitals,
    /// The alarm notifications that it knows to be delivered.
    Notifications,
    /// Its recorded samples.
    History {
        window: history::Window,
    },
    /// Its clients that keep up worst.
    Worst {
        lag: Lag,
        limit: usize,
    },
    /// What has happened to a client there.
    ClientEvents {
        client: String,
    },
    /// Its readers of a stream.
    Readers {
        stream: String,
        /// Only this tenant's clients.
        tenant: Option<Tenant>,
        limit: usize,
    },
    /// Its workers of a work queue.
    Workers {
        queue: String,
        /// Only this tenant's clients.
        tenant: Option<Tenant>,
        limit: usize,
    },
    /// Which of these stored messages it cannot read. All have offsets below `next_offset`.
    Probe {
        ranges: Vec<FeedRange>,
        next_offset: Offset,
    },
}

/// A node's part of a page.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Part<T, At> {
    pub items: Vec<T>,
    /// The part ends here, and there may be more; `None`: it covers the whole span.
    pub upto: Option<At>,
}

/// The room that is left on a page.
pub(super) struct PageBudget {
    items: usize,
    bytes: usize,
}

impl PageBudget {
    pub fn new(items: usize) -> Self {
        Self { items, bytes: PAGE_BYTES_MAX }
    }

    /// Takes room for one more item with names of this size; false: the page is full.
    pub fn take(&mut self, bytes: usize) -> bool {
        let has_room = self.items > 0 && self.bytes > 0;
        if has_room {
            self.items -= 1;
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        has_room
    }
}

fn json<T: Serialize>(answer: &T) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(answer).map_err(|error| Status::internal(error.to_string()))
}

/// Answers questions of other nodes.
pub fn answerer(node: &Arc<Node>, notifier: Arc<Notifier>) -> Answerer {
    let node = node.clone();
    Arc::new(move |question| {
        let (node, notifier) = (node.clone(), notifier.clone());
        Box::pin(async move {
            let question =
                serde_json::from_slice(&question).map_err(|e| Status::invalid_argument(e.to_string()))?;
            match question {
                Question::Notifications => json(&notifier.report(&node)),
                question => answer(node, question).await,
            }
        })
    })
}

async fn answer(node: Arc<Node>, question: Question) -> Result<Vec<u8>, Status> {
    let member = node.member().ok_or_else(|| Status::unavailable("this node is still starting"))?;
    if let Question::FlowsReach { revision } = question {
        return json(&node.flows().wait_for_revision(revision).await);
    }
    if let Question::Vitals = question {
        return json(&Vitals::of(&node, &member));
    }
    if let Question::ScanClients { scan, source, resume } = question {
        return json(&ordered::step_here(member, scan, source, resume).await);
    }
    if let Question::Worst { lag, limit } = question {
        return json(&clients::worst::here(&node, &member, lag, limit).await);
    }
    if let Question::Workers { queue, tenant, limit } = question {
        return json(&queues::workers_here(&node, &member, View(tenant), &queue, limit).await);
    }
    if let Question::JobWorkers { queue, jobs } = question {
        return json(&jobs::workers_here(&member, &queue, &jobs).await);
    }
    if let Question::Probe { ranges, next_offset } = question {
        return json(&unreadable::probe_here(&member, ranges, next_offset).await);
    }
    if let Question::Queue { client, from, limit } = question {
        return json(&clients::queue::queue_here(member, client, from, limit).await);
    }
    // This may scan many clients.
    env::blocking(move || match question {
        Question::Connections { span, filter, limit } => {
            json(&clients::connections(&member, &span, &filter, limit))
        }
        Question::ConnectionsOf { clients } => json(&ordered::connections_here(&member, &clients)),
        Question::FirstUserImpact => json(&settings::first_user::here(&member)),
        Question::Subscriptions { span, after, filter, limit } => {
            json(&subscriptions::of_clean_sessions(&member, &span, &after, &filter, limit))
        }
        Question::CleanSubscribers { filters } => {
            let count = |filter: &String| member.broker.subscriptions.clean_subscribers(filter) as u64;
            json(&filters.iter().map(count).collect::<Vec<_>>())
        }
        Question::Disconnect { client, incarnation } => {
            if let Some(conn) = member.broker.clients().owner(&client, incarnation) {
                conn.close(Cause::Server, ReasonCode::AdministrativeAction);
            }
            json(&())
        }
        Question::ClientEvents { client } => json(&clients::events::here(&member, &client)),
        Question::Forbidden { client, incarnation, filters } => {
            json(&presubscriptions::forbidden_here(&member, &client, incarnation, &filters))
        }
        Question::History { window } => json(&history::here(&node, window)?),
        Question::Config => json(&configuration::here(&node)),
        Question::Expiries => json(&expiries::of_files(&node)),
        Question::ClientCertificates(cursor) => json(&node.client_certificates().export(cursor)),
        Question::Events(search) => json(&events::here(&node, &member, search)),
        Question::Trend { series } => json(&history::trends::here(&node, &member, &series)),
        Question::Listeners => json(&nodes::listeners_here(&node)),
        Question::Flows { flows } => json(&counters::here(&node, &flows)),
        Question::Readers { stream, tenant, limit } => {
            json(&streams::readers_here(&node, &member, &View(tenant), &stream, limit))
        }
        // Answered above.
        Question::FlowsReach { .. }
        | Question::Vitals
        | Question::Notifications
        | Question::ScanClients { .. }
        | Question::Worst { .. }
        | Question::Probe { .. }
        | Question::JobWorkers { .. }
        | Question::Queue { .. }
        | Question::Workers { .. } => json(&false),
    })
    .await
}

/// Asks these nodes, which may include this one. Returns the answers, and the nodes that did not answer.
pub(super) async fn ask<T: DeserializeOwned>(
    node: &Arc<Node>,
    member: &Member,
    whom: impl IntoIterator<Item = NodeId>,
    question: &Question,
) -> (Vec<(NodeId, T)>, Vec<NodeId>) {
    let (mut answers, mut unanswered) = (Vec::new(), Vec::new());
    for (id, json) in ask_for_json(node, member, whom.into_iter().collect(), question).await {
        let malformed = |error: serde_json::Error| Status::data_loss(error.to_string());
        match json.and_then(|json| serde_json::from_slice(&json).map_err(malformed)) {
            Ok(answer) => answers.push((id, answer)),
            Err(status) => {
                tracing::debug!("node {id:016x} did not answer a question: {status}");
                unanswered.push(id);
            }
        }
    }
    (answers, unanswered)
}

/// The part of [`ask`] that is the same for all types of answers. Boxed, so that it is compiled only once.
fn ask_for_json<'a>(
    node: &'a Arc<Node>,
    member: &'a Member,
    nodes: Vec<NodeId>,
    question: &'a Question,
) -> BoxFuture<'a, Vec<(NodeId, Result<Bytes, Status>)>> {
    Box::pin(join_all(nodes.into_iter().map(move |id| async move {
        let json = if id == node.id() {
            answer(node.clone(), question.clone()).await.map(Bytes::from)
        } else {
            tokio::select! {
                biased;
                () = member.broker.node.gone(id) => Err(Status::unavailable("the node is down")),
                json = member.channels.inquire(id, question) => json,
            }
        };
        (id, json)
    })))
}
