//! Which flows want a message or an event. Read by each publish, without a lock.
//!
//! There are two copies. A change is made in the one that nobody reads, which then replaces the other, and the other gets
//! the change before the next one. So a change costs its own size, whatever the number of flows.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use mqtt::Tenant;
use mqtt::topic::{AnyOf, Index, is_reserved};
use parking_lot::Mutex;
use session::tap::{delivery_event_name, event};
use session::{DeliveryInterest, DeliveryStage};
use sql::{Source, Statement};

use super::CLIENT_PREFIX;
use super::flow::Taker;
use super::tenancy::mount;

const EVENTS: &str = "$events/";

type Takers = Vec<Arc<Taker>>;

#[derive(Default)]
pub(crate) struct Interests {
    current: ArcSwap<Wanted>,
    /// Spares a node without flows the cost of loading `current` for every publish.
    has_takers: AtomicBool,
    writer: Mutex<Writer>,
}

#[derive(Default)]
struct Writer {
    takers: HashMap<Arc<str>, Arc<Taker>>,
    spare: Arc<Wanted>,
    /// What the spare copy does not have yet.
    missing: Vec<Change>,
    /// Tells connections which delivery events are wanted, more cheaply than [`Interests::include`].
    deliveries: Arc<DeliveryInterest>,
}

#[derive(Clone)]
struct Change {
    old: Option<Arc<Taker>>,
    new: Option<Arc<Taker>>,
}

#[derive(Default)]
struct Wanted {
    messages: Index<Takers>,
    /// The filters of `messages`: most publishes match none.
    filters: AnyOf,
    /// By name, and then by [`namespace`].
    events: HashMap<&'static str, HashMap<Box<str>, Takers>>,
    /// How many sources are below `$presence`.
    presence: usize,
    /// How many of the flows use what only the connection knows.
    asking_origin: usize,
    /// How many of them have the guarantee `cluster`.
    in_cluster: usize,
}

/// No wildcard stands for the first level of such a topic.
fn is_presence(source: &Source) -> bool {
    matches!(source, Source::Messages(filter) if is_reserved(filter))
}

/// Whether a statement may use `username` or `peerhost`, which `SELECT *` includes.
fn asks_origin(statement: &Statement) -> bool {
    statement.local_field().is_some() || statement.columns().is_none()
}

/// The tenant of a flow; empty for one that sees the events of all.
fn namespace(taker: &Taker) -> &str {
    taker.plan.tenant.as_ref().map_or("", Tenant::name)
}

impl Wanted {
    fn change(&mut self, Change { old, new }: &Change) {
        if let Some(old) = old {
            self.remove(old);
        }
        if let Some(new) = new {
            self.insert(new);
        }
    }

    fn insert(&mut self, taker: &Arc<Taker>) {
        let Some(statement) = taker.plan.statement() else { return };
        for source in statement.sources() {
            let takers = match source {
                Source::Messages(filter) => {
                    let filter = &mount(taker.plan.tenant.as_ref(), filter);
                    self.messages.get_mut_or_insert(filter, || {
                        self.filters.insert(filter);
                        Vec::new()
                    })
                }
                Source::Event(name) => {
                    self.events.entry(*name).or_default().entry(namespace(taker).into()).or_default()
                }
            };
            takers.push(taker.clone());
            self.presence += usize::from(is_presence(source));
        }
        self.in_cluster += usize::from(taker.waits_in_cluster());
        self.asking_origin += usize::from(asks_origin(statement));
    }

    fn remove(&mut self, taker: &Arc<Taker>) {
        let Some(statement) = taker.plan.statement() else { return };
        let leave = |takers: &mut Takers| {
            if let Some(at) = takers.iter().position(|other| Arc::ptr_eq(other, taker)) {
                takers.swap_remove(at);
            }
            takers.is_empty()
        };
        for source in statement.sources() {
            match source {
                Source::Messages(filter) => {
                    let filter = &mount(taker.plan.tenant.as_ref(), filter);
                    if self.messages.get_mut(filter).is_some_and(leave) {
                        self.messages.remove(filter);
                        self.filters.remove(filter);
                    }
                }
                Source::Event(name) => {
                    let Some(by_tenant) = self.events.get_mut(name) else { continue };
                    if by_tenant.get_mut(namespace(taker)).is_some_and(leave) {
                        by_tenant.remove(namespace(taker));
                    }
                    if by_tenant.is_empty() {
                        self.events.remove(name);
                    }
                }
            }
            self.presence -= usize::from(is_presence(source));
        }
        self.in_cluster -= usize::from(taker.waits_in_cluster());
        self.asking_origin -= usize::from(asks_origin(statement));
    }
}

