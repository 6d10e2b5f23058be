//! Authenticates clients by a JSON Web Token [RFC 7519] in CONNECT.

mod claims;
mod keyring;
mod keys;
pub mod oidc;
#[cfg(test)]
mod tests;
mod token;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use auth::{
    Authenticator, BadSetting, Basis, Count, CredentialRevision, Failure, Judge, Login, Principal, Verdict,
    read_file, read_secret,
};
use tokio::runtime::Handle;

pub use claims::Requirement;
pub use jsonwebtoken::Algorithm;
pub use keys::algorithm_of;

use jsonwebtoken::AlgorithmFamily;
use mqtt::ReasonCode;
use util::env;

use super::concurrency_limit::ConcurrencyLimit;
use super::http::{Client, Url};
use crate::JwtConfig;
use claims::Expected;
use keyring::{JWKS_MAX_BYTES, Keyring, Newer, Refresh, RefreshTimes, Source};
use keys::{ASYMMETRIC, Choice, Key, KeySet};
use token::Token;

const LOG_TARGET: &str = "rookery_auth::jwt";
const NAME: &str = "jwt";
/// Largest file with a secret or a public key, bytes.
const KEY_FILE_MAX_BYTES: usize = 64 << 10;
/// Most log-ins that wait for their signature to be checked.
const WAITING_MAX: usize = 16_384;
/// How long one of them waits.
const PATIENCE: Duration = Duration::from_secs(10);

const SIGNATURE: Failure = Failure::new(ReasonCode::BadUserNameOrPassword, "invalid token signature");
const UNKNOWN_KEY: Failure =
    Failure::new(ReasonCode::BadUserNameOrPassword, "token is signed with an unknown key");
const UNNAMED_KEY: Failure = Failure::new(ReasonCode::BadUserNameOrPassword, "token has no key ID (kid)");
const NO_KEYS: Failure =
    Failure::new(ReasonCode::ServerUnavailable, "token verification keys are unavailable");
const BUSY: Failure = Failure::new(ReasonCode::ServerBusy, "too many pending authentications");

/// The field of CONNECT that the token is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenField {
    Password,
    Username,
}

/// Checks tokens as `auth.jwt` says.
pub struct Jwt {
    /// The URL of the JWKS, if keys come from one.
    jwks_url: Option<Url>,
    shared: Arc<Shared>,
    runtime: Handle,
}

struct Shared {
    rules: TokenRules,
    keys: Keyring,
    /// Limits signature checks. With a public key, one takes up to a quarter of a millisecond: too long for
    /// an event loop.
    signatures: ConcurrencyLimit,
}

/// Which tokens are accepted.
struct TokenRules {
    field: TokenField,
    algorithms: Vec<Algorithm>,
    token_max_bytes: usize,
    expected: Expected,
}

/// The source of keys that `auth.jwt` names.
enum Keys {
    Fixed(Key),
    Fetched(Source, KeySet),
}

impl Jwt {
    /// Reads the files that `auth.jwt` names, and starts to refresh a JWKS. Until the first refresh has
    /// ended, the keys that `before` has from the same URL are used. `kept`: the names of claims that
    /// principals keep. Blocks.
    ///
    /// # Errors
    /// A file cannot be used, or settings contradict each other.
    pub fn open(
        config: &JwtConfig,
        kept: &[Box<str>],
        runtime: &Handle,
        before: Option<&Self>,
    ) -> Result<Self, BadSetting> {
        let (keys, mut rules) = prepare(config)?;
        rules.expected.kept = kept.to_vec();
        if config.jwks_url.as_ref().is_some_and(Url::is_exposed) {
            tracing::warn!(
                target: LOG_TARGET,
                "auth.jwt.jwks_url is not encrypted: an attacker on the network could replace the keys"
            );
        }
        let keys = match keys {
            Keys::Fixed(key) => Keyring::fixed(KeySet::of(key)),
            Keys::Fetched(source, known) => {
                let is_same =
                    |before: &&Self| config.jwks_url.is_some() && before.jwks_url == config.jwks_url;
                let before = before.filter(is_same).map(|before| before.shared.keys.known());
                let known = before.unwrap_or_else(|| Arc::new(known));
                Keyring::fetched(source, known, pace(config), runtime)
            }
        };
        // The other half of the cores is for connected clients.
        let at_a_time = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        let signatures = ConcurrencyLimit::new(at_a_time, WAITING_MAX);
        let shared = Arc::new(Shared { rules, keys, signatures });
        Ok(Self { jwks_url: config.jwks_url.clone(), shared, runtime: runtime.clone() })
    }

