//! Who clients are and what they may do, `auth.*`.

use std::path::PathBuf;

use auth::scram::{ITERATIONS_DEFAULT, ITERATIONS_MAX, ITERATIONS_MIN};
use auth::{CertificateName, ClientIds, Denied, LoginThrottle};
use broker::{NoMatch, Permissions};
use util::settings::{range, section, zero_or};

use crate::Config;
use crate::value::AuthMethod;

section! {
    /// `auth.*`
    AuthConfig {
        /// Let anyone who can reach a listener beyond this machine publish and subscribe.
        /// Listeners on loopback addresses always accept everyone.
        #[applies(Reload)]
        allow_anonymous: bool = false;
        /// Refuse every client that does not authenticate, whatever else is set here, on loopback
        /// addresses too.
        #[applies(NewConnections)]
        required: bool = false;
        /// A file of users for the authentication method SCRAM-SHA-256 of MQTT 5.0, with one line
        /// of `rookery users scram` for each; every node has its own copy.
        /// Empty: authentication methods are refused.
        #[applies(NewConnections)]
        scram_users_file: Option<PathBuf> = None;
        /// Iterations of the hash that is stored of a password for SCRAM-SHA-256. More of them slow down a thief who
        /// guesses passwords, and also every login with SCRAM. Applies to passwords that are set from now on, and to
        /// users with fewer iterations when they log in with their password. 0: no such hash is stored.
        #[applies(Reload)]
        scram_iterations: u32 = ITERATIONS_DEFAULT, zero_or(ITERATIONS_MIN..=ITERATIONS_MAX);
        /// Authentication methods, tried in this order until one recognises the client. certificate: it
        /// has one that a listener's ca_file verifies. users: it has the user name and password of a user
        /// of the cluster (`rookery users add`). jwt: it has a JSON Web Token, see [auth.jwt]. http: a
        /// service of yours recognises it, see [auth.http]. database: it has the name and password of a user in
        /// your PostgreSQL, MySQL or Redis, see [auth.database].
        #[applies(NewConnections)]
        chain: Vec<AuthMethod> = vec![AuthMethod::Certificate, AuthMethod::Users];
        /// Which name in a client's certificate is its user name: common_name, or the first
        /// alternative name that is a dns_name, an email or a uri.
        #[applies(NewConnections)]
        certificate_name: CertificateName = CertificateName::CommonName;
        /// What happens to a publish or subscription that no rule (`rookery rules`) matches: allow or
        /// deny. auto: deny if this node authenticates clients or the cluster has users, else allow.
        #[applies(Reload)]
        no_match: NoMatch = NoMatch::Auto;
        /// What happens to a publish that is not allowed if there is no way to tell the client: at QoS 0,
        /// or with MQTT 3.x. ignore: it is dropped, and at QoS 1 and 2 acknowledged. disconnect: the
        /// connection ends.
        #[applies(Reload)]
        denied: Denied = Denied::Ignore;
        /// Which client ids a client may use; the id gives access to its session. any. user: the name of
        /// the user that the client has authenticated as. user_prefix: that name, alone or followed by a
        /// colon and anything; users with a colon in their names are then refused.
        #[applies(NewConnections)]
        client_ids: ClientIds = ClientIds::Any;
        /// How many wrong passwords of one user from one address (from one /64 network in IPv6) are
        /// checked. Further ones are refused until some are forgiven. Repeating the same one does not
        /// count, and clients that have logged in to this node with their password before still can.
        #[applies(Reload)]
        failed_logins_burst: u32 = LoginThrottle::default().burst, range(1..=1_000_000);
        /// After how long a wrong password is forgiven, milliseconds.
        #[applies(Reload)]
        failed_login_forgiven_ms: u32 = LoginThrottle::default().forgive_ms, range(1..=3_600_000);
        /// How long the response to a failed log-in is delayed, milliseconds; longer after earlier ones
        /// from the same address, up to ten times.
        #[applies(Reload)]
        failed_login_delay_ms: u32 = LoginThrottle::default().delay_ms, range(0..=1_000);
        /// Failed log-ins of one address after which it is banned on all nodes. 0: never.
        #[applies(Reload)]
        ban_after_failed_logins: u32 = LoginThrottle::default().ban_after;
        /// How long such a ban lasts, seconds.
        #[applies(Reload)]
        ban_s: u32 = LoginThrottle::default().ban_s, range(1..=31_536_000);
    }
}

impl From<&Config> for Permissions {
    fn from(config: &Config) -> Self {
        let auth = &config.auth;
        let asks = auth.required
            || auth.scram_users_file.is_some()
            || config.auth_jwt.is_set()
            || config.auth_http.url.is_some()
            || config.auth_database.url.is_some();
        Self { no_match: auth.no_match, asks }
    }
}

impl From<&AuthConfig> for LoginThrottle {
    fn from(config: &AuthConfig) -> Self {
        Self {
            burst: config.failed_logins_burst,
            forgive_ms: config.failed_login_forgiven_ms,
            delay_ms: config.failed_login_delay_ms,
            ban_after: config.ban_after_failed_logins,
            ban_s: config.ban_s,
        }
    }
}
