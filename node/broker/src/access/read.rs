//! The one authorization decision for every way of reading.
//!
//! A client may read a topic if it may subscribe to that topic, or to the whole filter that brings it. The second half
//! matters for `exact` rules, which allow a filter but none of its topics. It does not override an `exact` rule that denies
//! the topic. Streams and work queues are governed by the rules for their messages' topics, and can be denied by name.
//! Taking jobs is more than reading them: see [`Ask::Consume`].
//! `delivery.rs` applies the decision to single messages.

use std::sync::Arc;

use auth::{Ask, Rule, Subject};
use mqtt::topic::{filters_overlap, is_reserved, matches};
use mqtt::{QoS, tenant};
use session::Conn;
use state::limits::SINK_FILTERS_MAX;
use state::{
    Maker, QUEUE_PREFIX, READER_PREFIX, STREAM_PREFIX, StoredOptions, StreamConfig, StreamFilter,
    WORKER_PREFIX, is_source, worker_queue,
};

use super::Acl;
use crate::topics::answer::Answer;
use crate::topics::shared_form;

/// Whether something is allowed, and the rule that decides, if one does.
pub(crate) type Decision = (bool, Option<Rule>);

/// For a request that fails or does nothing whatever the ACL says.
const NOT_APPLICABLE: Decision = (true, None);
const STREAM_FORMS: [&str; 2] = [STREAM_PREFIX, READER_PREFIX];
const QUEUE_FORMS: [&str; 2] = [QUEUE_PREFIX, WORKER_PREFIX];

/// A client that rules can be evaluated for: a connected one, or one that an operator describes.
pub(crate) trait AclClient {
    fn evaluate<T>(&self, acl: &Acl, ask: Ask<'_>, decided: impl FnOnce(bool, Option<&Rule>) -> T) -> T;
}

impl AclClient for Conn {
    fn evaluate<T>(&self, acl: &Acl, ask: Ask<'_>, decided: impl FnOnce(bool, Option<&Rule>) -> T) -> T {
        acl.evaluate(self, self.client(), ask, decided)
    }
}

impl AclClient for Subject<'_> {
    fn evaluate<T>(&self, acl: &Acl, ask: Ask<'_>, decided: impl FnOnce(bool, Option<&Rule>) -> T) -> T {
        let policy = acl.policy();
        let (allowed, rule) = policy.decide(self, ask, None);
        decided(allowed, rule)
    }
}

/// Whether the client learns the outcome of a decision.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Visibility {
    /// It must not be able to tell a stream or work queue that it is denied from one that does not exist.
    Visible,
    /// The subscription may wait for its stream or work queue, and is judged again then.
    Hidden,
}

/// What one client may read. No method may be called while the state is locked.
pub(crate) struct ReadAccess<'a, C = Conn> {
    pub(super) acl: &'a Acl,
    pub(super) client: &'a C,
}

/// Permission to read from a stream. Each message still has to pass [`ReadAccess::permits_record`].
#[derive(Clone)]
pub(crate) struct StreamGrant {
    config: Arc<StreamConfig>,
    /// One bit for each of the stream's filters that the client may subscribe to.
    allowed_filters: u64,
    qos: QoS,
}

const _: () = assert!(SINK_FILTERS_MAX <= u64::BITS as usize);

impl Acl {
    pub(crate) fn read_access<'a>(&'a self, conn: &'a Conn) -> ReadAccess<'a> {
        ReadAccess { acl: self, client: conn }
    }

    /// How the cluster's rules answer a request of a client that need not be connected. The state must not be locked.
    pub fn decide_for(&self, subject: &Subject<'_>, ask: Ask<'_>) -> Decision {
        let access = ReadAccess { acl: self, client: subject };
        match ask {
            Ask::Subscribe { filter, qos } => access.decide_filter(filter, qos, Visibility::Visible),
            Ask::Publish { topic, .. } if is_reserved(topic) => {
                Answer::parse(topic, &[]).map_or((false, None), |answer| access.answer(&answer.queue))
            }
            _ => access.decide(ask),
        }
    }

    /// As [`Self::decide_for`], for a subscription that the server would make.
    pub fn decide_subscription_for(&self, subject: &Subject<'_>, filter: &str, qos: QoS) -> Decision {
        ReadAccess { acl: self, client: subject }.subscription(filter, qos)
    }
}

