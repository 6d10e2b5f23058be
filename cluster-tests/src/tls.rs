//! Certificates for tests, signed by an authority that exists only in this process.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, date_time_ymd,
};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

/// Files that [`install`] writes.
pub const CA_FILE: &str = "ca.pem";
pub const CERT_FILE: &str = "server.pem";
pub const KEY_FILE: &str = "server.key";
/// Written only by tests that use revocation lists.
pub const CRL_FILE: &str = "crl.pem";

/// Decades either way, because some tests move a node's clock.
const ALWAYS: Range<i64> = -400_000..800_000;

fn in_hours(hours: i64) -> SystemTime {
    let distance = Duration::from_secs(hours.unsigned_abs() * 3_600);
    if hours < 0 { SystemTime::now() - distance } else { SystemTime::now() + distance }
}

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, PEM.
pub struct Issued {
    pub cert: String,
    pub key: String,
    serial: u64,
}

impl Issued {
    /// A certificate of another issuer, which [`Authority::revoke`] cannot list.
    pub fn foreign(cert: String, key: String) -> Self {
        Self { cert, key, serial: 0 }
    }
}

/// The authority that signs the certificates of this process's clusters.
pub fn authority() -> &'static Authority {
    static AUTHORITY: OnceLock<Authority> = OnceLock::new();
    AUTHORITY.get_or_init(|| Authority::new("test authority"))
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = new_key();
        Authority(CertifiedIssuer::self_signed(params, key).expect("a certificate"))
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for localhost, 127.0.0.1 and `*.mqtt.localhost`, usable as server and as client.
    pub fn issue(&self, name: &str) -> Issued {
        self.issue_in_unit(name, None)
    }

    /// As [`Self::issue`], with an organizational unit in the subject.
    pub fn issue_in_unit(&self, name: &str, unit: Option<&str>) -> Issued {
        self.issue_valid(name, unit, ALWAYS)
    }

    /// As [`Self::issue_in_unit`], valid in this period of hours from now.
    pub fn issue_valid(&self, name: &str, unit: Option<&str>, hours: Range<i64>) -> Issued {
        let names = ["localhost", "127.0.0.1", "*.mqtt.localhost"].map(str::to_owned);
        let mut params = CertificateParams::new(names).expect("names");
        (params.not_before, params.not_after) = (in_hours(hours.start).into(), in_hours(hours.end).into());
        params.distinguished_name.push(DnType::CommonName, name);
        if let Some(unit) = unit {
            params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
        }
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        static NEXT_SERIAL: AtomicU64 = AtomicU64::new(1);
        let serial = NEXT_SERIAL.fetch_add(1, Ordering::Relaxed);
        params.serial_number = Some(serial.into());
        let key = new_key();
        let cert = params.signed_by(&key, &self.0).expect("a certificate");
        Issued { cert: cert.pem(), key: key.serialize_pem(), serial }
    }

    /// A revocation list with these certificates, PEM.
    pub fn revoke(&self, revoked: &[&Issued]) -> String {
        self.revoke_valid(revoked, ALWAYS)
    }

    /// As [`Self::revoke`], valid in this period of hours from now.
    pub fn revoke_valid(&self, revoked: &[&Issued], hours: Range<i64>) -> String {
        let revoked = revoked.iter().map(|issued| RevokedCertParams {
            serial_number: issued.serial.into(),
            revocation_time: date_time_ymd(2024, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let params = CertificateRevocationListParams {
            this_update: in_hours(hours.start).into(),
            next_update: in_hours(hours.end).into(),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).and_then(|list| list.pem()).expect("a list")
    }

    /// The configuration of a client that trusts only this authority and presents `identity` when asked.
    pub fn client(
        &self,
        identity: Option<&Issued>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> ClientConfig {
        self.client_with(aws_lc_rs::default_provider(), identity, versions)
    }

    /// Like [`client`](Self::client), with other algorithms.
    pub fn client_with(
        &self,
        provider: CryptoProvider,
        identity: Option<&Issued>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("a valid root certificate");
        let builder = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(versions)
            .expect("versions that fit the ciphers")
            .with_root_certificates(roots);
        match identity {
            None => builder.with_no_client_auth(),
            Some(Issued { cert, key, .. }) => {
                let chain =
                    CertificateDer::pem_slice_iter(cert.as_bytes()).map(|c| c.expect("PEM")).collect();
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("PEM");
                builder.with_client_auth_cert(chain, key).expect("a matching key")
            }
        }
    }
}

/// The default TLS configuration of clients. It resumes TLS sessions.
pub fn trusting() -> Arc<ClientConfig> {
    static CONFIG: OnceLock<Arc<ClientConfig>> = OnceLock::new();
    CONFIG.get_or_init(|| Arc::new(authority().client(None, rustls::ALL_VERSIONS))).clone()
}

/// Writes the CA certificate and a server's certificate and key to `dir`, unless they exist.
pub fn install(dir: &Path) {
    if !dir.join(CA_FILE).exists() {
        fs::write(dir.join(CA_FILE), authority().pem()).expect("written");
        write(dir, &authority().issue("a node"));
    }
}

/// Writes a server's certificate and key to `dir`.
pub fn write(dir: &Path, issued: &Issued) {
    fs::write(dir.join(CERT_FILE), &issued.cert).expect("written");
    fs::write(dir.join(KEY_FILE), &issued.key).expect("written");
}

/// P-256, like the keys of `rookery tls`: the benchmarks measure handshakes with it.
fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key")
}
