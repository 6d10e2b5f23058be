//! Decides which clients a node lets in.

use std::sync::Arc;

use mqtt::{ReasonCode, Tenant};
use parking_lot::Mutex;

use super::guesses::{FailureHistory, Guess, LoginFailures, LoginSource, LoginThrottle};
use super::{
    Authenticator, Banned, Basis, Chain, Exchange, Failure, Judge, Login, Mechanism, NONCE_BYTES, Nonce,
    Principal, Verdict,
};

const METHOD_REMOVED: Failure =
    Failure::new(ReasonCode::NotAuthorized, "the authentication method was removed");
const KEY_REMOVED: Failure =
    Failure::new(ReasonCode::NotAuthorized, "the token's key or the SCRAM user was changed or removed");

/// What happens to a publish, or to a 3.x subscription, that is not allowed, if the protocol has no way to
/// tell the client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Denied {
    /// It is acknowledged like any other [MQTT-3.3.5-2 of 3.1.1], and dropped.
    #[default]
    Ignore,
    /// The connection ends.
    Disconnect,
}

/// Which client ids a client may use. Whoever uses an id gets its session, and ends the earlier connection
/// with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientIds {
    #[default]
    Any,
    /// Only the name of the user that the client is authenticated as.
    User,
    /// The name of the user, alone or followed by a colon and any text. Users with a colon in their name get
    /// no id: it could be another user's.
    UserPrefix,
}

impl ClientIds {
    fn admit(self, client_id: &str, user: Option<&str>) -> bool {
        let rest = user.and_then(|user| client_id.strip_prefix(user));
        match self {
            Self::Any => true,
            Self::User => rest == Some(""),
            Self::UserPrefix => {
                let has_colon = user.is_none_or(|user| user.contains(':'));
                !has_colon && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
            }
        }
    }
}

/// A node's access policy, with its authenticators and mechanisms.
#[derive(Default)]
pub struct Access {
    mechanisms: Vec<Box<dyn Mechanism>>,
    chain: Chain,
    required: bool,
    denied: Denied,
    drops_denied_wills: bool,
    client_ids: ClientIds,
    guesses: Mutex<LoginFailures>,
    ban_s: u32,
    revalidation_interval_s: u32,
}

impl Access {
    /// Without any authenticator. `required`: only authenticated clients are let in.
    pub fn new(required: bool) -> Self {
        Self { required, ..Self::default() }
    }

    /// Adds a mechanism of enhanced authentication.
    #[must_use]
    pub fn with(mut self, mechanism: impl Mechanism) -> Self {
        self.mechanisms.push(Box::new(mechanism));
        self
    }

    /// Sets the authenticators that judge the credentials in CONNECT.
    #[must_use]
    pub fn with_authenticators(self, chain: Chain) -> Self {
        Self { chain, ..self }
    }

    /// The authenticators that judge the credentials in CONNECT.
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Sets what happens to denied publishes.
    #[must_use]
    pub fn with_denied(self, denied: Denied) -> Self {
        Self { denied, ..self }
    }

    /// Sets whether a client whose will is denied connects without it, instead of being refused.
    #[must_use]
    pub fn with_drop_denied_wills(self, drops_denied_wills: bool) -> Self {
        Self { drops_denied_wills, ..self }
    }

    /// Sets which client ids are allowed.
    #[must_use]
    pub fn with_client_ids(self, client_ids: ClientIds) -> Self {
        Self { client_ids, ..self }
    }

    /// Sets how failed log-ins are throttled.
    #[must_use]
    pub fn with_throttle(self, patience: LoginThrottle) -> Self {
        Self { guesses: Mutex::new(LoginFailures::new(patience)), ban_s: patience.ban_s, ..self }
    }

    /// Sets how often backends are asked about connected clients. 0: never.
    #[must_use]
    pub fn with_revalidation(self, revalidation_interval_s: u32) -> Self {
        Self { revalidation_interval_s, ..self }
    }

    /// How often [`Self::revalidate`] is due for each client. `None`: never.
    pub fn revalidation_interval_s(&self) -> Option<u32> {
        Some(self.revalidation_interval_s).filter(|seconds| *seconds > 0 && self.chain.has_remote())
    }

    /// The principal for a connection, with the login if [`Self::revalidate`] will need it.
    pub fn bind(&self, mut principal: Arc<Principal>, login: &Login) -> Arc<Principal> {
        let is_remote = self.chain.find(principal.method).is_some_and(Authenticator::is_remote);
        if is_remote && self.revalidation_interval_s > 0 {
            // Others' failures at its address must not count against a client that is connected.
            let login = Login { failure_history: FailureHistory::default(), ..login.clone() };
            Arc::make_mut(&mut principal).basis = Basis::Login(Arc::new(login));
        }
        principal
    }

