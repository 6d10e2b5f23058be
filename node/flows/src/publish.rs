//! Messages that flows publish in their own cluster: rows for a topic, and dead letters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use connectors::{HOPS_MAX, Item, Position, Provenance, Report, Scope, final_topic};
use futures::future::{BoxFuture, FutureExt as _, join_all};
use mqtt::{Message, QoS, tenant};
use serde_json::json;
use state::RunPosition;
use util::env;

use super::flow::{Flow, FlowIdentity};
use super::runs::Runs;
use super::worker::{Deferred, Failure};
use super::{Arrival, Id, Republish, split_name};

pub(crate) const TOO_MANY_HOPS: &str =
    "hop limit reached: this message has passed through 8 flows, which may form a loop";

/// After this, the rest of a throttled batch stays pending: an interrupted batch would be sent twice.
pub(crate) const THROTTLED_BATCH_MAX: Duration = Duration::from_millis(100);

/// Why a message was not published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotPublished {
    /// The cluster cannot take it at the moment.
    Later(String),
    /// As `Later`, but the cause is within the tenant of its topic, such as a quota.
    TenantFull(String),
    /// The cluster will never take it.
    Never(String),
}

/// Publishes in the cluster.
pub trait Publish: Send + Sync {
    /// Publishes a message after those of earlier calls, whichever future is polled first. Completes when a client would
    /// get its acknowledgement.
    fn publish(&self, message: Arc<Message>) -> BoxFuture<'static, Result<(), NotPublished>> {
        self.publish_in_run(message, None, None)
    }

    /// As [`Self::publish`]. After a temporary refusal, the rest of the run is refused too. A flow publishes each
    /// `link_position` once.
    fn publish_in_run(
        &self,
        message: Arc<Message>,
        position: Option<RunPosition>,
        link_position: Option<Position>,
    ) -> BoxFuture<'static, Result<(), NotPublished>>;

    /// Waits until the tenant's rate quota admits a message.
    fn throttle<'a>(&'a self, _tenant: &'a str) -> BoxFuture<'a, ()> {
        async {}.boxed()
    }

    /// See [`state::State::order_scopes`].
    fn order_scopes(&self, _message: &Message) -> Box<[Scope]> {
        Box::default()
    }

    /// The cluster's clock, by which messages expire.
    fn clock_ms(&self) -> u64 {
        0
    }

    /// See [`state::Settings::tenant_retired_ms`].
    fn tenant_retired_ms(&self, _tenant: &str) -> u64 {
        0
    }

    /// Whether this flow is still defined, and not a namesake of it.
    fn has_flow(&self, _flow: &str, _identity: FlowIdentity) -> bool {
        true
    }
}

impl Flow {
    /// Publishes a message unless this flow was removed. A node that rejoins learns of the removal while the flow's workers
    /// are retrying, and their topics may belong to a new tenant by then.
    pub fn publish(
        &self,
        cluster: &dyn Publish,
        message: Arc<Message>,
        position: Option<RunPosition>,
    ) -> BoxFuture<'static, Result<(), NotPublished>> {
        self.publish_once(cluster, message, position, None)
    }

    /// As [`Self::publish`]. A repeated `link_position` publishes nothing.
    pub fn publish_once(
        &self,
        cluster: &dyn Publish,
        message: Arc<Message>,
        position: Option<RunPosition>,
        link_position: Option<Position>,
    ) -> BoxFuture<'static, Result<(), NotPublished>> {
        if cluster.has_flow(&self.name, self.identity) {
            return cluster.publish_in_run(message, position, link_position);
        }
        // `Never` would make dead letters of the rows.
        std::future::ready(Err(NotPublished::Later("the flow was removed".to_owned()))).boxed()
    }
}

/// A message of a flow about one of its messages.
fn message(client_id: &str, topic: &str, payload: Vec<u8>, properties: Vec<u8>) -> Message {
    Message {
        content: mqtt::Content::new(topic, &payload, &properties, client_id),
        qos: QoS::AtLeastOnce,
        retain: false,
        expires_at_ms: 0,
    }
}

impl Republish {
    /// The message for a row, with what is left of its lifetime.
    pub(crate) fn expiring_message(
        &self,
        publish: &dyn Publish,
        flow: &Flow,
        item: &Item,
    ) -> Result<Arc<Message>, String> {
        let mut message = self.message(&flow.client_id, item)?;
        if let Some(expires) = item.expires {
            let left_ms = expires.saturating_duration_since(env::now()).as_millis() as u64;
            Arc::make_mut(&mut message).expires_at_ms = publish.clock_ms() + left_ms;
        }
        Ok(message)
    }

