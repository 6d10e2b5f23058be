//! The site's end of a [link](site_link): the handshake, and the syncs that attach a connection and keep it alive.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ::mqtt::ReasonCode;
use site_link::{Accept, Frame as _, Offer, Progress, Release, RemoteClock, Request, Role, stable_hash};
use util::env::{self, Instant};

use super::broker::Broker;
use super::uplink::Uplink;
use crate::{Context, Sealer};

/// Just below the idle timeout of common load balancers, and above the interval of backlog reports, which replace heartbeats.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(56);
/// How long a connection that has displaced another instance waits for that one to defend its session.
const PROBATION: Duration = Duration::from_secs(5);
const CLOCK_ERROR_MAX_MS: u64 = 1_000;
/// The syncs after which a new connection settles for a larger error.
const CLOCK_SAMPLES_MAX: u32 = 3;

/// A changed flow opens a new session while the old one is closing, and must not be taken for a clone.
static PROCESS_NONCE: LazyLock<u64> = LazyLock::new(env::random_u64);

/// The number for a batch that retries held rows. It must grow for as long as the center sees the same instance.
pub fn next_attempt() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    NEXT.fetch_add(1, Relaxed)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Probation { until: Instant },
    SyncDue,
    Syncing { since: Instant, since_ms: u64 },
    Open { since: Instant },
}

/// A connection whose offer the center has accepted.
struct Accepted {
    phase: Phase,
    /// `None` once it is sent.
    certificate: Option<Vec<u8>>,
    /// The further syncs that may improve the clock before messages pass; `None` once they do.
    samples_left: Option<u32>,
}

pub struct SiteEnd {
    offer: Offer,
    /// Set until the center has recorded the session. A site that is replaced in turn must not take it back.
    replaces: bool,
    sealer: Arc<Sealer>,
    /// Goes with the next sync, which precedes the next message.
    release: Release,
    accepted: Option<Accepted>,
}

impl SiteEnd {
    /// `filters`: those of an inbound flow. `None`: the flow offers no link.
    pub fn new(broker: &Broker, context: &Context, filters: &[Box<str>]) -> Option<Self> {
        // A drill must not pass for the real site.
        if !broker.offers_link || context.is_drill {
            return None;
        }
        let role = if !filters.is_empty() || broker.has_fixed_client_id() {
            Role::Down
        } else if context.flow.ends_with("-urgent") {
            Role::Urgent
        } else {
            Role::Up
        };
        let offer = Offer {
            site: context.site.as_deref()?.to_owned(),
            role,
            cluster: context.cluster.to_string(),
            instance: *PROCESS_NONCE ^ stable_hash([context.node.as_bytes()]),
            filters: Offer::digests(filters),
            is_diverted: false,
            may_adopt: !filters.is_empty() && !broker.has_fixed_client_id() && context.tenant_generation == 0,
            yields: false,
            progress: Progress { history: env::random_u64(), ..Progress::default() },
        };
        Some(Self {
            offer,
            replaces: false,
            sealer: context.sealer.clone()?,
            release: Release::NOTHING,
            accepted: None,
        })
    }

    /// See [`Offer::is_diverted`].
    pub fn is_diverted(&self) -> bool {
        self.offer.is_diverted
    }

    pub fn stay_diverted(&mut self) {
        self.offer.is_diverted = true;
    }

    pub fn declare_replacement(&mut self) {
        self.replaces = true;
    }

    pub fn write_offer(&self, properties: &mut Vec<u8>) {
        self.offer.write_handshake(properties);
        if self.replaces {
            site_link::declare_replacement(properties);
        }
    }

    /// `dialed_ms`: when the connection attempt began.
    pub fn connected(&mut self, accept: &Accept, dialed_ms: u64) -> Uplink {
        self.offer.progress = self.offer.progress.reconnected(accept.clock_ms);
        self.offer.is_diverted |= accept.is_diverted;
        self.accepted = Some(Accepted {
            phase: if accept.is_contested {
                Phase::Probation { until: env::now() + PROBATION }
            } else {
                Phase::SyncDue
            },
            certificate: Some(self.sealer.certify(&accept.delegate)),
            samples_left: Some(CLOCK_SAMPLES_MAX - 1),
        });
        Uplink::new(RemoteClock::sample(dialed_ms, accept.clock_ms, env::boot_ms()))
    }