impl Interests {
    /// Sets what flows take; `None`: nothing any more.
    pub fn set(&self, changes: impl IntoIterator<Item = (Arc<str>, Option<Arc<Taker>>)>) {
        let mut writer = self.writer.lock();
        let mut made = Vec::new();
        for (name, new) in changes {
            let old = match &new {
                Some(new) => writer.takers.insert(name, new.clone()),
                None => writer.takers.remove(&name),
            };
            made.push(Change { old, new });
        }
        let missing = std::mem::take(&mut writer.missing);
        let next = match Arc::into_inner(std::mem::take(&mut writer.spare)) {
            Some(mut spare) => {
                missing.iter().chain(&made).for_each(|change| spare.change(change));
                spare
            }
            // Somebody still reads it.
            None => {
                let mut new = Wanted::default();
                writer.takers.values().for_each(|taker| new.insert(taker));
                new
            }
        };
        writer.spare = self.current.swap(Arc::new(next));
        writer.missing = made;
        self.has_takers.store(!writer.takers.is_empty(), Ordering::Release);
        self.update_deliveries(&writer);
    }

    /// Keeps `interest` up to date from now on.
    pub fn control_deliveries(&self, interest: Arc<DeliveryInterest>) {
        let mut writer = self.writer.lock();
        writer.deliveries = interest;
        self.update_deliveries(&writer);
    }

    fn update_deliveries(&self, writer: &Writer) {
        let wanted = self.current.load();
        let is_wanted = |stage: &DeliveryStage| wanted.events.contains_key(delivery_event_name(*stage));
        writer.deliveries.set([DeliveryStage::Delivered, DeliveryStage::Acked].into_iter().filter(is_wanted));
    }

    /// Whether any flow takes messages on this topic, or events of this name. It may say so of a topic that none takes.
    #[inline]
    pub fn include(&self, topic: &str) -> bool {
        self.has_takers.load(Ordering::Acquire) && self.search(topic)
    }

    fn search(&self, topic: &str) -> bool {
        let wanted = self.current.load();
        if topic.starts_with(EVENTS) && wanted.events.contains_key(topic) {
            return true;
        }
        wanted.filters.matches(topic).unwrap_or_else(|| {
            let mut found = false;
            wanted.messages.matches(topic, |_| found = true);
            found
        })
    }

    /// Whether this is the client id of a flow that reads delivery events.
    pub fn reads_deliveries(&self, client_id: &str) -> bool {
        let Some(flow) = client_id.strip_prefix(CLIENT_PREFIX) else { return false };
        let tenant = mqtt::tenant::split_name(flow).map_or("", |(tenant, _)| tenant);
        let wanted = self.current.load();
        let names = [event::MESSAGE_DELIVERED, event::MESSAGE_ACKED, event::MESSAGE_QUEUED];
        let mut readers = names.iter().filter_map(|name| wanted.events.get(name)?.get(tenant)).flatten();
        readers.any(|taker| *taker.flow.client_id == *client_id)
    }

    /// Whether any flow takes messages about presence.
    pub fn include_presence(&self) -> bool {
        self.current.load().presence > 0
    }

    /// Whether any flow wants to know the connection of a message.
    pub fn ask_origin(&self) -> bool {
        self.current.load().asking_origin > 0
    }

    /// Whether any flow has the guarantee `cluster`.
    pub fn include_cluster(&self) -> bool {
        self.current.load().in_cluster > 0
    }

    /// Calls `f` with each flow that takes this event of a client in `tenant`.
    pub fn each_for_event(&self, name: &str, tenant: Option<&str>, f: impl FnMut(&Arc<Taker>)) {
        let wanted = self.current.load();
        let takers = [""].into_iter().chain(tenant).filter_map(|tenant| wanted.events.get(name)?.get(tenant));
        takers.flatten().for_each(f);
    }

    /// Calls `f` with each flow that takes messages on this topic, or events of this name; perhaps twice with the same.
    pub fn each(&self, topic: &str, is_event: bool, mut f: impl FnMut(&Arc<Taker>)) {
        let wanted = self.current.load();
        if is_event {
            wanted.events.get(topic).into_iter().flat_map(HashMap::values).flatten().for_each(f);
        } else {
            wanted.messages.matches(topic, |takers| takers.iter().for_each(&mut f));
        }
    }
}