    /// Publishes a message for each row. Those for tenants that are full or `blocked` stay pending, and are deferred.
    pub(crate) async fn deliver(
        &self,
        publish: &dyn Publish,
        flow: &Flow,
        items: &[Item],
        blocked: &BTreeSet<Arc<str>>,
    ) -> (Report, Vec<Deferred>) {
        let (mut report, mut deferred, mut sent) = (Report::new(items.len()), Vec::new(), Vec::new());
        let began = env::now();
        let mut runs = Runs::new(items, publish.clock_ms());
        for (row, item) in items.iter().enumerate() {
            if let Some(own) = &self.tenant {
                if env::now() > began + THROTTLED_BATCH_MAX {
                    break;
                }
                publish.throttle(own.name()).await;
            }
            // A backlog or a redrive can outlast a tenant, and must not reach the next one of that name.
            let is_retired = |tenant: &str| {
                !self.is_foreign && self.tenant.is_none() && item.at_ms < publish.tenant_retired_ms(tenant)
            };
            match self.expiring_message(publish, flow, item) {
                Ok(message) if tenant::of_topic(final_topic(message.topic())).is_some_and(is_retired) => {
                    report.reject(row, "its tenant was removed after the message arrived");
                }
                Err(why) => report.reject(row, why),
                Ok(message) => match self.lane_of(&message).map(Arc::<str>::from) {
                    Some(tenant) if blocked.contains(&tenant) => {
                        deferred.push(Deferred { row, tenant, why: None })
                    }
                    lane => {
                        let position = runs.append(&item.key, lane.clone());
                        let run = position.as_ref().map(|position| position.run);
                        let published = flow.publish(publish, message, position);
                        sent.push(published.map(move |result| (row, lane, run, result)));
                    }
                },
            }
        }
        for (row, lane, run, result) in join_all(sent).await {
            match (result.map_err(|refusal| runs.cause(run, refusal)), lane) {
                (Ok(()), _) => report.deliver(row..row + 1),
                (Err(NotPublished::Never(why)), _) => report.reject(row, why),
                (Err(NotPublished::TenantFull(why)), Some(tenant)) => {
                    let why = Some(format!("the tenant {tenant} is at a quota or limit: {why}"));
                    deferred.push(Deferred { row, tenant, why });
                }
                (Err(NotPublished::Later(why) | NotPublished::TenantFull(why)), _) => {
                    report = report.unavailable(why, None)
                }
            }
        }
        // Otherwise they would overtake the rows that the outage has left pending.
        deferred.retain(|_| report.outage.is_none());
        deferred.sort_unstable_by_key(|deferred| deferred.row);
        (report, deferred)
    }
}

/// The published form of a dead letter. A message at the hop limit gets a dead letter too; that one
/// gets none, so loops of dead letters end.
pub(crate) fn dead_letter(
    flow: &Flow,
    topic: &str,
    id: Id,
    arrival: &Arrival,
    provenance: &Provenance,
    Failure { row, why, .. }: &Failure,
    with_payload: bool,
) -> Result<Arc<Message>, &'static str> {
    let original = &*arrival.message;
    let mut letter = json!({
        "flow": split_name(&flow.name).1,
        "reason": why,
        "id": id.to_string(),
        "clientid": original.publisher(),
        "topic": original.topic(),
        "timestamp": arrival.at_ms,
    });
    if let Some(fields) = &arrival.event {
        letter["event"] = serde_json::from_str(fields).unwrap_or_default();
    } else if with_payload {
        match std::str::from_utf8(original.payload()) {
            Ok(text) => letter["payload"] = text.into(),
            Err(_) => letter["payload_base64"] = STANDARD.encode(original.payload()).into(),
        }
    }
    let mut text = letter.to_string();
    if let Some(row) = row {
        // Appended as text, which keeps large numbers and the order of the columns.
        text.pop();
        text.push_str(",\"row\":");
        text.push_str(&row.to_json());
        text.push('}');
    }
    if provenance.hops > HOPS_MAX {
        return Err(TOO_MANY_HOPS);
    }
    let properties = provenance.for_notification().into_next_hop();
    Ok(Arc::new(message(&flow.client_id, topic, text.into_bytes(), properties)))
}

/// Tells of messages that were dropped.
pub(crate) fn letter_of_loss(
    flow: &str,
    client_id: &str,
    topic: &str,
    why: &str,
    dropped: u64,
) -> Arc<Message> {
    let letter = json!({ "flow": split_name(flow).1, "reason": why, "dropped": dropped });
    Arc::new(message(client_id, topic, letter.to_string().into_bytes(), Vec::new()))
}
