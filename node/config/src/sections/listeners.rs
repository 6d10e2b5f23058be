//! Where clients connect, `listeners.*`.

use std::net::SocketAddr;
use std::path::PathBuf;

use auth::Network;
use net::{AllowedOrigin, ForwardedHeader, RECORD_BYTES, TlsFiles};
use session::Durability;
use util::settings::{range, section};

use super::loopback;

section! {
    /// `listeners.tcp.*`
    TcpConfig {
        /// MQTT over TCP: IP address and port. Empty: not offered.
        bind: Option<SocketAddr> = Some(loopback(1883));
        /// What PUBACK and PUBREC guarantee when a message goes to persistent sessions. quorum: it
        /// is on the disks of a majority. leader: it is on the disk of the client's node. memory: that
        /// node has received it. The latter two are faster, but lose what was acknowledged just before
        /// that node dies. Clients of MQTT 5.0 are told in CONNACK.
        #[applies(NewConnections)]
        durability: Durability = Durability::Quorum;
        /// Most connections at a time on this listener. 0: only limits.max_connections applies.
        #[applies(Reload)]
        max_connections: u32 = 0;
        /// Most connections accepted per second on this listener; the others wait. 0: only
        /// limits.accept_rate applies.
        #[applies(Reload)]
        accept_rate: u32 = 0;
        /// Clients connect through proxies or load balancers that first send the clients' addresses with
        /// the PROXY protocol, version 1 or 2.
        #[applies(NewConnections)]
        proxy_protocol: bool = false;
        /// The addresses or networks of these proxies, such as ["10.0.0.7", "fd00::/8"]; needed by
        /// proxy_protocol. Nothing else may connect to the listener.
        #[applies(NewConnections)]
        proxy_trusted: Vec<Network> = Vec::new();
    }
}

section! {
    /// `listeners.ws.*`
    WsConfig {
        /// MQTT over WebSocket, at any path: IP address and port. Empty: not offered.
        bind: Option<SocketAddr> = Some(loopback(8083));
        /// What PUBACK and PUBREC guarantee when a message goes to persistent sessions. quorum: it
        /// is on the disks of a majority. leader: it is on the disk of the client's node. memory: that
        /// node has received it. The latter two are faster, but lose what was acknowledged just before
        /// that node dies. Clients of MQTT 5.0 are told in CONNACK.
        #[applies(NewConnections)]
        durability: Durability = Durability::Quorum;
        /// Most connections at a time on this listener. 0: only limits.max_connections applies.
        #[applies(Reload)]
        max_connections: u32 = 0;
        /// Most connections accepted per second on this listener; the others wait. 0: only
        /// limits.accept_rate applies.
        #[applies(Reload)]
        accept_rate: u32 = 0;
        /// Clients connect through proxies or load balancers that first send the clients' addresses with
        /// the PROXY protocol, version 1 or 2.
        #[applies(NewConnections)]
        proxy_protocol: bool = false;
        /// The addresses or networks of these proxies, such as ["10.0.0.7", "fd00::/8"]; needed by
        /// proxy_protocol. Nothing else may connect to the listener.
        #[applies(NewConnections)]
        proxy_trusted: Vec<Network> = Vec::new();
        /// The origins of web pages that may connect, such as ["https://chat.example.org"]; "*" for any.
        /// Empty: pages from the host that they connect to, and on this machine its own pages.
        /// Other clients than browsers send no origin, and are accepted.
        #[applies(NewConnections)]
        allowed_origins: Vec<AllowedOrigin> = Vec::new();
        /// The header in which HTTP proxies report the client address. Name the one that your proxy
        /// sets: clients can forge the other. none: the client is the peer of the connection.
        #[applies(NewConnections)]
        forwarded_header: ForwardedHeader = ForwardedHeader::None;
        /// The addresses or networks of these HTTP proxies, such as ["10.0.0.7", "fd00::/8"]; needed by
        /// forwarded_header. Other peers may connect too, and their header is ignored.
        #[applies(NewConnections)]
        forwarded_trusted: Vec<Network> = Vec::new();
    }
}

