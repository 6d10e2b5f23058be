//! Certificates and keys in PEM files, and what can be wrong with them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use auth::{Stamp, stamp};
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{Error, InconsistentKeys, RootCertStore};
use util::pem::{self, BadPem};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};
use zeroize::Zeroizing;

use super::inventory::Inventory;
use super::revocation::{AnyListSet, RevocationLists};

/// The server's certificate and key, and the authorities that it trusts. All files are PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The section of the configuration that names the files, for errors.
    pub section: &'static str,
    /// The server's certificate, then the intermediate ones.
    pub cert_file: Option<PathBuf>,
    /// The private key of the first certificate.
    pub key_file: Option<PathBuf>,
    /// A second chain and key, for clients that cannot use the first.
    pub rsa_cert_file: Option<PathBuf>,
    pub rsa_key_file: Option<PathBuf>,
    /// The authorities that sign clients' certificates. Without it, clients are not asked for one.
    pub ca_file: Option<PathBuf>,
    /// Revocation lists (CRL), one of each of these authorities and of the intermediate ones. Without it,
    /// nothing is revoked. Needs `ca_file`.
    pub crl_file: Option<PathBuf>,
    /// Clients without a certificate are refused. Needs `ca_file`.
    pub require_client_cert: bool,
    /// Sessions are resumed even though `ca_file` is set.
    pub mtls_resumption: bool,
    /// Most bytes of data in a record to clients that do not ask for less.
    pub record_max_bytes: u16,
}

/// The most bytes of data that the standard allows in a record.
pub const RECORD_BYTES: u16 = 16_384;

/// A file that cannot be used for TLS.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{section}.{key}: {what}")]
pub struct TlsFileError {
    pub section: &'static str,
    /// The key with the invalid value.
    pub key: &'static str,
    /// What is wrong, with the path and what to do.
    pub what: String,
}

/// The state of the files when they were read.
pub(super) type Written = [Stamp; 6];

impl TlsFiles {
    /// The state of the files now.
    pub(super) fn written(&self) -> Written {
        [
            &self.cert_file,
            &self.key_file,
            &self.rsa_cert_file,
            &self.rsa_key_file,
            &self.ca_file,
            &self.crl_file,
        ]
        .map(|path| stamp(path.as_deref()))
    }

    pub(super) fn error(&self, key: &'static str, what: impl Into<String>) -> TlsFileError {
        TlsFileError { section: self.section, key, what: what.into() }
    }

    /// The certificates in `cert_file` with their key.
    pub fn certified_key(&self, provider: &CryptoProvider) -> Result<CertifiedKey, TlsFileError> {
        let Some(cert_file) = &self.cert_file else {
            return Err(self.error(
                "cert_file",
                "is required: a PEM file with the server certificate, followed by any intermediate \
                 certificates",
            ));
        };
        let Some(key_file) = &self.key_file else {
            return Err(self.error(
                "key_file",
                format!("is required: a PEM file with the private key of {}", cert_file.display()),
            ));
        };
        let chain = self.read("cert_file", cert_file, pem::certificates)?;
        let key = self.read("key_file", key_file, pem::private_key)?;
        let (cert, key_shown) = (cert_file.display(), key_file.display());
        let first = chain.first().and_then(|first| X509Certificate::from_der(first).ok());
        if first.is_some_and(|(_, first)| first.version() == X509Version::V1) {
            let what = format!(
                "{cert} contains an X.509 version 1 certificate, which is not supported: create a version 3 \
                 certificate (`openssl x509 -req … -extfile FILE`, with subjectAltName=DNS:HOST in FILE)"
            );
            return Err(self.error("cert_file", what));
        }
        CertifiedKey::from_der(chain, key, provider).map_err(|error| match error {
            Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => self.error(
                "key_file",
                format!(
                    "{key_shown} does not match the first certificate in {cert}: use the matching private \
                     key, and put the server certificate first"
                ),
            ),
            Error::InvalidCertificate(why) => {
                self.error("cert_file", format!("{cert} contains an invalid certificate: {why:?}"))
            }
            other => {
                let supported = "RSA with at least 2048 bits, ECDSA or Ed25519";
                self.error(
                    "key_file",
                    format!("{key_shown} contains an unusable key ({other}): use {supported}"),
                )
            }
        })
    }

