//! Checks the certificates of established connections after `ca_file` or `crl_file` has changed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::inventory::Inventory;
use super::sighting::certificate_id;

/// When a connection's certificates were verified.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Verified {
    /// The [`Trust::generation`] that has accepted them last.
    pub generation: u32,
    /// The start of the handshake, as a Unix time.
    pub at_s: u32,
}

/// Which clients one version of a listener's files accepts.
#[derive(Debug)]
pub(super) struct Trust {
    /// Counts reloads.
    pub generation: u32,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
    revoked: Arc<BTreeSet<u64>>,
    authorities: Vec<Vec<u8>>,
    /// The generation since which none of the `authorities` was removed.
    authorities_since: u32,
}

impl Trust {
    pub fn new(
        verifier: Option<Arc<dyn ClientCertVerifier>>,
        inventory: &Inventory,
        previous: Option<&Self>,
    ) -> Self {
        let generation = previous.map_or(0, |previous| previous.generation + 1);
        let kept = previous
            .filter(|previous| previous.authorities.iter().all(|it| inventory.authorities.contains(it)));
        Self {
            generation,
            verifier,
            revoked: inventory.revoked.clone(),
            authorities: inventory.authorities.clone(),
            authorities_since: kept.map_or(generation, |previous| previous.authorities_since),
        }
    }

    /// Whether these files would have accepted the connection's handshake. What has expired since then does not count, or
    /// an unrelated reload would disconnect it.
    pub fn accepts(&self, chain: &[CertificateDer<'_>], verified: Verified) -> bool {
        let Some(verifier) = &self.verifier else { return chain.is_empty() };
        let Some((leaf, intermediates)) = chain.split_first() else {
            return !verifier.client_auth_mandatory();
        };
        // Verifying signatures would take minutes for a million clients.
        if verified.generation >= self.authorities_since && !chain.iter().any(|der| self.may_be_revoked(der))
        {
            return true;
        }
        let then = UnixTime::since_unix_epoch(Duration::from_secs(verified.at_s.into()));
        verifier.verify_client_cert(leaf, intermediates, then).is_ok()
    }

    fn may_be_revoked(&self, der: &[u8]) -> bool {
        X509Certificate::from_der(der)
            .ok()
            .is_none_or(|(_, it)| self.revoked.contains(&certificate_id(it.issuer(), it.raw_serial())))
    }
}
