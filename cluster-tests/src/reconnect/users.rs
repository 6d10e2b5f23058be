//! Creates a user for each device.

use std::net::SocketAddr;
use std::thread;

use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde_json::{Value, json};

use crate::cluster::{AGREE_TIMEOUT, rookery};
use crate::load::Credentials;
use crate::{http, wait};

/// Without SCRAM verifiers, a first login does not derive one in the background.
pub const TOML: &str = "[auth]\nscram_iterations = 0\n";

const PREFIX: &str = "device-";
/// Memory in KiB and passes of Argon2id: what a node uses for new passwords, and the least that it accepts.
const DEFAULT_COST: (u32, u32) = (19_456, 2);
const MINIMUM_COST: (u32, u32) = (8, 1);
const IMPORT_THREADS: usize = 32;

/// Imports users with precomputed hashes: `slow_percent` % with the default cost, the others with a negligible one.
///
/// # Panics
/// When the node does not accept one.
pub fn import(api: SocketAddr, count: usize, slow_percent: usize) -> Vec<Credentials> {
    let put = |number: usize| {
        let hash = hash(number, if number % 100 < slow_percent { DEFAULT_COST } else { MINIMUM_COST });
        let (path, body) = (format!("/api/v1/users/{PREFIX}{number}"), json!({ "password_hash": hash }));
        wait::eventually(&path, AGREE_TIMEOUT, || {
            http::put(api, &path, &body.to_string()).ok().filter(|(status, _)| *status < 300)
        });
    };
    thread::scope(|scope| {
        for first in 0..IMPORT_THREADS {
            scope.spawn(move || (first..count).step_by(IMPORT_THREADS).for_each(put));
        }
    });
    (0..count).map(|number| (format!("{PREFIX}{number}"), password(number))).collect()
}

fn password(number: usize) -> String {
    format!("secret of {number}")
}

/// Nodes cache logins by their stored hash, so devices that shared one would share a cache entry.
fn hash(number: usize, (memory_kib, passes): (u32, u32)) -> String {
    let (salt, mut hash) = (format!("{number:016}"), [0; 32]);
    let params = Params::new(memory_kib, passes, 1, Some(hash.len())).expect("valid parameters");
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_into(password(number).as_bytes(), salt.as_bytes(), &mut hash)
        .expect("valid lengths");
    let (salt, hash) = (STANDARD_NO_PAD.encode(salt), STANDARD_NO_PAD.encode(hash));
    format!("$argon2id$v=19$m={memory_kib},t={passes},p=1${salt}${hash}")
}

/// Provisions users with `rookery users generate`.
///
/// # Panics
/// When the command fails.
pub fn generate(api: SocketAddr, count: usize) -> Vec<Credentials> {
    let (api, count) = (api.to_string(), count.to_string());
    let said =
        rookery(&["users", "generate", "--prefix", PREFIX, "--count", &count, "--api", &api, "-o", "json"]);
    assert_eq!(said.code, Some(0), "rookery users generate: {}", said.stderr);
    let parse = |line: &str| {
        let user: Value = serde_json::from_str(line).ok()?;
        Some((user["user"].as_str()?.to_owned(), user["password"].as_str()?.to_owned()))
    };
    said.stdout.lines().map(|line| parse(line).expect("a user and a password")).collect()
}