    /// Why a connection's principal is no longer valid, as far as this node can tell by itself.
    pub fn withdrawal(&self, principal: &Principal) -> Option<Failure> {
        let key = if let Basis::Key(key) = principal.basis { Some(key) } else { None };
        let has_key = if let Some(authenticator) = self.chain.find(principal.method) {
            key.is_none_or(|key| authenticator.has_key(key))
        } else if let Some(mechanism) = self.mechanisms.iter().find(|it| it.name() == principal.method) {
            key.is_none_or(|key| mechanism.has_key(&principal.name, key))
        } else {
            return Some(METHOD_REMOVED);
        };
        (!has_key).then_some(KEY_REMOVED)
    }

    /// Asks the backend that has accepted a connection's principal again. `ended` gets the reason to close the
    /// connection, if there is one.
    pub fn revalidate(&self, principal: &Principal, ended: impl FnOnce(Option<Failure>) + Send + 'static) {
        let (Basis::Login(login), Some(backend)) = (&principal.basis, self.chain.find(principal.method))
        else {
            return ended(None);
        };
        let principal = principal.clone();
        let asked = login.clone();
        backend
            .judge(login, Box::new(move |verdict: Verdict| ended(principal.contradiction(&asked, &verdict))));
    }

    /// Takes over the failed log-ins that `before` has counted.
    pub fn take_over_failures(&self, before: &Self) {
        self.guesses.lock().take_over(&mut before.guesses.lock());
    }

    /// Begins an exchange of the Authentication Method that a client asked for. `tenant`: only its users count.
    ///
    /// # Errors
    /// The method is not offered [MQTT-4.12.0-1], or the system gives no random numbers.
    pub fn begin(&self, method: &str, tenant: Option<&Tenant>) -> Result<Box<dyn Exchange>, Failure> {
        let mut offered = self.mechanisms.iter().filter(|mechanism| mechanism.is_offered());
        let Some(mechanism) = offered.find(|mechanism| mechanism.name() == method) else {
            let reason = ReasonCode::BadAuthenticationMethod;
            return Err(Failure::new(reason, "unsupported authentication method"));
        };
        let mut nonce = [0; NONCE_BYTES];
        aws_lc_rs::rand::fill(&mut nonce).map_err(|_| {
            Failure::new(ReasonCode::UnspecifiedError, "the system random number generator failed")
        })?;
        Ok(mechanism.begin(Nonce(nonce), tenant))
    }

    /// Whether there is any authenticator.
    pub fn has_authenticators(&self) -> bool {
        !self.chain.is_empty()
    }

    /// Authenticates a client by the credentials in its CONNECT.
    pub fn judge(&self, login: Arc<Login>, judge: Judge) {
        self.chain.judge(login, judge);
    }

    /// Whether unauthenticated clients are let in.
    pub fn admits_anonymous(&self) -> bool {
        !self.required
    }

    pub fn denied(&self) -> Denied {
        self.denied
    }

    pub fn drops_denied_wills(&self) -> bool {
        self.drops_denied_wills
    }

    /// Whether a client may use this client id.
    pub fn admits_id(&self, client_id: &str, user: Option<&str>) -> bool {
        self.client_ids.admit(client_id, user)
    }

    /// What earlier failures mean for this login.
    pub fn failure_history(&self, login: &Login) -> FailureHistory {
        source_of(login).map_or_else(FailureHistory::default, |from| {
            self.guesses.lock().history(from, login.username.as_deref(), login.since_ms)
        })
    }

    /// Counts a failed log-in. Returns how much longer to delay its answer, milliseconds, and what to ban for
    /// how long, milliseconds.
    pub fn failed(&self, login: &Login, failure: &Failure, now_ms: u64) -> (u64, Option<(Banned, u64)>) {
        let Some(from) = source_of(login).filter(|_| failure.is_verdict()) else { return (0, None) };
        let guess = Guess {
            user: login.username.as_deref(),
            password: login.password.as_ref().map(|password| password.expose()),
        };
        let mut guesses = self.guesses.lock();
        let (delay_ms, bans) = match failure.reason {
            ReasonCode::ConnectionRateExceeded => guesses.failed_throttled(from, guess.user, now_ms),
            _ => guesses.failed(from, guess, now_ms),
        };
        let ban = || {
            (Banned::Network(crate::guesses::subscriber_network(from.address)), u64::from(self.ban_s) * 1_000)
        };
        // The delay counts from the arrival: the time that the check took would reveal something about the
        // user.
        (delay_ms.saturating_sub(now_ms.saturating_sub(login.since_ms)), bans.then(ban))
    }
}

