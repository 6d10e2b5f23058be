//! Copies cached logins between nodes, so that a failover costs neither a password hash nor a backend request per
//! client. Each node long-polls every peer, which paces the transfer and leaves no queue per peer.
//! `node/auth/DESIGN.md` has the decisions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use accounting::Category;
use auth::{CACHE_DEFAULT_BYTES, CacheContext, CacheCursor, CacheStats, PasswordCache, SharedCache};
use broker::Broker;
use bytes::Bytes;
use cluster::peer::{Backoff, Channels};
use mqtt::Tenant;
use parking_lot::Mutex;
use rookery_proto::logins as pb;
use rookery_proto::logins::logins_client::LoginsClient;
use rookery_proto::logins::logins_server::{Logins, LoginsServer};
use state::NodeId;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::{Code, Request, Response, Status};
use tracing::debug;
use util::env;

use super::member::Member;

/// Each cache may take this fraction of the memory limit.
const MEMORY_LIMIT_DIVISOR: u64 = 16;
/// The pause after each page. It batches new entries, and paces a scan.
const PAGE_INTERVAL: Duration = Duration::from_millis(20);
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF_MIN_MS: u64 = 50;
const BACKOFF_MAX_MS: u64 = 1_000;
/// How often to retry a peer that runs an older release, or has sharing disabled.
const UNSUPPORTED_BACKOFF: Duration = Duration::from_secs(2);
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a starting node keeps its listeners closed while it copies the caches.
const WARM_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// A cache, with the value of its metric label.
pub(crate) type NamedCache = (&'static str, Arc<dyn SharedCache>);

/// The login caches of a node.
pub struct LoginCaches {
    context: CacheContext,
    passwords: Arc<PasswordCache>,
    backends: Mutex<Vec<NamedCache>>,
    /// Wakes the long polls of peers.
    changes: watch::Sender<()>,
    /// Wakes [`Self::run`].
    backends_changed: tokio::sync::Notify,
    /// Each full scan of a peer holds a receiver while it is in progress.
    scans: watch::Sender<()>,
}

impl LoginCaches {
    pub(crate) fn new(cluster_secret: &[u8], is_shared: bool, broker: &Arc<Broker>) -> Arc<Self> {
        let changes = watch::Sender::new(());
        let notified = changes.clone();
        let mut context = CacheContext::new(cluster_secret, move || notified.send_replace(()));
        context.is_shared = is_shared;
        // Weak, because the broker owns the authenticators.
        let broker = Arc::downgrade(broker);
        context.tenant_retired_ms = Arc::new(move |tenant: &Tenant| {
            let Some(broker) = broker.upgrade() else { return 0 };
            let state = broker.state();
            let settings = state.settings();
            settings.tenant(tenant.name()).map_or(u64::MAX, |_| settings.tenant_retired_ms(tenant.name()))
        });
        Arc::new(Self {
            passwords: Arc::new(PasswordCache::new(&context)),
            context,
            backends: Mutex::default(),
            changes,
            backends_changed: tokio::sync::Notify::new(),
            scans: watch::Sender::new(()),
        })
    }

    /// Serves built-in users and `auth.database`.
    pub fn passwords(&self) -> &Arc<PasswordCache> {
        &self.passwords
    }

    /// By the name of the cache.
    pub fn stats(&self) -> impl Iterator<Item = (&'static str, CacheStats)> {
        self.all().into_iter().map(|(name, cache)| (name, cache.stats()))
    }

    pub(crate) fn context(&self) -> &CacheContext {
        &self.context
    }

    pub(crate) fn set_backends(&self, backends: Vec<NamedCache>) {
        let replaced = std::mem::replace(&mut *self.backends.lock(), backends);
        drop(replaced);
        self.changes.send_replace(());
        self.backends_changed.notify_one();
    }

    /// Waits for the scans in progress. In a rolling restart, the next node's clients arrive once this one is ready.
    pub(crate) async fn warm_up(&self) {
        let _ = tokio::time::timeout(WARM_UP_TIMEOUT, self.scans.closed()).await;
    }

    /// The service for peers. Mount it for members only.
    pub(crate) fn server(self: &Arc<Self>, stopping: watch::Receiver<bool>) -> LoginsServer<Handler> {
        LoginsServer::new(Handler { caches: self.clone(), stopping })
    }

    /// Bounds and reports the caches' memory, and follows each cache on each peer, until the node stops.
    pub(crate) async fn run(self: Arc<Self>, member: Arc<Member>, mut stopping: watch::Receiver<bool>) {
        // By peer and by the address of the cache, which a reload may replace with one of the same ID.
        let mut followers = BTreeMap::<(NodeId, usize), Follower>::new();
        let mut ticks = env::ticks(MAINTENANCE_INTERVAL);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = self.backends_changed.notified() => {}
                _ = stopping.wait_for(|stop| *stop) => return,
            }
            let (account, caches) = (&member.broker.node.memory, self.all());
            let max_bytes = match usize::try_from(account.usage().limit / MEMORY_LIMIT_DIVISOR) {
                Ok(0) | Err(_) => CACHE_DEFAULT_BYTES,
                Ok(bytes) => bytes,
            };
            caches.iter().for_each(|(_, cache)| cache.maintain(max_bytes));
            account.set(Category::Logins, caches.iter().map(|(_, cache)| cache.stats().bytes as u64).sum());
            let mut previous = std::mem::take(&mut followers);
            for peer in member.others() {
                for (_, cache) in caches.iter().filter(|(_, cache)| cache.is_shared()) {
                    let key = (peer.node, Arc::as_ptr(cache).addr());
                    let follower = previous.remove(&key).unwrap_or_else(|| {
                        let (channels, scans) = (member.channels.clone(), self.scans.clone());
                        Follower(env::spawn(follow(channels, peer.node, cache.clone(), scans)))
                    });
                    followers.insert(key, follower);
                }
            }
        }
    }

    fn all(&self) -> Vec<NamedCache> {
        let mut all: Vec<NamedCache> = vec![("passwords", self.passwords.clone())];
        all.extend_from_slice(&self.backends.lock());
        all
    }
}

