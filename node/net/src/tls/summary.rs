//! What operators need to know about a listener's certificate.

use std::net::IpAddr;

use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

#[derive(Debug, Default)]
pub(super) struct CertificateSummary {
    /// The DNS names and IP addresses among its subject alternative names.
    hosts: Vec<String>,
}

impl CertificateSummary {
    pub fn parse(der: &[u8]) -> Self {
        let Ok((_, certificate)) = X509Certificate::from_der(der) else { return Self::default() };
        let extension = certificate.subject_alternative_name().ok().flatten();
        let names = extension.iter().flat_map(|extension| &extension.value.general_names);
        let hosts = names.filter_map(host).collect();
        Self { hosts }
    }

    /// The first of `preferred` that the certificate is valid for, or else its first name without a wildcard.
    pub fn valid_host(&self, preferred: &[&str]) -> Option<String> {
        let covered = preferred.iter().copied().find(|host| self.hosts.iter().any(|name| covers(name, host)));
        covered.map(str::to_owned).or_else(|| self.hosts.iter().find(|name| !name.contains('*')).cloned())
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

fn covers(name: &str, host: &str) -> bool {
    match name.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suggested_host_is_one_that_the_certificate_covers() {
        let names = ["*.example.org", "mqtt.test", "10.0.0.1", "::1"].map(String::from);
        let issued = rcgen::generate_simple_self_signed(names).unwrap();
        let summary = CertificateSummary::parse(issued.cert.der());
        for host in ["N1.Example.org", "10.0.0.1", "::1"] {
            assert_eq!(summary.valid_host(&["other", host]).as_deref(), Some(host));
        }
        for host in ["example.org", "a.b.example.org", "10.0.0.2"] {
            assert_eq!(summary.valid_host(&[host]).as_deref(), Some("mqtt.test"));
        }
        assert_eq!(CertificateSummary::parse(b"invalid").valid_host(&["a"]), None);
    }
}
