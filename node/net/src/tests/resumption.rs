//! Which tickets a listener accepts. Handshakes run in memory, with a clock that the test chooses.

use std::io::Write;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ALL_VERSIONS, ClientConfig, ClientConnection, Connection, HandshakeKind, RootCertStore, ServerConnection,
    SupportedProtocolVersion,
};
use tempfile::TempDir;
use util::env;

use super::client_certificates::{Authority, DEVICE, LOST, authority, client, list, write};
use crate::{Acceptor, Kind, RECORD_BYTES, TicketKeys, TlsFiles};

const HOUR_MS: u64 = 3_600_000;
const YEAR_2100_MS: u64 = 4_102_444_800_000;
/// When rcgen's certificates expire by default.
const YEAR_4096_MS: u64 = 67_090_118_400_000;

#[derive(Debug, PartialEq)]
enum Outcome {
    Full,
    Resumed,
    Refused,
}
use Outcome::{Full, Refused, Resumed};

/// Listeners that share their ticket keys, and a client with a certificate from an intermediate CA.
struct Fixture {
    dir: TempDir,
    keys: Arc<TicketKeys>,
    /// Without client authentication.
    files: TlsFiles,
    roots: RootCertStore,
    root: Authority,
    branch: Authority,
    version: &'static SupportedProtocolVersion,
}

fn fixtures() -> impl Iterator<Item = Fixture> {
    ALL_VERSIONS.iter().map(|&version| {
        let root = authority("root", None);
        let branch = authority("branch", Some(&root));
        let mut roots = RootCertStore::empty();
        roots.add(root.der().clone()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let files = TlsFiles {
            section: "listeners.tls",
            cert_file: Some(dir.path().join("cert")),
            key_file: Some(dir.path().join("key")),
            rsa_cert_file: None,
            rsa_key_file: None,
            ca_file: None,
            crl_file: None,
            require_client_cert: false,
            mtls_resumption: true,
            record_max_bytes: RECORD_BYTES,
        };
        let fixture = Fixture { dir, keys: Arc::default(), files, roots, root, branch, version };
        fixture.renew_server_certificate();
        fixture
    })
}

impl Fixture {
    fn renew_server_certificate(&self) {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(["broker".to_owned()]).unwrap();
        write(self.dir.path(), "cert", &params.signed_by(&key, &self.root).unwrap().pem());
        write(self.dir.path(), "key", &key.serialize_pem());
    }

    fn mtls(&self, ca: &Authority) -> TlsFiles {
        let ca_file = write(self.dir.path(), "ca", &ca.pem());
        TlsFiles { ca_file, require_client_cert: true, ..self.files.clone() }
    }

    fn revoking(&self, serials: &[u64]) -> TlsFiles {
        let lists = list(&self.root, &[], 2100) + &list(&self.branch, serials, 2100);
        TlsFiles { crl_file: write(self.dir.path(), "crl", &lists), ..self.mtls(&self.root) }
    }

    fn listener(&self, files: TlsFiles) -> Arc<Acceptor> {
        Acceptor::load(files, Kind::Tcp, self.keys.clone()).unwrap()
    }

    /// A client that has completed a full handshake with `listener`.
    fn device(&self, certified: bool, listener: &Acceptor, clock: fn() -> u64) -> Device {
        let builder = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_protocol_versions(&[self.version])
            .unwrap()
            .with_root_certificates(self.roots.clone());
        let (chain, key) = client(DEVICE, &self.branch, &[&self.branch]);
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let (mut config, chain) = match certified {
            true => (builder.with_client_auth_cert(chain.clone(), key).unwrap(), Some(chain)),
            false => (builder.with_no_client_auth(), None),
        };
        config.enable_early_data = true;
        let device = Device { config: Arc::new(config), chain };
        assert_eq!(device.connect_at(listener, clock), Full);
        device
    }
}

struct Device {
    config: Arc<ClientConfig>,
    chain: Option<Vec<CertificateDer<'static>>>,
}

impl Device {
    fn connect(&self, listener: &Acceptor) -> Outcome {
        self.connect_at(listener, env::wall_ms)
    }

    /// `clock` applies to tickets only: full handshakes verify certificates at the real time.
    fn connect_at(&self, listener: &Acceptor, clock: fn() -> u64) -> Outcome {
        let mut client = ClientConnection::new(self.config.clone(), "broker".try_into().unwrap()).unwrap();
        assert!(client.early_data().is_none(), "no ticket allows 0-RTT");
        let mut client = Connection::from(client);
        let mut server = Connection::from(ServerConnection::new(listener.config_at(clock)).unwrap());
        client.writer().write_all(b"data").unwrap();
        while client.wants_write() || server.wants_write() {
            if transfer(&mut client, &mut server).is_err() {
                return Refused;
            }
            transfer(&mut server, &mut client).unwrap();
        }
        assert_eq!(server.peer_certificates(), self.chain.as_deref());
        if server.handshake_kind() == Some(HandshakeKind::Resumed) { Resumed } else { Full }
    }
}

fn transfer(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).unwrap();
    }
    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        to.read_tls(&mut rest).unwrap();
        to.process_new_packets()?;
    }
    Ok(())
}

