//! Wraps every object. The checksum and the tag also cover its name, so an object in the wrong place is damaged.
//!
//! ```text
//! "RKRYARC" │ format u8 │ key ID, 8 bytes │ salt, 32 bytes │ body │ GCM tag, if encrypted │ crc32c u32
//! ```

use std::io;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use aws_lc_rs::{hkdf, hmac, rand};
use bytes::Bytes;

use crate::{Error, Result};

const MAGIC: &[u8; 8] = b"RKRYARC\x01";
const SALT_AT: usize = 16;
const BODY_AT: usize = 48;
const CHECKSUM_LEN: usize = 4;

/// The default does not encrypt, and has a key ID and salts of zeros.
#[derive(Clone, Default)]
pub(crate) struct Envelope {
    secret: Option<hkdf::Prk>,
    /// Tells a wrong key from damage, which would be healed by replacing the archive.
    key_id: [u8; 8],
}

impl Envelope {
    pub fn encrypting(secret: &[u8]) -> Self {
        let id = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"key id");
        Self {
            secret: Some(hkdf::Salt::new(hkdf::HKDF_SHA256, MAGIC).extract(secret)),
            key_id: std::array::from_fn(|i| id.as_ref()[i]),
        }
    }

    /// Each object has a key of its own, so the nonce is constant.
    fn cipher(secret: &hkdf::Prk, salt: &[u8]) -> io::Result<(LessSafeKey, Nonce)> {
        let key = secret.expand(&[salt], &AES_256_GCM).map_err(io::Error::other)?.into();
        Ok((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12])))
    }

    /// The size of an object minus that of its body.
    pub fn overhead_bytes(&self) -> usize {
        BODY_AT + self.secret.as_ref().map_or(0, |_| AES_256_GCM.tag_len()) + CHECKSUM_LEN
    }

    /// `write` appends a body of about `len` bytes.
    pub fn seal(&self, name: &str, len: usize, write: impl FnOnce(&mut Vec<u8>)) -> Result<Bytes> {
        let mut object = Vec::with_capacity(len + self.overhead_bytes());
        object.extend(MAGIC.iter().chain(&self.key_id));
        object.resize(BODY_AT, 0);
        write(&mut object);
        if let Some(secret) = &self.secret {
            let (salt, body) = object[SALT_AT..].split_at_mut(BODY_AT - SALT_AT);
            rand::fill(salt).map_err(io::Error::other)?;
            let (key, nonce) = Self::cipher(secret, salt)?;
            let tag =
                key.seal_in_place_separate_tag(nonce, Aad::from(name), body).map_err(io::Error::other)?;
            object.extend_from_slice(tag.as_ref());
        }
        object.extend(checksum(name, &object));
        Ok(object.into())
    }

    pub fn open(&self, name: &str, object: Bytes) -> Result<Bytes> {
        let checked = object
            .split_last_chunk()
            .filter(|(rest, sum)| rest.len() >= BODY_AT && **sum == checksum(name, rest));
        let end = checked.ok_or_else(|| damaged(name))?.0.len();
        if !object.starts_with(MAGIC) {
            return Err(Error::Refused(format!(
                "a newer version wrote the object {name}; upgrade this node"
            )));
        }
        if object[MAGIC.len()..SALT_AT] != self.key_id {
            return Err(Error::Refused(
                "the archive was written with a different archive.key_file, or without one; use that setting, or a new \
                 archive.url"
                    .to_owned(),
            ));
        }
        let Some(secret) = &self.secret else { return Ok(object.slice(BODY_AT..end)) };
        let (key, nonce) = Self::cipher(secret, &object[SALT_AT..BODY_AT])?;
        let mut object = Vec::from(object);
        let len = key
            .open_in_place(nonce, Aad::from(name), &mut object[BODY_AT..end])
            .map_err(|_| damaged(name))?
            .len();
        Ok(Bytes::from(object).slice(BODY_AT..BODY_AT + len))
    }
}

fn checksum(name: &str, bytes: &[u8]) -> [u8; CHECKSUM_LEN] {
    crc32c::crc32c_append(crc32c::crc32c(name.as_bytes()), bytes).to_le_bytes()
}

pub(crate) fn damaged(name: &str) -> Error {
    Error::Gap(format!("the object {name} is damaged"))
}
