//! The sections `auth.jwt`, `auth.http` and `auth.database` of the configuration.

use std::path::PathBuf;

use auth::{HashScheme, Password};
use jsonwebtoken::Algorithm;
use util::settings::{
    Input, Setting, SettingError, Unexpected, Values, quote, range, rule, section, text_of, word_setting,
    written_setting,
};

use super::database::DatabaseUrl;
use super::http::Url;
use super::jwt::{Requirement, TokenField, algorithm_of};

section! {
    /// `auth.jwt.*`
    JwtConfig {
        /// The CONNECT field that carries the JSON Web Token: password or username.
        #[applies(NewConnections)]
        from: TokenField = TokenField::Password;
        /// File with the HMAC secret (HS256, HS384, HS512), at least 32 bytes. Whitespace around a text secret is
        /// ignored. Setting one of secret_file, secret, public_key_file, jwks_file or jwks_url enables JWT
        /// authentication.
        #[applies(Reload)]
        secret_file: Option<PathBuf> = None;
        /// The HMAC secret itself, intended for the environment variable ROOKERY__AUTH__JWT__SECRET.
        #[applies(Reload)]
        secret: Option<Password> = None;
        /// PEM file with the public key that verifies tokens: RSA, EC (P-256, P-384) or Ed25519.
        #[applies(Reload)]
        public_key_file: Option<PathBuf> = None;
        /// JWKS file with the public keys that verify tokens. It is reloaded periodically.
        #[applies(Reload)]
        jwks_file: Option<PathBuf> = None;
        /// URL of the JWKS.
        #[applies(Reload)]
        jwks_url: Option<Url> = None;
        /// PEM file with the CA certificates for jwks_url. Empty: the system trust store.
        #[applies(NewConnections)]
        ca_file: Option<PathBuf> = None;
        /// JWKS refresh interval, in seconds. If a refresh fails, the previous keys are kept.
        #[applies(NewConnections)]
        jwks_refresh_s: u32 = 300, range(1..=86_400);
        /// Minimum time since the last JWKS refresh before a token with an unknown key triggers another, in
        /// seconds.
        #[applies(NewConnections)]
        jwks_cooldown_s: u32 = 10, range(1..=3_600);
        /// Timeout for fetching the JWKS, and for a login that is waiting for it, in milliseconds.
        #[applies(NewConnections)]
        jwks_timeout_ms: u32 = 5_000, range(100..=60_000);
        /// Allowed signature algorithms. Empty: all that the keys support.
        #[applies(NewConnections)]
        algorithms: Vec<AllowedAlgorithm> = Vec::new();
        /// Maximum token size, in bytes.
        #[applies(NewConnections)]
        token_max_bytes: u32 = 8_192, range(256..=65_535);
        /// Refuse tokens that do not expire.
        #[applies(NewConnections)]
        require_exp: bool = true;
        /// Allowed clock skew between the issuer and this node, in seconds.
        #[applies(NewConnections)]
        leeway_s: u32 = 30, range(0..=3_600);
        /// Required value of the iss claim. Empty: not checked.
        #[applies(NewConnections)]
        issuer: Option<String> = None;
        /// Accepted values of the aud claim; one must match. Empty: tokens that name an audience are refused.
        #[applies(NewConnections)]
        audience: Vec<String> = Vec::new();
        /// The claim with the username.
        #[applies(NewConnections)]
        username_claim: String = "sub".to_owned(), rule(not_empty);
        /// The claim with the client's ACL rules, which take precedence over the cluster's.
        #[applies(NewConnections)]
        acl_claim: String = "acl".to_owned(), rule(not_empty);
        /// The claim with the client's device kind, such as phone; see clients.device_kinds. Empty: none.
        #[applies(NewConnections)]
        device_claim: Option<String> = None;
        /// The claim with the client's auto-subscribe list, in the format of clients.subscriptions. Empty: none.
        #[applies(NewConnections)]
        subscriptions_claim: Option<String> = None;
        /// The claim with the client's tenant; dots select a nested claim. Empty: none.
        #[applies(NewConnections)]
        tenant_claim: Option<String> = None;
        /// Reject a client whose token lacks tenant_claim, unless the listener has a tenant. false: it is
        /// outside all tenants.
        #[applies(NewConnections)]
        tenant_required: bool = true;
        /// Claims that must match CONNECT or the client certificate: "client_id=CLAIM", "username=CLAIM" or
        /// "common_name=CLAIM".
        #[applies(NewConnections)]
        verify: Vec<Requirement> = Vec::new();
    }
}