    /// Checks the configuration as [`Jwt::open`] does. Blocks.
    ///
    /// # Errors
    /// As of [`Jwt::open`].
    pub fn check(config: &JwtConfig) -> Result<(), BadSetting> {
        prepare(config).map(|_| ())
    }

    /// How often keys were refreshed, and how often that failed.
    pub fn refreshes(&self) -> (u64, u64) {
        self.shared.keys.counts()
    }

    fn judge_later(&self, login: &Arc<Login>, judge: Judge, refresh: Option<Refresh>) {
        let (shared, login) = (self.shared.clone(), login.clone());
        env::spawn_on(&self.runtime, async move {
            if let Some(refresh) = refresh {
                refresh.ended().await;
            }
            let known = shared.keys.known();
            let mut verdict = shared.decide_in_turn(&login).await;
            if matches!(verdict, Verdict::Deny(SIGNATURE)) {
                // The key may have been replaced by one of the same name, or neither has a name.
                if let Newer::Soon(refresh) = shared.keys.refresh() {
                    refresh.ended().await;
                }
                if !Arc::ptr_eq(&known, &shared.keys.known()) {
                    verdict = shared.decide_in_turn(&login).await;
                }
            }
            judge(verdict);
        });
    }
}

impl Authenticator for Jwt {
    fn name(&self) -> &'static str {
        NAME
    }

    /// A JWKS that has not been fetched yet may have any key.
    fn has_key(&self, digest: CredentialRevision) -> bool {
        let (ended, failed) = self.refreshes();
        let known = self.shared.keys.known();
        known.keys().iter().any(|key| key.digest() == digest) || known.keys().is_empty() && ended <= failed
    }

    fn metrics(&self) -> Vec<(Count, u64)> {
        let (ended, failed) = self.refreshes();
        vec![(Count::KeyRefreshes, ended), (Count::KeyFailures, failed)]
    }

    fn judge(&self, login: &Arc<Login>, judge: Judge) {
        let shared = &self.shared;
        let token = match shared.rules.token(login) {
            None => return judge(Verdict::Pass),
            Some(Err(failure)) => return judge(Verdict::Deny(failure)),
            Some(Ok(token)) => token,
        };
        match shared.keys.known().choose(token.key_id.as_deref(), token.algorithm) {
            Choice::Key(_) if token.algorithm.family() != AlgorithmFamily::Hmac => {
                self.judge_later(login, judge, None);
            }
            Choice::Unknown | Choice::Unnamed => match shared.keys.refresh() {
                Newer::Soon(refresh) => self.judge_later(login, judge, Some(refresh)),
                Newer::Crowded => judge(Verdict::Deny(BUSY)),
                Newer::No => judge(shared.decide(login)),
            },
            Choice::Key(_) => judge(shared.decide(login)),
        }
    }
}

impl Shared {
    /// [`Self::decide`], once the limit allows another signature check.
    async fn decide_in_turn(self: &Arc<Self>, login: &Arc<Login>) -> Verdict {
        let inside = match self.signatures.try_enqueue() {
            Some(place) => place.acquire(PATIENCE).await,
            None => None,
        };
        let Some(_inside) = inside else { return Verdict::Deny(BUSY) };
        let (shared, login) = (self.clone(), login.clone());
        env::blocking(move || shared.decide(&login)).await
    }

    /// Decides with the current keys.
    fn decide(&self, login: &Login) -> Verdict {
        let token = match self.rules.token(login) {
            None => return Verdict::Pass,
            Some(Err(failure)) => return Verdict::Deny(failure),
            Some(Ok(token)) => token,
        };
        let keys = self.keys.known();
        let failure = match keys.choose(token.key_id.as_deref(), token.algorithm) {
            Choice::Key(key) if key.signed(&token) => {
                let principal = token
                    .claims()
                    .and_then(|claims| self.rules.expected.judge(&claims, login, env::wall_ms(), NAME));
                match principal {
                    Ok(principal) => {
                        return Verdict::Allow(Arc::new(Principal {
                            basis: Basis::Key(key.digest()),
                            ..principal
                        }));
                    }
                    Err(failure) => failure,
                }
            }
            Choice::Key(_) => SIGNATURE,
            Choice::Unnamed => UNNAMED_KEY,
            Choice::Unknown if self.keys.last_refresh_failed() => NO_KEYS,
            Choice::Unknown => UNKNOWN_KEY,
        };
        Verdict::Deny(failure)
    }
}

impl TokenRules {
    /// The client's token; `None` if it sent none.
    fn token<'a>(&self, login: &'a Login) -> Option<Result<Token<'a>, Failure>> {
        let text = match self.field {
            TokenField::Password => login.password.as_ref()?.expose(),
            TokenField::Username => login.username.as_ref()?.as_bytes(),
        };
        let token = Token::parse(text, self.token_max_bytes)?;
        Some(token.and_then(|token| {
            if self.algorithms.contains(&token.algorithm) { Ok(token) } else { Err(token::ALGORITHM) }
        }))
    }
}

