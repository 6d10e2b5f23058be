//! Authenticates clients, by the credentials in CONNECT or by an exchange of AUTH packets.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use auth::{
    Access, Ask, CertificateAuthenticator, Failure, FailureHistory, Login, Outcome, Password, Principal,
    TOO_MANY, Verdict,
};
use mqtt::{Connect, ReasonCode, Tenant, tenant};
use session::{AuthStep, Conn, ConnectRequest, Event, LogIn, Metric, Reason, Rejection};
use state::{CONSUMER_PREFIX, Change};
use util::env;

use super::Acl;
use crate::events::{EventKind, Origin};
use crate::lease::{LeaseGate, NO_QUORUM};

const BANNED: Failure = Failure::new(ReasonCode::Banned, "banned");
const NO_LEASE: Failure = Failure::new(ReasonCode::ServerUnavailable, NO_QUORUM);
const NOT_PROVED: Failure = Failure::new(ReasonCode::NotAuthorized, "authentication required");
const UNKNOWN: Failure = Failure::new(ReasonCode::BadUserNameOrPassword, "invalid username or password");
const NAMELESS: Failure = Failure::new(
    ReasonCode::NotAuthorized,
    "the certificate has no usable name: reissue it, or see auth.certificate_name",
);
const UNTRUSTED: Failure =
    Failure::new(ReasonCode::NotAuthorized, "the listener no longer accepts the client's certificate");
const EXPIRED: Failure = Failure::new(ReasonCode::NotAuthorized, "the authorization has expired");
const NOT_ITS_ID: Failure =
    Failure::new(ReasonCode::ClientIdentifierNotValid, "client ID is not allowed for this user");
const UNKNOWN_TENANT: Failure = Failure::new(
    ReasonCode::NotAuthorized,
    "the client's tenant does not exist: add it with `rookery tenants add`",
);
const REMOVED_TENANT: Failure = Failure::new(
    ReasonCode::NotAuthorized,
    "the credential may be that of a removed tenant of this name: get a new certificate, or a new token with iat",
);
const AMBIGUOUS_HOST: Failure = Failure::new(
    ReasonCode::NotAuthorized,
    "ambiguous host name: the names of two tenants differ only in case; connect to a shared host name",
);
const RESERVED_ID: Failure =
    Failure::new(ReasonCode::ClientIdentifierNotValid, "a client ID that begins with $tenant/ is reserved");
const RESERVED_NAME: Failure =
    Failure::new(ReasonCode::NotAuthorized, "a username that begins with $tenant/ is reserved");
const CONNECT_DENIED: Failure = Failure::new(ReasonCode::NotAuthorized, "connection denied by the ACL");
const WILL_DENIED: Failure = Failure::new(ReasonCode::NotAuthorized, "will topic denied by the ACL");

/// Runs the configured authentication methods for connections.
pub(crate) struct Authentication {
    acl: Arc<Acl>,
    /// Credentials are checked only with a lease: a stale node would accept an old password, and refuse the new one.
    gate: Arc<LeaseGate>,
    access: ArcSwap<Access>,
}

impl Authentication {
    pub fn new(acl: &Arc<Acl>, gate: &Arc<LeaseGate>, access: Access) -> Arc<Self> {
        Arc::new(Self { acl: acl.clone(), gate: gate.clone(), access: ArcSwap::from_pointee(access) })
    }

    /// How clients are authenticated at present.
    pub fn access(&self) -> Arc<Access> {
        self.access.load_full()
    }

    /// Changes how clients are authenticated.
    pub fn set_access(&self, access: Access) {
        access.take_over_failures(&self.access.load());
        self.access.store(Arc::new(access));
    }

    /// See [`session::Service::withdrawal`].
    pub fn withdrawal(&self, conn: &Conn) -> Option<Failure> {
        if !conn.is_trusted() {
            return Some(UNTRUSTED);
        }
        self.access.load().withdrawal(conn.principal().filter(|_| !conn.is_observer())?)
    }

