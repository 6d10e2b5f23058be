//! Seals: signatures by which a cluster attests that a message has passed through it.
//!
//! A bridge is an ordinary client of the remote broker, so its loop-prevention marks are no more credible than anybody's.
//! A seal is the user property `rookery-seal`, with the value `CLUSTER:COUNT:DIGEST:SIGNATURE`. The digest is in the
//! clear, so the first flow can compare it with the message as published, and a later bridge that knows the cluster's
//! key can check the signature after flows have transformed the message.
//!
//! A signature is too large for a site link. There the center signs as the site's *delegate*, and appends its own key and
//! the site's certificate for that key to the signature.

use std::sync::Arc;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use mqtt::{Properties, Property, encode};

pub const SEAL: &str = "rookery-seal";
/// The user property of `$SYS/broker/cluster` that has the cluster's public key.
const KEY: &str = "rookery-key";
const DIGEST_BYTES: usize = 16;
const SIGNATURE_BYTES: usize = 64;
const KEY_BYTES: usize = 32;
/// Keeps a certificate from passing for the signature of a seal, which has no NUL.
const CERTIFICATE_CONTEXT: &[u8] = b"delegate\0";

/// What a seal is bound to.
#[derive(Clone, Copy, Debug)]
pub struct Content<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
}

impl Content<'_> {
    /// Covers only the last topic level, because bridges add and remove prefixes.
    pub fn digest(&self) -> String {
        let level = self.topic.rsplit('/').next().unwrap_or_default();
        let mut hash = digest::Context::new(&digest::SHA256);
        for part in [level.as_bytes(), b"/", self.payload] {
            hash.update(part);
        }
        BASE64.encode(&hash.finish().as_ref()[..DIGEST_BYTES])
    }
}

/// A parsed seal, not yet verified.
#[derive(Clone, Copy, Debug)]
pub struct Seal<'a> {
    pub cluster: &'a str,
    /// How often the cluster has sealed the message, or those that it was made from.
    pub count: u32,
    pub digest: &'a str,
    signed: &'a str,
    signature: &'a str,
}

impl<'a> Seal<'a> {
    pub fn of(property: &Property<'a>) -> Option<Self> {
        let Property::UserProperty(SEAL, text) = *property else { return None };
        let (signed, signature) = text.rsplit_once(':')?;
        let mut parts = signed.splitn(3, ':');
        let (cluster, count, digest) = (parts.next()?, parts.next()?.parse().ok()?, parts.next()?);
        Some(Self { cluster, count, digest, signed, signature })
    }

    /// Only a cluster's last seal counts, so verification costs the same however many it has.
    pub fn last(properties: &'a [u8], cluster: &str) -> Option<Self> {
        let seals = Properties::new(properties).filter_map(|property| Self::of(&property));
        seals.filter(|seal| seal.cluster == cluster).last()
    }

    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        let verifies = |key: &[u8], signed: &[u8], signature: &[u8]| {
            UnparsedPublicKey::new(&ED25519, key).verify(signed, signature).is_ok()
        };
        let Ok(bytes) = BASE64.decode(self.signature) else { return false };
        let Some((delegated, certificate)) = bytes.split_at_checked(SIGNATURE_BYTES + KEY_BYTES) else {
            return verifies(&key.0, self.signed.as_bytes(), &bytes);
        };
        let (signature, delegate) = delegated.split_at(SIGNATURE_BYTES);
        verifies(&key.0, &[CERTIFICATE_CONTEXT, delegate].concat(), certificate)
            && verifies(delegate, self.signed.as_bytes(), signature)
    }
}

/// Verifies the seals of one cluster.
#[derive(Clone, Debug)]
pub struct PublicKey(pub Vec<u8>);

impl PublicKey {
    /// Reads [`Sealer::announcement`].
    pub fn announced(properties: &[u8]) -> Option<Self> {
        Properties::new(properties).find_map(|property| match property {
            Property::UserProperty(KEY, key) => BASE64.decode(key).ok().map(Self),
            _ => None,
        })
    }
}

/// Seals messages for one cluster.
#[derive(Debug)]
pub struct Sealer {
    pub cluster: Arc<str>,
    pub public_key: PublicKey,
    key: Ed25519KeyPair,
    /// A delegate's public key and certificate; otherwise empty.
    delegation: Vec<u8>,
}

impl Sealer {
    /// `secret` must be the same on all nodes, and after restarts.
    pub fn new(cluster: Arc<str>, secret: &[u8]) -> Arc<Self> {
        Arc::new(Self::derive(cluster, secret, b"seals of bridged messages"))
    }

    /// A sealer for a site's `cluster`, from the center's `secret`. Certificates are public, so the key depends on the
    /// site's name and user: another user cannot replay one.
    pub fn delegate(cluster: Arc<str>, secret: &[u8], site: &str, user: Option<&str>) -> Self {
        Self::derive(cluster, secret, format!("delegate\0{site}\0{}", user.unwrap_or_default()).as_bytes())
    }

    fn derive(cluster: Arc<str>, secret: &[u8], purpose: &[u8]) -> Self {
        let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose);
        let key = Ed25519KeyPair::from_seed_unchecked(seed.as_ref()).expect("a seed of 32 bytes");
        let public_key = PublicKey(key.public_key().as_ref().to_vec());
        Self { cluster, public_key, key, delegation: Vec::new() }
    }

    /// Allows the holder of this key to seal for this cluster.
    pub fn certify(&self, delegate: &[u8]) -> Vec<u8> {
        self.key.sign(&[CERTIFICATE_CONTEXT, delegate].concat()).as_ref().to_vec()
    }

    /// Gives a delegate its certificate. Only the verifier of a seal knows whether that is valid.
    pub fn set_certificate(&mut self, certificate: &[u8]) {
        self.delegation =
            self.public_key.0.iter().chain(certificate.iter().take(SIGNATURE_BYTES)).copied().collect();
    }

    /// The properties of `$SYS/broker/cluster` that make other clusters require this cluster's seal.
    pub fn announcement(&self) -> Vec<u8> {
        let mut properties = Vec::new();
        // Both strings are short.
        let _ = encode::user_property(&mut properties, KEY, &BASE64.encode(&self.public_key.0));
        properties
    }

    /// Replaces this cluster's seal in `properties`, which must have been verified.
    pub fn seal(&self, content: Content<'_>, properties: &[u8]) -> Vec<u8> {
        let (mut sealed, mut count) = (Vec::new(), 0);
        for property in Properties::new(properties) {
            match Seal::of(&property).filter(|seal| seal.cluster == &*self.cluster) {
                Some(seal) => count = seal.count,
                // It was decoded from this form, so it fits.
                None => _ = encode::property(&mut sealed, property),
            }
        }
        let signed = format!("{}:{}:{}", self.cluster, count.saturating_add(1), content.digest());
        let signature = BASE64.encode([self.key.sign(signed.as_bytes()).as_ref(), &self.delegation].concat());
        let _ = encode::user_property(&mut sealed, SEAL, &format!("{signed}:{signature}"));
        sealed
    }
}
