//! The task that does a link's I/O: it connects on demand, moves packets, and detects a dead broker.

use std::sync::Arc;
use std::time::Duration;

use ::mqtt::{Version, encode};
use client::{Connection, Error, Kind, within};
use futures::FutureExt as _;
use site_link::{Accept, Frame as _};
use tokio::sync::oneshot;
use tokio::time::{sleep_until, timeout};
use util::env::{self, Instant};

use super::link::Shared;
use super::session::{Session, transfer_time};
use super::site::HEARTBEAT_INTERVAL;

/// How often timeouts are checked.
const TICK: Duration = Duration::from_millis(500);
/// Silence after which a source pings, and the least time that the broker has to answer a ping.
const SILENCE: Duration = Duration::from_secs(10);
/// A site pings only if no heartbeat or report has gone out.
const METERED_PING_INTERVAL: Duration = HEARTBEAT_INTERVAL.saturating_add(Duration::from_millis(2_500));
/// How many timeouts an acknowledgement may spend queued behind incoming messages.
const BACKLOG_TIMEOUTS: u32 = 10;
/// Packets that are read before the next write.
const READ_BURST: usize = 256;
/// How long to wait for each packet that a broken connection may still hold.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Why the client ends a healthy connection.
enum End {
    Closed,
    /// The broker redelivers unacknowledged messages only on a new connection.
    Redeliver,
}

pub async fn run(shared: Arc<Shared>, mut closed: oneshot::Receiver<()>) {
    let mut knows_bridges = true;
    loop {
        let connected = tokio::select! {
            biased;
            _ = &mut closed => return,
            connected = connect(&shared, &mut knows_bridges) => connected,
        };
        match connected {
            Err(why) => shared.session.lock().unreachable(why),
            Ok(mut connection) => match serve(&shared, &mut connection, &mut closed).await {
                Err(error) => shared.session.lock().lost(&error),
                Ok(End::Closed) => return disconnect(&shared, connection).await,
                Ok(End::Redeliver) => {
                    disconnect(&shared, connection).await;
                    shared.session.lock().reconnect();
                }
            },
        }
        shared.progress.notify_waiters();
    }
}

async fn connect(shared: &Shared, knows_bridges: &mut bool) -> Result<Connection, String> {
    let (opening, patience) = loop {
        let demand = shared.session.lock().demand();
        match demand {
            Some(demand) => break demand,
            None => shared.work.notified().await,
        }
    };
    let broker = &shared.broker;
    let dialed_ms = env::boot_ms();
    let connected = broker.connect(&shared.context, &opening, knows_bridges, patience).await?;
    let connection = connected.map_err(|error| broker.describe(&error, &opening.client_id))?;
    let has_no_local = broker.version == Version::V5 || *knows_bridges;
    let mut session = shared.session.lock();
    session.connected(connection.session_present, connection.limits, has_no_local);
    if let Some(accept) = Accept::from_handshake(connection.user_properties()) {
        session.linked(&accept, dialed_ms);
    }
    Ok(connection)
}

async fn disconnect(shared: &Shared, mut connection: Connection) {
    let mut out = Vec::new();
    shared.session.lock().inbox.write(&mut out);
    let farewell = async {
        if !out.is_empty() {
            connection.send(&out).await?;
        }
        connection.disconnect().await
    };
    // On failure the broker redelivers what these packets acknowledge.
    let _ = timeout(SILENCE, farewell).await;
}

async fn serve(
    shared: &Shared,
    connection: &mut Connection,
    closed: &mut oneshot::Receiver<()>,
) -> Result<End, Error> {
    let mut watchdog = Watchdog::new();
    let mut out = Vec::new();
    loop {
        let now = env::now();
        let (more_at, is_reading, patience) = {
            let mut session = shared.session.lock();
            if session.needs_redelivery() {
                return Ok(End::Redeliver);
            }
            let more_at = session.write(now, &mut out)?;
            watchdog.check(&session, connection, now, &mut out)?;
            (more_at, session.is_reading(), session.patience)
        };
        if !out.is_empty() {
            let limit = patience + transfer_time(out.len());
            if let Err(error) = within(limit, "sending", connection.send(&out)).await {
                return Err(drain(shared, connection).await.unwrap_or(error));
            }
            out.clear();
            watchdog.sent_at = env::now();
            shared.session.lock().outbox.flushed();
        }
        shared.progress.notify_waiters();
        let tick = now + TICK.min(patience);
        let mut packet = tokio::select! {
            biased;
            _ = &mut *closed => return Ok(End::Closed),
            packet = connection.receive(), if is_reading => packet?,
            () = shared.work.notified() => continue,
            () = sleep_until(more_at.map_or(tick, |at| at.min(tick))) => continue,
        };
        for left in (0..READ_BURST).rev() {
            let mut session = shared.session.lock();
            watchdog.heard(session.receive(packet)?);
            if left == 0 || !session.is_reading() {
                break;
            }
            drop(session);
            let Some(next) = connection.receive().now_or_never() else { break };
            packet = next?;
        }
    }
}

/// Reads what the broker sent before a write failed: its acknowledgements count, and it may have given a reason.
async fn drain(shared: &Shared, connection: &mut Connection) -> Option<Error> {
    let until = env::now() + SILENCE;
    while env::now() < until
        && let Ok(Ok(packet)) = timeout(DRAIN_TIMEOUT, connection.receive()).await
    {
        if let Err(error) = shared.session.lock().receive(packet) {
            return Some(error);
        }
    }
    None
}

/// Keeps the connection alive, and tells a dead broker from a slow link.
struct Watchdog {
    sent_at: Instant,
    heard_at: Instant,
    /// When a message, or part of one, last arrived.
    data_at: Instant,
    /// When the oldest unanswered ping was sent.
    pinged_at: Option<Instant>,
    buffered: usize,
}

impl Watchdog {
    fn new() -> Self {
        let now = env::now();
        Self { sent_at: now, heard_at: now, data_at: now, pinged_at: None, buffered: 0 }
    }

    fn heard(&mut self, is_data: bool) {
        self.heard_at = env::now();
        self.pinged_at = None;
        if is_data {
            self.data_at = self.heard_at;
        }
    }

    /// Appends a ping if one is due.
    fn check(
        &mut self,
        session: &Session,
        connection: &Connection,
        now: Instant,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        // Part of a large packet is a sign of life, and silence means nothing while the client does not read.
        let has_grown = connection.buffered() > std::mem::replace(&mut self.buffered, connection.buffered());
        if has_grown || !session.is_reading() {
            self.heard(true);
        }
        let patience = session.patience;
        let is_overdue = session.expected_by().is_some_and(|due| {
            now > due + patience * BACKLOG_TIMEOUTS || now > due.max(self.data_at) + patience
        });
        let ping_timeout = patience.max(SILENCE) + session.outbox.transfer_time();
        if is_overdue || self.pinged_at.is_some_and(|at| now > at + ping_timeout) {
            return Err(Error::new(Kind::TimedOut, "the broker stopped responding"));
        }
        let (silence, interval) = if session.is_metered {
            // Twice the usual interval is the whole Keep Alive.
            (METERED_PING_INTERVAL, METERED_PING_INTERVAL.min(connection.ping_interval() * 2))
        } else {
            (SILENCE, connection.ping_interval())
        };
        let is_silent = session.reader.is_some() && self.pinged_at.is_none() && now > self.heard_at + silence;
        if is_silent || (out.is_empty() && now > self.sent_at + interval) {
            encode::pingreq(out);
            self.pinged_at.get_or_insert(now);
        }
        Ok(())
    }
}