    pub fn log_in(self: &Arc<Self>, conn: &Arc<Conn>, connect: &Connect<'_>) -> LogIn {
        if conn.is_observer() {
            self.when_leased(conn, 0, |_, conn| {
                conn.handshake().authenticated(Outcome::success(Vec::new(), Principal::observer()))
            });
            return LogIn::Later;
        }
        let certificate = conn.certificate();
        let has_credentials =
            connect.username.is_some() || connect.password.is_some() || certificate.is_some();
        let is_anonymous = !has_credentials || !self.access.load().has_authenticators();
        let tenant = conn.listener_tenant();
        // Before any costly work, unless only authentication can tell which tenant the names belong to.
        let checks_bans =
            is_anonymous || tenant.is_some() || self.acl.node.state().settings().tenant_count() == 0;
        if checks_bans && self.is_claim_banned(conn, tenant, connect.client_id, connect.username) {
            return LogIn::Refused(self.fenced(BANNED));
        }
        if is_anonymous {
            return LogIn::Anonymous;
        }
        let mut login = Login {
            client_id: connect.client_id.into(),
            username: connect.username.map(Into::into),
            password: connect.password.map(Password::new),
            since_ms: env::boot_ms(),
            failure_history: FailureHistory::default(),
            address: conn.address(),
            certificate,
            tenant: tenant.cloned(),
            is_tenant_requested: conn.has_requested_tenant(),
        };
        login.failure_history = self.access.load().failure_history(&login);
        let bytes = size_of::<Login>()
            + connect.client_id.len()
            + connect.username.map_or(0, str::len)
            + connect.password.map_or(0, <[u8]>::len);
        self.when_leased(conn, bytes, move |this, conn| this.judge(conn, Arc::new(login), checks_bans));
        LogIn::Later
    }

    /// Runs a step of a login once this node has a lease, or refuses the client.
    fn when_leased(
        self: &Arc<Self>,
        conn: &Arc<Conn>,
        bytes: usize,
        step: impl FnOnce(&Arc<Self>, &Arc<Conn>) + Send + 'static,
    ) {
        let (this, conn) = (self.clone(), conn.clone());
        self.gate.when_leased(bytes, move |is_leased| {
            if is_leased {
                step(&this, &conn);
            } else {
                conn.handshake().authenticated(Outcome::Failure(NO_LEASE));
            }
        });
    }

    /// A refusal that follows from the state. Many clients do not retry after one, so a stale node gives none.
    fn fenced(&self, failure: Failure) -> Failure {
        if self.acl.node.may_acknowledge() { failure } else { NO_LEASE }
    }

    /// `has_checked_bans`: for the names in CONNECT.
    fn judge(self: &Arc<Self>, conn: &Arc<Conn>, login: Arc<Login>, has_checked_bans: bool) {
        let (this, access, conn) = (self.clone(), self.access(), conn.clone());
        let about = login.clone();
        let judge = move |verdict: Verdict| {
            // A refused client has no tenant, and must not be told of another's ban.
            let (is_admitted, tenant) = match &verdict {
                Verdict::Allow(principal) => (true, principal.tenant.as_ref()),
                Verdict::Pass => (!this.acl.policy().asks_clients(), None),
                Verdict::Deny(_) => (false, None),
            };
            if is_admitted
                && !has_checked_bans
                && this.is_claim_banned(&conn, tenant, &about.client_id, about.username.as_deref())
            {
                return conn.handshake().authenticated(Outcome::Failure(BANNED));
            }
            this.conclude(&access, &conn, &about, verdict);
        };
        self.access.load().judge(login, Box::new(judge));
    }

    /// Whether a ban matches the names in CONNECT, taken as those of `tenant`. Logs the refusal.
    fn is_claim_banned(
        &self,
        conn: &Conn,
        tenant: Option<&Tenant>,
        client_id: &str,
        user: Option<&str>,
    ) -> bool {
        let global = tenant.map(|tenant| {
            let user = user.map(|user| tenant.qualify(tenant.local_name(user).unwrap_or(user)));
            (tenant.qualify(client_id), user)
        });
        let (client_id, user) =
            global.as_ref().map_or((client_id, user), |(id, user)| (id.as_str(), user.as_deref()));
        let is_banned = self.acl.is_banned(conn, client_id, user);
        if is_banned {
            self.note_refused(conn, client_id, user, BANNED);
        }
        is_banned
    }

    pub fn step(self: &Arc<Self>, conn: &Arc<Conn>, step: AuthStep<'_>) {
        // A client can re-authenticate only within its tenant.
        let tenant = conn.tenant().or(conn.listener_tenant());
        let (exchange, data) = match step {
            AuthStep::Continue { exchange, data } => (exchange, data),
            AuthStep::Begin { method, data } => match self.access.load().begin(method, tenant) {
                Ok(exchange) => (exchange, data),
                Err(failure) => return conn.handshake().authenticated(Outcome::Failure(failure)),
            },
        };
        let (this, access, replied) = (self.clone(), self.access(), conn.clone());
        // Read it now: a client that has gone has no address.
        let about = Login {
            client_id: conn.client().into(),
            username: exchange.user().map(Into::into),
            address: conn.address(),
            since_ms: env::boot_ms(),
            tenant: tenant.cloned(),
            is_tenant_requested: conn.has_requested_tenant(),
            ..Login::default()
        };
        let is_reauthentication = conn.is_accepted();
        let throttled = access.failure_history(&about).throttled && !is_reauthentication;
        let reply = move |outcome| match outcome {
            Outcome::Failure(failure) => this.fail(&access, &replied, &about, failure),
            outcome => replied.handshake().authenticated(outcome),
        };
        if throttled {
            return reply(Outcome::Failure(TOO_MANY));
        }
        if is_reauthentication {
            // A node without a lease keeps its connections, and a change of the user closes this one.
            return exchange.step(data, Box::new(reply));
        }
        let data = data.to_vec();
        self.when_leased(conn, data.len(), move |_, _| exchange.step(&data, Box::new(reply)));
    }