fn source_of(login: &Login) -> Option<LoginSource<'_>> {
    Some(LoginSource { address: login.address?.ip(), tenant: login.fixed_tenant() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Outcome, Principal, Reply};

    struct Telling(Nonce);

    impl Exchange for Telling {
        fn step(self: Box<Self>, _: &[u8], reply: Reply) {
            reply(Outcome::success(self.0.0.to_vec(), Principal::new("x", "FAKE")));
        }
    }

    struct Fake;

    impl Mechanism for Fake {
        fn name(&self) -> &'static str {
            "FAKE"
        }

        fn begin(&self, nonce: Nonce, _: Option<&Tenant>) -> Box<dyn Exchange> {
            Box::new(Telling(nonce))
        }
    }

    #[test]
    fn methods_are_found_by_their_exact_name() {
        let access = Access::new(false).with(Fake);
        assert!(access.begin("FAKE", None).is_ok());
        for other in ["fake", "FAKE ", ""] {
            let failure = access.begin(other, None).err().expect("not offered");
            assert_eq!(failure.reason, ReasonCode::BadAuthenticationMethod);
        }
        assert!(Access::default().begin("FAKE", None).is_err());
    }

    #[test]
    fn every_exchange_has_a_nonce_of_its_own() {
        let access = Access::new(false).with(Fake);
        let (sender, nonces) = std::sync::mpsc::channel();
        for _ in 0..2 {
            let sender = sender.clone();
            let reply = move |outcome| {
                let Outcome::Success { data, .. } = outcome else { panic!("{outcome:?}") };
                sender.send(data).expect("listened to");
            };
            access.begin("FAKE", None).expect("offered").step(b"", Box::new(reply));
        }
        assert_ne!(nonces.recv(), nonces.recv());
    }

    #[test]
    fn a_log_in_that_a_busy_node_refused_does_not_count() {
        let access = Access::new(true).with_throttle(LoginThrottle {
            burst: 1,
            ban_after: 1,
            ..LoginThrottle::default()
        });
        let login = Login { address: "10.0.0.1:4711".parse().ok(), since_ms: 100, ..Login::default() };
        let is_throttled = || access.failure_history(&login).throttled;
        for busy in [ReasonCode::ServerBusy, ReasonCode::ServerUnavailable] {
            assert_eq!(access.failed(&login, &Failure::new(busy, "later"), 100), (0, None));
        }
        assert!(!is_throttled());
        let (delay_ms, ban) = access.failed(&login, &Failure::new(ReasonCode::NotAuthorized, "no"), 140);
        assert_eq!(delay_ms, 460, "the time that the check took is part of it");
        assert!(ban.is_some() && is_throttled());
    }

    #[test]
    fn an_automatic_ban_covers_all_addresses_that_were_counted_together() {
        for (address, banned) in [
            ("10.0.0.1:1", "10.0.0.1"),
            ("[::ffff:10.0.0.1]:1", "10.0.0.1"),
            ("[2001:db8::6]:1", "2001:db8::/64"),
        ] {
            let access =
                Access::new(true).with_throttle(LoginThrottle { ban_after: 1, ..LoginThrottle::default() });
            let login = Login { address: address.parse().ok(), ..Login::default() };
            let (_, ban) = access.failed(&login, &Failure::new(ReasonCode::NotAuthorized, "no"), 0);
            assert_eq!(ban.map(|(who, _)| who), Some(Banned::Network(banned.parse().expect("a network"))));
        }
    }

    #[test]
    fn client_ids() {
        for (ids, client, user, admitted) in [
            (ClientIds::Any, "bob", None, true),
            (ClientIds::User, "ann", Some("ann"), true),
            (ClientIds::User, "ann:1", Some("ann"), false),
            (ClientIds::User, "bob", Some("ann"), false),
            (ClientIds::User, "ann", None, false),
            (ClientIds::User, "", None, false),
            (ClientIds::UserPrefix, "ann", Some("ann"), true),
            (ClientIds::UserPrefix, "ann:1", Some("ann"), true),
            (ClientIds::UserPrefix, "anna", Some("ann"), false),
            (ClientIds::UserPrefix, "bob:ann", Some("ann"), false),
            (ClientIds::UserPrefix, "ann:1", Some("ann:1"), false),
            (ClientIds::UserPrefix, "ann", None, false),
        ] {
            let access = Access::default().with_client_ids(ids);
            assert_eq!(access.admits_id(client, user), admitted, "{ids:?} {client} {user:?}");
        }
    }
}
