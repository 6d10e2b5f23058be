//! Hashes of random secrets.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use serde::{Deserialize, Serialize};

use super::CredentialRevision;

/// SHA-256 of a randomly generated secret. A password needs a slow hash: see
/// [`PasswordHash`](super::PasswordHash).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretHash([u8; SHA256_OUTPUT_LEN]);

impl SecretHash {
    pub fn of(secret: &[u8]) -> Self {
        let mut hash = [0; SHA256_OUTPUT_LEN];
        hash.copy_from_slice(digest(&SHA256, secret).as_ref());
        Self(hash)
    }

    pub fn revision(&self) -> CredentialRevision {
        CredentialRevision::of(&self.0)
    }

    /// Whether both are of the same secret, in constant time.
    pub fn is(&self, other: &Self) -> bool {
        verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(…)")
    }
}
