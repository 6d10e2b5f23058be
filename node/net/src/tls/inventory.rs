//! The validity periods of a listener's certificates and revocation lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use x509_parser::error::X509Error;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use super::sighting::certificate_id;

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
    pub revoked: Arc<BTreeSet<u64>>,
    /// The trusted CAs, and the issuers of the revocation lists, in DER.
    pub authorities: Vec<Vec<u8>>,
    /// Why the revocation lists do not fit the CAs.
    crl_mismatch: Option<String>,
    /// What a successor must keep: the key of a file, the error without it, and whether it is there.
    traits: Vec<(&'static str, String, bool)>,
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
        if let Some(leaf) = parse(chain).next() {
            let is_for_servers = leaf
                .extended_key_usage()
                .ok()
                .flatten()
                .is_none_or(|usage| usage.value.server_auth || usage.value.any);
            let has_hosts = leaf.subject_alternative_name().is_ok_and(|names| names.is_some());
            self.traits.push((
                key,
                "it is not a server certificate with a subjectAltName".to_owned(),
                is_for_servers && has_hosts,
            ));
            let has_issuer = parse(chain)
                .any(|other| other.subject() == leaf.issuer() && other.subject() != other.issuer());
            self.traits.push((key, format!("the intermediate {} is missing", leaf.issuer()), has_issuer));
        }
        for (index, certificate) in parse(chain).enumerate() {
            self.add(key, if index == 0 { Role::Certificate } else { Role::Intermediate }, &certificate);
        }
    }

    pub fn add_trust(&mut self, cas: &[CertificateDer<'_>], lists: &[CertificateRevocationListDer<'_>]) {
        let cas: Vec<_> = parse(cas).collect();
        cas.iter().for_each(|ca| self.add("ca_file", Role::ClientCa, ca));
        // A self-signed client certificate can be its own trust anchor.
        let has_ca = cas.iter().any(|ca| ca.is_ca() || ca.subject() == ca.issuer());
        self.traits.push(("ca_file", "it contains no CA certificate".to_owned(), has_ca));
        let lists: Vec<_> =
            lists.iter().filter_map(|der| Some(CertificateRevocationList::from_der(der).ok()?.1)).collect();
        for ca in &cas {
            let is_covered = lists.is_empty() || lists.iter().any(|list| list.issuer() == ca.subject());
            self.traits.push(("crl_file", format!("the list of {} is missing", ca.subject()), is_covered));
            // The list with its name may be that of another CA, which has the same name.
            let has_own = lists.is_empty()
                || lists.iter().any(|list| {
                    list.issuer() == ca.subject()
                        && list.verify_signature(ca.public_key())
                            != Err(X509Error::SignatureVerificationError)
                });
            let key = &ca.public_key().subject_public_key.data;
            let error = format!("the list of {} (key {:08x}) is missing", ca.subject(), crc32c::crc32c(key));
            self.traits.push(("crl_file", error, has_own));
        }
        let revoked = lists.iter().flat_map(|list| {
            list.iter_revoked_certificates().map(|entry| certificate_id(list.issuer(), entry.raw_serial()))
        });
        self.revoked = Arc::new(revoked.collect());
        let issuers = lists.iter().map(|list| list.issuer().as_raw().to_vec());
        self.authorities = cas.iter().map(|ca| ca.as_raw().to_vec()).chain(issuers).collect();
        let mut covers_a_ca = lists.is_empty();
        for list in &lists {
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
        let defects =
            self.defects(now_s).filter(|(key, _)| previous.defects(now_s).all(|(broken, _)| broken != *key));
        let lost = self
            .traits
            .iter()
            .filter(|(key, error, has)| !has && previous.traits.contains(&(key, error.clone(), true)));
        defects.chain(lost.map(|(key, error, _)| (*key, error.clone()))).next()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    };

    use super::*;

    #[test]
    fn a_chain_must_keep_its_intermediate_and_its_purpose() {
        let key = || KeyPair::generate().expect("a key");
        let ca = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params
        };
        let root = CertifiedIssuer::self_signed(ca("root"), key()).expect("a CA");
        let middle = CertifiedIssuer::signed_by(ca("middle"), key(), &root).expect("a CA");
        let leaf = |usage, by: &CertifiedIssuer<'_, KeyPair>| {
            let mut params = CertificateParams::new(["n1".to_owned()]).expect("a name");
            params.extended_key_usages = vec![usage];
            params.signed_by(&key(), by).expect("a certificate").der().clone()
        };
        let of = |chain: &[CertificateDer<'_>]| {
            let mut inventory = Inventory::default();
            inventory.add_chain("cert_file", chain);
            inventory
        };
        let server = |by| leaf(ExtendedKeyUsagePurpose::ServerAuth, by);
        let previous = of(&[server(&middle), middle.der().clone(), root.der().clone()]);
        for (chain, is_refused) in [
            (vec![server(&middle), middle.der().clone()], false),
            (vec![server(&root)], false),
            (vec![server(&middle)], true),
            (vec![leaf(ExtendedKeyUsagePurpose::ClientAuth, &root)], true),
            (vec![root.der().clone()], true),
        ] {
            assert_eq!(of(&chain).regression(&previous, 1 << 30).is_some(), is_refused);
            assert_eq!(of(&chain).regression(&of(&chain), 1 << 30), None);
        }
    }
}