impl JwtConfig {
    /// Whether it names a source of keys, which turns this authenticator on.
    pub fn is_set(&self) -> bool {
        let files = [&self.secret_file, &self.public_key_file, &self.jwks_file];
        files.into_iter().any(Option::is_some) || self.secret.is_some() || self.jwks_url.is_some()
    }
}

section! {
    /// `auth.http.*`
    HttpAuthConfig {
        /// HTTP or HTTPS URL of the authentication service, which is called with POST. Empty: disabled.
        #[applies(NewConnections)]
        url: Option<Url> = None;
        /// File with one header line to send with every request, such as "Authorization: Bearer TOKEN".
        #[applies(NewConnections)]
        header_file: Option<PathBuf> = None;
        /// The header line itself, intended for the environment variable ROOKERY__AUTH__HTTP__HEADER.
        #[applies(NewConnections)]
        header: Option<Password> = None;
        /// PEM file with the CA certificates for the service. Empty: the system trust store.
        #[applies(NewConnections)]
        ca_file: Option<PathBuf> = None;
        /// The response field with the client's tenant; dots select a nested field. Empty: none.
        #[applies(NewConnections)]
        tenant_field: Option<String> = None;
        /// Reject a client whose response lacks tenant_field, unless the listener has a tenant. false: it is
        /// outside all tenants.
        #[applies(NewConnections)]
        tenant_required: bool = true;
        /// Timeout for a request, and for a login's wait in the queue, in milliseconds. On a timeout the client is
        /// refused.
        #[applies(NewConnections)]
        timeout_ms: u32 = 5_000, range(100..=60_000);
        /// Maximum number of concurrent requests.
        #[applies(NewConnections)]
        concurrency_max: u32 = 64, range(1..=4_096);
        /// Maximum number of queued logins; further logins are refused.
        #[applies(NewConnections)]
        queue_max: u32 = 16_384, range(0..=1_000_000);
        /// How long a successful login is cached, in seconds. 0: disabled.
        #[applies(NewConnections)]
        cache_ttl_s: u32 = 60, range(0..=86_400);
        /// How long a denied login is cached, in seconds. 0: disabled.
        #[applies(NewConnections)]
        deny_cache_ttl_s: u32 = 5, range(0..=3_600);
        /// Maximum number of cached responses, including those from other nodes. The cache is also limited to 1/16 of
        /// the memory limit.
        #[applies(NewConnections)]
        cache_max: u32 = 10_000_000, range(0..=10_000_000);
        /// Share successful logins with the other nodes, so that clients that fail over need no request. Enable it only if
        /// the service answers alike for every node. Requires auth.share_logins.
        #[applies(NewConnections)]
        share_cache: bool = false;
    }
}