impl<C: AclClient> ReadAccess<'_, C> {
    /// Decides a new subscription. A `$queue/…` alias has its shared form already.
    pub fn request(&self, filter: &str, options: StoredOptions) -> Decision {
        let is_own = options.flags.maker() == Maker::Client;
        self.decide_filter(filter, options.qos, if is_own { Visibility::Visible } else { Visibility::Hidden })
    }

    /// Whether [`Self::request`] allows it, without copying the rule for an ordinary filter.
    pub fn permits_request(&self, filter: &str, options: StoredOptions) -> bool {
        match is_source(filter) {
            true => self.request(filter, options).0,
            false => self.can_subscribe(filter, options.qos),
        }
    }

    /// Decides a subscription that exists, or that the server makes.
    pub fn subscription(&self, filter: &str, qos: QoS) -> Decision {
        self.decide_filter(filter, qos, Visibility::Hidden)
    }

    /// Decides an answer about a job of this queue. A client that may be its worker needs no publish rule.
    pub fn answer(&self, queue: &str) -> Decision {
        let filter = format!("{WORKER_PREFIX}{queue}/#");
        let levels = [QoS::AtMostOnce, QoS::AtLeastOnce];
        first_with(true, levels.into_iter().map(|qos| self.decide_filter(&filter, qos, Visibility::Visible)))
    }

    /// `None`: the client may read nothing of the stream through `filter`, or there is no such stream.
    pub fn stream_grant(&self, name: &str, filter: Option<&str>, qos: QoS) -> Option<StreamGrant> {
        let config =
            self.stream_config(name).filter(|_| self.stream(name, filter, qos, Visibility::Hidden).0)?;
        let allowed = config.filters.iter().enumerate().filter(|(_, own)| self.can_subscribe(own, qos));
        let allowed_filters = allowed.fold(0, |bits, (index, _)| bits | 1 << index);
        Some(StreamGrant { config, allowed_filters, qos })
    }

    /// Whether a reader gets a message on `topic`.
    pub fn permits_record(&self, grant: &StreamGrant, topic: &str) -> bool {
        let mut filters = grant.config.filters.iter().enumerate();
        self.permits_topic(topic, grant.qos, || {
            filters.any(|(index, own)| grant.allowed_filters & (1 << index) != 0 && matches(own, topic))
        })
    }

    /// Whether a worker gets a job on `topic`, which may be older than the queue's filters.
    pub fn permits_job(&self, queue: &str, topic: &str, qos: QoS) -> bool {
        let config = self.acl.node.state().work_queues().get(queue).map(|queue| queue.config.clone());
        let filters = config.as_ref().map_or(&[][..], |config| &config.filters);
        self.queue(queue, filters, qos).0
            && self
                .permits_or(self.consume(queue, topic, qos), || filters.iter().any(|own| matches(own, topic)))
    }

    /// Whether the client may read `topic`. `allows_filter`: whether it may subscribe to a filter that brings the topic.
    pub fn permits_topic(&self, topic: &str, qos: QoS, allows_filter: impl FnOnce() -> bool) -> bool {
        self.permits_or(Ask::Subscribe { filter: topic, qos }, allows_filter)
    }

    #[inline]
    fn permits_or(&self, ask: Ask<'_>, allows_filter: impl FnOnce() -> bool) -> bool {
        let verdict = self.client.evaluate(self.acl, ask, |allowed, rule| {
            (allowed || rule.is_some_and(Rule::is_exact)).then_some(allowed)
        });
        verdict.unwrap_or_else(allows_filter)
    }

    /// For an ordinary or shared filter.
    pub(crate) fn can_subscribe(&self, filter: &str, qos: QoS) -> bool {
        self.allows(Ask::Subscribe { filter, qos })
    }

    pub(super) fn allows(&self, ask: Ask<'_>) -> bool {
        self.client.evaluate(self.acl, ask, |allowed, _| allowed)
    }

    fn decide(&self, ask: Ask<'_>) -> Decision {
        self.client.evaluate(self.acl, ask, |allowed, rule| (allowed, rule.cloned()))
    }

    fn decide_filter(&self, filter: &str, qos: QoS, visibility: Visibility) -> Decision {
        if !is_source(filter) {
            return self.decide(Ask::Subscribe { filter, qos });
        }
        if let Some(parsed) = StreamFilter::parse(filter) {
            return parsed
                .map_or(NOT_APPLICABLE, |read| self.stream(read.name, read.filter, qos, visibility));
        }
        let queue = self
            .acl
            .node
            .state()
            .work_queues()
            .named_by(filter)
            .map(|(name, q)| (name.clone(), q.config.clone()));
        // A worker is granted QoS 1 at most.
        let worker_qos = qos.min(QoS::AtLeastOnce);
        match (queue, worker_queue(filter)) {
            (Some((name, config)), _) => self.queue(&name, &config.filters, worker_qos),
            (None, Some(name)) => {
                let consume = |filter: &str| self.decide(self.consume(name, filter, worker_qos));
                by_name(QUEUE_FORMS, name, consume).unwrap_or_else(|| undeclared(name, visibility, consume))
            }
            (None, None) if filter.starts_with(QUEUE_PREFIX) => {
                self.decide(Ask::Subscribe { filter: &shared_form(filter), qos })
            }
            (None, None) => NOT_APPLICABLE,
        }
    }

    /// A reader needs access to some of the topics that it asks for.
    fn stream(&self, name: &str, filter: Option<&str>, qos: QoS, visibility: Visibility) -> Decision {
        let subscribe = |filter: &str| self.decide(Ask::Subscribe { filter, qos });
        let config = match (by_name(STREAM_FORMS, name, subscribe), self.stream_config(name)) {
            (Some(decision @ (false, _)), _) | (Some(decision), None) => return decision,
            (None, None) => return undeclared(name, visibility, subscribe),
            (_, Some(config)) => config,
        };
        let part = |filter: &str| self.decide(Ask::SubscribePart { filter, qos });
        let overlapping =
            || config.filters.iter().filter(|own| filter.is_none_or(|filter| filters_overlap(own, filter)));
        match filter {
            Some(filter) if overlapping().next().is_none() => match visibility {
                // The refusal names the stream's filter.
                Visibility::Visible => first_with(false, config.filters.iter().map(|own| subscribe(own))),
                Visibility::Hidden => part(filter),
            },
            _ => {
                let with_filter = |own: &str| first_with(false, [own].into_iter().chain(filter).map(part));
                first_with(true, overlapping().map(|own| with_filter(own)))
            }
        }
    }

    fn stream_config(&self, name: &str) -> Option<Arc<StreamConfig>> {
        self.acl.node.state().streams().get(name).map(|stream| stream.config.clone())
    }

    /// A worker needs access to all of the queue's filters, because any job may go to any worker.
    fn queue(&self, name: &str, filters: &[Box<str>], qos: QoS) -> Decision {
        let consume = |filter: &str| self.decide(self.consume(name, filter, qos));
        let denial = by_name(QUEUE_FORMS, name, consume).filter(|(allowed, _)| !allowed);
        denial.unwrap_or_else(|| first_with(false, filters.iter().map(|filter| consume(filter))))
    }

    /// Until the upgrade has written their rules, workers need only `subscribe`.
    fn consume<'a>(&self, queue: &'a str, filter: &'a str, qos: QoS) -> Ask<'a> {
        match self.acl.policy().is_inherited {
            true => Ask::Subscribe { filter, qos },
            false => Ask::Consume { queue, filter, qos, is_named: false },
        }
    }
}

