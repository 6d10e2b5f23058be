use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mqtt::{Connect, Version, encode};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
    KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use session::testing::encoded;
use session::{Limits, Metric};
use tempfile::TempDir;

use super::{Running, start_with};
use crate::{Acceptor, Kind, RECORD_BYTES, TlsFiles};

pub(super) type Authority = CertifiedIssuer<'static, KeyPair>;

pub(super) const DEVICE: u64 = 7;
pub(super) const LOST: u64 = 8;
const BRANCH: u64 = 9;

/// An authority, signed by `by` if there is one.
pub(super) fn authority(name: &str, by: Option<&Authority>) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.serial_number = Some(SerialNumber::from(BRANCH));
    let key = KeyPair::generate().expect("a key");
    match by {
        None => CertifiedIssuer::self_signed(params, key),
        Some(by) => CertifiedIssuer::signed_by(params, key, by),
    }
    .expect("a certificate")
}

/// The revocation list of `of`; `until`: the year of its next update.
pub(super) fn list(of: &Authority, revoked: &[u64], until: i32) -> String {
    numbered_list(of, revoked, until, 1)
}

fn numbered_list(of: &Authority, revoked: &[u64], until: i32, number: u64) -> String {
    let revoked = revoked.iter().map(|serial| RevokedCertParams {
        serial_number: SerialNumber::from(*serial),
        revocation_time: date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    });
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2019, 1, 1),
        next_update: date_time_ymd(until, 1, 1),
        crl_number: SerialNumber::from(number),
        issuing_distribution_point: None,
        revoked_certs: revoked.collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(of).and_then(|list| list.pem()).expect("a list")
}

/// A listener that asks for certificates, and its files.
struct Asking {
    running: Running,
    acceptor: Arc<Acceptor>,
    server: CertificateDer<'static>,
    dir: TempDir,
}

pub(super) fn write(dir: &Path, name: &str, text: &str) -> Option<PathBuf> {
    let path = dir.join(name);
    std::fs::write(&path, text).expect("written");
    Some(path)
}

fn asking(root: &Authority, lists: Option<&str>) -> Asking {
    let dir = tempfile::tempdir().expect("a directory");
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let files = TlsFiles {
        section: "listeners.tls",
        cert_file: write(dir.path(), "cert", &own.cert.pem()),
        key_file: write(dir.path(), "key", &own.signing_key.serialize_pem()),
        rsa_cert_file: None,
        rsa_key_file: None,
        ca_file: write(dir.path(), "ca", &root.pem()),
        crl_file: lists.and_then(|lists| write(dir.path(), "crl", lists)),
        require_client_cert: true,
        mtls_resumption: false,
        record_max_bytes: RECORD_BYTES,
    };
    let acceptor = Acceptor::load(files, Kind::Tcp, Arc::default()).expect("good files");
    let running = start_with(Kind::Tcp, Limits::default(), 1, Some(acceptor.clone()));
    Asking { running, acceptor, server: own.cert.der().clone(), dir }
}

/// Certificate and key of a client, signed by `by`, with the intermediate certificates.
pub(super) fn client(
    serial: u64,
    by: &Authority,
    between: &[&Authority],
) -> (Vec<CertificateDer<'static>>, KeyPair) {
    let mut params = CertificateParams::default();
    params.serial_number = Some(SerialNumber::from(serial));
    params.distinguished_name.push(DnType::CommonName, "device-7");
    params.subject_alt_names = vec![SanType::DnsName("d7.example.org".try_into().expect("ASCII"))];
    params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().expect("a key");
    let leaf = params.signed_by(&key, by).expect("a certificate").der().clone();
    let chain = [leaf].into_iter().chain(between.iter().map(|authority| authority.der().clone()));
    (chain.collect(), key)
}

