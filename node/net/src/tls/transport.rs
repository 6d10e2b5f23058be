//! The transport of an encrypted connection.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use accounting::{Category, Owner, Reservation};
use auth::Certificate;
use mio::Token;
use mqtt::Tenant;
use parking_lot::{Mutex, MutexGuard};
use session::{Context, Durability, Limits, Metric, Transport, pool};
use util::env;

use super::client_certificate;
use super::session::Session;
use super::sighting::PendingSighting;
use crate::mailbox::ToLoop;
use crate::tcp::TcpTransport;

/// Encrypted bytes that may wait for a client to read. What is beyond waits in its outbox.
const CIPHERTEXT_MAX_BYTES: usize = 64 << 10;
/// The same while the node has no spare memory. Ciphertext cannot be shared, and a full socket leaves it behind.
const CIPHERTEXT_MIN_BYTES: usize = 4 << 10;

/// Any thread may write. Records must be sent in the order in which they are encrypted, so they are encrypted under a
/// lock, and one thread at a time sends them.
pub(crate) struct TlsTransport {
    tcp: Arc<TcpTransport>,
    state: Mutex<State>,
    /// The names in the client's certificate, once it is verified.
    certificate: OnceLock<Arc<Certificate>>,
    /// The tenant that the server name selects.
    requested_tenant: OnceLock<Tenant>,
    /// Nothing more will be written: close_notify follows what is left.
    finishing: AtomicBool,
    /// The socket has not taken all records. Otherwise its owner does not wait for the lock when it is writable.
    blocked: AtomicBool,
}

struct State {
    session: Session,
    /// For the records that the socket has not taken. This layer does not know the client, so the node owns them.
    unsent: Option<Box<Reservation>>,
    /// A thread is in the system call. It looks again afterwards.
    writing: bool,
    /// The socket has become writable meanwhile.
    again: bool,
    /// The writing side of the socket has ended.
    finished: bool,
}

impl TlsTransport {
    pub fn new(tcp: Arc<TcpTransport>, session: Session) -> Arc<Self> {
        Arc::new(Self {
            tcp,
            state: Mutex::new(State { session, unsent: None, writing: false, again: false, finished: false }),
            certificate: OnceLock::new(),
            requested_tenant: OnceLock::new(),
            finishing: AtomicBool::new(false),
            blocked: AtomicBool::new(false),
        })
    }

    pub(super) fn post(&self, letter: impl FnOnce(Token) -> ToLoop) {
        self.tcp.entrance.mailbox.post(letter(self.tcp.token));
    }

    pub(super) fn is_shaking_hands(&self) -> bool {
        self.state.lock().session.is_shaking_hands()
    }

    /// Decrypts bytes from the socket. Appends the data to `plain`, and writes what TLS itself answers.
    /// Returns whether the client sends nothing more.
    ///
    /// # Errors
    /// A TLS error, or an alert of the client. Our own alert has been written.
    pub fn receive(&self, bytes: &mut [u8], plain: &mut Vec<u8>) -> Result<bool, rustls::Error> {
        let mut state = self.state.lock();
        let (was_shaking_hands, waited) = (state.session.is_shaking_hands(), state.session.outgoing.len());
        let result = state.session.receive(bytes, plain);
        if was_shaking_hands && result.is_ok() && !state.session.is_shaking_hands() {
            self.identify(&mut state.session);
            let kind =
                if state.session.is_resumed() { Metric::TlsResumed } else { Metric::TlsFullHandshakes };
            self.context().counters.increment(kind);
        }
        if was_shaking_hands
            && let Err(error) = &result
            && let Some(acceptor) = &self.tcp.entrance.acceptor
        {
            acceptor.handshakes().record_failure(error, env::boot_ms());
        }
        if state.session.outgoing.len() > waited && self.send(&mut state).is_err() {
            // The rest is written when the socket is writable, or the next read finds the connection broken.
        }
        result.map(|()| state.session.has_ended)
    }

    /// Whether the client has said that it sends nothing more.
    pub fn has_ended(&self) -> bool {
        self.state.lock().session.has_ended
    }

    /// The socket takes bytes again. Called by the owner, as what follows, and not during a step of the handshake: the
    /// worker has the lock for as long as that takes.
    pub fn writable(&self) {
        if self.blocked.load(Ordering::Acquire) && self.send(&mut self.state.lock()).is_err() {
            // As in `receive`.
        }
        self.attend();
    }

    /// Ends the writing side if that was asked for, after everything else is written.
    pub fn attend(&self) {
        if self.finishing.swap(false, Ordering::AcqRel) {
            let mut state = self.state.lock();
            state.session.close();
            if self.send(&mut state).is_err() {
                // As in `receive`.
            }
        }
    }

    /// Ends both directions, with close_notify if the socket still takes it.
    pub fn shut(&self) {
        self.finish();
        self.attend();
        self.tcp.shut();
    }

