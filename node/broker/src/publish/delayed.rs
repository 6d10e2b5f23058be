//! Delayed messages: what is published on `$delayed/SECONDS/TOPIC`, and what the leader does when it is due.

use std::cell::RefCell;
use std::sync::Arc;

use auth::{Ask, Membership, Subject};
use mqtt::topic::{self, Delay, DelayError};
use mqtt::{Message, Publication, ReasonCode};
use session::Conn;
use state::limits::{DelayPolicy, FAN_OUT_MAX, deferred_fan_out};
use state::{Command, Delayed, DelayedChange, DelayedId, Incarnation, OwnRule, Sender};
use tokio::sync::oneshot;

use crate::access::Acl;
use crate::access::policy::Policy;
use crate::events::{EventKind, Origin};
use crate::index::IndexLock;
use crate::log::{ChangeFailed, Proposal};
use crate::node::LocalNode;
use crate::node::clock::TICK_MS;
use crate::observe::Observers;

/// Messages that one command publishes. The rules are asked for each of them before.
const DELIVERED_MAX: usize = 256;
/// The fan-out of one command. Such commands follow each other without a pause, and a request waits for one at each step.
pub(crate) const BATCH_FAN_OUT_MAX: usize = FAN_OUT_MAX / 2;

/// Why a message cannot be delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotDelayed {
    #[error(transparent)]
    Topic(#[from] DelayError),
    #[error("the delay exceeds limits.max_delay_s ({max_s} s)")]
    TooLong { max_s: u32 },
}

impl NotDelayed {
    /// The reason code for a 5.0 client.
    pub(crate) const fn code(self) -> ReasonCode {
        match self {
            Self::Topic(_) | Self::TooLong { .. } => ReasonCode::TopicNameInvalid,
        }
    }
}

/// Admits delayed messages, and publishes them when they are due.
pub struct DelayedMessages {
    node: Arc<LocalNode>,
    index: Arc<IndexLock>,
    acl: Arc<Acl>,
    observers: Arc<Observers>,
    policy: DelayPolicy,
}