impl Asking {
    /// Connects a client. Returns its connection, or the alert of the listener.
    fn connect(
        &self,
        (chain, key): (Vec<CertificateDer<'static>>, KeyPair),
    ) -> Result<StreamOwned<ClientConnection, TcpStream>, std::io::Error> {
        let mut roots = RootCertStore::empty();
        roots.add(self.server.clone()).expect("a root");
        let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
        let config = ClientConfig::builder_with_provider(aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .expect("a key that fits");
        let stream = TcpStream::connect(self.running.address).expect("listens");
        stream.set_read_timeout(Some(Duration::from_secs(10))).expect("a time-out");
        let address = self.running.address.ip().into();
        let tls = ClientConnection::new(Arc::new(config), address).expect("a client");
        let mut client = StreamOwned::new(tls, stream);
        let connect = Connect { client_id: "c", ..Connect::new(Version::V311) };
        client.write_all(&encoded(|buf| encode::connect(buf, &connect).expect("fits")))?;
        let mut connack = [0; 4];
        client.read_exact(&mut connack)?;
        Ok(client)
    }
}

#[test]
fn the_names_in_a_verified_certificate_are_known() {
    let root = authority("root", None);
    let asking = asking(&root, None);
    let _client = asking.connect(client(DEVICE, &root, &[])).expect("let in");
    let certificate = asking.running.service.conn().certificate().expect("shown");
    assert_eq!(certificate.common_name.as_deref(), Some("device-7"));
    assert_eq!(*certificate.dns_names, ["d7.example.org"].map(Box::<str>::from));
}

#[test]
fn every_certificate_of_a_chain_needs_a_current_revocation_list() {
    const GOOD_UNTIL: i32 = 2100;
    const OUTDATED: i32 = 2021;
    let root = authority("root", None);
    let branch = authority("branch", Some(&root));
    // It has the same name as the root.
    let stranger = authority("root", None);
    let good = |of, revoked: &[u64]| list(of, revoked, GOOD_UNTIL);
    let direct = |serial| client(serial, &root, &[]);
    let of_branch = |serial| client(serial, &branch, &[&branch]);
    for (what, lists, shown, refused) in [
        ("nothing is revoked", good(&root, &[]), direct(DEVICE), None),
        ("another is revoked", good(&root, &[LOST]), direct(DEVICE), None),
        ("it is revoked", good(&root, &[LOST]), direct(LOST), Some("Revoked")),
        ("no list of the branch", good(&root, &[]), of_branch(DEVICE), Some("UnknownCA")),
        ("no list of the root", good(&branch, &[]), of_branch(DEVICE), Some("UnknownCA")),
        ("lists of both", good(&root, &[]) + &good(&branch, &[LOST]), of_branch(DEVICE), None),
        (
            "revoked by the branch",
            good(&root, &[]) + &good(&branch, &[LOST]),
            of_branch(LOST),
            Some("Revoked"),
        ),
        (
            "a revoked branch",
            good(&branch, &[]) + &good(&root, &[BRANCH]),
            of_branch(DEVICE),
            Some("Revoked"),
        ),
        ("an outdated list", list(&root, &[], OUTDATED), direct(DEVICE), Some("UnknownCA")),
        ("an outdated list that has it", list(&root, &[LOST], OUTDATED), direct(LOST), Some("UnknownCA")),
        ("a list of a stranger", good(&stranger, &[]), direct(DEVICE), Some("HandshakeFailure")),
    ] {
        let asking = asking(&root, Some(&lists));
        match (asking.connect(shown), refused) {
            (Ok(_), None) => {}
            (Err(error), Some(alert)) => {
                let said = error.to_string();
                assert!(said.contains("alert") && said.contains(alert), "{what}: {said}");
                // The alert is written first.
                asking.running.until(what, |r| r.context.counters.get(Metric::TlsFailures) == 1);
                assert!(asking.running.service.calls.lock().is_empty(), "{what}");
            }
            (outcome, _) => panic!("{what}: {:?}", outcome.map(drop)),
        }
    }
}

#[test]
fn the_latest_list_of_a_ca_applies_wherever_it_is_in_the_file() {
    let root = authority("root", None);
    let latest = numbered_list(&root, &[LOST], 2100, 2);
    for until in [2021, 2100] {
        let superseded = list(&root, &[], until);
        for lists in [format!("{superseded}{latest}"), format!("{latest}{superseded}")] {
            let asking = asking(&root, Some(&lists));
            asking.connect(client(DEVICE, &root, &[])).expect("not revoked");
            let error = asking.connect(client(LOST, &root, &[])).map(drop).expect_err("revoked");
            assert!(error.to_string().contains("Revoked"), "{error}");
        }
    }
}

#[test]
fn cas_that_share_a_name_each_use_their_own_list() {
    let old = authority("root", None);
    let new = authority("root", None);
    let old_list = list(&old, &[LOST], 2100);
    let new_list = list(&new, &[DEVICE], 2100);
    let asking = asking(&old, Some(&old_list));
    write(asking.dir.path(), "ca", &(old.pem() + &new.pem()));
    for lists in [format!("{old_list}{new_list}"), format!("{new_list}{old_list}")] {
        write(asking.dir.path(), "crl", &lists);
        asking.acceptor.reload().expect("each CA has its list");
        for (ca, valid, revoked) in [(&old, DEVICE, LOST), (&new, LOST, DEVICE)] {
            asking.connect(client(valid, ca, &[])).expect("only the other CA revokes this serial number");
            let error = asking.connect(client(revoked, ca, &[])).map(drop).expect_err("revoked");
            assert!(error.to_string().contains("Revoked"), "{error}");
        }
        asking.connect(client(DEVICE, &authority("root", None), &[])).map(drop).expect_err("not trusted");
    }
    write(asking.dir.path(), "crl", &new_list);
    assert_eq!(asking.acceptor.reload().expect_err("the old CA has lost its list").key, "crl_file");
}

#[test]
fn a_reloaded_list_applies_to_new_and_established_connections() {
    let root = authority("root", None);
    let asking = asking(&root, Some(&list(&root, &[], 2100)));
    let _client = asking.connect(client(LOST, &root, &[])).expect("not revoked yet");
    let old = asking.running.service.conn();
    write(asking.dir.path(), "crl", "rubbish");
    let error = asking.acceptor.reload().expect_err("no list");
    assert_eq!((error.section, error.key), ("listeners.tls", "crl_file"));
    asking.connect(client(LOST, &root, &[])).expect("the list before stays in use");
    assert!(old.is_trusted());
    write(asking.dir.path(), "crl", &list(&root, &[LOST], 2100));
    asking.acceptor.reload().expect("a good list");
    asking.connect(client(LOST, &root, &[])).map(drop).expect_err("revoked");
    asking.connect(client(DEVICE, &root, &[])).expect("not revoked");
    assert!(!old.is_trusted());
}