section! {
    /// `listeners.tls.*` and `listeners.wss.*`
    TlsConfig {
        /// MQTT over TLS (listeners.tls, usually port 8883), or over WebSocket in TLS, any path
        /// (listeners.wss, usually port 8084): IP address and port. TLS 1.2 and 1.3. Empty: not
        /// offered.
        bind: Option<SocketAddr> = None;
        /// PEM file with the server's certificate, then the intermediate ones. Certificates and keys are
        /// read again when their files have changed, and at SIGHUP, for new connections.
        #[applies(NewConnections)]
        cert_file: Option<PathBuf> = None;
        /// PEM file with the private key of that certificate, not encrypted.
        #[applies(NewConnections)]
        key_file: Option<PathBuf> = None;
        /// PEM file with the CA certificates that verify clients' certificates. With it clients are asked
        /// for a certificate, and refused if theirs is invalid. Empty: they are not asked.
        #[applies(NewConnections)]
        ca_file: Option<PathBuf> = None;
        /// PEM file with a revocation list (CRL) from each CA that signs clients' certificates, including
        /// intermediate ones; needs ca_file. A client is refused if a certificate of its chain is revoked,
        /// has no list here, or has one whose next update is overdue. Read again like cert_file. Empty:
        /// nothing is revoked.
        #[applies(NewConnections)]
        crl_file: Option<PathBuf> = None;
        /// Refuse clients without a certificate; needs ca_file.
        #[applies(NewConnections)]
        require_client_cert: bool = false;
        /// Most bytes of data in a TLS record, for small devices that cannot receive more and do not say so.
        /// Clients that ask for less (max_fragment_length, record_size_limit) get less anyway.
        #[applies(NewConnections)]
        max_record_bytes: u16 = RECORD_BYTES, range(512..=16_384);
        /// What PUBACK and PUBREC guarantee when a message goes to persistent sessions. quorum: it
        /// is on the disks of a majority. leader: it is on the disk of the client's node. memory: that
        /// node has received it. The latter two are faster, but lose what was acknowledged just before
        /// that node dies. Clients of MQTT 5.0 are told in CONNACK.
        #[applies(NewConnections)]
        durability: Durability = Durability::Quorum;
        /// Most connections at a time on this listener. 0: only limits.max_connections applies.
        #[applies(Reload)]
        max_connections: u32 = 0;
        /// Most connections accepted per second on this listener; the others wait. 0: only
        /// limits.accept_rate applies.
        #[applies(Reload)]
        accept_rate: u32 = 0;
        /// Clients connect through proxies or load balancers that first send the clients' addresses with
        /// the PROXY protocol, version 1 or 2.
        #[applies(NewConnections)]
        proxy_protocol: bool = false;
        /// The addresses or networks of these proxies, such as ["10.0.0.7", "fd00::/8"]; needed by
        /// proxy_protocol. Nothing else may connect to the listener.
        #[applies(NewConnections)]
        proxy_trusted: Vec<Network> = Vec::new();
        /// listeners.wss only: the origins of web pages that may connect, such as ["https://chat.example.org"];
        /// "*" for any. Empty: pages from the host that they connect to, and on this machine its own pages.
        /// Other clients than browsers send no origin, and are accepted.
        #[applies(NewConnections)]
        allowed_origins: Vec<AllowedOrigin> = Vec::new();
        /// listeners.wss only: the header in which HTTP proxies report the client address. Name the one that your proxy
        /// sets: clients can forge the other. none: the client is the peer of the connection.
        #[applies(NewConnections)]
        forwarded_header: ForwardedHeader = ForwardedHeader::None;
        /// listeners.wss only: the addresses or networks of these HTTP proxies, such as ["10.0.0.7", "fd00::/8"]; needed by
        /// forwarded_header. Other peers may connect too, and their header is ignored.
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
            ca_file: self.ca_file.clone(),
            crl_file: self.crl_file.clone(),
            require_client_cert: self.require_client_cert,
            record_max_bytes: self.max_record_bytes,
        }
    }
}
