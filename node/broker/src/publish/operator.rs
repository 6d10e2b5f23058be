//! Messages that an operator publishes or removes, without a connection. All go through the log, as wills do,
//! so they need no order between two paths.

use std::sync::Arc;

use accounting::Owner;
use cluster::raft::Abandoned;
use mqtt::{Message, QoS, ReasonCode, tenant, topic};
use site_link::Position;
use state::{
    ApiCredential, CONSUMER_PREFIX, Command, DelayedId, LinkedPublish, Outcome, Publish, Refusal,
    RefusalCause, RunPosition, Sink, Unchanged,
};
use tokio::sync::oneshot;

use super::Publisher;
use super::admit::{Admitted, Candidate};
use super::refusal::reason_code;
use crate::log::credential::current_credential;
use crate::log::{ChangeFailed, Proposal, Sponsor};
use crate::pacing::{Cost, Permit, Ticket};
use crate::topics::final_topic;

/// The messages of one API key or flow that may wait for their turn. Those of clients are charged to their connections.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// The result of an operator's publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published {
    /// The topic has a subscriber.
    pub matched: bool,
    /// The reason code that a client would get.
    pub reason: ReasonCode,
    /// The message waits for its time.
    pub delayed: Option<DelayedId>,
    /// See [`Refusal::spares_other_tenants`].
    pub spares_other_tenants: bool,
}

impl Published {
    fn is_temporary_refusal(&self) -> bool {
        let is_final = matches!(self.reason, ReasonCode::NotAuthorized | ReasonCode::TopicNameInvalid);
        self.reason.is_error() && !is_final
    }

    fn refused(reason: ReasonCode) -> Self {
        Self { matched: false, reason, delayed: None, spares_other_tenants: false }
    }

    fn of_refusal(refusal: &Refusal) -> Self {
        Self {
            spares_other_tenants: refusal.spares_other_tenants(),
            ..Self::refused(reason_code(refusal.cause))
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Novelty {
    New,
    /// A link may have delivered the message at this position before.
    Linked(Position),
    Restored,
}

/// The result of a publish whose predecessor in its run was refused.
fn held_back() -> Published {
    Published::refused(ReasonCode::QuotaExceeded)
}

/// Whose turn at the log a message takes: its flow's, or its API key's within the tenant of its topic.
fn owner_of(message: &Message, credential: Option<&ApiCredential>) -> Owner {
    if let Some(flow) = message.publisher().strip_prefix(CONSUMER_PREFIX) {
        return Owner::Flow(flow.into());
    }
    let key = if let Some(ApiCredential::Key { name, .. }) = credential { &**name } else { "" };
    match tenant::of_topic(final_topic(message.topic())) {
        Some(tenant) => Owner::ApiKey([tenant::PREFIX, tenant, "/", key].concat().into()),
        None => Owner::ApiKey(key.into()),
    }
}

/// False for an operator's flow, which would stall if it were refused in a tenant's place.
fn acts_for_tenant(message: &Message) -> bool {
    message.publisher().strip_prefix(CONSUMER_PREFIX).is_none_or(|flow| flow.starts_with(tenant::PREFIX))
}

impl Publisher {
    /// Publishes a message, after earlier ones of the same publisher, or lets it wait if its topic says so. Completes when a
    /// client would get its acknowledgement: a retained message can then be seen on every live node.
    ///
    /// # Errors
    /// [`Abandoned`]: the message may still be published.
    pub fn publish_as_operator(
        self: &Arc<Self>,
        message: Arc<Message>,
    ) -> impl Future<Output = Result<Published, Abandoned>> + Send + 'static {
        self.publish_in_run(message, None)
    }

    /// As [`Self::publish_as_operator`]. After a temporary refusal, the rest of the run is refused too.
    ///
    /// # Errors
    /// [`Abandoned`]: the message may still be published.
    pub fn publish_in_run(
        self: &Arc<Self>,
        message: Arc<Message>,
        position: Option<RunPosition>,
    ) -> impl Future<Output = Result<Published, Abandoned>> + Send + 'static {
        self.publish_with(message, position, Novelty::New)
    }

    /// As [`Self::publish_in_run`], for the inbound flow of a bridge. A repeated `link_position` publishes nothing.
    ///
    /// # Errors
    /// [`Abandoned`]: the message may still be published.
    pub fn publish_once(
        self: &Arc<Self>,
        message: Arc<Message>,
        position: Option<RunPosition>,
        link_position: Option<Position>,
    ) -> impl Future<Output = Result<Published, Abandoned>> + Send + 'static {
        self.publish_with(message, position, link_position.map_or(Novelty::New, Novelty::Linked))
    }

