//! Where clients connect, `listeners.*`.

use std::net::SocketAddr;
use std::path::PathBuf;

use auth::{Network, TenantName};
use net::{AllowedOrigin, ForwardedHeader, RECORD_BYTES, TenantDomain, TlsFiles};
use session::Durability;
use util::settings::{range, section};

use super::loopback;

section! {
    /// `listeners.tcp.*`
    TcpConfig {
        /// IP address and port for MQTT over TCP. Empty: disabled.
        bind: Option<SocketAddr> = Some(loopback(1883));
        /// Durability level: what PUBACK and PUBREC guarantee for a message to persistent sessions. quorum:
        /// on disk on a majority of voters. leader: on disk on the client's node. memory: received by that
        /// node. The last two are faster, but lose messages acknowledged just before that node fails.
        /// Reported to MQTT 5.0 clients in CONNACK.
        #[applies(NewConnections)]
        durability: Durability = Durability::Quorum;
        /// The tenant of all clients of this listener; those of other tenants are rejected. Empty: authentication
        /// decides.
        #[applies(NewConnections)]
        tenant: Option<TenantName> = None;
        /// Maximum concurrent connections on this listener. 0: only limits.max_connections applies.
        #[applies(Reload)]
        max_connections: u32 = 0;
        /// Maximum connections accepted per second on this listener; the rest wait. 0: only
        /// limits.accept_rate applies.
        #[applies(Reload)]
        accept_rate: u32 = 0;
        /// Require a PROXY protocol header (v1 or v2), in which a proxy or load balancer passes the client
        /// address.
        #[applies(NewConnections)]
        proxy_protocol: bool = false;
        /// Trusted proxy addresses or networks, such as ["10.0.0.7", "fd00::/8"]. Required by proxy_protocol.
        /// Connections from other addresses are rejected.
        #[applies(NewConnections)]
        proxy_trusted: Vec<Network> = Vec::new();
    }
}

section! {
    /// `listeners.ws.*`
    WsConfig {
        /// IP address and port for MQTT over WebSocket, on any path. Empty: disabled.
        bind: Option<SocketAddr> = Some(loopback(8083));
        /// Durability level: what PUBACK and PUBREC guarantee for a message to persistent sessions. quorum:
        /// on disk on a majority of voters. leader: on disk on the client's node. memory: received by that
        /// node. The last two are faster, but lose messages acknowledged just before that node fails.
        /// Reported to MQTT 5.0 clients in CONNACK.
        #[applies(NewConnections)]
        durability: Durability = Durability::Quorum;
        /// The tenant of all clients of this listener; those of other tenants are rejected. Empty: authentication
        /// decides.
        #[applies(NewConnections)]
        tenant: Option<TenantName> = None;
        /// Maximum concurrent connections on this listener. 0: only limits.max_connections applies.
        #[applies(Reload)]
        max_connections: u32 = 0;
        /// Maximum connections accepted per second on this listener; the rest wait. 0: only
        /// limits.accept_rate applies.
        #[applies(Reload)]
        accept_rate: u32 = 0;
        /// Require a PROXY protocol header (v1 or v2), in which a proxy or load balancer passes the client
        /// address.
        #[applies(NewConnections)]
        proxy_protocol: bool = false;
        /// Trusted proxy addresses or networks, such as ["10.0.0.7", "fd00::/8"]. Required by proxy_protocol.
        /// Connections from other addresses are rejected.
        #[applies(NewConnections)]
        proxy_trusted: Vec<Network> = Vec::new();
        /// Allowed browser origins, such as ["https://chat.example.org"], or "*" for any. Empty: same-host
        /// pages only, plus local pages for local connections. Non-browser clients send no Origin header and
        /// are accepted.
        #[applies(NewConnections)]
        allowed_origins: Vec<AllowedOrigin> = Vec::new();
        /// The header in which HTTP proxies report the client address. Choose the one that your proxy sets:
        /// clients can forge the other. none: use the connection's peer address.
        #[applies(NewConnections)]
        forwarded_header: ForwardedHeader = ForwardedHeader::None;
        /// Trusted HTTP proxy addresses or networks, such as ["10.0.0.7", "fd00::/8"]; required by
        /// forwarded_header. Other peers may connect too, but their header is ignored.
        #[applies(NewConnections)]
        forwarded_trusted: Vec<Network> = Vec::new();
    }
}

