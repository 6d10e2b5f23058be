//! TLS settings for librdkafka. It gets PEM text, never a path.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rdkafka::ClientConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use util::pem;

use crate::Secrets;
use crate::tls::TlsOptions;

/// Reads the certificates into `config`, and returns a hash that changes when they do. Blocks.
///
/// They are parsed and encoded again, so that OpenSSL accepts the same files as other targets do.
///
/// # Errors
/// A secret is missing or cannot be used.
pub fn configure(config: &mut ClientConfig, tls: &TlsOptions, secrets: &Secrets) -> Result<u64, String> {
    // Its errors name the secret; OpenSSL's would not.
    tls.load(secrets)?;
    let read = |name: &str| {
        pem::certificates(secrets.read(name)?.as_bytes()).map_err(|error| format!("secret {name} {error}"))
    };
    let authorities = match &tls.ca {
        Some(name) => read(name)?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    config.set("ssl.ca.pem", chain(&authorities)).set("ssl.endpoint.identification.algorithm", "https");
    let mut hasher = DefaultHasher::new();
    // The machine's authorities come in no particular order.
    let mut sorted: Vec<&[u8]> = authorities.iter().map(|certificate| &**certificate).collect();
    sorted.sort_unstable();
    sorted.hash(&mut hasher);
    if let Some((cert, key)) = &tls.identity {
        let private = pem::private_key(secrets.read(key)?.as_bytes());
        let private = private.map_err(|error| format!("secret {key} {error}"))?;
        let label = match private {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        let identity = chain(&read(cert)?);
        identity.hash(&mut hasher);
        config.set("ssl.certificate.pem", identity).set("ssl.key.pem", encode(label, private.secret_der()));
    }
    Ok(hasher.finish())
}

fn chain(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| encode("CERTIFICATE", certificate)).collect()
}

fn encode(label: &str, der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
