//! The cipher state of a connection, without I/O. Between two calls it keeps no buffer, unless a record is incomplete
//! or the socket has not taken everything.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, InsufficientSizeError, UnbufferedStatus,
    WriteTraffic,
};
use rustls::{Error, HandshakeKind, NamedGroup, ServerConfig};
use session::pool;

use super::RECORD_BYTES;
use super::hello::{self, Hello};
use super::trust::Verified;

/// Bytes of incomplete records and handshake messages that are kept. No record is longer, and no handshake message
/// that a client has reason to send.
const INCOMPLETE_MAX_BYTES: usize = 64 << 10;

/// A listener's settings for one connection.
pub(crate) struct Configs {
    pub all_groups: Arc<ServerConfig>,
    /// With only X25519 and P-256, for clients that prefer one of them. rustls ranks P-384 above both, whatever the client
    /// prefers, which costs a HelloRetryRequest and a slower key exchange.
    pub fast_groups: Arc<ServerConfig>,
}

impl Configs {
    /// Whether the first of the client's groups that the listener supports is a fast one.
    fn prefers_fast_group(&self, offered: &[NamedGroup]) -> bool {
        let has = |config: &ServerConfig, name| {
            config.crypto_provider().kx_groups.iter().any(|group| group.name() == name)
        };
        let first = offered.iter().find(|name| has(&self.all_groups, **name));
        first.is_some_and(|name| has(&self.fast_groups, *name))
    }
}

pub(crate) struct Session {
    tls: UnbufferedServerConnection,
    /// The listener's settings, until the ClientHello is complete.
    greeting: Option<Configs>,
    /// From the ClientHello, until the transport takes it.
    pub server_name: Option<Box<str>>,
    /// What the client has sent of an incomplete record or handshake message.
    incoming: Vec<u8>,
    /// Records to be sent.
    pub outgoing: Vec<u8>,
    /// The client sends nothing more.
    pub has_ended: bool,
    /// Nothing more is encrypted: close_notify or an alert was the last.
    pub is_closed: bool,
    pub(super) verified: Verified,
}

impl Session {
    pub fn new(configs: Configs) -> Result<Self, Error> {
        Ok(Self {
            tls: UnbufferedServerConnection::new(configs.all_groups.clone())?,
            greeting: Some(configs),
            server_name: None,
            incoming: Vec::new(),
            outgoing: Vec::new(),
            has_ended: false,
            is_closed: false,
            verified: Verified::default(),
        })
    }

    pub fn is_shaking_hands(&self) -> bool {
        self.tls.is_handshaking()
    }

    pub fn is_resumed(&self) -> bool {
        self.tls.handshake_kind() == Some(HandshakeKind::Resumed)
    }

    /// The client's certificate, followed by its intermediates. Empty if it has sent none.
    pub fn client_chain(&self) -> &[CertificateDer<'static>] {
        self.tls.peer_certificates().unwrap_or_default()
    }

    /// Decrypts bytes from the socket, and appends the data to `plain`. What TLS answers is in `outgoing`, also after an
    /// error.
    pub fn receive(&mut self, bytes: &mut [u8], plain: &mut Vec<u8>) -> Result<(), Error> {
        if self.has_ended || self.is_closed {
            return Ok(());
        }
        let result = self.decrypt(bytes, plain);
        if result.is_err() {
            self.encode_alert();
        }
        result
    }

    fn decrypt(&mut self, bytes: &mut [u8], plain: &mut Vec<u8>) -> Result<(), Error> {
        let mut whole = std::mem::take(&mut self.incoming);
        let bytes = if whole.is_empty() {
            bytes
        } else {
            whole.extend_from_slice(bytes);
            whole.as_mut_slice()
        };
        let used = if self.greet(bytes)? { self.process(bytes, plain)? } else { 0 };
        let rest = &bytes[used..];
        if rest.len() > INCOMPLETE_MAX_BYTES {
            return Err(Error::General("an incomplete message is too long".into()));
        }
        // A buffer of just this size, because the rest may never come.
        self.incoming = rest.to_vec();
        Ok(())
    }