#[test]
fn a_chain_of_resumptions_ends_twelve_hours_after_the_full_handshake() {
    for f in fixtures() {
        let listener = f.listener(f.files.clone());
        let device = f.device(false, &listener, || 0);
        assert_eq!(device.connect_at(&listener, || 6 * HOUR_MS), Resumed);
        assert_eq!(device.connect_at(&listener, || 11 * HOUR_MS), Resumed);
        assert_eq!(device.connect_at(&listener, || 12 * HOUR_MS), Full);
        assert_eq!(device.connect_at(&listener, || 23 * HOUR_MS), Resumed);
    }
}

#[test]
fn a_ticket_is_bound_to_the_listener_and_its_client_authentication() {
    for f in fixtures() {
        let optional = |ca| TlsFiles { require_client_cert: false, ..f.mtls(ca) };
        let (open, asking) = (f.listener(f.files.clone()), f.listener(optional(&f.root)));
        let renamed = f.listener(TlsFiles { section: "listeners.tls.apps", ..f.files.clone() });
        let requiring = f.listener(f.mtls(&f.root));
        for (from, to, outcome) in [
            (&open, &f.listener(f.files.clone()), Resumed),
            (&open, &renamed, Full),
            (&open, &asking, Full),
            (&open, &requiring, Refused),
            (&asking, &f.listener(optional(&f.root)), Resumed),
            (&asking, &f.listener(optional(&f.branch)), Full),
            (&asking, &requiring, Refused),
        ] {
            assert_eq!(f.device(false, from, env::wall_ms).connect(to), outcome);
        }
        // The same name, but another key.
        let other_ca = f.listener(f.mtls(&authority("root", None)));
        assert_eq!(f.device(true, &requiring, env::wall_ms).connect(&other_ca), Refused);
    }
}

#[test]
fn a_ticket_survives_a_crl_update_unless_its_certificate_is_revoked() {
    for f in fixtures() {
        for require_client_cert in [true, false] {
            let revoking = |serials: &[u64]| TlsFiles { require_client_cert, ..f.revoking(serials) };
            let listener = f.listener(revoking(&[]));
            let device = f.device(true, &listener, env::wall_ms);
            for (serial, outcome) in [(LOST, Resumed), (DEVICE, Refused)] {
                listener.put(listener.prepare(revoking(&[serial])).unwrap());
                assert_eq!(device.connect(&listener), outcome);
            }
        }
    }
}

#[test]
fn resumption_ends_when_the_client_certificate_or_a_crl_expires() {
    for f in fixtures() {
        let listener = f.listener(f.mtls(&f.root));
        let device = f.device(true, &listener, || YEAR_4096_MS - HOUR_MS);
        assert_eq!(device.connect_at(&listener, || YEAR_4096_MS - 1000), Resumed);
        assert_eq!(device.connect_at(&listener, || YEAR_4096_MS + 1000), Full);

        let listener = f.listener(f.revoking(&[]));
        let device = f.device(true, &listener, || YEAR_2100_MS - HOUR_MS);
        assert_eq!(device.connect_at(&listener, || YEAR_2100_MS - 1000), Resumed);
        assert_eq!(device.connect_at(&listener, || YEAR_2100_MS + 1000), Full);
    }
}

#[test]
fn disabling_mtls_resumption_invalidates_issued_tickets() {
    for f in fixtures() {
        let device = f.device(true, &f.listener(f.mtls(&f.root)), env::wall_ms);
        let disabled = f.listener(TlsFiles { mtls_resumption: false, ..f.mtls(&f.root) });
        assert_eq!([device.connect(&disabled), device.connect(&disabled)], [Full, Full]);
    }
}

#[test]
fn a_reload_ends_sessions_only_if_the_server_certificate_has_changed() {
    for f in fixtures() {
        let listener = f.listener(f.files.clone());
        let device = f.device(false, &listener, || env::wall_ms() - 1000);
        listener.reload().unwrap();
        assert_eq!(device.connect(&listener), Resumed);
        f.renew_server_certificate();
        listener.reload().unwrap();
        listener.reload().unwrap();
        assert_eq!([device.connect(&listener), device.connect(&listener)], [Full, Resumed]);
    }
}
