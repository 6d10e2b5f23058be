//! Hashes of passwords that clients send in plain text.

use std::fmt;
use std::str::FromStr;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::digest::{Context, SHA256, digest};
use aws_lc_rs::{constant_time, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64_NO_PAD;
use serde::{Deserialize, Serialize};

use super::format::{Parsed, decode_hex, parse};
use super::frameworks::scrypt_memory_kib;
use super::generated::is_well_formed;
use super::memory::HASH_MEMORY;
use super::{GeneratedPassword, HashScheme, SaltPosition};

/// Memory for one hash, KiB: the first choice of OWASP's list for Argon2id.
pub const MEMORY_KIB: u32 = 19_456;
/// Passes over that memory.
pub const PASSES: u32 = 2;
/// Salt of a new hash, bytes.
pub const SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;
const GENERATED_PREFIX: &str = "$generated$";

/// A password's hash, as text that names its algorithm and parameters: Argon2, bcrypt, scrypt, PBKDF2, salted SHA,
/// or the fast hash of a generated password. `format.rs` and `frameworks.rs` have the formats.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PasswordHash(Box<str>);

/// What is wrong with the text of a hash. Never contains the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadHash {
    #[error(
        "is not a supported password hash: Argon2id, bcrypt, PBKDF2, salted SHA, or mosquitto's $7$… or $6$…"
    )]
    Form,
    #[error("exceeds the maximum memory or time cost")]
    TooMuch,
}

impl PasswordHash {
    /// Hashes a new password. As slow as a check: tens of milliseconds, and [`MEMORY_KIB`].
    pub fn derive(password: &[u8], salt: &[u8; SALT_BYTES]) -> Self {
        let params = Params::new(MEMORY_KIB, PASSES, 1, Some(HASH_BYTES)).unwrap_or_default();
        let mut hash = [0; HASH_BYTES];
        argon2(Algorithm::Argon2id, params, password, salt, &mut hash);
        Self::encode_argon2id(salt, &hash)
    }

    /// A hash that matches no known password, and is as slow to verify as a [derived](Self::derive) one. Creating it
    /// runs no Argon2, so a node that never checks a password never allocates [`MEMORY_KIB`].
    pub(super) fn decoy(salt: &[u8; SALT_BYTES]) -> Self {
        Self::encode_argon2id(salt, &[0; HASH_BYTES])
    }

    fn encode_argon2id(salt: &[u8; SALT_BYTES], hash: &[u8; HASH_BYTES]) -> Self {
        let (salt, hash) = (BASE64_NO_PAD.encode(salt), BASE64_NO_PAD.encode(hash));
        Self(format!("$argon2id$v=19$m={MEMORY_KIB},t={PASSES},p=1${salt}${hash}").into())
    }

    pub(super) fn of_generated(password: &GeneratedPassword) -> Self {
        let hash = BASE64_NO_PAD.encode(digest(&SHA256, password.expose().as_bytes()));
        Self(format!("{GENERATED_PREFIX}{hash}").into())
    }

    /// Whether this is the hash of a [`GeneratedPassword`], which is fast enough to verify on an event loop.
    pub fn is_generated(&self) -> bool {
        self.0.starts_with(GENERATED_PREFIX)
    }

    /// A hash whose salt and parameters were stored separately.
    ///
    /// # Errors
    /// The hash has the wrong length for the scheme, or the scheme is too expensive.
    pub fn from_parts(scheme: HashScheme, salt: &[u8], hash: &[u8]) -> Result<Self, BadHash> {
        let head = match scheme {
            HashScheme::Salted(digest, position) => format!("salted-{}${}", digest.name(), position.name()),
            HashScheme::Pbkdf2(digest, iterations) => format!("{}$i={iterations}", digest.pbkdf2_name()),
        };
        format!("${head}${}${}", BASE64_NO_PAD.encode(salt), BASE64_NO_PAD.encode(hash)).parse()
    }

    /// A hash as EMQX stores it: in hex, or as a text that describes itself, which needs neither `scheme` nor `salt`.
    ///
    /// # Errors
    /// It is neither, or as for [`Self::from_parts`].
    pub fn from_columns(scheme: HashScheme, salt: &[u8], hash: &str) -> Result<Self, BadHash> {
        if Self::names_algorithm(hash) {
            return hash.parse();
        }
        Self::from_parts(scheme, salt, &decode_hex(hash)?)
    }

    /// Whether `text` is self-describing rather than bare hex. It may still be malformed.
    pub fn names_algorithm(text: &str) -> bool {
        text.contains('$') || text.starts_with('{')
    }