    /// Answers a connection with the result of its client's authentication.
    fn conclude(self: &Arc<Self>, access: &Access, conn: &Arc<Conn>, login: &Login, verdict: Verdict) {
        let success = |principal: Option<Arc<Principal>>, valid_for_ms| {
            conn.handshake().authenticated(Outcome::Success { data: Vec::new(), principal, valid_for_ms });
        };
        let failure = match verdict {
            Verdict::Allow(principal) => match remaining_ms(&principal) {
                Some(0) => EXPIRED,
                valid_for_ms => return success(Some(access.bind(principal, login)), valid_for_ms),
            },
            Verdict::Pass => match self.anonymous_refusal(access, login) {
                Some(failure) => failure,
                None => return success(None, None),
            },
            Verdict::Deny(failure) => failure,
        };
        self.fail(access, conn, login, failure);
    }

    /// Why a client that no authenticator recognizes is not anonymous. One that presents credentials never is.
    fn anonymous_refusal(&self, access: &Access, login: &Login) -> Option<Failure> {
        let asks = self.acl.policy().asks_clients();
        let has_password = login.password.as_ref().is_some_and(|password| !password.expose().is_empty());
        let needs_name = access.chain().find(CertificateAuthenticator::NAME).is_some()
            || asks && login.common_name().is_none();
        if asks && (login.username.is_some() || has_password) {
            Some(UNKNOWN)
        } else if login.certificate.is_some() && needs_name {
            Some(NAMELESS)
        } else {
            (!access.admits_anonymous()).then_some(NOT_PROVED)
        }
    }

    /// Answers a connection whose client failed to authenticate. The more often that happened from the same
    /// source, the later.
    fn fail(self: &Arc<Self>, access: &Access, conn: &Arc<Conn>, login: &Login, failure: Failure) {
        // Under its tenant's names, where the tenant's operators look for it. A re-authenticating client's are global.
        let global = |name: &str| match &login.tenant {
            Some(tenant) => tenant.qualify(tenant.local_name(name).unwrap_or(name)),
            None => name.to_owned(),
        };
        self.note_refused(
            conn,
            &global(&login.client_id),
            login.username.as_deref().map(global).as_deref(),
            failure,
        );
        let (delay_ms, ban) = access.failed(login, &failure, env::boot_ms());
        let (node, conn) = (self.acl.node.clone(), conn.clone());
        env::spawn_on(&self.acl.node.runtime, async move {
            if let Some((banned, for_ms)) = ban {
                let reason = "too many failed log-ins".into();
                let change = Change::Ban { banned, reason, for_ms: Some(for_ms) };
                if let Err(error) = node.change_settings(change).await {
                    tracing::warn!(%error, "cannot ban an address after too many failed logins");
                }
            }
            // A client that guesses passwords waits for each answer.
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            conn.handshake().authenticated(Outcome::Failure(failure));
        });
    }

    fn note_refused(&self, conn: &Conn, client: &str, user: Option<&str>, why: Failure) {
        conn.mark_refusal_reported();
        let (observers, address) = (&self.acl.observers, &|| conn.peer());
        let is_admitted = conn.principal().is_some();
        // Viewers read the events, and an unknown username may be a token or a misplaced password.
        let known = user.filter(|user| {
            is_admitted || !self.acl.node.state().settings().login_candidates(user).is_empty()
        });
        let rejection = Rejection { action: "login", client, topic: None, reason: &why.what };
        let is_news = observers.events.reject(
            EventKind::Refusal,
            Origin { user: known, is_admitted, address },
            rejection,
        );
        observers.refusals.write(is_news, address, user, rejection);
    }

    /// The request with which a client that has authenticated may connect. `None`: it has been refused.
    pub fn admit<'r, 'a>(
        &self,
        conn: &Arc<Conn>,
        request: &'r ConnectRequest<'a>,
    ) -> Option<Cow<'r, ConnectRequest<'a>>> {
        let request =
            match self.refusal(conn, request).map_or_else(|| self.authorize_will(conn, request), Err) {
                Ok(request) => request,
                Err(failure) => {
                    let failure = self.fenced(failure);
                    let user = conn.principal().map(|principal| &*principal.name);
                    self.note_refused(conn, request.client_id, user, failure);
                    if failure.is_verdict() {
                        conn.context().counters.increment(Metric::AuthenticationFailures);
                    }
                    conn.handshake().refuse(Reason::new(failure.reason, failure.what));
                    return None;
                }
            };
        conn.trace(|| {
            let who = match conn.principal() {
                Some(principal) => format!("as {:?} via {}", principal.name, principal.method),
                None => "anonymous".to_owned(),
            };
            Event { client: Some(request.client_id), ..Event::here("authenticated").saying(who) }
        });
        Some(request)
    }

