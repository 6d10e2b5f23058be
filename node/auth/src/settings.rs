//! The sections `auth.jwt`, `auth.http` and `auth.database` of the configuration.

use std::path::PathBuf;

use jsonwebtoken::Algorithm;
use util::settings::{
    Input, Setting, SettingError, Unexpected, Values, quote, range, rule, section, text_of, unquoted,
    word_setting, written_setting,
};
use util::text;

use super::database::DatabaseUrl;
use super::http::Url;
use super::jwt::{Requirement, TokenField, algorithm_of};
use super::{CertificateName, ClientIds, Denied, HashScheme, Network, Password};

section! {
    /// `auth.jwt.*`
    JwtConfig {
        /// The field of CONNECT that clients put their JSON Web Token into: password or username.
        #[applies(NewConnections)]
        from: TokenField = TokenField::Password;
        /// A file with the secret that tokens are signed with (HS256, HS384, HS512): at least 32
        /// bytes; blanks and line breaks around a text do not count. One of secret_file, secret,
        /// public_key_file, jwks_file and jwks_url makes tokens count.
        #[applies(NewConnections)]
        secret_file: Option<PathBuf> = None;
        /// That secret itself, for the environment: ROOKERY__AUTH__JWT__SECRET.
        #[applies(NewConnections)]
        secret: Option<Password> = None;
        /// PEM file with the public key that tokens are signed with: RSA, EC (P-256, P-384) or
        /// Ed25519.
        #[applies(NewConnections)]
        public_key_file: Option<PathBuf> = None;
        /// A file with a JWKS, the public keys that tokens may be signed with, which is read again
        /// and again.
        #[applies(NewConnections)]
        jwks_file: Option<PathBuf> = None;
        /// Where to fetch the JWKS from.
        #[applies(NewConnections)]
        jwks_url: Option<Url> = None;
        /// PEM file with the authorities that the server of jwks_url is trusted by. Empty: those
        /// that this machine trusts.
        #[applies(NewConnections)]
        ca_file: Option<PathBuf> = None;
        /// How often the JWKS is read, seconds. The keys known before stay when it fails.
        #[applies(NewConnections)]
        jwks_refresh_s: u32 = 300, range(1..=86_400);
        /// A token with an unknown key makes the node read the JWKS at once, but not earlier than
        /// this after it last did, seconds.
        #[applies(NewConnections)]
        jwks_cooldown_s: u32 = 10, range(1..=3_600);
        /// How long the JWKS may take, and how long a log-in waits for it, milliseconds.
        #[applies(NewConnections)]
        jwks_timeout_ms: u32 = 5_000, range(100..=60_000);
        /// The algorithms that tokens may be signed with. Empty: all that the keys are for.
        #[applies(NewConnections)]
        algorithms: Vec<AllowedAlgorithm> = Vec::new();
        /// Longest token, bytes.
        #[applies(NewConnections)]
        token_max_bytes: u32 = 8_192, range(256..=65_535);
        /// Refuse tokens that do not expire.
        #[applies(NewConnections)]
        require_exp: bool = true;
        /// How far the clock of who signs may differ from this node's, seconds.
        #[applies(NewConnections)]
        leeway_s: u32 = 30, range(0..=3_600);
        /// What a token's iss has to say. Empty: it does not matter.
        #[applies(NewConnections)]
        issuer: Option<String> = None;
        /// What a token's aud has to name, one of these. Empty: it does not matter.
        #[applies(NewConnections)]
        audience: Vec<String> = Vec::new();
        /// The claim with the user's name.
        #[applies(NewConnections)]
        username_claim: String = "sub".to_owned(), rule(not_empty);
        /// The claim with rules for this client, which come before the cluster's.
        #[applies(NewConnections)]
        acl_claim: String = "acl".to_owned(), rule(not_empty);
        /// The claim with the kind of the client's device, a word such as phone; see clients.device_kinds.
        /// Empty: none.
        #[applies(NewConnections)]
        device_claim: Option<String> = None;
        /// The claim with subscriptions that the server makes for this client, a list like
        /// clients.subscriptions. Empty: none.
        #[applies(NewConnections)]
        subscriptions_claim: Option<String> = None;
        /// Claims that have to say the same as CONNECT or the certificate, as "client_id=CLAIM",
        /// "username=CLAIM" or "common_name=CLAIM".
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
        /// A service that is asked about clients by POST, http or https. Empty: none is.
        #[applies(NewConnections)]
        url: Option<Url> = None;
        /// A file with one line that every request has as a header, such as
        /// "Authorization: Bearer TOKEN".
        #[applies(NewConnections)]
        header_file: Option<PathBuf> = None;
        /// That line itself, for the environment: ROOKERY__AUTH__HTTP__HEADER.
        #[applies(NewConnections)]
        header: Option<Password> = None;
        /// PEM file with the authorities that the service is trusted by. Empty: those that this
        /// machine trusts.
        #[applies(NewConnections)]
        ca_file: Option<PathBuf> = None;
        /// How long an answer may take, and how long a log-in waits for its turn, milliseconds.
        /// Without an answer the client is refused.
        #[applies(NewConnections)]
        timeout_ms: u32 = 5_000, range(100..=60_000);
        /// Most requests at a time.
        #[applies(NewConnections)]
        concurrency_max: u32 = 64, range(1..=4_096);
        /// Most log-ins that wait; those beyond are refused.
        #[applies(NewConnections)]
        queue_max: u32 = 16_384, range(0..=1_000_000);
        /// How long a client that was let in is let in again without asking, seconds. 0: not.
        #[applies(NewConnections)]
        cache_ttl_s: u32 = 60, range(0..=86_400);
        /// How long one that was not is refused again without asking, seconds. 0: not.
        #[applies(NewConnections)]
        deny_cache_ttl_s: u32 = 5, range(0..=3_600);
        /// Most answers that are remembered.
        #[applies(NewConnections)]
        cache_max: u32 = 50_000, range(0..=10_000_000);
    }
}