    /// As [`Self::publish_as_operator`], for a retained message from a backup. Streams and work queues have recorded it
    /// before, and it would supersede their newer messages.
    ///
    /// # Errors
    /// [`Abandoned`]: the message may still be published.
    pub fn publish_restored(
        self: &Arc<Self>,
        message: Arc<Message>,
    ) -> impl Future<Output = Result<Published, Abandoned>> + Send + 'static {
        self.publish_with(message, None, Novelty::Restored)
    }

    fn publish_with(
        self: &Arc<Self>,
        message: Arc<Message>,
        position: Option<RunPosition>,
        novelty: Novelty,
    ) -> impl Future<Output = Result<Published, Abandoned>> + Send + 'static {
        let (sender, outcome) = oneshot::channel();
        let answered = position.clone();
        let answer = move |answer: Result<Published, Abandoned>| {
            if let Some(position) = answered
                && answer.as_ref().map_or(true, Published::is_temporary_refusal)
            {
                position.mark_refused();
            }
            // The caller may have stopped waiting.
            let _ = sender.send(answer);
        };
        if topic::is_reserved(message.topic()) {
            answer(Ok(Published::refused(ReasonCode::NotAuthorized)));
        } else if self.node.is_undeliverable(message.topic()) {
            answer(Ok(Published::refused(ReasonCode::TopicNameInvalid)));
        } else if let Err(why) = self.delayed.check(message.topic()) {
            answer(Ok(Published::refused(why.code())));
        } else if acts_for_tenant(&message) && self.observers.tap_refuses(message.topic(), None) {
            answer(Ok(Published::of_refusal(&RefusalCause::DeadLetters.into())));
        } else {
            let of_state = self.node.state().routing().fan_out(message.topic());
            let fan_out = of_state + self.dispatcher.fan_out(message.topic());
            // Read now, because another task may end the wait.
            let credential = current_credential();
            let (this, owner) = (self.clone(), owner_of(&message, credential.as_ref()));
            let cost = Cost::of_message(fan_out, message.size_bytes());
            if self.node.log.pacer.queued_bytes(&owner) >= WAITING_BYTES_MAX {
                answer(Ok(Published::refused(reason_code(RefusalCause::LogFull))));
            } else {
                self.node.log.pacer.pace(Ticket::ordered(owner, cost), move |permit| {
                    this.propose_as_operator(message, position, novelty, credential, permit, answer)
                });
            }
        }
        async { outcome.await.unwrap_or(Err(Abandoned)) }
    }

    fn propose_as_operator(
        self: Arc<Self>,
        message: Arc<Message>,
        position: Option<RunPosition>,
        novelty: Novelty,
        credential: Option<ApiCredential>,
        permit: Permit,
        answer: impl FnOnce(Result<Published, Abandoned>) + Send + 'static,
    ) {
        if position.as_ref().is_some_and(RunPosition::follows_refusal) {
            return answer(Ok(held_back()));
        }
        let run = position.map(|position| position.run);
        let publication = message.borrow();
        let candidate = Candidate { publication: &publication, request: None, user: None, skipped: &[] };
        let Admitted { reserved, or_refuse, has_sinks, .. } = match self.admit_to_log(candidate) {
            Ok(admitted) => admitted,
            Err(refusal) => return answer(Ok(Published::of_refusal(&refusal))),
        };
        self.record_operator_birth(&publication);
        if has_sinks {
            self.node.report_date();
        }
        let (message, command) = self.delayed.command(&message.borrow(), None, None).unwrap_or_else(|| {
            // It is shared, not copied.
            let mut skipped = self.rejecting_flows(&message.borrow());
            if novelty == Novelty::Restored {
                skipped.push(Sink::ALL_DECLARED.into());
            }
            let link = match novelty {
                Novelty::Linked(position) => Some(Box::new(LinkedPublish::Down { position })),
                _ => None,
            };
            let publish = Publish { or_refuse, skipped, run, link, ..Publish::new(Arc::clone(&message)) };
            (message, Command::Publish(publish))
        });
        let this = self.clone();
        self.node.log.submit(
            Proposal::new(Sponsor::Paid(permit), command).authorized_by(credential),
            move |result| {
                drop(reserved);
                let applied = match result {
                    Ok(applied) => applied,
                    Err(abandoned) => return answer(Err(abandoned)),
                };
                if run.is_some() && matches!(applied.outcome, Outcome::Stale) {
                    return answer(Ok(held_back()));
                }
                let published = this.published(&applied.outcome, &message);
                if published.reason.is_error() || published.delayed.is_some() {
                    return answer(Ok(published));
                }
                this.shared.when_published(applied.at.index, &message.borrow(), move |epoch_is_current| {
                    answer(if epoch_is_current { Ok(published) } else { Err(Abandoned) });
                });
            },
        );
    }

    fn published(&self, outcome: &Outcome, message: &Message) -> Published {
        let queued = match outcome {
            Outcome::Refused(refusal) => return Published::of_refusal(refusal),
            Outcome::Unchanged(Unchanged::Revoked) => return Published::refused(ReasonCode::NotAuthorized),
            Outcome::Delayed { id } => {
                return Published {
                    matched: false,
                    reason: ReasonCode::Success,
                    delayed: *id,
                    spares_other_tenants: false,
                };
            }
            Outcome::Published { matched, .. } => *matched,
            _ => 0,
        };
        let matched = queued > 0 || self.has_unqueued_subscribers(&message.borrow());
        // A retained message is kept for later subscribers.
        let reason =
            if matched || message.retain { ReasonCode::Success } else { ReasonCode::NoMatchingSubscribers };
        Published { matched, reason, delayed: None, spares_other_tenants: false }
    }

    /// Removes a topic's retained message, like an empty retained publish of a client. When it returns, no
    /// live node has the message.
    ///
    /// # Errors
    /// [`ChangeFailed::Abandoned`]: the message may still be removed.
    pub async fn remove_retained(self: &Arc<Self>, topic: &str) -> Result<(), ChangeFailed> {
        let message = Arc::new(Message {
            content: mqtt::Content::new(topic, &[], &[], ""),
            qos: QoS::AtLeastOnce,
            retain: true,
            expires_at_ms: 0,
        });
        self.node.log.change(Command::Publish(Publish::new(message))).await.map(drop)
    }
}
