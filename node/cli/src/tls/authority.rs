//! A private CA. Its certificates follow RFC 5280 strictly, as OpenSSL's `-x509_strict` and Python 3.13 require.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use net::issuance::{BACKDATE, SERIAL_BYTES, SERIAL_PREFIX};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationListParams, CustomExtension,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PublicKeyData, RevokedCertParams, RsaKeySize, SubjectPublicKeyInfo,
};
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;
use util::env;
use x509_parser::error::X509Error;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::files::usage;
use crate::exit::{Exit, Failure};
use crate::out;

const VALIDITY_MAX: Duration = Duration::from_secs(100 * 366 * 86_400);
const NAME_MAX_CHARS: usize = 64;

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Self {
        Self::new(Exit::Error, format!("cannot create the certificate: {error}"))
    }
}

fn now() -> OffsetDateTime {
    OffsetDateTime::UNIX_EPOCH + Duration::from_secs(env::wall_ms() / 1_000)
}

pub fn now_s() -> i64 {
    now().unix_timestamp()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().concat()
}

/// A serial number as OpenSSL prints it.
pub fn serial_hex(serial: &[u8]) -> String {
    let padding = serial.iter().take_while(|byte| **byte == 0).count();
    hex(&serial[padding.min(serial.len().saturating_sub(1))..])
}

/// SHA-256, truncated to 128 bits.
pub fn fingerprint(bytes: &[u8]) -> String {
    hex(&digest(&SHA256, bytes).as_ref()[..16])
}

pub fn key_fingerprint(certificate: &X509Certificate<'_>) -> String {
    fingerprint(&certificate.public_key().subject_public_key.data)
}

/// How long a certificate was issued for.
pub fn validity_of(certificate: &X509Certificate<'_>) -> Duration {
    let validity = certificate.validity();
    let total = (validity.not_after.to_datetime() - validity.not_before.to_datetime()).unsigned_abs();
    if total > BACKDATE { total - BACKDATE } else { total }
}

pub fn is_due(certificate: &X509Certificate<'_>) -> bool {
    certificate.validity().not_after.to_datetime() - validity_of(certificate) / 3 <= now()
}

pub fn new_key(rsa: Option<RsaKeySize>) -> Result<KeyPair, Failure> {
    Ok(match rsa {
        Some(size) => KeyPair::generate_rsa_for(&rcgen::PKCS_RSA_SHA256, size)?,
        // Not rcgen's default, P-384: it makes handshakes slower, and many devices lack it.
        None => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?,
    })
}

fn check_validity(validity: Duration) -> Result<(), Failure> {
    if !(Duration::from_secs(1)..=VALIDITY_MAX).contains(&validity) {
        return Err(usage("the validity must be between 1s and 100 years, such as 365d"));
    }
    Ok(())
}

fn template(validity: Duration) -> Result<CertificateParams, Failure> {
    check_validity(validity)?;
    // rcgen would derive the serial number from the key, which a renewal keeps.
    let mut serial = vec![SERIAL_PREFIX; SERIAL_BYTES];
    aws_lc_rs::rand::fill(&mut serial[1..])
        .map_err(|_| Failure::new(Exit::Error, "the system random number generator failed"))?;
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (now() - BACKDATE, now() + validity);
    params.serial_number = Some(serial.into());
    params.distinguished_name = DistinguishedName::new();
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

pub fn server(hosts: &[String], validity: Duration) -> Result<CertificateParams, Failure> {
    let is_valid = |host: &&String| {
        rustls::pki_types::ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).is_ok()
    };
    if let Some(host) = hosts.iter().find(|host| !is_valid(host)) {
        return Err(usage(format!(
            "{host:?} is not a DNS name or IP address: separate hosts by spaces, without a scheme or port"
        )));
    }
    let mut params = template(validity)?;
    params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
    let name = hosts.iter().find(|host| host.len() <= NAME_MAX_CHARS);
    params.distinguished_name.push(DnType::CommonName, name.map_or("Rookery", String::as_str));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    Ok(params)
}

