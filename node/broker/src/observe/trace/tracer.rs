//! Passes the events of connections to the traces that cover them.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use session::{Conn, Context, Event};
use util::env;

use super::active::Active;
use super::{Line, Trace};
use crate::telemetry::Spans;

/// The traces that run on this node. They are read with every event, without a lock.
pub struct Tracer {
    node: String,
    active: ArcSwap<Vec<Arc<Active>>>,
    clients: OnceLock<Clients>,
    /// Gets the events of every message, whatever is traced.
    spans: OnceLock<Arc<Spans>>,
}

struct Clients {
    context: Weak<Context>,
    /// All connections with a client.
    all: Box<dyn Fn() -> Vec<Arc<Conn>> + Send + Sync>,
}

impl Tracer {
    /// `node` is the name of this node.
    pub fn new(node: &str) -> Arc<Self> {
        let (active, clients, spans) = (ArcSwap::default(), OnceLock::new(), OnceLock::new());
        Arc::new(Self { node: node.to_owned(), active, clients, spans })
    }

    /// Passes events to `spans` too. Call it before clients are accepted.
    pub fn tell(&self, spans: Arc<Spans>) {
        let _ = self.spans.set(spans);
    }

    /// Called when clients can connect from now on. `all` returns their connections.
    pub fn attend(&self, context: &Arc<Context>, all: impl Fn() -> Vec<Arc<Conn>> + Send + Sync + 'static) {
        let _ = self.clients.set(Clients { context: Arc::downgrade(context), all: Box::new(all) });
        self.raise_flag();
    }

    fn raise_flag(&self) {
        if let Some(context) = self.clients.get().and_then(|clients| clients.context.upgrade()) {
            context.set_traced(self.spans.get().is_some() || self.explains());
        }
    }

    /// Whether a trace runs, so that decisions have to be explained.
    pub fn explains(&self) -> bool {
        !self.active.load().is_empty()
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    pub(super) fn active(&self) -> Arc<Vec<Arc<Active>>> {
        self.active.load_full()
    }

    /// Replaces the running traces. Those that ran before continue. Returns the ones that are over. Only one
    /// caller at a time.
    pub(super) fn trace(&self, traces: impl Iterator<Item = Trace>) -> Vec<Arc<Active>> {
        let before = self.active();
        let known = |trace: &Trace| {
            let same = |active: &&Arc<Active>| {
                active.trace.name == trace.name && active.trace.began_ms == trace.began_ms
            };
            before.iter().find(same).cloned()
        };
        let now: Vec<Arc<Active>> =
            traces.map(|trace| known(&trace).unwrap_or_else(|| Arc::new(Active::new(trace)))).collect();
        let is_in =
            |list: &[Arc<Active>], one: &Arc<Active>| list.iter().any(|other| Arc::ptr_eq(other, one));
        let new: Vec<_> = now.iter().filter(|active| !is_in(&before, active)).cloned().collect();
        let over = before.iter().filter(|active| !is_in(&now, active)).cloned().collect();
        self.active.store(Arc::new(now));
        self.raise_flag();
        if let Some(clients) = self.clients.get().filter(|_| !new.is_empty()) {
            for conn in (clients.all)() {
                new.iter().for_each(|active| active.meet(&conn));
            }
        }
        over
    }

    /// Records the event for every trace that covers it.
    pub fn note(&self, conn: &Conn, event: &Event<'_>) {
        if let Some(spans) = self.spans.get() {
            spans.note(conn, event);
        }
        for active in &**self.active.load() {
            if let Some(client) = active.concerned(conn, event) {
                let payload_bytes = active.trace.payload_bytes as usize;
                active.note(&Line::new(env::wall_ms(), &self.node, &client, event, payload_bytes));
            }
        }
    }

    /// Records an event of a session or a shared subscription, for the traces of its client id or its topic.
    pub(crate) fn note_without_connection(&self, client: &str, event: &Event<'_>) {
        for active in
            self.active.load().iter().filter(|active| active.trace.target.covers(client, event.topic))
        {
            active.note(&Line::new(env::wall_ms(), &self.node, client, event, 0));
        }
    }

    /// Sends the last spans, as far as `within` allows. Blocks.
    pub fn finish(&self, within: Duration) {
        if let Some(spans) = self.spans.get() {
            spans.finish(within);
        }
    }

    /// A line about the trace itself.
    pub(super) fn remark(&self, what: &'static str, detail: String) -> Line {
        Line::new(env::wall_ms(), &self.node, "", &Event::here(what).saying(detail), 0)
    }
}