fn pace(config: &JwtConfig) -> RefreshTimes {
    RefreshTimes {
        every: Duration::from_secs(config.jwks_refresh_s.into()),
        cooldown: Duration::from_secs(config.jwks_cooldown_s.into()),
        patience: Duration::from_millis(config.jwks_timeout_ms.into()),
    }
}

fn prepare(config: &JwtConfig) -> Result<(Keys, TokenRules), BadSetting> {
    let sources = [
        ("secret_file", config.secret_file.is_some()),
        ("secret", config.secret.is_some()),
        ("public_key_file", config.public_key_file.is_some()),
        ("jwks_file", config.jwks_file.is_some()),
        ("jwks_url", config.jwks_url.is_some()),
    ];
    let set: Vec<_> = sources.iter().filter(|(_, is_set)| *is_set).map(|(key, _)| *key).collect();
    match set.as_slice() {
        [] => {
            let all = sources.map(|(key, _)| key).join(", ");
            return Err(BadSetting::new("secret_file", format!("one of {all} is required")));
        }
        [_] => {}
        [first, .., last] => {
            return Err(BadSetting::new(last, format!("and {first} are both set: use only one key source")));
        }
    }
    let keys = read_keys(config)?;
    let possible = match &keys {
        Keys::Fixed(key) => key.algorithms(),
        Keys::Fetched(..) => &ASYMMETRIC,
    };
    let named: Vec<_> = config.algorithms.iter().map(|allowed| allowed.0).collect();
    if let Some(other) = named.iter().find(|algorithm| !possible.contains(algorithm)) {
        let possible =
            possible.iter().map(|algorithm| format!("{algorithm:?}")).collect::<Vec<_>>().join(", ");
        let what = format!("{other:?} cannot be used with the key of {}, which is for {possible}", set[0]);
        return Err(BadSetting::new("algorithms", what));
    }
    let algorithms = if named.is_empty() { possible.to_vec() } else { named };
    let expected = Expected {
        issuer: config.issuer.clone(),
        audience: config.audience.clone(),
        expiry_required: config.require_exp,
        leeway_ms: u64::from(config.leeway_s) * 1000,
        username_claim: config.username_claim.clone(),
        acl_claim: config.acl_claim.clone(),
        device_claim: config.device_claim.clone(),
        subscriptions_claim: config.subscriptions_claim.clone(),
        tenant_claim: auth::TenantField::new(config.tenant_claim.as_deref(), config.tenant_required),
        kept: Vec::new(),
        requirements: config.verify.clone(),
    };
    let token_max_bytes = config.token_max_bytes as usize;
    Ok((keys, TokenRules { field: config.from, algorithms, token_max_bytes, expected }))
}

fn read_keys(config: &JwtConfig) -> Result<Keys, BadSetting> {
    let fixed = |key: &'static str, path: &Path, parsed: Result<Key, String>| {
        parsed.map(Keys::Fixed).map_err(|what| BadSetting::new(key, format!("{} {what}", path.display())))
    };
    if let Some(path) = &config.secret_file {
        let secret = read_secret("secret_file", path, KEY_FILE_MAX_BYTES)?;
        return fixed("secret_file", path, Key::from_secret(&secret));
    }
    if let Some(secret) = &config.secret {
        let key = Key::from_secret(secret.expose()).map_err(|what| BadSetting::new("secret", what))?;
        return Ok(Keys::Fixed(key));
    }
    if let Some(path) = &config.public_key_file {
        let file = read_file("public_key_file", path, KEY_FILE_MAX_BYTES)?;
        return fixed("public_key_file", path, Key::from_pem(&file));
    }
    if let Some(path) = &config.jwks_file {
        let error = |what: String| BadSetting::new("jwks_file", format!("{} {what}", path.display()));
        let document = read_file("jwks_file", path, JWKS_MAX_BYTES)?;
        let known = KeySet::from_jwks(&document).map_err(error)?;
        if known.keys().is_empty() {
            return Err(error("has no usable verification key".to_owned()));
        }
        return Ok(Keys::Fetched(Source::File(path.clone()), known));
    }
    let Some(url) = config.jwks_url.clone() else {
        return Err(BadSetting::new("jwks_url", "is required"));
    };
    let timeout = Duration::from_millis(config.jwks_timeout_ms.into());
    let client = Client::new(&url, config.ca_file.as_deref(), timeout, JWKS_MAX_BYTES)?;
    Ok(Keys::Fetched(Source::Url { client: Box::new(client), url }, KeySet::default()))
}