    pub fn disconnected(&mut self, reason: Option<ReasonCode>, uplink: &Uplink) {
        self.offer.progress.messages = uplink.sequenced;
        self.offer.yields |= self.is_on_probation() && reason == Some(ReasonCode::SessionTakenOver);
        self.accepted = None;
    }

    pub fn release(&mut self, release: Release) {
        match (&mut self.release, release) {
            (Release::Scopes(pending), Release::Scopes(scopes)) => pending.extend(scopes),
            (pending, _) => *pending = Release::All,
        }
    }

    fn phase(&self) -> Option<Phase> {
        self.accepted.as_ref().map(|accepted| accepted.phase)
    }

    pub fn is_on_probation(&self) -> bool {
        matches!(self.phase(), Some(Phase::Probation { .. }))
    }

    /// Whether the link has yet to attach, or to learn the center's clock.
    pub fn is_starting(&self) -> bool {
        self.accepted.as_ref().is_some_and(|accepted| accepted.samples_left.is_some())
    }

    pub fn may_publish(&self) -> bool {
        matches!(self.phase(), None | Some(Phase::Open { .. }))
    }

    pub fn requested_at(&self) -> Option<Instant> {
        if let Some(Phase::Syncing { since, .. }) = self.phase() { Some(since) } else { None }
    }

    /// Decides whether a sync is due.
    pub fn poll(&mut self, now: Instant, uplink: &Uplink) {
        let Some(Accepted { phase, .. }) = &mut self.accepted else { return };
        let is_due = match *phase {
            Phase::Probation { until } => now >= until,
            Phase::SyncDue | Phase::Syncing { .. } => false,
            Phase::Open { since } => {
                // An inbound flow also needs the answer, for its subscriptions.
                let needs_heartbeat = self.offer.role == Role::Down
                    || now > uplink.accepted_at + HEARTBEAT_INTERVAL
                    || uplink.clock.error_ms(env::boot_ms()) > CLOCK_ERROR_MAX_MS;
                (needs_heartbeat && now > since + HEARTBEAT_INTERVAL)
                    || uplink.is_suspended
                    || self.release != Release::NOTHING
            }
        };
        if is_due {
            *phase = Phase::SyncDue;
        }
    }

    /// Appends a sync if one is due. No message may be in flight.
    pub fn write(&mut self, now: Instant, out: &mut Vec<u8>) {
        let Some(Accepted { phase: phase @ Phase::SyncDue, certificate, .. }) = &mut self.accepted else {
            return;
        };
        if let Some(certificate) = certificate.take() {
            Request::Certificate(certificate).write_packet(out);
        }
        Request::Sync(std::mem::replace(&mut self.release, Release::NOTHING)).write_packet(out);
        *phase = Phase::Syncing { since: now, since_ms: env::boot_ms() };
    }

    /// Handles the answer to a sync.
    pub fn synced(&mut self, clock_ms: u64, uplink: &mut Uplink) {
        let Some(Accepted { phase, samples_left, .. }) = &mut self.accepted else { return };
        let Phase::Syncing { since_ms, .. } = *phase else { return };
        self.replaces = false;
        uplink.is_suspended = false;
        uplink.clock.refine(RemoteClock::sample(since_ms, clock_ms, env::boot_ms()));
        let is_precise = uplink.clock.error_ms(env::boot_ms()) <= CLOCK_ERROR_MAX_MS;
        *samples_left = if is_precise { None } else { samples_left.and_then(|left| left.checked_sub(1)) };
        *phase = if samples_left.is_some() { Phase::SyncDue } else { Phase::Open { since: env::now() } };
    }
}