section! {
    /// `auth.database.*`
    DatabaseConfig {
        /// The database with the users, without a password: postgres://USER@HOST/DATABASE,
        /// mysql://USER@HOST/DATABASE, redis://HOST or rediss://HOST. Empty: none.
        #[applies(NewConnections)]
        url: Option<DatabaseUrl> = None;
        /// A file with the password for the database.
        #[applies(NewConnections)]
        password_file: Option<PathBuf> = None;
        /// That password itself, for the environment: ROOKERY__AUTH__DATABASE__PASSWORD.
        #[applies(NewConnections)]
        password: Option<Password> = None;
        /// PEM file with the CAs that the server's certificate is verified against. Empty: those that this
        /// machine trusts, if the URL asks for verification.
        #[applies(NewConnections)]
        ca_file: Option<PathBuf> = None;
        /// PEM file with a client certificate for the database.
        #[applies(NewConnections)]
        cert_file: Option<PathBuf> = None;
        /// PEM file with the key of that certificate.
        #[applies(NewConnections)]
        key_file: Option<PathBuf> = None;
        /// For Redis Sentinel: the name of the master. The URL then lists the sentinels.
        #[applies(NewConnections)]
        sentinel_master: Option<String> = None;
        /// The SELECT or Redis command that returns a user's password_hash, and optionally salt, is_superuser
        /// and username. ${username}, ${clientid}, ${peerhost} and ${cert_common_name} are bound parameters.
        #[applies(NewConnections)]
        user_query: Option<String> = None;
        /// A query whose only value is true or 1 for a user who may do everything. Empty: only the column
        /// is_superuser counts.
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
        /// Timeout for all queries of a login, including connecting, and for its wait in the queue before
        /// that, milliseconds. On a timeout the client is refused.
        #[applies(NewConnections)]
        timeout_ms: u32 = 3_000, range(100..=60_000);
        /// Most concurrent queries, and so most connections, of this node.
        #[applies(NewConnections)]
        concurrency_max: u32 = 8, range(1..=1_024);
        /// Most logins that wait for a connection; those beyond are refused.
        #[applies(NewConnections)]
        queue_max: u32 = 16_384, range(0..=1_000_000);
        /// How long a successful login and its ACL are cached, seconds. 0: not at all.
        #[applies(NewConnections)]
        cache_ttl_s: u32 = 60, range(0..=86_400);
        /// How long a wrong password or an unknown user is cached, seconds. 0: not at all.
        #[applies(NewConnections)]
        deny_cache_ttl_s: u32 = 5, range(0..=3_600);
        /// Most logins in the cache.
        #[applies(NewConnections)]
        cache_max: u32 = 50_000, range(0..=10_000_000);
    }
}

fn not_empty(name: &str) -> Result<(), SettingError> {
    if name.is_empty() { Err(SettingError::Empty) } else { Ok(()) }
}

word_setting!(CertificateName {
    CommonName = "common_name",
    DnsName = "dns_name",
    Email = "email",
    Uri = "uri"
});
word_setting!(Denied { Ignore = "ignore", Disconnect = "disconnect" });
word_setting!(ClientIds { Any = "any", User = "user", UserPrefix = "user_prefix" });
word_setting!(TokenField { Password = "password", Username = "username" });
written_setting!(Network = "an address or a network", Url = "a URL", Requirement = "FIELD=CLAIM",);
written_setting!(DatabaseUrl = "a URL", HashScheme = "a hash scheme");

impl Setting for Password {
    const SECRET: bool = true;

    fn values() -> Values {
        Values::Text("a secret")
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        match input {
            Input::Text(text) => Ok(Self::new(&text::secret(unquoted(text).as_bytes()))),
            Input::Toml(value) => {
                let text = value.as_str().ok_or(SettingError::SecretNotString)?;
                Ok(Self::new(&text::secret(text.as_bytes())))
            }
        }
    }

    fn show(&self) -> String {
        quote("…")
    }
}

/// An algorithm that tokens may be signed with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowedAlgorithm(pub Algorithm);

impl Setting for AllowedAlgorithm {
    fn values() -> Values {
        Values::Text("an algorithm")
    }

    fn read(input: &Input<'_>) -> Result<Self, SettingError> {
        let name = text_of(input, "the name of an algorithm in quotes")?;
        algorithm_of(name)
            .map(Self)
            .ok_or_else(|| Unexpected::text("an algorithm such as RS256", name).into())
    }

    fn show(&self) -> String {
        quote(&format!("{:?}", self.0))
    }
}
