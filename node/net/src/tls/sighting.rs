//! What is remembered of a client certificate whose holder has completed a handshake.

use auth::{Certificate, CertificateName};
use aws_lc_rs::digest;
use mqtt::Tenant;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

/// Longer names are abbreviated, so that a sighting has a bounded size.
const TEXT_MAX_BYTES: usize = 160;
/// RFC 5280's limit.
const SERIAL_MAX_BYTES: usize = 20;
/// The longest path that the verifier builds.
const INTERMEDIATES_MAX: usize = 6;

/// The certificate that a device has presented. Nodes exchange and store this type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    /// Identifies the device across renewals, also by another CA.
    pub device: u64,
    /// Identifies the certificate as a revocation list does.
    pub certificate: u64,
    pub name: Box<str>,
    pub issuer: Box<str>,
    /// In hexadecimal.
    pub serial: Box<str>,
    /// The fixed tenant of the listener.
    pub tenant: Option<Box<str>>,
    /// Unix time in seconds.
    pub valid_from_s: i64,
    /// The earliest expiry of the certificate and its intermediates, as Unix time in seconds.
    pub expires_at_s: i64,
    /// Unix time in milliseconds.
    pub seen_at_ms: u64,
}

/// A sighting that still lacks the alternative name, which `auth.certificate_name` selects.
#[derive(Debug)]
pub(super) struct PendingSighting {
    sighting: Sighting,
    has_common_name: bool,
    dns_name: Option<Box<str>>,
    email: Option<Box<str>>,
    uri: Option<Box<str>>,
}

impl PendingSighting {
    /// `chain` is verified, and `names` are those of its first certificate.
    pub fn new(
        chain: &[CertificateDer<'_>],
        names: &Certificate,
        tenant: Option<&Tenant>,
        now_ms: u64,
    ) -> Option<Self> {
        let (leaf, intermediates) = chain.split_first()?;
        let (_, leaf) = X509Certificate::from_der(leaf).ok()?;
        let tenant = tenant.map(Tenant::name);
        let serial = leaf.raw_serial().iter().skip_while(|byte| **byte == 0).take(SERIAL_MAX_BYTES);
        let sighting = Sighting {
            device: device_id(tenant.unwrap_or_default(), leaf.subject()),
            certificate: certificate_id(leaf.issuer(), leaf.raw_serial()),
            name: displayable(&leaf.subject().to_string()),
            issuer: displayable(&leaf.issuer().to_string()),
            serial: serial.flat_map(|byte| [byte >> 4, byte & 15]).map(hex_digit).collect(),
            tenant: tenant.map(Box::from),
            valid_from_s: leaf.validity().not_before.timestamp(),
            expires_at_s: chain_expiry_s(&leaf, intermediates, (now_ms / 1_000) as i64),
            seen_at_ms: now_ms,
        };
        let first = |names: &[Box<str>]| names.first().map(|name| displayable(name));
        Some(Self {
            sighting,
            has_common_name: names.common_name.is_some(),
            dns_name: first(&names.dns_names),
            email: first(&names.emails),
            uri: first(&names.uris),
        })
    }

    /// Devices that are named by an alternative name often share their subject, so that name tells them apart.
    pub fn complete(self, field: CertificateName) -> Sighting {
        let Self { mut sighting, has_common_name, dns_name, email, uri } = self;
        let alternative = match field {
            CertificateName::CommonName if has_common_name => None,
            CertificateName::CommonName => uri.or(dns_name).or(email),
            CertificateName::DnsName => dns_name,
            CertificateName::Email => email,
            CertificateName::Uri => uri,
        };
        if let Some(alternative) = alternative {
            sighting.device = hash([&sighting.device.to_be_bytes()[..], alternative.as_bytes()]);
            sighting.name = match &*sighting.name {
                "" => alternative,
                subject => format!("{alternative} ({subject})").into(),
            };
        }
        sighting
    }
}

fn hex_digit(nibble: u8) -> char {
    char::from(b"0123456789abcdef"[usize::from(nibble)])
}

fn hash<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut context = digest::Context::new(&digest::SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    u64::from_be_bytes(*context.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

pub(super) fn certificate_id(issuer: &X509Name<'_>, serial: &[u8]) -> u64 {
    hash([issuer.as_raw(), serial])
}

/// Ignores the order and the string types of the attributes, in which CAs differ.
fn device_id(tenant: &str, subject: &X509Name<'_>) -> u64 {
    let attributes = subject.iter_attributes();
    let mut attributes: Vec<_> = attributes.map(|it| [it.attr_type().as_bytes(), it.as_slice()]).collect();
    attributes.sort_unstable();
    hash([tenant.as_bytes()].into_iter().chain(attributes.into_iter().flatten()))
}

/// Follows the issuers, because a client may send certificates that the verifier has not used.
fn chain_expiry_s(leaf: &X509Certificate<'_>, intermediates: &[CertificateDer<'_>], now_s: i64) -> i64 {
    let expiry_s = |certificate: &X509Certificate<'_>| certificate.validity().not_after.timestamp();
    let candidates: Vec<_> = intermediates
        .iter()
        .take(INTERMEDIATES_MAX)
        .filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1))
        // The expiry of a root is not enforced.
        .filter(|ca| ca.subject() != ca.issuer() && expiry_s(ca) >= now_s)
        .collect();
    let mut earliest_s = expiry_s(leaf);
    let mut issuer = leaf.issuer().as_raw();
    for _ in 0..candidates.len() {
        let issuers = candidates.iter().filter(|ca| ca.subject().as_raw() == issuer);
        let Some(ca) = issuers.max_by_key(|ca| expiry_s(ca)) else { break };
        earliest_s = earliest_s.min(expiry_s(ca));
        issuer = ca.issuer().as_raw();
    }
    earliest_s
}

