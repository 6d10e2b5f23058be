//! Extracts the names from a verified client certificate.

use auth::{Certificate, SubjectAttribute};
use x509_parser::asn1_rs::{BmpString, Tag, UniversalString};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate};

/// The bytes are not exactly one DER-encoded certificate [RFC 5280, 4.1].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid certificate")]
pub(super) struct UnreadableCertificate;

/// The value of a name's attribute, in any encoding of a DirectoryString [RFC 5280, 4.1.2.4]. `None`: it is not text.
pub fn attribute_text(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = attribute.attr_value();
    match value.tag() {
        Tag::BmpString if value.data.len().is_multiple_of(2) => {
            Some(BmpString::try_from(value).ok()?.string())
        }
        Tag::UniversalString => Some(UniversalString::try_from(value).ok()?.string()),
        // Nobody implements T.61: issuers write UTF-8 or Latin-1.
        Tag::TeletexString => Some(match str::from_utf8(value.data) {
            Ok(text) => text.to_owned(),
            Err(_) => value.data.iter().copied().map(char::from).collect(),
        }),
        _ => attribute.as_str().ok().map(str::to_owned),
    }
}

fn subject_attribute<'a>(all: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>) -> SubjectAttribute {
    let values: Vec<_> = all.map(attribute_text).collect();
    SubjectAttribute::new(values.iter().map(Option::as_deref))
}

pub(super) fn parse(der: &[u8]) -> Result<Certificate, UnreadableCertificate> {
    let (rest, certificate) = X509Certificate::from_der(der).map_err(|_| UnreadableCertificate)?;
    if !rest.is_empty() {
        return Err(UnreadableCertificate);
    }
    let alternative = certificate.subject_alternative_name().map_err(|_| UnreadableCertificate)?;
    let alternatives = alternative.map_or(&[][..], |extension| &extension.value.general_names);
    let mut common_names = certificate.subject().iter_common_name();
    let common_name = match (common_names.next(), common_names.next()) {
        (Some(only), None) => attribute_text(only),
        _ => None,
    };
    let dns_names = alternatives.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(*name),
        _ => None,
    });
    let emails = alternatives.iter().filter_map(|name| match name {
        GeneralName::RFC822Name(name) => Some(*name),
        _ => None,
    });
    let uris = alternatives.iter().filter_map(|name| match name {
        GeneralName::URI(name) => Some(*name),
        _ => None,
    });
    let subject = certificate.subject();
    Ok(Certificate {
        organization: subject_attribute(subject.iter_organization()),
        organizational_unit: subject_attribute(subject.iter_organizational_unit()),
        issued_at_ms: Some(super::issuance::earliest_ms(&certificate)),
        ..Certificate::new(common_name.as_deref(), dns_names, emails, uris)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair, SanType};

    use super::*;

    fn certificate(common_names: &[&str], alternatives: Vec<SanType>) -> Vec<u8> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for name in common_names {
            params.distinguished_name.push(DnType::CommonName, DnValue::Utf8String((*name).to_owned()));
        }
        params.distinguished_name.push(DnType::OrganizationName, "Rookery");
        params.subject_alt_names = alternatives;
        let key = KeyPair::generate().expect("a key");
        params.self_signed(&key).expect("a certificate").der().to_vec()
    }

    fn ia5<T: TryFrom<String>>(text: &str) -> T {
        T::try_from(text.to_owned()).ok().expect("ASCII")
    }

    #[test]
    fn names_of_every_kind() {
        let der = certificate(
            &["Dörte"],
            vec![
                SanType::DnsName(ia5("sensor-7.example.org")),
                SanType::IpAddress("192.0.2.1".parse().expect("an address")),
                SanType::Rfc822Name(ia5("doerte@example.org")),
                SanType::URI(ia5("spiffe://example.org/sensor/7")),
                SanType::DnsName(ia5("other.example.org")),
            ],
        );
        let found = parse(&der).expect("a certificate");
        assert_eq!(found.common_name.as_deref(), Some("Dörte"));
        assert_eq!(*found.dns_names, ["sensor-7.example.org", "other.example.org"].map(Box::<str>::from));
        assert_eq!(*found.emails, ["doerte@example.org"].map(Box::<str>::from));
        assert_eq!(*found.uris, ["spiffe://example.org/sensor/7"].map(Box::<str>::from));
        let bare = parse(&certificate(&[], vec![])).expect("a certificate");
        let organization = SubjectAttribute::Value("Rookery".into());
        let issued_at_ms =
            Some(CertificateParams::default().not_before.unix_timestamp().unsigned_abs() * 1_000);
        assert_eq!(bare, Certificate { organization, issued_at_ms, ..Certificate::default() });
    }

    #[test]
    fn names_in_older_encodings() {
        for (value, name) in [
            (DnValue::TeletexString("pump_7".try_into().expect("ASCII")), "pump_7"),
            (DnValue::BmpString("Dörte".try_into().expect("UCS-2")), "Dörte"),
            (DnValue::UniversalString("Dörte".try_into().expect("UCS-4")), "Dörte"),
        ] {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, value.clone());
            params.distinguished_name.push(DnType::OrganizationName, value);
            let certificate =
                params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
            let found = parse(certificate.der()).expect("a certificate");
            assert_eq!(found.common_name.as_deref(), Some(name));
            assert_eq!(found.organization, SubjectAttribute::Value(name.into()));
        }
    }

    #[test]
    fn a_misleading_name_is_left_out() {
        let long = "x".repeat(Certificate::NAME_MAX_BYTES + 1);
        for unfit in ["admin\0.example.org", "a\nb", "a\u{9b}b", "", &long] {
            let der = certificate(&[unfit], vec![SanType::DnsName(ia5("fit"))]);
            let found = parse(&der).expect("a certificate");
            assert_eq!(found.common_name, None, "{unfit:?}");
            assert_eq!(*found.dns_names, ["fit"].map(Box::<str>::from));
            assert_eq!(Certificate::named(unfit), None);
        }
        let der = certificate(&["x"], vec![SanType::URI(ia5("urn:a\r\nb")), SanType::DnsName(ia5("\u{7f}"))]);
        let found = parse(&der).expect("a certificate");
        assert_eq!((found.uris.len(), found.dns_names.len()), (0, 0));
        assert_eq!(Certificate::named("x").expect("fit").common_name.as_deref(), Some("x"));
    }

    #[test]
    fn the_number_of_names_is_bounded() {
        let many = (0..100).map(|i| SanType::DnsName(ia5(&format!("d{i}")))).collect();
        let found = parse(&certificate(&["x"], many)).expect("a certificate");
        assert_eq!(found.dns_names.len(), Certificate::NAMES_MAX);
    }

    #[test]
    fn trailing_bytes_are_an_error() {
        let mut der = certificate(&["x"], vec![]);
        der.push(0);
        assert_eq!(parse(&der), Err(UnreadableCertificate));
    }

    proptest! {
        #[test]
        fn any_bytes(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse(&bytes);
        }

        #[test]
        fn any_damage(at in 0usize..400, to in any::<u8>()) {
            use std::sync::OnceLock;
            static DER: OnceLock<Vec<u8>> = OnceLock::new();
            let whole = DER.get_or_init(|| certificate(&["x"], vec![SanType::DnsName(ia5("d"))]));
            let mut der = whole.clone();
            let at = at % der.len();
            der[at] = to;
            let plain = |name: &str| !name.contains(char::is_control);
            if let Ok(found) = parse(&der) {
                prop_assert!(found.common_name.iter().chain(&found.dns_names).all(|name| plain(name)));
            }
            prop_assert!(parse(&der[..at]).is_err());
        }
    }
}