impl DelayedMessages {
    pub(crate) fn new(
        node: &Arc<LocalNode>,
        index: &Arc<IndexLock>,
        acl: &Arc<Acl>,
        observers: &Arc<Observers>,
        policy: DelayPolicy,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: node.clone(),
            index: index.clone(),
            acl: acl.clone(),
            observers: observers.clone(),
            policy,
        })
    }

    /// Checks whether a message on this topic can be delayed, if the topic asks for that.
    ///
    /// # Errors
    /// See [`NotDelayed`].
    pub fn check(&self, name: &str) -> Result<(), NotDelayed> {
        let Some(delay) = topic::delayed(name) else { return Ok(()) };
        let max_s = self.policy.max_delay_s;
        if delay?.seconds > max_s {
            return Err(NotDelayed::TooLong { max_s });
        }
        Ok(())
    }

    /// The command that stores a message until it is due, and the message as it will be published then. `None`: its
    /// topic asks for no delay. `from`: the client that sent it. A delayed message without room is always refused.
    pub(crate) fn command(
        &self,
        publication: &Publication<'_>,
        from: Option<&Conn>,
        exactly_once: Option<(Incarnation, u16)>,
    ) -> Option<(Arc<Message>, Command)> {
        let delay = topic::delayed(publication.topic)?.ok()?;
        let sender = from.map(|conn| self.sender(conn, publication, delay.topic));
        let delayed = self.prepare(publication, delay, sender);
        let DelayPolicy { limits, quota, .. } = self.policy;
        let (message, delayed) = (Arc::clone(&delayed.message), Arc::new(delayed));
        let change =
            DelayedChange::Add { delayed, exactly_once, limits, quota: Some(quota), or_refuse: true };
        Some((message, Command::Delayed(change)))
    }

    fn prepare(&self, publication: &Publication<'_>, delay: Delay<'_>, sender: Option<Sender>) -> Delayed {
        let delay_ms = u64::from(delay.seconds) * 1_000;
        let now_ms = self.node.clock.now_ms();
        let due_ms = self.node.clock.latest_ms() + delay_ms;
        let expires_at_ms = match publication.expires_at_ms {
            0 => 0,
            at_ms => due_ms + at_ms.saturating_sub(now_ms),
        };
        let message = Publication { topic: delay.topic, expires_at_ms, ..*publication }.to_message();
        Delayed { message, due_ms, sender }
    }

    /// The client of a delayed message, which it may publish on `topic`.
    fn sender(&self, conn: &Conn, publication: &Publication<'_>, topic: &str) -> Sender {
        let Publication { qos, retain, .. } = *publication;
        // A system call under the lock of the publisher's order, but one that never waits.
        let address = conn.address().map(|address| address.ip());
        let Some(principal) = conn.principal() else { return Sender { address, ..Sender::default() } };
        let asked = RefCell::new(Vec::new());
        let is_member = |group: &str| {
            let is_member = self.node.state().cluster().is_member(&principal.name, group);
            if is_member {
                asked.borrow_mut().push(group.into());
            }
            is_member
        };
        let subject = Subject {
            client_id: conn.client(),
            user: Some(&principal.name),
            common_name: principal.common_name.as_deref(),
            address,
            groups: Membership(Some(&is_member)),
            tenant: conn.tenant(),
        };
        let own_rule = principal.rules.decide(&subject, Ask::Publish { topic, qos, retain });
        let own_rule = match (own_rule, asked.take()) {
            (None, _) => OwnRule::None,
            (Some(_), groups) if groups.is_empty() => OwnRule::Allows,
            (Some(_), groups) => OwnRule::AllowsMembers(groups.into()),
        };
        Sender {
            user: Some(principal.name.clone()),
            common_name: principal.common_name.clone(),
            address,
            own_rule,
        }
    }

    /// Proposes to publish the delayed messages that are due, and to drop those that their clients may not publish any
    /// more. The receiver completes when that is done.
    pub(crate) fn publish_due(&self) -> Option<oneshot::Receiver<()>> {
        let (all, rules, policy) = {
            let state = self.node.state();
            // A margin for the difference between the clocks of successive leaders.
            let until_ms = self.node.ticked_clock_ms(&state).saturating_sub(TICK_MS);
            // The policy follows the rules under the state's lock, so it is that of this revision.
            (state.delayed().due(until_ms, DELIVERED_MAX), state.settings().rules().1, self.acl.policy())
        };
        if all.is_empty() {
            return None;
        }
        let (mut due, mut forbidden, mut fan_out) = (Vec::new(), Vec::new(), 0);
        for (id, delayed) in all {
            // The rest goes into the next command, so that others get their turn.
            if fan_out >= BATCH_FAN_OUT_MAX {
                break;
            }
            let topic = delayed.message.topic();
            let replicated = self.node.state().routing().fan_out(topic);
            fan_out +=
                deferred_fan_out(replicated, self.index.read().fan_out(topic), delayed.message.size_bytes());
            match self.revocation_reason(&delayed, &policy) {
                None => due.push(id),
                Some(reason) => {
                    self.note_forbidden(&delayed, reason);
                    forbidden.push(id);
                }
            }
        }
        let command = Command::Delayed(DelayedChange::Deliver { rules, due, forbidden });
        let (done, ended) = oneshot::channel();
        let node = self.node.clone();
        self.node.log.submit(Proposal::of_node(command), move |result| {
            // The nodes with the subscribers do most of the work. If the leader outran them, they would lose their leases.
            if let Ok(applied) = result
                && fan_out >= BATCH_FAN_OUT_MAX
            {
                node.log.when_applied_everywhere(applied.at.index, move |_| drop(done));
            }
        });
        Some(ended)
    }

    /// Why the client of a delayed message may not publish it now; `None`: it may.
    fn revocation_reason(&self, delayed: &Delayed, policy: &Policy) -> Option<&'static str> {
        let sender = delayed.sender.as_ref()?;
        let mqtt::Publication { topic, qos, retain, publisher, .. } = delayed.message.borrow();
        if self.node.state().cluster().is_banned(publisher, sender.user.as_deref(), None) {
            return Some("the publisher of a delayed message has since been banned");
        }
        let is_member = |group: &str| {
            sender.user.as_ref().is_some_and(|user| self.node.state().cluster().is_member(user, group))
        };
        let tenant = self.node.state().settings().owning_tenant(publisher);
        let subject = Subject {
            tenant: tenant.as_ref(),
            client_id: publisher,
            user: sender.user.as_deref(),
            common_name: sender.common_name.as_deref(),
            address: sender.address,
            groups: Membership(Some(&is_member)),
        };
        let ask = Ask::Publish { topic, qos, retain };
        let by_own_rule = |is_allowed| policy.restrict(&subject, ask, (is_allowed, None));
        let (is_allowed, _) = match &sender.own_rule {
            OwnRule::Allows => by_own_rule(true),
            OwnRule::AllowsMembers(groups) => by_own_rule(groups.iter().all(|group| is_member(group))),
            OwnRule::None => policy.decide(&subject, ask, None),
        };
        (!is_allowed).then_some("the ACL no longer allows a delayed message")
    }

    fn note_forbidden(&self, delayed: &Delayed, reason: &'static str) {
        let sender = delayed.sender.as_ref();
        let address =
            &|| sender.and_then(|sender| sender.address).map(|at| at.to_string()).unwrap_or_default();
        let (user, message) = (sender.and_then(|sender| sender.user.as_deref()), &delayed.message);
        let rejection = session::Rejection {
            action: "publish",
            client: message.publisher(),
            topic: Some(message.topic()),
            reason: &reason,
        };
        let is_news = self.observers.events.reject(
            EventKind::Denial,
            Origin { user, is_admitted: true, address },
            rejection,
        );
        self.observers.refusals.write(is_news, address, user, rejection);
    }

    /// Cancels a delayed message. When it returns, the message is on no live node.
    ///
    /// # Errors
    /// There is none with this id, or see [`ChangeFailed`].
    pub async fn cancel(&self, id: DelayedId) -> Result<(), ChangeFailed> {
        self.node.log.change(Command::Delayed(DelayedChange::Cancel { id })).await.map(drop)
    }
}
