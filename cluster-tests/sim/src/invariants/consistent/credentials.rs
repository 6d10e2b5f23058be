//! A password or API key works from its creation to its revocation, and neither it nor its writes take effect after that.

use std::collections::{BTreeMap, BTreeSet};

use super::{Cause, Invariant, contradiction};
use crate::history::{Credential, Entry, Event};

#[derive(Default)]
pub struct Credentials {
    /// When each was created. It is removed as soon as its revocation is requested.
    valid_ms: BTreeMap<Credential, u64>,
    revoked_ms: BTreeMap<Credential, u64>,
    /// The markers that were sent with a revoked key, by that key. A write may commit although its request fails.
    forbidden: BTreeMap<u64, Credential>,
}

impl Credentials {
    fn revoked_before(&self, credential: Credential, sent_ms: u64) -> Option<u64> {
        self.revoked_ms.get(&credential).copied().filter(|at_ms| Cause::Request { sent_ms }.follows(*at_ms))
    }

    fn check_markers(&self, entry: &Entry, markers: &BTreeSet<u64>) -> Option<String> {
        let (marker, credential) = self.forbidden.iter().find(|(marker, _)| markers.contains(marker))?;
        let operation = format!("the revocation of {credential:?}, which then wrote marker {marker},");
        Some(contradiction("revoked credential, commit", entry, &operation, self.revoked_ms[credential]))
    }
}

impl Invariant for Credentials {
    fn see(&mut self, entry: &Entry) -> Option<String> {
        match entry.event {
            Event::Granted(credential) => _ = self.valid_ms.insert(credential, entry.at_ms),
            Event::Revoking(credential) => _ = self.valid_ms.remove(&credential),
            Event::Revoked(credential) => _ = self.revoked_ms.insert(credential, entry.at_ms),
            Event::Writing { marker, credential }
                if self.revoked_before(credential, entry.at_ms).is_some() =>
            {
                self.forbidden.insert(marker, credential);
            }
            Event::Listed { ref markers, .. } => return self.check_markers(entry, markers),
            Event::Accepted { credential, usage, sent_ms, .. } => {
                let revoked_ms = self.revoked_before(credential, sent_ms)?;
                let kind = format!("revoked credential, {usage:?}");
                return Some(contradiction(&kind, entry, "the revocation", revoked_ms));
            }
            Event::Rejected { credential, sent_ms, .. } => {
                let valid_ms = *self.valid_ms.get(&credential)?;
                let kind = match credential {
                    Credential::Password { .. } => "valid password rejected",
                    Credential::ApiKey(_) => "valid key rejected",
                };
                let is_later = Cause::Request { sent_ms }.follows(valid_ms);
                return is_later.then(|| contradiction(kind, entry, "the creation", valid_ms));
            }
            _ => {}
        }
        None
    }
}
