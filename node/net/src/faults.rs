//! Logs why connections were closed because of what their clients sent, without filling the log.

use mqtt::DecodeError;
use session::Conn;

use super::refused::Refused;

/// Lines per loop and second, for each kind.
const LINES_PER_SECOND: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Faults {
    faults: Lines,
    /// Counted apart, so that faults do not keep refusals out of the audit log.
    refusals: Lines,
}

#[derive(Debug, Default)]
struct Lines {
    second: u64,
    lines: u32,
    suppressed: u64,
}

impl Faults {
    pub fn log(&mut self, conn: &Conn, fault: &DecodeError, now_ms: u64) {
        let Some(suppressed) = self.faults.next(now_ms) else { return };
        tracing::info!(
            peer = conn.peer(),
            client = conn.client(),
            reason = %fault.reason,
            suppressed,
            "closed a connection: {}",
            fault.what
        );
    }

    pub fn log_tls(&mut self, conn: &Conn, error: &rustls::Error, now_ms: u64) {
        Refused::Tls(error.clone()).report(&*conn.context().service, &conn.peer());
        let Some(suppressed) = self.faults.next(now_ms) else { return };
        tracing::info!(
            peer = conn.peer(),
            client = conn.client(),
            suppressed,
            "closed a connection: TLS: {error}"
        );
    }

    /// `address` is that of the client, or of the proxy whose header was refused.
    pub fn log_refusal(&mut self, address: &str, refused: &Refused, now_ms: u64) {
        let Some(suppressed) = self.refusals.next(now_ms) else { return };
        tracing::info!(
            target: "audit",
            event = refused.event(),
            address,
            reason = %refused,
            suppressed,
            "refused a client"
        );
    }
}

impl Lines {
    /// If one more line may be written now, returns how many were suppressed since the last one.
    fn next(&mut self, now_ms: u64) -> Option<u64> {
        let second = now_ms / 1000;
        if self.second != second {
            self.second = second;
            self.lines = 0;
        }
        if self.lines == LINES_PER_SECOND {
            self.suppressed += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}