    /// Whether an admitted client would also have been admitted with this client ID.
    pub fn admits_as(&self, conn: &Conn, request: &ConnectRequest<'_>, client_id: &str) -> bool {
        self.refusal(conn, &ConnectRequest { client_id, ..request.clone() }).is_none()
    }

    /// A will that the ACL denies refuses the client, or is dropped before it reaches the session.
    fn authorize_will<'r, 'a>(
        &self,
        conn: &Conn,
        request: &'r ConnectRequest<'a>,
    ) -> Result<Cow<'r, ConnectRequest<'a>>, Failure> {
        let denied = request.will.as_ref().filter(|will| {
            let ask = Ask::Publish { topic: will.topic, qos: will.qos, retain: will.retain };
            !self.acl.permits_as(conn, request.client_id, ask)
        });
        let Some(will) = denied else { return Ok(Cow::Borrowed(request)) };
        if !self.access.load().drops_denied_wills() {
            return Err(WILL_DENIED);
        }
        conn.context().counters.increment(Metric::WillsDenied);
        self.acl.observers.audit(
            EventKind::Denial,
            conn,
            Rejection {
                action: "will",
                client: request.client_id,
                topic: Some(will.topic),
                reason: &"will topic denied by the ACL: the client connects without a will",
            },
        );
        Ok(Cow::Owned(ConnectRequest { will: None, ..request.clone() }))
    }

    /// Why a client is refused although it has authenticated.
    fn refusal(&self, conn: &Conn, request: &ConnectRequest<'_>) -> Option<Failure> {
        let user = conn.principal().map(|principal| &*principal.name);
        if self.acl.is_banned(conn, request.client_id, user) {
            return Some(BANNED);
        }
        if user.is_none() && !self.access.load().admits_anonymous() {
            return Some(NOT_PROVED);
        }
        // Anybody can send any server name.
        if user.is_none() && conn.has_requested_tenant() && self.acl.policy().asks_clients() {
            return Some(NOT_PROVED);
        }
        if let Some(failure) =
            self.withdrawal(conn).or_else(|| self.tenant_refusal(conn, request.client_id, user))
        {
            return Some(failure);
        }
        // A watch leaves nothing behind, and neither resumes nor ends a consumer's session.
        if conn.is_watch()
            && (request.expiry_s != 0 || self.acl.node.state().sessions().has_session(request.client_id))
        {
            return Some(NOT_ITS_ID);
        }
        if conn.is_observer() {
            return (!request.client_id.starts_with("page-")).then_some(NOT_ITS_ID);
        }
        let names = conn.namespace();
        if !self
            .access
            .load()
            .admits_id(names.local_name(request.client_id), user.map(|user| names.local_name(user)))
            || request.client_id.starts_with(CONSUMER_PREFIX)
        {
            return Some(NOT_ITS_ID);
        }
        (!self.acl.permits_connect(conn, request.client_id)).then_some(CONNECT_DENIED)
    }

    /// A tenant must be declared, and a client outside any tenant must not pass for a tenant's.
    fn tenant_refusal(&self, conn: &Conn, client_id: &str, user: Option<&str>) -> Option<Failure> {
        let is_reserved = |name: &str| {
            name.starts_with(tenant::PREFIX) && self.acl.node.state().settings().tenant_count() > 0
        };
        // Host names are case-insensitive, but the names of tenants are not.
        let has_twin = |name: &str| self.acl.node.state().settings().has_capitalized_tenant(name);
        match conn.tenant() {
            Some(tenant) if conn.has_requested_tenant() && has_twin(tenant.name()) => Some(AMBIGUOUS_HOST),
            Some(_) if self.acl.lacks_tenant(conn) => Some(UNKNOWN_TENANT),
            Some(_) => self.acl.predates_tenant(conn).then_some(REMOVED_TENANT),
            None if is_reserved(client_id) => Some(RESERVED_ID),
            None => user.is_some_and(is_reserved).then_some(RESERVED_NAME),
        }
    }
}

/// How long a client's authorization lasts, milliseconds; `None`: as long as it is connected.
fn remaining_ms(principal: &Principal) -> Option<u64> {
    principal.expires_at_ms.map(|at_ms| at_ms.saturating_sub(env::wall_ms()))
}
