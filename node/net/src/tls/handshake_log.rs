//! The outcomes of a listener's handshakes: the client certificates that it has accepted, and why others failed.

use auth::CertificateName;
use parking_lot::Mutex;
use rustls::{CertificateError, Error};

use super::rejected;
use super::sighting::{PendingSighting, Sighting};

/// More than a node completes handshakes between two calls of [`HandshakeLog::take_sightings`].
const PENDING_MAX: usize = 32_768;
const MINUTE_MS: u64 = 60_000;
/// The current minute, and the five before it.
const MINUTES: usize = 6;

/// Why a handshake has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeFailure {
    /// The client's chain leads to a trusted CA, and was valid until it expired.
    Expired,
    NotYetValid,
    Revoked,
    /// The chain does not lead to a trusted CA, or is invalid in another way.
    Untrusted,
    NoCertificate,
    /// The revocation list of the client's CA is missing, expired or invalid.
    Crl,
    /// The client has aborted with an alert, typically because it distrusts the server's certificate.
    ClientAlert,
    /// The client does not speak TLS, or shares no version or cipher suite with the listener.
    Protocol,
}

impl HandshakeFailure {
    pub const ALL: [Self; 8] = [
        Self::Expired,
        Self::NotYetValid,
        Self::Revoked,
        Self::Untrusted,
        Self::NoCertificate,
        Self::Crl,
        Self::ClientAlert,
        Self::Protocol,
    ];

    /// The value of a metric label, and the subject of an alarm.
    pub fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::NotYetValid => "not_yet_valid",
            Self::Revoked => "revoked",
            Self::Untrusted => "untrusted",
            Self::NoCertificate => "no_certificate",
            Self::Crl => "crl",
            Self::ClientAlert => "client_alert",
            Self::Protocol => "protocol",
        }
    }

    fn classify(error: &Error) -> Self {
        use CertificateError as Why;
        if rejected::is_verified_expiry(error) {
            return Self::Expired;
        }
        match rejected::split_name(error).1 {
            Error::InvalidCertificate(Why::NotValidYet | Why::NotValidYetContext { .. }) => Self::NotYetValid,
            Error::InvalidCertificate(Why::Revoked) => Self::Revoked,
            Error::InvalidCertRevocationList(_)
            | Error::InvalidCertificate(
                Why::UnknownRevocationStatus
                | Why::ExpiredRevocationList
                | Why::ExpiredRevocationListContext { .. },
            ) => Self::Crl,
            Error::InvalidCertificate(_) => Self::Untrusted,
            Error::NoCertificatesPresented => Self::NoCertificate,
            Error::AlertReceived(_) => Self::ClientAlert,
            _ => Self::Protocol,
        }
    }
}

#[derive(Debug, Default)]
struct FailureCount {
    total: u64,
    /// A ring of minutes, each with its number and its count.
    minutes: [(u64, u64); MINUTES],
}

/// Written by the handshake workers. A failure leaves only a count, because its peer is not authenticated.
#[derive(Debug, Default)]
pub struct HandshakeLog {
    pending: Mutex<Vec<PendingSighting>>,
    failures: Mutex<[FailureCount; HandshakeFailure::ALL.len()]>,
}

impl HandshakeLog {
    pub(super) fn record_sighting(&self, sighting: PendingSighting) {
        let mut pending = self.pending.lock();
        if pending.len() < PENDING_MAX {
            pending.push(sighting);
        }
    }

    /// `now_ms` is monotonic.
    pub(super) fn record_failure(&self, error: &Error, now_ms: u64) {
        let cause = HandshakeFailure::classify(error);
        let minute = now_ms / MINUTE_MS;
        let mut failures = self.failures.lock();
        let count = &mut failures[cause as usize];
        count.total += 1;
        let slot = &mut count.minutes[minute as usize % MINUTES];
        *slot = (minute, if slot.0 == minute { slot.1 + 1 } else { 1 });
    }

    /// The sightings since the last call, oldest first. `field` is the one that names a device.
    pub fn take_sightings(&self, field: CertificateName) -> Vec<Sighting> {
        let pending = std::mem::take(&mut *self.pending.lock());
        pending.into_iter().map(|sighting| sighting.complete(field)).collect()
    }

    /// The number of failures since the process started.
    pub fn total_failures(&self, cause: HandshakeFailure) -> u64 {
        self.failures.lock()[cause as usize].total
    }

    /// The number of failures in the last 5 to 6 minutes.
    pub fn recent_failures(&self, cause: HandshakeFailure, now_ms: u64) -> u64 {
        let minutes = self.failures.lock()[cause as usize].minutes;
        let recent = minutes.into_iter().filter(|(minute, _)| minute + MINUTES as u64 > now_ms / MINUTE_MS);
        recent.map(|(_, count)| count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshake_failures_are_recent_for_five_minutes() {
        let log = HandshakeLog::default();
        let cause = HandshakeFailure::NoCertificate;
        for minute in 0..10 {
            log.record_failure(&Error::NoCertificatesPresented, minute * MINUTE_MS);
        }
        let recent = [9, 14, 15].map(|minute| log.recent_failures(cause, minute * MINUTE_MS));
        assert_eq!(recent, [6, 1, 0]);
        assert_eq!(log.total_failures(cause), 10);
        assert_eq!(log.total_failures(HandshakeFailure::Expired), 0);
    }
}
