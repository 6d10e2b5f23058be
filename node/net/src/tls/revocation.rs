//! Chooses the CRL that applies to a client certificate. webpki takes the first list with the issuer's name, which is
//! wrong if an update was appended to the file, or if an old and a new CA share their name.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{
    OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT, Oid,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

type Der = CertificateRevocationListDer<'static>;

struct List {
    der: Der,
    issuer: Vec<u8>,
    /// The key of the CA in `ca_file` that signed it, or else its authority key identifier.
    signer: Vec<u8>,
    /// The issuing distribution point of a partitioned CRL.
    scope: Vec<u8>,
    version: (i64, Option<BigUint>),
}

impl List {
    fn new(der: Der, cas: &[X509Certificate<'_>]) -> Self {
        let Ok((_, list)) = CertificateRevocationList::from_der(&der) else {
            // It is kept, for rustls to report.
            return Self {
                issuer: der.to_vec(),
                der: der.clone(),
                signer: Vec::new(),
                scope: Vec::new(),
                version: (0, None),
            };
        };
        let extension = |oid: Oid<'static>| {
            let found = list.extensions().iter().find(|extension| extension.oid == oid);
            found.map(|extension| extension.value.to_vec()).unwrap_or_default()
        };
        let ca = cas
            .iter()
            .find(|ca| ca.subject() == list.issuer() && list.verify_signature(ca.public_key()).is_ok());
        Self {
            issuer: list.issuer().as_raw().to_vec(),
            signer: ca.map_or_else(
                || extension(OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER),
                |ca| ca.public_key().raw.to_vec(),
            ),
            scope: extension(OID_X509_EXT_ISSUER_DISTRIBUTION_POINT),
            version: (list.last_update().timestamp(), list.crl_number().cloned()),
            der: der.clone(),
        }
    }

    fn is_update_of(&self, other: &Self) -> bool {
        self.issuer == other.issuer && self.signer == other.signer && self.scope == other.scope
    }
}

/// The lists of a `crl_file`, without those that a later one supersedes.
#[derive(Default)]
pub(super) struct RevocationLists(Vec<List>);

impl RevocationLists {
    pub fn new(ders: Vec<Der>, cas: &[CertificateDer<'_>]) -> Self {
        let cas: Vec<_> = cas.iter().filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1)).collect();
        let mut lists: Vec<List> = Vec::new();
        for der in ders {
            let list = List::new(der, &cas);
            match lists.iter().position(|known| list.is_update_of(known)) {
                Some(known) if list.version > lists[known].version => lists[known] = list,
                Some(_) => {}
                None => lists.push(list),
            }
        }
        for ca in cas.iter().filter(|ca| lists.iter().all(|list| list.issuer != ca.subject().as_raw())) {
            tracing::warn!(authority = %ca.subject(), "crl_file has no revocation list of a CA in ca_file, so its clients are refused");
        }
        Self(lists)
    }

    pub fn all(&self) -> Vec<Der> {
        self.0.iter().map(|list| list.der.clone()).collect()
    }

    /// Sets of lists in which each issuer name has one signer. There is one set, unless CAs share a name.
    pub fn unambiguous_sets(&self) -> Vec<Vec<Der>> {
        let mut signers: BTreeMap<&Vec<u8>, Vec<&Vec<u8>>> = BTreeMap::new();
        for list in &self.0 {
            let known = signers.entry(&list.issuer).or_default();
            if !known.contains(&&list.signer) {
                known.push(&list.signer);
            }
        }
        let set = |index: usize| {
            let is_chosen = |list: &&List| {
                let known = &signers[&list.issuer];
                *known[index % known.len()] == list.signer
            };
            self.0.iter().filter(is_chosen).map(|list| list.der.clone()).collect()
        };
        (0..signers.values().map(Vec::len).max().unwrap_or(1)).map(set).collect()
    }
}

/// Verifiers that differ only in their set of CRLs. A set fails on the signature if its list is a namesake's.
#[derive(Debug)]
pub(super) struct AnyListSet(Vec<Arc<dyn ClientCertVerifier>>);

impl AnyListSet {
    /// `verifiers` must not be empty.
    pub fn combine(mut verifiers: Vec<Arc<dyn ClientCertVerifier>>) -> Arc<dyn ClientCertVerifier> {
        if verifiers.len() == 1 { verifiers.remove(0) } else { Arc::new(Self(verifiers)) }
    }
}

impl ClientCertVerifier for AnyListSet {
    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        use CertificateError::{BadSignature, Revoked};
        let precedence = |result: &Result<ClientCertVerified, Error>| match result {
            Err(Error::InvalidCertificate(Revoked)) => 0,
            Ok(_) => 1,
            Err(Error::InvalidCertificate(BadSignature) | Error::InvalidCertRevocationList(_)) => 3,
            Err(_) => 2,
        };
        let results =
            self.0.iter().map(|verifier| verifier.verify_client_cert(certificate, intermediates, now));
        results.min_by_key(precedence).expect("there is at least one verifier")
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0[0].client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0[0].root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0[0].verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0[0].verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0[0].supported_verify_schemes()
    }
}
