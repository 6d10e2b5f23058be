//! The server's side of SCRAM-SHA-256 [RFC 5802, RFC 7677]. The client proves that it knows the password, and
//! the server that it has the verifier; neither is sent. The server computes a few hashes; deriving keys from
//! the password is the client's work.

mod decoy;
mod exchange;
mod message;
mod shape;
mod verifier;

use std::sync::Arc;

use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mqtt::Tenant;

pub use decoy::Decoys;
pub use shape::{Shape, Shapes};
pub use verifier::{
    BadVerifier, ITERATIONS_DEFAULT, ITERATIONS_MAX, ITERATIONS_MIN, SALT_BYTES, Verifier, iterations_of,
};

use super::{CredentialRevision, Exchange, Mechanism, Nonce, Users};
use exchange::AwaitFirst;

/// The Authentication Method.
pub const NAME: &str = "SCRAM-SHA-256";

/// Length of keys, signatures and proofs, bytes.
pub const KEY_BYTES: usize = digest::SHA256_OUTPUT_LEN;

type Key = [u8; KEY_BYTES];

/// The mechanism, with the users that it looks up.
pub struct Scram {
    users: Arc<dyn Users>,
    decoys: Arc<Decoys>,
}

impl Scram {
    pub fn new(users: Arc<dyn Users>, decoys: Decoys) -> Self {
        Self { users, decoys: Arc::new(decoys) }
    }
}

impl Mechanism for Scram {
    fn name(&self) -> &'static str {
        NAME
    }

    fn is_offered(&self) -> bool {
        !self.users.is_empty()
    }

    fn has_key(&self, user: &str, key: CredentialRevision) -> bool {
        self.users.find(user).is_some_and(|verifier| CredentialRevision::of_verifier(&verifier) == key)
    }

    fn begin(&self, nonce: Nonce, tenant: Option<&Tenant>) -> Box<dyn Exchange> {
        let nonce = BASE64.encode(nonce.0);
        Box::new(AwaitFirst::new(self.users.clone(), self.decoys.clone(), nonce, tenant.cloned()))
    }
}

fn mac(key: &[u8], data: &[u8]) -> Key {
    bytes(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), data).as_ref())
}

fn hash(data: &[u8]) -> Key {
    bytes(digest::digest(&digest::SHA256, data).as_ref())
}

fn bytes(output: &[u8]) -> Key {
    let mut key = [0; KEY_BYTES];
    key.copy_from_slice(output);
    key
}
