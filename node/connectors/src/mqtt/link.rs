//! A handle to one client of a remote broker, shared by all flows of a node that use its client id.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use util::env;

use super::broker::{Broker, Identity};
use super::driver;
use super::echo::Echoes;
use super::session::Session;
use crate::Context;

/// Live values by key. The key includes the cluster and the node, because one process can run several nodes.
struct Registry<T>(Mutex<BTreeMap<String, Weak<T>>>);

impl<T> Registry<T> {
    const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    fn get_or_insert(&self, context: &Context, name: &str, create: impl FnOnce() -> T) -> Arc<T> {
        let mut all = self.0.lock();
        all.retain(|_, value| value.strong_count() > 0);
        let entry = all.entry(format!("{:?}", (&context.cluster, &context.node, name))).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let value = Arc::new(create());
            *entry = Arc::downgrade(&value);
            value
        })
    }
}

static LINKS: Registry<Link> = Registry::new();
static ECHOES: Registry<Echoes> = Registry::new();

/// What a link shares with the task that drives its connection.
pub struct Shared {
    pub broker: Arc<Broker>,
    pub context: Arc<Context>,
    pub session: Mutex<Session>,
    /// Wakes the driver.
    pub work: Notify,
    /// Wakes the flows.
    pub progress: Notify,
}

/// All state is in the [`Session`] and all I/O in the driver, so dropping a caller's future loses nothing. Dropping the
/// link disconnects.
pub struct Link {
    shared: Arc<Shared>,
    _close: oneshot::Sender<()>,
}

impl Link {
    /// Returns this node's link for the client, and creates it if there is none. It connects on demand.
    pub fn open(broker: &Arc<Broker>, context: &Arc<Context>, identity: Identity) -> Arc<Self> {
        // Multi-tenant brokers scope client ids by login, so only flows with equal settings share a connection.
        let name = format!("{identity:?} {}", broker.settings);
        LINKS.get_or_insert(context, &name, || {
            let echoes = ECHOES.get_or_insert(context, &broker.place.to_string(), Echoes::default);
            let shared = Arc::new(Shared {
                broker: broker.clone(),
                context: context.clone(),
                session: Mutex::new(Session::new(broker.clone(), identity, echoes)),
                work: Notify::new(),
                progress: Notify::new(),
            });
            let (close, closed) = oneshot::channel();
            env::spawn(driver::run(shared.clone(), closed));
            Self { shared, _close: close }
        })
    }

    pub fn inspect<T>(&self, read: impl FnOnce(&Session) -> T) -> T {
        read(&self.shared.session.lock())
    }

    /// Changes the session, and has the driver act on it.
    pub fn update<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let result = change(&mut self.shared.session.lock());
        self.shared.work.notify_one();
        result
    }

    /// Calls `poll` whenever the driver has made progress, until it returns a value.
    pub async fn wait<T>(&self, mut poll: impl FnMut(&mut Session) -> Option<T>) -> T {
        loop {
            let progress = self.shared.progress.notified();
            let polled = poll(&mut self.shared.session.lock());
            if let Some(value) = polled {
                self.shared.work.notify_one();
                return value;
            }
            progress.await;
        }
    }
}