    /// The certificates in `rsa_cert_file` with their key.
    pub(super) fn rsa_key(&self, provider: &CryptoProvider) -> Result<Option<CertifiedKey>, TlsFileError> {
        if self.rsa_cert_file.is_none() && self.rsa_key_file.is_none() {
            return Ok(None);
        }
        let files = Self {
            cert_file: self.rsa_cert_file.clone(),
            key_file: self.rsa_key_file.clone(),
            ..self.clone()
        };
        let certified = files.certified_key(provider).map_err(|error| {
            self.error(if error.key == "cert_file" { "rsa_cert_file" } else { "rsa_key_file" }, error.what)
        })?;
        if certified.key.algorithm() != rustls::SignatureAlgorithm::RSA {
            return Err(
                self.error("rsa_key_file", "is not an RSA key: issue one with `rookery tls node --rsa`")
            );
        }
        Ok(Some(certified))
    }

    /// The verifier of client certificates; `None`: clients are not asked for one.
    pub(super) fn client_verifier(
        &self,
        provider: &Arc<CryptoProvider>,
        inventory: &mut Inventory,
    ) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsFileError> {
        let Some(ca_file) = &self.ca_file else {
            if self.require_client_cert {
                let what = "is required by require_client_cert: a PEM file with the CA certificates that sign \
                     client certificates";
                return Err(self.error("ca_file", what));
            }
            if self.crl_file.is_some() {
                let what = "is required by crl_file: a PEM file with the CA certificates that sign client \
                     certificates and revocation lists";
                return Err(self.error("ca_file", what));
            }
            return Ok(None);
        };
        let unusable = |error: &dyn std::fmt::Display| {
            self.error("ca_file", format!("{} cannot be used: {error}", ca_file.display()))
        };
        let mut roots = RootCertStore::empty();
        let cas = self.read("ca_file", ca_file, pem::certificates)?;
        let lists = self
            .crl_file
            .as_deref()
            .map(|path| self.read("crl_file", path, pem::revocation_lists))
            .transpose()?;
        let lists = lists.map(|lists| RevocationLists::new(lists, &cas)).unwrap_or_default();
        inventory.add_trust(&cas, &lists.all());
        for certificate in cas {
            roots.add(certificate).map_err(|error| unusable(&error))?;
        }
        let mut builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        if !self.require_client_cert {
            builder = builder.allow_unauthenticated();
        }
        // With lists, every certificate of a client's chain must be known not to be revoked. One whose authority has
        // no list here, or an outdated one, is refused.
        let build = |set: Vec<_>| builder.clone().with_crls(set).enforce_revocation_expiration().build();
        let verifiers = lists.unambiguous_sets().into_iter().map(build).collect::<Result<Vec<_>, _>>();
        verifiers.map(|all| Some(AnyListSet::combine(all))).map_err(|error| match (&error, &self.crl_file) {
            (VerifierBuilderError::InvalidCrl(why), Some(crl_file)) => self.error(
                "crl_file",
                format!("{} contains an invalid revocation list: {why:?}", crl_file.display()),
            ),
            _ => unusable(&error),
        })
    }

    /// Reads and parses a file.
    fn read<T>(
        &self,
        key: &'static str,
        path: &Path,
        parse: fn(&[u8]) -> Result<T, BadPem>,
    ) -> Result<T, TlsFileError> {
        let shown = path.display();
        let file = fs::read(path).map(Zeroizing::new).map_err(|error| {
            let what = "check the path and the file's permissions";
            self.error(key, format!("cannot read {shown}: {error}; {what}"))
        })?;
        parse(&file).map_err(|error| self.error(key, format!("{shown} {error}")))
    }
}
