//! Who clients are and what they may do, `auth.*`.

use std::path::PathBuf;

use auth::scram::{ITERATIONS_DEFAULT, ITERATIONS_MAX, ITERATIONS_MIN};
use auth::{CertificateName, CertificateTenant, ClientIds, Denied, LoginThrottle};
use util::settings::{range, section, zero_or};

use crate::value::AuthMethod;

section! {
    /// `auth.*`
    AuthConfig {
        /// Allow anonymous clients to publish and subscribe on non-loopback listeners. Loopback listeners do
        /// not need this setting.
        #[applies(Reload)]
        allow_anonymous: bool = false;
        /// Allow non-loopback listeners without TLS although clients log in with passwords or tokens, for
        /// example because a load balancer terminates TLS. These are then readable on that network.
        #[applies(Reload)]
        allow_plaintext: bool = false;
        /// Reject all unauthenticated clients, including on loopback listeners, regardless of other settings.
        #[applies(NewConnections)]
        required: bool = false;
        /// Users file for MQTT 5.0 enhanced authentication with SCRAM-SHA-256: one line of `rookery users
        /// scram` output per user. Each node reads its own copy. Empty: no file is used.
        #[applies(Reload)]
        scram_users_file: Option<PathBuf> = None;
        /// Iteration count of stored SCRAM-SHA-256 verifiers. Higher values slow down offline password
        /// guessing, but also every SCRAM login. Applies to newly set passwords; weaker verifiers are
        /// upgraded at the next password login. 0: store no verifier. Other values: at least 4096.
        #[applies(Reload)]
        scram_iterations: u32 = ITERATIONS_DEFAULT, zero_or(ITERATIONS_MIN..=ITERATIONS_MAX);
        /// Authentication methods, tried in order until one recognizes the client. certificate: a client
        /// certificate verified by the listener's ca_file. users: built-in users (`rookery users add`). jwt:
        /// a JSON Web Token, see [auth.jwt]. http: an external HTTP service, see [auth.http]. database: a
        /// username and password in PostgreSQL, MySQL or Redis, see [auth.database].
        #[applies(Reload)]
        chain: Vec<AuthMethod> = vec![AuthMethod::Certificate, AuthMethod::Users];
        /// How often the HTTP callback or the database is asked again about each connected client, in seconds. A client
        /// that it no longer accepts, or whose ACL has changed, is disconnected; an outage disconnects nobody. 0: never,
        /// for one-time passwords.
        #[applies(Reload)]
        revalidate_interval_s: u32 = 3_600, range(0..=86_400);
        /// Share cached logins with the other nodes, in memory only, so that clients that fail over need no password
        /// hash or database query. For the HTTP callback, also set auth.http.share_cache. false: this node neither
        /// sends nor receives them.
        share_logins: bool = true;
        /// Client certificate field to use as the username: common_name, or the first subject alternative
        /// name of type dns_name, email or uri.
        #[applies(NewConnections)]
        certificate_name: CertificateName = CertificateName::CommonName;
        /// Attribute of the client certificate's subject that names the tenant: organization (O) or organizational_unit
        /// (OU).
        #[applies(NewConnections)]
        certificate_tenant: CertificateTenant = CertificateTenant::None;
        /// Reject a certificate without that attribute, unless the listener has a tenant. false: its client is outside
        /// all tenants.
        #[applies(NewConnections)]
        certificate_tenant_required: bool = true;
        /// How to handle a denied publish when the protocol cannot report it (QoS 0 or MQTT 3.x). ignore:
        /// drop it, but acknowledge QoS 1 and 2. disconnect: close the connection.
        #[applies(Reload)]
        denied: Denied = Denied::Ignore;
        /// Accept a client whose will topic the ACL denies, and drop its will, as mosquitto and EMQX do. false:
        /// refuse the client.
        #[applies(NewConnections)]
        drop_denied_wills: bool = false;
        /// Which client IDs, and therefore which sessions, a client may use. any: no restriction. user: the
        /// authenticated username. user_prefix: the username, optionally followed by a colon and any suffix;
        /// usernames that contain a colon are then rejected.
        #[applies(NewConnections)]
        client_ids: ClientIds = ClientIds::Any;
        /// Failed password attempts allowed per user and address (per /64 for IPv6). Further attempts are
        /// rejected until earlier failures expire. Repeats of the same password do not count, and clients
        /// that have already logged in to this node with their password are unaffected.
        #[applies(Reload)]
        failed_logins_burst: u32 = LoginThrottle::default().burst, range(1..=1_000_000);
        /// Time until a failed password attempt expires, in milliseconds.
        #[applies(Reload)]
        failed_login_forgiven_ms: u32 = LoginThrottle::default().forgive_ms, range(1..=3_600_000);
        /// Delay before responding to a failed login, in milliseconds. Grows up to tenfold with repeated
        /// failures from the same address.
        #[applies(Reload)]
        failed_login_delay_ms: u32 = LoginThrottle::default().delay_ms, range(0..=1_000);
        /// Ban an address cluster-wide after this many failed logins. 0: never.
        #[applies(Reload)]
        ban_after_failed_logins: u32 = LoginThrottle::default().ban_after;
        /// Duration of an automatic ban, in seconds.
        #[applies(Reload)]
        ban_s: u32 = LoginThrottle::default().ban_s, range(1..=31_536_000);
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