    /// Returns whether the ClientHello, with which `bytes` begin, is complete. A client that accepts only small records,
    /// or prefers a fast group, gets settings of its own.
    fn greet(&mut self, bytes: &[u8]) -> Result<bool, Error> {
        let Some(configs) = &self.greeting else { return Ok(true) };
        let Hello::Whole(limit) = hello::read(bytes) else { return Ok(false) };
        let usual = &configs.all_groups;
        let usual_size = usual.max_fragment_size.unwrap_or(fragment_size(RECORD_BYTES));
        let size = limit.map_or(usual_size, fragment_size).min(usual_size);
        let is_fast = configs.prefers_fast_group(&hello::groups(bytes));
        if is_fast || size < usual_size {
            let mut config = ServerConfig::clone(if is_fast { &configs.fast_groups } else { usual });
            (config.max_fragment_size, config.ticketer) = (Some(size), usual.ticketer.clone());
            self.tls = UnbufferedServerConnection::new(Arc::new(config))?;
        }
        (self.greeting, self.server_name) = (None, hello::server_name(bytes));
        Ok(true)
    }

    /// Processes the complete records. Returns how many bytes are done with.
    fn process(&mut self, bytes: &mut [u8], plain: &mut Vec<u8>) -> Result<usize, Error> {
        let mut used = 0;
        loop {
            let UnbufferedStatus { mut discard, state } = self.tls.process_tls_records(&mut bytes[used..]);
            match state.map_err(super::rejected::attach_name)? {
                ConnectionState::ReadTraffic(mut records) => {
                    while let Some(record) = records.next_record() {
                        let record = record?;
                        discard += record.discard;
                        plain.extend_from_slice(record.payload);
                    }
                }
                ConnectionState::EncodeTlsData(record) => encode(record, &mut self.outgoing)?,
                // It is sent with whatever else waits.
                ConnectionState::TransmitTlsData(sent) => sent.done(),
                ConnectionState::BlockedHandshake | ConnectionState::WriteTraffic(_) => {
                    return Ok(used + discard);
                }
                ConnectionState::PeerClosed | ConnectionState::Closed => {
                    self.has_ended = true;
                    return Ok(bytes.len());
                }
                other => return Err(Error::General(format!("unexpected state {other:?}"))),
            }
            used += discard;
        }
    }

    /// Encodes what TLS has to say about an error. It must not see input after that.
    fn encode_alert(&mut self) {
        self.is_closed = true;
        while self.tls.wants_write() {
            let state = self.tls.process_tls_records(&mut []).state;
            let Ok(ConnectionState::EncodeTlsData(record)) = state else { return };
            if encode(record, &mut self.outgoing).is_err() {
                return;
            }
        }
    }

    /// Encrypts data into `outgoing`.
    pub fn encrypt(&mut self, data: &[u8]) -> Result<(), Error> {
        self.with_traffic(|traffic, to| traffic.encrypt(data, to))
    }

    /// Encrypts close_notify, once. Nothing can follow it.
    pub fn close(&mut self) {
        if !self.is_closed && self.with_traffic(|traffic, to| traffic.queue_close_notify(to)).is_err() {
            // The handshake is not complete, so there is nothing to cut short.
        }
        self.is_closed = true;
    }

    fn with_traffic(
        &mut self,
        mut write: impl FnMut(
            &mut WriteTraffic<'_, ServerConnectionData>,
            &mut [u8],
        ) -> Result<usize, EncryptError>,
    ) -> Result<(), Error> {
        while !self.is_closed {
            // What is incomplete stays incomplete, but TLS knows places in it.
            match self.tls.process_tls_records(&mut self.incoming).state? {
                ConnectionState::WriteTraffic(mut traffic) => {
                    return append(&mut self.outgoing, |to| match write(&mut traffic, to) {
                        Err(EncryptError::InsufficientSize(size)) => Ok(Err(size)),
                        Err(error) => Err(Error::General(error.to_string())),
                        Ok(written) => Ok(Ok(written)),
                    });
                }
                ConnectionState::EncodeTlsData(record) => encode(record, &mut self.outgoing)?,
                ConnectionState::TransmitTlsData(sent) => sent.done(),
                // The client has closed its side only.
                ConnectionState::PeerClosed => {}
                _ => break,
            }
        }
        Err(Error::HandshakeNotComplete)
    }
}

fn encode(mut record: EncodeTlsData<'_, ServerConnectionData>, outgoing: &mut Vec<u8>) -> Result<(), Error> {
    append(outgoing, |to| match record.encode(to) {
        Err(EncodeError::InsufficientSize(size)) => Ok(Err(size)),
        Err(error) => Err(Error::General(error.to_string())),
        Ok(written) => Ok(Ok(written)),
    })
}