/// Only a client that could use the stream or work queue whatever its filters may learn that it does not exist.
fn undeclared(name: &str, visibility: Visibility, decide: impl Fn(&str) -> Decision) -> Decision {
    if visibility == Visibility::Hidden {
        return NOT_APPLICABLE;
    }
    let local_bytes = tenant::split_name(name).map_or(name.len(), |(_, local)| local.len());
    let namespace = &name[..name.len() - local_bytes];
    decide(&format!("{namespace}#"))
}

/// The decision of a rule that names the stream or work queue; a catch-all is about ordinary topics. Denying one form
/// denies both, or the other would be a way around it.
fn by_name([plain, prefixed]: [&str; 2], name: &str, decide: impl Fn(&str) -> Decision) -> Option<Decision> {
    let of_form = |prefix: &str, suffix: &str| {
        Some(decide(&format!("{prefix}{name}{suffix}")))
            .filter(|(_, rule)| rule.as_ref().is_some_and(|rule| rule.names_prefix(prefix)))
    };
    [of_form(plain, ""), of_form(prefixed, "/#")].into_iter().flatten().min_by_key(|(allowed, _)| *allowed)
}

/// The first decision with this verdict, or else the last one.
fn first_with(verdict: bool, decisions: impl Iterator<Item = Decision>) -> Decision {
    let mut last = (!verdict, None);
    for decision in decisions {
        last = decision;
        if last.0 == verdict {
            break;
        }
    }
    last
}