    /// Checks a password. Slow unless [generated](Self::is_generated), and equally slow if the password is wrong.
    pub fn verifies(&self, password: &[u8]) -> bool {
        match parse(&self.0) {
            Ok(Parsed::Argon2 { algorithm, params, salt, hash }) => {
                let mut tried = vec![0; hash.len()];
                argon2(algorithm, params, password, &salt, &mut tried)
                    && constant_time::verify_slices_are_equal(&tried, &hash).is_ok()
            }
            // The format check keeps other tools from using this hash for ordinary passwords.
            Ok(Parsed::Generated { hash }) => {
                is_well_formed(password)
                    && constant_time::verify_slices_are_equal(digest(&SHA256, password).as_ref(), &hash)
                        .is_ok()
            }
            Ok(Parsed::Bcrypt { text, is_prehashed: false }) => {
                bcrypt::verify(password, &text).unwrap_or(false)
            }
            Ok(Parsed::Bcrypt { text, is_prehashed: true }) => {
                let hex: String =
                    digest(&SHA256, password).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
                bcrypt::verify(hex, &text).unwrap_or(false)
            }
            Ok(Parsed::Scrypt { params, salt, hash }) => {
                let _memory = HASH_MEMORY.acquire(scrypt_memory_kib(params.log_n(), params.r(), params.p()));
                let mut tried = vec![0; hash.len()];
                scrypt::scrypt(password, &salt, &params, &mut tried).is_ok()
                    && constant_time::verify_slices_are_equal(&tried, &hash).is_ok()
            }
            Ok(Parsed::Pbkdf2 { digest, iterations, salts, hash }) => salts
                .iter()
                .any(|salt| pbkdf2::verify(digest.pbkdf2(), iterations, salt, password, &hash).is_ok()),
            Ok(Parsed::Salted { digest: function, position, rounds, salt, hash }) => {
                let (first, second) = match position {
                    SaltPosition::Prefix => (&salt[..], password),
                    SaltPosition::Suffix => (password, &salt[..]),
                };
                let mut tried = Context::new(function.algorithm());
                tried.update(first);
                tried.update(second);
                let tried =
                    (1..rounds).fold(tried.finish(), |last, _| digest(function.algorithm(), last.as_ref()));
                constant_time::verify_slices_are_equal(tried.as_ref(), &hash).is_ok()
            }
            Err(_) => false,
        }
    }

    /// Whether a check takes more than a few tenths of a second, or more than 64 MiB.
    pub fn is_expensive(&self) -> bool {
        let exceeds = |memory_kib: u64, passes: u32| {
            memory_kib > 64 << 10 || memory_kib * u64::from(passes) > 256 << 10
        };
        match parse(&self.0) {
            Ok(Parsed::Argon2 { params, .. }) => exceeds(params.m_cost().into(), params.t_cost()),
            Ok(Parsed::Scrypt { params, .. }) => {
                exceeds(scrypt_memory_kib(params.log_n(), params.r(), params.p()), params.p())
            }
            Ok(Parsed::Bcrypt { text, .. }) => {
                text.parse::<bcrypt::HashParts>().is_ok_and(|parts| parts.get_cost() > 12)
            }
            Ok(Parsed::Pbkdf2 { digest, iterations, salts, hash }) => {
                let runs = hash.len().div_ceil(digest.algorithm().output_len()) * salts.len();
                u64::from(iterations.get()) * runs as u64 > 1_000_000
            }
            Ok(Parsed::Generated { .. } | Parsed::Salted { .. }) | Err(_) => false,
        }
    }

    /// The name of its algorithm, for people.
    pub fn scheme(&self) -> &'static str {
        match parse(&self.0) {
            Ok(Parsed::Argon2 { algorithm: Algorithm::Argon2i, .. }) => "argon2i",
            Ok(Parsed::Argon2 { .. }) => "argon2id",
            Ok(Parsed::Generated { .. }) => "generated",
            Ok(Parsed::Bcrypt { is_prehashed: false, .. }) => "bcrypt",
            Ok(Parsed::Bcrypt { is_prehashed: true, .. }) => "bcrypt-sha256",
            Ok(Parsed::Scrypt { .. }) => "scrypt",
            Ok(Parsed::Pbkdf2 { digest, .. }) => digest.pbkdf2_name(),
            Ok(Parsed::Salted { digest, .. }) => digest.name(),
            Err(_) => "unknown",
        }
    }

    /// Only for storing it: with the hash, passwords can be guessed.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

/// Returns false, and leaves `hash` as it was, if the parameters are invalid.
fn argon2(algorithm: Algorithm, params: Params, password: &[u8], salt: &[u8], hash: &mut [u8]) -> bool {
    let _memory = HASH_MEMORY.acquire(params.m_cost().into());
    Argon2::new(algorithm, Version::V0x13, params).hash_password_into(password, salt, hash).is_ok()
}

impl FromStr for PasswordHash {
    type Err = BadHash;

