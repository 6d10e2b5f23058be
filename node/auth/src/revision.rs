//! Tells the versions of a stored credential apart.

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::scram::Verifier;
use super::{PasswordHash, User};

/// A digest of the stored hash that a login or an API request was checked against. Unlike a counter, it needs no state
/// of its own, and does not repeat when a name is removed and added again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialRevision([u8; 8]);

impl CredentialRevision {
    pub fn of(stored: &[u8]) -> Self {
        Self(*digest(&SHA256, stored).as_ref().first_chunk().expect("a digest has 32 bytes"))
    }

    pub fn of_password(hash: &PasswordHash) -> Self {
        Self::of(hash.expose().as_bytes())
    }

    pub fn of_verifier(verifier: &Verifier) -> Self {
        Self::of(verifier.to_string().as_bytes())
    }
}

impl User {
    /// Whether `revision` is that of its password hash or of its SCRAM verifier.
    pub fn has_revision(&self, revision: CredentialRevision) -> bool {
        let verifier = || self.scram.as_ref()?.parse::<Verifier>().ok();
        self.password.as_ref().is_some_and(|hash| CredentialRevision::of_password(hash) == revision)
            || verifier().is_some_and(|verifier| CredentialRevision::of_verifier(&verifier) == revision)
    }
}
