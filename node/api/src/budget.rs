//! Bounds the memory of large requests and responses, and shares it fairly between callers.

use std::collections::HashMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use accounting::{Category, Gate, MemoryAccount, Owner, Permit, Requester, Reservation, Resource, Waits};
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::header;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use server::Node;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use util::env;

use super::caller::{Caller, Via};
use super::error::ApiError;
use super::guard::{is_still_admitted, revoked_meanwhile, text};
use super::route::Route;
use super::routes::{self, MAX_BODY_BYTES};
use super::{ErrorKind, serve};

/// The peak memory of building a page of messages: the records, their Base64, and the JSON.
pub(super) const MESSAGE_PAGE_BYTES: u64 = 16 << 20;
/// The peak memory of building any other page.
pub(super) const LISTING_BYTES: u64 = 4 << 20;
/// How long a transfer may hold memory that another owner is waiting for.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);

/// The state of the [`meter`] layer.
pub(super) struct Meter {
    node: Arc<Node>,
    /// Created once the node is a member, and has a memory account.
    budget: OnceLock<Budget>,
}

impl Meter {
    pub fn new(node: Arc<Node>) -> Self {
        Self { node, budget: OnceLock::new() }
    }
}

/// Reserves memory before a request is read or its response is built, and holds it until the response is written.
pub(super) async fn meter(State(meter): State<Arc<Meter>>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let Some(route) = routes::of_request(&parts) else {
        return next.run(Request::from_parts(parts, body)).await;
    };
    let (upload_bytes, body) = upload_size(route, &parts, body).await;
    let estimate = estimate(route, upload_bytes);
    let caller = parts.extensions.get::<Caller>().cloned();
    let (1.., Some(caller), Some(member)) = (estimate, caller, meter.node.member()) else {
        return next.run(Request::from_parts(parts, body)).await;
    };
    let local = &member.broker.node;
    let budget = meter.budget.get_or_init(|| Budget::new(&local.memory, &local.waits));
    let grant = match budget.acquire(owner_of(&caller, &parts), estimate).await {
        Ok(grant) => grant,
        Err(refusal) => return refusal.into_response(),
    };
    if caller.admission.is_revocable() && !is_still_admitted(&meter.node, &caller) {
        return revoked_meanwhile(&caller).into_response();
    }
    grant.run(Request::from_parts(parts, body), |request| next.run(request)).await
}

/// An upper bound of a body's size. Many clients send even small bodies chunked, so the start of such a body is read first.
async fn upload_size(route: &Route, request: &Parts, body: Body) -> (usize, Body) {
    if !request.headers.contains_key(header::TRANSFER_ENCODING) {
        let length = text(&request.headers, header::CONTENT_LENGTH).and_then(|length| length.parse().ok());
        return (length.unwrap_or(0), body);
    }
    if route.max_body_bytes <= MAX_BODY_BYTES {
        return (route.max_body_bytes, body);
    }
    let mut rest = body.into_data_stream();
    let mut start = Vec::new();
    while start.len() <= MAX_BODY_BYTES {
        match rest.next().await {
            Some(Ok(chunk)) => start.extend_from_slice(&chunk),
            Some(Err(error)) => return (0, Body::from_stream(stream::iter([Err::<Bytes, _>(error)]))),
            None => return (start.len(), start.into()),
        }
    }
    (usize::MAX, Body::from_stream(stream::iter([Ok(Bytes::from(start))]).chain(rest)))
}

/// The peak memory of a request. 0: it is negligible, so bans and revocations never wait.
fn estimate(route: &Route, upload_bytes: usize) -> u64 {
    let upload = upload_bytes.min(route.max_body_bytes);
    // An upload is held as received, as parsed, and as decoded.
    route.response_bytes + if upload > MAX_BODY_BYTES { 3 * upload as u64 } else { 0 }
}

fn owner_of(caller: &Caller, request: &Parts) -> Owner {
    let admission = &caller.admission;
    match (admission.key().or(admission.user()), admission.tenant(), request.extensions.get()) {
        (Some(name), Some(tenant), _) => Owner::ApiKey(tenant.qualify(name).into()),
        (Some(name), None, _) => Owner::ApiKey(name.into()),
        // A caller without a key must not delay the Unix socket, or a scraper on another host.
        (None, _, Some(Via::Tcp(from))) => Owner::ApiKey(from.ip().to_string().into()),
        (None, ..) => Owner::Node,
    }
}

/// An eighth of the node's memory. Memory that a reader holds cannot be reclaimed without aborting its response, so a
/// tenant, or an owner outside tenants, queues once it holds half. That leaves headroom for the next owner.
struct Budget {
    total: Arc<Gate>,
    share_bytes: u64,
    shares: Mutex<HashMap<Owner, Weak<Gate>>>,
    account: Arc<MemoryAccount>,
    waits: Arc<Waits>,
}

/// The memory of one request.
struct Grant {
    /// From the owner's share, and from the total.
    permits: [Permit; 2],
    /// The response, once it is built.
    memory: Reservation,
    total: Arc<Gate>,
    share_bytes: u64,
}