    fn from_str(text: &str) -> Result<Self, BadHash> {
        parse(text)?;
        Ok(Self(text.into()))
    }
}

impl TryFrom<String> for PasswordHash {
    type Error = BadHash;

    fn try_from(text: String) -> Result<Self, BadHash> {
        text.parse()
    }
}

impl From<PasswordHash> for String {
    fn from(hash: PasswordHash) -> Self {
        hash.0.into()
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PasswordHash({}, …)", self.scheme())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_verifies_its_password() {
        let hash = PasswordHash::derive(b"secret", &[7; SALT_BYTES]);
        assert!(hash.verifies(b"secret") && !hash.verifies(b"Secret") && !hash.verifies(b""));
        assert_eq!(hash.expose().parse::<PasswordHash>().as_ref(), Ok(&hash));
        assert_eq!(format!("{hash:?}"), "PasswordHash(argon2id, …)");
        assert_eq!(postcard::from_bytes(&postcard::to_vec(&hash).unwrap()), Ok(hash));
    }

    #[test]
    fn a_decoy_has_the_parameters_of_a_derived_hash() {
        let params = |hash: PasswordHash| match parse(hash.expose()) {
            Ok(Parsed::Argon2 { params, .. }) => params,
            _ => panic!("{hash:?} does not parse as Argon2id"),
        };
        let salt = [7; SALT_BYTES];
        assert_eq!(params(PasswordHash::decoy(&salt)), params(PasswordHash::derive(b"secret", &salt)));
    }

    /// Made by the reference implementation of Argon2 and by mosquitto_passwd.
    #[test]
    fn hashes_made_elsewhere() {
        for (hash, password) in [
            (
                "$argon2id$v=19$m=65536,t=2,p=1$c29tZXNhbHQ$CTFhFdXPJO1aFaMaO6Mm5c8y7cJHAph8ArZWb2GRPPc",
                "password",
            ),
            (
                "$argon2id$v=19$m=256,t=2,p=2$c29tZXNhbHQ$bQk8UB/VmZZF4Oo79iDXuL5/0ttZwg2f/5U52iv1cDc",
                "password",
            ),
        ] {
            let hash: PasswordHash = hash.parse().expect(hash);
            assert!(hash.verifies(password.as_bytes()) && !hash.verifies(b"Password"), "{hash:?}");
        }
    }

    /// Of the password `secret`, by libxcrypt and by Python's hashlib.
    const BCRYPT: &str = "$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";
    const SALT: &str = "++++LXNhbHQtc2FsdA";
    const PBKDF2_SHA256: &str = "Kzsvlrx4/alAWpve0x3NGRjSbd0F5oQc0sz54mf1nX4";

    #[test]
    fn formats_of_other_systems() {
        let sha512 = "9Ot2IUcqjh7tOUs3KhWxMOGRy/AAvMXjBwbl5ix9sIS2xR8LD7JmU6mYQ9S/WKam/Im4Q0vgWG9FFFweJj8WDw";
        let sha384 = "DS0idvqk7XMuDWQQJh5n8gbNqda7a928ywBfHHnCCEzQ8fT6TW36TXuuTo7ZR3ZT";
        let passlib_salt = SALT.replace('+', ".");
        for (text, scheme) in [
            (BCRYPT, "bcrypt"),
            (&BCRYPT.replace("$2b$", "$2a$"), "bcrypt"),
            (&BCRYPT.replace("$2b$", "$2y$"), "bcrypt"),
            (&format!("$pbkdf2-sha256$i=1000${SALT}${PBKDF2_SHA256}"), "pbkdf2-sha256"),
            (&format!("$pbkdf2-sha384$i=1000${SALT}${sha384}"), "pbkdf2-sha384"),
            (&format!("$pbkdf2-sha512$i=1000,l=64${SALT}${sha512}"), "pbkdf2-sha512"),
            (&format!("$pbkdf2-sha256$1000${passlib_salt}${PBKDF2_SHA256}"), "pbkdf2-sha256"),
            (&format!("$pbkdf2$1000${passlib_salt}$ceIY0kTev4J5RUZmUQ33PL2Ds3k"), "pbkdf2-sha1"),
            ("pbkdf2_sha256$1000$pepper$lA3VSxFxZ6ip2/1vc7AjRermsSZvpp1iOlL1BD2eHIU=", "pbkdf2-sha256"),
            ("pbkdf2_sha1$1000$pepper$HepKTvekKhu6PTxG3SkyOmmRtVo=", "pbkdf2-sha1"),
            (&format!("PBKDF2$sha512$1000${SALT}==${sha512}=="), "pbkdf2-sha512"),
            // The salt looks like base64, but was used literally.
            ("PBKDF2$sha256$1000$c2FsdHNhbHQ=$X3EQ76hombn4VcfuvqE/N4pCNc+LfDWe78scPAhr7mQ=", "pbkdf2-sha256"),
        ] {
            let hash: PasswordHash = text.parse().expect(text);
            assert!(hash.verifies(b"secret") && !hash.verifies(b"Secret") && !hash.verifies(b""), "{text}");
            assert_eq!(hash.scheme(), scheme, "{text}");
        }
    }