/// Aborts its task when dropped.
struct Follower(JoinHandle<()>);

impl Drop for Follower {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn follow(channels: Channels, peer: NodeId, cache: Arc<dyn SharedCache>, scans: watch::Sender<()>) {
    let (mut cursor, mut scan) = (CacheCursor::default(), None);
    let mut backoff = Backoff::new(BACKOFF_MIN_MS, BACKOFF_MAX_MS);
    loop {
        let sent_at = env::now();
        let pause = match fetch(&channels, peer, cache.id(), cursor).await {
            Ok(pb::Page { entries, next }) => {
                cursor = decode_cursor(next);
                if cursor.scan_from.is_some() {
                    scan.get_or_insert_with(|| scans.subscribe());
                }
                if !entries.is_empty() {
                    // A page takes milliseconds, and this runtime also runs Raft.
                    let cache = cache.clone();
                    env::blocking(move || cache.import(&entries, sent_at)).await;
                }
                scan.take_if(|_| cursor.scan_from.is_none());
                backoff.reset();
                PAGE_INTERVAL
            }
            Err(status) => {
                scan = None;
                if status.code() == Code::Unimplemented {
                    UNSUPPORTED_BACKOFF
                } else {
                    debug!("cannot fetch cached logins from node {peer:016x}: {}", status.message());
                    backoff.next_pause()
                }
            }
        };
        tokio::time::sleep(pause).await;
    }
}

async fn fetch(channels: &Channels, peer: NodeId, id: u128, cursor: CacheCursor) -> Result<pb::Page, Status> {
    let channel = channels.bulk(peer).ok_or_else(|| Status::unavailable("its address is unknown"))?;
    let request = pb::FetchRequest { cache: encode_key(id), cursor: Some(encode_cursor(cursor)) };
    let page = tokio::time::timeout(FETCH_TIMEOUT, LoginsClient::new(channel).fetch(request)).await;
    Ok(page.map_err(|_| Status::deadline_exceeded("timed out"))??.into_inner())
}

pub(crate) struct Handler {
    caches: Arc<LoginCaches>,
    stopping: watch::Receiver<bool>,
}

#[tonic::async_trait]
impl Logins for Handler {
    async fn fetch(&self, request: Request<pb::FetchRequest>) -> Result<Response<pb::Page>, Status> {
        if !self.caches.context.is_shared {
            return Err(Status::unimplemented("auth.share_logins is disabled"));
        }
        let (received_at, request) = (env::now(), request.into_inner());
        let (id, cursor) = (decode_key(&request.cache), decode_cursor(request.cursor));
        let (mut changes, mut stopping) = (self.caches.changes.subscribe(), self.stopping.clone());
        let (entries, next) = loop {
            // A cache that this node lacks may appear when it finishes starting, or with a reload.
            let is_requested = |(_, cache): &NamedCache| cache.is_shared() && Some(cache.id()) == id;
            if let Some((_, cache)) = self.caches.all().into_iter().find(is_requested) {
                let (entries, next) = cache.export(cursor, received_at);
                if next != cursor {
                    break (entries, next);
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep_until(received_at + LONG_POLL_TIMEOUT) => break (Vec::new(), cursor),
                _ = stopping.wait_for(|stop| *stop) => return Err(Status::unavailable("this node is stopping")),
            }
        };
        Ok(Response::new(pb::Page { entries: entries.into(), next: Some(encode_cursor(next)) }))
    }
}

fn encode_key(key: u128) -> Bytes {
    Bytes::copy_from_slice(&key.to_le_bytes())
}

fn decode_key(bytes: &[u8]) -> Option<u128> {
    bytes.try_into().ok().map(u128::from_le_bytes)
}

fn encode_cursor(CacheCursor { journal, position, scan_from }: CacheCursor) -> pb::Cursor {
    pb::Cursor { journal, position, scan_from: scan_from.map(encode_key).unwrap_or_default() }
}

fn decode_cursor(cursor: Option<pb::Cursor>) -> CacheCursor {
    let pb::Cursor { journal, position, scan_from } = cursor.unwrap_or_default();
    CacheCursor { journal, position, scan_from: decode_key(&scan_from) }
}
