//! Logs clients in and checks the CONNACK.

use std::sync::Arc;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::ClientConfig;
use serde_json::{Value, json};

use crate::cluster::AGREE_TIMEOUT;
use crate::mqtt::{self, Client, Error, Options, Packet, Transport, Version, prop};
use crate::tls;
use crate::wait::eventually;

/// Reason codes of CONNACK; other packets use some of them too.
pub const BAD_PASSWORD: u8 = 0x86;
pub const NOT_AUTHORIZED: u8 = 0x87;
pub const UNAVAILABLE: u8 = 0x88;
/// The same in 3.x, which also uses it for everything without a code of its own.
pub const UNAVAILABLE_3: u8 = 3;
pub const BANNED: u8 = 0x8a;
pub const USE_ANOTHER_SERVER: u8 = 0x9c;
pub const QUOTA_EXCEEDED: u8 = 0x97;
pub const RATE_EXCEEDED: u8 = 0x9f;

/// The hash of "password"; cheap to verify. From the tests of Argon2's reference implementation.
pub const CHEAP: &str =
    "$argon2id$v=19$m=256,t=2,p=2$c29tZXNhbHQ$bQk8UB/VmZZF4Oo79iDXuL5/0ttZwg2f/5U52iv1cDc";

/// The equivalent code in CONNACK of this version.
pub fn code_in(version: Version, code: u8) -> u8 {
    match (version, code) {
        (Version::V5, code) => code,
        (_, BAD_PASSWORD) => 4,
        (_, NOT_AUTHORIZED | BANNED) => 5,
        (_, _) => UNAVAILABLE_3,
    }
}

/// The code of CONNACK and its Server Reference.
///
/// # Panics
/// When there is no CONNACK.
#[track_caller]
pub fn connack(to: impl Into<Transport>, options: &Options) -> (u8, Option<String>) {
    let mut client = Client::open(to, options.version).expect("accepted");
    client.send(&mqtt::connect(options)).expect("sent");
    match client.packet(AGREE_TIMEOUT).expect("an answer") {
        Packet::ConnAck { code, props, .. } => (code, props.text(prop::SERVER_REFERENCE).map(str::to_owned)),
        other => panic!("{other:?} instead of a CONNACK"),
    }
}

/// Connects. Tries again if the node has no lease, as on a machine that is busy with other tests.
///
/// # Errors
/// Any other refusal.
#[track_caller]
pub fn connect(to: impl Into<Transport>, options: &Options) -> Result<Client, Error> {
    connect_as(to, options, &tls::trusting())
}

/// Like [`connect`], with a custom TLS configuration.
///
/// # Errors
/// See [`connect`].
#[track_caller]
pub fn connect_as(
    to: impl Into<Transport>,
    options: &Options,
    config: &Arc<ClientConfig>,
) -> Result<Client, Error> {
    let to = to.into();
    leased(options.version, || Client::connect_as(to, options, config.clone()))
}

/// Repeats `ask` as long as the node answers that it has no lease.
#[track_caller]
pub fn leased<T>(version: Version, mut ask: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
    let unavailable = code_in(version, UNAVAILABLE);
    eventually("an answer", AGREE_TIMEOUT, || match ask() {
        Err(Error::Refused(code)) if code == unavailable => None,
        other => Some(other),
    })
}

/// # Panics
/// Unless the result is a refusal with `code`, translated to this version.
#[track_caller]
pub fn assert_refused<T>(result: Result<T, Error>, version: Version, code: u8) {
    let code = code_in(version, code);
    match result.map(drop) {
        Err(Error::Refused(got)) if got == code => {}
        other => panic!("{other:?} instead of a CONNACK with {code:#04x}"),
    }
}

/// A JSON Web Token signed with HS256.
pub fn token(secret: &[u8], claims: &Value) -> String {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let signed = format!("{}.{}", part(&json!({ "alg": "HS256", "typ": "JWT" })), part(claims));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), signed.as_bytes());
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(tag.as_ref()))
}
