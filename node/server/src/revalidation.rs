//! Disconnects clients whose credentials are withdrawn outside the replicated state: by a reload, a JWKS or a backend.

use std::sync::{Arc, Weak};
use std::time::Duration;

use auth::{Access, Basis, Count, Failure};
use broker::{Broker, Front};
use futures::StreamExt as _;
use session::{Cause, Conn, Reason};
use tokio::sync::{oneshot, watch};
use util::env;

const TICK: Duration = Duration::from_secs(1);
/// Each interval is split into this many rounds, so that clients that connected together are not due together.
const ROUNDS_MAX: u64 = 60;
/// Requests in flight. It leaves most of a backend's `concurrency_max` to new logins.
const CONCURRENCY_MAX: usize = 4;

pub(crate) async fn run(front: Arc<Front>, broker: Arc<Broker>, mut stopping: watch::Receiver<bool>) {
    tokio::select! {
        () = follow_token_keys(&front, &broker) => {}
        () = ask_backends(&front, &broker) => {}
        _ = stopping.wait_for(|stop| *stop) => {}
    }
}

/// Closes the connections that the current authenticators, keys, CAs and revocation lists exclude. One that is not
/// registered yet checks that itself afterwards.
pub(crate) async fn close_withdrawn(broker: &Arc<Broker>) {
    let broker = broker.clone();
    env::blocking(move || {
        for conn in broker.clients().all() {
            if let Some(failure) = conn.context().service.withdrawal(&conn) {
                close(&conn, failure);
            }
        }
    })
    .await;
}

fn close(conn: &Arc<Conn>, failure: Failure) {
    conn.close(Cause::Server, Reason::new(failure.reason, failure.what));
}

/// Any refresh of a JWKS may have removed a key.
async fn follow_token_keys(front: &Front, broker: &Arc<Broker>) {
    let (mut ticks, mut checked, mut checked_refreshes) = (env::ticks(TICK), Weak::<Access>::new(), 0);
    loop {
        ticks.tick().await;
        let access = front.access();
        let counted = access.chain().metrics().find(|(count, _)| *count == Count::KeyRefreshes);
        let refreshes = counted.map_or(0, |(_, refreshes)| refreshes);
        // A reload may restart the count.
        if refreshes > 0 && (refreshes != checked_refreshes || !checked.ptr_eq(&Arc::downgrade(&access))) {
            (checked, checked_refreshes) = (Arc::downgrade(&access), refreshes);
            close_withdrawn(broker).await;
        }
    }
}

/// Asks about each connection once per interval. A slow backend stretches the interval instead of being overrun.
async fn ask_backends(front: &Front, broker: &Arc<Broker>) {
    let (mut ticks, mut elapsed_s) = (env::ticks(TICK), 0);
    loop {
        ticks.tick().await;
        let Some(interval_s) = front.access().revalidation_interval_s().map(u64::from) else { continue };
        let rounds = interval_s.min(ROUNDS_MAX);
        let round = elapsed_s * rounds / interval_s;
        elapsed_s += 1;
        if elapsed_s * rounds / interval_s == round {
            continue;
        }
        let broker = broker.clone();
        let due: Vec<Weak<Conn>> = env::blocking(move || {
            let is_due = |conn: &&Arc<Conn>| {
                conn.id() % rounds == round % rounds
                    && conn.principal().is_some_and(|principal| matches!(principal.basis, Basis::Login(_)))
            };
            broker.clients().all().iter().filter(is_due).map(Arc::downgrade).collect()
        })
        .await;
        futures::stream::iter(due)
            .for_each_concurrent(CONCURRENCY_MAX, |conn| ask_backend(front, conn))
            .await;
    }
}

/// `conn` is weak, because the last holder of a connection closes its descriptor.
async fn ask_backend(front: &Front, conn: Weak<Conn>) {
    let (sender, ended) = oneshot::channel();
    match conn.upgrade().as_deref().and_then(Conn::principal) {
        Some(principal) => front.access().revalidate(principal, move |failure| _ = sender.send(failure)),
        None => return,
    }
    if let Ok(Some(failure)) = ended.await
        && let Some(conn) = conn.upgrade()
    {
        close(&conn, failure);
    }
}
