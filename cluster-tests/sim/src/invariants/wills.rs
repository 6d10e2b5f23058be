//! **A will is published once, and when it is due.**
//!
//! Each connection of the clients with wills has its own will, and a witness counts them at QoS 2. A connection that
//! had its CONNACK and did not end with a DISCONNECT publishes its will: at once if the session is clean, otherwise
//! after its delay, unless the session was resumed before [MQTT-3.1.3-9]. No will is published twice, after a
//! DISCONNECT that the cluster has processed, or before its delay has passed. Excluded are connections whose node died:
//! the cluster may have ended them before the client noticed. So are connections whose client had given up a CONNECT
//! before: a node that was stopped reads that one later and takes the session over.
//! Seen to fail when `release` (state/apply/ownership.rs) ignores `WillFate::Discard`: seeds 2, 3 and 5; when a will is due
//! as soon as its session loses its owner, whatever its delay (`disown` in state/sessions/session.rs): seeds 2 and 3; when
//! `settle` drops the claims of a clean session without publishing the will: seeds 3 and 6; when `expire` publishes a
//! will and keeps it: seeds 2 and 3.

use std::collections::{BTreeMap, BTreeSet};

use super::Invariant;
use super::node_epochs::NodeEpochs;
use crate::actors::Phase;
use crate::actors::cast::WITNESS;
use crate::client::ANSWER_TIMEOUT;
use crate::history::{ConnId, End, Entry, Event, MessageId, WillInfo};
use crate::now_ms;
use crate::world::World;

/// Time from the end of a connection until its will has reached the witness, without the will's delay: keep-alive (3
/// s), a dead node (3 s), and a witness that first has to notice that its own node is dead.
const TOLD_MAX_MS: u64 = 3_000 + 3_000 + 6_000;

#[derive(Default)]
pub struct Wills {
    lives: NodeEpochs,
    wills: BTreeMap<ConnId, Dying>,
    by_message: BTreeMap<MessageId, ConnId>,
    seen: BTreeSet<MessageId>,
    /// The newest connection attempt of each client.
    newest: BTreeMap<&'static str, ConnId>,
    calm_ms: Option<u64>,
}

/// A connection with a will.
struct Dying {
    will: WillInfo,
    asked_ms: u64,
    /// The client had given up a CONNECT before.
    gave_up: bool,
    granted: bool,
    end: Option<(End, u64)>,
    /// The cluster's clock when the broker still had the connection.
    alive_ms: u64,
    next: Next,
}

/// The client's next attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    None,
    /// Not answered.
    Asked,
    /// It resumed the session. Its CONNACK arrived at this time of the simulation's clock and of the cluster's clock.
    Resumed(u64, u64),
    /// It got a new session.
    Anew,
}

impl Dying {
    /// Whether the will must be published, whatever the cluster knew and when.
    fn is_due(&self) -> bool {
        let abnormal = matches!(&self.end, Some((end, _)) if !matches!(end, End::Left | End::LeftUnheard));
        self.granted
            && !self.gave_up
            && abnormal
            && (self.will.delay_ms == 0 || matches!(self.next, Next::None | Next::Anew))
    }
}

impl Wills {
    fn asked(&mut self, entry: &Entry, will: WillInfo, alive_ms: u64) {
        let (asked_ms, mut gave_up) = (entry.at_ms, false);
        if let Some(before) = self.newest.insert(entry.client, entry.conn)
            && let Some(before) = self.wills.get_mut(&before)
        {
            before.next = Next::Asked;
            gave_up = before.gave_up
                || !before.granted && asked_ms - before.asked_ms >= ANSWER_TIMEOUT.as_millis() as u64;
        }
        self.by_message.insert(will.message, entry.conn);
        let dying = Dying { will, asked_ms, gave_up, granted: false, end: None, alive_ms, next: Next::None };
        self.wills.insert(entry.conn, dying);
    }

    fn connected(&mut self, entry: &Entry, session_present: bool, clock_ms: u64) {
        let Some(granted) = self.wills.get_mut(&entry.conn) else { return };
        granted.granted = true;
        let publisher = granted.will.message.publisher;
        let before = self.wills.range_mut(..entry.conn).rev().map(|(_, dying)| dying);
        let next = if session_present { Next::Resumed(entry.at_ms, clock_ms) } else { Next::Anew };
        if let Some(before) = before.into_iter().find(|dying| dying.will.message.publisher == publisher) {
            before.next = next;
        }
    }

    fn published(&mut self, entry: &Entry, message: MessageId, clock_ms: u64) -> Option<String> {
        if !self.seen.insert(message) {
            return Some(format!("wills: {message} was published twice"));
        }
        let conn = *self.by_message.get(&message)?;
        let dying = self.wills.get(&conn)?;
        if let Some((End::Left, left_ms)) = dying.end
            && self.lives.intact(conn, left_ms)
        {
            return Some(format!("wills: {message} was published after the DISCONNECT of connection {conn}"));
        }
        let due_ms = dying.alive_ms + dying.will.delay_ms;
        let (early, until_ms) = match dying.next {
            Next::None => (clock_ms < due_ms, entry.at_ms),
            Next::Resumed(at_ms, resumed_ms) => (resumed_ms < due_ms, at_ms),
            _ => (false, 0),
        };
        let early = early
            && dying.granted
            && !dying.gave_up
            && dying.will.delay_ms > 0
            && self.lives.intact(conn, until_ms);
        early.then(|| {
            format!(
                "wills: {message} of connection {conn} was not due before {due_ms} ms of the \
                 cluster's clock; next connection: {:?}",
                dying.next
            )
        })
    }

    fn missing(&self) -> impl Iterator<Item = (&ConnId, &Dying)> {
        self.wills.iter().filter(|(_, dying)| dying.is_due() && !self.seen.contains(&dying.will.message))
    }
}

impl Invariant for Wills {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        self.lives.see(entry);
        match &entry.event {
            Event::Asked { will: Some(will), clock_ms, .. } => self.asked(entry, *will, *clock_ms),
            Event::Connected { session_present, clock_ms, .. } => {
                self.connected(entry, *session_present, *clock_ms);
            }
            Event::Closed { end, alive_ms, .. } => {
                if let Some(dying) = self.wills.get_mut(&entry.conn) {
                    (dying.end, dying.alive_ms) = (Some((end.clone(), entry.at_ms)), *alive_ms);
                }
            }
            Event::Delivered { message, new: true, clock_ms, .. } if entry.client == WITNESS.client_id => {
                return self.published(entry, *message, *clock_ms);
            }
            Event::Phase(Phase::Calm) => self.calm_ms = Some(entry.at_ms),
            _ => {}
        }
        None
    }

    fn look(&mut self, _: &World) -> Option<String> {
        let calm_ms = self.calm_ms?;
        let late = self.missing().find(|(_, dying)| {
            let end_ms = dying.end.as_ref().map_or(0, |(_, end_ms)| *end_ms).max(calm_ms);
            now_ms() > end_ms + dying.will.delay_ms + TOLD_MAX_MS
        });
        late.map(|(conn, dying)| format!("wills: {} of connection {conn} is late", dying.will.message))
    }

    fn owed(&self, _: &World) -> Vec<String> {
        let missing = self.missing();
        missing
            .map(|(conn, dying)| format!("wills: {} of connection {conn} is missing", dying.will.message))
            .collect()
    }
}