impl Budget {
    fn new(account: &Arc<MemoryAccount>, waits: &Arc<Waits>) -> Self {
        let limit = match account.usage().limit {
            0 => u64::MAX,
            limit => limit,
        };
        let share_bytes = (limit / 16).max(MESSAGE_PAGE_BYTES);
        Self {
            total: Gate::new(2 * share_bytes, Resource::ApiMemory, waits),
            share_bytes,
            shares: Mutex::default(),
            account: account.clone(),
            waits: waits.clone(),
        }
    }

    fn share_of(&self, owner: &Owner) -> Arc<Gate> {
        let mut shares = self.shares.lock();
        if let Some(share) = shares.get(owner).and_then(Weak::upgrade) {
            return share;
        }
        shares.retain(|_, share| share.strong_count() > 0);
        let share = Gate::new(self.share_bytes, Resource::ApiMemory, &self.waits);
        shares.insert(owner.clone(), Arc::downgrade(&share));
        share
    }

    async fn acquire(&self, owner: Owner, bytes: u64) -> Result<Grant, ApiError> {
        let refusal = || {
            let what = "this node's memory for API requests is in use: send fewer requests at a time, read \
                        responses promptly, or retry on another node";
            ApiError::new(ErrorKind::Unavailable, what)
        };
        let share = self.share_of(&owner.outermost());
        // Cancelled requests stay queued until a permit is released, which the caller could put off indefinitely.
        if share.queued() >= serve::CONNECTIONS_MAX {
            return Err(refusal());
        }
        // With this cap, a lone owner overshoots its share without exhausting the total.
        let bytes = bytes.min(self.share_bytes);
        let requester = Requester::from(owner);
        let permits = async {
            let of_share = share.acquire(&requester, bytes, bytes).await;
            [of_share, self.total.acquire(&requester, bytes, bytes).await]
        };
        Ok(Grant {
            permits: timeout(QUEUE_TIMEOUT, permits).await.map_err(|_| refusal())?,
            memory: self.account.reservation(Category::Api, &requester.owner),
            total: self.total.clone(),
            share_bytes: self.share_bytes,
        })
    }
}

impl Grant {
    /// Completes once the grant has been held for [`TRANSFER_TIMEOUT`] and other owners are waiting.
    async fn evicted(&self) -> ApiError {
        sleep(TRANSFER_TIMEOUT).await;
        while self.total.queued() == 0 {
            sleep(TRANSFER_TIMEOUT / 10).await;
        }
        let what = "the request was too slow while other callers were waiting for its memory: use smaller pages or \
                    batches, or retry later";
        ApiError::new(ErrorKind::Unavailable, what)
    }

    async fn run<F>(self, request: Request, handler: impl FnOnce(Request) -> F) -> Response
    where
        F: Future<Output = Response>,
    {
        // A handler that has its whole body may be changing something, and must not be cancelled.
        let may_write = Arc::new(AtomicBool::new(false));
        let request = if request.method().is_safe() {
            request
        } else {
            let may_write = may_write.clone();
            let end = stream::once(async move {
                may_write.store(true, Relaxed);
                Ok(Bytes::new())
            });
            request.map(|body| Body::from_stream(body.into_data_stream().chain(end)))
        };
        let evicted = async {
            let error = self.evicted().await;
            if may_write.load(Relaxed) { pending().await } else { error }
        };
        let response = tokio::select! {
            biased;
            response = handler(request) => response,
            error = evicted => error.into_response(),
        };
        self.hold_until_written(response)
    }

    fn hold_until_written(mut self, response: Response) -> Response {
        let (mut parts, body) = response.into_parts();
        // A streamed body builds one page after another, and keeps the estimate.
        if let Some(bytes) = body.size_hint().exact() {
            if bytes <= MAX_BODY_BYTES as u64 {
                return Response::from_parts(parts, body);
            }
            parts.headers.insert(header::CONTENT_LENGTH, bytes.into());
            self.memory.resize(bytes);
            for permit in &mut self.permits {
                permit.resize(bytes.min(self.share_bytes));
            }
        }
        // hyper stops polling a body behind a full socket, so only a task of its own can free it.
        let (sender, chunks) = mpsc::channel(1);
        let sending = env::spawn(async move {
            tokio::select! {
                biased;
                sent = send(body, sender) => sent,
                error = self.evicted() => Err(axum::Error::new(error)),
            }
        });
        // An error aborts the connection, so the caller cannot take a truncated body for a complete one.
        let end =
            stream::once(async move { sending.await.map_err(axum::Error::new)?.map(|()| Bytes::new()) });
        Response::from_parts(parts, Body::from_stream(ReceiverStream::new(chunks).map(Ok).chain(end)))
    }
}

