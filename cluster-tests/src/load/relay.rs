//! A gateway that opens a real TLS connection for each connection of a [`Mux`]. One process per node has enough
//! descriptors, since the node has the same limit.

use std::collections::HashMap;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mio::{Events, Interest, Poll, Token};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::frames::packet_length;
use super::mux::{Frame, Mux};
use super::{Link, Run};

const POLL_TIMEOUT: Duration = Duration::from_millis(10);
/// The token of the clients' socket. No connection ID is that large.
const MUX: Token = Token(usize::MAX);

struct Connection {
    link: Link,
    /// The beginning of a packet from the node.
    input: Vec<u8>,
}

struct Relay {
    listener: SocketAddr,
    tls: Arc<ClientConfig>,
    run: Run,
    poll: Poll,
    mux: Mux,
    connections: HashMap<u32, Connection>,
    /// Connections opened so far, which selects the source address.
    dialed: usize,
}

/// Relays to a node's TLS listener until the clients close their socket.
///
/// # Errors
/// When the CA certificate is unreadable, or the clients' socket fails.
pub fn run(listener: SocketAddr, ca_file: &Path) -> io::Result<()> {
    let tls = tls_config(ca_file).map_err(io::Error::other)?;
    let poll = Poll::new()?;
    let mut mux = Mux::accept(listener)?;
    mux.register(poll.registry(), MUX)?;
    let mut relay =
        Relay { listener, tls, run: Run::new(), poll, mux, connections: HashMap::new(), dialed: 0 };
    let mut events = Events::with_capacity(1024);
    loop {
        match relay.turn(&mut events) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            result => result?,
        }
    }
}

/// Full handshakes with X25519, as embedded TLS stacks make them.
fn tls_config(ca_file: &Path) -> Result<Arc<ClientConfig>, Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca_file)?)?;
    let provider =
        CryptoProvider { kx_groups: vec![aws_lc_rs::kx_group::X25519], ..aws_lc_rs::default_provider() };
    let builder =
        ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

impl Relay {
    fn turn(&mut self, events: &mut Events) -> io::Result<()> {
        super::poll(&mut self.poll, events, POLL_TIMEOUT)?;
        for event in events.iter().filter(|event| event.token() != MUX) {
            let id = event.token().0 as u32;
            if self.read(id).is_err() {
                self.close(id);
            }
        }
        let received = self.mux.receive()?;
        let mut rest = &received[..];
        while let Some(frame) = Frame::take(&mut rest) {
            let (id, result) = match frame {
                Frame::Open(id) => (id, self.dial(id)),
                Frame::Data(id, packets) => (id, self.write(id, packets)),
                Frame::Close(id) => {
                    self.connections.remove(&id);
                    continue;
                }
            };
            if result.is_err() {
                self.close(id);
            }
        }
        self.mux.flush()
    }

    fn dial(&mut self, id: u32) -> io::Result<()> {
        self.dialed += 1;
        let mut stream = self.run.dial(self.dialed, self.listener)?;
        let interests = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut stream, Token(id as usize), interests)?;
        let tls = ClientConnection::new(self.tls.clone(), self.listener.ip().into());
        let link = Link::dialing(stream, Some(tls.map_err(io::Error::other)?));
        self.connections.insert(id, Connection { link, input: Vec::new() });
        Ok(())
    }

    /// TLS buffers the packets until its handshake is complete and the socket is writable.
    fn write(&mut self, id: u32, packets: &[u8]) -> io::Result<()> {
        self.connections.get_mut(&id).map_or(Ok(()), |connection| connection.link.send(&mut packets.to_vec()))
    }

    /// Forwards the packets that have arrived, and continues the handshake.
    fn read(&mut self, id: u32) -> io::Result<()> {
        let Some(Connection { link, input }) = self.connections.get_mut(&id) else { return Ok(()) };
        let mut buffer = [0; 4096];
        loop {
            match link.read(&mut buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(read) => input.extend_from_slice(&buffer[..read]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return link.send(&mut Vec::new()),
                Err(error) => return Err(error),
            }
            while let Some(packet) = packet_length(input).and_then(|length| input.get(..length)) {
                self.mux.send(Frame::Data(id, packet));
                input.drain(..packet.len());
            }
        }
    }

    fn close(&mut self, id: u32) {
        self.connections.remove(&id);
        self.mux.send(Frame::Close(id));
    }
}
