//! The authentication of a client, by the contents of its CONNECT or by enhanced authentication [MQTT-4.12].

use std::fmt;
use std::sync::Arc;

use auth::{Exchange, Failure, Outcome, Principal};
use mqtt::{Auth, DecodeError, Packet, ReasonCode};
use state::Incarnation;
use zeroize::Zeroizing;

use super::{Inbound, Phase};
use crate::handshake::Proof;
use crate::{AuthStep, AuthenticationWait, Conn, Limits, Metric, Reason, namespace};

/// [MQTT-3.1.2-30]
pub(super) const TOO_EARLY: DecodeError =
    DecodeError::protocol("only AUTH or DISCONNECT is allowed during authentication, before CONNACK");
pub(super) const STALLED: Failure = Failure::new(ReasonCode::NotAuthorized, "re-authentication timed out");

const EXPIRED: &str = "the authorization has expired";

/// The CONNECT of a client that is being authenticated, and the state of that. Kept as long as the connection
/// if CONNECT named an Authentication Method.
pub(super) struct Authentication {
    /// `None`: the contents of CONNECT decide.
    method: Option<Box<str>>,
    /// The CONNECT packet, which is processed after the authentication.
    connect: Zeroizing<Box<[u8]>>,
    stage: Stage,
    /// The newest claim that the node knew of when CONNECT arrived.
    seen: Incarnation,
    /// When CONNECT arrived, or the last re-authentication began.
    since_ms: u64,
    /// Why it failed, until that is reported.
    failure: Option<Failure>,
}

impl fmt::Debug for Authentication {
    /// Without the packet, which may hold a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { method, stage, .. } = self;
        f.debug_struct("Authentication").field("method", method).field("stage", stage).finish_non_exhaustive()
    }
}

/// Who has to take the next step.
#[derive(Default)]
enum Stage {
    /// The broker.
    #[default]
    Ours,
    /// The client.
    Theirs(Box<dyn Exchange>),
    Over,
}

impl fmt::Debug for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ours => "Ours",
            Self::Theirs(_) => "Theirs",
            Self::Over => "Over",
        })
    }
}

impl Inbound {
    pub(super) fn authentication(&self) -> Option<&Authentication> {
        self.rare.as_ref().and_then(|rare| rare.authentication.as_ref())
    }

    fn authentication_mut(&mut self) -> Option<&mut Authentication> {
        self.rare.as_mut().and_then(|rare| rare.authentication.as_mut())
    }

    /// Starts the authentication that CONNECT asked for. `packet` is the whole CONNECT.
    pub(super) fn begin_authentication(
        &mut self,
        conn: &Arc<Conn>,
        method: &str,
        data: &[u8],
        packet: &[u8],
        now_ms: u64,
    ) {
        self.keep_connect(conn, Some(method), packet, now_ms);
        conn.context().service.authenticate(conn, AuthStep::Begin { method, data });
        self.sync_phase(conn, now_ms);
    }

    /// Waits for the broker to authenticate the client. `packet` is the whole CONNECT.
    pub(super) fn await_log_in(&mut self, conn: &Arc<Conn>, packet: &[u8], now_ms: u64) {
        self.keep_connect(conn, None, packet, now_ms);
        self.sync_phase(conn, now_ms);
    }

    fn keep_connect(&mut self, conn: &Conn, method: Option<&str>, packet: &[u8], now_ms: u64) {
        self.rare.get_or_insert_default().authentication = Some(Authentication {
            method: method.map(Into::into),
            connect: Zeroizing::new(packet.into()),
            stage: Stage::Ours,
            seen: conn.context().service.last_incarnation(),
            since_ms: now_ms,
            failure: None,
        });
        self.phase = Phase::Verifying;
    }

    /// Whether the client has sent a packet too early. During enhanced authentication it must wait for
    /// CONNACK; other clients need not.
    pub(super) fn has_early_packet(&self) -> bool {
        matches!(self.phase, Phase::Verifying | Phase::Waiting)
            && self.authentication().is_some_and(|authentication| authentication.method.is_some())
            && self.partial.as_ref().is_some_and(|partial| !mqtt::may_precede_connack(partial.bytes[0]))
    }

    /// Handles AUTH.
    pub(super) fn auth(&mut self, conn: &Arc<Conn>, auth: &Auth<'_>, now_ms: u64) -> Result<(), DecodeError> {
        let is_open = self.phase == Phase::Open;
        let authentication = self.rare.as_mut().and_then(|rare| rare.authentication.as_mut());
        let asked_for =
            authentication.and_then(|authentication| Some((authentication.method.clone()?, authentication)));
        let Some((method, authentication)) = asked_for else {
            // [MQTT-4.12.0-7]
            return Err(DecodeError::protocol("AUTH without an authentication method in CONNECT"));
        };
        if auth.method != Some(&*method) {
            // [MQTT-4.12.0-5], [MQTT-4.12.1-1]
            let reason = ReasonCode::BadAuthenticationMethod;
            return Err(DecodeError::new(reason, "authentication method in AUTH differs from CONNECT"));
        }
        let data = auth.data.unwrap_or_default();
        let mut begins = false;
        let step = match (auth.reason, std::mem::take(&mut authentication.stage)) {
            // [MQTT-4.12.0-3]
            (ReasonCode::ContinueAuthentication, Stage::Theirs(exchange)) => {
                AuthStep::Continue { exchange, data }
            }
            (ReasonCode::ReAuthenticate, Stage::Over) if is_open => {
                authentication.since_ms = now_ms;
                begins = true;
                AuthStep::Begin { method: &method, data }
            }
            (ReasonCode::ReAuthenticate, _) => {
                return Err(DecodeError::protocol("authentication is already in progress"));
            }
            _ => return Err(DecodeError::protocol("unexpected AUTH")),
        };
        conn.context().service.authenticate(conn, step);
        self.unchecked |= begins;
        if !is_open {
            self.phase = Phase::Verifying;
        }
        self.sync_phase(conn, now_ms);
        Ok(())
    }

