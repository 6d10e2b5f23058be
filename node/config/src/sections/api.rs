//! Where operators and programs reach the node, `api.*`.

use std::net::SocketAddr;
use std::path::PathBuf;

use auth::Password;
use net::{RECORD_BYTES, TlsFiles};
use util::settings::section;

use super::loopback;

section! {
    /// `api.*`
    ApiConfig {
        /// The HTTP API with health and metrics: IP address and port. Programs on other machines need a
        /// key or the token below for all but probes and metrics. Programs on this machine need one as soon
        /// as there is any.
        bind: SocketAddr = loopback(18083);
        /// The Unix socket on which the node's user and root reach the API without a key
        /// (`--api unix:PATH`). Empty: api.sock in node.data_dir.
        socket: Option<PathBuf> = None;
        /// A file with an administrator's token of at least 32 characters, for installations that create
        /// their secrets before the first node runs. Every node reads its own copy, and notices a change
        /// within seconds.
        token_file: Option<PathBuf> = None;
        /// That token itself, for the environment (ROOKERY__API__TOKEN).
        token: Option<Password> = None;
        /// Whether /metrics can be read without a key. It has names of nodes and flows, and counts, but no
        /// clients or topics.
        metrics_public: bool = true;
        /// PEM file with the node's certificate for the API, then the intermediate ones. With it the API
        /// accepts only TLS. Read again at SIGHUP.
        cert_file: Option<PathBuf> = None;
        /// PEM file with the private key of that certificate, not encrypted.
        key_file: Option<PathBuf> = None;
    }
}

impl ApiConfig {
    /// The files for TLS; `None` without TLS.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        (self.cert_file.is_some() || self.key_file.is_some()).then(|| TlsFiles {
            section: "api",
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            ca_file: None,
            crl_file: None,
            require_client_cert: false,
            record_max_bytes: RECORD_BYTES,
        })
    }
}