pub fn device(
    name: &str,
    organization: Option<&str>,
    validity: Duration,
) -> Result<CertificateParams, Failure> {
    let mut params = template(validity)?;
    for (attribute, value) in [(DnType::OrganizationName, organization), (DnType::CommonName, Some(name))] {
        let Some(value) = value else { continue };
        if !(1..=NAME_MAX_CHARS).contains(&value.chars().count()) {
            return Err(usage(format!(
                "{value:?}: a name in a certificate must have 1 to {NAME_MAX_CHARS} characters"
            )));
        }
        params.distinguished_name.push(attribute, value);
    }
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

pub fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Failure> {
    let (_, certificate) =
        X509Certificate::from_der(der).map_err(|error| usage(format!("invalid certificate: {error}")))?;
    Ok(certificate)
}

/// The public half of a CA.
#[derive(Clone)]
pub struct Ca {
    /// The fingerprint of its public key, which survives a reissue of its certificate.
    pub id: String,
    pub der: CertificateDer<'static>,
}

impl Ca {
    pub fn new(certificate: &X509Certificate<'_>) -> Self {
        Self { id: key_fingerprint(certificate), der: certificate.as_raw().to_vec().into() }
    }

    pub fn has_signed(&self, certificate: &X509Certificate<'_>) -> bool {
        parse(&self.der).is_ok_and(|ca| certificate.verify_signature(Some(ca.public_key())).is_ok())
    }

    /// A list whose signature algorithm is unsupported counts too: to ignore it would undo its revocations.
    pub fn has_signed_list(&self, list: &CertificateRevocationList<'_>) -> bool {
        parse(&self.der).is_ok_and(|ca| {
            list.issuer() == ca.subject()
                && list.verify_signature(ca.public_key()) != Err(X509Error::SignatureVerificationError)
        })
    }
}

pub struct Authority {
    pub ca: Ca,
    issuer: Issuer<'static, KeyPair>,
    key_id: KeyIdMethod,
    expires: OffsetDateTime,
}

impl Authority {
    pub fn create(key: KeyPair, validity: Duration) -> Result<Self, Failure> {
        let mut params = template(validity)?;
        // A device may trust two of them during a migration, and some stacks look up only the first of a name.
        params
            .distinguished_name
            .push(DnType::CommonName, format!("Rookery CA {:08x}", env::random_below(1 << 32)));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key)?;
        Self::open(&parse(certificate.der())?, key)
    }

    pub fn open(certificate: &X509Certificate<'_>, key: KeyPair) -> Result<Self, Failure> {
        let expires = certificate.validity().not_after.to_datetime();
        if !certificate.is_ca() || certificate.public_key().subject_public_key.as_ref() != key.der_bytes() {
            return Err(usage("ca.pem is not the CA certificate of ca.key: restore the matching files"));
        }
        let issuer = Issuer::from_ca_cert_der(&certificate.as_raw().into(), key)?;
        // rcgen keeps one attribute of each type, and verifiers compare the names byte by byte.
        let probe = CertificateParams::default().signed_by(issuer.key(), &issuer)?;
        if !X509Certificate::from_der(probe.der())
            .is_ok_and(|(_, probe)| probe.issuer().as_raw() == certificate.subject().as_raw())
        {
            return Err(usage(
                "the subject of ca.pem repeats an attribute, which is not supported: issue with OpenSSL",
            ));
        }
        if !certificate.key_usage().is_ok_and(|usage| usage.is_some()) {
            out::say("warning: ca.pem has no keyUsage, so strict clients such as Python 3.13 reject it");
        }
        if certificate.subject() != certificate.issuer() {
            out::say("warning: ca.pem is an intermediate: append it to each new certificate");
        }
        let key_id = certificate.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(KeyIdMethod::PreSpecified(id.0.to_vec())),
            _ => None,
        });
        Ok(Self { ca: Ca::new(certificate), issuer, key_id: key_id.unwrap_or(KeyIdMethod::Sha256), expires })
    }

    pub fn expires_at_s(&self) -> i64 {
        self.expires.unix_timestamp()
    }

    /// An expired CA issues no certificates, but can still be rotated and sign CRLs.
    pub fn ensure_unexpired(&self) -> Result<(), Failure> {
        if self.expires <= now() {
            return Err(usage("the CA has expired: replace it with `rookery tls rotate-ca`"));
        }
        Ok(())
    }

    pub fn is_rsa(&self) -> bool {
        self.key().algorithm() == &rcgen::PKCS_RSA_SHA256
    }

    pub fn key(&self) -> &KeyPair {
        self.issuer.key()
    }

    pub fn sign(
        &self,
        mut params: CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<Certificate, Failure> {
        self.ensure_unexpired()?;
        if params.not_after > self.expires {
            out::say(&format!(
                "warning: the CA expires on {}, and the certificate with it",
                self.expires.date()
            ));
            params.not_after = self.expires;
        }
        Ok(params.signed_by(key, &self.issuer)?)
    }

    /// Returns PEM. `number` is big-endian.
    pub fn sign_crl(
        &self,
        revoked_certs: Vec<RevokedCertParams>,
        number: Vec<u8>,
        validity: Duration,
    ) -> Result<String, Failure> {
        check_validity(validity)?;
        let params = CertificateRevocationListParams {
            this_update: now(),
            next_update: now() + validity,
            crl_number: number.into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: self.key_id.clone(),
        };
        params.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(|error| match error {
            rcgen::Error::IssuerNotCrlSigner => usage(
                "the keyUsage of ca.pem lacks cRLSign: reissue the CA certificate with it, or ban the device's user",
            ),
            other => Failure::new(Exit::Error, format!("cannot sign the CRL: {other}")),
        })
    }

    /// Signs the same subject, key and extensions again. The private key may stay on its device.
    pub fn renew(&self, old: &X509Certificate<'_>, validity: Duration) -> Result<Certificate, Failure> {
        let unsupported =
            || usage("it has a name or an extension that cannot be copied: issue a new certificate");
        let mut params = template(validity)?;
        for attribute in old.subject().iter_attributes() {
            let kind =
                DnType::from_oid(&attribute.attr_type().iter().ok_or_else(unsupported)?.collect::<Vec<_>>());
            if params.distinguished_name.get(&kind).is_some() {
                return Err(unsupported());
            }
            params.distinguished_name.push(kind, net::attribute_text(attribute).ok_or_else(unsupported)?);
        }
        for extension in old.extensions() {
            use ParsedExtension::{AuthorityKeyIdentifier, BasicConstraints, SubjectKeyIdentifier};
            if !matches!(
                extension.parsed_extension(),
                AuthorityKeyIdentifier(_) | BasicConstraints(_) | SubjectKeyIdentifier(_)
            ) {
                let oid: Vec<_> = extension.oid.iter().ok_or_else(unsupported)?.collect();
                let mut copy = CustomExtension::from_oid_content(&oid, extension.value.to_vec());
                copy.set_criticality(extension.critical);
                params.custom_extensions.push(copy);
            }
        }
        self.sign(params, &SubjectPublicKeyInfo::from_der(old.public_key().raw)?)
    }
}
