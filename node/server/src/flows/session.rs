//! The session `$flow/NAME`. Its claim fences the reader of a source, and older releases kept the flow's backlog in it.

use std::sync::Arc;
use std::time::Duration;

use broker::{Broker, Consumer};
use flows::Claim;
use futures::future::BoxFuture;
use state::{FlowAction, FlowState, flow_queue};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use util::env;

use super::queues::{Queues, client_of, has_flow};

/// How often a node checks what is no event, such as its lease.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often a node checks whether it may still read another system. Another one may do so 0.3 s after it may not.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after the session could not be claimed.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Session {
    pub queues: Queues,
    pub flow: Arc<str>,
    pub flow_id: u64,
    pub client: Arc<str>,
    /// While this node owns the session.
    pub consumer: Option<Consumer>,
    closing: Option<JoinHandle<()>>,
    changes: watch::Receiver<u64>,
    moves: watch::Receiver<()>,
}

impl Session {
    pub fn new(queues: Queues, flow: &str, flow_id: u64, closing: Option<JoinHandle<()>>) -> Self {
        let (changes, moves) = (queues.0.broker.node.changes(), queues.0.moved.subscribe());
        let (flow, client) = (flow.into(), client_of(flow));
        Self { queues, flow, flow_id, client, consumer: None, closing, changes, moves }
    }

    pub fn broker(&self) -> &Arc<Broker> {
        &self.queues.0.broker
    }

    /// Whether this node reads for the flow. It never does once the flow is removed: the name may be another's by then.
    pub fn is_reader(&self) -> bool {
        let exists = has_flow(&self.broker().state(), &self.flow, self.flow_id);
        exists && self.queues.is_reader(&self.flow)
    }

    /// Completes when another node may have become the flow's reader, or its queue may have come or gone.
    pub async fn changed(&mut self) {
        // The channels live as long as the broker and the queues.
        tokio::select! {
            biased;
            _ = self.changes.changed() => {}
            _ = self.moves.changed() => {}
        }
    }

    /// Claims the session if this node is the flow's reader, or else waits for a moment.
    pub async fn try_claim(&mut self) {
        if let Some(closing) = &mut self.closing {
            // It does not panic, and nobody cancels it.
            let _ = closing.await;
            self.closing = None;
        }
        if !self.broker().node.may_acknowledge() || !self.is_reader() {
            let _ = timeout(CHECK_INTERVAL, self.changed()).await;
            return;
        }
        match self.broker().consumers.consume(&self.client).await {
            Ok(consumer) => {
                info!(client = %self.client, "this node is now the flow's consumer");
                self.consumer = Some(consumer);
            }
            Err(error) => {
                warn!(client = %self.client, %error, "cannot start a flow's consumer yet");
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// The session has no subscriptions then. Only its owner reads the source.
pub(super) struct SourceClaim(pub Session);

impl Claim for SourceClaim {
    fn own(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Self(session) = self;
            while session.consumer.is_none() {
                if session.queues.uses_session(&session.flow) {
                    // The flow had no source before, and the reader of its backlog needs the session.
                    sleep(CHECK_INTERVAL).await;
                } else {
                    session.try_claim().await;
                }
            }
        })
    }

    fn lost(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Self(session) = self;
            if let Some(consumer) = &session.consumer {
                let cut_off = async {
                    while session.broker().node.may_acknowledge() {
                        sleep(LEASE_POLL_INTERVAL).await;
                    }
                };
                tokio::select! {
                    biased;
                    () = consumer.ended() => {}
                    () = cut_off => {}
                }
            }
            session.consumer = None;
        })
    }

    fn remembered(&self) -> FlowState {
        let state = self.0.broker().state();
        let stored = state.work_queues().get(&flow_queue(&self.0.flow)).map(|queue| queue.flow.clone());
        stored.unwrap_or_default()
    }

    fn remember(&self, checkpoint: String) {
        let action = FlowAction::Checkpoint { checkpoint: checkpoint.into() };
        drop(env::spawn(self.0.queues.apply(&self.0.flow, self.0.flow_id, action)));
    }
}
