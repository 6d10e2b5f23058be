//! The transport of a connection that came through a proxy.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use auth::Certificate;
use session::{Context, Durability, Limits, Transport};

use super::{Header, HeaderReader, Malformed};

/// Passes everything on, but says who the client is.
pub(crate) struct ProxiedTransport {
    below: Arc<dyn Transport>,
    header: OnceLock<Header>,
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

impl ProxiedTransport {
    pub fn new(below: Arc<dyn Transport>) -> Arc<Self> {
        Arc::new(Self { below, header: OnceLock::new() })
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

    fn is_full(&self) -> bool {
        self.below.is_full()
    }

    fn address(&self) -> Option<SocketAddr> {
        self.header.get().and_then(|header| header.source).or_else(|| self.below.address())
    }

    /// A certificate that this node has verified takes precedence over one that the proxy has.
    fn certificate(&self) -> Option<Arc<Certificate>> {
        let verified_here = self.below.certificate();
        verified_here.or_else(|| self.header.get().and_then(|header| header.certificate.clone()))
    }
}