    /// Records the requested tenant, and the names in the verified certificate. One that cannot be read names nobody.
    fn identify(&self, session: &mut Session) {
        let server_name = session.server_name.take();
        if let Some(tenant) =
            server_name.and_then(|name| self.tcp.entrance.tenant_domain.as_ref()?.tenant(&name))
        {
            self.requested_tenant.get_or_init(|| tenant);
        }
        let chain = session.client_chain();
        let Some(leaf) = chain.first() else { return };
        let names = client_certificate::parse(leaf).unwrap_or_else(|_| Certificate::unreadable());
        // A ticket carries the certificate of its full handshake, which the device may have replaced since.
        if !session.is_resumed()
            && let Some(acceptor) = &self.tcp.entrance.acceptor
            && let Some(sighting) = PendingSighting::new(chain, &names, self.tcp.tenant(), env::wall_ms())
        {
            acceptor.handshakes().record_sighting(sighting);
        }
        self.certificate.get_or_init(|| Arc::new(names));
    }

    /// Sends the records that wait, unless another thread does. The lock is free during the system call.
    fn send(&self, state: &mut MutexGuard<'_, State>) -> io::Result<()> {
        if state.writing {
            state.again = true;
            return Ok(());
        }
        while !state.session.outgoing.is_empty() {
            let records = std::mem::take(&mut state.session.outgoing);
            (state.writing, state.again) = (true, false);
            let (sent, result) = MutexGuard::unlocked(state, || self.send_all(&records));
            state.writing = false;
            let is_all = sent == records.len();
            if !is_all {
                // In front of what was encrypted meanwhile, in a buffer of just this size.
                state.session.outgoing = [&records[sent..], &state.session.outgoing].concat();
                let bytes = state.session.outgoing.capacity() as u64;
                let open = || Box::new(self.context().memory.reservation(Category::Outbound, &Owner::Node));
                state.unsent.get_or_insert_with(open).resize(bytes);
            }
            pool::give(records);
            // The socket may have become writable since, and no other event says so. Before `blocked` was set, the
            // owner has ignored the event.
            if !is_all && self.blocked.swap(true, Ordering::AcqRel) && !state.again {
                return result;
            }
        }
        self.blocked.store(false, Ordering::Release);
        state.unsent = None;
        // Only once: shutting down makes the socket writable, and that leads here again.
        if state.session.is_closed && !std::mem::replace(&mut state.finished, true) {
            self.tcp.finish();
        }
        Ok(())
    }

    /// Returns how many bytes the socket has taken, and why not all.
    fn send_all(&self, records: &[u8]) -> (usize, io::Result<()>) {
        let mut sent = 0;
        while sent < records.len() {
            match self.tcp.write(&records[sent..]) {
                Ok(0) => return (sent, Err(io::ErrorKind::WriteZero.into())),
                Ok(written) => sent += written,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return (sent, Err(error)),
            }
        }
        (sent, Ok(()))
    }
}

impl Transport for TlsTransport {
    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        // What is left goes first. This also limits how many encrypted bytes the connection holds.
        self.send(&mut state)?;
        // While another thread sends, no event would say when there is room again.
        let taken = if state.writing || bytes.len() <= CIPHERTEXT_MIN_BYTES {
            bytes.len()
        } else {
            let spare = self.context().spare_buffer_bytes();
            bytes.len().min(spare.clamp(CIPHERTEXT_MIN_BYTES as u64, CIPHERTEXT_MAX_BYTES as u64) as usize)
        };
        state.session.encrypt(&bytes[..taken]).map_err(io::Error::other)?;
        match self.send(&mut state) {
            Err(e) if e.kind() != io::ErrorKind::WouldBlock => Err(e),
            // What is left is written later; the next write fails until then.
            _ => Ok(taken),
        }
    }

    /// The owner does this when it is woken next.
    fn finish(&self) {
        self.finishing.store(true, Ordering::Release);
    }

    fn wake(&self) {
        self.tcp.wake();
    }

    fn request_lookahead(&self) {
        self.tcp.request_lookahead();
    }

    fn request_write(&self) -> bool {
        self.tcp.request_write()
    }

    fn context(&self) -> &Context {
        self.tcp.context()
    }

    fn limits(&self) -> &Limits {
        self.tcp.limits()
    }

    fn durability(&self) -> Durability {
        self.tcp.durability()
    }

    fn is_encrypted(&self) -> bool {
        true
    }

    fn listener(&self) -> Option<&'static str> {
        self.tcp.listener()
    }

    fn tenant(&self) -> Option<&Tenant> {
        self.tcp.tenant()
    }

    fn requested_tenant(&self) -> Option<&Tenant> {
        self.requested_tenant.get()
    }

    fn is_full(&self) -> bool {
        self.tcp.is_full()
    }

    fn address(&self) -> Option<SocketAddr> {
        self.tcp.address()
    }

    fn certificate(&self) -> Option<Arc<Certificate>> {
        self.certificate.get().cloned()
    }

    fn is_trusted(&self) -> bool {
        let Some(trust) = self.tcp.entrance.acceptor.as_ref().map(|acceptor| acceptor.trust()) else {
            return true;
        };
        let mut state = self.state.lock();
        let verified = state.session.verified;
        if verified.generation >= trust.generation {
            return true;
        }
        // Deliveries wait for this lock.
        let chain = state.session.client_chain().to_vec();
        let is_trusted = MutexGuard::unlocked(&mut state, || trust.accepts(&chain, verified));
        if is_trusted {
            state.session.verified.generation = trust.generation;
        }
        is_trusted
    }
}
