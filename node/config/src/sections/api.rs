//! Where operators and programs reach the node, `api.*`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use auth::Password;
use net::{RECORD_BYTES, TlsFiles};
use util::settings::section;

use super::loopback;

section! {
    /// `api.*`
    ApiConfig {
        /// IP address and port of the HTTP API, including health probes and metrics. Remote clients need an
        /// API key or api.token. Local clients need one once the cluster has had a user, a key, an ACL rule, a
        /// tenant or any authentication. A non-loopback address requires cert_file or allow_plaintext.
        bind: SocketAddr = loopback(18083);
        /// Unix socket that gives the node's user and root API access without a key (`--api unix:PATH`).
        /// Empty: api.sock in node.data_dir.
        socket: Option<PathBuf> = None;
        /// File containing an admin token of at least 32 characters, for deployments that provision secrets
        /// before the first node starts. Each node reads its own copy and picks up changes within seconds.
        token_file: Option<PathBuf> = None;
        /// The admin token as a value, for use in the environment (ROOKERY__API__TOKEN).
        token: Option<Password> = None;
        /// File containing a token of at least 32 characters that grants access to all of /metrics and nothing
        /// else, for scrapers that are provisioned before an API key can exist. Reloaded like token_file.
        metrics_token_file: Option<PathBuf> = None;
        /// PEM certificate chain for the API, leaf first. When set, the API accepts only TLS. Reloaded on
        /// SIGHUP.
        cert_file: Option<PathBuf> = None;
        /// Unencrypted PEM private key for cert_file.
        key_file: Option<PathBuf> = None;
        /// Allow a non-loopback bind without TLS, for example because a proxy terminates TLS. API keys are
        /// then readable on the network between the node and its callers.
        allow_plaintext: bool = false;
    }
}

impl ApiConfig {
    /// The path of the admin socket unless `api.socket` is set.
    pub fn default_socket(data_dir: &Path) -> PathBuf {
        data_dir.join("api.sock")
    }

    /// The files for TLS; `None` without TLS.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        (self.cert_file.is_some() || self.key_file.is_some()).then(|| TlsFiles {
            section: "api",
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            rsa_cert_file: None,
            rsa_key_file: None,
            ca_file: None,
            crl_file: None,
            require_client_cert: false,
            mtls_resumption: false,
            record_max_bytes: RECORD_BYTES,
        })
    }
}