    /// Continues with the broker's answer, if there is one.
    pub(super) fn follow_authentication(&mut self, conn: &Arc<Conn>, now_ms: u64) {
        if !matches!(self.phase, Phase::Verifying | Phase::Open) {
            return;
        }
        let is_open = self.phase == Phase::Open;
        let Some(authentication) = self.authentication_mut() else { return };
        if !matches!(authentication.stage, Stage::Ours) {
            return;
        }
        let Some(outcome) = conn.handshake().take_outcome() else { return };
        let identify = |principal: Option<Arc<Principal>>| -> Result<_, Failure> {
            let Some(mut principal) = principal.map(Arc::unwrap_or_clone) else { return Ok(None) };
            if principal.tenant.is_none() && conn.has_requested_tenant() {
                return Err(auth::NO_TENANT);
            }
            namespace::assign(&mut principal, conn.listener_tenant())?;
            Ok(Some(principal))
        };
        match *outcome {
            Outcome::Continue { data, exchange } => {
                authentication.stage = Stage::Theirs(exchange);
                if !is_open {
                    self.phase = Phase::Challenged;
                }
                // [MQTT-4.12.0-2]
                self.send_auth(conn, ReasonCode::ContinueAuthentication, &data);
            }
            Outcome::Success { data, principal, valid_for_ms } if is_open => {
                authentication.stage = Stage::Over;
                let name =
                    |principal: Option<&Principal>| principal.map(|p| (p.name.clone(), p.tenant.clone()));
                if identify(principal)
                    .is_ok_and(|principal| name(conn.principal()) == name(principal.as_ref()))
                {
                    self.expire_after(valid_for_ms, now_ms);
                    self.send_auth(conn, ReasonCode::Success, &data);
                } else {
                    let what = "cannot re-authenticate as another user";
                    self.turn_away(conn, Failure::new(ReasonCode::NotAuthorized, what));
                }
            }
            Outcome::Success { data, principal, valid_for_ms } => {
                authentication.stage = Stage::Over;
                let principal = match identify(principal) {
                    Ok(principal) => principal,
                    Err(failure) => return self.turn_away(conn, failure),
                };
                let packet = std::mem::take(&mut authentication.connect);
                let elapsed_ms = now_ms.saturating_sub(authentication.since_ms);
                let waited = AuthenticationWait { seen: authentication.seen, elapsed_ms };
                let data = (!data.is_empty()).then(|| data.into());
                let proof = authentication.method.clone().map(|method| Proof { method, data });
                if proof.is_none() {
                    // Only CONNECT has been processed, so it holds nothing else.
                    self.rare = None;
                }
                conn.handshake().set_identity(principal, proof);
                self.expire_after(valid_for_ms, now_ms);
                // It was decoded before, so this succeeds.
                if let Ok(Packet::Connect(connect)) = mqtt::decode(&packet, None) {
                    self.claim(conn, &connect, Some(waited), now_ms);
                }
            }
            Outcome::Failure(failure) => self.turn_away(conn, failure),
        }
    }

    fn send_auth(&mut self, conn: &Arc<Conn>, reason: ReasonCode, data: &[u8]) {
        let Some(Authentication { method: Some(method), .. }) = self.authentication() else { return };
        let data = (!data.is_empty()).then_some(data);
        if !conn.handshake().send_auth(&Auth { reason, method: Some(method), data, ..Auth::default() }) {
            let what = "AUTH exceeds the client's maximum packet size";
            self.turn_away(conn, Failure::new(ReasonCode::ImplementationSpecificError, what));
        }
    }

    fn expire_after(&mut self, valid_for_ms: Option<u64>, now_ms: u64) {
        if let Some(valid_for_ms) = valid_for_ms {
            self.rare.get_or_insert_default().expires_ms = Some(now_ms.saturating_add(valid_for_ms));
            self.unchecked = true;
        }
    }

    /// Closes the connection because the client's authorization has expired.
    pub(super) fn expire(&mut self, conn: &Arc<Conn>) {
        conn.context().counters.increment(Metric::AuthorizationsExpired);
        self.close(conn, Reason::new(ReasonCode::MaximumConnectTime, EXPIRED));
    }

    /// [MQTT-3.1.4-2], [MQTT-4.12.1-2]
    pub(super) fn turn_away(&mut self, conn: &Arc<Conn>, failure: Failure) {
        if failure.is_verdict() {
            conn.context().counters.increment(Metric::AuthenticationFailures);
        }
        self.close(conn, Reason::new(failure.reason, failure.what));
        if let Some(authentication) = self.authentication_mut() {
            authentication.failure = Some(failure);
        }
    }

    /// Why the authentication failed, if it did.
    pub(super) fn authentication_fault(&self) -> Option<DecodeError> {
        let failure = self.authentication()?.failure?;
        Some(DecodeError::new(failure.reason, failure.what))
    }

    /// When the time for a running re-authentication is over. It is that for a CONNECT.
    pub(super) fn reauthentication_deadline_ms(&self, limits: &Limits) -> Option<u64> {
        let authentication = self.authentication().filter(|_| self.phase == Phase::Open)?;
        let runs = !matches!(authentication.stage, Stage::Over);
        runs.then(|| authentication.since_ms + u64::from(limits.connect_timeout_ms))
    }
}
