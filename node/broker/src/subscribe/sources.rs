//! Subscriptions to streams and work queues, and the other prefixes that clients of EMQX use.
//!
//! Such a subscription is listed, limited and replicated like any other, under its literal filter. Nothing can be published
//! to that, and a reader or worker serves it instead.

use std::sync::Arc;

use mqtt::topic::parse_share;
use mqtt::{ReasonCode, SubOptions};
use session::{Conn, Ended, SubscribeItem};
use state::{
    QUEUE_PREFIX, Start, StoredOptions, StreamFilter, Subscription, WORKER_PREFIX, is_of_stream, is_source,
};

use super::of_queue;
use super::sys::shares_only_values;
use crate::node::LocalNode;
use crate::streams::{Streams, check_reading};
use crate::topics::shared_form;
use crate::work_queues::WorkQueues;

/// Why a subscription is refused.
pub(super) struct Refusal {
    pub code: ReasonCode,
    pub text: String,
}

impl Refusal {
    fn invalid(why: impl ToString) -> Self {
        Self { code: ReasonCode::TopicFilterInvalid, text: why.to_string() }
    }

    fn unsupported(why: &str) -> Self {
        Self { code: ReasonCode::ImplementationSpecificError, text: why.to_owned() }
    }
}

/// Connects subscriptions to readers and workers.
pub(crate) struct Sources {
    node: Arc<LocalNode>,
    pub(super) streams: Arc<Streams>,
    work_queues: Arc<WorkQueues>,
}

impl Sources {
    pub(crate) fn new(node: &Arc<LocalNode>, streams: &Arc<Streams>, work_queues: &Arc<WorkQueues>) -> Self {
        Self { node: node.clone(), streams: streams.clone(), work_queues: work_queues.clone() }
    }

    /// Whether the filter is `$queue/FILTER` and names no work queue. It then means [`shared_form`].
    pub(super) fn is_shared(&self, filter: &str) -> bool {
        filter.starts_with(QUEUE_PREFIX) && self.node.state().work_queues().named_by(filter).is_none()
    }

    /// Makes a subscription by the server what it would be in a SUBSCRIBE. The state must not be locked.
    pub(super) fn resolve(&self, filter: &mut Box<str>, options: &mut StoredOptions) {
        let shared = self.is_shared(filter).then(|| shared_form(filter));
        let item = SubscribeItem { filter, options: *options, stream_offset: None };
        *options = of_queue(item, shared.as_deref()).options;
        if let Some(shared) = shared {
            *filter = shared.into();
        }
    }

    /// Whether the subscription starts at an offset that this node has not applied. The state must not be locked.
    pub(super) fn starts_ahead(&self, item: &SubscribeItem<'_>) -> bool {
        let Some(Ok(parsed)) = StreamFilter::parse(item.filter) else { return false };
        let Some(Start::Offset(offset)) = parsed.start.or_else(|| item.stream_offset?.parse().ok()) else {
            return false;
        };
        self.node.state().streams().get(parsed.name).is_some_and(|stream| offset > stream.tail.messages)
    }

    /// Refuses a valid filter that could never deliver. The state must not be locked.
    pub(super) fn check(&self, item: &SubscribeItem<'_>) -> Result<(), Refusal> {
        let SubscribeItem { filter, options, stream_offset } = *item;
        if !filter.starts_with('$') {
            return Ok(());
        }
        let inner = parse_share(filter).map(|(_, inner)| inner);
        if inner.unwrap_or(filter).starts_with("$exclusive/") {
            return Err(Refusal::unsupported(
                "exclusive subscriptions are not supported: use a shared subscription with the sticky strategy",
            ));
        }
        if inner.is_some_and(is_source) {
            return Err(Refusal::unsupported(
                "a stream or a work queue cannot be part of a shared subscription",
            ));
        }
        if shares_only_values(filter) {
            let text = "only the client events of $SYS can be shared, and the filter matches none".to_owned();
            return Err(Refusal { code: ReasonCode::SharedSubscriptionsNotSupported, text });
        }
        if is_of_queue(filter) {
            return self
                .work_queues
                .check_worker(filter, options.qos)
                .map_err(|(code, text)| Refusal { code, text });
        }
        let Some(parsed) = StreamFilter::parse(filter) else { return Ok(()) };
        let StreamFilter { name, start, filter, .. } = parsed.map_err(Refusal::invalid)?;
        let start = match (start, stream_offset) {
            (None, Some(text)) => {
                text.parse().map_err(|why| Refusal::invalid(format!("stream-offset: {why}")))?
            }
            (start, _) => start.unwrap_or_default(),
        };
        let date_ms = self.node.date_ms();
        match self.node.state().streams().get(name) {
            Some(stream) => check_reading(stream, start, filter, date_ms).map_err(Refusal::invalid),
            None => Err(Refusal::invalid(format!(
                "stream {name:?} not found: create it with `rookery stream add`"
            ))),
        }
    }

    /// Serves a new or changed subscription, if it is to a stream or a work queue. The state must not be locked.
    pub(crate) fn attach(&self, conn: &Arc<Conn>, filter: &str, options: SubOptions, id: u32, start: Start) {
        self.serve(conn, filter, (options, id), start, false);
    }

    fn serve(&self, conn: &Arc<Conn>, filter: &str, sub: (SubOptions, u32), start: Start, is_resumed: bool) {
        if is_of_stream(filter) {
            self.streams.attach(conn, filter, sub, start, is_resumed);
        } else if is_of_queue(filter) {
            self.work_queues.attach(conn, filter, sub.0.qos, sub.1);
        }
    }

    pub(crate) fn detach(&self, conn: &Conn, filter: &str) {
        if is_of_stream(filter) {
            self.streams.detach(conn, Some(filter));
        } else if is_of_queue(filter) {
            self.work_queues.detach(conn, filter);
        }
    }

    /// The connection has ended.
    pub(crate) fn detach_all(&self, conn: &Conn, why: Ended) {
        self.streams.detach(conn, None);
        self.work_queues.ended(conn, why);
    }

    /// Serves the subscriptions of a persistent session on its new connection.
    pub(crate) fn resume(&self, conn: &Arc<Conn>) {
        if !conn.is_persistent() {
            return;
        }
        let subscriptions = self.node.state().sessions().source_subscriptions(conn.client());
        for Subscription { filter, options, id } in subscriptions {
            self.serve(conn, &filter, (options.into(), id), Start::default(), true);
        }
    }

    /// The state has changed this subscription of a persistent session.
    pub(crate) fn follow(&self, conn: &Arc<Conn>, filter: &str) {
        let subscription = self.node.state().sessions().subscription(conn.client(), filter);
        match subscription {
            Some(Subscription { options, id, .. }) => {
                self.attach(conn, filter, options.into(), id, Start::default())
            }
            None => self.detach(conn, filter),
        }
    }
}

pub(crate) fn is_of_queue(filter: &str) -> bool {
    filter.starts_with(QUEUE_PREFIX) || filter.starts_with(WORKER_PREFIX)
}
