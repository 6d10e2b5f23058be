//! The audit log: who did what, from where. Its lines have the target `audit`, and are written whatever the
//! log level is.

mod abridge;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use session::Rejection;
use util::env::{self, Instant};

use super::events::{Event, EventKind, EventLog, Origin};

/// The target of these lines.
pub const TARGET: &str = "audit";
/// Lines per second about refusals, because unauthenticated clients could fill the disk with them.
const LINES_PER_SECOND: u32 = 20;
/// Further lines per second for first occurrences, so that a noisy client hides no other.
const RESERVED_LINES_PER_SECOND: u32 = 30;

/// Logs what clients were refused, at a limited rate.
#[derive(Debug, Default)]
pub struct Refusals(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    began: Option<Instant>,
    lines: u32,
    suppressed: u64,
}

impl Refusals {
    /// Writes a line, unless there were too many in this second. The next line says how many were suppressed.
    pub(crate) fn write(
        &self,
        is_news: bool,
        address: &dyn Fn() -> String,
        user: Option<&str>,
        rejection: Rejection<'_>,
    ) {
        let Some(suppressed) = self.may_write(env::now(), is_news) else { return };
        let (Rejection { action: event, client, topic, reason }, address) = (rejection, address());
        // Debug format: nothing that a client sends may end a line or look like another field.
        tracing::info!(
            target: TARGET,
            event,
            outcome = "refused",
            address,
            client = ?abridge::name(client),
            user = user.map(abridge::name).map(tracing::field::debug),
            topic = topic.map(abridge::name).map(tracing::field::debug),
            suppressed,
            "{}",
            abridge::message(&reason.to_string())
        );
    }

    /// Records and logs a refused request to the HTTP API. `name` and `path` are as the caller sent them.
    pub fn note_request(
        &self,
        events: &EventLog,
        address: IpAddr,
        name: Option<&str>,
        path: &str,
        reason: &str,
    ) {
        // The name may be a secret in the wrong field. The reason names a key that exists.
        let origin = Origin { user: None, is_admitted: false, address: &|| address.to_string() };
        let is_news = events.reject(
            EventKind::Admin,
            origin,
            Rejection { action: "api_refused", client: "", topic: None, reason: &reason },
        );
        let Some(suppressed) = self.may_write(env::now(), is_news) else { return };
        tracing::info!(
            target: TARGET,
            event = "api",
            outcome = "refused",
            %address,
            name = name.map(abridge::name).map(tracing::field::debug),
            path = ?abridge::name(path),
            suppressed,
            "{}",
            abridge::message(reason)
        );
    }

    fn may_write(&self, now: Instant, is_news: bool) -> Option<u64> {
        let mut window = self.0.lock();
        let is_new = window.began.is_none_or(|began| now.duration_since(began).as_secs() >= 1);
        if is_new {
            window.began = Some(now);
            window.lines = 0;
        }
        if window.lines >= LINES_PER_SECOND + if is_news { RESERVED_LINES_PER_SECOND } else { 0 } {
            window.suppressed += 1;
            return None;
        }
        window.lines += 1;
        Some(std::mem::take(&mut window.suppressed))
    }
}

/// Who performs administrative actions, and the log that records them.
#[derive(Clone)]
pub struct Actor {
    name: String,
    address: Option<SocketAddr>,
    events: Arc<EventLog>,
}

impl Actor {
    pub fn new(events: &Arc<EventLog>, name: &str, address: Option<SocketAddr>) -> Self {
        Self { name: name.to_owned(), address, events: events.clone() }
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.address.map_or(Ok(()), |address| write!(f, " from {address}"))
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Logs what an operator did. `what` describes it without secrets, and is written as abridged JSON.
pub fn operator(
    by: &Actor,
    action: &'static str,
    what: &(impl Serialize + ?Sized),
    outcome: Result<(), &dyn fmt::Display>,
) {
    write(by, action, &serde_json::to_value(what).unwrap_or_default(), outcome);
}

fn write(by: &Actor, action: &'static str, what: &Value, outcome: Result<(), &dyn fmt::Display>) {
    let (what, error) =
        (abridge::json(what), outcome.err().map(|error| abridge::message(&error.to_string())));
    let shown = by.to_string();
    let shown = &*abridge::name(&shown);
    match &error {
        None => tracing::info!(target: TARGET, event = action, outcome = "done", by = shown, %what),
        Some(why) => {
            tracing::info!(target: TARGET, event = action, outcome = "failed", by = shown, %what, "{why}")
        }
    }
    let record = if action == "publish" { EventLog::tally } else { EventLog::record };
    record(
        &by.events,
        Event {
            user: abridge::name(&by.name).into_owned(),
            address: by.address.map(|address| address.to_string()).unwrap_or_default(),
            error: error.unwrap_or_default(),
            ..Event::new(EventKind::Admin, action, "", what)
        },
    );
}

/// As [`operator`], for an action with this result, which is returned.
pub fn noted<T, E: fmt::Display>(
    by: &Actor,
    action: &'static str,
    what: &(impl Serialize + ?Sized),
    result: Result<T, E>,
) -> Result<T, E> {
    operator(by, action, what, result.as_ref().map(|_| ()).map_err(|error| error as _));
    result
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lines_beyond_the_rate_are_counted() {
        let refusals = Refusals::default();
        let began = env::now();
        let written = (0..100).filter(|_| refusals.may_write(began, false).is_some()).count();
        assert_eq!(written, LINES_PER_SECOND as usize);
        assert_eq!(refusals.may_write(began + Duration::from_secs(1), false), Some(80));
        assert_eq!(refusals.may_write(began + Duration::from_secs(1), false), Some(0));
    }
}