section! {
    /// `listeners.tls.*` and `listeners.wss.*`
    TlsConfig {
        /// IP address and port for MQTT over TLS (listeners.tls, usually 8883) or secure WebSocket on any
        /// path (listeners.wss, usually 8084). Supports TLS 1.2 and 1.3. Empty: disabled.
        bind: Option<SocketAddr> = None;
        /// PEM server certificate chain, leaf first. Certificates and keys are reloaded when their files
        /// change and on SIGHUP, and apply to new connections.
        #[applies(NewConnections)]
        cert_file: Option<PathBuf> = None;
        /// Unencrypted PEM private key for cert_file.
        #[applies(NewConnections)]
        key_file: Option<PathBuf> = None;
        /// PEM chain of an RSA certificate, for clients that cannot use an ECDSA cert_file. Reloaded like cert_file.
        #[applies(NewConnections)]
        rsa_cert_file: Option<PathBuf> = None;
        /// Unencrypted PEM private key for rsa_cert_file.
        #[applies(NewConnections)]
        rsa_key_file: Option<PathBuf> = None;
        /// PEM CA bundle for verifying client certificates (mutual TLS). When set, a certificate is
        /// requested, and clients with an invalid one are rejected. Empty: none is requested.
        #[applies(Reload)]
        ca_file: Option<PathBuf> = None;
        /// PEM file with a certificate revocation list (CRL) from every CA that signs client certificates,
        /// including intermediates. Requires ca_file. A client is rejected if any certificate in its chain is
        /// revoked, or its CRL is missing or expired. Reloaded like cert_file. Empty: no revocation checks.
        #[applies(Reload)]
        crl_file: Option<PathBuf> = None;
        /// Reject clients without a certificate. Requires ca_file.
        #[applies(Reload)]
        require_client_cert: bool = false;
        /// Resume TLS sessions even though ca_file is set. The client certificate is still verified on every
        /// connection, but the client proves possession of its private key only every 12 hours. Listeners
        /// without ca_file always resume sessions.
        #[applies(NewConnections)]
        mtls_resumption: bool = false;
        /// Maximum TLS record payload, in bytes, for constrained devices that do not negotiate a limit. Lower
        /// negotiated limits (max_fragment_length, record_size_limit) are always honored.
        #[applies(NewConnections)]
        max_record_bytes: u16 = RECORD_BYTES, range(512..=16_384);
        /// Durability level: what PUBACK and PUBREC guarantee for a message to persistent sessions. quorum:
        /// on disk on a majority of voters. leader: on disk on the client's node. memory: received by that
        /// node. The last two are faster, but lose messages acknowledged just before that node fails.
        /// Reported to MQTT 5.0 clients in CONNACK.
        #[applies(NewConnections)]
        durability: Durability = Durability::Quorum;
        /// The tenant of all clients of this listener; those of other tenants are rejected. Empty: authentication
        /// decides.
        #[applies(NewConnections)]
        tenant: Option<TenantName> = None;
        /// Lets the TLS server name (SNI) select the tenant: with mqtt.example.com, a client of acme.mqtt.example.com
        /// must log in to the tenant acme. For other names, authentication decides. Ignored if tenant is set.
        #[applies(NewConnections)]
        tenant_domain: Option<TenantDomain> = None;
        /// Maximum concurrent connections on this listener. 0: only limits.max_connections applies.
        #[applies(Reload)]
        max_connections: u32 = 0;
        /// Maximum connections accepted per second on this listener; the rest wait. 0: only
        /// limits.accept_rate applies.
        #[applies(Reload)]
        accept_rate: u32 = 0;
        /// Require a PROXY protocol header (v1 or v2), in which a proxy or load balancer passes the client
        /// address.
        #[applies(NewConnections)]
        proxy_protocol: bool = false;
        /// Trusted proxy addresses or networks, such as ["10.0.0.7", "fd00::/8"]. Required by proxy_protocol.
        /// Connections from other addresses are rejected.
        #[applies(NewConnections)]
        proxy_trusted: Vec<Network> = Vec::new();
        /// listeners.wss only: allowed browser origins, such as ["https://chat.example.org"], or "*" for any.
        /// Empty: same-host pages only, plus local pages for local connections. Non-browser clients send no
        /// Origin header and are accepted.
        #[applies(NewConnections)]
        allowed_origins: Vec<AllowedOrigin> = Vec::new();
        /// listeners.wss only: the header in which HTTP proxies report the client address. Choose the one
        /// that your proxy sets: clients can forge the other. none: use the connection's peer address.
        #[applies(NewConnections)]
        forwarded_header: ForwardedHeader = ForwardedHeader::None;
        /// listeners.wss only: trusted HTTP proxy addresses or networks, such as ["10.0.0.7", "fd00::/8"];
        /// required by forwarded_header. Other peers may connect too, but their header is ignored.
        #[applies(NewConnections)]
        forwarded_trusted: Vec<Network> = Vec::new();
    }
}

impl TlsConfig {
    /// The files for TLS; `section` names this section in errors.
    pub fn files(&self, section: &'static str) -> TlsFiles {
        TlsFiles {
            section,
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            rsa_cert_file: self.rsa_cert_file.clone(),
            rsa_key_file: self.rsa_key_file.clone(),
            ca_file: self.ca_file.clone(),
            crl_file: self.crl_file.clone(),
            require_client_cert: self.require_client_cert,
            mtls_resumption: self.mtls_resumption,
            record_max_bytes: self.max_record_bytes,
        }
    }
}
