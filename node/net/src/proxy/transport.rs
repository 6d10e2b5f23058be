//! The transport of a connection that came through a proxy.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use auth::Certificate;
use http::HeaderMap;
use mqtt::Tenant;
use session::{Context, Durability, Limits, Transport};

use super::{ForwardedPolicy, Header, HeaderReader, Malformed};
use crate::refused::Refused;

/// Passes everything on, but says who the client is.
pub(crate) struct ProxiedTransport {
    below: Arc<dyn Transport>,
    header: OnceLock<Header>,
    /// The client according to an HTTP proxy.
    forwarded: OnceLock<SocketAddr>,
}

/// A connection whose PROXY header is incomplete.
pub(crate) struct Proxied {
    reader: HeaderReader,
    transport: Arc<ProxiedTransport>,
}

impl Proxied {
    pub fn new(transport: Arc<ProxiedTransport>) -> Self {
        Self { reader: HeaderReader::default(), transport }
    }

    /// Takes bytes from the socket. Once the header is complete, returns where the client's own bytes begin.
    /// Then the transport knows the client, and this is no longer needed.
    ///
    /// # Errors
    /// The bytes are not a header.
    pub fn read(&mut self, bytes: &[u8]) -> Result<Option<usize>, Malformed> {
        let Some((header, length)) = self.reader.read(bytes)? else { return Ok(None) };
        self.transport.header.get_or_init(|| header);
        Ok(Some(length))
    }
}

/// A WebSocket connection whose opening request may name the client.
pub(crate) struct Forwarding {
    pub policy: Arc<ForwardedPolicy>,
    pub transport: Arc<ProxiedTransport>,
}

impl Forwarding {
    /// Whether `peer` is an HTTP proxy. Bans then apply to its clients, in [`Self::resolve`], instead of to it.
    pub fn trusts(&self, peer: SocketAddr) -> bool {
        self.policy.trusted.trusts(peer.ip())
    }

    /// Gives the transport the client address in the headers of the opening request.
    ///
    /// # Errors
    /// The proxy's header is malformed, or the address is not admitted.
    pub fn resolve(&self, headers: &HeaderMap) -> Result<(), Refused> {
        // A socket without a peer has failed, and its ban has not been checked.
        let peer = self.transport.address().ok_or(Refused::ForwardedAddress)?;
        let client = self.policy.client(peer, headers).map_err(Refused::ForwardedHeader)?;
        self.transport.forwarded.get_or_init(|| client);
        let is_admitted = self.transport.context().service.admits_address(client.ip());
        if is_admitted { Ok(()) } else { Err(Refused::ForwardedAddress) }
    }
}

impl std::fmt::Debug for Forwarding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Forwarding").field("policy", &self.policy).finish_non_exhaustive()
    }
}

impl ProxiedTransport {
    pub fn new(below: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self { below, header: OnceLock::new(), forwarded: OnceLock::new() })
    }
}

impl Transport for ProxiedTransport {
    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.below.write(bytes)
    }

    fn finish(&self) {
        self.below.finish();
    }

    fn wake(&self) {
        self.below.wake();
    }

    fn request_lookahead(&self) {
        self.below.request_lookahead();
    }

    fn request_write(&self) -> bool {
        self.below.request_write()
    }

    fn context(&self) -> &Context {
        self.below.context()
    }

    fn limits(&self) -> &Limits {
        self.below.limits()
    }

    fn durability(&self) -> Durability {
        self.below.durability()
    }

    fn is_encrypted(&self) -> bool {
        self.below.is_encrypted()
    }

    fn listener(&self) -> Option<&'static str> {
        self.below.listener()
    }

    fn requested_tenant(&self) -> Option<&Tenant> {
        self.below.requested_tenant()
    }

    fn tenant(&self) -> Option<&Tenant> {
        self.below.tenant()
    }

    fn is_full(&self) -> bool {
        self.below.is_full()
    }

    fn address(&self) -> Option<SocketAddr> {
        let proxied = || self.header.get().and_then(|header| header.source);
        self.forwarded.get().copied().or_else(proxied).or_else(|| self.below.address())
    }

    fn is_trusted(&self) -> bool {
        self.below.is_trusted()
    }

    /// A certificate that this node has verified takes precedence over one that the proxy has.
    fn certificate(&self) -> Option<Arc<Certificate>> {
        let verified_here = self.below.certificate();
        verified_here.or_else(|| self.header.get().and_then(|header| header.certificate.clone()))
    }
}
