//! The validity periods of a listener's certificates and revocation lists.

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::error::X509Error;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

/// A new certificate may come from a machine whose clock is slightly ahead.
const CLOCK_TOLERANCE_S: i64 = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Certificate,
    /// An issuer in the chain that clients are sent.
    Intermediate,
    /// A trust anchor for client certificates. Its own expiry is not enforced.
    ClientCa,
    RevocationList,
}

/// Times are Unix time in seconds.
#[derive(Clone, Debug)]
pub struct Validity {
    /// The configuration key of its file.
    pub key: &'static str,
    pub role: Role,
    /// For a revocation list, the issuer.
    pub subject: String,
    pub from_s: i64,
    pub until_s: i64,
}

#[derive(Debug, Default)]
pub(super) struct Inventory {
    pub items: Vec<Validity>,
    /// Why the revocation lists do not fit the CAs.
    crl_mismatch: Option<String>,
}

fn parse<'a>(all: &'a [CertificateDer<'_>]) -> impl Iterator<Item = X509Certificate<'a>> {
    all.iter().filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1))
}

impl Inventory {
    fn add(&mut self, key: &'static str, role: Role, certificate: &X509Certificate<'_>) {
        let (subject, validity) = (certificate.subject().to_string(), certificate.validity());
        self.items.push(Validity {
            key,
            role,
            subject,
            from_s: validity.not_before.timestamp(),
            until_s: validity.not_after.timestamp(),
        });
    }

    pub fn add_chain(&mut self, key: &'static str, chain: &[CertificateDer<'_>]) {
        for (index, certificate) in parse(chain).enumerate() {
            self.add(key, if index == 0 { Role::Certificate } else { Role::Intermediate }, &certificate);
        }
    }

    pub fn add_trust(&mut self, cas: &[CertificateDer<'_>], lists: &[CertificateRevocationListDer<'_>]) {
        let cas: Vec<_> = parse(cas).collect();
        cas.iter().for_each(|ca| self.add("ca_file", Role::ClientCa, ca));
        let mut covers_a_ca = lists.is_empty();
        for (_, list) in lists.iter().filter_map(|der| CertificateRevocationList::from_der(der).ok()) {
            let subject = list.issuer().to_string();
            // The list of an intermediate cannot be checked: only clients have its certificate.
            let mut issuers = cas.iter().filter(|ca| ca.subject() == list.issuer()).peekable();
            if issuers.peek().is_some() {
                covers_a_ca = true;
                if issuers.all(|ca| {
                    list.verify_signature(ca.public_key()) == Err(X509Error::SignatureVerificationError)
                }) {
                    self.crl_mismatch =
                        Some(format!("the list of {subject} is not signed by that CA in ca_file"));
                }
            }
            if let Some(end) = list.next_update() {
                let (from_s, until_s) = (list.last_update().timestamp(), end.timestamp());
                self.items.push(Validity {
                    key: "crl_file",
                    role: Role::RevocationList,
                    subject,
                    from_s,
                    until_s,
                });
            }
        }
        if !covers_a_ca {
            self.crl_mismatch = Some("none of its lists is from a CA in ca_file".to_owned());
        }
    }

    /// What makes handshakes fail at this time, by configuration key.
    fn defects(&self, now_s: i64) -> impl Iterator<Item = (&'static str, String)> {
        let outdated =
            self.items.iter().filter_map(move |Validity { key, role, subject, from_s, until_s }| {
                let what = match role {
                    Role::RevocationList if *until_s <= now_s => {
                        format!("the revocation list of {subject} has expired")
                    }
                    Role::RevocationList | Role::ClientCa => return None,
                    _ if *until_s <= now_s => format!("the certificate for {subject} has expired"),
                    _ if *from_s > now_s + CLOCK_TOLERANCE_S => {
                        format!("the certificate for {subject} is not valid yet")
                    }
                    _ => return None,
                };
                Some((*key, what))
            });
        outdated.chain(self.crl_mismatch.clone().map(|what| ("crl_file", what)))
    }

    /// A defect in a file whose predecessor works. One that is broken already must not block a reload.
    pub fn regression(&self, previous: &Self, now_s: i64) -> Option<(&'static str, String)> {
        self.defects(now_s).find(|(key, _)| previous.defects(now_s).all(|(broken, _)| broken != *key))
    }
}