/// Appends what `write` writes. It says how much room it needs if there is too little.
fn append(
    outgoing: &mut Vec<u8>,
    mut write: impl FnMut(&mut [u8]) -> Result<Result<usize, InsufficientSizeError>, Error>,
) -> Result<(), Error> {
    if outgoing.capacity() == 0 {
        *outgoing = pool::take();
    }
    let start = outgoing.len();
    loop {
        match write(&mut outgoing[start..])? {
            Ok(written) => {
                outgoing.truncate(start + written);
                return Ok(());
            }
            Err(InsufficientSizeError { required_size }) => outgoing.resize(start + required_size, 0),
        }
    }
}

/// The size as rustls counts it: with the header of the record.
pub(super) fn fragment_size(record_max_bytes: u16) -> usize {
    usize::from(record_max_bytes) + 5
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use rustls::crypto::aws_lc_rs;
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConfig, ClientConnection, ProtocolVersion, RootCertStore, SupportedProtocolVersion};

    use super::*;

    /// Both ends of a connection whose handshake is complete.
    fn pair(version: &'static SupportedProtocolVersion) -> (Session, ClientConnection) {
        let own = rcgen::generate_simple_self_signed(["broker".to_owned()]).expect("a certificate");
        let provider = Arc::new(aws_lc_rs::default_provider());
        let key = own.signing_key.serialize_der().try_into().expect("a key");
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], key)
            .expect("a matching key");
        let mut roots = RootCertStore::empty();
        roots.add(own.cert.der().clone()).expect("a root");
        let trust = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = "broker".try_into().expect("a name");
        let mut client = ClientConnection::new(Arc::new(trust), name).expect("a client");
        let server = Arc::new(server);
        let configs = Configs { all_groups: server.clone(), fast_groups: server };
        let mut session = Session::new(configs).expect("a server");
        while client.is_handshaking() || session.is_shaking_hands() {
            session.receive(&mut sent(&mut client), &mut Vec::new()).expect("a handshake");
            take(&mut client, &mut session);
        }
        (session, client)
    }

    fn sent(client: &mut ClientConnection) -> Vec<u8> {
        let mut bytes = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut bytes).expect("a Vec takes everything");
        }
        bytes
    }

    /// Gives the client what the session has encrypted, and returns the data.
    fn take(client: &mut ClientConnection, session: &mut Session) -> Vec<u8> {
        let (mut plain, records) = (Vec::new(), std::mem::take(&mut session.outgoing));
        let mut records = records.as_slice();
        while !records.is_empty() {
            client.read_tls(&mut records).expect("room");
            let length = client.process_new_packets().expect("valid records").plaintext_bytes_to_read();
            client.reader().take(length as u64).read_to_end(&mut plain).expect("data");
        }
        plain
    }

    #[test]
    fn records_are_written_while_others_are_incomplete() {
        for version in [&TLS12, &TLS13] {
            let (mut session, mut client) = pair(version);
            client.writer().write_all(b"one").expect("room");
            if version.version == ProtocolVersion::TLSv1_3 {
                // The server has to answer with new keys of its own.
                client.refresh_traffic_keys().expect("a complete handshake");
            }
            client.writer().write_all(b"two").expect("room");
            let mut plain = Vec::new();
            for mut byte in sent(&mut client) {
                session.receive(std::slice::from_mut(&mut byte), &mut plain).expect("valid records");
                session.encrypt(&[byte; 3]).expect("a complete handshake");
                assert_eq!(take(&mut client, &mut session), [byte; 3]);
            }
            assert_eq!(plain, b"onetwo");
            assert_eq!(session.incoming.capacity(), 0, "an idle connection keeps no buffer");

            client.send_close_notify();
            session.receive(&mut sent(&mut client), &mut plain).expect("valid records");
            assert!(session.has_ended);
            session.encrypt(b"three").expect("only the client has closed");
            assert_eq!(take(&mut client, &mut session), b"three");
            session.close();
            take(&mut client, &mut session);
            assert_eq!(client.reader().read(&mut [0]).expect("a clean end"), 0);
            assert!(session.encrypt(b"four").is_err());
        }
    }

    #[test]
    fn nothing_is_read_after_an_error() {
        let (mut session, mut client) = pair(&TLS13);
        let garbage = [23, 3, 3, 0, 20].into_iter().chain([7; 60]).collect::<Vec<u8>>();
        assert!(session.receive(&mut garbage.clone(), &mut Vec::new()).is_err());
        let mut alert = std::mem::take(&mut session.outgoing);
        client.read_tls(&mut alert.as_slice()).expect("room");
        assert!(matches!(client.process_new_packets(), Err(Error::AlertReceived(_))));
        alert.clear();
        assert!(session.receive(&mut garbage.clone(), &mut alert).is_ok());
        session.close();
        assert!(session.outgoing.is_empty() && alert.is_empty());
    }
}