section! {
    /// `auth.database.*`
    DatabaseConfig {
        /// URL of the user database, without a password: postgres://USER@HOST/DATABASE, mysql://USER@HOST/DATABASE,
        /// redis://HOST or rediss://HOST. Empty: disabled.
        #[applies(NewConnections)]
        url: Option<DatabaseUrl> = None;
        /// File with the database password.
        #[applies(NewConnections)]
        password_file: Option<PathBuf> = None;
        /// The password itself, intended for the environment variable ROOKERY__AUTH__DATABASE__PASSWORD.
        #[applies(NewConnections)]
        password: Option<Password> = None;
        /// PEM file with the CA certificates for the database server. Empty: the system trust store.
        #[applies(NewConnections)]
        ca_file: Option<PathBuf> = None;
        /// PEM file with a client certificate for the database.
        #[applies(NewConnections)]
        cert_file: Option<PathBuf> = None;
        /// PEM file with the private key for cert_file.
        #[applies(NewConnections)]
        key_file: Option<PathBuf> = None;
        /// For Redis Sentinel: the name of the master. The URL then lists the sentinels.
        #[applies(NewConnections)]
        sentinel_master: Option<String> = None;
        /// The SELECT or Redis command that returns a user's password_hash, and optionally salt, is_superuser
        /// and username. ${username}, ${clientid}, ${peerhost}, ${cert_common_name} and the listener's ${tenant} are
        /// bound parameters.
        #[applies(NewConnections)]
        user_query: Option<String> = None;
        /// The column of user_query with the client's tenant. Empty: none.
        #[applies(NewConnections)]
        tenant_column: Option<String> = None;
        /// Reject a client whose tenant_column is NULL, unless the listener has a tenant. false: it is
        /// outside all tenants.
        #[applies(NewConnections)]
        tenant_required: bool = true;
        /// A query that returns a single value, true or 1 for a superuser. Empty: only the is_superuser column is
        /// used.
        #[applies(NewConnections)]
        superuser_query: Option<String> = None;
        /// A query for the user's ACL, which comes before the cluster's rules: topic, action, and optionally
        /// permission, qos and retain. Empty: only the cluster's rules apply.
        #[applies(NewConnections)]
        acl_query: Option<String> = None;
        /// How hashes in hex were computed: sha256:prefix or sha256:suffix, by the position of the salt, or
        /// pbkdf2-sha256:ITERATIONS; likewise with sha1, sha384 and sha512. bcrypt and other hashes that name
        /// their algorithm do not need it.
        #[applies(NewConnections)]
        hash: Option<HashScheme> = None;
        /// Timeout for all queries of a login, including connecting, and for its wait in the queue before that, in
        /// milliseconds. On a timeout the client is refused.
        #[applies(NewConnections)]
        timeout_ms: u32 = 3_000, range(100..=60_000);
        /// Maximum number of concurrent queries, and therefore connections, per node.
        #[applies(NewConnections)]
        concurrency_max: u32 = 8, range(1..=1_024);
        /// Maximum number of logins waiting for a connection; further logins are refused.
        #[applies(NewConnections)]
        queue_max: u32 = 16_384, range(0..=1_000_000);
        /// How long a successful login and its ACL are cached, in seconds. 0: disabled.
        #[applies(NewConnections)]
        cache_ttl_s: u32 = 60, range(0..=86_400);
        /// How long a wrong password or an unknown user is cached, in seconds. 0: disabled.
        #[applies(NewConnections)]
        deny_cache_ttl_s: u32 = 5, range(0..=3_600);
        /// Maximum number of cached logins, including those from other nodes. The cache is also limited to 1/16 of the
        /// memory limit.
        #[applies(NewConnections)]
        cache_max: u32 = 10_000_000, range(0..=10_000_000);
    }
}

fn not_empty(name: &str) -> Result<(), SettingError> {
    if name.is_empty() { Err(SettingError::Empty) } else { Ok(()) }
}

word_setting!(TokenField { Password = "password", Username = "username" });
written_setting!(Url = "a URL", DatabaseUrl = "a URL", Requirement = "FIELD=CLAIM");

/// An algorithm that tokens may be signed with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowedAlgorithm(pub Algorithm);

impl Setting for AllowedAlgorithm {
    fn values() -> Values {
        Values::Text("an algorithm")
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        let name = text_of(input, "an algorithm name in quotes")?;
        algorithm_of(name)
            .map(Self)
            .ok_or_else(|| Unexpected::text("an algorithm such as RS256", name).into())
    }

    fn show(&self) -> String {
        quote(&format!("{:?}", self.0))
    }
}