/// Sends copies, because a slice in hyper's write buffer would keep the whole body alive.
async fn send(body: Body, to: mpsc::Sender<Bytes>) -> Result<(), axum::Error> {
    let mut frames = body.into_data_stream();
    while let Some(frame) = frames.next().await {
        for chunk in frame?.chunks(MAX_BODY_BYTES) {
            to.send(Bytes::copy_from_slice(chunk)).await.map_err(axum::Error::new)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use axum::http::{Method, StatusCode};
    use futures::FutureExt as _;

    use super::*;

    const PAGE_BYTES: usize = 4 << 20;

    /// Each owner's share is one [`MESSAGE_PAGE_BYTES`].
    fn budget() -> Budget {
        Budget::new(&MemoryAccount::new(128 << 20), &Arc::default())
    }

    fn key(name: &str) -> Owner {
        Owner::ApiKey(name.into())
    }

    /// Responses that nobody reads, as many as the owner gets without waiting.
    fn unread_pages(budget: &Budget, name: &str) -> Vec<Response> {
        let page = || {
            let grant = budget.acquire(key(name), MESSAGE_PAGE_BYTES).now_or_never()?.unwrap();
            Some(grant.hold_until_written(vec![7_u8; PAGE_BYTES].into_response()))
        };
        std::iter::from_fn(page).take(100).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenants_slow_readers_delay_only_that_tenant_and_are_not_aborted() {
        let budget = budget();
        let pages = unread_pages(&budget, "$tenant/acme/export");
        assert_eq!(budget.account.usage().of(Category::Api), MESSAGE_PAGE_BYTES);
        assert!(budget.acquire(key("other"), MESSAGE_PAGE_BYTES).now_or_never().is_some());
        let refusal = budget.acquire(key("$tenant/acme/second"), LISTING_BYTES).await.err().unwrap();
        assert_eq!(refusal.kind, ErrorKind::Unavailable);
        for page in pages {
            assert_eq!(to_bytes(page.into_body(), usize::MAX).await.unwrap(), vec![7; PAGE_BYTES]);
        }
        assert_eq!(budget.account.usage().of(Category::Api), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_readers_are_aborted_once_another_owner_waits() {
        let budget = budget();
        let pages = ["a", "b"].map(|name| unread_pages(&budget, name));
        let began = env::now();
        assert!(budget.acquire(key("other"), LISTING_BYTES).await.is_ok());
        assert!((TRANSFER_TIMEOUT..2 * TRANSFER_TIMEOUT).contains(&began.elapsed()));
        let mut aborted = 0;
        for page in pages.into_iter().flatten() {
            aborted += usize::from(to_bytes(page.into_body(), usize::MAX).await.is_err());
        }
        assert_eq!(aborted, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_upload_is_evicted_but_a_handler_that_may_be_writing_is_not() {
        let stalled = Body::from_stream(stream::pending::<Result<Bytes, axum::Error>>());
        for (body, status) in [(stalled, StatusCode::SERVICE_UNAVAILABLE), (Body::from("{}"), StatusCode::OK)]
        {
            let budget = budget();
            let upload = budget.acquire(key("a"), u64::MAX).await.unwrap();
            let _other = budget.acquire(key("b"), u64::MAX).await.unwrap();
            let request = Request::builder().method(Method::POST).body(body).unwrap();
            let response = upload.run(request, |request| async {
                to_bytes(request.into_body(), usize::MAX).await.unwrap();
                sleep(2 * TRANSFER_TIMEOUT).await;
                StatusCode::OK.into_response()
            });
            let (response, waiter) = tokio::join!(response, budget.acquire(key("c"), 1));
            assert_eq!(response.status(), status);
            assert!(waiter.is_ok());
        }
    }

    #[tokio::test]
    async fn reads_and_large_uploads_are_metered_but_bans_and_small_chunked_bodies_are_not() {
        let publish = (Method::POST, "/api/v1/publish");
        let unbounded = 3 * routes::find(&publish.0, publish.1).unwrap().max_body_bytes as u64;
        for ((method, path), is_chunked, bytes, expected) in [
            ((Method::GET, "/api/v1/users"), false, 0, LISTING_BYTES),
            (publish.clone(), false, 100, 0),
            (publish.clone(), false, 1_000_000, 3_000_000),
            (publish.clone(), true, MAX_BODY_BYTES, 0),
            (publish.clone(), true, 1_000_000, unbounded),
            ((Method::PUT, "/api/v1/bans/{kind}/{value}"), true, 1_000_000, 0),
        ] {
            let request = match is_chunked {
                true => Request::builder().header(header::TRANSFER_ENCODING, "chunked"),
                false => Request::builder().header(header::CONTENT_LENGTH, bytes),
            };
            let (parts, ()) = request.body(()).unwrap().into_parts();
            let sent: Vec<u8> = (0..bytes).map(|at| at as u8).collect();
            let chunks: Vec<_> = sent.chunks(999).map(|chunk| Ok::<_, axum::Error>(chunk.to_vec())).collect();
            let route = routes::find(&method, path).unwrap();
            let (upload_bytes, body) =
                upload_size(route, &parts, Body::from_stream(stream::iter(chunks))).await;
            assert_eq!(
                estimate(route, upload_bytes),
                expected,
                "{path}, {bytes} bytes, chunked: {is_chunked}"
            );
            assert_eq!(to_bytes(body, usize::MAX).await.unwrap(), sent);
        }
    }
}