/// Replaces control and formatting characters, and abbreviates. A hash keeps altered names distinct.
fn displayable(text: &str) -> Box<str> {
    let is_unsafe = |c: char| {
        c.is_control()
            || matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
    };
    if text.len() <= TEXT_MAX_BYTES && !text.contains(is_unsafe) {
        return text.into();
    }
    let suffix = format!("…{:08x}", hash([text.as_bytes()]) >> 32);
    let mut shown = String::new();
    for c in text.chars().map(|c| if is_unsafe(c) { '?' } else { c }) {
        if shown.len() + c.len_utf8() + suffix.len() > TEXT_MAX_BYTES {
            break;
        }
        shown.push(c);
    }
    (shown + &suffix).into()
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
        date_time_ymd,
    };

    use super::*;
    use crate::tls::client_certificate;

    const CN: DnType = DnType::CommonName;
    const O: DnType = DnType::OrganizationName;

    fn params(subject: &[(DnType, &str)], hosts: &[&str], until_year: i32) -> CertificateParams {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name = DistinguishedName::new();
        for (attribute, value) in subject {
            params.distinguished_name.push(attribute.clone(), *value);
        }
        params.not_after = date_time_ymd(until_year, 1, 1);
        params
    }

    fn sight(chain: &[CertificateDer<'_>], field: CertificateName) -> Sighting {
        let names = client_certificate::parse(&chain[0]).unwrap();
        PendingSighting::new(chain, &names, None, 1_700_000_000_000).unwrap().complete(field)
    }

    fn self_signed(subject: &[(DnType, &str)], hosts: &[&str], field: CertificateName) -> Sighting {
        let certificate = params(subject, hosts, 2040).self_signed(&KeyPair::generate().unwrap()).unwrap();
        sight(&[certificate.der().clone()], field)
    }

    #[test]
    fn a_device_is_identified_by_its_subject_and_the_name_that_it_logs_in_with() {
        use CertificateName::{CommonName, DnsName};
        let id = |subject: &[(DnType, &str)], host, field| self_signed(subject, &[host], field).device;
        let meter = [(CN, "meter"), (O, "acme")];
        assert_eq!(id(&meter, "a", CommonName), id(&[(O, "acme"), (CN, "meter")], "b", CommonName));
        assert_ne!(id(&meter, "a", CommonName), id(&[(CN, "meter"), (O, "other")], "a", CommonName));
        assert_ne!(id(&meter, "a", DnsName), id(&meter, "b", DnsName));
        assert_ne!(id(&[(O, "acme")], "a", CommonName), id(&[(O, "acme")], "b", CommonName));
        assert_eq!(&*self_signed(&[(O, "acme")], &["a"], CommonName).name, "a (O=acme)");
    }

    #[test]
    fn hostile_names_are_bounded_printable_and_distinct() {
        let long = "é".repeat(5_000);
        let mut names = std::collections::BTreeSet::new();
        for name in [&format!("{long}1"), &format!("{long}2"), "a\nb", "a\u{1b}b", "a\u{202e}b"] {
            let sighting = self_signed(&[(CN, name)], &[], CertificateName::CommonName);
            for text in [&sighting.name, &sighting.issuer] {
                assert!(
                    text.len() <= TEXT_MAX_BYTES && !text.contains(['\n', '\u{1b}', '\u{202e}']),
                    "{text}"
                );
            }
            assert!(names.insert(sighting.name));
        }
    }

    #[test]
    fn only_an_intermediate_on_the_path_shortens_the_validity() {
        let key = || KeyPair::generate().unwrap();
        let ca = |name, year| {
            let mut params = params(&[(CN, name)], &[], year);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params
        };
        let root = CertifiedIssuer::self_signed(ca("root", 2031), key()).unwrap();
        let issuing = CertifiedIssuer::signed_by(ca("issuing", 2035), key(), &root).unwrap();
        let unrelated = CertifiedIssuer::signed_by(ca("unrelated", 2030), key(), &root).unwrap();
        let leaf = params(&[(CN, "meter")], &[], 2040).signed_by(&key(), &issuing).unwrap();
        let chain = [leaf.der(), unrelated.der(), issuing.der(), root.der()].map(Clone::clone);
        let expires_at_s = sight(&chain, CertificateName::CommonName).expires_at_s;
        assert_eq!(expires_at_s, date_time_ymd(2035, 1, 1).unix_timestamp());
    }
}
