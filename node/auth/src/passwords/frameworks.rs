//! The prefixed password hashes of Django and Spring Security. Their MD4, MD5 and plaintext encoders are not supported.

use aws_lc_rs::digest::{SHA1_OUTPUT_LEN, SHA256_OUTPUT_LEN};
use base64::engine::general_purpose::STANDARD as BASE64;

use super::format::{MEMORY_MAX_KIB, Parsed, argon2, bcrypt, bounded, decode, decode_hex, pbkdf2, salted};
use super::{BadHash, Digest, SaltPosition};

/// Maximum memory of a scrypt hash times its parallelism, KiB: a few seconds of a core.
const SCRYPT_WORK_MAX_KIB: u64 = 1 << 20;

/// `None`: the text has no such prefix. Django's PBKDF2 is in `format.rs`, because older releases read it too.
pub fn parse(text: &str) -> Option<Result<Parsed, BadHash>> {
    if let Some(rest) = text.strip_prefix('{') {
        let (id, hash) = rest.split_once('}')?;
        return Some(spring(id, hash));
    }
    let (algorithm, rest) = text.split_once('$')?;
    Some(match algorithm {
        "argon2" => argon2(&text[algorithm.len()..]),
        "bcrypt" => bcrypt(rest, false),
        "bcrypt_sha256" => bcrypt(rest, true),
        "scrypt" => django_scrypt(rest),
        "sha1" => django_sha1(rest),
        _ => return None,
    })
}

fn django_scrypt(text: &str) -> Result<Parsed, BadHash> {
    let [n, salt, r, p, hash] = text.split('$').collect::<Vec<_>>()[..] else { return Err(BadHash::Form) };
    let (Ok(n), Ok(r), Ok(p)) = (n.parse::<u64>(), r.parse(), p.parse()) else { return Err(BadHash::Form) };
    if !n.is_power_of_two() {
        return Err(BadHash::Form);
    }
    scrypt(n.ilog2() as u8, r, p, salt.into(), hash)
}

fn django_sha1(text: &str) -> Result<Parsed, BadHash> {
    let (salt, hash) = text.split_once('$').ok_or(BadHash::Form)?;
    salted("sha1", "prefix", salt.into(), decode_hex(hash)?)
}

fn spring(id: &str, text: &str) -> Result<Parsed, BadHash> {
    match id.strip_suffix("@SpringSecurity_v5_8").unwrap_or(id) {
        "argon2" => argon2(text),
        "bcrypt" => bcrypt(text, false),
        "scrypt" => {
            let ["", params, salt, hash] = text.split('$').collect::<Vec<_>>()[..] else {
                return Err(BadHash::Form);
            };
            let params = u32::from_str_radix(params, 16).map_err(|_| BadHash::Form)?;
            let [0, log_n, r, p] = params.to_be_bytes() else { return Err(BadHash::TooMuch) };
            scrypt(log_n, r.into(), p.into(), decode(salt)?, hash)
        }
        // The parameters are not stored. The salt's length tells the defaults of versions 5.5 and 5.8 apart.
        "pbkdf2" => match salt_and_hash(text)? {
            (salt, hash) if salt.len() == 8 => pbkdf2("sha1", "185000", vec![salt], hash),
            (salt, hash) if salt.len() == 16 => pbkdf2("sha256", "310000", vec![salt], hash),
            _ => Err(BadHash::Form),
        },
        "sha256" => {
            let (salt, hash) = salt_and_hash(text)?;
            Ok(Parsed::Salted {
                digest: Digest::Sha256,
                position: SaltPosition::Prefix,
                rounds: 1024,
                salt,
                hash,
            })
        }
        id @ ("SHA-1" | "SHA-256") => {
            // The salt is optional, and includes its braces.
            let (salt, hash) = text.split_at(text.find('}').map_or(0, |at| at + 1));
            salted(if id == "SHA-1" { "sha1" } else { "sha256" }, "suffix", salt.into(), decode_hex(hash)?)
        }
        "ldap" => {
            let prefixes = ["{SSHA}", "{ssha}", "{SHA}", "{sha}"];
            let bytes = decode(prefixes.iter().find_map(|it| text.strip_prefix(it)).ok_or(BadHash::Form)?)?;
            let (hash, salt) = bytes.split_at_checked(SHA1_OUTPUT_LEN).ok_or(BadHash::Form)?;
            salted("sha1", "suffix", salt.into(), hash.into())
        }
        _ => Err(BadHash::Form),
    }
}

/// Splits the hex of a salt that is followed by a 256-bit hash.
fn salt_and_hash(text: &str) -> Result<(Vec<u8>, Vec<u8>), BadHash> {
    let mut salt = decode_hex(text)?;
    let hash = salt.split_off(salt.len().checked_sub(SHA256_OUTPUT_LEN).ok_or(BadHash::Form)?);
    Ok((salt, hash))
}

fn scrypt(log_n: u8, r: u32, p: u32, salt: Vec<u8>, hash: &str) -> Result<Parsed, BadHash> {
    let memory_kib = scrypt_memory_kib(log_n, r, p);
    if memory_kib > MEMORY_MAX_KIB.into() || memory_kib * u64::from(p) > SCRYPT_WORK_MAX_KIB {
        return Err(BadHash::TooMuch);
    }
    let params = scrypt::Params::new(log_n, r, p).map_err(|_| BadHash::Form)?;
    Ok(Parsed::Scrypt { params, salt, hash: bounded(&BASE64, hash)? })
}