    #[test]
    fn bcrypt_uses_the_first_72_bytes() {
        let hash: PasswordHash =
            "$2b$04$abcdefghijklmnopqrstuubzadhGtS2zEF.gu0yd0opP6cVzb.e0i".parse().unwrap();
        assert!(hash.verifies(&[b'x'; 80]) && hash.verifies(&[b'x'; 72]) && !hash.verifies(&[b'x'; 71]));
    }

    #[test]
    fn hashes_with_a_separate_salt() {
        let read = |scheme: &str, salt: &str, hash: &str| {
            PasswordHash::from_columns(scheme.parse().expect(scheme), salt.as_bytes(), hash)
        };
        let prefixed = "744a9101f7182a6ae0d978121ff74e33cac8d2832579c0637c1c37e9bbb6c065";
        for (scheme, salt, text) in [
            ("sha256:prefix", "pepper", prefixed),
            ("sha256:prefix", "pepper", &prefixed.to_uppercase()),
            ("sha256:suffix", "pepper", "37ed63206cdbaf3f6675549dadf40ba61f411d59ec57ec7c12e439a317d5d39b"),
            ("sha256:suffix", "", "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b"),
            ("pbkdf2-sha256:1000", "pepper", "940dd54b117167a8a9dbfd6f73b02345eae6b126"),
            ("sha256:prefix", "ignored", BCRYPT),
        ] {
            let hash = read(scheme, salt, text).expect(text);
            assert!(hash.verifies(b"secret") && !hash.verifies(b"Secret"), "{scheme} {text}");
            assert_eq!(postcard::from_bytes(&postcard::to_vec(&hash).unwrap()), Ok(hash));
        }
        assert!(!read("sha256:suffix", "pepper", prefixed).unwrap().verifies(b"secret"));
        for text in ["", "secret", "é", &prefixed[1..], &prefixed[2..], &prefixed.replace("74", "+4")] {
            assert_eq!(read("sha256:prefix", "pepper", text), Err(BadHash::Form), "{text}");
        }
        assert_eq!(read("pbkdf2-sha256:1000", "pepper", ""), Err(BadHash::Form));
        assert_eq!(read("pbkdf2-sha256:4000000000", "pepper", prefixed), Err(BadHash::TooMuch));
    }

    #[test]
    fn texts_that_are_not_hashes() {
        let good = PasswordHash::derive(b"secret", &[7; SALT_BYTES]).expose().to_owned();
        for (text, error) in [
            (String::new(), BadHash::Form),
            ("secret".to_owned(), BadHash::Form),
            (good.replace("argon2id", "argon2i"), BadHash::Form),
            (good.replace("v=19", "v=16"), BadHash::Form),
            (good.replace(",p=1", ""), BadHash::Form),
            (good.replace(",p=1", ",p=1,keyid=a"), BadHash::Form),
            (good.replace("m=19456", "m=4000000"), BadHash::TooMuch),
            (good.replace("t=2", "t=99999"), BadHash::TooMuch),
            (good.replace("t=2", "t=0"), BadHash::Form),
            ("$7$99999999$c2FsdHNhbHQ=$aGFzaGhhc2g=".to_owned(), BadHash::TooMuch),
            ("$7$0$c2FsdHNhbHQ=$aGFzaGhhc2g=".to_owned(), BadHash::Form),
            ("$6$c2FsdA==$aGFzaGhhc2g=".to_owned(), BadHash::Form),
            (BCRYPT.replace("$04$", "$17$"), BadHash::TooMuch),
            (BCRYPT.replace("$04$", "$03$"), BadHash::Form),
            (BCRYPT.replace("$2b$", "$2x$"), BadHash::Form),
            (BCRYPT[..59].to_owned(), BadHash::Form),
            (format!("$pbkdf2-sha256$i=1000,l=16${SALT}${PBKDF2_SHA256}"), BadHash::Form),
            (format!("$pbkdf2-md5$i=1000${SALT}${PBKDF2_SHA256}"), BadHash::Form),
            (format!("$pbkdf2-sha256$i=1000${SALT}$"), BadHash::Form),
            // Two blocks of SHA-1, each with all the iterations.
            (format!("$pbkdf2-sha1$i=6000000${SALT}${PBKDF2_SHA256}"), BadHash::TooMuch),
        ] {
            assert_eq!(text.parse::<PasswordHash>(), Err(error), "{text}");
        }
    }
}