/// scrypt allocates N + p blocks of 128 × r bytes.
pub fn scrypt_memory_kib(log_n: u8, r: u32, p: u32) -> u64 {
    let blocks = 2_u64.saturating_pow(log_n.into()).saturating_add(p.into());
    blocks.saturating_mul(r.into()).div_ceil(1024 / 128)
}

#[cfg(test)]
mod tests {
    use crate::{BadHash, PasswordHash};

    const ARGON2: &str =
        "$argon2id$v=19$m=64,t=2,p=2$cGVwcGVycGVwcGVy$MDTYJ8hXh27SzmGbfbL1oZYJGZdvFkCTQU9TyBntFto";
    const BCRYPT: &str = "$2b$04$0FFTPMjAtmlfsjPg4OHmz.5HgCM3oCxSCCtDRpGgSTHSR/IyOyViy";
    const SCRYPT: &str =
        "RcBgMh7ARxUDp87ICRd/WiPBiFi6wvo4CKDdh5ozrPk8r8sYTImLaafg8Hrn7MyTTj2vy4lAj6V0LKgcTxrPRw==";

    /// Hashes of `password`, made by Django, argon2-cffi and Python's hashlib, or from Spring Security's manual.
    #[test]
    fn prefixed_hashes_verify_their_password() {
        for (text, scheme) in [
            (format!("argon2{ARGON2}").as_str(), "argon2id"),
            ("argon2$argon2i$v=19$m=64,t=2,p=2$cGVwcGVycGVwcGVy$1VALHrwIRj12QrCtaFFT9Q", "argon2i"),
            (&format!("bcrypt${BCRYPT}"), "bcrypt"),
            ("bcrypt_sha256$$2b$04$F0UatpvyxlqoR57ih2zfN.S86whx4ZwCSt7IV.tamerURYce7Y0JW", "bcrypt-sha256"),
            (&format!("scrypt$64$pepper$8$5${SCRYPT}"), "scrypt"),
            ("sha1$pepper$73614fd51a90257f32acee922225eb8a815b89c8", "sha1"),
            (&format!("{{argon2}}{ARGON2}"), "argon2id"),
            (&format!("{{argon2@SpringSecurity_v5_8}}{ARGON2}"), "argon2id"),
            (&format!("{{bcrypt}}{BCRYPT}"), "bcrypt"),
            (&format!("{{scrypt}}$60805$cGVwcGVy${SCRYPT}"), "scrypt"),
            (
                "{pbkdf2}5d923b44a6d129f3ddf3e3c8d29412723dcbde72445e8ef6bf3b508fbf17fa4ed4d6b99ca763d8dc",
                "pbkdf2-sha1",
            ),
            (
                "{pbkdf2@SpringSecurity_v5_8}000102030405060708090a0b0c0d0e0f\
                 e0f65a4bf6716253d2d10a7a4b18f35cd4baf31ff031a187cd0091674905482d",
                "pbkdf2-sha256",
            ),
            (
                "{sha256}97cde38028ad898ebc02e690819fa220e88c62e0699403e94fff291cfffaf8410849f27605abcbc0",
                "sha256",
            ),
            ("{SHA-256}{pepper}be8114d9d6fd5277535dd618b46226f589d136fa163eeec51e31270606ed8b04", "sha256"),
            ("{SHA-1}5baa61e4c9b93f3f0682250b6cf8331b7ee68fd8", "sha1"),
            ("{ldap}{SSHA}Ixeqctr6CgfwWvR7qi44j5Xc9vMxMjM0NTY3OA==", "sha1"),
        ] {
            let hash: PasswordHash = text.parse().expect(text);
            assert_eq!(hash.scheme(), scheme, "{text}");
            assert!(hash.verifies(b"password"), "{text}");
            // PBKDF2 is slow with these parameters, and `hash.rs` tests its mismatches.
            assert!(scheme.starts_with("pbkdf2") || !hash.verifies(b"Password"), "{text}");
        }
    }

    #[test]
    fn costly_weak_and_truncated_hashes_are_rejected() {
        for (text, error) in [
            (format!("argon2{}", ARGON2.replace("m=64", "m=4000000")).as_str(), BadHash::TooMuch),
            (&format!("{{bcrypt}}{}", BCRYPT.replace("$04$", "$31$")), BadHash::TooMuch),
            (&format!("scrypt$1048576$pepper$8$1${SCRYPT}"), BadHash::TooMuch),
            (&format!("scrypt$16384$pepper$8$1000${SCRYPT}"), BadHash::TooMuch),
            (&format!("scrypt$2$pepper$1$100000000${SCRYPT}"), BadHash::TooMuch),
            (&format!("{{scrypt}}$ffffff$cGVwcGVy${SCRYPT}"), BadHash::TooMuch),
            (&format!("scrypt$0$pepper$8$1${SCRYPT}"), BadHash::Form),
            (&format!("scrypt$64$pepper$0$1${SCRYPT}"), BadHash::Form),
            ("scrypt$64$pepper$8$1$", BadHash::Form),
            ("{pbkdf2}5d923b44a6d129f3", BadHash::Form),
            ("{sha256}", BadHash::Form),
            ("{ldap}password", BadHash::Form),
            ("{noop}password", BadHash::Form),
            ("md5$$5f4dcc3b5aa765d61d8327deb882cf99", BadHash::Form),
        ] {
            assert_eq!(text.parse::<PasswordHash>(), Err(error), "{text}");
        }
    }
}
